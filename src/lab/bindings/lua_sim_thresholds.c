/* The thresholds of a simulation (base/thresholds.h).
 *
 *   sim.thresholds() -> {{name =, production =, least =, most =}, ...}     each name is a field of sim.world
 *   sim.draw_thresholds(random, config) -> config       sets each of these fields to a power of two in its range */
#include "lab/bindings/lua_sim.h"

#include <lauxlib.h>

#include "script/bindings/lua_values.h"

enum { NAME_CHARS_MAX = 48 };

#define ROW(name, production, least, most) {#name, production, least, most},
static const struct row {
  char name[NAME_CHARS_MAX];
  uint64_t production, least, most;
} rows[] = {THRESHOLD_ROWS(ROW)};

/* Returns a row with its name in lower case. */
static struct row row_of(int which) {
  struct row row = rows[which];
  for (char *at = row.name; *at != '\0'; at++)
    if (*at >= 'A' && *at <= 'Z') *at = (char)(*at - 'A' + 'a');
  return row;
}

/* Specs set some thresholds below the range of the campaign. */
static uint64_t lowest_of(int which) {
  if (which == THRESHOLD_INSTALL_BYTES) return 1;
  bool is_free = rows[which].production == 0 || which == THRESHOLD_MESSAGE_BYTES_MAX ||
                 which == THRESHOLD_CACHE_BYTES || which == THRESHOLD_INSTALL_WINDOW;
  return is_free ? 0 : rows[which].least;
}

void lua_sim_read_thresholds(lua_State *L, int table, uint64_t values[THRESHOLDS]) {
  for (int i = 0; i < THRESHOLDS; i++) {
    struct row row = row_of(i);
    lua_getfield(L, table, row.name);
    lua_Integer value = luaL_optinteger(L, -1, (lua_Integer)(values[i] != 0 ? values[i] : row.production));
    lua_Integer least = (lua_Integer)lowest_of(i),
                most = i == THRESHOLD_INSTALL_BYTES ? RAFT_PIECE_BYTES_MAX : LUA_MAXINTEGER;
    if (value < least || value > most) luaL_error(L, "%s: expected %I to %I", row.name, least, most);
    values[i] = (uint64_t)value;
    lua_pop(L, 1);
  }
}

int lua_sim_thresholds(lua_State *L) {
  lua_createtable(L, THRESHOLDS, 0);
  for (int i = 0; i < THRESHOLDS; i++) {
    struct row row = row_of(i);
    lua_createtable(L, 0, 4);
    lua_set_string(L, "name", row.name);
    lua_set_integer(L, "production", row.production);
    lua_set_integer(L, "least", row.least);
    lua_set_integer(L, "most", row.most);
    lua_rawseti(L, -2, i + 1);
  }
  return 1;
}

int lua_sim_draw_thresholds(lua_State *L) {
  luaL_checktype(L, 2, LUA_TTABLE);
  lua_settop(L, 2);
  for (int i = 0; i < THRESHOLDS; i++) {
    struct row row = row_of(i);
    lua_Integer choices = 1;
    while (row.least << choices <= row.most)
      choices++;
    lua_pushvalue(L, 1);
    lua_pushinteger(L, choices);
    lua_call(L, 1, 1);
    uint64_t value = row.least << (luaL_checkinteger(L, -1) - 1);
    lua_pop(L, 1);
    lua_set_integer(L, row.name, value);
  }
  return 1;
}
