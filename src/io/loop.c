/* A turn has three parts:
 *   1. The back end waits for events and runs the callbacks; then the timers fire.
 *   2. The deferred hooks run (io_defer).
 *   3. The hooks of io_hook_add run. */
#include "io/backend.h"

#include "base/check.h"
#include "base/log.h"
#include "base/machine.h"

#include <stdlib.h>

#include "base/time_units.h"

void io_loop_init(struct io_loop *loop, const struct io_backend *backend) {
  loop->backend = backend;
  list_init(&loop->hooks);
  list_init(&loop->deferred);
  list_init(&loop->expired);
  list_init(&loop->encrypted);
  loop->read_buffer = xmalloc(IO_READ_BYTES);
  io_lingering_init(loop);
}

void io_loop_destroy(struct io_loop *loop) {
  io_lingering_deinit(loop);
  CHECK(list_empty(&loop->hooks));
  CHECK(list_empty(&loop->deferred));
  free(loop->read_buffer);
  free(loop->plain_buffer);
  loop->backend->destroy(loop);
}

uint64_t io_loop_now_ms(const struct io_loop *loop) {
  return loop->backend->now_ms(loop);
}

/* ---- timers ---- */

static struct io_timer *create_timer(struct io_loop *loop, bool keeps_alive, void (*fire)(void *), void *context) {
  struct io_timer *timer = loop->backend->timer_create(loop, keeps_alive);
  *timer = (struct io_timer){.loop = loop, .fire = fire, .context = context};
  list_init(&timer->expired);
  return timer;
}

struct io_timer *io_timer_create(struct io_loop *loop, void (*fire)(void *context), void *context) {
  return create_timer(loop, true, fire, context);
}

struct io_timer *io_timer_create_weak(struct io_loop *loop, void (*fire)(void *context), void *context) {
  return create_timer(loop, false, fire, context);
}

void io_timer_arm(struct io_timer *timer, uint64_t delay_ms) {
  list_remove(&timer->expired);
  timer->loop->backend->timer_start(timer, delay_ms);
}

void io_timer_disarm(struct io_timer *timer) {
  list_remove(&timer->expired);
  timer->loop->backend->timer_stop(timer);
}

void io_timer_destroy(struct io_timer *timer) {
  list_remove(&timer->expired);
  timer->loop->backend->timer_destroy(timer);
}

/* ---- threads (io/workers.h) ---- */

struct io_thread *io_thread_create(struct io_loop *loop) {
  struct io_thread *thread = loop->backend->thread_create(loop);
  thread->loop = loop;
  return thread;
}

void io_thread_run(struct io_thread *thread, struct io_job *job) {
  thread->loop->backend->thread_run(thread, job);
}

void io_thread_destroy(struct io_thread *thread) {
  thread->loop->backend->thread_destroy(thread);
}

struct io_pool *io_pool_create(struct io_loop *loop) {
  struct io_pool *pool = loop->backend->pool_create(loop);
  pool->loop = loop;
  return pool;
}

void io_pool_run(struct io_pool *pool, void (*work)(void *subject), void (*done)(void *owner, void *subject),
                 void *owner, void *subject) {
  pool->loop->backend->pool_run(pool, work, done, owner, subject);
}

void io_pool_destroy(struct io_pool *pool) {
  pool->loop->backend->pool_destroy(pool);
}

/* ---- a turn ---- */

static void end_part(struct io_loop *loop, const char *name) {
  uint64_t now_ns = machine_clock_ns();
  uint64_t part_ns = loop->part_end_ns == 0 || now_ns < loop->part_end_ns ? 0 : now_ns - loop->part_end_ns;
  loop->part_end_ns = now_ns;
  loop->turn_ns += part_ns;
  if (part_ns <= loop->longest_ns) return;
  loop->longest_ns = part_ns;
  loop->longest = name;
}

static void run_callbacks(struct io_loop *loop, bool wait) {
  uint64_t idle_ns = loop->backend->poll(loop, wait);
  struct list *item;
  while ((item = list_pop_front(&loop->expired)) != NULL) {
    struct io_timer *timer = CONTAINER_OF(item, struct io_timer, expired);
    timer->fire(timer->context);
  }
  loop->part_end_ns += idle_ns;
}

static void run_hooks(struct io_loop *loop) {
  struct list cursor; /* placed after the running hook in the list, so that a hook can remove any hook, even itself */
  list_push_back(loop->hooks.next, &cursor);
  while (cursor.next != &loop->hooks) {
    struct io_hook *hook = (struct io_hook *)cursor.next;
    list_remove(&cursor);
    list_push_back(hook->link.next, &cursor);
    const char *name = hook->name; /* the hook can free itself */
    hook->is_due = false;
    hook->run(hook);
    end_part(loop, name);
  }
  list_remove(&cursor);
}

bool io_loop_has_work(const struct io_loop *loop) {
  for (const struct list *item = loop->hooks.next; item != &loop->hooks; item = item->next)
    if (((const struct io_hook *)item)->is_due) return true;
  return loop->wake || !list_empty(&loop->deferred);
}

bool io_loop_turn(struct io_loop *loop, enum io_turn mode) {
  CHECK(!loop->in_turn);
  loop->in_turn = true;
  loop->turn_ns = 0;
  loop->longest_ns = 0;
  loop->longest = "nothing";
  end_part(loop, "scripts");
  run_callbacks(loop, mode == IO_TURN_BLOCK && !io_loop_has_work(loop));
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
  return io_loop_has_work(loop) || loop->backend->is_alive(loop);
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
  hook->is_due = false;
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
}
