/* Checks what a client may do (--tokens). The user documentation of tokens is in src/server/SECURITY.md.
 *
 * The identity of a request is a struct token:
 *   - the token whose secret is in the header Authorization or X-Token, or in the cookie of the web page;
 *   - if the request has no secret, a cluster member that proves its id with a certificate. A member has all rights,
 *     because it can write to the log anyway;
 *   - the console of this node, which gets httpapi_console_secret over the admin socket. It has all rights, too.
 * Without --tokens, every request has all rights.
 *
 * The column `access` of the table of routes says what a route needs. The node that answers the request checks the
 * rights. */
#ifndef KV_HTTPAPI_ACCESS_H
#define KV_HTTPAPI_ACCESS_H

#include "httpapi/api.h"
#include "types/tokens.h"

struct access_list;

struct access_list *access_create(const struct httpapi *api);
void access_destroy(struct access_list *list);
/* Copies the tokens from the state machine if they have changed. Returns the log index of their last change. */
uint64_t access_refresh(struct httpapi *api);

#define SESSION_COOKIE "kvserver"

/* Finds the secret that a client has sent. Returns false if there is none. */
bool access_find_secret(const struct http_message *request, struct bytes *out);
/* Returns whether the request has a well-formed secret or a certificate, so that a newer state could accept it. */
bool access_has_credentials(const struct http_message *request, const char *member);
/* Returns the identity of a request, which is valid until access_refresh; NULL if the request has no identity. `member`
 * is the result of http_exchange_member. */
const struct token *access_identify(struct httpapi *api, const struct http_message *request, const char *member);
/* Returns whether this node may forward the request. If it may not, the client must be redirected, because the leader
 * needs to see the client's certificate. */
bool access_can_forward(const struct httpapi *api, const struct http_message *request);
/* Returns whether another member has forwarded the request. Many clients share the connection of such a request.
 * Without --tls-required, members need not prove their identity, so FORWARDED_HEADER alone decides. */
bool access_is_forwarded(const struct httpapi *api, const struct http_message *request, const char *member);
/* Finds out who has sent a request, stores this identity, and tells the connection (http_exchange_set_sender). */
void access_begin_request(struct httpapi *api, const struct http_message *request, struct http_exchange *exchange);
/* Clears the identity that access_begin_request has stored. Call this after the request was handled. */
void access_end_request(struct httpapi *api);
/* Returns the token's index in the usage tables of the HTTP layer; see http_exchange_set_token. */
uint32_t access_token_hash(const struct token *token);
/* Returns whether the request has the identity that its route needs. A request without this identity is refused. */
bool access_is_identified(struct httpapi *api, enum access access, const struct http_message *request,
                          const char *member);
/* Checks the right to use a route. If the client lacks this right, responds with an error and returns false. */
bool access_check_route(struct httpapi *api, enum access access, const struct http_message *request,
                        struct http_exchange *exchange);
/* Responds with 401, because the token of the request is unknown or has expired. */
void access_refuse_token(struct httpapi *api, struct http_exchange *exchange);

/* The following functions check the rights for parts of a request. If the client lacks a right, they set `fault` and
 * return false. */

/* Checks the right to add the member `id`, for a route with ACCESS_JOIN. */
bool access_check_join(struct call *call, const struct http_message *request, struct bytes id, struct fault *fault);

/* Checks that the client has `right` for all keys that begin with `prefix`. The prefix can be a whole key. */
bool access_check(struct call *call, const struct http_message *request, enum token_right right, struct bytes prefix,
                  struct fault *fault);
/* Checks that the token owns the lease or is an admin token. Succeeds if the lease does not exist now. */
bool access_check_lease(struct call *call, const struct http_message *request, uint64_t lease, struct fault *fault);
/* Checks the right for all keys in the items of a batch; see struct command. For a transaction, `right` is ignored,
 * because the type of each item determines which right it needs. */
bool access_check_items(struct call *call, const struct http_message *request, enum token_right right, enum op_type op,
                        struct bytes items, struct fault *fault);
/* Checks the rights for all keys of a command. A condition needs the right to read its key. */
bool access_check_command(struct call *call, const struct http_message *request, const struct command *command,
                          struct fault *fault);

/* Returns whether a client may see the result of an asynchronous write. The client needs the token that sent the write,
 * or an admin token. */
bool access_allows_result(struct httpapi *api, const struct http_message *request, const char *member,
                          const struct op_result *result);

/* Sets call->pass, so that rights can be checked again after the request was freed. */
void access_keep(struct call *call, const struct http_message *request);
/* Returns whether the token still exists in the applied state, and has not expired. The rights of a token never change,
 * so this is enough to confirm an earlier check. */
bool access_is_valid(struct httpapi *api, const struct access_pass *pass);
/* Returns the loop time until which a client has `right` for all keys that begin with `prefix`. Returns 0 if the client
 * lacks this right, and UINT64_MAX if the right never expires. */
uint64_t access_allowed_until_ms(struct httpapi *api, const struct access_pass *pass, enum token_right right,
                                 struct bytes prefix);
/* Returns whether a client can use a lease with this owner. */
bool access_allows_lease(struct httpapi *api, const struct access_pass *pass, uint64_t owner);

#endif
