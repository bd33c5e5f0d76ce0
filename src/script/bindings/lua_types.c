/* kvserver.types: functions for base64 and UTF-8. The field `command_level` is the highest command level that this
 * program supports (types/command.h). lua_types_commands.c adds the other functions. */
#include <lauxlib.h>
#include <lua.h>

#include "base/encoding.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "types/command.h"

static int fail(lua_State *L, const char *message) {
  luaL_pushfail(L);
  lua_pushstring(L, message);
  return 2;
}

static int encode_base64(lua_State *L) {
  struct bytes view = lua_check_bytes(L, 1);
  struct buffer *out = lua_buffer_push(L);
  base64_encode(view, out);
  lua_buffer_push_string(L, out);
  return 1;
}

/* base64_decode(text) -> bytes, or nil and a message. */
static int decode_base64(lua_State *L) {
  struct bytes text = lua_check_bytes(L, 1);
  struct buffer *out = lua_buffer_push(L);
  if (base64_decode(text, out) != STATUS_OK) return fail(L, "expected canonical base64");
  lua_buffer_push_string(L, out);
  return 1;
}

static int is_utf8_valid(lua_State *L) {
  lua_pushboolean(L, utf8_valid(lua_check_bytes(L, 1)));
  return 1;
}

int luaopen_kvserver_types(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"base64_encode", encode_base64}, {"base64_decode", decode_base64}, {"utf8_valid", is_utf8_valid}, {NULL, NULL}};
  luaL_newlib(L, functions);
  lua_set_integer(L, "command_level", COMMAND_LEVEL);
  lua_types_add_commands(L);
  return 1;
}
