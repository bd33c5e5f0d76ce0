#include "httpapi/access/audit.h"

#include "base/log.h"
#include "httpapi/access/trace.h"
#include "types/key.h"

#define USER_HEADER "X-Console-User"

enum {
  METHOD_BYTES_MAX = 15,
  TEXT_BYTES_MAX = 128, /* maximum length of a path or key; longer ones are truncated */
  USER_BYTES_MAX = 32,
  ADDRESS_BYTES = 16,
  FIELDS_MAX = 12
};

/* The record of a request. The strings are copies, because the request and its connection can be freed before the
 * response is known. */
struct record {
  bool is_administrative;
  const char *options; /* static; NULL: none */
  size_t peer_bytes;
  uint8_t peer[ADDRESS_BYTES];            /* the address at the other end of the connection */
  char forwarded_for[HTTP_ADDRESS_CHARS]; /* the address of the client of a forwarded request */
  char method[METHOD_BYTES_MAX + 1];
  char path[TEXT_BYTES_MAX + 1];
  char token[NODE_ID_BYTES_MAX + 1];
  char member[NODE_ID_BYTES_MAX + 1];
  char certificate[NODE_ID_BYTES_MAX + 1];
  char user[USER_BYTES_MAX + 1];
  uint8_t key_bytes;
  uint8_t key[TEXT_BYTES_MAX];
  char target[NODE_ID_BYTES_MAX + 1];
};

static struct record *record_of(struct http_exchange *exchange) {
  struct trace *trace = http_exchange_note(exchange);
  return trace->has_audit ? (struct record *)(void *)trace->audit : NULL;
}

static void copy_text(char *out, size_t size, struct bytes text) {
  size_t len = text.len < size ? text.len : size - 1;
  if (len > 0) memcpy(out, text.data, len);
  out[len] = '\0';
}

static void begin_record(void *context, const struct http_message *head, struct http_exchange *exchange) {
  const struct httpapi *api = context;
  struct trace *trace = http_exchange_note(exchange);
  struct record *record = (struct record *)(void *)trace->audit;
  trace->has_audit = true;
  struct bytes peer = http_exchange_address(exchange), client;
  if (peer.len == ADDRESS_BYTES) {
    memcpy(record->peer, peer.data, peer.len);
    record->peer_bytes = peer.len;
  }
  copy_text(record->method, sizeof record->method, head->method_name);
  copy_text(record->path, sizeof record->path, head->path);
  copy_text(record->member, sizeof record->member, bytes_of(http_exchange_member(exchange)));
  if (api_is_forwarded(api, head, record->member) && http_header_find(head, CLIENT_ADDRESS_HEADER, &client))
    copy_text(record->forwarded_for, sizeof record->forwarded_for, client);
}

void audit_set_identity(struct http_exchange *exchange, const struct http_message *request, const struct token *token) {
  struct record *record = record_of(exchange);
  struct bytes user;
  if (record == NULL) return;
  copy_text(record->token, sizeof record->token, token->id);
  bool is_console = token->id.len == 0; /* the console uses the secret or the certificate of its node */
  if (is_console && http_header_find(request, USER_HEADER, &user)) copy_text(record->user, sizeof record->user, user);
}

void audit_set_certificate(struct http_exchange *exchange, struct bytes name) {
  struct record *record = record_of(exchange);
  if (record != NULL) copy_text(record->certificate, sizeof record->certificate, name);
}

void audit_set_key(struct http_exchange *exchange, struct bytes key) {
  struct record *record = record_of(exchange);
  if (record == NULL) return;
  record->key_bytes = (uint8_t)key_shorten(key, sizeof record->key).len;
  if (key.len > 0) memcpy(record->key, key.data, record->key_bytes);
}

void audit_set_administrative(struct http_exchange *exchange, bool is_administrative) {
  struct record *record = record_of(exchange);
  if (record != NULL) record->is_administrative = is_administrative;
}

void audit_set_target(struct http_exchange *exchange, struct bytes id) {
  struct record *record = record_of(exchange);
  if (record != NULL) copy_text(record->target, sizeof record->target, id);
}

void audit_set_token_options(struct http_exchange *exchange, bool admin, bool remove_others) {
  static const char *const names[2][2] = {{NULL, "remove_others"}, {"admin", "admin,remove_others"}};
  struct record *record = record_of(exchange);
  if (record != NULL) record->options = names[admin][remove_others];
}

/* Appends the path of a request. A long key or session in it can be a secret, so it is abbreviated, unless the request
 * was refused for a key. */
static void append_path(const struct record *record, struct buffer *out) {
  static const char *const routes[] = {"/kv/", "/v1/kv/", "/v1/session/"};
  const char *path = record->path;
  for (size_t i = 0; i < sizeof routes / sizeof *routes && record->key_bytes == 0; i++) {
    const size_t len = strlen(routes[i]);
    if (strncmp(path, routes[i], len) != 0 || strlen(path + len) <= LOGGED_KEY_BYTES_MAX) continue;
    buffer_append_text(out, routes[i]);
    trace_abbreviate_key(bytes_of(path + len), out);
    return;
  }
  buffer_append_text(out, path);
}

/* Writes a line to the audit log if the request is an administrative action or was refused. */
static void end_record(const void *note, int status) {
  const struct record *record = (const void *)((const struct trace *)note)->audit;
  const char *refusal = status == 401   ? "unauthorized"
                        : status == 403 ? "forbidden"
                        : status == 429 ? "too_many_requests"
                                        : NULL;
  if (refusal == NULL && !record->is_administrative) return;
  char peer[HTTP_ADDRESS_CHARS];
  http_address_format(bytes_make(record->peer, record->peer_bytes), peer);
  bool is_forwarded = record->forwarded_for[0] != '\0';
  struct buffer path = {0};
  append_path(record, &path);
  struct log_field fields[FIELDS_MAX] = {
      LOG_STR("token", record->token), LOG_STR("address", is_forwarded ? record->forwarded_for : peer),
      LOG_STR("method", record->method), log_field_of_bytes("route", buffer_view(&path)), LOG_U64("status", status)};
  size_t count = 5;
  struct buffer scratch = {0};
  struct bytes key = key_spell(bytes_make(record->key, record->key_bytes), &scratch);
  if (key.len > 0) fields[count++] = log_field_of_bytes("key", key);
  if (record->target[0] != '\0') fields[count++] = LOG_STR("target", record->target);
  if (record->options != NULL) fields[count++] = LOG_STR("options", record->options);
  if (record->user[0] != '\0') fields[count++] = LOG_STR("user", record->user);
  if (record->member[0] != '\0') fields[count++] = LOG_STR("member", record->member);
  if (record->certificate[0] != '\0') fields[count++] = LOG_STR("certificate", record->certificate);
  if (is_forwarded) fields[count++] = LOG_STR("via", peer);
  if (refusal != NULL)
    log_audit(LOG_AUDIT_REFUSAL, refusal, fields, count);
  else
    log_audit(LOG_AUDIT_ACT, "admin", fields, count);
  buffer_deinit(&scratch);
  buffer_deinit(&path);
}

void audit_refusal(struct http_exchange *exchange, int status) {
  if (record_of(exchange) != NULL) end_record(http_exchange_note(exchange), status);
}

const struct http_notes audit_notes = {.bytes = sizeof(struct trace) + sizeof(struct record),
                                       .begin = begin_record,
                                       .end = end_record,
                                       .finish = trace_finish,
                                       .open = trace_open,
                                       .close = trace_close};
