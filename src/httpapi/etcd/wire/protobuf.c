#include "httpapi/etcd/wire/protobuf.h"

bool pb_next(struct bytes *rest, struct pb_field *out) {
  uint64_t tag;
  if (!bytes_take_varint(rest, &tag)) return false;
  *out = (struct pb_field){.number = tag >> PB_FORM_BITS, .form = (enum pb_form)(tag & ((1 << PB_FORM_BITS) - 1))};
  switch (out->form) {
  case PB_VARINT:
    return bytes_take_varint(rest, &out->value);
  case PB_SIZED:
    return bytes_take_sized(rest, &out->bytes);
  case PB_FIXED_64:
    return bytes_take(rest, 8, &out->bytes);
  case PB_FIXED_32:
    return bytes_take(rest, 4, &out->bytes);
  }
  return false;
}

bool pb_find(struct bytes *rest, uint64_t number, struct pb_field *out) {
  while (pb_next(rest, out))
    if (out->number == number) return true;
  return false;
}

const char *pb_check(enum message_type type, struct bytes message, size_t more_fields) {
  struct level {
    enum message_type type;
    uint32_t seen; /* a bit for each slot */
    struct bytes rest;
  } levels[PB_DEPTH_MAX];
  size_t depth = 0, fields = 0;
  levels[depth++] = (struct level){type, 0, message};
  while (depth > 0 && fields <= PB_FIELDS_MAX + more_fields) {
    struct level *level = &levels[depth - 1];
    struct pb_field field;
    if (level->rest.len == 0) {
      depth--;
      continue;
    }
    if (!pb_next(&level->rest, &field) || field.number == 0) return "the message is not valid protobuf";
    const struct field_row *row = field_by_number(level->type, field.number);
    bool is_packed = row != NULL && row->is_repeated && row->type < TYPE_BYTES && field.form == PB_SIZED;
    fields += 1 + (is_packed ? field.bytes.len : 0);
    if (row == NULL || is_packed) continue;
    if (field.form != (row->type >= TYPE_BYTES ? PB_SIZED : PB_VARINT)) return "a field has the wrong wire type";
    if (row->type != TYPE_MESSAGE) continue;
    if (!row->is_repeated && (level->seen >> row->number & 1) != 0) return "a message was sent twice, expected once";
    level->seen |= 1u << row->number;
    if (depth == PB_DEPTH_MAX) return "the messages are nested too deeply";
    levels[depth++] = (struct level){row->inside, 0, field.bytes};
  }
  return depth == 0 ? NULL : "etcdserver: too many operations in txn request";
}

void pb_read(enum message_type type, struct bytes message, struct pb_fields *out) {
  *out = (struct pb_fields){0};
  for (struct pb_field field; pb_next(&message, &field);) {
    if (field_by_number(type, field.number) == NULL) continue;
    uint64_t slot = FIELD_SLOT(field.number);
    out->present |= 1u << slot;
    out->numbers[slot] = field.form == PB_VARINT ? field.value : field.bytes.len;
    out->data[slot] = field.bytes.data;
  }
}

size_t pb_begin(struct buffer *out, uint32_t number) {
  pb_append_head(out, number, PB_SIZED, 0);
  return out->len;
}

void pb_end(struct buffer *out, size_t begun) {
  size_t len = out->len - begun, more = varint_bytes(len) - 1;
  if (more > 0) {
    buffer_reserve(out, more);
    memmove(out->data + begun + more, out->data + begun, len);
    out->len += more;
  }
  varint_store(out->data + begun - 1, len);
}
