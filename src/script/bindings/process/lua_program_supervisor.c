/* The functions of kvserver.program that run and find other processes.
 *
 *   supervise({name, argument...}, term_at_ms, grace_ms, kill_at_ms [, input_fd])
 *                                  runs a command under a supervisor (process/supervisor.h). Returns a handle; or nil
 *                                  and a message. The handle has the methods set_limits(term_at_ms, grace_ms,
 *                                  kill_at_ms), signal(number), descriptor(), state() and close(spares_descendants)
 *   suspended_ms()                 -> how far the supervisor's clock is ahead of uv.hrtime
 *   descendants(pid)               -> the pids of the descendants of a process, parents first */
#include "process/supervisor.h"
#include "script/bindings/lua_values.h"
#include "script/bindings/process/lua_program.h"

#include <lauxlib.h>
#include <limits.h>
#include <unistd.h>

static const char *const supervisor_type = "kvserver.program.supervisor";

static struct supervisor *check_supervisor(lua_State *L) {
  struct supervisor **handle = luaL_checkudata(L, 1, supervisor_type);
  luaL_argcheck(L, *handle != NULL, 1, "the supervisor is closed");
  return *handle;
}

static uint64_t check_ms(lua_State *L, int arg) {
  lua_Number ms = luaL_checknumber(L, arg);
  luaL_argcheck(L, ms >= 0, arg, "expected 0 or more milliseconds");
  return ms < (lua_Number)INT64_MAX ? (uint64_t)ms : INT64_MAX;
}

static struct supervisor_limits check_limits(lua_State *L) {
  return (struct supervisor_limits){
      .term_at_ms = check_ms(L, 2), .grace_ms = check_ms(L, 3), .kill_at_ms = check_ms(L, 4)};
}

static int supervised_set_limits(lua_State *L) {
  struct supervisor_limits limits = check_limits(L);
  supervisor_set_limits(check_supervisor(L), &limits);
  return 0;
}

static int supervised_signal(lua_State *L) {
  supervisor_signal(check_supervisor(L), (int)luaL_checkinteger(L, 2));
  return 0;
}

static int supervised_descriptor(lua_State *L) {
  lua_pushinteger(L, supervisor_descriptor(check_supervisor(L)));
  return 1;
}

static int supervised_state(lua_State *L) {
  struct supervisor_state state = supervisor_state(check_supervisor(L));
  lua_newtable(L);
  lua_set_integer(L, "exit_code", (uint64_t)state.exit_code);
  lua_set_boolean(L, "has_ended", state.has_ended);
  lua_set_boolean(L, "never_ran", state.never_ran);
  lua_set_boolean(L, "was_signalled", state.was_signalled);
  lua_set_boolean(L, "was_terminated", state.was_terminated);
  lua_set_boolean(L, "is_gone", state.is_gone);
  return 1;
}

static int supervised_close(lua_State *L) {
  struct supervisor **handle = luaL_checkudata(L, 1, supervisor_type);
  if (*handle != NULL) supervisor_close(*handle, lua_toboolean(L, 2));
  *handle = NULL;
  return 0;
}

static int supervise(lua_State *L) {
  static const luaL_Reg methods[] = {{"set_limits", supervised_set_limits},
                                     {"signal", supervised_signal},
                                     {"descriptor", supervised_descriptor},
                                     {"state", supervised_state},
                                     {"close", supervised_close},
                                     {"__gc", supervised_close},
                                     {NULL, NULL}};
  luaL_checktype(L, 1, LUA_TTABLE);
  struct supervisor_limits limits = check_limits(L);
  int input = (int)luaL_optinteger(L, 5, STDIN_FILENO);
  char **arguments = lua_program_push_arguments(L, 1);
  luaL_checkstack(L, LUA_MINSTACK, "too many arguments");
  struct supervisor **handle = lua_newuserdatauv(L, sizeof *handle, 0);
  *handle = NULL;
  lua_register_type(L, supervisor_type, methods);
  luaL_setmetatable(L, supervisor_type);
  struct error err;
  if (supervisor_open(arguments, input, &limits, handle, &err) == STATUS_OK) return 1;
  luaL_pushfail(L);
  lua_pushstring(L, err.text);
  return 2;
}

static int suspended_ms(lua_State *L) {
  lua_pushinteger(L, supervisor_suspended_ms());
  return 1;
}

static int descendants(lua_State *L) {
  enum { PIDS_MAX = 4096 };
  int pids[PIDS_MAX];
  lua_Integer root = luaL_checkinteger(L, 1);
  luaL_argcheck(L, root > 0 && root <= INT_MAX, 1, "expected a pid");
  size_t count = supervisor_descendants((int)root, pids, PIDS_MAX);
  lua_createtable(L, (int)count, 0);
  for (size_t i = 0; i < count; i++) {
    lua_pushinteger(L, pids[i]);
    lua_rawseti(L, -2, (lua_Integer)i + 1);
  }
  return 1;
}

void lua_program_add_supervisor(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"supervise", supervise}, {"suspended_ms", suspended_ms}, {"descendants", descendants}, {NULL, NULL}};
  luaL_setfuncs(L, functions, 0);
}
