/* The commands for Consul's API (types/consul.h) as Lua tables:
 *
 *   {op = "consul_txn", ops = {{verb = "lock", key = "k", value = "v", flags = 1, index = 7, session = UUID}, ...}}
 *   {op = "session_create", session = UUID, ttl_ms =, delay_ms =, deletes_keys =, name =, node =, ttl = "10s"}
 *   {op = "session_renew", session = UUID}      {op = "session_destroy", session = UUID}
 *
 * Flags above 2^63-1 are negative in Lua. */
#ifndef KV_SCRIPT_BINDINGS_LUA_CONSUL_H
#define KV_SCRIPT_BINDINGS_LUA_CONSUL_H

#include <lua.h>

#include "types/command.h"
#include "types/consul.h"

/* The following functions set fields of the table on top of the stack. */
void lua_consul_set_operands(lua_State *L, const struct command *command);
/* Sets `session`, `ttl_ms`, `delay_ms`, `deletes_keys`, `name`, `node` and `ttl`. */
void lua_consul_set_session(lua_State *L, const struct session *session);
/* Sets `session`. */
void lua_consul_set_session_id(lua_State *L, struct session_id id);

#endif
