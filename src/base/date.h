/* Calendar dates as text. Reads no clock. Any thread may call this function. */
#ifndef KV_BASE_DATE_H
#define KV_BASE_DATE_H

#include "base/bytes.h"

/* Appends a time in seconds since 1970 as "Sun, 06 Nov 1994 08:49:37 GMT" (RFC 9110, section 5.6.7). */
void date_append_http(struct buffer *out, uint64_t seconds);

#endif
