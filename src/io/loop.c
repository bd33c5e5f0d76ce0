/* A turn has three parts:
 *   1. uv_run waits for events and runs the callbacks.
 *   2. The deferred hooks run (io_defer).
 *   3. The hooks of io_hook_add run.
 * The hooks are not uv_check handles, because uv_run(UV_RUN_ONCE) runs timers after uv_check handles. */
#include "io/loop_internal.h"

#include "base/check.h"
#include "base/log.h"

#include <signal.h>
#include <stdlib.h>

enum { NS_PER_US = 1000, NS_PER_MS = 1000000 };

struct io_loop *io_loop_create(void) {
  struct io_loop *loop = xcalloc(1, sizeof *loop);
  loop->uv = xmalloc(sizeof *loop->uv);
  CHECK(uv_loop_init(loop->uv) == 0);
  /* libuv before 1.39 does not measure the idle time. With such a version, the measured duration of the callbacks
   * includes the time spent waiting for events. */
  (void)uv_loop_configure(loop->uv, UV_METRICS_IDLE_TIME);
  list_init(&loop->hooks);
  list_init(&loop->deferred);
  list_init(&loop->expired);
  loop->read_buffer = xmalloc(IO_READ_BYTES);
  loop->names = io_names_create(loop);
  io_lingering_init(loop);
  signal(SIGPIPE, SIG_IGN); /* makes a write to a closed connection return an error */
  return loop;
}

static void check_closing(uv_handle_t *handle, void *context) {
  (void)context;
  CHECK(uv_is_closing(handle));
}

void io_loop_destroy(struct io_loop *loop) {
  io_lingering_deinit(loop);
  io_names_destroy(loop->names);
  CHECK(list_empty(&loop->hooks));
  CHECK(list_empty(&loop->deferred));
  uv_walk(loop->uv, check_closing, NULL);
  CHECK(uv_run(loop->uv, UV_RUN_DEFAULT) == 0); /* runs the close callbacks, and waits for work in the shared pool */
  CHECK(uv_loop_close(loop->uv) == 0);
  free(loop->read_buffer);
  free(loop->plain_buffer);
  free(loop->uv);
  free(loop);
}

struct uv_loop_s *io_loop_uv(struct io_loop *loop) {
  return loop->uv;
}

uint64_t io_loop_now_ms(const struct io_loop *loop) {
  if (!loop->in_turn) uv_update_time(loop->uv); /* libuv does not update its time between turns */
  return uv_now(loop->uv);
}

uint64_t io_clock_ns(void) {
  return uv_hrtime();
}

uint64_t io_clock_us(void) {
  return uv_hrtime() / NS_PER_US;
}

/* ---- timers ---- */

struct io_timer {
  uv_timer_t uv;       /* the libuv timer; must be the first member, for the cast to io_timer */
  struct list expired; /* link in loop->expired while the timer is due; otherwise self-linked */
  struct io_loop *loop;
  void (*fire)(void *context);
  void *context;
};

struct io_timer *io_timer_create(struct io_loop *loop, void (*fire)(void *context), void *context) {
  struct io_timer *timer = xcalloc(1, sizeof *timer);
  timer->loop = loop;
  timer->fire = fire;
  timer->context = context;
  list_init(&timer->expired);
  CHECK(uv_timer_init(loop->uv, &timer->uv) == 0);
  return timer;
}

/* Adds a due timer to loop->expired. run_callbacks fires the timer after it has read from the sockets. libuv itself
 * would fire the timer before reading, but after a long turn, a socket may still hold a message that disarms the
 * timer. */
static void on_timeout(uv_timer_t *uv) {
  struct io_timer *timer = (struct io_timer *)uv;
  uv_stop(timer->loop->uv); /* keeps UV_RUN_ONCE from waiting for an event after the timers */
  list_push_back(&timer->loop->expired, &timer->expired);
}

void io_timer_arm(struct io_timer *timer, uint64_t delay_ms) {
  list_remove(&timer->expired);
  if (!timer->loop->in_turn) uv_update_time(timer->loop->uv); /* the delay counts from now, not from the last turn */
  CHECK(uv_timer_start(&timer->uv, on_timeout, delay_ms, 0) == 0);
}

void io_timer_disarm(struct io_timer *timer) {
  list_remove(&timer->expired);
  CHECK(uv_timer_stop(&timer->uv) == 0);
}

static void free_timer(uv_handle_t *handle) {
  free(handle);
}

void io_timer_destroy(struct io_timer *timer) {
  list_remove(&timer->expired);
  uv_close((uv_handle_t *)&timer->uv, free_timer);
}

void io_timer_unref(struct io_timer *timer) {
  uv_unref((uv_handle_t *)&timer->uv);
}

/* ---- a turn ---- */

static void end_part(struct io_loop *loop, const char *name) {
  uint64_t now_ns = uv_hrtime();
  uint64_t part_ns = loop->part_end_ns == 0 ? 0 : now_ns - loop->part_end_ns;
  loop->part_end_ns = now_ns;
  loop->turn_ns += part_ns;
  if (part_ns <= loop->longest_ns) return;
  loop->longest_ns = part_ns;
  loop->longest = name;
}

static void run_callbacks(struct io_loop *loop, bool wait) {
  uint64_t idle_ns = uv_metrics_idle_time(loop->uv);
  uv_run(loop->uv, wait ? UV_RUN_ONCE : UV_RUN_NOWAIT);
  if (!list_empty(&loop->expired)) uv_run(loop->uv, UV_RUN_NOWAIT); /* reads all bytes that have arrived by now */
  struct list *item;
  while ((item = list_pop_front(&loop->expired)) != NULL) {
    struct io_timer *timer = CONTAINER_OF(item, struct io_timer, expired);
    timer->fire(timer->context);
  }
  loop->part_end_ns += uv_metrics_idle_time(loop->uv) - idle_ns;
}

static void run_hooks(struct io_loop *loop) {
  struct list cursor; /* placed after the running hook in the list, so that a hook can remove any hook, even itself */
  list_push_back(loop->hooks.next, &cursor);
  while (cursor.next != &loop->hooks) {
    struct io_hook *hook = (struct io_hook *)cursor.next;
    list_remove(&cursor);
    list_push_back(hook->link.next, &cursor);
    const char *name = hook->name; /* the hook can free itself */
    hook->run(hook);
    end_part(loop, name);
  }
  list_remove(&cursor);
}

bool io_loop_turn(struct io_loop *loop, enum io_turn mode) {
  CHECK(!loop->in_turn);
  loop->in_turn = true;
  loop->turn_ns = 0;
  loop->longest_ns = 0;
  loop->longest = "nothing";
  end_part(loop, "scripts");
  run_callbacks(loop, mode == IO_TURN_BLOCK && !loop->wake);
  end_part(loop, "callbacks");
  loop->wake = false; /* a wake-up from a callback needs no extra turn, because this turn's hooks run next */
  struct list *item;
  while ((item = list_pop_front(&loop->deferred)) != NULL)
    ((struct io_hook *)item)->run((struct io_hook *)item);
  run_hooks(loop);
  histogram_add(&loop->turns, loop->turn_ns / NS_PER_US);
  if (loop->slow_ms > 0 && loop->turn_ns >= (uint64_t)loop->slow_ms * NS_PER_MS)
    LOG_WARN("loop", "slow_turn", LOG_U64("ms", loop->turn_ns / NS_PER_MS), LOG_STR("longest", loop->longest),
             LOG_U64("longest_ms", loop->longest_ns / NS_PER_MS));
  loop->in_turn = false;
  return loop->wake || uv_loop_alive(loop->uv) != 0;
}

bool io_loop_in_turn(const struct io_loop *loop) {
  return loop->in_turn;
}

const struct histogram *io_loop_turns(const struct io_loop *loop) {
  return &loop->turns;
}

void io_loop_log_slow(struct io_loop *loop, uint32_t slow_ms) {
  loop->slow_ms = slow_ms;
}

void io_hook_add(struct io_loop *loop, struct io_hook *hook) {
  list_push_back(&loop->hooks, &hook->link);
}

void io_hook_remove(struct io_hook *hook) {
  list_remove(&hook->link);
}

void io_loop_wake(struct io_loop *loop) {
  loop->wake = true;
}

void io_defer(struct io_loop *loop, struct io_hook *hook) {
  list_push_back(&loop->deferred, &hook->link);
  io_loop_wake(loop);
}
