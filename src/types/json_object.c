#include "types/json_object.h"

#include <stdarg.h>
#include <stdio.h>

#include "base/check.h"
#include "base/encoding.h"
#include "types/key.h"

/* ---- messages ---- */

static size_t append(char *out, size_t len, const char *format, ...) __attribute__((format(printf, 3, 4)));

static size_t append(char *out, size_t len, const char *format, ...) {
  va_list arguments;
  va_start(arguments, format);
  int more = vsnprintf(out + len, JSON_MESSAGE_BYTES_MAX - len, format, arguments);
  va_end(arguments);
  size_t end = len + (size_t)more;
  return end < JSON_MESSAGE_BYTES_MAX ? end : JSON_MESSAGE_BYTES_MAX - 1;
}

/* Writes the path of the field `name`, such as "entries[2].cmd.key", to object->message. An array and an object inside
 * it are two levels with the same `field`. The name of that field is written only once. */
static size_t write_path(struct json_object *object, const char *name) {
  char *out = object->message;
  size_t len = 0;
  for (unsigned i = 1; i < object->depth; i++) {
    const struct json_level *level = &object->levels[i];
    if (level->field == object->levels[i - 1].field) continue;
    len = append(out, len, "%s%s", len > 0 ? "." : "", level->field->name);
    if (level->shape == NULL) len = append(out, len, "[%u]", (unsigned)level->items);
  }
  if (name != NULL) return append(out, len, "%s%s", len > 0 ? "." : "", name);
  return len > 0 ? len : append(out, len, "body");
}

const char *json_object_refuse(struct json_object *object, const char *name, const char *format, ...) {
  size_t len = append(object->message, write_path(object, name), ": ");
  va_list arguments;
  va_start(arguments, format);
  vsnprintf(object->message + len, JSON_MESSAGE_BYTES_MAX - len, format, arguments);
  va_end(arguments);
  return object->message;
}

static const char *refuse_kind(struct json_object *object, const char *name, const char *expected, enum json_kind got) {
  return json_object_refuse(object, name, "expected %s, got %s", expected, json_kind_name(got));
}

const char *json_object_missing(struct json_object *object, const struct json_shape *shape, uint64_t required,
                                uint64_t present) {
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct json_field *field = &shape->fields[i];
    if ((required & ~present & JSON_BIT(i)) == 0) continue;
    const char *kind = json_kind_name(field->kind);
    if (field->base64_name == NULL || field->base64_name == field->name)
      return json_object_refuse(object, field->name, "missing, expected %s", kind);
    return json_object_refuse(object, field->name, "missing, expected %s (or %s)", kind, field->base64_name);
  }
  return NULL;
}

/* ---- events ---- */

static struct json_level *innermost(struct json_object *object) {
  return &object->levels[object->depth - 1];
}

/* Called at the start of a value. Checks the type of the value, and marks its field as present. */
static const char *begin_field(struct json_object *object, enum json_kind kind) {
  const struct json_field *field = object->field;
  struct json_level *level = innermost(object);
  uint64_t bit = JSON_BIT(field - level->shape->fields);
  bool is_base64 = object->name == field->base64_name;
  if (kind != field->kind && !(field->nullable && kind == JSON_NULL)) {
    const char *expected = field->expected != NULL ? field->expected : json_kind_name(field->kind);
    return refuse_kind(object, object->name, is_base64 ? "a base64 string" : expected, kind);
  }
  if ((level->present & bit) != 0 && field->name != NULL) {
    const char *other_name = is_base64 ? field->name : field->base64_name;
    /* Only a large object can have a duplicate name here. In a small object, the reader refuses it earlier. */
    if (other_name == NULL) return json_object_refuse(object, object->name, "duplicate field");
    return json_object_refuse(object, object->name, "%s and %s are mutually exclusive", other_name, object->name);
  }
  if (kind != JSON_NULL || field->kind != JSON_ARRAY) level->present |= bit;
  return NULL;
}

static const char *take_string(struct json_object *object, struct bytes text) {
  const struct json_field *field = object->field;
  size_t start = object->text->len;
  if (object->name != field->base64_name)
    buffer_append_bytes(object->text, text);
  else if (base64_decode(text, object->text) != STATUS_OK)
    return json_object_refuse(object, object->name, "expected base64 (RFC 4648, padded)");
  const char *fault = field->is_key ? key_unspell(object->text, start) : NULL;
  if (fault != NULL) return json_object_refuse(object, object->name, "%s", fault);
  text = bytes_make(object->text->data + start, object->text->len - start);
  memcpy((char *)object->target + field->offset, &text, sizeof text);
  return field->check != NULL ? field->check(object, object->name, text) : NULL;
}

static const char *take_number(struct json_object *object, struct bytes text) {
  const struct json_field *field = object->field;
  uint64_t value;
  if (field->is_signed) {
    int64_t *member = (int64_t *)(void *)((char *)object->target + field->offset);
    if (json_number_i64(text, member)) return NULL;
    return json_object_refuse(object, object->name, "expected an integer from %lld to %lld", (long long)INT64_MIN,
                              (long long)INT64_MAX);
  }
  if (!json_number_u64(text, field->max, &value))
    return json_object_refuse(object, object->name, "expected an integer from 0 to %llu",
                              (unsigned long long)field->max);
  memcpy((char *)object->target + field->offset, &value, sizeof value);
  return NULL;
}

static const char *take_item(struct json_object *object, enum json_kind kind, struct bytes text) {
  struct json_level *level = innermost(object);
  if (level->field->inside != NULL) return refuse_kind(object, NULL, json_kind_name(JSON_OBJECT), kind);
  if (kind != JSON_STRING) return refuse_kind(object, NULL, json_kind_name(JSON_STRING), kind);
  const size_t start = object->text->len;
  if (level->field->is_key && !key_is_text(text)) {
    buffer_append_bytes(object->text, text);
    const char *fault = key_unspell(object->text, start);
    if (fault != NULL) return json_object_refuse(object, NULL, "%s", fault);
    text = bytes_make(object->text->data + start, object->text->len - start);
  }
  const char *message = level->field->check(object, NULL, text);
  object->text->len = start;
  level->items++;
  return message;
}

static const char *report_unknown(struct json_object *object, struct bytes text) {
  if (object->unknown == NULL) return NULL;
  return object->unknown(object, innermost(object)->shape, bytes_make(object->unknown_name, object->unknown_bytes),
                         text);
}

static const char *on_scalar(void *context, enum json_kind kind, struct bytes text) {
  struct json_object *object = context;
  if (object->skipping > 0) return NULL;
  if (object->depth == 0) return refuse_kind(object, NULL, json_kind_name(JSON_OBJECT), kind);
  if (innermost(object)->shape == NULL) return take_item(object, kind, text);
  if (object->field == NULL) return report_unknown(object, text);
  if (kind == JSON_NULL && object->skips_null) return NULL;
  const char *message = begin_field(object, kind);
  if (message != NULL) return message;
  if (kind == JSON_STRING) return take_string(object, text);
  if (kind == JSON_NUMBER) return take_number(object, text);
  if (kind == JSON_BOOLEAN) *((bool *)object->target + object->field->offset) = text.data[0] == 't';
  return NULL;
}

static void open_level(struct json_object *object, const struct json_field *field, const struct json_shape *shape) {
  CHECK(object->depth < JSON_LEVELS_MAX);
  object->levels[object->depth++] =
      (struct json_level){.field = field, .shape = shape, .text_bytes = object->text->len};
}

static const char *on_begin(void *context, enum json_kind kind) {
  struct json_object *object = context;
  const struct json_field *field = object->field;
  if (object->depth == 0) {
    if (kind != JSON_OBJECT) return refuse_kind(object, NULL, json_kind_name(JSON_OBJECT), kind);
    open_level(object, NULL, object->shape);
    return NULL;
  }
  const struct json_level *level = innermost(object);
  if (object->skipping > 0 || (level->shape != NULL && field == NULL))
    return object->skipping++ == 0 ? report_unknown(object, bytes_make(NULL, 0)) : NULL;
  if (level->shape == NULL) {
    const struct json_shape *items = level->field->inside;
    if (items == NULL || kind != JSON_OBJECT)
      return refuse_kind(object, NULL, json_kind_name(items == NULL ? JSON_STRING : JSON_OBJECT), kind);
    open_level(object, level->field, items);
    return NULL;
  }
  const char *message = begin_field(object, kind);
  if (message == NULL) open_level(object, field, kind == JSON_ARRAY ? NULL : field->inside);
  return message;
}

static const char *on_field(void *context, struct bytes name) {
  struct json_object *object = context;
  if (object->skipping > 0) return NULL;
  const struct json_shape *shape = innermost(object)->shape;
  object->field = NULL;
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct json_field *field = &shape->fields[i];
    if ((shape->ignored & JSON_BIT(i)) != 0) continue;
    if (field->name == NULL) {
      if (memchr(name.data, '\0', name.len) != NULL)
        return json_object_refuse(object, NULL, "a name must not contain NUL");
      object->field = field;
      object->name = (const char *)object->text->data + object->text->len;
      buffer_append_bytes(object->text, name);
      buffer_append_byte(object->text, '\0');
      break;
    }
    bool is_base64 = field->base64_name != NULL && bytes_equal(name, bytes_of(field->base64_name));
    if (!is_base64 && !bytes_equal(name, bytes_of(field->name))) continue;
    object->field = field;
    object->name = is_base64 ? field->base64_name : field->name;
    break;
  }
  if (object->field == NULL) {
    object->unknown_bytes = name.len < NAME_BYTES_MAX ? name.len : NAME_BYTES_MAX;
    memcpy(object->unknown_name, name.data, object->unknown_bytes);
  }
  return NULL;
}

static const char *on_end(void *context) {
  struct json_object *object = context;
  if (object->skipping > 0) {
    object->skipping--;
    return NULL;
  }
  struct json_level *level = innermost(object);
  const struct json_shape *shape = level->shape;
  const char *message = NULL;
  if (shape != NULL) message = json_object_missing(object, shape, shape->required, level->present);
  if (shape != NULL && message == NULL && shape->end != NULL) message = shape->end(object, level->present);
  object->depth--;
  if (object->depth == 0) { /* the caller still needs the strings of the outermost object */
    object->present = level->present;
    return message;
  }
  if (shape != NULL) object->text->len = level->text_bytes;
  if (innermost(object)->shape == NULL) innermost(object)->items++;
  return message;
}

const struct json_events json_object_events = {on_scalar, on_begin, on_field, on_end};

void json_object_init(struct json_object *object, const struct json_shape *shape, void *target, struct buffer *text,
                      size_t json_bytes) {
  object->target = target;
  object->skips_null = false;
  object->unknown = NULL;
  object->present = 0;
  object->message[0] = '\0';
  object->depth = 0;
  object->text = text;
  object->skipping = 0;
  object->field = NULL;
  object->shape = shape;
  buffer_clear(text);
  buffer_reserve(text, json_bytes);
}
