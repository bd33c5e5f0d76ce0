/* Converts HTTP messages to Lua tables. */
#ifndef KV_SCRIPT_LUA_HTTP_H
#define KV_SCRIPT_LUA_HTTP_H

#include <lua.h>

#include "http/message.h"

/* Pushes a message as a table. Requests have the fields method, path and query; responses have status. All messages
 * have headers (a list of {name =, value =}), body, keep_alive and http_1_0. May raise an error. Borrows the
 * message. */
void lua_http_push_message(lua_State *L, const struct http_message *message);

#endif
