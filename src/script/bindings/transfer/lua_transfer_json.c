/* Reads a JSON file of any size. lua/kvserver/admin/transfer/json_stream.lua describes the methods of a stream.
 *
 *   json_stream(input) -> a stream
 *   json_record(object) -> the results of json_record.h for a table
 *   is_record_field(name) -> whether a record can have this field */
#include <stdlib.h>

#include "base/encoding.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/parts/lua_jsonreader.h"
#include "script/bindings/transfer/comparison.h"
#include "script/bindings/transfer/json_record.h"
#include "script/bindings/transfer/reader.h"
#include "script/bindings/transfer/sorter.h"
#include "script/bindings/transfer/transfer.h"
#include "types/key.h"

static const char stream_type[] = "kvserver.transfer.json_stream";

enum {
  END = -1,                    /* of the file */
  TABLE_MEMORY = 256,          /* about the size of a small Lua table */
  ITEM_MEMORY = 64,            /* about the size of a short Lua string and its slot in a table */
  VALUE_MEMORY_MAX = 23 << 20, /* fits a record with the largest value in base64 */
  TEXT_BYTES_MAX = 97 << 20    /* fits the largest value, even if JSON escapes each byte */
};

/* ---- white space and comments ---- */

/* Returns the byte at an offset from the position, or END. */
static int byte_at(struct reader *reader, size_t offset) {
  while (reader->at + offset >= reader->text.len)
    if (!reader_extend(reader)) return END;
  return reader->text.data[reader->at + offset];
}

static void skip_block_comment(struct reader *reader) {
  const lua_Integer line = reader->line;
  reader->at += 2;
  for (int previous = END, found; (found = byte_at(reader, 0)) != END; previous = found) {
    reader->at++;
    if (found == '\n') reader->line++;
    if (previous == '*' && found == '/') return;
  }
  reader_fail(reader, line, "invalid JSON: the comment that begins here does not end");
}

/* Skips white space and comments. Returns the next byte, or END. */
static int peek(struct reader *reader) {
  for (bool in_comment = false;;) {
    const int found = byte_at(reader, 0);
    if (found == END) return END;
    if (found == '\n') {
      reader->line++;
      in_comment = false;
    } else if (!in_comment && found != ' ' && found != '\t' && found != '\r') {
      const int second = found == '/' ? byte_at(reader, 1) : END;
      if (second == '*') {
        skip_block_comment(reader);
        continue;
      }
      if (found != '#' && second != '/') return found;
      in_comment = true;
    }
    reader->at++;
  }
}

static _Noreturn void fail_expected(struct reader *reader, const char *what) {
  const lua_Integer line = reader->line;
  reader_fail(reader, line, "invalid JSON: expected %s%s", what, peek(reader) == END ? ", but the file ends" : "");
}

/* ---- values ---- */

struct extent {
  size_t bytes;  /* 0: the text ends before the value does */
  size_t memory; /* an estimate for the Lua value, as far as the text goes */
  lua_Integer line_ends;
};

/* Returns at most how many bytes an escape loses when it is decoded. `rest` begins after the backslash. */
static size_t escape_saving(struct bytes rest) {
  if (rest.len < 4 || rest.data[0] != 'u') return 1;
  const bool is_ascii = rest.data[1] == '0' && rest.data[2] == '0' && rest.data[3] < '8';
  return is_ascii ? 5 : 4;
}

/* Measures the value at the beginning of `text`. Only looks at quotes, brackets and commas; json_read finds all
 * mistakes. */
static struct extent measure(struct bytes text) {
  struct extent extent = {0};
  size_t depth = 0, saved = 0;
  bool in_string = false;
  for (size_t at = 0; at < text.len && extent.bytes == 0; at++) {
    if (in_string) at += json_plain_bytes(bytes_make(text.data + at, text.len - at));
    if (at == text.len) break;
    uint8_t c = text.data[at];
    if (in_string) {
      if (c == '\\') {
        at++;
        saved += escape_saving(bytes_make(text.data + at, text.len - at));
      }
      in_string = c != '"';
      if (c < ' ' || (!in_string && depth == 0)) extent.bytes = at + 1;
    } else if (c == '"') {
      in_string = true;
    } else if (c == '{' || c == '[') {
      extent.memory += TABLE_MEMORY;
      if (++depth > JSON_DEPTH_MAX) extent.bytes = at + 1;
    } else if (depth == 0) {
      if (c <= ' ' || c == ',' || c == '}' || c == ']') extent.bytes = at;
    } else if (c == '}' || c == ']') {
      if (--depth == 0) extent.bytes = at + 1;
    } else if (c == ',') {
      extent.memory += ITEM_MEMORY;
    } else if (c == '\n') {
      extent.line_ends++;
    }
  }
  const size_t seen = extent.bytes > 0 ? extent.bytes : text.len;
  if (seen > saved) extent.memory += seen - saved; /* an invalid or incomplete escape can be shorter than its saving */
  return extent;
}

/* Reads until the text has the whole value at the position, or the rest of the file. */
static struct extent find_value(struct reader *reader) {
  for (;;) {
    const struct bytes rest = reader_rest(reader);
    struct extent extent = measure(rest);
    if (extent.memory > VALUE_MEMORY_MAX || (extent.bytes == 0 && rest.len > TEXT_BYTES_MAX + 1))
      reader_fail(reader, reader->line, "the JSON value that begins here is larger than any key with its value");
    if (extent.bytes > 0) return extent;
    if (reader_extend(reader)) continue;
    extent.bytes = rest.len;
    return extent;
  }
}

/* Moves behind a value, or raises the error that json_read has found in it. */
static void end_value(struct reader *reader, struct extent extent, enum status status, const struct error *err) {
  if (status != STATUS_OK) {
    static const char cut[] = "but the text ends";
    const char *what = strstr(err->text, ": ") + 2; /* after "line 2, column 5" */
    if (strlen(what) >= strlen(cut) && strcmp(what + strlen(what) - strlen(cut), cut) == 0)
      reader_fail(reader, reader->line, "invalid JSON: the value that begins here does not end (%s)", what);
    reader_fail(reader, reader->line + strtol(err->text + strlen("line "), NULL, 10) - 1, "invalid JSON: %s", what);
  }
  reader->value_at = reader->at;
  reader->at += extent.bytes;
  reader->line += extent.line_ends;
}

static void push_value(struct reader *reader) {
  const struct extent extent = find_value(reader);
  struct lua_json_builder builder = lua_json_builder_begin(reader->L);
  struct error err;
  const struct bytes text = bytes_make(reader->text.data + reader->at, extent.bytes);
  end_value(reader, extent, json_read(text, &lua_json_events, &builder, &err), &err);
}

/* ---- iterators ---- */

enum { UPVALUE_READER = 1, UPVALUE_HAS_BEGUN };

/* Returns whether the running iterator is called for the first time. */
static bool begins(lua_State *L) {
  if (lua_toboolean(L, lua_upvalueindex(UPVALUE_HAS_BEGUN))) return false;
  lua_pushboolean(L, true);
  lua_replace(L, lua_upvalueindex(UPVALUE_HAS_BEGUN));
  return true;
}

/* Moves to the next item of an array or an object. Returns false behind its end. */
static bool move_to_item(struct reader *reader, const char *closing) {
  int found = peek(reader);
  if (!begins(reader->L) && found != closing[0]) {
    if (found != ',') fail_expected(reader, lua_pushfstring(reader->L, "a comma or %s", closing));
    reader->at++;
    found = peek(reader);
  }
  if (found == END) fail_expected(reader, closing);
  if (found != closing[0]) return true;
  reader->at++;
  return false;
}

static int next_item(lua_State *L) {
  struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  if (reader->has_read) return reader_pause(reader, next_item);
  if (move_to_item(reader, "]"))
    lua_pushinteger(L, reader->line);
  else
    lua_pushnil(L);
  return 1;
}

static int next_field(lua_State *L) {
  struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  if (reader->has_read) return reader_pause(reader, next_field);
  if (!move_to_item(reader, "}")) return 0;
  const lua_Integer line = reader->line;
  if (peek(reader) != '"') fail_expected(reader, "a field name in double quotes");
  push_value(reader);
  if (peek(reader) != ':') fail_expected(reader, "a colon");
  reader->at++;
  const int first = peek(reader);
  lua_pushinteger(L, line);
  if (first == END) return 2;
  lua_pushinteger(L, first);
  return 3;
}

static void skip_comma(struct reader *reader) {
  if (peek(reader) == ',') reader->at++;
}

static int next_in_sequence(lua_State *L) {
  struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  if (reader->has_read) return reader_pause(reader, next_in_sequence);
  if (!begins(L)) skip_comma(reader);
  if (peek(reader) == END) return 0;
  lua_pushinteger(L, reader->line);
  return 1;
}

/* ---- entries of GET /kv ---- */

static bool take_text(struct bytes *rest, const char *text) {
  const size_t bytes = strlen(text);
  struct bytes taken;
  return rest->len >= bytes && memcmp(rest->data, text, bytes) == 0 && bytes_take(rest, bytes, &taken);
}

static bool take_number(struct bytes *rest, uint64_t *out) {
  struct bytes digits;
  size_t count = 0;
  while (count < rest->len && rest->data[count] >= '0' && rest->data[count] <= '9')
    count++;
  return bytes_take(rest, count, &digits) && count > 0 && json_number_u64(digits, INT64_MAX, out);
}

struct listed_key {
  struct buffer *key, *value; /* the key is a spelling */
  uint64_t created, modified;
};

static const char *append_string(void *out, enum json_kind kind, struct bytes text) {
  (void)kind;
  buffer_append_bytes(out, text);
  return NULL;
}

static bool take_string(struct bytes *rest, struct buffer *out) {
  static const struct json_events events = {.scalar = append_string};
  struct bytes text, inner = *rest;
  struct error err;
  if (!take_text(&inner, "\"")) return false;
  if (bytes_take(&inner, json_plain_bytes(inner), &text) && take_text(&inner, "\"")) {
    buffer_append_bytes(out, text);
    *rest = inner;
    return true;
  }
  return bytes_take(rest, measure(*rest).bytes, &text) && json_read(text, &events, out, &err) == STATUS_OK;
}

static bool take_value(struct bytes *rest, struct buffer *out) {
  struct bytes encoded;
  if (take_text(rest, ",\"value\":")) return take_string(rest, out);
  if (!take_text(rest, ",\"value_base64\":\"")) return true; /* a listing with keys_only */
  return bytes_take(rest, json_plain_bytes(*rest), &encoded) && take_text(rest, "\"") &&
         base64_decode(encoded, out) == STATUS_OK;
}

/* Reads a comma and an entry in exactly the form of httpapi/native/read.c, several times faster than json_read. Returns
 * false for any other text, such as a lease or an incomplete entry. */
static bool read_usual_entry(struct reader *reader, struct listed_key *entry) {
  struct bytes rest = reader_rest(reader);
  buffer_clear(entry->key);
  buffer_clear(entry->value);
  const bool is_usual = take_text(&rest, ",{\"key\":") && take_string(&rest, entry->key) &&
                        take_value(&rest, entry->value) && take_text(&rest, ",\"created\":") &&
                        take_number(&rest, &entry->created) && take_text(&rest, ",\"modified\":") &&
                        take_number(&rest, &entry->modified) && take_text(&rest, "}");
  if (is_usual) reader->at = reader->text.len - rest.len;
  return is_usual;
}

enum { UPVALUE_SORTER = UPVALUE_READER + 1, UPVALUE_KEY, UPVALUE_VALUE, UPVALUE_SCRATCH };

/* Returns the next usual entry. With a sorter, adds all usual entries that follow to it instead. */
static int next_usual_entry(lua_State *L) {
  struct reader *reader = reader_at(L, lua_upvalueindex(UPVALUE_READER));
  struct listed_key entry = {.key = lua_touserdata(L, lua_upvalueindex(UPVALUE_KEY)),
                             .value = lua_touserdata(L, lua_upvalueindex(UPVALUE_VALUE))};
  while (read_usual_entry(reader, &entry)) {
    if (lua_isnil(L, lua_upvalueindex(UPVALUE_SORTER))) {
      lua_buffer_push_string(L, entry.key);
      lua_buffer_push_string(L, entry.value);
      lua_pushinteger(L, (lua_Integer)entry.modified);
      lua_pushinteger(L, (lua_Integer)entry.created);
      return 4;
    }
    const char *error = key_unspell(entry.key, 0);
    if (error != NULL) reader_fail(reader, reader->line, "a key: %s", error);
    struct compared_key stored = {.origin = ORIGIN_PERMANENT,
                                  .key = buffer_view(entry.key),
                                  .value = buffer_view(entry.value),
                                  .modified = entry.modified};
    comparison_add(L, lua_upvalueindex(UPVALUE_SORTER), &stored, lua_touserdata(L, lua_upvalueindex(UPVALUE_SCRATCH)));
  }
  return 0;
}

/* ---- methods ---- */

static struct reader *check_stream(lua_State *L) {
  luaL_checkudata(L, 1, stream_type);
  return reader_at(L, 1);
}

static int stream_line(lua_State *L) {
  lua_pushinteger(L, check_stream(L)->line);
  return 1;
}

static int stream_peek(lua_State *L) {
  struct reader *reader = check_stream(L);
  if (reader->has_read) return reader_pause(reader, stream_peek);
  const int found = peek(reader);
  if (found == END)
    lua_pushnil(L);
  else
    lua_pushinteger(L, found);
  return 1;
}

static int stream_skip_comma(lua_State *L) {
  skip_comma(check_stream(L));
  return 0;
}

static int stream_value(lua_State *L) {
  push_value(check_stream(L));
  return 1;
}

static int stream_value_text(lua_State *L) {
  const struct reader *reader = check_stream(L);
  lua_push_bytes(L, bytes_make(reader->text.data + reader->value_at, reader->at - reader->value_at));
  return 1;
}

/* The upvalue is the table for the sets of names. */
static int stream_record(lua_State *L) {
  struct reader *reader = check_stream(L);
  if (byte_at(reader, 0) != '{') return 0;
  const struct extent extent = find_value(reader);
  struct error err;
  const struct bytes text = bytes_make(reader->text.data + reader->at, extent.bytes);
  end_value(reader, extent, json_record_push(L, text, lua_upvalueindex(1), &err), &err);
  return JSON_RECORD_RESULTS;
}

/* Enters an array or an object, unless `opening` is NULL. */
static int push_iterator(lua_State *L, const char *opening, lua_CFunction next) {
  struct reader *reader = check_stream(L);
  if (opening != NULL) {
    if (peek(reader) != opening[0]) fail_expected(reader, opening);
    reader->at++;
  }
  lua_pushvalue(L, 1);
  lua_pushboolean(L, false);
  lua_pushcclosure(L, next, UPVALUE_HAS_BEGUN);
  return 1;
}

static int stream_items(lua_State *L) {
  return push_iterator(L, "[", next_item);
}

static int stream_fields(lua_State *L) {
  return push_iterator(L, "{", next_field);
}

static int stream_sequence(lua_State *L) {
  return push_iterator(L, NULL, next_in_sequence);
}

static int stream_usual_entries(lua_State *L) {
  check_stream(L);
  lua_settop(L, UPVALUE_SORTER);
  if (!lua_isnil(L, UPVALUE_SORTER)) luaL_checkudata(L, UPVALUE_SORTER, SORTER_TYPE);
  while (lua_gettop(L) < UPVALUE_SCRATCH)
    lua_buffer_push(L);
  lua_pushcclosure(L, next_usual_entry, UPVALUE_SCRATCH);
  return 1;
}

/* ---- functions ---- */

static int open_stream(lua_State *L) {
  reader_push(L, 1, stream_type)->line = 1;
  return 1;
}

static int record_of_table(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  json_record_push_table(L, 1, lua_upvalueindex(1));
  return JSON_RECORD_RESULTS;
}

static int is_record_field(lua_State *L) {
  lua_pushboolean(L, json_record_has_field(lua_check_bytes(L, 1)));
  return 1;
}

void lua_transfer_add_json(lua_State *L) {
  static const luaL_Reg methods[] = {{"line", stream_line},
                                     {"peek", stream_peek},
                                     {"skip_comma", stream_skip_comma},
                                     {"value", stream_value},
                                     {"value_text", stream_value_text},
                                     {"record", stream_record},
                                     {"items", stream_items},
                                     {"fields", stream_fields},
                                     {"sequence", stream_sequence},
                                     {"usual_entries", stream_usual_entries},
                                     {NULL, NULL}};
  static const luaL_Reg functions[] = {{"json_stream", open_stream},
                                       {"json_record", record_of_table},
                                       {"is_record_field", is_record_field},
                                       {NULL, NULL}};
  luaL_newmetatable(L, stream_type);
  lua_pushvalue(L, -1);
  lua_newtable(L);
  luaL_setfuncs(L, methods, 1);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 1);
  lua_newtable(L);
  luaL_setfuncs(L, functions, 1);
}
