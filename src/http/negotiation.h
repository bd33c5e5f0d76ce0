/* Content negotiation (RFC 9110, section 12): chooses between two forms of a response by the weights in the header
 * Accept or Accept-Encoding. Any thread may call this function. */
#ifndef KV_HTTP_NEGOTIATION_H
#define KV_HTTP_NEGOTIATION_H

#include "http/message.h"

/* Returns whether the client prefers the media type or coding `other` to `usual`, which is the default. All headers
 * with the name `header` count as one list. The weight of a form comes from the most specific item that matches it; it
 * is 0 if no item matches.
 *   - With equal weights, `other` wins only if the list names it without a wildcard.
 *   - If the client accepts neither form, `usual` wins, so that no request fails with 406. */
bool http_prefers(const struct http_message *request, const char *header, const char *other, const char *usual);

#endif
