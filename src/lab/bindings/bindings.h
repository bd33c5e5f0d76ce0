/* The laboratory's C modules that Lua can load with `require`. The module "kvserver.NAME" is in the file lua_NAME.c.
 * This header is the only way from the store into the laboratory, and only src/main.c takes it. */
#ifndef KV_LAB_BINDINGS_H
#define KV_LAB_BINDINGS_H

#include <lauxlib.h>

int luaopen_kvserver_sim(lua_State *L);        /* simulated clusters, linearizability */
int luaopen_kvserver_power(lua_State *L);      /* power cuts of other programs */
int luaopen_kvserver_http(lua_State *L);       /* the HTTP parser */
int luaopen_kvserver_http2(lua_State *L);      /* an HTTP/2 session without a socket */
int luaopen_kvserver_etcdwire(lua_State *L);   /* etcd's messages in protobuf */
int luaopen_kvserver_httpserver(lua_State *L); /* HTTP server; a Lua program answers the requests */
int luaopen_kvserver_ui(lua_State *L);         /* the files of the web pages */

/* The Lua module with the signatures of their functions, for lua_check_signature_in. */
#define LAB_SIGNATURES "kvserver.world.bindings"

/* These modules with their names. The last row has a NULL name. */
extern const luaL_Reg lab_modules[];

#endif
