/* Functions that convert between C values and Lua values. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LUA_VALUES_H
#define KV_SCRIPT_LUA_VALUES_H

#include <lauxlib.h>
#include <lua.h>

#include "base/bytes.h"
#include "base/status.h"
#include "distributedkv/consensus.h"
#include "types/members.h"

/* These functions set a field of the table at the top of the stack. A NULL string becomes nil. */
void lua_set_integer(lua_State *L, const char *field, uint64_t value);
void lua_set_boolean(lua_State *L, const char *field, bool value);
void lua_set_string(lua_State *L, const char *field, const char *value);
void lua_set_hex(lua_State *L, const char *field, uint64_t number); /* stores `number` as 16 hex digits */

/* Registers a userdata type with these methods and metamethods, unless it is registered already. */
void lua_register_type(lua_State *L, const char *type, const luaL_Reg *methods);

/* Raises an error unless the table of options at `arg` fits the signature `name` in lua/kvserver/base/bindings.lua. */
void lua_check_signature(lua_State *L, int arg, const char *name);
/* The same, with the `checkers` of another Lua module. */
void lua_check_signature_in(lua_State *L, int arg, const char *module, const char *name);

/* Returns the integer at `arg`. Raises an error if it is negative. */
uint64_t lua_check_natural(lua_State *L, int arg);
struct bytes lua_check_bytes(lua_State *L, int arg); /* returns the string argument `arg`, borrowed */
void lua_push_bytes(lua_State *L, struct bytes view);

/* Appends the text of a number that printf or Lua has written. Its decimal point becomes a full stop, whatever locale
 * a script has set. */
void lua_append_number_text(struct buffer *out, const char *text);

/* Pushes a userdata that owns an empty buffer. The garbage collector frees the buffer, so code that fills it can raise
 * errors without leaking memory. The pointer is valid while the userdata is reachable, for example on the stack. */
struct buffer *lua_buffer_push(lua_State *L);
void lua_buffer_push_string(lua_State *L, const struct buffer *buffer);

/* Pushes {cluster = 16 hex digits, members = {{id =, address =, role =, number = 16 hex digits}, ...}}. */
void lua_push_members(lua_State *L, const struct members *members);

/* Sets the fields role, term, voted_for, commit_index, last_applied, first_index, last_index, last_term,
 * snapshot_index, snapshot_term, kept_index, first_leader_commit, and not_ready (nil if the node is ready). */
void lua_set_raft_status(lua_State *L, const struct raft_status *status);
/* Sets peers = {[id] = {match_index =, next_index =, inflight =, last_contact_ms =}, ...}. */
void lua_set_raft_peers(lua_State *L, const struct raft_status *status);

/* Pushes nil, the name of the status, and the message of `err`. Returns 3. */
int lua_push_failure(lua_State *L, enum status status, const struct error *err);
/* Pushes true for STATUS_OK, otherwise the same values as lua_push_failure. Returns the number of values. */
int lua_push_result(lua_State *L, enum status status, const struct error *err);

#endif
