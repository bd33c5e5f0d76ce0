/* The event loop. It runs on libuv, or in the simulator (lab/virtual/virtual.h). After the callbacks of each turn, it
 * runs its hooks in the order in which they were added.
 * The parts of a node do their work in these hooks, in batches (src/README.md, A turn of the loop). Only one
 * thread may use a loop. Files that use libuv directly get its uv_loop_t from io_loop_uv. */
#ifndef KV_IO_LOOP_H
#define KV_IO_LOOP_H

#include "base/list.h"
#include "base/status.h"
#include "metrics/histogram.h"

#include <stdbool.h>
#include <stdint.h>

struct io_loop;
struct uv_loop_s;

struct io_loop *io_loop_create(void); /* creates a loop on libuv; returns owned */
/* Destroys the loop, whose handles must all be closed. Waits for running work in the shared pool. */
void io_loop_destroy(struct io_loop *loop);
struct uv_loop_s *io_loop_uv(struct io_loop *loop);

/* Returns the monotonic time in milliseconds. During a turn, it advances only when the loop polls for events. */
uint64_t io_loop_now_ms(const struct io_loop *loop);

enum io_turn { IO_TURN_BLOCK, IO_TURN_NOWAIT };
/* Runs one turn: the callbacks, then the hooks. IO_TURN_BLOCK waits for an event if there is none. Do not call this
 * inside a turn. Returns false if no further event is possible. */
bool io_loop_turn(struct io_loop *loop, enum io_turn mode);
bool io_loop_in_turn(const struct io_loop *loop);

/* Returns a histogram of the durations of all turns, borrowed until the loop is destroyed. A duration excludes the time
 * spent waiting for events. It includes code that ran since the previous turn, such as a script. */
const struct histogram *io_loop_turns(const struct io_loop *loop);
/* Logs each turn that takes at least `slow_ms`, and names the longest part of the turn. 0 (the default) disables this
 * logging. */
void io_loop_log_slow(struct io_loop *loop, uint32_t slow_ms);

struct io_hook {
  struct list link;
  const char *name;
  void (*run)(struct io_hook *hook);
  /* Set this when a hook of io_hook_add has work. The loop does not wait for events until the hook has run. Unlike
   * io_loop_wake, this costs no extra turn if the hook is still to run in the current turn. */
  bool is_due;
};
void io_hook_add(struct io_loop *loop, struct io_hook *hook); /* keeps `hook` until it is removed */
void io_hook_remove(struct io_hook *hook);
/* Runs `hook` once: after the callbacks of this turn or the next one, and before the hooks of io_hook_add. Keeps
 * `hook` until it runs. To cancel it, call list_remove(&hook->link). */
void io_defer(struct io_loop *loop, struct io_hook *hook);
/* Makes the next turn start without waiting for events. A callback need not call this function, because the hooks run
 * after the callbacks in the same turn. */
void io_loop_wake(struct io_loop *loop);

/* A one-shot timer. Before it fires, the loop reads all bytes that arrived before the deadline. So a message that
 * arrived in time can still disarm the timer. */
struct io_timer;
struct io_timer *io_timer_create(struct io_loop *loop, void (*fire)(void *context), void *context); /* returns owned */
void io_timer_arm(struct io_timer *timer, uint64_t delay_ms); /* replaces the previous deadline */
void io_timer_disarm(struct io_timer *timer);
void io_timer_destroy(struct io_timer *timer); /* takes */

#endif
