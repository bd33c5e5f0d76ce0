/* Checks the rights of a client again, after its request was freed. */
#include "httpapi/access/internal.h"

void access_keep(const struct request *request, struct access_pass *pass) {
  pass->has_token = request->has_secret && request->secret.len == SECRET_CHARS;
  if (pass->has_token) memcpy(pass->secret, request->secret.data, SECRET_CHARS);
  pass->named_token = request->named_token;
  if (pass->named_token != 0) pass->has_token = true;
}

static const struct token *token_of_pass(struct httpapi *api, const struct access_pass *pass, uint64_t *expires_ms) {
  if (pass->named_token != 0) return access_find_numbered(api, pass->named_token, expires_ms);
  return access_find_token(api, bytes_make(pass->secret, SECRET_CHARS), expires_ms);
}

bool access_is_valid(struct httpapi *api, const struct access_pass *pass) {
  uint64_t expires_ms;
  if (!pass->has_token) return true;
  access_refresh(api); /* this turn may have applied the removal of the token */
  return token_of_pass(api, pass, &expires_ms) != NULL;
}

uint64_t access_valid_until_ms(struct httpapi *api, const struct access_pass *pass) {
  uint64_t expires_ms;
  if (!pass->has_token) return UINT64_MAX;
  if (token_of_pass(api, pass, &expires_ms) == NULL) return 0;
  if (expires_ms == 0) return UINT64_MAX;
  return api->options.now_ms(api->options.context) + expires_ms - api->options.wall_ms();
}

const struct token *access_token(struct httpapi *api, const struct access_pass *pass) {
  uint64_t expires_ms;
  if (!pass->has_token) return &access_all_rights;
  const struct token *token = token_of_pass(api, pass, &expires_ms);
  return token != NULL ? token : &access_no_rights;
}

static uint64_t number_of_pass(struct httpapi *api, const struct access_pass *pass) {
  return access_number_for_leases(access_token(api, pass));
}

bool access_allows_lease(struct httpapi *api, const struct access_pass *pass, uint64_t lease, uint64_t owner) {
  return gate_allows_lease(api->dkv, number_of_pass(api, pass), lease, owner, KVSM_USE);
}

bool access_allows_session(struct httpapi *api, const struct access_pass *pass, const struct session *session) {
  return gate_allows_session(api->dkv, number_of_pass(api, pass), session);
}
