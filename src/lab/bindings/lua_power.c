/* kvserver.power: cuts the power of another program (lab/power/power.h).
 *
 *   can_watch_syncs()              -> true; or false and the reason
 *   watch_syncs(folder)            -> a handle, and the descriptor for `report_syncs`; or nil and a message. The handle
 *                                  has the methods set_delay(ms), write_back(), state(), stop(), restore() and close().
 *                                  restore() returns the changes, each with `kind`, `path`, `before` and `after`
 *   report_syncs(fd)               reports the syncs of this process and its later children. Returns true; or nil and a
 *                                  message */
#include "lab/bindings/bindings.h"
#include "lab/power/power.h"
#include "script/bindings/lua_values.h"

#include <lauxlib.h>
#include <limits.h>

static const char *const power_type = "kvserver.power";

static struct power *check_power(lua_State *L) {
  struct power **handle = luaL_checkudata(L, 1, power_type);
  luaL_argcheck(L, *handle != NULL, 1, "the watch is closed");
  return *handle;
}

static int watched_set_delay(lua_State *L) {
  lua_Integer ms = luaL_checkinteger(L, 2);
  luaL_argcheck(L, ms >= 0 && ms < INT_MAX, 2, "expected 0 or more milliseconds");
  power_set_delay(check_power(L), (uint32_t)ms);
  return 0;
}

static int watched_write_back(lua_State *L) {
  power_write_back(check_power(L));
  return 0;
}

static int watched_state(lua_State *L) {
  struct power_state state = power_state(check_power(L));
  lua_newtable(L);
  lua_set_integer(L, "syncs_count", state.syncs_count);
  lua_set_integer(L, "excess_ms", state.excess_ms);
  lua_set_boolean(L, "has_synced_inside", state.image.has_synced_inside);
  lua_set_boolean(L, "has_synced_outside", state.image.has_synced_outside);
  lua_set_boolean(L, "has_files", state.image.has_files);
  if (state.image.problem.text[0] != '\0') lua_set_string(L, "problem", state.image.problem.text);
  return 1;
}

static int watched_stop(lua_State *L) {
  power_stop(check_power(L));
  return 0;
}

static void append_change(void *context, enum image_change change, const char *path, int64_t before, int64_t after) {
  static const char *const kinds[] = {
      [IMAGE_CONTENT] = "content", [IMAGE_REMOVED] = "removed", [IMAGE_RETURNED] = "returned"};
  lua_State *L = context;
  lua_newtable(L);
  lua_set_string(L, "kind", kinds[change]);
  lua_set_string(L, "path", path);
  lua_set_integer(L, "before", (uint64_t)before);
  lua_set_integer(L, "after", (uint64_t)after);
  lua_rawseti(L, -2, (lua_Integer)lua_rawlen(L, -2) + 1);
}

static int watched_restore(lua_State *L) {
  struct power *power = check_power(L);
  lua_newtable(L);
  power_restore(power, append_change, L);
  return 1;
}

static int watched_close(lua_State *L) {
  struct power **handle = luaL_checkudata(L, 1, power_type);
  if (*handle != NULL) power_close(*handle);
  *handle = NULL;
  return 0;
}

static int refuse(lua_State *L, const struct error *err) {
  luaL_pushfail(L);
  lua_pushstring(L, err->text);
  return 2;
}

static int can_watch_syncs(lua_State *L) {
  struct error err;
  bool is_possible = power_is_possible(&err);
  lua_pushboolean(L, is_possible);
  lua_pushstring(L, is_possible ? NULL : err.text);
  return 2;
}

static int watch_syncs(lua_State *L) {
  static const luaL_Reg methods[] = {{"set_delay", watched_set_delay}, {"write_back", watched_write_back},
                                     {"state", watched_state},         {"stop", watched_stop},
                                     {"restore", watched_restore},     {"close", watched_close},
                                     {"__gc", watched_close},          {NULL, NULL}};
  const char *folder = luaL_checkstring(L, 1);
  struct power **handle = lua_newuserdatauv(L, sizeof *handle, 0);
  *handle = NULL;
  lua_register_type(L, power_type, methods);
  luaL_setmetatable(L, power_type);
  struct error err;
  int socket;
  if (power_open(folder, handle, &socket, &err) != STATUS_OK) return refuse(L, &err);
  lua_pushinteger(L, socket);
  return 2;
}

static int report_syncs(lua_State *L) {
  struct error err;
  if (power_report((int)luaL_checkinteger(L, 1), &err) != STATUS_OK) return refuse(L, &err);
  lua_pushboolean(L, true);
  return 1;
}

int luaopen_kvserver_power(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"can_watch_syncs", can_watch_syncs}, {"watch_syncs", watch_syncs}, {"report_syncs", report_syncs}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
