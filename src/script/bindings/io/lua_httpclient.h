/* The Lua form of HTTP requests and responses, for kvserver.httpclient and kvserver.sim. lua_httpclient.c describes
 * the tables. */
#ifndef KV_SCRIPT_LUA_HTTPCLIENT_H
#define KV_SCRIPT_LUA_HTTPCLIENT_H

#include <lua.h>

#include "http/client/client.h"

/* The strings of a request stay on the Lua stack, so that the pointers remain valid. */
struct lua_http_request {
  const char *method;
  struct bytes target;
  struct bytes extra;
  struct bytes body;
  uint64_t timeout_ms;
};
/* Reads the table at index 2. */
void lua_http_read_request(lua_State *L, struct lua_http_request *request);

/* Copies the arguments of an http_client_done. Returns owned; free it with free. */
void *lua_http_copy_outcome(enum status status, const struct http_message *response, const char *why);
/* Pushes the response; or nil, the kind of the failure and a message. Returns the number of values. */
int lua_http_push_outcome(lua_State *L, void *data);

#endif
