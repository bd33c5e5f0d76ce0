/* Reads a JSON object into a C struct. Tables list the fields: name, type, and the struct member that gets the value.
 *
 *   struct pair { struct bytes key; uint64_t seq; };
 *   static const struct json_field fields[] = {
 *       {"key", JSON_STRING, .offset = offsetof(struct pair, key)},
 *       {"seq", JSON_NUMBER, .offset = offsetof(struct pair, seq), .max = INT64_MAX}};
 *   static const struct json_shape shape = {fields, 2, .required = JSON_BIT(0)};
 *   json_object_init(&object, &shape, &pair, &text, json.len);
 *   json_read(json, &json_object_events, &object, &err);
 *
 * Fields that are in no table are skipped; json_object.unknown can learn of them. Error messages begin with the path of
 * the field: "entries[2].cmd.key: must not be empty". Any thread may call these functions. */
#ifndef KV_TYPES_JSON_OBJECT_H
#define KV_TYPES_JSON_OBJECT_H

#include "base/words.h"
#include "types/json.h"

#define JSON_BIT(field) ((uint64_t)1 << (field)) /* the bit for a field; `field` is the field's index in its table */

struct json_object;
struct json_shape;

struct json_field {
  /* Name of the field. NULL matches any name without NUL. Only the last field of a table may use NULL, and that field
   * must be a string. */
  const char *name;
  enum json_kind kind;
  /* The offset of the member that gets the value: a bool, a uint64_t or a struct bytes. The bytes are valid until the
   * surrounding object ends. Not used for objects and arrays. */
  size_t offset;
  /* Called with the text of a string, or of each string in an array. Returns NULL or an error message. To build the
   * message, pass `name` to json_object_refuse. */
  const char *(*check)(struct json_object *object, const char *name, struct bytes text);
  uint64_t max; /* JSON_NUMBER: the largest valid value */
  /* Alternative name of the field. A string with this name is decoded from Base64. */
  const char *base64_name;
  const struct json_shape *inside; /* fields of an object, or of the objects in an array; NULL: an array of strings */
  bool nullable;                   /* null is accepted; an array that is null counts as absent */
  bool is_key;                     /* each string is the spelling of a key (types/key.h), and is converted */
  bool is_signed;                  /* JSON_NUMBER: the member is an int64_t, and `max` is not used */
  const char *expected;            /* describes the value in the message about a wrong type; NULL: the name of `kind` */
};

struct json_shape {
  const struct json_field *fields;
  size_t fields_count; /* up to 64 */
  uint64_t required;   /* JSON_BIT of each required field */
  uint64_t ignored;    /* JSON_BIT of each field that is treated as if it were not in the table */
  /* Called when an object is complete. Returns NULL or an error message. This callback is optional. */
  const char *(*end)(struct json_object *object, uint64_t present);
};

enum { JSON_LEVELS_MAX = 8, JSON_MESSAGE_BYTES_MAX = 256 };

/* The state while an object is read. The caller may read `target`, `present`, `message` and `depth`. After
 * json_object_init, it may set `skips_null` and `unknown`. */
struct json_object {
  void *target;
  bool skips_null; /* a known field whose value is null counts as absent */
  /* Called at the value of a field that `shape` does not have. `name` is cut to NAME_BYTES_MAX; `text` is the text of a
   * scalar, and empty for an array or an object. Returns NULL to skip the field, or an error message. */
  const char *(*unknown)(struct json_object *object, const struct json_shape *shape, struct bytes name,
                         struct bytes text);
  uint64_t present;                     /* JSON_BIT of each field that the outermost object had */
  char message[JSON_MESSAGE_BYTES_MAX]; /* the error message; "" if there is none */
  unsigned depth;
  struct json_level {
    const struct json_field *field; /* the field whose value is this object or array; NULL: the outermost object */
    const struct json_shape *shape; /* the fields of an object; NULL: an array */
    uint64_t present;
    uint32_t items;    /* array: number of complete items */
    size_t text_bytes; /* object: length of json_object.text when the object began */
  } levels[JSON_LEVELS_MAX];
  struct buffer *text;            /* buffer for the decoded strings; a string is kept until its object ends */
  unsigned skipping;              /* number of open objects and arrays inside an ignored value */
  const struct json_field *field; /* the field whose value comes next; NULL: the value is ignored */
  const char *name;               /* the name of that field in the JSON text */
  const struct json_shape *shape;
  size_t unknown_bytes;
  uint8_t unknown_name[NAME_BYTES_MAX]; /* if `field` is NULL: the name of the field whose value comes next */
};

extern const struct json_events json_object_events;

/* Prepares `object` for reading. Borrows all arguments until the object is read. Clears `text` and reserves
 * `json_bytes` in it. Decoded strings never need more, so `text` does not move while views point to it. */
void json_object_init(struct json_object *object, const struct json_shape *shape, void *target, struct buffer *text,
                      size_t json_bytes);
/* Formats an error about the field `name` of the current object as "PATH.NAME: MESSAGE". If `name` is NULL, the
 * error is about the current object or array item itself: "PATH: MESSAGE". */
const char *json_object_refuse(struct json_object *object, const char *name, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Returns an error message for the first field of `required` that is not in `present`; NULL if there is none. */
const char *json_object_missing(struct json_object *object, const struct json_shape *shape, uint64_t required,
                                uint64_t present);

#endif
