/* The ordered map of the state machine as a Lua value, for specs that compare it with a model. */
#ifndef KV_SPEC_KVMAP_H
#define KV_SPEC_KVMAP_H

#include <lua.h>

/* kvsm.map() -> an empty map.
 *
 *   map:put(key, value)  map:append(key, value)  map:get(key) -> value | nil  map:delete(key) -> boolean
 *   map:delete_prefix(prefix, max) -> the number of deleted keys, and these keys joined together
 *   map:count()  map:bytes()
 *   map:entries([from [, limit]]) -> keys, values      in byte order, from the first key >= `from`
 *   map:reclaim(steps) -> more     frees memory in small steps; `more` is true if there is more to do
 *   map:memory() -> bytes          the memory in slabs; 0 with AddressSanitizer
 *   map:age(count)                 skips the generations of this many snapshots
 *   map:dismantle(steps) -> more   frees the whole map in small steps; after the first call, only dismantle and
 *                                  close are allowed
 *   map:close()  map:snapshot() -> snapshot
 *   snapshot:count()  snapshot:entries([from [, limit]]) -> keys, values  snapshot:release()
 *   snapshot:count_range(first, end) -> the number of keys in a struct key_range */
int lua_kvmap_new(lua_State *L);

/* Registers the metatables. Call it once per VM, before lua_kvmap_new. */
void lua_kvmap_register(lua_State *L);

#endif
