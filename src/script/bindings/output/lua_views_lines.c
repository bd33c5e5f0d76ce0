/* The functions of kvserver.views for the output of kvctl without -o. They write a line for each record in a list, and
 * each key as a word (`to_word` in lua/kvserver/base/spelling.lua).
 *
 *   key_lines(records)      -> the `key`; as a JSON string if it has a line end
 *   value_lines(records)    -> `key = value`, safe for a terminal
 *   word_lines(list, words) -> `list` has names and keys in turn; writes `words[name]` and the key, safe for a terminal
 *   change_lines(changes)   -> the `label`, or else the `index`, and the text of the change, safe for a terminal
 *   change_text(change)     -> only this text, such as "put colour = red (was blue)". Nothing in it is converted */
#include <lauxlib.h>

#include "base/printable.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/output/view.h"

/* Returns a string field of the record at the top of the stack, which keeps it alive. Its `data` is NULL if the record
 * has no such string. */
static struct bytes optional_field(lua_State *L, const char *name) {
  struct bytes text = {0};
  lua_pushstring(L, name);
  if (lua_rawget(L, -2) == LUA_TSTRING) text = lua_check_bytes(L, -1);
  lua_pop(L, 1);
  return text;
}

static struct bytes field_of(lua_State *L, const char *name) {
  const struct bytes text = optional_field(L, name);
  if (text.data == NULL) luaL_error(L, "%s: expected a string", name);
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

static int write_word_lines(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  luaL_checktype(L, 2, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L), *word = lua_buffer_push(L);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) == LUA_TSTRING; i += 2, lua_pop(L, 2)) {
    lua_rawget(L, 2);
    lua_rawgeti(L, 1, i + 1);
    buffer_append_bytes(out, lua_check_bytes(L, -2));
    buffer_append_byte(out, ' ');
    buffer_clear(word);
    write_word(lua_check_bytes(L, -1), word);
    printable_append(out, buffer_view(word), PRINTABLE_ONE_LINE);
    buffer_append_byte(out, '\n');
  }
  return view_return_text(L, out);
}

/* Describes the change at the top of the stack. */
static void write_change(lua_State *L, struct bytes key, struct buffer *out) {
  buffer_append_bytes(out, field_of(L, "op"));
  buffer_append_byte(out, ' ');
  buffer_append_bytes(out, key);
  const struct bytes value = optional_field(L, "value");
  if (value.data != NULL) {
    buffer_append_text(out, " = ");
    buffer_append_bytes(out, value);
  } else if (bytes_equal(optional_field(L, "reason"), bytes_of("expired"))) {
    buffer_append_text(out, " (expired)");
  }
  if (lua_getfield(L, -1, "previous") == LUA_TTABLE) {
    buffer_append_text(out, " (was ");
    buffer_append_bytes(out, field_of(L, "value"));
    buffer_append_byte(out, ')');
  }
  lua_pop(L, 1);
}

static int write_change_text(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L);
  lua_pushvalue(L, 1);
  write_change(L, field_of(L, "key"), out);
  return view_return_text(L, out);
}

static int write_change_lines(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  struct buffer *out = lua_buffer_push(L), *word = lua_buffer_push(L), *line = lua_buffer_push(L);
  for (lua_Integer i = 1; lua_rawgeti(L, 1, i) == LUA_TTABLE; i++, lua_pop(L, 1)) {
    buffer_clear(word);
    buffer_clear(line);
    buffer_append_bytes(line, optional_field(L, "label"));
    if (line->len == 0) {
      lua_getfield(L, -1, "index");
      buffer_append_u64_decimal(line, lua_check_natural(L, -1));
      lua_pop(L, 1);
    }
    buffer_append_byte(line, ' ');
    write_word(field_of(L, "key"), word);
    write_change(L, buffer_view(word), line);
    printable_append(out, buffer_view(line), PRINTABLE_ONE_LINE);
    buffer_append_byte(out, '\n');
  }
  buffer_deinit(line);
  return view_return_text(L, out);
}

void lua_views_add_lines(lua_State *L) {
  static const luaL_Reg functions[] = {{"key_lines", write_key_lines},     {"value_lines", write_value_lines},
                                       {"word_lines", write_word_lines},   {"change_lines", write_change_lines},
                                       {"change_text", write_change_text}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
