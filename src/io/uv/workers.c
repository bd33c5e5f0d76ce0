#include "io/uv/internal.h"

#include "base/check.h"
#include "base/log.h"
#include "base/mutex.h"

#include <pthread.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

enum { NICENESS = 10, SMALL_STACK_BYTES = 1 << 19 };

void io_lower_priority(void) {
  static _Thread_local bool is_nice;
  if (!is_nice) (void)setpriority(PRIO_PROCESS, (id_t)gettid(), NICENESS); /* on Linux, each thread has a nice value */
  is_nice = true;
}

/* ---- threads that cannot start ---- */

/* Ends the process. This is also a handler for SIGABRT; abort calls it synchronously, so it may use the log. */
static _Noreturn void exit_without_thread(int signal_number) {
  (void)signal_number;
  log_say(LOG_LEVEL_ERROR, bytes_of("kvserver: cannot start a thread; raise the limit of processes (ulimit -u, "
                                    "systemd's TasksMax, a container's pids limit), or of memory"));
  _exit(EXIT_FAILURE);
}

/* Like uv_queue_work. libuv starts its workers with the first job, and aborts without a message if it cannot. */
static void queue_work(struct io_loop *loop, uv_work_t *job, uv_work_cb work, uv_after_work_cb done) {
  static atomic_bool has_workers;
  struct sigaction usual;
  bool is_first = !atomic_exchange(&has_workers, true);
  if (is_first) CHECK(sigaction(SIGABRT, &(struct sigaction){.sa_handler = exit_without_thread}, &usual) == 0);
  int code = uv_queue_work(io_loop_uv(loop), job, work, done);
  if (is_first) CHECK(sigaction(SIGABRT, &usual, NULL) == 0);
  CHECK(code == 0);
}

/* ---- a thread ---- */

/* Each side releases the mutex before it wakes the other side. The woken thread often takes over the processor at
 * once, and would then only wait for the mutex. */
struct real_thread {
  struct io_thread base; /* must be the first member */
  uv_async_t finished;   /* wakes the loop after a job; several finished jobs can share one wake-up */
  pthread_t pthread;
  pthread_mutex_t mutex;  /* guards the members below */
  pthread_cond_t arrived; /* signalled when a job is added or `ending` is set */
  struct list waiting;
  struct list over; /* struct io_job: finished jobs whose `done` has not been called yet */
  bool ending;
};

static void *run_jobs(void *context) {
  struct real_thread *thread = context;
  mutex_lock(&thread->mutex);
  for (;;) {
    while (list_empty(&thread->waiting) && !thread->ending)
      CHECK(pthread_cond_wait(&thread->arrived, &thread->mutex) == 0);
    if (thread->ending) break;
    struct io_job *job = (struct io_job *)list_pop_front(&thread->waiting);
    mutex_unlock(&thread->mutex);
    job->work(job);
    mutex_lock(&thread->mutex);
    list_push_back(&thread->over, &job->link);
    mutex_unlock(&thread->mutex);
    CHECK(uv_async_send(&thread->finished) == 0);
    mutex_lock(&thread->mutex);
  }
  mutex_unlock(&thread->mutex);
  return NULL;
}

/* Calls `done` for the jobs that have finished by now. Jobs that finish during this call wait for the next turn, so a
 * `done` that starts another job cannot keep the loop here. It is safe for `done` to destroy the io_thread, because its
 * memory is only freed later, in a libuv callback. */
static void on_finished(uv_async_t *uv) {
  struct real_thread *thread = uv->data;
  struct list over;
  list_init(&over);
  mutex_lock(&thread->mutex);
  list_move_all(&thread->over, &over);
  mutex_unlock(&thread->mutex);
  while (!thread->ending && !list_empty(&over)) { /* only this thread writes `ending` */
    struct io_job *job = (struct io_job *)list_pop_front(&over);
    job->done(job);
  }
}

static struct io_thread *thread_create(struct io_loop *loop) {
  struct real_thread *thread = xcalloc(1, sizeof *thread);
  list_init(&thread->waiting);
  list_init(&thread->over);
  CHECK(pthread_mutex_init(&thread->mutex, NULL) == 0);
  CHECK(pthread_cond_init(&thread->arrived, NULL) == 0);
  CHECK(uv_async_init(io_loop_uv(loop), &thread->finished, on_finished) == 0);
  thread->finished.data = thread;
  if (pthread_create(&thread->pthread, NULL, run_jobs, thread) != 0) exit_without_thread(0);
  return &thread->base;
}

static void thread_run(struct io_thread *base, struct io_job *job) {
  struct real_thread *thread = (struct real_thread *)(void *)base;
  mutex_lock(&thread->mutex);
  list_push_back(&thread->waiting, &job->link);
  mutex_unlock(&thread->mutex);
  CHECK(pthread_cond_signal(&thread->arrived) == 0);
}

static void free_thread(uv_handle_t *handle) {
  struct real_thread *thread = handle->data;
  CHECK(pthread_mutex_destroy(&thread->mutex) == 0);
  CHECK(pthread_cond_destroy(&thread->arrived) == 0);
  free(thread);
}

static void thread_destroy(struct io_thread *base) {
  struct real_thread *thread = (struct real_thread *)(void *)base;
  mutex_lock(&thread->mutex);
  thread->ending = true;
  CHECK(pthread_cond_signal(&thread->arrived) == 0);
  mutex_unlock(&thread->mutex);
  CHECK(pthread_join(thread->pthread, NULL) == 0);
  uv_close((uv_handle_t *)&thread->finished, free_thread);
}

/* ---- a pool ---- */

/* A pool that uses the threads of libuv. A job that was submitted to libuv cannot be cancelled. So if libuv still has
 * jobs, io_pool_destroy does not free this struct; the last job frees it. Jobs that begin after io_pool_destroy do
 * nothing. */
struct real_pool {
  struct io_pool base;   /* must be the first member */
  size_t submitted;      /* number of jobs that libuv has not returned yet; only the loop uses this counter */
  pthread_mutex_t mutex; /* guards the members below */
  pthread_cond_t idle;   /* `running` is 0 */
  size_t running;
  bool closed;
};

struct pool_job {
  uv_work_t uv; /* the libuv request; must be the first member, for the cast to pool_job */
  struct real_pool *pool;
  void (*work)(void *subject);
  void (*done)(void *owner, void *subject);
  void *owner;
  void *subject;
};

static void on_worker(uv_work_t *uv) {
  struct pool_job *job = (struct pool_job *)uv;
  struct real_pool *pool = job->pool;
  io_lower_priority();
  mutex_lock(&pool->mutex);
  bool closed = pool->closed;
  if (!closed) pool->running++;
  mutex_unlock(&pool->mutex);
  if (closed) return;
  job->work(job->subject);
  mutex_lock(&pool->mutex);
  if (--pool->running == 0) CHECK(pthread_cond_signal(&pool->idle) == 0);
  mutex_unlock(&pool->mutex);
}

static void free_if_over(struct real_pool *pool) {
  if (!pool->closed || pool->submitted > 0) return;
  CHECK(pthread_mutex_destroy(&pool->mutex) == 0);
  CHECK(pthread_cond_destroy(&pool->idle) == 0);
  free(pool);
}

static void on_loop(uv_work_t *uv, int status) {
  CHECK(status == 0);
  struct pool_job *job = (struct pool_job *)uv;
  job->pool->submitted--;
  if (job->pool->closed)
    free_if_over(job->pool);
  else
    job->done(job->owner, job->subject);
  free(job);
}

static struct io_pool *pool_create(struct io_loop *loop) {
  struct real_pool *pool = xcalloc(1, sizeof *pool);
  (void)loop;
  CHECK(pthread_mutex_init(&pool->mutex, NULL) == 0);
  CHECK(pthread_cond_init(&pool->idle, NULL) == 0);
  return &pool->base;
}

static void pool_run(struct io_pool *base, void (*work)(void *subject), void (*done)(void *owner, void *subject),
                     void *owner, void *subject) {
  struct real_pool *pool = (struct real_pool *)(void *)base;
  struct pool_job *job = xcalloc(1, sizeof *job);
  *job = (struct pool_job){.pool = pool, .work = work, .done = done, .owner = owner, .subject = subject};
  pool->submitted++;
  queue_work(base->loop, &job->uv, on_worker, on_loop);
}

static void pool_destroy(struct io_pool *base) {
  struct real_pool *pool = (struct real_pool *)(void *)base;
  mutex_lock(&pool->mutex);
  pool->closed = true;
  while (pool->running > 0)
    CHECK(pthread_cond_wait(&pool->idle, &pool->mutex) == 0);
  mutex_unlock(&pool->mutex);
  free_if_over(pool);
}

/* ---- small stacks ---- */

/* The number of workers, by the rules of libuv. */
static unsigned count_workers(void) {
  enum { USUAL = 4, MOST = 1024 };
  const char *text = getenv("UV_THREADPOOL_SIZE");
  unsigned count = text != NULL ? (unsigned)strtol(text, NULL, 10) : USUAL;
  if (count == 0) return 1;
  return count < MOST ? count : MOST;
}

/* Turns all but the top of this worker's stack into a guard, which RLIMIT_DATA does not count. The barrier keeps a
 * worker from taking two of these jobs. */
static void shrink_stack(uv_work_t *job) {
  pthread_attr_t own;
  void *bottom;
  size_t bytes;
  CHECK(pthread_getattr_np(pthread_self(), &own) == 0);
  CHECK(pthread_attr_getstack(&own, &bottom, &bytes) == 0 && pthread_attr_destroy(&own) == 0);
  size_t page_bytes = (size_t)sysconf(_SC_PAGESIZE);
  size_t unused_bytes = bytes > SMALL_STACK_BYTES ? (bytes - SMALL_STACK_BYTES) / page_bytes * page_bytes : 0;
  (void)mprotect(bottom, unused_bytes, PROT_NONE);
  (void)uv_barrier_wait(job->data);
}

static void free_job(uv_work_t *job, int status) {
  (void)status;
  free(job);
}

/* libuv starts its threads with the first job. Before version 1.45, it takes the size of their stacks from
 * RLIMIT_STACK. Later versions always map 8 MiB, so each worker gives most of its stack back. */
void io_use_small_stacks(struct io_loop *loop) {
  uv_barrier_t shrunk;
  pthread_attr_t small;
  struct rlimit usual;
  unsigned workers = count_workers();
  CHECK(pthread_attr_init(&small) == 0 && pthread_attr_setstacksize(&small, SMALL_STACK_BYTES) == 0);
  CHECK(pthread_setattr_default_np(&small) == 0 && pthread_attr_destroy(&small) == 0);
  CHECK(getrlimit(RLIMIT_STACK, &usual) == 0 && uv_barrier_init(&shrunk, workers + 1) == 0);
  (void)setrlimit(RLIMIT_STACK, &(struct rlimit){SMALL_STACK_BYTES, usual.rlim_max});
  for (unsigned i = 0; i < workers; i++) {
    uv_work_t *job = xcalloc(1, sizeof *job);
    job->data = &shrunk;
    queue_work(loop, job, shrink_stack, free_job);
  }
  (void)setrlimit(RLIMIT_STACK, &usual);
  (void)uv_barrier_wait(&shrunk);
  uv_barrier_destroy(&shrunk); /* waits until all workers have left it */
}

void io_uv_add_workers(struct io_backend *backend) {
  backend->thread_create = thread_create;
  backend->thread_run = thread_run;
  backend->thread_destroy = thread_destroy;
  backend->pool_create = pool_create;
  backend->pool_run = pool_run;
  backend->pool_destroy = pool_destroy;
}
