/* What the files that implement access.h share. */
#ifndef KV_HTTPAPI_ACCESS_INTERNAL_H
#define KV_HTTPAPI_ACCESS_INTERNAL_H

#include "httpapi/access/access.h"

enum { KEY_SHOWN_BYTES_MAX = 128 }; /* maximum number of bytes of a key in error messages */

extern const struct token access_all_rights; /* of a member, the console, or any client without --tokens */
extern const struct token access_no_rights;  /* of a token that was removed */

bool access_is_member(const struct httpapi *api, const char *id);
/* Returns the id in the client's certificate; "": none. The certificate of a forwarded request belongs to the
 * forwarding member, so only an id that this member passes on counts. */
const char *access_certified_id(const struct request *request);
/* Returns the token with this secret; NULL if there is none, or if the secret has expired. Sets *expires_ms to the time
 * when the secret expires (milliseconds since 1970; 0: never). */
const struct token *access_find_token(struct httpapi *api, struct bytes secret, uint64_t *expires_ms);
bool access_find_forwarded_name(const struct http_message *http, struct bytes *out);
/* Finds the name in the client's certificate. Believes a forwarded name only from a member that has proved its id. */
bool access_find_name(const struct request *request, struct bytes *out);
/* Like access_find_token, for a certificate. The token expires with its newest secret. */
const struct token *access_find_numbered(struct httpapi *api, uint64_t number, uint64_t *expires_ms);

/* Returns the identity of a request that has passed access_check_route. The token may have been removed since then,
 * because reading a large body takes several turns of the loop. */
static inline const struct token *access_token_of(const struct request *request) {
  return request->token != NULL ? request->token : &access_no_rights;
}

/* Returns the number by which the state machine knows a token; see command_lease_owner. */
static inline uint64_t access_number_for_leases(const struct token *token) {
  if (token->admin) return 0;
  return token->number != 0 ? token->number : UINT64_MAX; /* no token has this number */
}

#endif
