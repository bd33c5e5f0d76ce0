/* The loop and its timers, on libuv. The hooks of a turn are not uv_check handles, because uv_run(UV_RUN_ONCE) runs
 * timers after uv_check handles. */
#include "io/uv/internal.h"

#include "base/check.h"

#include <signal.h>
#include <stdlib.h>

struct real_loop {
  struct io_loop base; /* must be the first member */
  struct io_backend backend;
  uv_loop_t *uv; /* owned */
};

struct real_timer {
  struct io_timer base; /* must be the first member */
  uv_timer_t uv;
};

static uv_loop_t *uv_of(const struct io_loop *loop) {
  return ((const struct real_loop *)(const void *)loop)->uv;
}

struct uv_loop_s *io_loop_uv(struct io_loop *loop) {
  return uv_of(loop);
}

static uint64_t now_ms(const struct io_loop *loop) {
  if (!loop->in_turn) uv_update_time(uv_of(loop)); /* libuv does not update its time between turns */
  return uv_now(uv_of(loop));
}

static uint64_t poll_events(struct io_loop *loop, bool wait) {
  uv_loop_t *uv = uv_of(loop);
  uint64_t idle_ns = uv_metrics_idle_time(uv);
  uv_run(uv, wait ? UV_RUN_ONCE : UV_RUN_NOWAIT);
  if (!list_empty(&loop->expired)) uv_run(uv, UV_RUN_NOWAIT); /* reads all bytes that have arrived by now */
  return uv_metrics_idle_time(uv) - idle_ns;
}

static bool is_alive(const struct io_loop *loop) {
  return uv_loop_alive(uv_of(loop)) != 0;
}

static void check_closing(uv_handle_t *handle, void *context) {
  (void)context;
  CHECK(uv_is_closing(handle));
}

static void destroy(struct io_loop *loop) {
  uv_loop_t *uv = uv_of(loop);
  io_names_destroy(loop->names);
  uv_walk(uv, check_closing, NULL);
  CHECK(uv_run(uv, UV_RUN_DEFAULT) == 0); /* runs the close callbacks, and waits for work in the shared pool */
  CHECK(uv_loop_close(uv) == 0);
  free(uv);
  free(loop);
}

/* ---- timers ---- */

static uv_timer_t *uv_timer_of(struct io_timer *timer) {
  return &((struct real_timer *)(void *)timer)->uv;
}

static struct io_timer *timer_create_uv(struct io_loop *loop, bool keeps_alive) {
  struct real_timer *timer = xcalloc(1, sizeof *timer);
  CHECK(uv_timer_init(uv_of(loop), &timer->uv) == 0);
  timer->uv.data = timer;
  if (!keeps_alive) uv_unref((uv_handle_t *)&timer->uv);
  return &timer->base;
}

/* Adds a due timer to loop->expired. The loop fires the timer after it has read from the sockets. libuv itself would
 * fire the timer before reading, but after a long turn, a socket may still hold a message that disarms the timer. */
static void on_timeout(uv_timer_t *uv) {
  struct io_timer *timer = uv->data;
  uv_stop(uv->loop); /* keeps UV_RUN_ONCE from waiting for an event after the timers */
  list_push_back(&timer->loop->expired, &timer->expired);
}

static void timer_start(struct io_timer *timer, uint64_t delay_ms) {
  (void)now_ms(timer->loop); /* the delay counts from now, not from the last turn */
  CHECK(uv_timer_start(uv_timer_of(timer), on_timeout, delay_ms, 0) == 0);
}

static void timer_stop(struct io_timer *timer) {
  CHECK(uv_timer_stop(uv_timer_of(timer)) == 0);
}

static void free_timer(uv_handle_t *handle) {
  free(handle->data);
}

static void timer_destroy(struct io_timer *timer) {
  uv_close((uv_handle_t *)uv_timer_of(timer), free_timer);
}

struct io_loop *io_loop_create(void) {
  struct real_loop *loop = xcalloc(1, sizeof *loop);
  loop->uv = xmalloc(sizeof *loop->uv);
  CHECK(uv_loop_init(loop->uv) == 0);
  /* libuv before 1.39 does not measure the idle time. With such a version, the measured duration of the callbacks
   * includes the time spent waiting for events. */
  (void)uv_loop_configure(loop->uv, UV_METRICS_IDLE_TIME);
  loop->backend = (struct io_backend){.now_ms = now_ms,
                                      .poll = poll_events,
                                      .is_alive = is_alive,
                                      .destroy = destroy,
                                      .timer_create = timer_create_uv,
                                      .timer_start = timer_start,
                                      .timer_stop = timer_stop,
                                      .timer_destroy = timer_destroy};
  io_uv_add_sockets(&loop->backend);
  io_uv_add_workers(&loop->backend);
  io_loop_init(&loop->base, &loop->backend);
  loop->base.names = io_names_create(&loop->base);
  signal(SIGPIPE, SIG_IGN); /* makes a write to a closed connection return an error */
  return &loop->base;
}
