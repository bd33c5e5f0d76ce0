/* kvserver.processgroup: a child process that ends together with its parent (process/processgroup.h).
 *
 *   start({path, argument...}, {fd...}) -> pid   returns nil and a message on failure
 *   reap(pid) -> "exit code 1" | "signal 9"      returns nothing if the child still runs
 *   follow(lifeline)                             for the child
 *   memory_file() -> fd                          returns nil and a message on failure */
#include <lauxlib.h>
#include <limits.h>

#include "process/processgroup.h"
#include "script/bindings/bindings.h"

enum { ARGUMENTS_MAX = 8 };

static int start(lua_State *L) {
  char *arguments[ARGUMENTS_MAX + 1] = {NULL};
  int descriptors[PROCESSGROUP_DESCRIPTORS_MAX];
  lua_Integer arguments_count = luaL_len(L, 1), descriptors_count = luaL_len(L, 2);
  luaL_argcheck(L, arguments_count >= 1 && arguments_count <= ARGUMENTS_MAX, 1, "expected 1 to 8 strings");
  luaL_argcheck(L, descriptors_count >= 0 && descriptors_count <= PROCESSGROUP_DESCRIPTORS_MAX, 2,
                "expected at most 8 descriptors");
  for (int i = 0; i < arguments_count; i++) {
    lua_geti(L, 1, i + 1); /* stays on the stack, so that the pointer remains valid */
    arguments[i] = (char *)luaL_checkstring(L, -1);
  }
  for (int i = 0; i < descriptors_count; i++) {
    lua_geti(L, 2, i + 1);
    descriptors[i] = (int)luaL_checkinteger(L, -1);
    lua_pop(L, 1);
  }
  int pid;
  struct error err;
  if (processgroup_start(arguments, descriptors, (int)descriptors_count, &pid, &err) == STATUS_OK) {
    lua_pushinteger(L, pid);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushstring(L, err.text);
  return 2;
}

static int reap(lua_State *L) {
  lua_Integer pid = luaL_checkinteger(L, 1);
  struct error how;
  luaL_argcheck(L, pid > 1 && pid <= INT_MAX, 1, "expected the pid of a child");
  if (!processgroup_reap((int)pid, &how)) return 0;
  lua_pushstring(L, how.text);
  return 1;
}

static int follow(lua_State *L) {
  struct error err;
  return processgroup_follow((int)luaL_checkinteger(L, 1), &err) == STATUS_OK ? 0 : luaL_error(L, "%s", err.text);
}

static int memory_file(lua_State *L) {
  int fd;
  struct error err;
  if (processgroup_memory_file(&fd, &err) == STATUS_OK) {
    lua_pushinteger(L, fd);
    return 1;
  }
  luaL_pushfail(L);
  lua_pushstring(L, err.text);
  return 2;
}

int luaopen_kvserver_processgroup(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"start", start}, {"reap", reap}, {"follow", follow}, {"memory_file", memory_file}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
