/* Refuses requests that come from a web page of another site. A browser lets any page send requests to any address,
 * for example to a node on the user's own machine. The browser only prevents the page from reading the responses. So
 * the node checks two things:
 *   - Origin and Sec-Fetch-Site name the site of the page. Browsers add these headers, and pages cannot change them.
 *   - Host must be an IP address, a name without a dot, or a known name of this node. This stops DNS rebinding, in
 *     which the name of a hostile site resolves to the address of the node. The browser then treats the node as part of
 *     the hostile site, but Host still contains the name of that site.
 *
 * curl and client libraries send neither Origin nor Sec-Fetch-Site. Only the loop thread may call site_check. */
#ifndef KV_HTTPAPI_ACCESS_SITE_H
#define KV_HTTPAPI_ACCESS_SITE_H

#include "base/status.h"
#include "http/message.h"
#include "types/config.h"

struct httpapi_options;

/* Returns STATUS_INVALID for a request that a page on another site may have caused. The message names the header and
 * the reason. The names in the certificate of `server`, which can be NULL, are known names, too. */
enum status site_check(const struct config *config, const struct httpapi_options *server,
                       const struct http_message *request, struct error *err);

#endif
