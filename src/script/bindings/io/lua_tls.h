/* Lets other bindings use the certificates of kvserver.tls. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LUA_TLS_H
#define KV_SCRIPT_LUA_TLS_H

#include <lua.h>

struct tls;

/* Returns a borrowed pointer to the certificates in the kvserver.tls userdata at `index`. Raises an error if the value
 * at `index` is not such a userdata. */
struct tls *lua_tls_check(lua_State *L, int index);

#endif
