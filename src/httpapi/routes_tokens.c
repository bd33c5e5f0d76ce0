/* The routes of /tokens manage the access tokens. The routes of /session show the token of the client, and set or
 * delete the cookie in which the web page stores this token.
 *
 * To change a token, the node reads the current list of tokens and proposes a new list to replace it. If another change
 * was applied in the meantime, the new list has no effect, and the client gets the error 409. With "remove_others", the
 * new list contains only the new token. The response to a retry has no secret, because secrets are never stored. */
#include <inttypes.h>

#include "httpapi/access.h"
#include "httpapi/audit.h"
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

static void finish_list(struct call *call) {
  struct httpapi *api = call->api;
  struct buffer list = {0};
  struct token token;
  kvsm_tokens(api->dkv->sm, 0, &list);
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

void route_tokens_get(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  call_start_read(call_begin(api, exchange), request, finish_list);
}

/* ---- /session: the token that the web page uses ---- */

/* A browser sends a cookie with every request. This includes downloads and server-sent events, for which a page cannot
 * set headers. Scripts cannot read the cookie, and pages of other sites cannot make a browser send it. */
#define COOKIE_RULES "; Path=/; HttpOnly; SameSite=Strict"

void route_session_get(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  static const struct token nobody = {.admin = false};
  const struct token *token = access_identify(api, request, http_exchange_member(exchange));
  buffer_clear(&api->reply);
  buffer_append_text(&api->reply, "{\"ok\":true,\"token\":");
  append_token(&api->reply, token != NULL ? token : &nobody, api->options.wall_ms());
  buffer_append_byte(&api->reply, '}');
  api_write_json(api, exchange, 200, 0, "Cache-Control: no-store\r\n", buffer_view(&api->reply));
}

void route_session_begin(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  bool is_encrypted = strcmp(http_exchange_scheme(exchange), "https") == 0;
  struct bytes secret;
  buffer_clear(&api->value);
  if (api->access != NULL && access_find_secret(request, &secret)) {
    buffer_append_text(&api->value, "Set-Cookie: " SESSION_COOKIE "=");
    buffer_append_bytes(&api->value, secret); /* the secret is valid: access_check_route has checked it */
    buffer_append_text(&api->value, is_encrypted ? COOKIE_RULES "; Secure\r\n" : COOKIE_RULES "\r\n");
  }
  http_exchange_reply(exchange, 200, API_JSON, buffer_view(&api->value), bytes_of("{\"ok\":true}"));
}

void route_session_end(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  (void)request;
  api_write_json(api, exchange, 200, 0, "Set-Cookie: " SESSION_COOKIE "=; Max-Age=0" COOKIE_RULES "\r\n",
                 bytes_of("{\"ok\":true}"));
}

/* ---- changes ---- */

/* Gives the token a new secret. Writes the response, which contains this secret, to call->body. */
static void set_secret(struct call *call, struct token *token, uint64_t expires_ms) {
  char secret[SECRET_CHARS + 1];
  secret_create(secret);
  secret_hash(bytes_of(secret), token->secrets[0].hash);
  token->secrets[0].expires_ms = expires_ms;
  buffer_append_text(&call->body, "{\"ok\":true,\"id\":");
  json_write_string(&call->body, token->id);
  buffer_append_format(&call->body, ",\"secret\":\"%s\"}", secret);
}

/* Changes `token`. If `found` is true, `token` is the existing token with the requested id. Otherwise, it is a new
 * token that has only this id and its number. Returns false and sets `fault` if the request is not valid. */
typedef bool change_token(struct call *call, const struct body *body, bool found, struct token *token,
                          struct fault *fault);

/* If the seq of the request is used up, responds with the stored result and returns true. A repeated request would not
 * reach the state machine: its first attempt has changed the list, so this node would refuse it. */
static bool replay(struct call *call, const struct http_message *request, struct command command) {
  const struct token *sender = access_identify(call->api, request, http_exchange_member(call->exchange));
  struct apply_result stored;
  if (!call->deduped || sender == NULL || command_validate_head(&command) != NULL) return false;
  command.token = sender->number;
  if (!kvsm_replay(call->api->dkv->sm, &command, &stored)) return false;
  call_written(call, &stored);
  return true;
}

static void change(struct call *call, const struct http_message *request, struct body *body, struct bytes id,
                   change_token *apply) {
  struct buffer list = {0}, new_list = {0};
  struct fault fault;
  struct token token;
  audit_set_target(call->exchange, id);
  if (!params_client(request, body, &fault)) {
    call_refuse(call, &fault);
    return;
  }
  struct command command = {.op = OP_TOKENS, .client_id = body->client_id, .seq = body->seq};
  command.fingerprint = params_admin_fingerprint(request, body);
  call_prepare_write(call, request, body->client_id.len > 0 && body->seq > 0);
  if (replay(call, request, command)) return;
  uint64_t index = kvsm_tokens(call->api->dkv->sm, 0, &list);
  if (body->remove_others) buffer_clear(&list);
  bool found = tokens_find(buffer_view(&list), id, &token);
  if (!found) token = (struct token){.id = id, .number = index + 1};
  bool valid =
      node_id_valid(id) || fault_set(&fault, ERR_BAD_REQUEST, "id: expected 1 to 63 characters: a-z A-Z 0-9 . _ -");
  valid = valid && apply(call, body, found, &token, &fault);
  if (valid && token.secrets_count > 0)
    tokens_put(buffer_view(&list), &token, &new_list);
  else if (valid)
    tokens_remove(buffer_view(&list), id, &new_list);
  if (valid && !tokens_valid(buffer_view(&new_list)))
    valid = fault_set(
        &fault, ERR_TOO_LARGE,
        "tokens: expected at most %d tokens and %d bytes of grants; remove unused tokens, or use fewer grants",
        TOKENS_MAX, TOKENS_BYTES_MAX);
  if (valid) {
    command.condition = (struct condition){CONDITION_MODIFIED, index};
    command.value = buffer_view(&new_list);
    call_write(call, request, &command);
  } else {
    call_refuse(call, &fault);
  }
  buffer_deinit(&list);
  buffer_deinit(&new_list);
}

static uint64_t expiry(const struct call *call, const struct body *body) {
  return (body->present & BODY_BIT(BODY_EXPIRES_IN_MS)) != 0 ? call->api->options.wall_ms() + body->expires_in_ms : 0;
}

static bool create(struct call *call, const struct body *body, bool found, struct token *token, struct fault *fault) {
  if (found)
    return fault_set(fault, ERR_ID_USED, "id: another token has this id; remove it first, or rotate its secret");
  if (body->grants_count == 0 && !body->admin)
    return fault_set(fault, ERR_BAD_REQUEST, "grants: expected a prefix with its rights, or \"admin\":true");
  token->admin = body->admin;
  token->grants = buffer_view(&body->grants);
  token->grants_count = body->grants_count;
  token->secrets_count = 1;
  set_secret(call, token, expiry(call, body));
  return true;
}

static void create_decoded(struct call *call, const struct http_message *request, struct body *body) {
  audit_set_token_options(call->exchange, body->admin, body->remove_others);
  call->revocation.is_set = body->remove_others;
  change(call, request, body, body->id, create);
}

void route_token_create(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  body_decode(call_begin(api, exchange), request, create_decoded);
}

static bool is_found(bool found, struct fault *fault) {
  return found || fault_set(fault, ERR_NOT_FOUND, "id: no token has this id; GET /tokens lists the tokens");
}

static bool rotate(struct call *call, const struct body *body, bool found, struct token *token, struct fault *fault) {
  if (!is_found(found, fault)) return false;
  uint64_t old_expires_ms = token->secrets[0].expires_ms, limit_ms = call->api->options.wall_ms() + OLD_SECRET_MS;
  token->secrets[1] = token->secrets[0];
  if (old_expires_ms == 0 || old_expires_ms > limit_ms) token->secrets[1].expires_ms = limit_ms;
  token->secrets_count = TOKEN_SECRETS_MAX;
  set_secret(call, token, (body->present & BODY_BIT(BODY_EXPIRES_IN_MS)) != 0 ? expiry(call, body) : old_expires_ms);
  return true;
}

static bool remove_token(struct call *call, const struct body *body, bool found, struct token *token,
                         struct fault *fault) {
  (void)call;
  (void)body;
  token->secrets_count = 0;
  return is_found(found, fault);
}

static const char rotate_end[] = "/rotate";

/* Returns the token id that precedes the suffix `end` in the path. */
static struct bytes path_id(const struct http_message *request, const char *end) {
  size_t before = sizeof "/tokens/" - 1, after = strlen(end);
  if (request->path.len < before + after) return bytes_make(NULL, 0);
  return bytes_make(request->path.data + before, request->path.len - before - after);
}

static void rotate_decoded(struct call *call, const struct http_message *request, struct body *body) {
  call->revocation.is_set = true; /* a second rotation ends the oldest secret */
  change(call, request, body, path_id(request, rotate_end), rotate);
}

void route_token_rotate(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  size_t len = sizeof rotate_end - 1;
  struct bytes path = request->path;
  if (!bytes_equal(bytes_make(path.data + path.len - len, len), bytes_of(rotate_end))) {
    api_write_error(api, exchange, ERR_NOT_FOUND, "path: does not exist");
    return;
  }
  struct call *call = call_begin(api, exchange);
  if (request->body.len > 0) {
    body_decode(call, request, rotate_decoded);
    return;
  }
  body_clear(&api->body);
  rotate_decoded(call, request, &api->body);
}

static void remove_decoded(struct call *call, const struct http_message *request, struct body *body) {
  call->revocation.is_set = true;
  change(call, request, body, path_id(request, ""), remove_token);
}

void route_token_remove(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange) {
  begin_delete(api, request, exchange, remove_decoded);
}
