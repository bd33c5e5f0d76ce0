/* Reads .env files. lua/kvserver/admin/transfer/env.lua says how the differences between their parsers are handled.
 *
 *   is_assignment(text) -> whether a line begins with NAME= or export NAME=
 *   assignments(lines) -> an iterator over the line, the name and the value of each assignment. `lines` is the iterator
 *       of the source */
#include "script/bindings/lua_values.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/transfer.h"

#define USE_QUOTES "; write the value in single quotes without escapes"

enum quotes { NO_QUOTES, SINGLE_QUOTES, DOUBLE_QUOTES, BASH_QUOTES /* $'...' */ };

/* ---- text ---- */

static struct bytes after(struct bytes text, size_t bytes) {
  return bytes_make(text.data + bytes, text.len - bytes);
}

static bool begins_with(struct bytes text, const char *start) {
  return text.len >= strlen(start) && memcmp(text.data, start, strlen(start)) == 0;
}

/* Returns the offset of the first `byte` from `from` on, or the length of the text. */
static size_t find(struct bytes text, size_t from, uint8_t byte) {
  const uint8_t *found = from < text.len ? memchr(text.data + from, byte, text.len - from) : NULL;
  return found == NULL ? text.len : (size_t)(found - text.data);
}

static bool contains(struct bytes text, uint8_t byte) {
  return find(text, 0, byte) < text.len;
}

static bool is_digit(uint8_t c) {
  return c >= '0' && c <= '9';
}

static bool begins_variable(uint8_t c) {
  return ((c | 0x20) >= 'a' && (c | 0x20) <= 'z') || c == '_';
}

static bool is_blank_or_comment(struct bytes text) {
  text = without_leading_space(text);
  return text.len == 0 || text.data[0] == '#';
}

/* Returns whether UTF-8 begins with a space beyond ASCII, or with the byte order mark. Some parsers strip them. */
static bool begins_with_wide_space(struct bytes text) {
  static const char *const spaces[] = {"\xc2\x85",     "\xc2\xa0",     "\xe1\x9a\x80", "\xe2\x80\xa8", "\xe2\x80\xa9",
                                       "\xe2\x80\xaf", "\xe2\x81\x9f", "\xe3\x80\x80", "\xef\xbb\xbf"};
  if (text.len < 2 || text.data[0] < 0x80) return false;
  for (size_t i = 0; i < sizeof spaces / sizeof *spaces; i++)
    if (begins_with(text, spaces[i])) return true;
  return text.len > 2 && begins_with(text, "\xe2\x80") && text.data[2] <= 0x8a; /* U+2000 to U+200A */
}

static bool has_wide_space_around(struct bytes text) {
  if (text.len == 0) return false;
  size_t last = text.len - 1;
  while (last > 0 && (text.data[last] & 0xC0) == 0x80)
    last--;
  return begins_with_wide_space(text) || begins_with_wide_space(after(text, last));
}

static void doubt(const struct reader *reader, lua_Integer line, const char *text, const char *reading) {
  reader_doubt(reader, line, "env", text, reading);
}

/* Reads a line, and checks that it is plain text. */
static bool next_line(struct reader *reader, struct bytes *out) {
  if (!reader_next_line(reader, out)) return false;
  if (contains(*out, '\0') || contains(*out, '\r'))
    reader_fail(reader, reader->line, "the line has a NUL, or a CR without LF; save the file as plain text");
  return true;
}

/* ---- names ---- */

static bool is_in_names(uint8_t c) {
  return begins_variable(c) || is_digit(c) || c >= 0x80 || (c != '\0' && strchr("./:@+,%-", c) != NULL);
}

/* Parses "NAME =" at the beginning of a text. `rest` gets the text behind the equals sign. */
static bool parse_name(struct bytes text, struct bytes *name, struct bytes *rest) {
  size_t bytes = 0;
  while (bytes < text.len && is_in_names(text.data[bytes]))
    bytes++;
  const struct bytes following = without_leading_space(after(text, bytes));
  if (bytes == 0 || !begins_with(following, "=")) return false;
  *name = bytes_make(text.data, bytes);
  *rest = after(following, 1);
  return true;
}

static bool parse_assignment(struct bytes text, struct bytes *name, struct bytes *rest) {
  text = without_leading_space(text);
  if (parse_name(text, name, rest)) return true;
  for (const char *letter = "export"; *letter != '\0'; letter++) { /* in any letter case */
    if (text.len == 0 || (text.data[0] | 0x20) != *letter) return false;
    text = after(text, 1);
  }
  return text.len > 0 && is_white_space(text.data[0]) && parse_name(without_leading_space(text), name, rest);
}

/* ---- escapes ---- */

/* Each of the next two functions appends the meaning of the escape at the beginning of `text`, and returns its size. */

static size_t read_double_quoted_escape(const struct reader *reader, struct bytes text, struct buffer *out) {
  const char letter = text.len > 1 ? (char)text.data[1] : '\0';
  if (letter == 'n' || letter == 'r') {
    buffer_append_byte(out, letter == 'n' ? '\n' : '\r');
    return 2;
  }
  if (letter == '\0') {
    doubt(reader, reader->line, "parsers differ on \\ at the end of a line in double quotes" USE_QUOTES,
          "to read it as \\");
  } else if (strchr("t\\\"$`'abfv", letter) != NULL) {
    const char escape[] = {'\\', letter, '\0'};
    const char *meaning = strchr("'abfv", letter) != NULL ? escape : escape + 1;
    doubt(reader, reader->line, lua_pushfstring(reader->L, "parsers differ on %s in double quotes" USE_QUOTES, escape),
          lua_pushfstring(reader->L, "to read it as %s", letter == 't' ? "a tab" : meaning));
    lua_pop(reader->L, 2);
    buffer_append_text(out, letter == 't' ? "\t" : meaning);
    return 2;
  }
  buffer_append_byte(out, '\\');
  return 1;
}

/* Reads at most `digits_max` digits from the offset `from` on. Returns their number. */
static size_t read_number(struct bytes text, size_t from, unsigned base, size_t digits_max, unsigned *out) {
  size_t digits = 0;
  for (*out = 0; digits < digits_max && from + digits < text.len; digits++) {
    const unsigned c = text.data[from + digits], letter = c | 0x20;
    const unsigned digit = is_digit((uint8_t)c) ? c - '0' : letter >= 'a' ? letter - 'a' + 10 : base;
    if (digit >= base) break;
    *out = *out * base + digit;
  }
  return digits;
}

static size_t read_bash_escape(const struct reader *reader, struct bytes text, struct buffer *out) {
  static const char letters[] = "abeEfnrtv\\'\"?", meanings[] = "\a\b\033\033\f\n\r\t\v\\'\"?";
  const bool is_hex = begins_with(text, "\\x");
  unsigned code;
  const size_t digits = is_hex ? read_number(text, 2, 16, 2, &code) : read_number(text, 1, 8, 3, &code);
  if (digits > 0) {
    buffer_append_byte(out, (uint8_t)code);
    return 1 + (size_t)is_hex + digits;
  }
  const char *letter = text.len > 1 ? memchr(letters, text.data[1], sizeof letters - 1) : NULL;
  if (letter == NULL)
    reader_fail(reader, reader->line, "%s: unknown escape in $'...'; write a byte as \\xHH",
                reader_quote(reader, bytes_make(text.data, text.len > 1 ? 2 : 1)));
  buffer_append_byte(out, (uint8_t)meanings[letter - letters]);
  return 2;
}

/* ---- values ---- */

/* Returns the size of one of the two ways in which a shell writes an apostrophe in single quotes, or 0. */
static size_t apostrophe_bytes(struct bytes text) {
  return begins_with(text, "'\\''") ? 4 : begins_with(text, "'\"'\"'") ? 5 : 0;
}

/* Checks the rest of the line, whose closing quote is at `stop`. The value began in `line`. */
static void check_closing_quote(const struct reader *reader, lua_Integer line, enum quotes quotes, struct bytes text,
                                size_t stop) {
  const struct bytes rest = after(text, stop + 1);
  if (quotes == SINGLE_QUOTES && stop > 0 && text.data[stop - 1] == '\\' && contains(rest, '\''))
    reader_fail(reader, reader->line, "parsers differ on whether \\' ends the value; put the value in double quotes");
  if (is_blank_or_comment(rest)) return;
  const char *origin = reader->line > line ? lua_pushfstring(reader->L, " of the value from line %I", line) : "";
  reader_fail(reader, reader->line, "expected nothing after the closing quote%s, got %s", origin,
              reader_quote(reader, rest));
}

/* Reads a quoted value, which can have several lines. `text` begins behind the opening quote. */
static void read_quoted(struct reader *reader, enum quotes quotes, struct bytes text, struct buffer *out) {
  const lua_Integer line = reader->line;
  const uint8_t closing = quotes == DOUBLE_QUOTES ? '"' : '\'';
  for (size_t at = 0, quote = find(text, 0, closing);;) {
    if (quote < at) quote = find(text, at, closing);
    const size_t stop = quotes == SINGLE_QUOTES ? quote : find(bytes_make(text.data, quote), at, '\\');
    if (stop > at) reader_check_size(reader, line, stop - at - (stop == text.len));
    buffer_append(out, text.data + at, stop - at);
    if (stop == text.len) {
      buffer_append_byte(out, '\n');
      if (out->len > READER_VALUE_BYTES_MAX || !next_line(reader, &text))
        reader_fail(reader, line, "the value has no closing quote");
      reader_check_utf8(reader, reader->line, text);
      at = 0;
      quote = find(text, 0, closing);
      continue;
    }
    const struct bytes rest = after(text, stop);
    if (stop < quote) {
      at = stop + (quotes == BASH_QUOTES ? read_bash_escape : read_double_quoted_escape)(reader, rest, out);
    } else if (quotes == SINGLE_QUOTES && apostrophe_bytes(rest) > 0) {
      buffer_append_byte(out, '\'');
      at = stop + apostrophe_bytes(rest);
    } else {
      check_closing_quote(reader, line, quotes, text, stop);
      return;
    }
    reader_check_size(reader, line, out->len);
  }
}

/* Returns whether a value has a space before NAME=. */
static bool has_second_assignment(struct bytes value) {
  for (size_t sign = find(value, 0, '='); sign < value.len; sign = find(value, sign + 1, '=')) {
    size_t start = sign;
    while (start > 0 && (begins_variable(value.data[start - 1]) || is_digit(value.data[start - 1])))
      start--;
    if (start > 0 && is_white_space(value.data[start - 1]) && begins_variable(value.data[start])) return true;
  }
  return false;
}

/* Returns a value without quotes. `text` begins behind the equals sign. */
static struct bytes read_plain(const struct reader *reader, struct bytes text) {
  const lua_Integer line = reader->line;
  size_t comment = find(text, 1, '#');
  while (comment < text.len && !is_white_space(text.data[comment - 1]))
    comment = find(text, comment + 1, '#');
  if (comment > 0) reader_check_size(reader, line, comment - 1);
  const struct bytes value = without_space_around(bytes_make(text.data, comment));
  if (begins_with(value, "`")) {
    reader_fail(reader, line,
                "the value begins with a backtick, which can be a quote, a command or text; put the value in single "
                "quotes");
  } else if (value.len > 2 && begins_with(value, "\xe2\x80") && value.data[2] >= 0x98 && value.data[2] <= 0x9e) {
    reader_fail(reader, line, "the value begins with a typographic quote; put it in straight quotes");
  } else if (has_wide_space_around(value)) {
    reader_fail(reader, line,
                "the value has an invisible character around it, such as a no-break space; remove the character, or "
                "put the value in quotes");
  } else if (contains(value, '#')) {
    doubt(reader, line,
          "parsers differ on a # without a space before it; put the value in quotes, or a space before a comment",
          "to keep the # in the value");
  } else if (contains(value, '\\')) {
    doubt(reader, line, "parsers differ on a backslash outside quotes" USE_QUOTES, "to keep each backslash");
  } else if (has_second_assignment(value)) {
    doubt(reader, line, "a shell reads a second assignment in this line; give it its own line, put the value in quotes",
          "to read one value");
  }
  return value;
}

static bool has_variable(struct bytes value) {
  for (size_t at = find(value, 0, '$'); at + 1 < value.len; at = find(value, at + 1, '$'))
    if (begins_variable(value.data[at + 1]) || value.data[at + 1] == '{' || value.data[at + 1] == '(') return true;
  return false;
}

static bool has_hex_escape(struct bytes text) {
  for (size_t at = find(text, 0, '\\'); at + 1 < text.len; at = find(text, at + 1, '\\'))
    if (text.data[at + 1] == 'x') return true;
  return false;
}

/* Pushes the value that begins in `text`, behind the equals sign. */
static void push_value(struct reader *reader, struct bytes text, struct buffer *scratch) {
  const lua_Integer line = reader->line;
  const struct bytes start = without_leading_space(text);
  const enum quotes quotes = begins_with(start, "'")    ? SINGLE_QUOTES
                             : begins_with(start, "\"") ? DOUBLE_QUOTES
                             : begins_with(start, "$'") ? BASH_QUOTES
                                                        : NO_QUOTES;
  const bool is_foreign = quotes == BASH_QUOTES && !has_hex_escape(text); /* in an export, these quotes have \x */
  buffer_clear(scratch);
  if (quotes != NO_QUOTES) read_quoted(reader, quotes, after(start, quotes == BASH_QUOTES ? 2 : 1), scratch);
  const struct bytes value = quotes == NO_QUOTES ? read_plain(reader, text) : buffer_view(scratch);
  if (is_foreign) {
    doubt(reader, line, "parsers differ on $'...'" USE_QUOTES, "to read the quotes as bash does");
  } else if ((quotes == NO_QUOTES || quotes == DOUBLE_QUOTES) && has_variable(value)) {
    doubt(reader, line, "variables such as ${NAME} are not expanded; write out the value, put it in single quotes",
          "to store the text as it is");
  }
  lua_push_bytes(reader->L, value);
  buffer_shrink(scratch, READER_SCRATCH_BYTES_KEPT);
}

/* ---- functions ---- */

enum { UPVALUE_READER = 1, UPVALUE_SCRATCH };

static int next_assignment(lua_State *L) {
  struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  if (reader->has_read) return reader_pause(reader, next_assignment);
  struct bytes text, name, rest;
  do {
    if (!next_line(reader, &text)) return 0;
  } while (is_blank_or_comment(text));
  if (!parse_assignment(text, &name, &rest))
    reader_fail(reader, reader->line, "expected NAME=VALUE or a comment with #, got %s", reader_quote(reader, text));
  reader_check_utf8(reader, reader->line, text);
  if (has_wide_space_around(name) && !begins_with(text, "export ")) /* exports of 0.11.0 have such names */
    doubt(reader, reader->line, "the name has an invisible character around it; remove it", "to keep it in the key");
  lua_pushinteger(L, reader->line);
  lua_push_bytes(L, name);
  push_value(reader, rest, lua_touserdata(L, lua_upvalueindex(UPVALUE_SCRATCH)));
  return 3;
}

static int open_assignments(lua_State *L) {
  luaL_checkudata(L, 1, READER_LINES_TYPE);
  lua_settop(L, 1);
  lua_buffer_push(L);
  lua_pushcclosure(L, next_assignment, UPVALUE_SCRATCH);
  return 1;
}

static int is_assignment(lua_State *L) {
  struct bytes name, rest;
  lua_pushboolean(L, parse_assignment(lua_check_bytes(L, 1), &name, &rest));
  return 1;
}

void lua_transfer_add_env(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"is_assignment", is_assignment}, {"assignments", open_assignments}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
