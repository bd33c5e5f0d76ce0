/* The reader is a state machine over tokens: `expected` says which token must come next. The reader can stop between
 * two tokens, inside a string, or while it checks the names of an object for duplicates. So a large text can be read in
 * short steps. A string is reported as a view of the text if it has no escapes and was read in one step. Other strings
 * are copied into a buffer and unescaped there.
 *
 * To find duplicates, the reader keeps the names of the fields of all open objects. In a small object, it compares
 * each new name with the others. The names of a larger object go into a hash table when the object ends. If too many
 * names collide, the text is refused, because an attacker could use collisions to make the check slow. */
#include "types/json.h"

#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/encoding.h"
#include "base/hash.h"
#include "types/key.h"
#include "types/limits.h"

enum {
  NAMES_COMPARED_MAX = 16,   /* maximum number of fields for which names are compared pairwise */
  NAMES_CHECKED_MAX = 4096,  /* maximum number of names that one step adds to the hash table */
  PROBES_PER_NAME_MAX = 8,   /* allowed average number of probes in the hash table; normal names need less than 2 */
  NAME_SHOWN_BYTES_MAX = 64, /* longest part of a duplicate name that an error message shows */
  NUMBER_CHARS_MAX = 4096,
  ESCAPE_CHARS_MAX = 6 /* \uXXXX */
};

enum expected { VALUE, VALUE_OR_END, NAME, NAME_OR_END, COLON, COMMA_OR_END, NOTHING };

/* The location of a field name: in the text, or in `unescaped` if the name was copied. */
struct name {
  size_t at; /* offset in the text; for a copied name: offset in `unescaped` plus the length of the text */
  size_t len;
};

struct json_reader {
  const struct json_events *events;
  void *context;
  struct bytes text;
  size_t at;
  enum expected expected;
  uint32_t depth;
  uint32_t objects; /* one bit per open object or array: 1 for an object; bit 0 is the innermost */

  bool in_string;    /* `at` is inside a string, after its opening quote */
  bool is_unescaped; /* the current string is in `unescaped`; otherwise it is a view of the text */
  size_t string_at;
  struct buffer unescaped; /* unescaped field names of the open objects, then the string that is being read */

  struct name *names; /* field names of all open objects, outermost first; owned unless it points to `few` */
  size_t names_count;
  size_t names_capacity;
  struct {
    size_t names_count;
    size_t unescaped_bytes;
  } before[JSON_DEPTH_MAX]; /* for each open object or array: the sizes of `names` and `unescaped` when it began */
  struct name few[NAMES_COMPARED_MAX];

  uint32_t *slots; /* owned; hash table for the duplicate check; a slot is 1 + the index of a name, or 0 if free */
  size_t slots_count;
  size_t slots_used;
  size_t probes_left;

  size_t counted; /* `line` and `column` have been counted up to this offset in `text` */
  size_t line;
  size_t column;
  struct error *err;
};

const char *json_kind_name(enum json_kind kind) {
  static const char *const names[] = {"null", "a boolean", "a number", "a string", "an object", "an array"};
  return names[kind];
}

/* ---- messages ---- */

/* Counts the bytes that are not continuation bytes of UTF-8, eight at a time. */
static size_t count_characters(const uint8_t *at, const uint8_t *end) {
  const uint64_t ones = UINT64_C(0x0101010101010101);
  size_t count = (size_t)(end - at);
  for (; end - at >= 8; at += 8) {
    const uint64_t word = le_load(at, 8), continuations = (word >> 7) & ~(word >> 6) & ones;
    count -= (size_t)(continuations * ones >> 56);
  }
  for (; at < end; at++)
    count -= (*at & 0xC0) == 0x80;
  return count;
}

static void count_lines(struct json_reader *reader, size_t end) {
  if (end <= reader->counted) return;
  const uint8_t *at = reader->text.data + reader->counted, *stop = reader->text.data + end;
  for (const uint8_t *found; (found = memchr(at, '\n', (size_t)(stop - at))) != NULL; at = found + 1) {
    reader->line++;
    reader->column = 1;
  }
  reader->column += count_characters(at, stop);
  reader->counted = end;
}

static bool fail_at(struct json_reader *reader, size_t offset, const char *what) {
  count_lines(reader, offset);
  error_set(reader->err, STATUS_INVALID, "line %zu, column %zu: %s", reader->line, reader->column, what);
  return false;
}

/* A text in UTF-16 has a byte order mark with 0xFE and 0xFF, or a NUL beside its first character. */
static bool is_text_byte(uint8_t byte) {
  return byte != 0 && byte < 0xFE;
}

static bool fail_expected(struct json_reader *reader) {
  static const char *const texts[] = {[VALUE] = "expected a value",
                                      [VALUE_OR_END] = "expected a value or ]",
                                      [NAME] = "expected a field name in double quotes",
                                      [NAME_OR_END] = "expected a field name in double quotes, or }",
                                      [COLON] = "expected a colon",
                                      [NOTHING] = "expected nothing after the value"};
  const char *text = reader->expected != COMMA_OR_END ? texts[reader->expected]
                     : (reader->objects & 1) != 0     ? "expected a comma or }"
                                                      : "expected a comma or ]";
  if (reader->at < reader->text.len && !is_text_byte(reader->text.data[reader->at])) text = "not UTF-8 text";
  char what[64];
  snprintf(what, sizeof what, "%s%s", text, reader->at == reader->text.len ? ", but the text ends" : "");
  return fail_at(reader, reader->at, what);
}

/* Returns true if a callback returned NULL. If it returned an error message, sets the error and returns false. */
static bool callback_ok(struct json_reader *reader, const char *message) {
  if (message != NULL) error_set(reader->err, STATUS_INVALID, "%s", message);
  return message == NULL;
}

/* ---- names of fields ---- */

static struct bytes name_text(const struct json_reader *reader, const struct name *name) {
  if (name->len == 0) return bytes_of(""); /* `unescaped` may have no memory yet */
  const uint8_t *data = name->at < reader->text.len ? reader->text.data + name->at
                                                    : reader->unescaped.data + (name->at - reader->text.len);
  return bytes_make(data, name->len);
}

static bool fail_duplicate(struct json_reader *reader, struct bytes name) {
  char what[NAME_SHOWN_BYTES_MAX + 32];
  size_t shown = name.len;
  if (shown > NAME_SHOWN_BYTES_MAX) {
    shown = NAME_SHOWN_BYTES_MAX;
    while (shown > 0 && (name.data[shown] & 0xC0) == 0x80)
      shown--;
  }
  snprintf(what, sizeof what, "duplicate field \"%.*s\"", (int)shown, (const char *)name.data);
  return fail_at(reader, reader->at - 1, what);
}

static bool add_name(struct json_reader *reader, struct name name) {
  struct bytes text = name_text(reader, &name);
  size_t first = reader->before[reader->depth - 1].names_count;
  if (reader->names_count == JSON_FIELDS_MAX)
    return fail_at(reader, reader->at - 1, "more than 131072 fields in this object and the objects around it");
  for (size_t i = first; i < reader->names_count && reader->names_count - first < NAMES_COMPARED_MAX; i++)
    if (bytes_equal(name_text(reader, &reader->names[i]), text)) return fail_duplicate(reader, text);
  if (reader->names_count == reader->names_capacity) {
    struct name *names = xmalloc(2 * reader->names_capacity * sizeof *names);
    memcpy(names, reader->names, reader->names_count * sizeof *names);
    if (reader->names != reader->few) free(reader->names);
    reader->names = names;
    reader->names_capacity *= 2;
  }
  reader->names[reader->names_count++] = name;
  return true;
}

/* Checks up to NAMES_CHECKED_MAX more names of the innermost object for duplicates. */
static bool check_names(struct json_reader *reader) {
  size_t first = reader->before[reader->depth - 1].names_count;
  size_t count = reader->names_count - first;
  size_t stop = count - reader->slots_used > NAMES_CHECKED_MAX ? reader->slots_used + NAMES_CHECKED_MAX : count;
  const struct name *names = reader->names + first;
  for (; reader->slots_used < stop; reader->slots_used++) {
    struct bytes text = name_text(reader, &names[reader->slots_used]);
    size_t slot = hash128_of(text, 0).low & (reader->slots_count - 1);
    for (; reader->slots[slot] != 0; slot = (slot + 1) & (reader->slots_count - 1)) {
      if (bytes_equal(name_text(reader, &names[reader->slots[slot] - 1]), text)) return fail_duplicate(reader, text);
      if (reader->probes_left-- == 0)
        return fail_at(reader, reader->at - 1, "too many field names have the same hash; choose other names");
    }
    reader->slots[slot] = (uint32_t)reader->slots_used + 1;
  }
  return true;
}

/* Prepares the check for duplicates when an object ends. Returns true if no check is needed. */
static bool begin_check(struct json_reader *reader) {
  size_t count = reader->names_count - reader->before[reader->depth - 1].names_count;
  if (count <= NAMES_COMPARED_MAX) return true;
  reader->slots_count = 1;
  while (reader->slots_count < 2 * count)
    reader->slots_count *= 2;
  reader->slots = xcalloc(reader->slots_count, sizeof *reader->slots);
  reader->slots_used = 0;
  reader->probes_left = count * PROBES_PER_NAME_MAX;
  return false;
}

/* ---- objects, arrays, commas and colons ---- */

static void end_value(struct json_reader *reader) {
  reader->expected = reader->depth > 0 ? COMMA_OR_END : NOTHING;
}

static bool begin(struct json_reader *reader, enum json_kind kind) {
  if (reader->expected != VALUE && reader->expected != VALUE_OR_END) return fail_expected(reader);
  if (reader->depth == JSON_DEPTH_MAX) return fail_at(reader, reader->at, "nested deeper than 32 levels");
  reader->before[reader->depth].names_count = reader->names_count;
  reader->before[reader->depth].unescaped_bytes = reader->unescaped.len;
  reader->depth++;
  reader->objects = reader->objects << 1 | (kind == JSON_OBJECT);
  reader->expected = kind == JSON_OBJECT ? NAME_OR_END : VALUE_OR_END;
  reader->at++;
  return callback_ok(reader, reader->events->begin(reader->context, kind));
}

static bool end(struct json_reader *reader) {
  reader->depth--;
  reader->objects >>= 1;
  reader->names_count = reader->before[reader->depth].names_count;
  reader->unescaped.len = reader->before[reader->depth].unescaped_bytes;
  end_value(reader);
  return callback_ok(reader, reader->events->end(reader->context));
}

static bool read_end(struct json_reader *reader, bool is_object) {
  enum expected empty = is_object ? NAME_OR_END : VALUE_OR_END;
  bool may_end = reader->expected == empty || reader->expected == COMMA_OR_END;
  if (!may_end || is_object != ((reader->objects & 1) != 0)) return fail_expected(reader);
  reader->at++;
  return is_object && !begin_check(reader) ? true : end(reader);
}

static bool read_comma(struct json_reader *reader) {
  if (reader->expected != COMMA_OR_END) return fail_expected(reader);
  reader->expected = (reader->objects & 1) != 0 ? NAME : VALUE;
  reader->at++;
  return true;
}

static bool read_colon(struct json_reader *reader) {
  if (reader->expected != COLON) return fail_expected(reader);
  reader->expected = VALUE;
  reader->at++;
  return true;
}

/* ---- strings ---- */

/* Returns how many of the 16 bytes precede the first one that must be escaped. The compiler uses SIMD instructions for
 * the vector type. */
static size_t plain_of_16(const uint8_t *at) {
  uint8_t __attribute__((vector_size(16))) bytes;
  memcpy(&bytes, at, sizeof bytes);
  int8_t __attribute__((vector_size(16))) found = (bytes < 0x20) | (bytes == '"') | (bytes == '\\');
  uint64_t low = le_load((const uint8_t *)&found, 8), high = le_load((const uint8_t *)&found + 8, 8);
  if ((low | high) == 0) return 16;
  return low != 0 ? (size_t)__builtin_ctzll(low) / 8 : 8 + (size_t)__builtin_ctzll(high) / 8;
}

static bool must_escape(uint8_t c) {
  return c < 0x20 || c == '"' || c == '\\';
}

size_t json_plain_bytes(struct bytes text) {
  size_t at = 0;
  for (; text.len - at >= 16; at += 16) {
    size_t plain = plain_of_16(text.data + at);
    if (plain < 16) return at + plain;
  }
  while (at < text.len && !must_escape(text.data[at]))
    at++;
  return at;
}

static int code_unit(struct bytes text, size_t at) {
  if (text.len - at < ESCAPE_CHARS_MAX || text.data[at] != '\\' || text.data[at + 1] != 'u') return -1;
  int unit = 0;
  for (size_t i = 2; i < ESCAPE_CHARS_MAX; i++) {
    uint8_t c = text.data[at + i];
    uint8_t letter = c | 0x20;
    bool is_digit = c >= '0' && c <= '9';
    if (!is_digit && (letter < 'a' || letter > 'f')) return -1;
    unit = unit * 16 + (is_digit ? c - '0' : letter - 'a' + 10);
  }
  return unit;
}

static void append_character(struct buffer *out, uint32_t code) {
  if (code < 0x80) {
    buffer_append_byte(out, (uint8_t)code);
    return;
  }
  unsigned more = code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
  static const uint8_t first[] = {0, 0xC0, 0xE0, 0xF0};
  buffer_append_byte(out, (uint8_t)(first[more] | code >> (6 * more)));
  while (more-- > 0)
    buffer_append_byte(out, (uint8_t)(0x80 | ((code >> (6 * more)) & 0x3F)));
}

static bool read_escape(struct json_reader *reader) {
  static const char meanings[UINT8_MAX + 1] = {
      ['"'] = '"', ['\\'] = '\\', ['/'] = '/', ['b'] = '\b', ['f'] = '\f', ['n'] = '\n', ['r'] = '\r', ['t'] = '\t'};
  struct bytes text = reader->text;
  size_t at = reader->at;
  if (text.len - at >= 2 && meanings[text.data[at + 1]] != 0) {
    buffer_append_byte(&reader->unescaped, (uint8_t)meanings[text.data[at + 1]]);
    reader->at += 2;
    return true;
  }
  int unit = code_unit(text, at);
  if (unit < 0) return fail_at(reader, at, "invalid escape");
  uint32_t code = (uint32_t)unit;
  reader->at += ESCAPE_CHARS_MAX;
  if (unit >= 0xD800 && unit <= 0xDFFF) {
    int low = unit > 0xDBFF ? -1 : code_unit(text, reader->at);
    if (low < 0xDC00 || low > 0xDFFF) return fail_at(reader, at, "lone surrogate");
    code = 0x10000 + ((code - 0xD800) << 10) + ((uint32_t)low - 0xDC00);
    reader->at += ESCAPE_CHARS_MAX;
  }
  append_character(&reader->unescaped, code);
  return true;
}

static bool begin_string(struct json_reader *reader) {
  if (reader->expected > NAME_OR_END) return fail_expected(reader);
  reader->at++;
  reader->in_string = true;
  reader->is_unescaped = false;
  reader->string_at = reader->at;
  return true;
}

static void begin_unescaped(struct json_reader *reader) {
  if (reader->is_unescaped) return;
  size_t start = reader->unescaped.len;
  buffer_append(&reader->unescaped, reader->text.data + reader->string_at, reader->at - reader->string_at);
  reader->is_unescaped = true;
  reader->string_at = start;
}

static bool end_string(struct json_reader *reader) {
  struct name string = {reader->string_at, reader->at - reader->string_at};
  if (reader->is_unescaped) {
    string.at = reader->text.len + reader->string_at;
    string.len = reader->unescaped.len - reader->string_at;
  }
  struct bytes text = name_text(reader, &string);
  reader->at++;
  reader->in_string = false;
  if (reader->expected == NAME || reader->expected == NAME_OR_END) {
    reader->expected = COLON;
    return add_name(reader, string) && callback_ok(reader, reader->events->field(reader->context, text));
  }
  end_value(reader);
  if (reader->is_unescaped) reader->unescaped.len = reader->string_at;
  return callback_ok(reader, reader->events->scalar(reader->context, JSON_STRING, text));
}

/* Reads the current string up to its end, the next escape sequence, or `stop`, whichever comes first. `stop` must be at
 * a character boundary. */
static bool read_string(struct json_reader *reader, size_t stop) {
  struct bytes run = bytes_make(reader->text.data + reader->at, 0);
  run.len = json_plain_bytes(bytes_make(run.data, stop - reader->at));
  size_t valid = utf8_valid_prefix(run);
  if (valid < run.len) return fail_at(reader, reader->at + valid, "not UTF-8 text");
  if (reader->is_unescaped) buffer_append_bytes(&reader->unescaped, run);
  reader->at += run.len;
  if (reader->at == stop) return true;
  if (reader->text.data[reader->at] == '"') return end_string(reader);
  if (reader->text.data[reader->at] != '\\') return fail_at(reader, reader->at, "a control character must be escaped");
  begin_unescaped(reader);
  return read_escape(reader);
}

/* ---- other values ---- */

static size_t digits_len(struct bytes text, size_t at) {
  size_t end = at;
  while (end < text.len && text.data[end] >= '0' && text.data[end] <= '9')
    end++;
  return end - at;
}

static size_t char_len(struct bytes text, size_t at, char c, char other) {
  return at < text.len && (text.data[at] == (uint8_t)c || text.data[at] == (uint8_t)other) ? 1 : 0;
}

static size_t number_len(struct bytes text) {
  size_t at = char_len(text, 0, '-', '-');
  size_t digits = char_len(text, at, '0', '0'); /* a leading 0 must be the only digit */
  if (digits == 0) digits = digits_len(text, at);
  at += digits;
  if (digits > 0 && char_len(text, at, '.', '.') > 0) {
    digits = digits_len(text, ++at);
    at += digits;
  }
  if (digits > 0 && char_len(text, at, 'e', 'E') > 0) {
    at++;
    at += char_len(text, at, '+', '-');
    digits = digits_len(text, at);
    at += digits;
  }
  return digits == 0 ? 0 : at;
}

static bool read_scalar(struct json_reader *reader) {
  static const struct {
    const char *text;
    enum json_kind kind;
  } literals[] = {{"null", JSON_NULL}, {"true", JSON_BOOLEAN}, {"false", JSON_BOOLEAN}};
  if (reader->expected > VALUE_OR_END) return fail_expected(reader);
  struct bytes rest = bytes_make(reader->text.data + reader->at, reader->text.len - reader->at);
  enum json_kind kind = JSON_NUMBER;
  size_t len = number_len(bytes_make(rest.data, rest.len > NUMBER_CHARS_MAX ? NUMBER_CHARS_MAX : rest.len));
  if (len == NUMBER_CHARS_MAX) return fail_at(reader, reader->at, "the number is longer than 4095 characters");
  for (size_t i = 0; i < sizeof literals / sizeof literals[0] && len == 0; i++) {
    size_t literal_len = strlen(literals[i].text);
    if (rest.len < literal_len || memcmp(rest.data, literals[i].text, literal_len) != 0) continue;
    len = literal_len;
    kind = literals[i].kind;
  }
  if (len == 0) return fail_expected(reader);
  reader->at += len;
  end_value(reader);
  return callback_ok(reader, reader->events->scalar(reader->context, kind, bytes_make(rest.data, len)));
}

/* ---- the text ---- */

static bool read_token(struct json_reader *reader, size_t stop) {
  if (reader->in_string) return read_string(reader, stop);
  switch (reader->text.data[reader->at]) {
  case ' ':
  case '\t':
  case '\n':
  case '\r':
    reader->at++;
    return true;
  case '"':
    return begin_string(reader);
  case ',':
    return read_comma(reader);
  case ':':
    return read_colon(reader);
  case '{':
    return begin(reader, JSON_OBJECT);
  case '[':
    return begin(reader, JSON_ARRAY);
  case '}':
    return read_end(reader, true);
  case ']':
    return read_end(reader, false);
  default:
    return read_scalar(reader);
  }
}

/* Returns where this step should stop: after about `bytes` bytes, but not inside a character. */
static size_t stop_after(const struct json_reader *reader, size_t bytes) {
  struct bytes text = reader->text;
  if (bytes >= text.len - reader->at) return text.len;
  size_t stop = reader->at + bytes;
  while (stop < text.len && (text.data[stop] & 0xC0) == 0x80)
    stop++;
  return stop;
}

static enum json_progress run(struct json_reader *reader, size_t bytes) {
  size_t stop = stop_after(reader, bytes);
  while (reader->slots == NULL && reader->at < stop)
    if (!read_token(reader, stop)) return JSON_FAILED;
  if (reader->slots != NULL) {
    if (!check_names(reader)) return JSON_FAILED;
    size_t names_count = reader->names_count - reader->before[reader->depth - 1].names_count;
    if (reader->slots_used == names_count) {
      free(reader->slots);
      reader->slots = NULL;
      if (!end(reader)) return JSON_FAILED;
    }
    return JSON_MORE;
  }
  if (reader->at < reader->text.len) {
    if (reader->in_string) begin_unescaped(reader); /* a long string is copied while it is read, not at its end */
    count_lines(reader, reader->at);
    return JSON_MORE;
  }
  if (reader->expected == NOTHING) return JSON_DONE;
  if (reader->in_string)
    fail_at(reader, reader->at, "expected a double quote, but the text ends");
  else
    fail_expected(reader);
  return JSON_FAILED;
}

static void init(struct json_reader *reader, struct bytes text, const struct json_events *events, void *context) {
  reader->events = events;
  reader->context = context;
  reader->text = text;
  reader->at = 0;
  reader->expected = VALUE;
  reader->depth = 0;
  reader->objects = 0;
  reader->in_string = false;
  buffer_init(&reader->unescaped);
  reader->names = reader->few;
  reader->names_count = 0;
  reader->names_capacity = NAMES_COMPARED_MAX;
  reader->slots = NULL;
  reader->counted = 0;
  reader->line = 1;
  reader->column = 1;
}

static void deinit(struct json_reader *reader) {
  if (reader->names != reader->few) free(reader->names);
  free(reader->slots);
  buffer_deinit(&reader->unescaped);
}

enum status json_read(struct bytes text, const struct json_events *events, void *context, struct error *err) {
  struct json_reader reader;
  init(&reader, text, events, context);
  reader.err = err;
  enum json_progress progress;
  do
    progress = run(&reader, SIZE_MAX);
  while (progress == JSON_MORE);
  deinit(&reader);
  return progress == JSON_DONE ? STATUS_OK : STATUS_INVALID;
}

struct json_reader *json_reader_create(struct bytes text, const struct json_events *events, void *context) {
  struct json_reader *reader = xmalloc(sizeof *reader);
  init(reader, text, events, context);
  return reader;
}

void json_reader_destroy(struct json_reader *reader) {
  if (reader == NULL) return;
  deinit(reader);
  free(reader);
}

enum json_progress json_reader_run(struct json_reader *reader, size_t bytes, struct error *err) {
  reader->err = err;
  return run(reader, bytes);
}

bool json_number_i64(struct bytes text, int64_t *out) {
  size_t sign = text.len > 0 && text.data[0] == '-' ? 1 : 0;
  uint64_t size;
  if (sign == 1) text = bytes_make(text.data + 1, text.len - 1);
  if (!json_number_u64(text, (uint64_t)INT64_MAX + sign, &size) || size < sign) return false;
  *out = sign == 1 ? -(int64_t)(size - 1) - 1 : (int64_t)size;
  return true;
}

struct bytes json_format_i64(int64_t number, char out[JSON_I64_CHARS_MAX]) {
  uint64_t size = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
  size_t at = JSON_I64_CHARS_MAX;
  do {
    out[--at] = (char)('0' + size % 10);
    size /= 10;
  } while (size > 0);
  if (number < 0) out[--at] = '-';
  return bytes_make(out + at, JSON_I64_CHARS_MAX - at);
}

bool json_number_u64(struct bytes text, uint64_t max, uint64_t *out) {
  if (text.len == 0 || (text.len > 1 && text.data[0] == '0')) return false;
  uint64_t value = 0;
  for (size_t i = 0; i < text.len; i++) {
    if (text.data[i] < '0' || text.data[i] > '9') return false;
    uint64_t digit = (uint64_t)(text.data[i] - '0');
    if (value > max / 10 || digit > max - value * 10) return false;
    value = value * 10 + digit;
  }
  *out = value;
  return true;
}

/* ---- writing ---- */

static void append_escape(struct buffer *out, uint8_t c) {
  static const char digits[] = "0123456789abcdef";
  static const char letters[0x20] = {['\b'] = 'b', ['\t'] = 't', ['\n'] = 'n', ['\f'] = 'f', ['\r'] = 'r'};
  char letter = c < 0x20 ? letters[c] : (char)c;
  if (letter != 0) {
    buffer_append(out, (char[]){'\\', letter}, 2);
  } else {
    buffer_append(out, (char[]){'\\', 'u', '0', '0', digits[c >> 4], digits[c & 15]}, ESCAPE_CHARS_MAX);
  }
}

void json_write_text(struct buffer *out, struct bytes part) {
  while (part.len > 0) {
    size_t plain = json_plain_bytes(part);
    buffer_append(out, part.data, plain);
    if (plain < part.len) append_escape(out, part.data[plain++]);
    part.data += plain;
    part.len -= plain;
  }
}

void json_write_string(struct buffer *out, struct bytes value) {
  buffer_reserve(out, value.len + 2);
  buffer_append_byte(out, '"');
  json_write_text(out, value);
  buffer_append_byte(out, '"');
}

void json_write_key(struct buffer *out, struct bytes key) {
  struct buffer scratch = {0};
  json_write_string(out, key_spell(key, &scratch));
  buffer_deinit(&scratch);
}

void json_write_bytes_field(struct buffer *out, const char *name, struct bytes value) {
  buffer_append_byte(out, '"');
  buffer_append_text(out, name);
  if (utf8_valid(value)) {
    buffer_append_text(out, "\":");
    json_write_string(out, value);
    return;
  }
  buffer_append_text(out, "_base64\":\"");
  base64_encode(value, out);
  buffer_append_byte(out, '"');
}

typedef int8_t lanes __attribute__((vector_size(16)));

static lanes lanes_at(const uint8_t *at) {
  lanes bytes;
  memcpy(&bytes, at, sizeof bytes);
  return bytes;
}

/* Returns true if the text is ASCII and needs no escapes. Every write of a key asks this, so it has few branches. */
static bool is_plain_ascii(struct bytes text) {
  lanes bytes, found = {0};
  if (text.len >= sizeof bytes) {
    for (size_t at = 0; at + sizeof bytes < text.len; at += sizeof bytes) {
      bytes = lanes_at(text.data + at);
      found |= (bytes < 0x20) | (bytes == '"') | (bytes == '\\');
    }
    bytes = lanes_at(text.data + text.len - sizeof bytes);
  } else if (text.len >= 8) {
    uint64_t __attribute__((vector_size(16))) halves = {le_load(text.data, 8), le_load(text.data + text.len - 8, 8)};
    bytes = (lanes)halves;
  } else {
    size_t at = 0;
    while (at < text.len && text.data[at] < 0x80 && !must_escape(text.data[at]))
      at++;
    return at == text.len;
  }
  found |= (bytes < 0x20) | (bytes == '"') | (bytes == '\\');
  return (le_load((const uint8_t *)&found, 8) | le_load((const uint8_t *)&found + 8, 8)) == 0;
}

/* Returns how many bytes the escapes add to 16 bytes of text. */
static size_t escapes_of_16(lanes bytes) {
  lanes is_control = (bytes & -0x20) == 0;
  lanes has_letter = (bytes >= '\b') & (bytes <= '\r') & (bytes != '\v');
  lanes added = ((is_control | (bytes == '"') | (bytes == '\\')) & 1) | (is_control & ~has_letter & 4);
  uint64_t sums = le_load((const uint8_t *)&added, 8) + le_load((const uint8_t *)&added + 8, 8);
  return sums * UINT64_C(0x0101010101010101) >> 56;
}

static size_t escaped_bytes(struct bytes text) {
  size_t bytes = text.len, at = 0;
  for (; text.len - at >= sizeof(lanes); at += sizeof(lanes))
    bytes += escapes_of_16(lanes_at(text.data + at));
  lanes rest = (lanes){0} + ' ';
  memcpy(&rest, text.data + at, text.len - at);
  return bytes + escapes_of_16(rest);
}

size_t json_text_bytes(struct bytes text) {
  return is_plain_ascii(text) ? text.len : escaped_bytes(text);
}

size_t json_key_bytes(struct bytes key) {
  if (is_plain_ascii(key)) return key.len;
  size_t text_bytes = key_text_bytes(key), bytes = escaped_bytes(bytes_make(key.data, text_bytes));
  return text_bytes == key.len ? bytes : bytes + ESCAPE_CHARS_MAX + KEY_ESCAPE_CHARS * (key.len - text_bytes);
}

size_t json_value_bytes(struct bytes value) {
  if (is_plain_ascii(value)) return value.len;
  return utf8_valid(value) ? escaped_bytes(value) : strlen("_base64") + (value.len + 2) / 3 * 4;
}

void json_write_error(struct buffer *out, const char *code, const char *text) {
  struct bytes whole = bytes_of(text);
  whole.len = utf8_valid_prefix(whole);
  buffer_append_text(out, "{\"ok\":false,\"err_code\":\"");
  buffer_append_text(out, code);
  buffer_append_text(out, "\",\"err_msg\":");
  json_write_string(out, whole);
}
