/* Reads integers and bytes in each form that protobuf's mapping to JSON allows. Any thread may call these functions. */
#ifndef KV_HTTPAPI_ETCD_WIRE_SCALARS_H
#define KV_HTTPAPI_ETCD_WIRE_SCALARS_H

#include "base/bytes.h"

/* Reads a JSON number whose exact value is an integer of 64 bits, such as 1500, 1500.0 or 1.5e3. */
bool scalar_read_integer(struct bytes text, bool is_signed, uint64_t *out);
/* Appends the bytes of a text in standard or URL-safe Base64, with or without padding. */
bool scalar_read_bytes(struct bytes text, struct buffer *out);

#endif
