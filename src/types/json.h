/* Reads and writes JSON (RFC 8259). Any thread may call these functions.
 *
 * The reader reports events for a text that is completely in memory. It can stop after some bytes and continue later,
 * so that a large text does not block the thread for long. It is stricter than the RFC: for example, it refuses invalid
 * UTF-8, lone surrogates, duplicate fields in an object, and nesting deeper than JSON_DEPTH_MAX. Numbers are reported
 * as text, so that integers stay exact.
 *
 * The library yajl is not used, because it takes quadratic time for a large value: it rescans a long string from the
 * beginning for each piece of input. yajl also accepts duplicate fields. */
#ifndef KV_TYPES_JSON_H
#define KV_TYPES_JSON_H

#include "base/bytes.h"
#include "base/status.h"

enum json_kind { JSON_NULL, JSON_BOOLEAN, JSON_NUMBER, JSON_STRING, JSON_OBJECT, JSON_ARRAY };

const char *json_kind_name(enum json_kind kind); /* "a number", "an object", ... */

/* The callbacks of the reader. Each callback returns NULL to continue, or an error message to stop the reader with
 * STATUS_INVALID. The message must be static or belong to the context. Views are borrowed until the callback
 * returns. */
struct json_events {
  /* Reports null, a boolean ("true" or "false"), a number (as written) or a string (unescaped, can contain NUL). */
  const char *(*scalar)(void *context, enum json_kind kind, struct bytes text);
  const char *(*begin)(void *context, enum json_kind kind); /* begins an object or an array */
  const char *(*field)(void *context, struct bytes name);   /* reports an unescaped field name; its value follows */
  const char *(*end)(void *context);                        /* ends the innermost object or array */
};

/* Reads `text` and reports its events. Returns STATUS_INVALID for an invalid text, with a message such as "line 1,
 * column 14: ..." or the message of a callback. The events before the error were already reported. In an object with
 * many fields, a duplicate field is found only when the object ends. Lines and columns count from 1; columns count
 * characters. */
enum status json_read(struct bytes text, const struct json_events *events, void *context, struct error *err);

struct json_reader;
enum json_progress { JSON_MORE, JSON_DONE, JSON_FAILED };

/* Creates a reader. Borrows `text`, `events` and `context` until the reader is destroyed; the text must not move in
 * memory. The caller owns the result. */
struct json_reader *json_reader_create(struct bytes text, const struct json_events *events, void *context);
void json_reader_destroy(struct json_reader *reader); /* NULL is legal */
/* Reads about `bytes` more bytes. Sets *err on JSON_FAILED. Call this function again only after JSON_MORE. */
enum json_progress json_reader_run(struct json_reader *reader, size_t bytes, struct error *err);

/* Parses an unsigned integer: digits only, without sign, fraction, exponent or leading zero. Returns false if `text` is
 * not such a number, or exceeds `max`. */
bool json_number_u64(struct bytes text, uint64_t max, uint64_t *out);
/* Like json_number_u64, for a signed 64-bit integer. Each number has one valid form, so "-0" is refused. */
bool json_number_i64(struct bytes text, int64_t *out);
enum { JSON_I64_CHARS_MAX = 20 };
/* Writes a number in the form that json_number_i64 reads. Returns a view of a part of `out`. */
struct bytes json_format_i64(int64_t number, char out[JSON_I64_CHARS_MAX]);

/* Returns the number of bytes at the beginning of `text` that need no escape in a JSON string. */
size_t json_plain_bytes(struct bytes text);
/* Appends a quoted string. Escapes only `"`, `\` and control characters (\b \t \n \f \r, else \u00xx in lower case).
 * So every string has exactly one form, and equal states give equal snapshots. `value` must be valid UTF-8. */
void json_write_string(struct buffer *out, struct bytes value);
/* Appends a part of a string, escaped as by json_write_string, but without quotes. */
void json_write_text(struct buffer *out, struct bytes part);
/* Appends the spelling of a key (types/key.h) as a string. json_key_bytes returns its size, without the quotes. */
void json_write_key(struct buffer *out, struct bytes key);
size_t json_key_bytes(struct bytes key);
/* Appends `"name":"value"` or, when the value is not UTF-8, `"name_base64":"..."`. `name` needs no escapes. */
void json_write_bytes_field(struct buffer *out, const char *name, struct bytes value);
/* Returns how many bytes json_write_text appends. */
size_t json_text_bytes(struct bytes text);
/* Returns how many more bytes json_write_bytes_field appends for `value` than for an empty value. */
size_t json_value_bytes(struct bytes value);

/* Appends `{"ok":false,"err_code":"CODE","err_msg":"TEXT"`, the beginning of every error response. The caller adds
 * more fields, or the closing brace. An incomplete UTF-8 character at the end of `text` is left out. */
void json_write_error(struct buffer *out, const char *code, const char *text);

#endif
