/* Converts commands to Lua tables:
 *
 *   {op = "put", client_id = "c1", seq = 7, key = "k", value = "v"}
 *   {op = "delete", key = "k"}
 *   {op = "delete", key = "k", if_modified = 17}     a put or delete may have this condition, or if_exists = true
 *   {op = "cas", key = "k", expected = "", value = "v"}
 *   {op = "add", key = "k", by = 1, min = 0, max = 9, ttl_ms = 60000}
 *   {op = "mput", entries = {{key = "a", value = "1"}, ...}}
 *   {op = "mdelete", keys = {"a", "b"}}
 *   {op = "delete_prefix", prefix = "fruit/", limit = 10000}
 *   {op = "txn", ["if"] = {{key = "a", modified = 17}, ...},       or exists, created or value instead of modified
 *    ["then"] = {{put = "a", value = "1"}, {delete = "b"}, {get = "c"}}, ["else"] = {...}}
 *                                                  an operation can also be {add = "k", by = 1, ...}
 *   {op = "put", key = "k", value = "v", ttl_ms = 60000}           or the number of an existing lease: lease = 17
 *   {op = "mput_leased", entries = {{key = "a", value = "1", ttl_ms = 60000}, ...}}
 *   {op = "mput_leased", ttl_ms = 60000, entries = {{key = "a", value = "1", lease = -1}, ...}}    -1: LEASE_SHARED
 *   {op = "lease", ttl_ms = 60000}   {op = "renew", lease = 17}   {op = "release", lease = 17}
 *   {op = "time", elapsed_ms = 1000}                 proposed only by leaders
 *   {op = "members", value = "..."}                  proposed only by leaders
 *   {op = "level", level = 1}                        proposed only by leaders
 *   {op = "tokens", value = "...", if_modified = 17} `value` is an encoded list (types/tokens.h)
 *
 * Any command can name an access token by its number: token = 5. For an admin token, it also has is_admin = true.
 *
 * Strings can contain any bytes. All functions run on the loop thread. */
#ifndef KV_SCRIPT_LUA_COMMAND_H
#define KV_SCRIPT_LUA_COMMAND_H

#include <lua.h>

#include "raft/storage/storage.h"
#include "types/command.h"

void lua_command_push_table(lua_State *L, const struct command *command);
/* Pushes a list of the log entries in `encoded` (see raft/storage/storage.h). `index` is the log index of the first
 * entry. Each entry is a table as above, with the additional fields `index` and `term`. Special cases:
 *   - an entry without a command has op = "noop";
 *   - a command from a newer version of the program has op = "unknown";
 *   - a cluster configuration has op = "members" and the fields of lua_push_members (script/bindings/lua_values.h). */
void lua_command_push_entries(lua_State *L, struct bytes encoded, uint64_t index);

#endif
