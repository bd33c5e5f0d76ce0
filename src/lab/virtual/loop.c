/* The virtual loop, its timers and its jobs. */
#include "lab/virtual/internal.h"

#include "base/check.h"
#include "base/machine.h"

#include <stdlib.h>

#include "base/time_units.h"

/* ---- timers ---- */

struct virtual_timer {
  struct io_timer base; /* must be the first member */
  struct list link;     /* in virtual_loop.timers while the timer is armed */
  uint64_t due_ms;
};

static struct virtual_timer *timer_at(struct list *link) {
  return CONTAINER_OF(link, struct virtual_timer, link);
}

static uint64_t now_ms(const struct io_loop *base) {
  struct virtual_loop *loop = virtual_loop_of((struct io_loop *)base);
  if (!base->in_turn) loop->now_ms = machine_clock_us() / US_PER_MS; /* so IO_VIRTUAL_OLD_TIME never goes back */
  return loop->now_ms;
}

static struct io_timer *timer_make(struct io_loop *loop, bool keeps_alive) {
  (void)loop, (void)keeps_alive;
  struct virtual_timer *timer = xcalloc(1, sizeof *timer);
  list_init(&timer->link);
  return &timer->base;
}

static void timer_stop(struct io_timer *timer) {
  list_remove(&((struct virtual_timer *)(void *)timer)->link);
}

static void timer_start(struct io_timer *base, uint64_t delay_ms) {
  struct virtual_timer *timer = (struct virtual_timer *)(void *)base;
  struct list *timers = &virtual_loop_of(base->loop)->timers;
  timer_stop(base);
  timer->due_ms = now_ms(base->loop) + delay_ms;
  struct list *next = timers->next;
  while (next != timers && timer_at(next)->due_ms <= timer->due_ms)
    next = next->next;
  list_push_back(next, &timer->link);
}

static void timer_destroy(struct io_timer *timer) {
  timer_stop(timer);
  free(timer);
}

uint64_t io_virtual_next_ms(const struct io_loop *loop) {
  const struct list *timers = &((const struct virtual_loop *)(const void *)loop)->timers;
  if (io_loop_has_work(loop)) return 0;
  return list_empty(timers) ? UINT64_MAX : timer_at(timers->next)->due_ms;
}

/* ---- jobs ---- */

/* A thread or a pool. */
struct workers {
  union {
    struct io_thread thread;
    struct io_pool pool;
  } base; /* must be the first member */
  struct list jobs;
};

struct io_virtual_job {
  struct list link; /* in workers.jobs; must be the first member */
  void (*work)(void *subject);
  void (*done)(void *owner, void *subject);
  void *owner;
  void *subject;
};

static struct workers *workers_create(void) {
  struct workers *workers = xcalloc(1, sizeof *workers);
  list_init(&workers->jobs);
  return workers;
}

static void submit(struct workers *workers, struct io_virtual_job given, bool is_urgent) {
  struct io_host *host = virtual_loop_of(workers->base.pool.loop)->host;
  struct io_virtual_job *job = xmalloc(sizeof *job);
  *job = given;
  list_push_back(&workers->jobs, &job->link);
  host->submit(host, job, is_urgent);
}

static void workers_destroy(struct workers *workers) {
  for (struct list *job; (job = list_pop_front(&workers->jobs)) != NULL;)
    free(job);
  free(workers);
}

void io_virtual_job_run(struct io_virtual_job *job) {
  job->work(job->subject);
}

void io_virtual_job_done(struct io_virtual_job *job) {
  list_remove(&job->link);
  job->done(job->owner, job->subject);
  free(job);
}

static void work_of_thread(void *subject) {
  ((struct io_job *)subject)->work(subject);
}

static void done_of_thread(void *owner, void *subject) {
  (void)owner;
  ((struct io_job *)subject)->done(subject);
}

static struct io_thread *thread_create(struct io_loop *loop) {
  (void)loop;
  return &workers_create()->base.thread;
}

static void thread_run(struct io_thread *thread, struct io_job *job) {
  struct workers *workers = (struct workers *)(void *)thread;
  CHECK(list_empty(&workers->jobs));
  submit(workers, (struct io_virtual_job){.work = work_of_thread, .done = done_of_thread, .subject = job}, true);
}

static void thread_destroy(struct io_thread *thread) {
  workers_destroy((struct workers *)(void *)thread);
}

static struct io_pool *pool_create(struct io_loop *loop) {
  (void)loop;
  return &workers_create()->base.pool;
}

static void pool_run(struct io_pool *pool, void (*work)(void *subject), void (*done)(void *owner, void *subject),
                     void *owner, void *subject) {
  submit((struct workers *)(void *)pool,
         (struct io_virtual_job){.work = work, .done = done, .owner = owner, .subject = subject}, false);
}

static void pool_destroy(struct io_pool *pool) {
  workers_destroy((struct workers *)(void *)pool);
}

/* ---- the loop ---- */

static uint64_t poll_events(struct io_loop *base, bool wait) {
  (void)wait;
  struct virtual_loop *loop = virtual_loop_of(base);
  struct io_host *host = loop->host;
  enum io_virtual_turn turn = host->next_turn;
  host->next_turn = IO_VIRTUAL_NORMAL;
  base->turn_ns = base->longest_ns = 0; /* nothing has run since the last turn */
  if (turn != IO_VIRTUAL_OLD_TIME) loop->now_ms = machine_clock_us() / US_PER_MS;
  if (turn != IO_VIRTUAL_TIMERS_ONLY) {
    if (host->poll != NULL) host->poll(host);
    io_virtual_poll_sockets(loop);
  }
  while (!list_empty(&loop->timers) && timer_at(loop->timers.next)->due_ms <= loop->now_ms)
    list_push_back(&base->expired, &timer_at(list_pop_front(&loop->timers))->base.expired);
  return 0;
}

static bool is_alive(const struct io_loop *loop) {
  (void)loop;
  return true;
}

static void destroy(struct io_loop *base) {
  struct virtual_loop *loop = virtual_loop_of(base);
  io_virtual_free_sockets(loop);
  CHECK(list_empty(&loop->sockets) && list_empty(&loop->timers));
  free(loop);
}

struct io_loop *io_virtual_create(struct io_host *host) {
  struct virtual_loop *loop = xcalloc(1, sizeof *loop);
  loop->host = host;
  loop->now_ms = machine_clock_us() / US_PER_MS;
  list_init(&loop->timers);
  list_init(&loop->sockets);
  loop->backend = (struct io_backend){.now_ms = now_ms,
                                      .poll = poll_events,
                                      .is_alive = is_alive,
                                      .destroy = destroy,
                                      .timer_create = timer_make,
                                      .timer_start = timer_start,
                                      .timer_stop = timer_stop,
                                      .timer_destroy = timer_destroy,
                                      .thread_create = thread_create,
                                      .thread_run = thread_run,
                                      .thread_destroy = thread_destroy,
                                      .pool_create = pool_create,
                                      .pool_run = pool_run,
                                      .pool_destroy = pool_destroy};
  io_virtual_add_sockets(&loop->backend);
  io_loop_init(&loop->base, &loop->backend);
  return &loop->base;
}
