/* kvserver.program: the program that this process runs.
 *
 *   path() -> the absolute path of this program; works without /proc, too
 *   outlive_terminal(boolean)      sets whether the process keeps running when its terminal closes (interrupt.h)
 *   end_on_interrupt()             lets SIGINT end the process at once, even while a C function blocks the loop
 *   lua_text(module)               -> the text of a Lua module that is part of the program; nil if there is none
 *   end_within(ms)                 ends the process with exit code 0 if it is still running after this time
 *   limit_memory(bytes, f, ...)    calls f(...), and returns its results. If f needs more than `bytes` additional bytes
 *                                  for Lua values, it fails with the error "not enough memory"
 *   adopt_orphans()                makes this process the parent of all descendants whose own parent ends
 *   reap_orphans(pid)              reaps the children that have ended. Leaves the child `pid`, which libuv waits for
 *   replace(path, {name, argument...})   runs another program in this process (execve). Returns only if this fails:
 *                                        nil and a message
 *
 * `replace` keeps the process id, the environment, the working directory, stdin, stdout and stderr. It closes all other
 * descriptors, but does not clean up anything else. So stop all nodes before calling it. */
#include <errno.h>
#include <fcntl.h>
#include <lauxlib.h>
#include <limits.h>
#include <lua.h>
#include <stdlib.h>
#include <string.h>
#include <sys/auxv.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>
#include <uv.h>

#include "script/bindings.h"
#include "script/interrupt.h"
#include "script/vm.h"

enum { CLOSE_ON_EXEC = 1 << 2 }; /* CLOSE_RANGE_CLOEXEC; linux/close_range.h does not exist on older systems */

/* Pushes the absolute path of this program. If /proc is not available, uses the path in the auxiliary vector. */
static int path(lua_State *L) {
  char text[PATH_MAX];
  size_t size = sizeof text;
  const char *started_as = (const char *)getauxval(AT_EXECFN);
  if (uv_exepath(text, &size) != 0 && (started_as == NULL || realpath(started_as, text) == NULL))
    return luaL_error(L, "the path of this program cannot be found: %s", strerror(errno));
  lua_pushstring(L, text);
  return 1;
}

static int outlive_terminal(lua_State *L) {
  signals_outlive_terminal(lua_toboolean(L, 1));
  return 0;
}

static int end_on_interrupt(lua_State *L) {
  (void)L;
  interrupt_end_at_once();
  return 0;
}

static int end_within(lua_State *L) {
  lua_Integer ms = luaL_checkinteger(L, 1);
  luaL_argcheck(L, ms > 0 && ms <= UINT32_MAX, 1, "expected a positive number of milliseconds");
  signals_end_within((uint32_t)ms);
  return 0;
}

static int adopt_orphans(lua_State *L) {
  if (prctl(PR_SET_CHILD_SUBREAPER, 1) != 0) return luaL_error(L, "cannot adopt orphans: %s", strerror(errno));
  return 0;
}

static int reap_orphans(lua_State *L) {
  lua_Integer kept = luaL_checkinteger(L, 1);
  for (;;) {
    siginfo_t ended = {0};
    if (waitid(P_ALL, 0, &ended, WEXITED | WNOHANG | WNOWAIT) != 0 || ended.si_pid == 0 || ended.si_pid == kept)
      return 0;
    waitpid(ended.si_pid, NULL, WNOHANG);
  }
}

struct memory_limit {
  lua_Alloc allocate;
  void *context;
  size_t free_bytes;
};

/* Allocates, resizes and frees memory for Lua. For a new block, `block` is NULL. In this case `old_bytes` is not a
 * size: Lua may pass the type of the new object in it. */
static void *allocate_limited(void *context, void *block, size_t old_bytes, size_t bytes) {
  struct memory_limit *limit = context;
  if (block == NULL) old_bytes = 0;
  if (bytes > old_bytes && bytes - old_bytes > limit->free_bytes) return NULL;
  void *result = limit->allocate(limit->context, block, old_bytes, bytes);
  if (result != NULL || bytes == 0) limit->free_bytes = limit->free_bytes + old_bytes - bytes;
  return result;
}

static int limit_memory(lua_State *L) {
  struct memory_limit limit = {.free_bytes = (size_t)luaL_checkinteger(L, 1)};
  limit.allocate = lua_getallocf(L, &limit.context);
  lua_remove(L, 1);
  lua_setallocf(L, allocate_limited, &limit);
  int status = lua_pcall(L, lua_gettop(L) - 1, LUA_MULTRET, 0);
  lua_setallocf(L, limit.allocate, limit.context);
  return status == LUA_OK ? lua_gettop(L) : lua_error(L);
}

/* Sets close-on-exec for descriptors that libraries opened without this flag. Errors are ignored, because older kernels
 * do not have close_range. */
static void close_others_on_exec(void) {
  syscall(SYS_close_range, STDERR_FILENO + 1U, ~0U, CLOSE_ON_EXEC);
}

static char **push_arguments(lua_State *L, int table) {
  lua_Integer count = luaL_len(L, table);
  luaL_argcheck(L, count >= 1, table, "expected the program's name and its arguments");
  char **arguments = lua_newuserdatauv(L, ((size_t)count + 1) * sizeof *arguments, 0);
  luaL_checkstack(L, (int)count, "too many arguments");
  for (lua_Integer i = 0; i < count; i++) {
    lua_geti(L, table, i + 1); /* stays on the stack, so that the pointer remains valid */
    arguments[i] = (char *)luaL_checkstring(L, -1);
  }
  arguments[count] = NULL;
  return arguments;
}

static int replace(lua_State *L) {
  const char *program = luaL_checkstring(L, 1);
  luaL_checktype(L, 2, LUA_TTABLE);
  char **arguments = push_arguments(L, 2);
  close_others_on_exec();
  signals_ignore();
  execv(program, arguments);
  luaL_pushfail(L);
  lua_pushfstring(L, "%s: %s", program, strerror(errno));
  return 2;
}

int luaopen_kvserver_program(lua_State *L) {
  static const luaL_Reg functions[] = {{"path", path},
                                       {"outlive_terminal", outlive_terminal},
                                       {"end_on_interrupt", end_on_interrupt},
                                       {"lua_text", preload_text},
                                       {"end_within", end_within},
                                       {"limit_memory", limit_memory},
                                       {"adopt_orphans", adopt_orphans},
                                       {"reap_orphans", reap_orphans},
                                       {"replace", replace},
                                       {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
