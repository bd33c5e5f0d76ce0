/* Builds the values of kvserver.jsonreader from the events of types/json.h. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LUA_JSONREADER_H
#define KV_SCRIPT_LUA_JSONREADER_H

#include <lua.h>

#include "types/json.h"
#include "types/limits.h"

/* The open objects and arrays are on the Lua stack, each object followed by the name of its current field. */
struct lua_json_builder {
  lua_State *L;
  unsigned depth;
  bool is_array[JSON_DEPTH_MAX + 1];
};

/* Makes room on the Lua stack for any value. */
struct lua_json_builder lua_json_builder_begin(lua_State *L);

/* The context of these events is a builder. They leave the value at the top of the stack. */
extern const struct json_events lua_json_events;

#endif
