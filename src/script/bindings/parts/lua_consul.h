/* The commands and results for Consul's API (types/consul.h) as Lua tables:
 *
 *   {op = "consul_txn", ops = {{verb = "lock", key = "k", value = "v", flags = 1, index = 7, session = UUID}, ...}}
 *   {op = "session_create", session = UUID, ttl_ms =, delay_ms =, deletes_keys =, name =, node =, ttl = "10s"}
 *   {op = "session_renew", session = UUID}      {op = "session_destroy", session = UUID}
 *
 * Flags above 2^63-1 are negative in Lua. */
#ifndef KV_SCRIPT_BINDINGS_LUA_CONSUL_H
#define KV_SCRIPT_BINDINGS_LUA_CONSUL_H

#include <lua.h>

#include "kvsm/kvsm.h"

/* Encodes the operands in the table at `table`. Pushes the buffer that owns the result. Raises an error if they cannot
 * be encoded. */
struct bytes lua_consul_push_operands(lua_State *L, int table, enum op_type op);

/* The following functions set fields of the table on top of the stack. */
void lua_consul_set_operands(lua_State *L, const struct command *command);
/* Sets `flags` and `lock_index`, and `session` if the key has a holder. */
void lua_consul_set_marks(lua_State *L, struct key_marks marks);
/* Sets `results`: a list of {position =, outcome =, key =, value =, created =, modified =}, with the marks. `position`
 * counts from 0, and `outcome` is a name such as "ok" or "delayed". */
void lua_consul_set_results(lua_State *L, struct bytes results);

/* Pushes a list of all sessions. Each has the fields of session_create, `created`, `expires_in_ms` and `token`. */
void lua_consul_push_sessions(lua_State *L, struct kvsm *sm);

#endif
