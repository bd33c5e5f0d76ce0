/* kvserver.loop: the functions on which lua/kvserver/task.lua is built.
 *
 *   spawn(f, ...) -> task handle (join, cancel, status)
 *   sleep(ms), yield(), now_ms()
 *   resume(co, ...)                  a faster coroutine.resume, for the tasks of a simulation (task_resume_unhooked)
 *   waker([timeout_ms]) -> waker     waker:await() waits until waker:wake() is called, and returns true; or returns
 *                                    false after the timeout
 *   hold(handle, is_held)            freezes a task, or lets it continue (task_hold)
 *   current()                        the coroutine of the running task
 *   has_ready()                      whether another task of the event loop can run
 *   real_yield()                     a yield that no host replaces
 *   list_failures(list)              collects the errors that nobody has joined (task_list_failures)
 *   wait_interrupt()                 waits for SIGINT, which then does not end the program
 *
 * In a simulation, a host can replace spawn, sleep, yield, now_ms and waker (script_call_hosted). */
#include "script/bindings/bindings.h"

#include "script/vm/task.h"

#include <lauxlib.h>

static const char *const waker_name = "kvserver.waker";

enum { TIMEOUT_MS_MAX = 1000000000 }; /* eleven days */

/* A wait that ends when Lua calls wake() or when its timeout expires. */
struct waker {
  struct io_timer *timer;         /* timer for the timeout; NULL if there is no timeout, or after closing */
  struct script_pending *pending; /* the operation that await() waits for, or NULL */
  bool woken;
  bool timed_out;
};

static int push_woken(lua_State *L, void *data) {
  const struct waker *waker = data;
  lua_pushboolean(L, waker->woken);
  return 1;
}

/* Wakes the task that is in waker:await(), if there is one. The waker is on the stack of this task, so it still exists
 * when push_woken runs. */
static void end_wait(struct waker *waker) {
  struct script_pending *pending = waker->pending;
  if (pending == NULL) return;
  waker->pending = NULL;
  script_pending_complete(pending, push_woken, waker, NULL);
}

static void on_timeout(void *context) {
  struct waker *waker = context;
  waker->timed_out = true;
  end_wait(waker);
}

static struct waker *check_waker(lua_State *L) {
  return luaL_checkudata(L, 1, waker_name);
}

static int waker_wake(lua_State *L) {
  struct waker *waker = check_waker(L);
  waker->woken = true;
  end_wait(waker);
  return 0;
}

static int waker_await(lua_State *L) {
  struct waker *waker = check_waker(L);
  lua_settop(L, 1);
  if (waker->pending != NULL) return luaL_error(L, "another task already waits for this waker");
  if (waker->woken || waker->timed_out) return push_woken(L, waker);
  script_check_wait(L);
  struct script_pending *pending = script_pending_push(L);
  waker->pending = pending;
  return script_await(L, pending);
}

static int waker_close(lua_State *L) {
  struct waker *waker = check_waker(L);
  struct io_timer *timer = waker->timer;
  waker->timer = NULL;
  if (timer != NULL) io_timer_destroy(timer);
  struct script_pending *pending = waker->pending;
  waker->pending = NULL;
  if (pending != NULL) script_pending_drop(pending);
  return 0;
}

static uint64_t check_ms(lua_State *L, int index) {
  lua_Number ms = luaL_checknumber(L, index);
  luaL_argcheck(L, ms >= 0 && ms <= TIMEOUT_MS_MAX, index, "expected a number of milliseconds from 0 to 1e9");
  uint64_t whole = (uint64_t)ms;
  return (lua_Number)whole < ms ? whole + 1 : whole; /* rounded up, so that a timer is never early */
}

static struct waker *push_waker(lua_State *L) {
  struct waker *waker = lua_newuserdatauv(L, sizeof *waker, 0);
  *waker = (struct waker){0};
  luaL_setmetatable(L, waker_name);
  return waker;
}

static void arm(lua_State *L, struct waker *waker, uint64_t timeout_ms) {
  waker->timer = io_timer_create(script_loop(L), on_timeout, waker);
  io_timer_arm(waker->timer, timeout_ms);
}

static int real_waker(lua_State *L) {
  bool timed = !lua_isnoneornil(L, 1);
  uint64_t timeout_ms = timed ? check_ms(L, 1) : 0;
  struct waker *waker = push_waker(L);
  if (timed) arm(L, waker, timeout_ms);
  return 1;
}

static int loop_waker(lua_State *L) {
  if (!lua_isnoneornil(L, 1)) check_ms(L, 1);
  return script_call_hosted(L, "waker", real_waker);
}

static int after_sleep(lua_State *L, int status, lua_KContext context) {
  (void)L;
  (void)status;
  (void)context;
  return 0;
}

static int real_sleep(lua_State *L) {
  uint64_t ms = check_ms(L, 1);
  lua_settop(L, 0);
  struct waker *waker = push_waker(L);
  lua_toclose(L, 1); /* closes the timer at once, also after an error or a cancellation */
  arm(L, waker, ms);
  lua_pushcfunction(L, waker_await);
  lua_pushvalue(L, 1);
  lua_callk(L, 1, 0, 0, after_sleep);
  return after_sleep(L, LUA_OK, 0);
}

static int loop_sleep(lua_State *L) {
  check_ms(L, 1);
  return script_call_hosted(L, "sleep", real_sleep);
}

static int loop_yield(lua_State *L) {
  return script_call_hosted(L, "yield", task_yield);
}

static int loop_has_ready(lua_State *L) {
  lua_pushboolean(L, !list_empty(&script_vm_of(L)->ready));
  return 1;
}

static int real_spawn(lua_State *L) {
  task_spawn(L, lua_gettop(L) - 1);
  return 1;
}

static int loop_spawn(lua_State *L) {
  luaL_checktype(L, 1, LUA_TFUNCTION);
  return script_call_hosted(L, "spawn", real_spawn);
}

static int loop_wait_interrupt(lua_State *L) {
  struct script_vm *vm = script_vm_of(L);
  if (vm->interrupt_awaited != NULL) return luaL_error(L, "another task already waits for SIGINT");
  script_check_wait(L);
  vm->interrupt_awaited = script_pending_push(L);
  return script_await(L, vm->interrupt_awaited);
}

static int real_now_ms(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)io_loop_now_ms(script_vm_of(L)->loop));
  return 1;
}

static int loop_now_ms(lua_State *L) {
  return script_call_hosted(L, "now_ms", real_now_ms);
}

static void create_waker_metatable(lua_State *L) {
  static const luaL_Reg methods[] = {{"wake", waker_wake}, {"await", waker_await}, {NULL, NULL}};
  static const luaL_Reg meta[] = {{"__gc", waker_close}, {"__close", waker_close}, {NULL, NULL}};
  luaL_newmetatable(L, waker_name);
  luaL_setfuncs(L, meta, 0);
  luaL_newlib(L, methods);
  lua_setfield(L, -2, "__index");
  lua_pop(L, 1);
}

int luaopen_kvserver_loop(lua_State *L) {
  static const luaL_Reg functions[] = {{"spawn", loop_spawn},
                                       {"sleep", loop_sleep},
                                       {"yield", loop_yield},
                                       {"hold", task_hold},
                                       {"current", task_push_current},
                                       {"has_ready", loop_has_ready},
                                       {"real_yield", task_yield},
                                       {"now_ms", loop_now_ms},
                                       {"waker", loop_waker},
                                       {"wait_interrupt", loop_wait_interrupt},
                                       {"list_failures", task_list_failures},
                                       {"resume", task_resume_unhooked},
                                       {NULL, NULL}};
  create_waker_metatable(L);
  luaL_newlib(L, functions);
  return 1;
}
