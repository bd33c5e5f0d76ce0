/* The audit log of HTTP requests (--tokens). src/manual/reference/log-events.md has the format of its lines.
 *
 * Each exchange has a record of its request, which the functions below fill in. The line is written when the status of
 * the response is known, even if the client has disconnected. Every response with the status 401, 403 or 429 gets a
 * line, so code that refuses a request does not need to call this module.
 *
 * Without --tokens, exchanges have no record, and the functions do nothing. The functions borrow all arguments. */
#ifndef KV_HTTPAPI_ACCESS_AUDIT_H
#define KV_HTTPAPI_ACCESS_AUDIT_H

#include "http/connection.h"
#include "types/tokens.h"

/* The value for http_handler.notes with --tokens (see trace.h); the handler's context must be a struct httpapi. */
extern const struct http_notes audit_notes;

/* Records the identity of the request (access.h). */
void audit_set_identity(struct http_exchange *exchange, const struct http_message *request, const struct token *token);
/* Notes the name in the client certificate on which the request relies. */
void audit_set_certificate(struct http_exchange *exchange, struct bytes name);
/* Records the key or prefix for which the client has no right. */
void audit_set_key(struct http_exchange *exchange, struct bytes key);
/* Sets whether the request is an administrative action, which is logged regardless of the status of its response. */
void audit_set_administrative(struct http_exchange *exchange, bool is_administrative);
/* Records the id of the token or member that an administrative action affects. */
void audit_set_target(struct http_exchange *exchange, struct bytes id);
/* Records the options `admin` and `remove_others` of a new token. */
void audit_set_token_options(struct http_exchange *exchange, bool admin, bool remove_others);
/* Writes the line for a refusal with this status now, if the protocol reports the refusal with another status. */
void audit_refusal(struct http_exchange *exchange, int status);

#endif
