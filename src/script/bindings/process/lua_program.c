/* kvserver.program: the program that this process runs.
 *
 *   path() -> the absolute path of this program; works without /proc, too
 *   started_as() -> the path that was given to execve, with its symbolic links; it can be relative
 *   file_kind(text)                -> what a file is if it is not text in UTF-8 (base/file_kind.h); otherwise nil
 *   outlive_terminal(boolean)      sets whether the process keeps running when its terminal closes (interrupt.h)
 *   end_on_interrupt()             lets SIGINT end the process at once, even while a C function blocks the loop
 *   lua_text(module)               -> the text of a Lua module that is part of the program; nil if there is none
 *   end_within(ms [, code])        ends the process with this exit code (default: 0) if it is still running after this
 *                                  time, or after an earlier limit. Returns the remaining time
 *   limit_stop(ms)                 makes SIGINT and SIGTERM begin such a limit (interrupt.h)
 *   leave_memory()                 announces the end of the process (base/ending.h)
 *   limit_memory(bytes, f, ...)    calls f(...), and returns its results. If f needs more than `bytes` additional bytes
 *                                  for Lua values, it fails with the error "not enough memory"
 *   ignores_hangup()               -> whether SIGHUP is ignored, as it is under nohup
 *   supervise({name, argument...}, term_at_ms, grace_ms, kill_at_ms)
 *                                  runs a command under a supervisor (io/supervisor.h). Returns a handle; or nil and a
 *                                  message. The handle has the methods set_limits(term_at_ms, grace_ms, kill_at_ms),
 *                                  signal(number), descriptor(), state() and close(spares_descendants)
 *   descendants(pid)               -> the pids of the descendants of a process, parents first
 *   set_memory_max(bytes)          limits the memory of all Lua values; 0: no limit. A task that needs more fails with
 *                                  the error "not enough memory"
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
#include <sys/syscall.h>
#include <unistd.h>
#include <uv.h>

#include "base/ending.h"
#include "base/file_kind.h"
#include "io/supervisor.h"
#include "script/bindings/bindings.h"
#include "script/bindings/lua_values.h"
#include "script/vm/interrupt.h"
#include "script/vm/vm.h"

enum { CLOSE_ON_EXEC = 1 << 2 }; /* CLOSE_RANGE_CLOEXEC; linux/close_range.h does not exist on older systems */

/* Pushes the absolute path of this program. If /proc is not available, uses the path in the auxiliary vector. */
static int path(lua_State *L) {
  char text[PATH_MAX];
  size_t size = sizeof text;
  const char *given = (const char *)getauxval(AT_EXECFN);
  if (uv_exepath(text, &size) != 0 && (given == NULL || realpath(given, text) == NULL))
    return luaL_error(L, "the path of this program cannot be found: %s", strerror(errno));
  lua_pushstring(L, text);
  return 1;
}

static int started_as(lua_State *L) {
  lua_pushstring(L, (const char *)getauxval(AT_EXECFN));
  return 1;
}

static int file_kind(lua_State *L) {
  size_t len;
  const char *text = luaL_checklstring(L, 1, &len);
  lua_pushstring(L, file_kind_explain(bytes_make(text, len)));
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

static uint32_t check_limit(lua_State *L) {
  lua_Integer ms = luaL_checkinteger(L, 1);
  luaL_argcheck(L, ms > 0 && ms <= UINT32_MAX, 1, "expected a positive number of milliseconds");
  return (uint32_t)ms;
}

static int end_within(lua_State *L) {
  lua_Integer code = luaL_optinteger(L, 2, 0);
  luaL_argcheck(L, code >= 0 && code <= UINT8_MAX, 2, "expected an exit code");
  lua_pushinteger(L, signals_end_within(check_limit(L), (int)code));
  return 1;
}

static int limit_stop(lua_State *L) {
  signals_limit_stop(check_limit(L));
  return 0;
}

static int leave_memory(lua_State *L) {
  (void)L;
  ending_begin();
  return 0;
}

static int ignores_hangup(lua_State *L) {
  lua_pushboolean(L, signals_ignore_hangup());
  return 1;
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

/* The allocator of --script-memory-bytes. A process has only one VM. */
static struct memory_max {
  lua_Alloc allocate; /* the original allocator; NULL: this one is not installed */
  void *context;
  const struct script_vm *vm;
  size_t bytes;
  size_t bytes_max;
} memory_max;

/* Refuses memory only to a task, and not while a task runs the loop itself. The callbacks of the loop and the scheduler
 * also create Lua values, but they could not handle the error. */
static void *allocate_below_max(void *context, void *block, size_t old_bytes, size_t bytes) {
  struct memory_max *max = context;
  if (block == NULL) old_bytes = 0;
  bool can_fail = max->bytes_max > 0 && max->vm->current != NULL && max->vm->running == max->vm->L;
  if (can_fail && bytes > old_bytes && max->bytes + (bytes - old_bytes) > max->bytes_max) return NULL;
  void *result = max->allocate(max->context, block, old_bytes, bytes);
  if (result != NULL || bytes == 0) max->bytes = max->bytes + bytes - old_bytes;
  return result;
}

static int set_memory_max(lua_State *L) {
  lua_Integer bytes_max = luaL_checkinteger(L, 1);
  luaL_argcheck(L, bytes_max >= 0, 1, "expected 0 or more");
  if (memory_max.allocate == NULL) {
    memory_max.allocate = lua_getallocf(L, &memory_max.context);
    memory_max.vm = script_vm_of(L);
    memory_max.bytes = (size_t)lua_gc(L, LUA_GCCOUNT) * 1024 + (size_t)lua_gc(L, LUA_GCCOUNTB);
    lua_setallocf(L, allocate_below_max, &memory_max);
  }
  memory_max.bytes_max = (size_t)bytes_max;
  return 0;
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
  if (signals_asked_to_stop()) exit(EXIT_SUCCESS); /* the signal has arrived after the last turn of the loop */
  close_others_on_exec();
  signals_ignore();
  execv(program, arguments);
  luaL_pushfail(L);
  lua_pushfstring(L, "%s: %s", program, strerror(errno));
  return 2;
}

/* ---- supervised commands ---- */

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
  char **arguments = push_arguments(L, 1);
  luaL_checkstack(L, LUA_MINSTACK, "too many arguments");
  struct supervisor **handle = lua_newuserdatauv(L, sizeof *handle, 0);
  *handle = NULL;
  if (luaL_newmetatable(L, supervisor_type)) {
    luaL_setfuncs(L, methods, 0);
    lua_pushvalue(L, -1);
    lua_setfield(L, -2, "__index");
  }
  lua_setmetatable(L, -2);
  struct error err;
  if (supervisor_open(arguments, &limits, handle, &err) == STATUS_OK) return 1;
  luaL_pushfail(L);
  lua_pushstring(L, err.text);
  return 2;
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

int luaopen_kvserver_program(lua_State *L) {
  static const luaL_Reg functions[] = {{"path", path},
                                       {"started_as", started_as},
                                       {"file_kind", file_kind},
                                       {"outlive_terminal", outlive_terminal},
                                       {"end_on_interrupt", end_on_interrupt},
                                       {"lua_text", preload_text},
                                       {"end_within", end_within},
                                       {"limit_stop", limit_stop},
                                       {"leave_memory", leave_memory},
                                       {"limit_memory", limit_memory},
                                       {"ignores_hangup", ignores_hangup},
                                       {"supervise", supervise},
                                       {"descendants", descendants},
                                       {"set_memory_max", set_memory_max},
                                       {"replace", replace},
                                       {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
