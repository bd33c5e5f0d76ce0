/* Runs blocking work outside the loop thread.
 *
 * An io_thread runs its jobs one after the other, on a dedicated thread. An io_pool runs its jobs at a low priority, on
 * threads that the whole process shares. Both call `done` on the loop thread when a job is finished. Both can be
 * destroyed at any time; once destroyed, they start no job and call no `done`. Only the loop thread may call these
 * functions. */
#ifndef KV_IO_WORKERS_H
#define KV_IO_WORKERS_H

#include "base/list.h"
#include "io/loop.h"

/* Lowers the priority of the calling thread, so that its work does not delay the loop if there are few processors. Call
 * this from a job, unlike the other functions in this header. */
void io_lower_priority(void);

struct io_thread;

/* A job for an io_thread. The caller must keep it in memory from io_thread_run until `done`. */
struct io_job {
  struct list link; /* node in the thread's lists of jobs */
  void (*work)(struct io_job *job);
  void (*done)(struct io_job *job);
};

struct io_thread *io_thread_create(struct io_loop *loop); /* returns owned */
void io_thread_run(struct io_thread *thread, struct io_job *job);
/* Waits for the running job, if there is one, and ends the thread. */
void io_thread_destroy(struct io_thread *thread);

struct io_pool;

struct io_pool *io_pool_create(struct io_loop *loop); /* returns owned */
/* Calls `work(subject)` on a thread of the pool, then `done(owner, subject)` on the loop. */
void io_pool_run(struct io_pool *pool, void (*work)(void *subject), void (*done)(void *owner, void *subject),
                 void *owner, void *subject);
/* Waits for the running jobs, and destroys the pool. */
void io_pool_destroy(struct io_pool *pool);

/* Gives all later threads small stacks, because `ulimit -d` and `ulimit -v` count a stack in full. Call this at most once
 * per process, with a real loop, before the first job. */
void io_use_small_stacks(struct io_loop *loop);

#endif
