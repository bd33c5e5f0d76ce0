#include "httpapi/etcd/wire/gateway.h"

#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/etcd/wire/scalars.h"

/* ---- from JSON ---- */

static const char *refuse_value(struct gateway_reader *reader) {
  static const char *const expected[] = {
      [TYPE_INT] = "a 64-bit integer",  [TYPE_UINT] = "an unsigned 64-bit integer",
      [TYPE_BOOL] = "true or false",    [TYPE_ENUM] = "a number, or a name in capitals such as ",
      [TYPE_BYTES] = "a Base64 string", [TYPE_TEXT] = "a string",
      [TYPE_MESSAGE] = "an object"};
  if (reader->depth == 0) return "the body: expected a JSON object";
  const struct gateway_object *object = &reader->objects[reader->depth - 1];
  const struct field_row *field = object->field;
  bool needs_list = field->is_repeated && !object->in_list;
  error_set(&reader->message, STATUS_INVALID, "%s: expected %s%s", field->name,
            needs_list ? "a list" : expected[field->type],
            !needs_list && field->type == TYPE_ENUM ? field->names[1] : "");
  return reader->message.text;
}

static bool parse_number(const struct field_row *field, enum json_kind kind, struct bytes text, uint64_t *out) {
  if (field->type == TYPE_BOOL) {
    *out = bytes_equal(text, bytes_of("true"));
    return kind == JSON_BOOLEAN;
  }
  if (field->type == TYPE_ENUM && kind == JSON_STRING) {
    for (*out = 0; field->names[*out] != NULL; ++*out)
      if (bytes_equal(text, bytes_of(field->names[*out]))) return true;
    return false;
  }
  return scalar_read_integer(text, field->type != TYPE_UINT, out);
}

static bool append_scalar(struct buffer *out, const struct field_row *field, enum json_kind kind, struct bytes text) {
  uint64_t number;
  if (field->type < TYPE_BYTES) {
    if (!parse_number(field, kind, text, &number)) return false;
    pb_append_head(out, field->number, PB_VARINT, number);
    return true;
  }
  if (kind != JSON_STRING || field->type == TYPE_MESSAGE) return false;
  size_t begun = pb_begin(out, field->number);
  if (field->type == TYPE_TEXT) buffer_append_bytes(out, text);
  if (field->type == TYPE_BYTES && !scalar_read_bytes(text, out)) return false;
  pb_end(out, begun);
  return true;
}

static const char *on_scalar(void *context, enum json_kind kind, struct bytes text) {
  struct gateway_reader *reader = context;
  if (reader->depth == 0) return kind == JSON_NULL ? NULL : refuse_value(reader);
  const struct gateway_object *object = &reader->objects[reader->depth - 1];
  if (object->field == NULL || (kind == JSON_NULL && !object->in_list)) return NULL;
  bool is_valid =
      object->field->is_repeated == object->in_list && append_scalar(reader->out, object->field, kind, text);
  return is_valid ? NULL : refuse_value(reader);
}

static const char *on_begin(void *context, enum json_kind kind) {
  struct gateway_reader *reader = context;
  if (reader->depth == 0) {
    if (kind != JSON_OBJECT) return refuse_value(reader);
    reader->objects[reader->depth++] = (struct gateway_object){.type = reader->type};
    return NULL;
  }
  struct gateway_object *object = &reader->objects[reader->depth - 1];
  const struct field_row *field = object->field;
  if (field == NULL) {
    reader->skipping++;
  } else if (field->is_repeated && !object->in_list) {
    if (kind != JSON_ARRAY) return refuse_value(reader);
    object->in_list = true;
  } else {
    if (kind != JSON_OBJECT || field->type != TYPE_MESSAGE) return refuse_value(reader);
    if (reader->depth == PB_DEPTH_MAX) return "the messages are nested too deeply";
    reader->objects[reader->depth++] =
        (struct gateway_object){.type = field->inside, .begun = pb_begin(reader->out, field->number)};
  }
  return NULL;
}

static const char *on_field(void *context, struct bytes name) {
  struct gateway_reader *reader = context;
  struct gateway_object *object = &reader->objects[reader->depth - 1];
  if (reader->skipping > 0) return NULL;
  object->field = field_by_name(object->type, name);
  if (object->field == NULL) return reader->unknown(reader, object->type, name);
  uint32_t bit = 1u << FIELD_SLOT(object->field->number);
  if ((object->seen & bit) != 0) {
    error_set(&reader->message, STATUS_INVALID, "%s: was sent in two spellings, expected one", object->field->name);
    return reader->message.text;
  }
  object->seen |= bit;
  return NULL;
}

static const char *on_end(void *context) {
  struct gateway_reader *reader = context;
  struct gateway_object *object = &reader->objects[reader->depth - 1];
  if (reader->skipping > 0)
    reader->skipping--;
  else if (object->in_list)
    object->in_list = false;
  else if (--reader->depth > 0)
    pb_end(reader->out, object->begun);
  return NULL;
}

const struct json_events gateway_events = {on_scalar, on_begin, on_field, on_end};

struct bytes gateway_next_object(struct bytes *text) {
  struct bytes object = {0};
  size_t at = 0, depth = 0;
  bool in_string = false;
  while (text->len > 0 && text->data[0] != '\0' && strchr(" \t\r\n", text->data[0]) != NULL)
    *text = bytes_make(text->data + 1, text->len - 1);
  while (at < text->len) {
    uint8_t byte = text->data[at++];
    if (in_string && byte == '\\' && at < text->len) at++;
    if (byte == '"') in_string = !in_string;
    if (!in_string && byte == '{') depth++;
    if (!in_string && byte == '}' && depth-- <= 1) break;
  }
  if (at > 0) bytes_take(text, at, &object);
  return object;
}

/* ---- to JSON ---- */

static void open_message(struct gateway_writer *writer, enum message_type type, uint64_t bytes, struct buffer *out) {
  CHECK(writer->depth < PB_DEPTH_MAX && bytes <= UINT32_MAX);
  writer->levels[writer->depth++] = (struct gateway_level){.type = type, .left = (uint32_t)bytes};
  buffer_append_byte(out, '{');
}

static void close_complete_messages(struct gateway_writer *writer, struct buffer *out) {
  while (writer->value_left == 0 && writer->depth > 0 && writer->levels[writer->depth - 1].left == 0) {
    const struct field_row *last = writer->levels[--writer->depth].last;
    buffer_append_text(out, last != NULL && last->is_repeated ? "]}" : "}");
  }
}

void gateway_begin(struct gateway_writer *writer, enum message_type type, uint64_t bytes, struct buffer *out) {
  writer->depth = 0;
  writer->value_left = 0;
  open_message(writer, type, bytes, out);
  close_complete_messages(writer, out);
}

static void write_name(struct gateway_level *level, const struct field_row *field, struct buffer *out) {
  const struct field_row *last = level->last;
  level->last = field;
  if (last != NULL) buffer_append_text(out, last != field && last->is_repeated ? "]," : ",");
  if (last == field) return;
  buffer_append_byte(out, '"');
  buffer_append_text(out, field->name);
  buffer_append_text(out, field->is_repeated ? "\":[" : "\":");
}

static void write_field(struct gateway_writer *writer, struct bytes *part, struct buffer *out) {
  struct gateway_level *level = &writer->levels[writer->depth - 1];
  uint64_t tag = 0, value = 0;
  size_t before = part->len;
  CHECK(bytes_take_varint(part, &tag) && bytes_take_varint(part, &value));
  const struct field_row *field = field_by_number(level->type, tag >> PB_FORM_BITS);
  CHECK(field != NULL);
  uint64_t bytes = before - part->len + (field->type >= TYPE_BYTES ? value : 0);
  CHECK(bytes <= level->left);
  level->left -= (uint32_t)bytes;
  write_name(level, field, out);
  if (field->type == TYPE_MESSAGE) {
    open_message(writer, field->inside, value, out);
  } else if (field->type == TYPE_BOOL) {
    buffer_append_text(out, value != 0 ? "true" : "false");
  } else {
    buffer_append_byte(out, '"');
    if (field->type == TYPE_INT)
      buffer_append_bytes(out, json_format_i64((int64_t)value, (char[JSON_I64_CHARS_MAX]){0}));
    if (field->type == TYPE_UINT) buffer_append_u64_decimal(out, value);
    if (field->type == TYPE_ENUM) buffer_append_text(out, field->names[value]);
    if (field->type >= TYPE_BYTES) writer->value_left = value;
    if (writer->value_left == 0) buffer_append_byte(out, '"');
  }
}

static void write_value(struct gateway_writer *writer, struct bytes *part, struct buffer *out) {
  struct bytes value = {0};
  bytes_take(part, writer->value_left < part->len ? writer->value_left : part->len, &value);
  writer->value_left -= value.len;
  CHECK(writer->value_left == 0 || value.len % 3 == 0);
  if (writer->levels[writer->depth - 1].last->type == TYPE_TEXT)
    json_write_text(out, value);
  else
    base64_encode(value, out);
  if (writer->value_left == 0) buffer_append_byte(out, '"');
}

void gateway_write(struct gateway_writer *writer, struct bytes part, struct buffer *out) {
  while (part.len > 0) {
    CHECK(writer->depth > 0);
    if (writer->value_left > 0)
      write_value(writer, &part, out);
    else
      write_field(writer, &part, out);
    close_complete_messages(writer, out);
  }
}
