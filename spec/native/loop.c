/* native.loop: a separate event loop for a spec, with worker threads (src/io/loop.h, src/io/workers.h).
 *
 *   local loop = require("native.loop").create()
 *   local hook = loop:hook(function() ... end)      runs the function at the end of each turn; hook:remove()
 *   hook:make_due()                                 sets io_hook.is_due
 *   local timer = loop:timer(function() ... end)    timer:arm(ms)  timer:disarm()
 *   local workers = loop:thread()                   one thread; or loop:pool()
 *   workers:run(ms, function() ... end)             runs a job that takes `ms`, then calls the function on the loop
 *   workers:run(ms, function() ... end, true)       such a job first waits for workers:release() or workers:close()
 *   workers:started()                               -> the number of jobs that have begun
 *   workers:ran()                                   -> the number of finished jobs
 *   workers:close()
 *   loop:wake()   loop:now_ms()   loop:in_turn()
 *   loop:turn(block)                                -> false if the loop has nothing to wait for
 *   loop:blocked()                                  -> whether the last turn was allowed to wait for an event
 *   loop:close()                                    remove all hooks and timers first
 *
 * An error in a callback must not unwind the C frames of the loop. So the error is printed, and the process ends. */
#include <lauxlib.h>
#include <lua.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#include "base/check.h"
#include "binding.h"
#include "io/backend.h"
#include "io/loop.h"
#include "io/workers.h"

int luaopen_native_loop(lua_State *L);

static const char loop_type[] = "native.loop.loop";
static const char hook_type[] = "native.loop.hook";
static const char timer_type[] = "native.loop.timer";
static const char workers_type[] = "native.loop.workers";

struct probe {
  struct io_backend backend; /* first member; a copy of `real` whose `poll` sets `has_blocked` */
  const struct io_backend *real;
  struct io_loop *loop; /* NULL when closed */
  bool has_blocked;
};

/* A reference to a Lua function that C calls. */
struct function {
  lua_State *L;
  int reference;
};

struct hook {
  struct io_hook hook; /* first member */
  struct function function;
};

struct workers {
  atomic_int started;
  atomic_bool is_released;
  struct io_thread *thread; /* the single worker thread; NULL if `pool` is used, and after close */
  struct io_pool *pool;     /* the thread pool; NULL if `thread` is used, and after close */
  atomic_int ran;
};

struct job {
  struct io_job job; /* first member */
  struct workers *workers;
  long ms;
  bool is_held;
  struct function function;
};

struct timer {
  struct io_timer *timer; /* NULL when removed */
  struct function function;
};

static struct io_loop *check_loop(lua_State *L) {
  struct probe *probe = luaL_checkudata(L, 1, loop_type);
  luaL_argcheck(L, probe->loop != NULL, 1, "the loop is closed");
  return probe->loop;
}

static struct function take_function(lua_State *L, int index) {
  luaL_checktype(L, index, LUA_TFUNCTION);
  lua_pushvalue(L, index);
  lua_rawgeti(L, LUA_REGISTRYINDEX, LUA_RIDX_MAINTHREAD);
  lua_State *main_state = lua_tothread(L, -1);
  lua_pop(L, 1);
  return (struct function){main_state, luaL_ref(L, LUA_REGISTRYINDEX)};
}

static void call(const struct function *function) {
  lua_rawgeti(function->L, LUA_REGISTRYINDEX, function->reference);
  if (lua_pcall(function->L, 0, 0, 0) == LUA_OK) return;
  fprintf(stderr, "native.loop: %s\n", lua_tostring(function->L, -1));
  CHECK(false);
}

/* ---- hooks ---- */

static void run_hook(struct io_hook *hook) {
  call(&((struct hook *)hook)->function);
}

static int loop_hook(lua_State *L) {
  struct io_loop *loop = check_loop(L);
  struct function function = take_function(L, 2);
  struct hook *hook = lua_newuserdatauv(L, sizeof *hook, 0);
  hook->hook.run = run_hook;
  hook->hook.name = "probe";
  hook->function = function;
  luaL_setmetatable(L, hook_type);
  io_hook_add(loop, &hook->hook);
  return 1;
}

static int hook_make_due(lua_State *L) {
  struct hook *hook = luaL_checkudata(L, 1, hook_type);
  hook->hook.is_due = true;
  return 0;
}

static int hook_remove(lua_State *L) {
  struct hook *hook = luaL_checkudata(L, 1, hook_type);
  io_hook_remove(&hook->hook);
  return 0;
}

/* ---- timers ---- */

static void on_timer(void *context) {
  call(&((struct timer *)context)->function);
}

static int loop_timer(lua_State *L) {
  struct io_loop *loop = check_loop(L);
  struct function function = take_function(L, 2);
  struct timer *timer = lua_newuserdatauv(L, sizeof *timer, 0);
  timer->function = function;
  timer->timer = io_timer_create(loop, on_timer, timer);
  luaL_setmetatable(L, timer_type);
  return 1;
}

static int timer_arm(lua_State *L) {
  struct timer *timer = luaL_checkudata(L, 1, timer_type);
  io_timer_arm(timer->timer, (uint64_t)luaL_checkinteger(L, 2));
  return 0;
}

static int timer_disarm(lua_State *L) {
  struct timer *timer = luaL_checkudata(L, 1, timer_type);
  io_timer_disarm(timer->timer);
  return 0;
}

static int timer_remove(lua_State *L) {
  struct timer *timer = luaL_checkudata(L, 1, timer_type);
  if (timer->timer != NULL) io_timer_destroy(timer->timer);
  timer->timer = NULL;
  return 0;
}

/* ---- workers ---- */

static void run_job(void *subject) {
  struct job *job = subject;
  struct timespec pause = {job->ms / 1000, job->ms % 1000 * 1000000};
  atomic_fetch_add(&job->workers->started, 1);
  while (job->is_held && !atomic_load(&job->workers->is_released))
    nanosleep(&(struct timespec){0, 1000000}, NULL);
  nanosleep(&pause, NULL);
  atomic_fetch_add(&job->workers->ran, 1);
}

static void run_thread_job(struct io_job *job) {
  run_job(job);
}

static void on_thread_done(struct io_job *job) {
  call(&((struct job *)job)->function);
}

static void on_pool_done(void *owner, void *subject) {
  CHECK(owner == ((struct job *)subject)->workers);
  call(&((struct job *)subject)->function);
}

static struct workers *new_workers(lua_State *L) {
  struct workers *workers = lua_newuserdatauv(L, sizeof *workers, 1);
  *workers = (struct workers){.thread = NULL};
  luaL_setmetatable(L, workers_type);
  lua_newtable(L); /* the table that stores the jobs of these workers */
  lua_setiuservalue(L, -2, 1);
  return workers;
}

static int loop_thread(lua_State *L) {
  struct io_loop *loop = check_loop(L);
  new_workers(L)->thread = io_thread_create(loop);
  return 1;
}

static int loop_pool(lua_State *L) {
  struct io_loop *loop = check_loop(L);
  new_workers(L)->pool = io_pool_create(loop);
  return 1;
}

static int workers_run(lua_State *L) {
  struct workers *workers = luaL_checkudata(L, 1, workers_type);
  long ms = (long)luaL_checkinteger(L, 2);
  bool is_held = lua_toboolean(L, 4);
  struct function function = take_function(L, 3);
  lua_getiuservalue(L, 1, 1);
  struct job *job = lua_newuserdatauv(L, sizeof *job, 0);
  luaL_ref(L, -2);
  *job = (struct job){.job = {.work = run_thread_job, .done = on_thread_done}, workers, ms, is_held, function};
  if (workers->thread != NULL)
    io_thread_run(workers->thread, &job->job);
  else
    io_pool_run(workers->pool, run_job, on_pool_done, workers, job);
  return 0;
}

static int workers_ran(lua_State *L) {
  struct workers *workers = luaL_checkudata(L, 1, workers_type);
  lua_pushinteger(L, atomic_load(&workers->ran));
  return 1;
}

static int workers_started(lua_State *L) {
  struct workers *workers = luaL_checkudata(L, 1, workers_type);
  lua_pushinteger(L, atomic_load(&workers->started));
  return 1;
}

static int workers_release(lua_State *L) {
  struct workers *workers = luaL_checkudata(L, 1, workers_type);
  atomic_store(&workers->is_released, true);
  return 0;
}

static int workers_close(lua_State *L) {
  struct workers *workers = luaL_checkudata(L, 1, workers_type);
  atomic_store(&workers->is_released, true);
  if (workers->thread != NULL) io_thread_destroy(workers->thread);
  if (workers->pool != NULL) io_pool_destroy(workers->pool);
  workers->thread = NULL;
  workers->pool = NULL;
  return 0;
}

/* ---- the loop ---- */

static int loop_turn(lua_State *L) {
  lua_pushboolean(L, io_loop_turn(check_loop(L), lua_toboolean(L, 2) ? IO_TURN_BLOCK : IO_TURN_NOWAIT));
  return 1;
}

static uint64_t poll_events(struct io_loop *loop, bool wait) {
  struct probe *probe = (struct probe *)loop->backend;
  probe->has_blocked = wait;
  return probe->real->poll(loop, wait);
}

static int loop_blocked(lua_State *L) {
  const struct probe *probe = luaL_checkudata(L, 1, loop_type);
  lua_pushboolean(L, probe->has_blocked);
  return 1;
}

static int loop_wake(lua_State *L) {
  io_loop_wake(check_loop(L));
  return 0;
}

static int loop_now_ms(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)io_loop_now_ms(check_loop(L)));
  return 1;
}

static int loop_in_turn(lua_State *L) {
  lua_pushboolean(L, io_loop_in_turn(check_loop(L)));
  return 1;
}

static int loop_close(lua_State *L) {
  struct probe *probe = luaL_checkudata(L, 1, loop_type);
  if (probe->loop != NULL) io_loop_destroy(probe->loop);
  probe->loop = NULL;
  return 0;
}

static int create(lua_State *L) {
  struct probe *probe = lua_newuserdatauv(L, sizeof *probe, 0);
  luaL_setmetatable(L, loop_type);
  struct io_loop *loop = io_loop_create();
  *probe = (struct probe){.backend = *loop->backend, .real = loop->backend, .loop = loop};
  probe->backend.poll = poll_events;
  loop->backend = &probe->backend;
  return 1;
}

int luaopen_native_loop(lua_State *L) {
  static const luaL_Reg loop_methods[] = {{"hook", loop_hook},     {"timer", loop_timer},   {"thread", loop_thread},
                                          {"pool", loop_pool},     {"turn", loop_turn},     {"blocked", loop_blocked},
                                          {"wake", loop_wake},     {"now_ms", loop_now_ms}, {"in_turn", loop_in_turn},
                                          {"__close", loop_close}, {"close", loop_close},   {NULL, NULL}};
  static const luaL_Reg hook_methods[] = {
      {"make_due", hook_make_due}, {"remove", hook_remove}, {"__close", hook_remove}, {NULL, NULL}};
  static const luaL_Reg timer_methods[] = {
      {"arm", timer_arm}, {"disarm", timer_disarm}, {"remove", timer_remove}, {"__close", timer_remove}, {NULL, NULL}};
  static const luaL_Reg workers_methods[] = {{"run", workers_run},
                                             {"ran", workers_ran},
                                             {"started", workers_started},
                                             {"release", workers_release},
                                             {"close", workers_close},
                                             {"__close", workers_close},
                                             {NULL, NULL}};
  static const luaL_Reg functions[] = {{"create", create}, {NULL, NULL}};
  lua_register_type(L, workers_type, workers_methods);
  lua_register_type(L, loop_type, loop_methods);
  lua_register_type(L, hook_type, hook_methods);
  lua_register_type(L, timer_type, timer_methods);
  luaL_newlib(L, functions);
  return 1;
}
