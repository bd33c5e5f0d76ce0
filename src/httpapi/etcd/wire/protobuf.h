/* Reads and writes the wire format of protobuf. A message is a list of fields. Each field begins with a varint that has
 * its number and its form, followed by a varint, or by a length and as many bytes. Any thread may call these
 * functions. */
#ifndef KV_HTTPAPI_ETCD_WIRE_PROTOBUF_H
#define KV_HTTPAPI_ETCD_WIRE_PROTOBUF_H

#include "httpapi/etcd/wire/messages.h"
#include "types/etcd.h"

enum pb_form { PB_VARINT = 0, PB_FIXED_64 = 1, PB_SIZED = 2, PB_FIXED_32 = 5 };
enum {
  PB_FORM_BITS = 3,
  PB_DEPTH_MAX = 2 * ETCD_NESTING_MAX + 6, /* of messages inside messages; the routes refuse the deepest ones */
  PB_FIELDS_MAX = 16384                    /* in a request, with all messages inside it; bounds the time to read it */
};

/* ---- reading ---- */

struct pb_field {
  uint64_t number;
  enum pb_form form;
  uint64_t value;     /* PB_VARINT */
  struct bytes bytes; /* the other forms */
};

/* Removes the first field from `rest`. Returns false at the end, and if the field is malformed. */
bool pb_next(struct bytes *rest, struct pb_field *out);
/* Like pb_next, for the next field with this number. */
bool pb_find(struct bytes *rest, uint64_t number, struct pb_field *out);
/* Checks a message of a client, and the messages inside it. Returns NULL, or a static text that says what is wrong. The
 * routes read only messages that have passed. It may have `more_fields` besides PB_FIELDS_MAX. */
const char *pb_check(enum message_type type, struct bytes message, size_t more_fields);

/* The last value of each field of a message, by FIELD_SLOT. An absent field is 0, or empty. */
struct pb_fields {
  uint32_t present;              /* a bit for each slot */
  uint64_t numbers[FIELD_SLOTS]; /* the value, or the length of the bytes */
  const uint8_t *data[FIELD_SLOTS];
};
void pb_read(enum message_type type, struct bytes message, struct pb_fields *out);

static inline int64_t pb_int(const struct pb_fields *fields, uint32_t number) {
  return (int64_t)fields->numbers[FIELD_SLOT(number)];
}
static inline bool pb_bool(const struct pb_fields *fields, uint32_t number) {
  return fields->numbers[FIELD_SLOT(number)] != 0;
}
static inline struct bytes pb_bytes(const struct pb_fields *fields, uint32_t number) {
  return bytes_make(fields->data[FIELD_SLOT(number)], fields->numbers[FIELD_SLOT(number)]);
}
/* Returns the number of the only field of a message; 0 if it has none, or several. */
static inline uint32_t pb_only_field(const struct pb_fields *fields) {
  return __builtin_popcount(fields->present) == 1 ? (uint32_t)__builtin_ctz(fields->present) : 0;
}

/* ---- writing ---- */

/* Appends the beginning of a field: its number, and its value or length. */
static inline void pb_append_head(struct buffer *out, uint32_t number, enum pb_form form, uint64_t value) {
  uint8_t *at = buffer_reserve(out, (size_t)2 * VARINT_BYTES_MAX);
  out->len += (size_t)(varint_store(varint_store(at, number << PB_FORM_BITS | form), value) - at);
}
/* The next two functions append nothing for 0 and for empty bytes. */
static inline void pb_append_number(struct buffer *out, uint32_t number, uint64_t value) {
  if (value != 0) pb_append_head(out, number, PB_VARINT, value);
}
static inline void pb_append_bytes(struct buffer *out, uint32_t number, struct bytes bytes) {
  if (bytes.len > 0) pb_append_head(out, number, PB_SIZED, bytes.len);
  buffer_append_bytes(out, bytes);
}
/* Begins a field whose length is not known yet. Append its content, and pass the result to pb_end. */
size_t pb_begin(struct buffer *out, uint32_t number);
void pb_end(struct buffer *out, size_t begun);

/* The sizes of fields with a number below 16, as all fields of responses have. */
static inline uint64_t pb_number_bytes(uint64_t value) {
  return value != 0 ? 1 + varint_bytes(value) : 0;
}
static inline uint64_t pb_sized_bytes(uint64_t len) {
  return 1 + varint_bytes(len) + len;
}

#endif
