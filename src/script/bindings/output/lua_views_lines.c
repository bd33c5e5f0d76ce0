/* The functions of kvserver.views for the output of kvctl without -o. They write a line for each record in a list, and
 * each key as a word (`to_word` in lua/kvserver/base/spelling.lua).
 *
 *   key_lines(records)     -> the `key`; as a JSON string if it has a line end
 *   value_lines(records)   -> `key = value`, safe for a terminal */
#include <lauxlib.h>

#include "base/printable.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/output/view.h"

/* Returns a string field of the record at the top of the stack, which keeps it alive. */
static struct bytes field_of(lua_State *L, const char *name) {
  lua_pushstring(L, name);
  if (lua_rawget(L, -2) != LUA_TSTRING) luaL_error(L, "%s: expected a string, got %s", name, luaL_typename(L, -1));
  const struct bytes text = lua_check_bytes(L, -1);
  lua_pop(L, 1);
  return text;
}

static void write_word(struct bytes key, struct buffer *out) {
  uint8_t *word = memcpy(buffer_reserve(out, key.len), key.data, key.len);
  out->len += key.len;
  for (uint8_t *nul = word; (nul = memchr(nul, '\0', key.len - (size_t)(nul - word))) != NULL;)
    *nul = 0xff;
}

static int write_key_lines(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) == LUA_TTABLE; i++, lua_pop(L, 1)) {
    const struct bytes key = field_of(L, "key");
    if (memchr(key.data, '\n', key.len) != NULL || memchr(key.data, '\r', key.len) != NULL)
      lua_json_write_text(key, out);
    else
      write_word(key, out);
    buffer_append_byte(out, '\n');
  }
  return view_return_text(L, out);
}

static int write_value_lines(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L), *word = lua_buffer_push(L);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) == LUA_TTABLE; i++, lua_pop(L, 1)) {
    buffer_clear(word);
    write_word(field_of(L, "key"), word);
    printable_append(out, buffer_view(word), PRINTABLE_ONE_LINE);
    buffer_append_text(out, " = ");
    printable_append(out, field_of(L, "value"), PRINTABLE_ONE_LINE);
    buffer_append_byte(out, '\n');
  }
  return view_return_text(L, out);
}

void lua_views_add_lines(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"key_lines", write_key_lines}, {"value_lines", write_value_lines}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
