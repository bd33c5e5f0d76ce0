/* Checks what a client may do (--tokens). The user documentation of tokens is in src/manual/security.md.
 *
 * The identity of a request is a struct token:
 *   - the token whose secret is in the header Authorization, or in a place that a dialect names (request/dialect.h);
 *   - if the request has no secret, the token that the client's certificate names (--tls-client-ca). A member that
 *     forwards the request passes on this name;
 *   - if the request has no secret, a cluster member that proves its id with a certificate. A member has all rights,
 *     because it can write to the log anyway. A member that forwards the request passes on this id;
 *   - the console of this node, which gets httpapi_console_secret over the admin socket. It has all rights, too.
 * Without --tokens, every request has all rights.
 *
 * The column `access` of the table of routes says what a route needs. The node that answers the request checks the
 * rights.
 *
 * access.c finds the identity, route_rights.c checks the right to a route, key_rights.c the rights to keys and leases,
 * and pass.c checks rights again after the request was freed. */
#ifndef KV_HTTPAPI_ACCESS_ACCESS_H
#define KV_HTTPAPI_ACCESS_ACCESS_H

#include "httpapi/request/reply.h"
#include "tls/secret.h"
#include "types/tokens.h"

/* Identifies the token of a client whose rights are checked again later. */
struct access_pass {
  bool has_token; /* true: the client uses a token; false: the client has all rights */
  char secret[SECRET_CHARS];
  uint64_t named_token; /* see struct request; 0: `secret` identifies the token */
};

struct access_list *access_create(const struct httpapi *api);
void access_destroy(struct access_list *list);
/* Copies the tokens from the state machine if they have changed. Returns the log index of their last change. */
uint64_t access_refresh(struct httpapi *api);
const char *access_console_secret(const struct httpapi *api); /* see httpapi_console_secret */

/* Returns whether the header with this name can carry a secret. `dialects` ends with NULL. */
bool access_reads_header(const struct dialect *const *dialects, struct bytes name);

/* Sets `has_secret`, `secret`, `named_token` and `token` of a request. The token is valid until the next call of this
 * module that looks up a token or refreshes the tokens. */
void access_identify(struct request *request);
/* Continues a request in a later step of its decoding. Identifies its sender again, because the token may have expired
 * or been removed meanwhile, and calls `then`. */
void access_resume(struct request *request, void (*then)(struct request *request));
/* Returns whether the identity is an access token, and not a member or the console. */
static inline bool access_has_token(const struct request *request) {
  return request->token != NULL && request->token->number != 0;
}
/* Returns the id of the member whose certificate the client relies on, borrowed; NULL: none. */
const char *access_member_of(const struct request *request);
/* Returns whether the request has a well-formed secret or a certificate, so that a newer state could accept it. */
bool access_has_credentials(const struct request *request);
/* Returns whether the token with this id has this secret, and has not expired. Needs --tokens. */
bool access_is_login(struct httpapi *api, struct bytes id, struct bytes secret);
/* Returns the number of the token that a request carries; 0: none. A node without --tokens stores a seq under this
 * token, because a later leader with --tokens looks for the seq there. */
uint64_t access_unchecked_token(const struct request *request);
/* Returns the token's index in the usage tables of the HTTP layer; see http_exchange_set_token. */
uint32_t access_token_hash(const struct token *token);
/* Returns whether the request has the identity that its route needs. A request without this identity is refused. */
bool access_is_identified(const struct request *request);
/* Responds with 401, because the token of the request is unknown or has expired. */
void access_refuse_token(struct httpapi *api, struct http_exchange *exchange);

/* If the client lacks a right, the following functions refuse the request and return false. The first key that they
 * check becomes the key of the request (trace.h), also without --tokens. */

/* Checks the right to use the route, and counts the request against its token. */
bool access_check_route(const struct request *request);
/* Checks the right to add the member `id`, for a route with ACCESS_JOIN. */
bool access_check_join(const struct request *request, struct bytes id);
/* For a read with ACCESS_KEYS, checks the right for the lease in the path, the `keys` of the body, or else the selected
 * key or prefix. Sets request->permit for these keys. */
bool access_check_read(struct request *request);
/* Checks a right for all keys that begin with `prefix`. */
bool access_check_prefix(const struct request *request, enum token_right right, struct bytes prefix);
/* Like access_check_prefix with RIGHT_READ. Returns the permit for the gate, or NULL instead of false. */
const struct gate_permit *access_permit(const struct request *request, struct bytes prefix);
/* Checks the rights for all keys of a command. A condition needs the right to read its key. */
bool access_check_command(const struct request *request, const struct command *command);
/* Like access_permit, for all keys that a command names. This is for a transaction that only reads. */
const struct gate_permit *access_permit_command(const struct request *request, const struct command *command);

/* Sets `pass`, so that rights can be checked again after the request was freed. */
void access_keep(const struct request *request, struct access_pass *pass);
/* Returns the token of a client, which is valid like request.token. A removed or expired token has no rights. */
const struct token *access_token(struct httpapi *api, const struct access_pass *pass);
/* Returns whether the token still exists in the applied state, and has not expired. The rights of a token never change,
 * so this is enough to confirm an earlier check. */
bool access_is_valid(struct httpapi *api, const struct access_pass *pass);
/* Returns the loop time at which the token expires; UINT64_MAX: never; 0: it is not valid. */
uint64_t access_valid_until_ms(struct httpapi *api, const struct access_pass *pass);
/* These two functions return whether a client may use a lease or a session (kvsm/rights.h). */
bool access_allows_lease(struct httpapi *api, const struct access_pass *pass, uint64_t lease, uint64_t owner);
bool access_allows_session(struct httpapi *api, const struct access_pass *pass, const struct session *session);

#endif
