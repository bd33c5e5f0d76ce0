#include "httpapi/request/reply.h"

#include "httpapi/request/retries.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>

enum { VALUE_PART_BYTES = 12288 }; /* the usual size of one part of a long value */

bool request_refuse(const struct request *request, enum err_code code, const char *format, ...) {
  va_list arguments;
  struct error why;
  va_start(arguments, format);
  vsnprintf(why.text, sizeof why.text, format, arguments);
  va_end(arguments);
  if (request->exchange != NULL) api_write_error(request->api, request->exchange, code, why.text);
  return false;
}

int api_http_status(enum err_code code) {
  switch (code) {
  case ERR_NONE:
    return 200;
  case ERR_BAD_REQUEST:
    return 400;
  case ERR_CAS_FAILED:
  case ERR_OUT_OF_RANGE:
  case ERR_NOT_A_NUMBER:
  case ERR_CHANGE_IN_PROGRESS:
  case ERR_UNREACHABLE:
  case ERR_ID_USED:
  case ERR_IDEMPOTENCY_KEY_REUSED:
  case ERR_SEQ_USED:
  case ERR_FOREIGN:
  case ERR_OTHER_CLUSTER:
  case ERR_WOULD_LOSE_QUORUM:
    return 409;
  case ERR_FOREIGN_SITE:
  case ERR_FORBIDDEN:
  case ERR_REMOVED:
    return 403;
  case ERR_UNAUTHORIZED:
    return 401;
  case ERR_NOT_FOUND:
  case ERR_LEASE_NOT_FOUND:
    return 404;
  case ERR_METHOD_NOT_ALLOWED:
    return 405;
  case ERR_NOT_LEADER:
  case ERR_NOT_OWNER:
    return 307;
  case ERR_NO_LEADER:
  case ERR_NO_QUORUM:
  case ERR_NOT_READY:
  case ERR_OVERLOADED:
    return 503;
  case ERR_REQUEST_TIMEOUT:
    return 408;
  case ERR_CONDITION_FAILED:
    return 412;
  case ERR_COMPACTED:
    return 410;
  case ERR_TOO_LARGE:
    return 413;
  case ERR_TOO_MANY_REQUESTS:
    return 429;
  case ERR_TIMEOUT:
    return 504;
  case ERR_DISK_FULL:
  case ERR_STORE_FULL:
    return 507;
  case ERR_UNSUPPORTED:
    return 501;
  case ERR_INTERNAL:
    return 500;
  }
  return 500;
}

enum err_code api_code_of_status(int status) {
  switch (status) {
  case 403:
    return ERR_FORBIDDEN;
  case 408:
    return ERR_REQUEST_TIMEOUT;
  case 413:
  case 431:
    return ERR_TOO_LARGE;
  case 429:
    return ERR_TOO_MANY_REQUESTS;
  case 503:
    return ERR_OVERLOADED;
  case 504:
    return ERR_TIMEOUT;
  default:
    return status < 500 || status == 501 || status == 505 ? ERR_BAD_REQUEST : ERR_INTERNAL;
  }
}

struct bytes api_next_part(struct bytes *value, size_t piece_bytes) {
  size_t bytes_max = piece_bytes < VALUE_PART_BYTES ? piece_bytes : VALUE_PART_BYTES;
  if (bytes_max < HTTP_PIECE_BYTES_MIN) bytes_max = HTTP_PIECE_BYTES_MIN;
  struct bytes part = bytes_make(value->data, value->len <= bytes_max ? value->len : bytes_max / 3 * 3);
  *value = bytes_make(value->data + part.len, value->len - part.len);
  return part;
}

struct bytes api_headers(struct httpapi *api, uint64_t index, const char *extra) {
  buffer_clear(&api->extra);
  if (index > 0) {
    buffer_append_text(&api->extra, "X-Raft-Index: ");
    buffer_append_u64_decimal(&api->extra, index);
    buffer_append_text(&api->extra, "\r\n");
  }
  buffer_append_text(&api->extra, extra);
  return buffer_view(&api->extra);
}

struct bytes api_add_etag(struct httpapi *api, uint64_t modified) {
  buffer_append_text(&api->extra, "ETag: \"");
  buffer_append_u64_decimal(&api->extra, modified);
  buffer_append_text(&api->extra, "\"\r\n");
  return buffer_view(&api->extra);
}

void api_write_json(struct httpapi *api, struct http_exchange *exchange, int status, uint64_t index, const char *extra,
                    struct bytes body) {
  http_exchange_reply(exchange, status, API_JSON, api_headers(api, index, extra), body);
}

void api_append_hint(struct buffer *out, const struct leader_hint *hint) {
  buffer_append_text(out, ",\"leader_hint\":{\"leader_id\":");
  json_write_string(out, bytes_of(hint->leader_id));
  buffer_append_text(out, ",\"leader_addr\":");
  json_write_string(out, bytes_of(hint->leader_addr));
  buffer_append_byte(out, '}');
}

static const struct dialect *dialect_of(const struct httpapi *api, const struct http_exchange *exchange) {
  const struct route *route = api_route_of(api, exchange);
  return route != NULL ? route->dialect : api->dialects[0];
}

/* Returns true if the current request waits for a leader instead of failing with `code`. */
static bool wait_for_leader(struct httpapi *api, struct http_exchange *exchange, enum err_code code) {
  const struct request *request = api->current;
  if (request == NULL || request->exchange != exchange) return false;
  const struct dialect *dialect = request->route->dialect;
  /* The successor can remove this node before a distant follower has learned of the handover. */
  if (request->is_forwarded)
    return (code == ERR_NO_LEADER || code == ERR_REMOVED) && api_outwait_handover(api, exchange, true);
  if (!dialect->hides_leader) return code == ERR_NO_LEADER && api_outwait_handover(api, exchange, false);
  if (!api_is_leaderless(code)) return false;
  if (dialect->can_move != NULL && dialect->can_move(request)) return false;
  return !http_exchange_lacks_body(exchange) && api_retry_later(api, exchange);
}

void api_write_error_with(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text,
                          const struct leader_hint *hint, const char *header, struct bytes value) {
  const struct dialect *dialect = dialect_of(api, exchange);
  if (wait_for_leader(api, exchange, code)) return;
  struct api_error error = {code, text, hint, header, value};
  bool is_passing = api_is_leaderless(code) || code == ERR_TOO_MANY_REQUESTS || api_http_status(code) >= 500;
  if (is_passing && http_exchange_is_in_doubt(exchange))
    error = (struct api_error){.code = ERR_TIMEOUT,
                               .text = "the leader did not respond, and another attempt has failed; the outcome is "
                                       "unknown, and a retry is safe"};
  dialect->write_error(api, exchange, &error);
}

enum http_next api_fail_piece(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text,
                              struct buffer *out) {
  const struct dialect *dialect = dialect_of(api, exchange);
  http_exchange_change_head(exchange, dialect->http_status(code), dialect->append_error(exchange, out, code, text));
  return HTTP_NEXT_LAST;
}

void api_write_error(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text) {
  api_write_error_with(api, exchange, code, text, NULL, NULL, bytes_make(NULL, 0));
}

void api_write_old_state(struct httpapi *api, struct http_exchange *exchange) {
  static const struct leader_hint none = {.leader_id = "", .leader_addr = ""};
  api_write_error_with(api, exchange, ERR_NO_LEADER, API_OLD_STATE, &none, NULL, bytes_make(NULL, 0));
}

void api_connection_error(void *context, int status, const char *text, struct buffer *out) {
  struct error why;
  (void)context;
  /* OpenTofu splits its state when it finds these words in a response. */
  error_set(&why, STATUS_INVALID, "%s%s", text, status == 413 ? "; the request is too large" : "");
  json_write_error(out, err_code_name(api_code_of_status(status)), why.text);
  buffer_append_byte(out, '}');
}

void api_append_limit(const struct httpapi *api, const struct store_usage *usage, struct buffer *out) {
  const struct member *member = members_find_number(dkv_members(api->dkv), usage->member);
  buffer_append_format(out, "the limit is the %s of %s", usage->resource,
                       member != NULL ? member->at.id : api->config->id);
  if (strcmp(usage->resource, "disk") == 0 && usage->limit_bytes <= STORE_DISK_EXHAUSTED)
    buffer_append_text(out, ", which has no room left");
  else
    buffer_append_format(out, ", which allows %" PRIu64 " bytes for data", usage->limit_bytes);
  if (strcmp(usage->resource, "memory") == 0) /* STORE_MEMORY, if S is about M */
    buffer_append_format(out, " and the copies that a snapshot needs, so about %" PRIu64 " bytes of data fit",
                         usage->limit_bytes * 4 / 9);
}
