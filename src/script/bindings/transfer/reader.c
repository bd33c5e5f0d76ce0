#include "script/bindings/transfer/reader.h"

#include <stdarg.h>
#include <stdlib.h>

#include "base/encoding.h"
#include "script/bindings/lua_values.h"

enum { SLOT_INPUT = 1, SLOT_TEXT, SLOTS = SLOT_TEXT };

struct reader *reader_push(lua_State *L, int input, const char *type) {
  luaL_checktype(L, input, LUA_TTABLE);
  struct reader *reader = lua_newuserdatauv(L, sizeof *reader, SLOTS);
  *reader = (struct reader){.text = bytes_of("")};
  luaL_setmetatable(L, type);
  lua_pushvalue(L, input);
  lua_setiuservalue(L, -2, SLOT_INPUT);
  lua_pushliteral(L, "");
  lua_setiuservalue(L, -2, SLOT_TEXT);
  return reader;
}

struct reader *reader_at(lua_State *L, int index) {
  struct reader *reader = lua_touserdata(L, index);
  reader->L = L;
  reader->index = index;
  return reader;
}

/* Pushes a function of a Lua module. */
static void push_function(lua_State *L, const char *module, const char *name) {
  lua_getglobal(L, "require");
  lua_pushstring(L, module);
  lua_call(L, 1, 1);
  lua_getfield(L, -1, name);
  lua_remove(L, -2);
}

/* Pushes a method of the source, and the source. */
static void push_method(const struct reader *reader, const char *name) {
  lua_State *L = reader->L;
  luaL_checkstack(L, LUA_MINSTACK, NULL);
  lua_getiuservalue(L, reader->index, SLOT_INPUT);
  lua_getfield(L, -1, name);
  lua_insert(L, -2);
}

/* ---- reading ---- */

/* Calls the C function at the top of the stack in the present frame, so that it sees the same upvalues. */
static int after_pause(lua_State *L, int status, lua_KContext context) {
  (void)status;
  (void)context;
  const lua_CFunction function = lua_tocfunction(L, -1);
  lua_pop(L, 1);
  return function(L);
}

int reader_pause(struct reader *reader, lua_CFunction function) {
  lua_State *L = reader->L;
  reader->has_read = false;
  lua_pushcfunction(L, function);
  push_method(reader, "pause");
  lua_callk(L, 1, 0, 0, after_pause);
  return after_pause(L, LUA_OK, 0);
}

/* Calls a method of the source that returns the rest of the text with more of the file, or nil. */
static bool extend(struct reader *reader, const char *method) {
  lua_State *L = reader->L;
  push_method(reader, method);
  lua_getiuservalue(L, reader->index, SLOT_TEXT);
  lua_pushinteger(L, (lua_Integer)reader->at + 1);
  lua_pushinteger(L, reader->line + 1);
  lua_call(L, 4, 1);
  if (lua_isnil(L, -1)) {
    lua_pop(L, 1);
    return false;
  }
  reader->text = lua_check_bytes(L, -1);
  reader->at = reader->value_at = 0;
  reader->has_read = true;
  lua_setiuservalue(L, reader->index, SLOT_TEXT);
  return true;
}

bool reader_extend(struct reader *reader) {
  return extend(reader, "extend");
}

bool reader_next_line(struct reader *reader, struct bytes *out) {
  struct bytes line = reader_rest(reader);
  const uint8_t *end = memchr(line.data, '\n', line.len);
  if (end == NULL) {
    if (!extend(reader, "complete_line")) return false;
    line = reader_rest(reader);
    end = memchr(line.data, '\n', line.len);
  }
  if (end != NULL) line.len = (size_t)(end - line.data);
  reader->at += line.len + (end != NULL);
  reader->line++;
  for (reader->line_end_crs = 0; line.len > 0 && line.data[line.len - 1] == '\r'; line.len--)
    reader->line_end_crs++;
  *out = line;
  return true;
}

struct bytes without_leading_space(struct bytes text) {
  while (text.len > 0 && is_white_space(text.data[0]))
    text = bytes_make(text.data + 1, text.len - 1);
  return text;
}

struct bytes without_space_around(struct bytes text) {
  while (text.len > 0 && is_white_space(text.data[text.len - 1]))
    text.len--;
  return without_leading_space(text);
}

/* ---- errors ---- */

void reader_fail(const struct reader *reader, lua_Integer line, const char *format, ...) {
  lua_State *L = reader->L;
  push_method(reader, "fail");
  lua_pushinteger(L, line);
  lua_pushliteral(L, "%s");
  va_list args;
  va_start(args, format);
  lua_pushvfstring(L, format, args);
  va_end(args);
  lua_call(L, 4, 0);
  luaL_error(L, "the method fail of a source must raise an error");
  abort(); /* luaL_error is not declared as _Noreturn */
}

void reader_doubt(const struct reader *reader, lua_Integer line, const char *format_name, const char *text,
                  const char *reading) {
  lua_State *L = reader->L;
  push_method(reader, "doubt");
  lua_pushinteger(L, line);
  lua_pushstring(L, format_name);
  lua_pushstring(L, text);
  lua_pushstring(L, reading);
  lua_call(L, 5, 0);
}

void reader_check_size(const struct reader *reader, lua_Integer line, size_t bytes) {
  if (bytes <= READER_VALUE_BYTES_MAX) return;
  push_method(reader, "check_size");
  lua_pushinteger(reader->L, line);
  lua_pushinteger(reader->L, (lua_Integer)bytes);
  lua_call(reader->L, 3, 0);
}

void reader_check_utf8(const struct reader *reader, lua_Integer line, struct bytes text) {
  if (utf8_valid(text)) return;
  push_method(reader, "refuse_encoding");
  lua_pushinteger(reader->L, line);
  lua_call(reader->L, 2, 0);
}

static const char *quote(lua_State *L, const char *module, struct bytes text) {
  push_function(L, module, "quote");
  lua_push_bytes(L, text);
  lua_call(L, 1, 1);
  return lua_tostring(L, -1);
}

const char *reader_quote(const struct reader *reader, struct bytes text) {
  return quote(reader->L, "kvserver.base.values", text);
}

const char *reader_quote_key(const struct reader *reader, struct bytes spelling) {
  return quote(reader->L, "kvserver.base.spelling", spelling);
}
