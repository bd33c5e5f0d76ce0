/* Translates between JSON and protobuf, as etcd's gateway does, so that the routes know only protobuf. In JSON, bytes
 * are Base64, numbers of 64 bits are strings, enums are names, and fields with the value 0 are left out. Any thread may
 * call these functions. */
#ifndef KV_HTTPAPI_ETCD_WIRE_GATEWAY_H
#define KV_HTTPAPI_ETCD_WIRE_GATEWAY_H

#include "httpapi/etcd/wire/protobuf.h"
#include "types/json.h"

/* ---- from JSON ---- */

/* The context for gateway_events. Set the first three members, and leave the rest 0. */
struct gateway_reader {
  enum message_type type;
  struct buffer *out; /* gets the message */
  /* Decides on a field that a message does not have. Returns NULL to skip the field, or an error message. */
  const char *(*unknown)(struct gateway_reader *reader, enum message_type type, struct bytes name);

  unsigned depth;
  struct gateway_object {
    enum message_type type;
    size_t begun;                  /* the result of pb_begin */
    uint32_t seen;                 /* a bit for each slot */
    const struct field_row *field; /* the field whose value comes next; NULL: an unknown one */
    bool in_list;
  } objects[PB_DEPTH_MAX];
  unsigned skipping; /* number of open objects and arrays inside the value of an unknown field */
  struct error message;
};
extern const struct json_events gateway_events;

/* Removes the first of several JSON objects from `text`, and returns it; empty at the end. Does not check it. */
struct bytes gateway_next_object(struct bytes *text);

/* ---- to JSON ---- */

struct gateway_writer {
  unsigned depth; /* 0: the message is complete */
  struct gateway_level {
    enum message_type type;
    uint32_t left;                /* the bytes of this message after the current field */
    const struct field_row *last; /* the current field; NULL: none yet */
  } levels[PB_DEPTH_MAX];
  uint64_t value_left; /* the bytes of the current value that are still to come */
};

void gateway_begin(struct gateway_writer *writer, enum message_type type, uint64_t bytes, struct buffer *out);
/* Translates the next bytes of a valid message, whose repeated fields are adjacent. The bytes can end after a field,
 * after the length of a field, or inside TYPE_BYTES after a multiple of 3 bytes. */
void gateway_write(struct gateway_writer *writer, struct bytes part, struct buffer *out);

#endif
