/* Errors in the form that Consul's clients understand. They decide by the status and by words in the text whether to
 * retry, to create a new session, or to split a value. */
#include "httpapi/consul/internal.h"
#include "types/json.h"

#include <inttypes.h>

int consul_http_status(enum err_code code) {
  /* Clients retry only after a 500. They take a 401 to mean that the server has no tokens. */
  if (api_is_leaderless(code) || code == ERR_TIMEOUT || code == ERR_NOT_READY) return 500;
  return code == ERR_UNAUTHORIZED ? 403 : api_http_status(code);
}

const char *consul_append_error(struct http_exchange *exchange, struct buffer *out, enum err_code code,
                                const char *text) {
  (void)exchange;
  if (api_is_leaderless(code)) buffer_append_text(out, "No cluster leader: ");
  if (code == ERR_UNAUTHORIZED) buffer_append_text(out, "ACL not found: ");
  if (code == ERR_FORBIDDEN) buffer_append_text(out, "Permission denied: ");
  buffer_append_text(out, text);
  return CONSUL_TEXT;
}

void consul_write_error(struct httpapi *api, struct http_exchange *exchange, const struct api_error *error) {
  enum err_code code = error->code;
  /* Retry-After also tells a forwarding member that nothing was done; see calls/forward.c. */
  bool try_again = api_is_leaderless(code) || code == ERR_OVERLOADED || code == ERR_TOO_MANY_REQUESTS;
  buffer_clear(&api->reply);
  consul_append_error(exchange, &api->reply, code, error->text);
  http_exchange_reply(exchange, consul_http_status(code), CONSUL_TEXT,
                      api_headers(api, 0, try_again ? HTTP_RETRY_AFTER : ""), buffer_view(&api->reply));
}

void consul_refuse_path(struct httpapi *api, struct http_exchange *exchange) {
  (void)api;
  http_exchange_reply(
      exchange, 404, CONSUL_TEXT, bytes_make(NULL, 0),
      bytes_of(
          "This path is not supported. Of Consul's API, kvserver has /v1/kv/, /v1/txn, "
          "/v1/session/, /v1/status/, /v1/agent/self and /v1/catalog/datacenters. It has no service discovery, health "
          "checks or ACL API."));
}

/* Appends `before`, the quoted key or session, and `after`. */
static void append_quoted(struct buffer *out, const char *before, struct bytes text, const char *after) {
  buffer_append_text(out, before);
  json_write_key(out, text);
  buffer_append_text(out, after);
}

static void append_other_holder(struct buffer *out, const struct consul_op *op, struct session_id holder) {
  if (op->verb == VERB_LOCK) {
    append_quoted(out, "failed to lock key ", op->key, ", lock is already held");
  } else if (op->verb == VERB_UNLOCK) {
    append_quoted(out, "failed to unlock key ", op->key, ", lock isn't held, or is held by another session");
  } else {
    append_quoted(out, "failed session check for key ", op->key, ", current session \"");
    if (session_id_is_set(holder)) session_id_write(holder, out);
    append_quoted(out, "\" != ", op->session, "");
  }
}

void consul_append_failure(struct buffer *out, const struct consul_op *op, const struct consul_result *result) {
  switch (result->outcome) {
  case OUTCOME_NO_KEY:
    if (op->verb == VERB_CHECK_INDEX) buffer_append_text(out, "failed to check index, ");
    if (op->verb == VERB_CHECK_SESSION) buffer_append_text(out, "failed to check session, ");
    append_quoted(out, "key ", op->key, " doesn't exist");
    return;
  case OUTCOME_KEY_EXISTS:
    append_quoted(out, "key ", op->key, " exists");
    return;
  case OUTCOME_OTHER_INDEX:
    if (op->verb != VERB_CHECK_INDEX) {
      append_quoted(out, op->verb == VERB_CAS ? "failed to set key " : "failed to delete key ", op->key,
                    ", index is stale");
      return;
    }
    append_quoted(out, "failed index check for key ", op->key, ", current modify index ");
    buffer_append_format(out, "%" PRIu64 " != %" PRIu64, result->entry.modified, op->index);
    return;
  case OUTCOME_OTHER_HOLDER:
    append_other_holder(out, op, result->entry.marks.holder);
    return;
  case OUTCOME_DELAYED:
    append_quoted(out, "failed to lock key ", op->key, " due to lock delay");
    return;
  case OUTCOME_MISSING_SESSION:
    buffer_append_text(out, "missing session");
    return;
  case OUTCOME_MALFORMED_SESSION:
    buffer_append_text(out, CONSUL_MALFORMED_SESSION);
    return;
  case OUTCOME_NO_SESSION:
    append_quoted(out, "invalid session ", op->session, "");
    return;
  case OUTCOME_FOREIGN_SESSION:
    buffer_append_text(out, SESSION_IS_FOREIGN);
    return;
  case OUTCOME_TOO_LARGE:
    buffer_append_format(out,
                         "The result is too large: a transaction can read at most %d bytes; nothing was done, "
                         "read the keys with GET /v1/kv/PREFIX?recurse",
                         CONSUL_READ_BYTES_MAX);
    return;
  case OUTCOME_OK:
    return;
  }
}
