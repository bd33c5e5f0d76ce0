/* native.clock: virtual time for the event loop of the spec process, with real sockets, disks and threads. Specs use it
 * through spec/support/virtual_time.lua.
 *
 *   start()   stop()   now_ns()
 *   advance(ms)   moves the clock, as if the calling code took this long
 *   hold(count)   adds to the number of jobs that luv runs on worker threads; this module cannot see them
 *   show_log()    prints the whole log from now on, and not only the errors
 *
 * The clock stands still while code runs, while a job of a worker thread runs, and while the process is stopped. So
 * neither a slow build nor a stall of the machine can make a timeout expire. When the loop has nothing to do, the clock
 * jumps to the next timer. There are two exceptions:
 *   - While the loop waits for something with a clock of its own (a child process, or a TCP timer of the kernel), the
 *     clock follows real time in small steps.
 *   - A loop that is never idle would never reach its timers. So a long series of turns also moves the clock.
 *
 * The random numbers of the machine, and therefore the election timeouts, come from a fixed seed. */
#include "base/check.h"
#include "base/log.h"
#include "base/machine.h"
#include "io/backend.h"
#include "script/vm/task.h"

#include <lauxlib.h>
#include <linux/sockios.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>
#include <uv.h>

#include "base/time_units.h"

int luaopen_native_clock(lua_State *L);

enum {
  SPEED = 20,         /* a jump takes this many times less real time than it skips */
  STEP_MS = 10,       /* the longest step while the clock follows real time; a stall counts as one step */
  FREE_TURNS = 256,   /* this many turns in a row take no time */
  TURNS_PER_MS = 16,  /* after FREE_TURNS */
  NEVER_MS = 86400000 /* longer than any spec */
};

struct deadline {
  struct list link;
  struct io_timer *timer;
  uint64_t at_ms;
};

/* A job of a pool, or a marker that follows a job in the queue of a thread. */
struct job {
  struct io_job marker; /* first member */
  struct list link;
  const void *workers; /* the io_thread or io_pool */
  void (*work)(void *subject);
  void (*done)(void *owner, void *subject);
  void *subject;
};

static struct {
  const struct io_backend *real;
  struct io_backend backend;
  bool shows_log;
  struct list deadlines;   /* struct deadline, earliest first */
  struct list jobs;        /* struct job: jobs whose `done` has not run yet */
  lua_Integer luv_jobs;    /* see hold() */
  struct io_timer *keeper; /* a real timer that keeps libuv polling; NULL: the clock is not running */
  int echo;                /* a UDP socket that is connected to itself */
  uint64_t now_ns;
  uint64_t wall_offset_ms;
  uint64_t busy_turns; /* the number of turns since the loop was idle */
  uint64_t random;
} state;

/* ---- the machine ---- */

static uint64_t clock_ns(struct machine *machine) {
  (void)machine;
  return state.now_ns;
}

static uint64_t wall_ms(struct machine *machine) {
  return clock_ns(machine) / NS_PER_MS + state.wall_offset_ms;
}

static uint64_t next_random(struct machine *machine) { /* SplitMix64 */
  (void)machine;
  uint64_t z = state.random += 0x9e3779b97f4a7c15U;
  z = (z ^ (z >> 30)) * 0xbf58476d1ce4e5b9U;
  z = (z ^ (z >> 27)) * 0x94d049bb133111ebU;
  return z ^ (z >> 31);
}

static void log_line(struct machine *machine, struct bytes line) {
  static const char level[] = "level=error";
  (void)machine;
  if (state.shows_log || memmem(line.data, line.len, level, sizeof level - 1) != NULL)
    log_say(LOG_LEVEL_INFO, bytes_make(line.data, line.len - 1));
}

static struct machine virtual_machine = {
    .clock_ns = clock_ns, .wall_ms = wall_ms, .random = next_random, .log = log_line};

/* ---- timers ---- */

static uint64_t now_ms(const struct io_loop *loop) {
  return state.keeper != NULL ? state.now_ns / NS_PER_MS : state.real->now_ms(loop);
}

static void timer_stop(struct io_timer *timer) {
  state.real->timer_stop(timer);
  for (struct list *item = state.deadlines.next; item != &state.deadlines; item = item->next) {
    if (((struct deadline *)item)->timer != timer) continue;
    list_remove(item);
    free(item);
    return;
  }
}

static void timer_start(struct io_timer *timer, uint64_t delay_ms) {
  if (state.keeper == NULL) {
    state.real->timer_start(timer, delay_ms);
    return;
  }
  timer_stop(timer);
  uint64_t start_ms = now_ms(timer->loop);
  struct deadline *deadline = xmalloc(sizeof *deadline);
  *deadline =
      (struct deadline){.timer = timer, .at_ms = delay_ms > UINT64_MAX - start_ms ? UINT64_MAX : start_ms + delay_ms};
  struct list *later = state.deadlines.next;
  while (later != &state.deadlines && ((struct deadline *)later)->at_ms <= deadline->at_ms)
    later = later->next;
  list_push_back(later, &deadline->link);
}

static void timer_destroy(struct io_timer *timer) {
  timer_stop(timer);
  state.real->timer_destroy(timer);
}

/* Returns the time until the next timer is due, at most NEVER_MS. */
static uint64_t next_timer_ns(void) {
  uint64_t at_ms = state.now_ns / NS_PER_MS + NEVER_MS;
  const struct deadline *first = (struct deadline *)state.deadlines.next;
  if (!list_empty(&state.deadlines) && first->at_ms < at_ms) at_ms = first->at_ms;
  return at_ms * NS_PER_MS > state.now_ns ? at_ms * NS_PER_MS - state.now_ns : 0;
}

/* ---- jobs ---- */

static struct job *add_job(struct job fields) {
  struct job *job = xmalloc(sizeof *job);
  *job = fields;
  list_push_back(&state.jobs, &job->link);
  return job;
}

static void remove_job(struct job *job) {
  list_remove(&job->link);
  free(job);
}

static void remove_jobs_of(const void *workers) {
  for (struct list *item = state.jobs.next, *next; item != &state.jobs; item = next) {
    struct job *job = CONTAINER_OF(item, struct job, link);
    next = item->next;
    if (job->workers == workers) remove_job(job);
  }
}

static void do_nothing(struct io_job *marker) {
  (void)marker;
}

static void on_marker_done(struct io_job *marker) {
  remove_job((struct job *)marker);
}

static void thread_run(struct io_thread *thread, struct io_job *job) {
  struct job *after = add_job((struct job){.marker = {.work = do_nothing, .done = on_marker_done}, .workers = thread});
  state.real->thread_run(thread, job);
  state.real->thread_run(thread, &after->marker);
}

static void thread_destroy(struct io_thread *thread) {
  state.real->thread_destroy(thread);
  remove_jobs_of(thread);
}

static void run_pool_job(void *subject) {
  struct job *job = subject;
  job->work(job->subject);
}

static void on_pool_job_done(void *owner, void *subject) {
  struct job job = *(struct job *)subject;
  remove_job(subject);
  job.done(owner, job.subject);
}

static void pool_run(struct io_pool *pool, void (*work)(void *subject), void (*done)(void *owner, void *subject),
                     void *owner, void *subject) {
  struct job *job = add_job((struct job){.workers = pool, .work = work, .done = done, .subject = subject});
  state.real->pool_run(pool, run_pool_job, on_pool_job_done, owner, job);
}

static void pool_destroy(struct io_pool *pool) {
  state.real->pool_destroy(pool);
  remove_jobs_of(pool);
}

/* ---- waiting ---- */

static void find_other_clock(uv_handle_t *handle, void *context) {
  bool *found = context;
  if (*found || uv_is_closing(handle)) return;
  if (handle->type == UV_PROCESS) *found = uv_is_active(handle) != 0;
  struct tcp_info info = {0};
  socklen_t size = sizeof info;
  uv_os_fd_t fd;
  int unsent = 0;
  if (uv_fileno(handle, &fd) != 0 || getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &size) != 0) return;
  *found = info.tcpi_state == TCP_SYN_SENT || (ioctl(fd, SIOCOUTQNSD, &unsent) == 0 && unsent > 0);
}

static bool has_event_within(uv_loop_t *uv, uint64_t ns) {
  struct pollfd events = {.fd = uv_backend_fd(uv), .events = POLLIN};
  struct timespec timeout = {.tv_sec = (time_t)(ns / NS_PER_SECOND), .tv_nsec = (long)(ns % NS_PER_SECOND)};
  return ppoll(&events, 1, &timeout, NULL) != 0;
}

/* A busy kernel can deliver loopback packets late, but it keeps their order. So when a new packet has arrived, the
 * earlier ones have arrived, too. */
static void flush_loopback(void) {
  char byte = 0;
  CHECK(send(state.echo, &byte, 1, 0) == 1);
  while (recv(state.echo, &byte, 1, 0) != 1)
    CHECK(errno == EINTR);
}

/* Returns when libuv has work to do, or when the clock has moved. */
static void pass_time(uv_loop_t *uv) {
  uint64_t jump_ns = next_timer_ns();
  if (uv_backend_timeout(uv) == 0 || has_event_within(uv, 0)) return;
  flush_loopback();
  bool follows_real_time = false;
  uv_walk(uv, find_other_clock, &follows_real_time);
  if (follows_real_time) {
    uint64_t step_ns = jump_ns < (uint64_t)STEP_MS * NS_PER_MS ? jump_ns : (uint64_t)STEP_MS * NS_PER_MS;
    uint64_t start_ns = uv_hrtime();
    (void)has_event_within(uv, step_ns);
    uint64_t waited_ns = uv_hrtime() - start_ns;
    state.now_ns += waited_ns < step_ns ? waited_ns : step_ns;
  } else {
    if (has_event_within(uv, jump_ns / SPEED)) return;
    state.now_ns += jump_ns;
  }
  state.busy_turns = 0;
}

static uint64_t poll_events(struct io_loop *loop, bool wait) {
  if (state.keeper == NULL) return state.real->poll(loop, wait);
  uint64_t start_ns = state.now_ns;
  bool has_jobs = !list_empty(&state.jobs) || state.luv_jobs > 0;
  /* How often the loop spins beside a job depends on the speed of the machine, so such turns do not count. */
  if ((wait || !has_jobs) && ++state.busy_turns > FREE_TURNS && state.busy_turns % TURNS_PER_MS == 0)
    state.now_ns += NS_PER_MS;
  bool may_wait = wait && next_timer_ns() > 0;
  if (may_wait && !has_jobs) pass_time(io_loop_uv(loop));
  (void)state.real->poll(loop, may_wait && has_jobs);
  if (next_timer_ns() == 0) (void)state.real->poll(loop, false); /* reads the bytes that arrived before the deadline */
  while (next_timer_ns() == 0) {
    struct deadline *due = (struct deadline *)list_pop_front(&state.deadlines);
    list_push_back(&loop->expired, &due->timer->expired);
    free(due);
  }
  return state.now_ns - start_ns;
}

/* ---- Lua ---- */

static void on_never(void *context) {
  (void)context;
}

static int clock_start(lua_State *L) {
  struct io_loop *loop = script_loop(L);
  CHECK(state.keeper == NULL);
  struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
  socklen_t size = sizeof address;
  state.echo = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
  CHECK(state.echo >= 0);
  CHECK(bind(state.echo, (struct sockaddr *)&address, size) == 0);
  CHECK(getsockname(state.echo, (struct sockaddr *)&address, &size) == 0);
  CHECK(connect(state.echo, (struct sockaddr *)&address, size) == 0);
  uint64_t start_ms = now_ms(loop);
  state.now_ns = start_ms * NS_PER_MS;
  state.wall_offset_ms = machine_wall_ms() - start_ms;
  state.busy_turns = 0;
  state.keeper = io_timer_create(loop, on_never, NULL);
  state.real->timer_start(state.keeper, NEVER_MS);
  machine_use(&virtual_machine);
  return 0;
}

/* Returns to real time, which can be earlier than the virtual time. Timers keep their remaining time. */
static int clock_stop(lua_State *L) {
  (void)L;
  if (state.keeper == NULL) return 0;
  uint64_t end_ms = state.now_ns / NS_PER_MS;
  struct deadline *left;
  while ((left = (struct deadline *)list_pop_front(&state.deadlines)) != NULL) {
    state.real->timer_start(left->timer, left->at_ms > end_ms ? left->at_ms - end_ms : 0);
    free(left);
  }
  io_timer_destroy(state.keeper);
  state.keeper = NULL;
  CHECK(close(state.echo) == 0);
  machine_use(NULL);
  return 0;
}

static int clock_now_ns(lua_State *L) {
  lua_pushinteger(L, (lua_Integer)state.now_ns);
  return 1;
}

static int clock_advance(lua_State *L) {
  state.now_ns += (uint64_t)luaL_checkinteger(L, 1) * NS_PER_MS;
  return 0;
}

static int clock_hold(lua_State *L) {
  state.luv_jobs += luaL_checkinteger(L, 1);
  return 0;
}

static int clock_show_log(lua_State *L) {
  (void)L;
  state.shows_log = true;
  return 0;
}

/* The loop keeps the changed back end until the process ends, so the Makefile links native.so with `nodelete`. */
int luaopen_native_clock(lua_State *L) {
  static const luaL_Reg functions[] = {
      {"start", clock_start},   {"stop", clock_stop},         {"advance", clock_advance}, {"hold", clock_hold},
      {"now_ns", clock_now_ns}, {"show_log", clock_show_log}, {"__gc", clock_stop},       {NULL, NULL}};
  struct io_loop *loop = script_loop(L);
  if (state.real == NULL) {
    list_init(&state.deadlines);
    list_init(&state.jobs);
    state.real = loop->backend;
    state.backend = *loop->backend;
    state.backend.now_ms = now_ms;
    state.backend.poll = poll_events;
    state.backend.timer_start = timer_start;
    state.backend.timer_stop = timer_stop;
    state.backend.timer_destroy = timer_destroy;
    state.backend.thread_run = thread_run;
    state.backend.thread_destroy = thread_destroy;
    state.backend.pool_run = pool_run;
    state.backend.pool_destroy = pool_destroy;
    loop->backend = &state.backend;
    luaL_newlib(L, functions);
    lua_pushvalue(L, -1);
    lua_setmetatable(L, -2); /* stops the clock when the program ends */
    lua_setfield(L, LUA_REGISTRYINDEX, "native.clock");
  }
  lua_getfield(L, LUA_REGISTRYINDEX, "native.clock");
  return 1;
}
