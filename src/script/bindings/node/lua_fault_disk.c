#include "script/bindings/node/lua_fault_disk.h"

#include <lauxlib.h>
#include <string.h>

#include "script/bindings/lua_values.h"

uint32_t lua_fault_ms(lua_State *L, const char *field, uint32_t most) {
  int is_integer;
  lua_Integer value = lua_tointegerx(L, -1, &is_integer);
  if (!is_integer || value < 0 || value > most)
    luaL_error(L, "%s: expected an integer from 0 to %I", field, (LUAI_UACINT)most);
  return (uint32_t)value;
}

static void read_field(lua_State *L, const char *field, struct fault_disk_state *state) {
  if (strcmp(field, "full") == 0)
    state->full = lua_toboolean(L, -1);
  else if (strcmp(field, "slow_ms") == 0)
    state->slow_ms = lua_fault_ms(L, field, FAULT_SLOW_MS_MAX);
  else if (strcmp(field, "fail_sync") == 0)
    state->fail_sync = lua_toboolean(L, -1);
  else if (strcmp(field, "torn_next") == 0)
    state->torn_next = lua_toboolean(L, -1);
}

struct fault_disk_state lua_fault_disk_check(lua_State *L, int arg) {
  struct fault_disk_state state = {.full = false};
  lua_check_signature(L, arg, "node:fault_disk");
  for (lua_pushnil(L); lua_next(L, arg) != 0; lua_pop(L, 1))
    read_field(L, lua_tostring(L, -2), &state);
  return state;
}

int lua_fault_disk_lose(lua_State *L, struct fault_disk *disk) {
  struct fault_disk_view view;
  struct error err;
  fault_disk_view(disk, &view);
  enum status status = fault_disk_cut(disk, &err);
  if (status != STATUS_OK) return lua_push_result(L, status, &err);
  lua_getglobal(L, "require");
  lua_pushliteral(L, "kvserver.node.power_cut");
  lua_call(L, 1, 1);
  lua_getfield(L, -1, "undo");
  lua_pushstring(L, fault_disk_directory(disk));
  lua_createtable(L, 0, 1);
  lua_pushboolean(L, view.state.torn_next);
  lua_setfield(L, -2, "torn");
  lua_call(L, 2, 0);
  lua_pushboolean(L, true);
  return 1;
}

void lua_fault_disk_push(lua_State *L, struct fault_disk *disk) {
  struct fault_disk_view view;
  fault_disk_view(disk, &view);
  lua_createtable(L, 0, 9);
  lua_set_boolean(L, "full", view.state.full);
  lua_set_integer(L, "slow_ms", view.state.slow_ms);
  lua_set_boolean(L, "fail_sync", view.state.fail_sync);
  lua_set_boolean(L, "torn_next", view.state.torn_next);
  lua_set_boolean(L, "lost", view.lost);
  lua_set_integer(L, "unsynced", view.unsynced);
  lua_set_integer(L, "refused_full", view.refused_full);
  lua_set_integer(L, "slow_syncs", view.slow_syncs);
  lua_set_integer(L, "failed_syncs", view.failed_syncs);
}
