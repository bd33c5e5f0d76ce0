#include "history.h"

#include "script/bindings/lua_values.h"

static void push_change(lua_State *L, const struct change *change) {
  lua_createtable(L, 0, 3);
  lua_pushlstring(L, (const char *)change->key.data, change->key.len);
  lua_setfield(L, -2, "key");
  if (change->kind == CHANGE_EXPIRE) {
    lua_pushboolean(L, true);
    lua_setfield(L, -2, "expired");
  }
  if (change->kind != CHANGE_PUT) return;
  lua_pushlstring(L, (const char *)change->value.data, change->value.len);
  lua_setfield(L, -2, "value");
  lua_set_integer(L, "created", change->created);
}

int lua_history_push(lua_State *L, const struct history *history, uint64_t after) {
  if (after < history_start(history)) {
    lua_pushnil(L);
    lua_pushinteger(L, (lua_Integer)history_start(history));
    return 2;
  }
  struct history_record record;
  uint64_t first = history_find(history, after);
  lua_newtable(L);
  for (uint64_t number = first; history_read(history, number, &record); number++) {
    struct change change;
    lua_newtable(L);
    lua_set_integer(L, "index", record.index);
    for (lua_Integer at = 1; change_next(&record.changes, &change); at++) {
      push_change(L, &change);
      lua_seti(L, -2, at);
    }
    lua_seti(L, -2, (lua_Integer)(number - first) + 1);
  }
  return 1;
}
