#include "script/vm/luv_bridge.h"

#include <lauxlib.h>
#include <luv/luv.h>
#include <signal.h>
#include <string.h>

/* Maximum time to wait for the handles and requests of luv at exit. A file operation that hangs must not block the
 * exit. */
enum { CLOSE_TIMEOUT_MS = 2000 };

static const char close_function_key; /* registry key of uv.close */
static const char module_key;         /* registry key of the table uv */

/* luv calls this function instead of lua_pcall to run a Lua callback (type luv_CFpcall). */
static int on_callback(lua_State *L, int args_count, int results_count, int flags) {
  (void)flags;
  struct script_vm *vm = script_vm_of(L);
  if (vm->closing || vm->exiting) {
    lua_pop(L, args_count + 1);
    return 0;
  }
  uv_stop(io_loop_uv(vm->loop)); /* ends the turn without waiting, because a task may be ready now */
  int base = lua_gettop(L) - args_count - 1;
  int status = script_enter(L, args_count, results_count);
  if (status == LUA_OK) return lua_gettop(L) - base;
  script_report(vm);
  lua_settop(L, base);
  script_request_exit(vm, 1);
  return -LUA_ERRRUN;
}

static int refuse(lua_State *L) {
  return luaL_error(L, "uv.%s is not available here: %s", lua_tostring(L, lua_upvalueindex(1)),
                    lua_tostring(L, lua_upvalueindex(2)));
}

static const struct {
  const char *name;
  const char *instead;
} withheld[] = {
    {"run", "the loop is already running; wait with task.sleep, handle:join or event:wait (kvserver.task)"},
    {"stop", "the node uses this loop, too; return from the main script or call os.exit"},
    {"loop_close", "the loop is closed automatically when the process ends"},
    {"walk", "the loop also contains the node's handles; keep your own handles in a table"},
    {"new_thread", "threads cannot use the modules of this program; start a task (kvserver.task)"},
    {"new_work", "threads cannot use the modules of this program; start a task (kvserver.task)"},
    {"queue_work", "threads cannot use the modules of this program; start a task (kvserver.task)"},
};

int luv_bridge_open(lua_State *L) {
  struct script_vm *vm = script_vm_of(L);
  if (vm->finalizing) return luaL_error(L, "cannot load luv: the program is ending");
  luv_set_loop(vm->L, io_loop_uv(vm->loop));
  luv_set_callback(vm->L, on_callback);
  luaopen_luv(L);
  for (size_t i = 0; i < sizeof withheld / sizeof withheld[0]; i++) {
    lua_pushstring(L, withheld[i].name);
    lua_pushstring(L, withheld[i].instead);
    lua_pushcclosure(L, refuse, 2);
    lua_setfield(L, -2, withheld[i].name);
  }
  lua_getfield(L, -1, "close");
  lua_rawsetp(L, LUA_REGISTRYINDEX, &close_function_key);
  lua_pushvalue(L, -1);
  lua_rawsetp(L, LUA_REGISTRYINDEX, &module_key);
  return 1;
}

enum luv_kind { LUV_NEITHER, LUV_HANDLE, LUV_REQUEST };

/* Returns the kind of the registry value at the top of the stack. luv keeps every open handle and every request in
 * flight in the registry, under an integer key. The userdata of a handle holds a pointer to the handle; the
 * userdata of a request is the uv_req_t itself. */
static enum luv_kind kind_of(lua_State *L) {
  enum luv_kind kind = LUV_NEITHER;
  if (lua_type(L, -1) != LUA_TUSERDATA || !lua_getmetatable(L, -1)) return kind;
  luaL_getmetatable(L, "uv_req");
  if (lua_rawequal(L, -1, -2)) kind = LUV_REQUEST;
  lua_pop(L, 1);
  if (lua_getfield(L, LUA_REGISTRYINDEX, "uv_handle") == LUA_TTABLE) {
    lua_pushvalue(L, -2);
    lua_rawget(L, -2);
    if (lua_toboolean(L, -1)) kind = LUV_HANDLE;
    lua_pop(L, 1);
  }
  lua_pop(L, 2);
  return kind;
}

static void close_handle(lua_State *L, uv_handle_t *handle) {
  if (uv_is_closing(handle)) return;
  if (handle->type == UV_PROCESS && uv_is_active(handle)) uv_process_kill((uv_process_t *)handle, SIGKILL);
  lua_rawgetp(L, LUA_REGISTRYINDEX, &close_function_key);
  lua_pushvalue(L, -2);
  lua_call(L, 1, 0);
}

/* Closes all handles and cancels all requests. Returns the number of handles and requests that have not ended yet. */
static int close_all(lua_State *L) {
  lua_Integer open_count = 0;
  lua_pushnil(L);
  while (lua_next(L, LUA_REGISTRYINDEX) != 0) {
    enum luv_kind kind = kind_of(L);
    if (kind != LUV_NEITHER) open_count++;
    if (kind == LUV_HANDLE) close_handle(L, *(uv_handle_t **)lua_touserdata(L, -1));
    if (kind == LUV_REQUEST) uv_cancel(lua_touserdata(L, -1));
    lua_pop(L, 1);
  }
  lua_pushinteger(L, open_count);
  return 1;
}

static bool all_closed(struct script_vm *vm) {
  lua_pushcfunction(vm->L, close_all);
  bool closed = lua_pcall(vm->L, 0, 1, 0) == LUA_OK && lua_tointeger(vm->L, -1) == 0;
  lua_pop(vm->L, 1);
  return closed;
}

static bool makes_handles(const char *name) {
  return strncmp(name, "new_", 4) == 0 || strcmp(name, "spawn") == 0 || strcmp(name, "getaddrinfo") == 0 ||
         strcmp(name, "getnameinfo") == 0;
}

/* Disables the functions that create handles, because finalizers run later and could call them. Such handles would
 * never be closed, and their callbacks would run without a VM. */
static int withhold_handles(lua_State *L) {
  if (lua_rawgetp(L, LUA_REGISTRYINDEX, &module_key) != LUA_TTABLE) return 0;
  lua_pushnil(L);
  while (lua_next(L, -2) != 0) {
    lua_pop(L, 1);
    if (lua_type(L, -1) != LUA_TSTRING || !makes_handles(lua_tostring(L, -1))) continue;
    lua_pushvalue(L, -1);
    lua_pushvalue(L, -1);
    lua_pushliteral(L, "the program is ending");
    lua_pushcclosure(L, refuse, 2);
    lua_rawset(L, -4);
  }
  return 0;
}

static void set_true(void *context) {
  *(bool *)context = true;
}

bool luv_bridge_close(struct script_vm *vm) {
  lua_pushcfunction(vm->L, withhold_handles);
  if (lua_pcall(vm->L, 0, 0, 0) != LUA_OK) lua_pop(vm->L, 1);
  bool closed = all_closed(vm);
  if (closed) return true;
  bool late = false;
  struct io_timer *timer = io_timer_create(vm->loop, set_true, &late);
  io_timer_arm(timer, CLOSE_TIMEOUT_MS);
  while (!closed && !late) {
    io_loop_turn(vm->loop, IO_TURN_BLOCK);
    closed = all_closed(vm);
  }
  io_timer_destroy(timer);
  return closed;
}
