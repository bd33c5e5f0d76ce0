/* The routes of /tokens manage the access tokens. GET /session shows the token of the client.
 *
 * To change a token, the node reads the current list of tokens and proposes a new list to replace it. If another change
 * was applied in the meantime, the new list has no effect, and the client gets the error 409. With "remove_others", the
 * new list contains only the new token. The response to a retry has no secret, because secrets are never stored.
 *
 * An expired token stays in the list, because a rotation can renew it. It is dropped only if a new token needs its
 * place. */
#include <inttypes.h>

#include "base/log.h"
#include "httpapi/access/access.h"
#include "httpapi/access/audit.h"
#include "httpapi/access/trust.h"
#include "httpapi/native/native.h"
#include "tls/secret.h"
#include "types/json.h"

enum { OLD_SECRET_MS = 3600000 }; /* how long the old secret is valid after a rotation */

/* ---- GET /tokens ---- */

static void append_expiry(struct buffer *out, const char *name, uint64_t expires_ms, uint64_t now_ms) {
  if (expires_ms == 0) return;
  buffer_append_format(out, ",\"%s\":%" PRIu64, name, expires_ms > now_ms ? expires_ms - now_ms : 0);
}

static void append_token(struct buffer *out, const struct token *token, uint64_t now_ms) {
  static const char *const names[] = {
      [RIGHT_READ] = "\"r\"", [RIGHT_WRITE] = "\"w\"", [RIGHT_READ | RIGHT_WRITE] = "\"rw\""};
  struct bytes grants = token->grants, prefix;
  uint8_t rights;
  buffer_append_text(out, "{\"id\":");
  json_write_string(out, token->id);
  buffer_append_text(out, ",\"grants\":{");
  for (const char *before = ""; token_next_grant(&grants, &rights, &prefix); before = ",") {
    buffer_append_text(out, before);
    json_write_string(out, prefix);
    buffer_append_byte(out, ':');
    buffer_append_text(out, names[rights & (RIGHT_READ | RIGHT_WRITE)]);
  }
  buffer_append_text(out, token->admin ? "},\"admin\":true" : "},\"admin\":false");
  append_expiry(out, "expires_in_ms", token->secrets[0].expires_ms, now_ms);
  if (token->secrets_count > 1) append_expiry(out, "old_secret_expires_in_ms", token->secrets[1].expires_ms, now_ms);
  buffer_append_byte(out, '}');
}

static void finish_list(struct call *call, struct gate_state *state) {
  struct httpapi *api = call->api;
  struct buffer list = {0};
  struct token token;
  (void)state; /* the tokens are right in any state that has passed the gate */
  gate_tokens(api->dkv, 0, &list);
  struct bytes rest = buffer_view(&list);
  buffer_clear(&api->reply);
  buffer_append_text(&api->reply, "{\"ok\":true,\"tokens\":[");
  for (const char *before = ""; tokens_next(&rest, &token); before = ",") {
    buffer_append_text(&api->reply, before);
    append_token(&api->reply, &token, api->options.wall_ms());
  }
  buffer_append_text(&api->reply, "]}");
  buffer_deinit(&list);
  api_write_json(api, call->exchange, 200, call->request.index, "", buffer_view(&api->reply));
}

void route_tokens_get(struct request *request) {
  call_read(call_begin_read(request, NULL, finish_list), request->params.policy);
}

/* ---- GET /session ---- */

void route_session_get(struct request *request) {
  struct httpapi *api = request->api;
  static const struct token nobody = {.admin = false};
  const struct token *token = request->token;
  buffer_clear(&api->reply);
  buffer_append_text(&api->reply, "{\"ok\":true,\"token\":");
  append_token(&api->reply, token != NULL ? token : &nobody, api->options.wall_ms());
  buffer_append_byte(&api->reply, '}');
  api_write_json(api, request->exchange, 200, 0, "", buffer_view(&api->reply));
}

/* ---- changes ---- */

struct token_call {
  char id[NODE_ID_BYTES_MAX + 1];
  char secret[SECRET_CHARS + 1]; /* the new secret; "": none */
  uint64_t expires_ms;           /* the expiry of the new secret; 0: none */
  bool revokes;                  /* the change ends a secret */
  enum replay replay;
  /* Only for a creation that drops tokens: their ids, each with a NUL, in call->kept; and the usual request.done. */
  struct bytes dropped;
  void (*done)(struct dkv_request *request, enum status status, const struct apply_result *result);
};

static void respond(struct call *call) {
  const struct token_call *own = CALL_DATA(call, struct token_call);
  struct buffer *out = &call->api->reply;
  if (own->replay != REPLAY_NONE || own->secret[0] == '\0') {
    call_respond(call, &(struct apply_result){.ok = true, .err_msg = "", .replay = own->replay});
    return;
  }
  buffer_clear(out);
  buffer_append_format(out, "{\"ok\":true,\"id\":\"%s\",\"secret\":\"%s\"", own->id, own->secret);
  if (own->expires_ms != 0) buffer_append_format(out, ",\"expires_at_ms\":%" PRIu64, own->expires_ms);
  buffer_append_text(out, "}");
  api_write_json(call->api, call->exchange, 200, call->request.index, "", buffer_view(out));
  call_end(call);
}

/* If a secret has ended, the response waits until no other node can accept it any more; see access/trust.h. */
static void finish_change(struct call *call, const struct apply_result *result) {
  struct token_call *own = CALL_DATA(call, struct token_call);
  own->replay = result->replay;
  if (result->ok && own->revokes && dkv_members(call->api->dkv)->count > 1)
    call_delay(call, WAIT_TOKEN_REMOVAL, TRUST_TOKENS_MS + TRUST_MARGIN_MS, respond);
  else if (result->ok && (own->revokes || result->replay == REPLAY_NONE))
    respond(call);
  else
    call_respond(call, result);
}

/* Gives the token a new secret, and keeps this secret for the response. The id of the token must be valid. */
static void set_secret(struct token_call *own, struct token *token, uint64_t expires_ms) {
  secret_create(own->secret);
  secret_hash(bytes_of(own->secret), token->secrets[0].hash);
  token->secrets[0].expires_ms = expires_ms;
  own->expires_ms = expires_ms;
  memcpy(own->id, token->id.data, token->id.len);
}

/* Changes `token`. If `found` is true, `token` is the existing token with the requested id. Otherwise, it is a new
 * token that has only this id and its number. If the request is not valid, refuses it and returns false. */
typedef bool change_token(const struct request *request, struct token_call *own, bool found, struct token *token);

/* If the seq of the request is used up, responds with the stored result and returns true. A repeated request would not
 * reach the state machine: its first attempt has changed the list, so this node would refuse it. */
static bool replay(struct call *call, const struct request *request, struct command command) {
  const struct token *sender = request->token;
  struct apply_result stored;
  if (!call->write.deduped || sender == NULL || command_validate_head(&command) != NULL) return false;
  command.token = sender->number;
  if (!gate_replay(call->api->dkv, &command, &stored)) return false;
  gate_count_replay(call->api->dkv, stored.replay);
  finish_change(call, &stored);
  return true;
}

/* Logs the dropped tokens when the write has ended, unless it certainly had no effect. */
static void log_dropped(struct dkv_request *request, enum status status, const struct apply_result *result) {
  struct call *call = CONTAINER_OF(request, struct call, request);
  const struct token_call *own = CALL_DATA(call, struct token_call);
  bool is_applied = status == STATUS_OK && result->ok && result->replay == REPLAY_NONE;
  bool is_unknown = status == STATUS_TIMEOUT || status == STATUS_CLOSED;
  for (size_t at = 0; (is_applied || is_unknown) && at < own->dropped.len;) {
    const char *id = (const char *)own->dropped.data + at;
    const struct log_field fields[] = {LOG_STR("target", id), LOG_STR("outcome", "unknown")};
    size_t count = is_unknown ? 2 : 1;
    if (call->api->config->tokens)
      log_audit(LOG_AUDIT_ACT, "token_dropped", fields, count);
    else
      log_write(LOG_LEVEL_INFO, "http", "token_dropped", fields, count);
    at += strlen(id) + 1;
  }
  own->done(request, status, result);
}

/* Drops expired tokens from `list`, the longest expired first, until the list is within its limits or has none. The new
 * token stays, even if it has expired already. */
static void drop_expired(struct call *call, struct buffer *list, struct bytes new_id) {
  struct token_call *own = CALL_DATA(call, struct token_call);
  uint64_t now_ms = call->api->options.wall_ms();
  size_t target_bytes = call->kept.len;
  struct token expired;
  while (!tokens_valid(buffer_view(list)) && tokens_find_longest_expired(buffer_view(list), new_id, now_ms, &expired)) {
    struct buffer rest = {0};
    buffer_append_bytes(&call->kept, expired.id);
    buffer_append_byte(&call->kept, '\0');
    tokens_remove(buffer_view(list), expired.id, &rest);
    buffer_deinit(list);
    *list = rest;
  }
  if (call->kept.len == target_bytes) return;
  call->write.target = bytes_make(call->kept.data, target_bytes);
  own->dropped = bytes_make(call->kept.data + target_bytes, call->kept.len - target_bytes);
  own->done = call->request.done;
  call->request.done = log_dropped;
}

static void change(struct request *request, struct bytes id, change_token *apply, bool revokes) {
  const struct body *body = request->body;
  struct buffer list = {0}, new_list = {0};
  struct token token;
  audit_set_target(request->exchange, id);
  if (!params_read(request, PARAMS_CLIENT)) return;
  struct command command = {.op = OP_TOKENS, .client_id = body->client_id, .seq = body->seq};
  command.fingerprint = params_admin_fingerprint(request);
  struct call *call = call_begin_write(request);
  struct token_call *own = CALL_DATA(call, struct token_call);
  *own = (struct token_call){.revokes = revokes};
  call->write.finish = finish_change;
  if (replay(call, request, command)) return;
  uint64_t index = gate_tokens(call->api->dkv, 0, &list);
  if (body->remove_others) buffer_clear(&list);
  bool found = tokens_find(buffer_view(&list), id, &token);
  if (!found) token = (struct token){.id = id, .number = index + 1};
  bool valid = node_id_valid(id) ||
               request_refuse(request, ERR_BAD_REQUEST, "id: expected 1 to 63 characters: a-z A-Z 0-9 . _ -");
  valid = valid && apply(request, own, found, &token);
  if (valid && token.secrets_count > 0)
    tokens_put(buffer_view(&list), &token, &new_list);
  else if (valid)
    tokens_remove(buffer_view(&list), id, &new_list);
  if (valid && !found) drop_expired(call, &new_list, id);
  if (valid && !tokens_valid(buffer_view(&new_list)))
    valid = request_refuse(
        request, ERR_TOO_LARGE,
        "tokens: expected at most %d tokens and %d bytes of grants; remove unused tokens, or use fewer grants",
        TOKENS_MAX, TOKENS_BYTES_MAX);
  if (valid) {
    command.condition = (struct condition){CONDITION_MODIFIED, index};
    command.value = buffer_view(&new_list);
    call_write(call, request, &command);
  } else {
    call_end(call);
  }
  buffer_deinit(&list);
  buffer_deinit(&new_list);
}

/* Returns the time at which a new secret expires, or `otherwise` if the request does not say. */
static uint64_t expiry(const struct request *request, uint64_t otherwise) {
  if ((request->body->present & BODY_BIT(BODY_EXPIRES_IN_MS)) == 0) return otherwise;
  return request->api->options.wall_ms() + request->body->expires_in_ms;
}

static bool create(const struct request *request, struct token_call *own, bool found, struct token *token) {
  const struct body *body = request->body;
  if (found)
    return request_refuse(request, ERR_ID_USED, "id: another token has this id; remove it first, or rotate its secret");
  if (body->grants_count == 0 && !body->admin)
    return request_refuse(request, ERR_BAD_REQUEST, "grants: expected a prefix with its rights, or \"admin\":true");
  token->admin = body->admin;
  token->grants = buffer_view(&body->grants);
  token->grants_count = body->grants_count;
  token->secrets_count = 1;
  set_secret(own, token, expiry(request, 0));
  return true;
}

void route_token_create(struct request *request) {
  const struct body *body = request->body;
  audit_set_token_options(request->exchange, body->admin, body->remove_others);
  change(request, body->id, create, body->remove_others);
}

static bool is_found(const struct request *request, bool found) {
  return found || request_refuse(request, ERR_NOT_FOUND, "id: no token has this id; GET /tokens lists the tokens");
}

static bool rotate(const struct request *request, struct token_call *own, bool found, struct token *token) {
  if (!is_found(request, found)) return false;
  uint64_t old_expires_ms = token->secrets[0].expires_ms, limit_ms = request->api->options.wall_ms() + OLD_SECRET_MS;
  token->secrets[1] = token->secrets[0];
  if (old_expires_ms == 0 || old_expires_ms > limit_ms) token->secrets[1].expires_ms = limit_ms;
  token->secrets_count = TOKEN_SECRETS_MAX;
  set_secret(own, token, expiry(request, old_expires_ms));
  return true;
}

static bool remove_token(const struct request *request, struct token_call *own, bool found, struct token *token) {
  (void)own;
  token->secrets_count = 0;
  return is_found(request, found);
}

void route_token_rotate(struct request *request) {
  change(request, request->params.path, rotate, true); /* a second rotation ends the oldest secret */
}

void route_token_remove(struct request *request) {
  change(request, request->params.path, remove_token, true);
}
