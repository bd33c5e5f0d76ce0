/* Checks the rights of a request to keys and leases. */
#include "httpapi/access/audit.h"
#include "httpapi/access/internal.h"
#include "httpapi/access/trace.h"
#include "types/effects.h"
#include "types/json.h"
#include "types/key.h"

#include <stdio.h>

/* Copies the id of `token` to `out` as a string, and returns `out`. The string is empty if `token` is NULL. */
static const char *token_name(const struct token *token, char out[NODE_ID_BYTES_MAX + 1]) {
  snprintf(out, NODE_ID_BYTES_MAX + 1, "%.*s", token != NULL ? (int)token->id.len : 0,
           token != NULL ? (const char *)token->id.data : "");
  return out;
}

static bool forbid(const struct request *request, const struct token *token, enum token_right right, struct bytes key) {
  char id[NODE_ID_BYTES_MAX + 1];
  struct buffer scratch = {0}, name = {0};
  audit_set_key(request->exchange, key);
  if (!key_is_text(key)) { /* a message cannot contain the NUL of the spelling */
    json_write_text(&name, key_spell(key_shorten(key, KEY_SHOWN_BYTES_MAX), &scratch));
    key = buffer_view(&name);
  }
  key = key_shorten(key, KEY_SHOWN_BYTES_MAX);
  request_refuse(request, ERR_FORBIDDEN,
                 "token: \"%s\" has no right to %s \"%.*s\"; it needs a grant \"%s\" for a prefix of this key",
                 token_name(token, id), right == RIGHT_READ ? "read" : "write", (int)key.len,
                 key.len > 0 ? (const char *)key.data : "", right == RIGHT_READ ? "r" : "w");
  buffer_deinit(&scratch);
  buffer_deinit(&name);
  return false;
}

const struct gate_permit *access_permit(const struct request *request, struct bytes prefix) {
  const struct token *token = access_token_of(request);
  const struct gate_permit *permit = gate_permit(token, prefix);
  trace_set_key(request, prefix);
  if (permit == NULL) forbid(request, token, RIGHT_READ, prefix);
  return permit;
}

bool access_check_prefix(const struct request *request, enum token_right right, struct bytes prefix) {
  if (right == RIGHT_READ) return access_permit(request, prefix) != NULL;
  const struct token *token = access_token_of(request);
  trace_set_key(request, prefix);
  return token->admin || token_allows(token, right, prefix) || forbid(request, token, right, prefix);
}

/* Returns whether the state has the result of this write already. */
static bool is_retry(const struct request *request, const struct command *command) {
  struct command retry = *command;
  retry.token = access_token_of(request)->number;
  return retry.client_id.len > 0 && retry.client_id.len <= CLIENT_ID_BYTES_MAX && retry.seq > 0 && retry.token != 0 &&
         gate_replay(request->api->dkv, &retry, &(struct apply_result){0});
}

/* Succeeds if the lease does not exist now. A retry succeeds, too, because the keys of the lease may have changed since
 * the first attempt. The state machine checks the token again. */
static bool check_lease(const struct request *request, const struct command *command, uint64_t lease) {
  const struct token *token = access_token_of(request);
  enum kvsm_use use = command_row(command)->rights == RIGHTS_END_LEASE ? KVSM_END : KVSM_USE;
  struct kvsm_lease found;
  return token->admin || !gate_lease(request->api->dkv, lease, &found) ||
         gate_allows_lease(request->api->dkv, access_number_for_leases(token), lease, found.owner, use) ||
         is_retry(request, command) || request_refuse(request, ERR_FORBIDDEN, LEASE_IS_FOREIGN);
}

/* Returns whether the token may grant, renew or end leases. This requires the write right for at least one prefix. */
static bool may_use_leases(const struct request *request) {
  const struct token *token = access_token_of(request);
  return token_writes(token) || forbid(request, token, RIGHT_WRITE, bytes_make("", 0));
}

/* The state machine checks the use of sessions. */
static bool check_effects(const struct request *request, const struct command *command) {
  struct effects effects;
  effects_begin(&effects, command);
  for (struct effect effect; effects_next(&effects, &effect);) {
    const struct bytes prefix = effect_prefix(&effect);
    const bool writes = effect_writes(&effect);
    if (!access_check_prefix(request, writes ? RIGHT_WRITE : RIGHT_READ, prefix)) return false;
    if (access_token_of(request)->admin) break; /* the request has its key now */
    if (effect.reveals && !access_check_prefix(request, RIGHT_READ, prefix)) return false;
    const bool names_lease = effect.lease != 0 && effect.lease < LEASE_NEW;
    if (names_lease && !effect.defers_lease_check && !check_lease(request, command, effect.lease)) return false;
  }
  return true;
}

const struct gate_permit *access_permit_command(const struct request *request, const struct command *command) {
  const struct gate_permit *permit = gate_permit_no_keys();
  struct effects effects;
  effects_begin(&effects, command);
  for (struct effect effect; effects_next(&effects, &effect);) {
    permit = access_permit(request, effect_prefix(&effect));
    if (permit == NULL || access_token_of(request)->admin) break;
  }
  return permit;
}

bool access_check_read(struct request *request) {
  const struct route *route = request->route;
  if (route->access != ACCESS_KEYS || route_writes(route)) return true;
  if ((route->params & PARAM(PATH_LEASE)) != 0)
    return check_lease(request, &(struct command){0}, request->params.lease);
  if ((route->required & BODY_BIT(BODY_KEYS)) != 0) /* the keys are encoded like those of an mdelete */
    request->permit = access_permit_command(
        request, &(struct command){.op = OP_BATCH_DELETE, .items = buffer_view(&request->body->items)});
  else
    request->permit = access_permit(request, request->params.key);
  return request->permit != NULL;
}

bool access_check_command(const struct request *request, const struct command *command) {
  switch (command_row(command)->rights) {
  case RIGHTS_WRITE:
  case RIGHTS_READ_WRITE:
  case RIGHTS_OF_ITEMS:
    return check_effects(request, command);
  case RIGHTS_WRITE_ALL:
    return access_check_prefix(request, RIGHT_WRITE, bytes_of(""));
  case RIGHTS_USE_LEASE:
  case RIGHTS_END_LEASE:
    if (command->op == OP_CHOSEN_LEASE) return may_use_leases(request); /* it only makes a new lease */
    return may_use_leases(request) && (command->lease == 0 || check_lease(request, command, command->lease));
  case RIGHTS_ADMIN:
    break;
  }
  return access_token_of(request)->admin;
}
