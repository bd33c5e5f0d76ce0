/* The headers of responses, and the responses to failed requests. Only the loop thread may use this module. */
#ifndef KV_HTTPAPI_REQUEST_REPLY_H
#define KV_HTTPAPI_REQUEST_REPLY_H

#include "httpapi/request/api.h"

#define API_OLD_STATE                                                                                                  \
  "the state of this node may be old, because it has no leader or is behind the leader; nothing was done, try again "  \
  "or use another node"
#define API_LOADING "the node is loading a snapshot; nothing was done, try again or use another node"
#define API_JSON    "application/json"
#define API_RAW     "application/octet-stream"
/* The header of a response with raw values. A browser must not run a value as a page or script of this node. */
#define API_NOSNIFF "X-Content-Type-Options: nosniff\r\n"

#define API_NO_TOKEN      "token: missing; send the header `Authorization: Bearer SECRET` or `X-Token: SECRET`"
#define API_UNKNOWN_TOKEN "token: unknown or expired; check the secret, or ask an admin for a new one"
#define API_BAD_FORWARDER "the forwarding node has no valid member certificate; nothing was done, try another node"
#define API_EMPTY_RANGE   "is greater than max, so no sum would be allowed"
#define API_NO_LEASE      "lease: does not exist; it may have expired or been released"

/* Responds with an error to a request that has had no effect. Returns false, so that checks can return the result. */
bool request_refuse(const struct request *request, enum err_code code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
int api_http_status(enum err_code code);
/* Returns the error code for an HTTP status, for errors that http/connection.c detects. */
enum err_code api_code_of_status(int status);
/* Returns whether an error says that nothing was done, because this node knows of no working leader. */
static inline bool api_is_leaderless(enum err_code code) {
  return code == ERR_NO_LEADER || code == ERR_NOT_LEADER || code == ERR_NO_QUORUM;
}
/* Removes the next part from a long value, and returns the part. Long values are written in parts, so that other
 * connections are served in between. All parts but the last can be encoded in Base64 without padding.
 *
 * A usual value is one part, because an event of a watch that has begun cannot become an error. Parts are smaller only
 * when a shortage of memory lowers `piece_bytes` (http_exchange_piece_bytes). */
struct bytes api_next_part(struct bytes *value, size_t piece_bytes);
/* Returns the header lines of a response: X-Raft-Index (if `index` is not 0) and `extra`, which has complete lines.
 * The result is a view of api->extra. */
struct bytes api_headers(struct httpapi *api, uint64_t index, const char *extra);
/* Adds the ETag of a key to the result of api_headers. */
struct bytes api_add_etag(struct httpapi *api, uint64_t modified);
/* Responds with JSON, and with the headers that api_headers returns. */
void api_write_json(struct httpapi *api, struct http_exchange *exchange, int status, uint64_t index, const char *extra,
                    struct bytes body);
/* Responds with an error in the dialect of the route. If the error is that there is no leader, and the dialect hides
 * this from its clients, can hold the request instead. */
void api_write_error(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text);
/* Appends a sentence that names a limit of the store, and the member that has it. */
void api_append_limit(const struct httpapi *api, const struct store_usage *usage, struct buffer *out);
/* Like api_write_error, with the other members of struct api_error. */
void api_write_error_with(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text,
                          const struct leader_hint *hint, const char *header, struct bytes value);
/* Makes an error the whole body of a response in pieces. Returns HTTP_NEXT_LAST. */
enum http_next api_fail_piece(struct httpapi *api, struct http_exchange *exchange, enum err_code code, const char *text,
                              struct buffer *out);
/* Responds with 503, because this node cannot confirm that its state is new enough for the request. */
void api_write_old_state(struct httpapi *api, struct http_exchange *exchange);
/* Appends the field `leader_hint`, after a comma. */
void api_append_hint(struct buffer *out, const struct leader_hint *hint);
/* The function for http_handler.error_body. */
void api_connection_error(void *context, int status, const char *text, struct buffer *out);

#endif
