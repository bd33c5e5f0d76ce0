/* The header lines that every final response of a server has. Only one thread may use a struct http_common_headers.
 *
 * `Date` is required by RFC 9110, section 6.6.1.
 *
 * `Cache-Control: no-store` is sent with every route and every status, so that no route can forget it. Without it, a
 * shared cache may keep a response for a time of its own choice, and give it to clients with other rights (RFC 9111,
 * section 4.2.2). `no-cache` is not enough, because revalidation compares only the ETag. The raw and the JSON form of a
 * key have the same ETag, and so can two values in different clusters. */
#ifndef KV_HTTP_COMMON_HEADERS_H
#define KV_HTTP_COMMON_HEADERS_H

#include "base/bytes.h"

/* The initial state is all zeros. */
struct http_common_headers {
  struct buffer lines;
  size_t standard_bytes; /* length of Date and Cache-Control at the beginning of `lines`; 0: not formatted yet */
  uint64_t date_seconds; /* the time in Date, in seconds since 1970 */
};

void http_common_headers_deinit(struct http_common_headers *headers);
/* Returns Date, Cache-Control and then `own`, as complete lines. Borrows `own`. The result is valid until the next
 * call. The date is formatted only once a second. */
struct bytes http_common_headers_with(struct http_common_headers *headers, struct bytes own);

#endif
