#include "io/handshakes.h"

#include "base/check.h"
#include "io/fair_queue.h"
#include "io/workers.h"
#include "tls/tls.h"

#include <stdlib.h>
#include <time.h>

enum {
  /* The number of steps that a thread has at a time. It is large enough to keep the thread busy during a turn of the
   * loop. It is small, because a thread runs steps in order, so the step of a new address waits for all of them. */
  SUBMITTED_MAX = 4,
  CREDIT_US_PER_MS = 100, /* the thread with the normal priority may use a tenth of a processor */
  CREDIT_US_MAX = 250000, /* processor time that this thread can save up, for many clients that connect at once */
  CREDIT_WAIT_MS = 20     /* time after which waiting steps look for new credit */
};

struct handshake_thread {
  struct io_thread *thread;                           /* owned */
  struct io_handshake_step *submitted[SUBMITTED_MAX]; /* the steps that the thread has; NULL: a free slot */
};

struct io_handshakes {
  struct io_loop *loop;
  struct tls *tls;
  struct handshake_thread normal;
  struct handshake_thread low;    /* has a low priority; gets steps only while `normal` has no credit */
  int64_t credit_us;              /* processor time that `normal` may still use */
  uint64_t credited_ms;           /* when credit_us was last raised */
  struct io_timer *credit_timer;  /* owned */
  struct fair_queue of_members;   /* struct io_handshake_step by `waiting`: the steps from addresses in `has_member` */
  struct fair_queue of_others;    /* the steps from all other addresses */
  bool member_was_last;           /* the last submitted step came from `of_members` */
  bool has_member[CLIENT_HASHES]; /* by the hash of an address: a member has completed a handshake from there */
};

struct io_handshake_step {
  struct io_job job;
  struct io_handshakes *owner;
  uint32_t client;
  struct fair_queue *queue;
  struct fair_item waiting;
  struct io_handshake_step **slot; /* the slot in a thread's `submitted`; NULL: the step still waits */
  bool is_low;                     /* the step runs on the thread with the low priority */
  io_handshake_done *done;         /* NULL: the step was cancelled after it was submitted */
  void *context;
  /* Only the thread uses these fields while it has the step. */
  struct tls_session *session; /* owned; NULL while a first step waits */
  struct buffer received;      /* the bytes that the session has not consumed */
  int64_t used_us;             /* the processor time of the step */
};

static void step_destroy(struct io_handshake_step *step) {
  tls_close(step->session);
  buffer_deinit(&step->received);
  free(step);
}

/* Removes the next step from its queue; NULL if no step waits. The two queues alternate, because a stranger can have
 * the same address as a member. */
static struct io_handshake_step *next_step(struct io_handshakes *handshakes) {
  bool takes_member = !fair_queue_is_empty(&handshakes->of_members) &&
                      (!handshakes->member_was_last || fair_queue_is_empty(&handshakes->of_others));
  struct fair_item *item = fair_queue_pop(takes_member ? &handshakes->of_members : &handshakes->of_others);
  handshakes->member_was_last = takes_member;
  return item != NULL ? CONTAINER_OF(item, struct io_handshake_step, waiting) : NULL;
}

static void submit_steps(void *context) {
  struct io_handshakes *handshakes = context;
  uint64_t now_ms = io_loop_now_ms(handshakes->loop);
  handshakes->credit_us += (int64_t)(now_ms - handshakes->credited_ms) * CREDIT_US_PER_MS;
  handshakes->credited_ms = now_ms;
  if (handshakes->credit_us > CREDIT_US_MAX) handshakes->credit_us = CREDIT_US_MAX;
  bool is_low = handshakes->credit_us <= 0;
  struct handshake_thread *thread = is_low ? &handshakes->low : &handshakes->normal;
  for (size_t i = 0; i < SUBMITTED_MAX; i++) {
    if (thread->submitted[i] != NULL) continue;
    struct io_handshake_step *step = next_step(handshakes);
    if (step == NULL) return;
    if (step->session == NULL) step->session = tls_accept(handshakes->tls);
    thread->submitted[i] = step;
    step->slot = &thread->submitted[i];
    step->is_low = is_low;
    io_thread_run(thread->thread, &step->job);
  }
  if (is_low) io_timer_arm(handshakes->credit_timer, CREDIT_WAIT_MS); /* this thread may get no processor for long */
}

static int64_t thread_time_us(void) {
  struct timespec used;
  CHECK(clock_gettime(CLOCK_THREAD_CPUTIME_ID, &used) == 0);
  return (int64_t)used.tv_sec * 1000000 + used.tv_nsec / 1000;
}

/* Runs on a thread. */
static void compute_step(struct io_job *job) {
  struct io_handshake_step *step = CONTAINER_OF(job, struct io_handshake_step, job);
  if (step->is_low) io_lower_priority();
  int64_t before_us = thread_time_us();
  buffer_consume(&step->received, tls_handshake(step->session, buffer_view(&step->received)));
  step->used_us = thread_time_us() - before_us;
}

static void on_step_computed(struct io_job *job) {
  struct io_handshake_step *step = CONTAINER_OF(job, struct io_handshake_step, job);
  *step->slot = NULL;
  if (!step->is_low) step->owner->credit_us -= step->used_us;
  if (tls_peer(step->session)[0] != '\0') step->owner->has_member[step->client] = true;
  submit_steps(step->owner);
  if (step->done != NULL) {
    step->done(step->context, step->session, buffer_view(&step->received));
    step->session = NULL;
  }
  step_destroy(step);
}

struct io_handshakes *io_handshakes_create(struct io_loop *loop, struct tls *tls) {
  struct io_handshakes *handshakes = xcalloc(1, sizeof *handshakes);
  handshakes->tls = tls;
  handshakes->loop = loop;
  handshakes->normal.thread = io_thread_create(loop);
  handshakes->low.thread = io_thread_create(loop);
  handshakes->credit_us = CREDIT_US_MAX;
  handshakes->credited_ms = io_loop_now_ms(loop);
  handshakes->credit_timer = io_timer_create(loop, submit_steps, handshakes);
  fair_queue_init(&handshakes->of_members);
  fair_queue_init(&handshakes->of_others);
  return handshakes;
}

static void end_thread(struct handshake_thread *thread) {
  io_thread_destroy(thread->thread);
  for (size_t i = 0; i < SUBMITTED_MAX; i++) {
    if (thread->submitted[i] != NULL) step_destroy(thread->submitted[i]);
  }
}

void io_handshakes_destroy(struct io_handshakes *handshakes) {
  CHECK(fair_queue_is_empty(&handshakes->of_members) && fair_queue_is_empty(&handshakes->of_others));
  end_thread(&handshakes->normal);
  end_thread(&handshakes->low);
  io_timer_destroy(handshakes->credit_timer);
  free(handshakes);
}

struct io_handshake_step *io_handshake_step(struct io_handshakes *handshakes, uint32_t client,
                                            struct tls_session *session, struct bytes received, io_handshake_done *done,
                                            void *context) {
  CHECK(client < CLIENT_HASHES);
  struct io_handshake_step *step = xmalloc(sizeof *step);
  *step = (struct io_handshake_step){.job = {.work = compute_step, .done = on_step_computed},
                                     .owner = handshakes,
                                     .client = client,
                                     .queue = handshakes->has_member[client] ? &handshakes->of_members
                                                                             : &handshakes->of_others,

                                     .done = done,
                                     .context = context,
                                     .session = session};
  buffer_append_bytes(&step->received, received);
  /* A step that continues a handshake overtakes the steps that begin one. Otherwise an overloaded node would begin many
   * handshakes, and complete none of them in time. */
  fair_queue_add(step->queue, &step->waiting, client, session != NULL);
  submit_steps(handshakes);
  return step;
}

void io_handshake_cancel(struct io_handshake_step *step) {
  fair_queue_remove(step->queue, &step->waiting);
  step->done = NULL;
  if (step->slot == NULL) step_destroy(step);
}
