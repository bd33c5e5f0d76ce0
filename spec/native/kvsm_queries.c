/* native.kvsm_queries: functions of a state machine (native.kvsm) that only the C code of a node calls.
 *
 *   lease_after(sm, lease) -> the next lease, or 0
 *   work(sm, encoded command) -> the estimate of kvsm/work.h
 *   expect_replay(sm, index)
 *   replayed_index(server) -> the index that this node has passed to kvsm_expect_replay */
#include "binding.h"
#include "kvsm.h"
#include "kvsm/kvsm_internal.h"
#include "kvsm/work.h"
#include "script/bindings/node/lua_server.h"

int luaopen_native_kvsm_queries(lua_State *L);

static int lease_after(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)kvsm_lease_after(lua_kvsm_check(L), (uint64_t)luaL_checkinteger(L, 2)));
  return 1;
}

static int work(lua_State *L) {
  size_t len = 0;
  const char *command = luaL_checklstring(L, 2, &len);
  lua_pushinteger(L, (lua_Integer)kvsm_command_work(lua_kvsm_check(L), bytes_make(command, len), 0, INT32_MAX));
  return 1;
}

static int expect_replay(lua_State *L) {
  kvsm_expect_replay(lua_kvsm_check(L), (uint64_t)luaL_checkinteger(L, 2));
  return 0;
}

static int replayed_index(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)server_kvsm(lua_server_check(L, 1))->replayed_index);
  return 1;
}

int luaopen_native_kvsm_queries(lua_State *L) {
  static const luaL_Reg functions[] = {{"lease_after", lease_after},
                                       {"work", work},
                                       {"expect_replay", expect_replay},
                                       {"replayed_index", replayed_index},
                                       {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
