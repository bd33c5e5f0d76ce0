#include "io/handshakes.h"

#include "base/check.h"
#include "io/fair_queue.h"
#include "io/workers.h"
#include "tls/tls.h"

#include <stdlib.h>

/* The number of steps that the thread has at a time. It is large enough to keep the thread busy during a turn of the
 * loop. It is small, because the thread runs steps in order, so the step of a new address waits for all of them. */
enum { SUBMITTED_MAX = 4 };

struct io_handshakes {
  struct tls *tls;
  struct io_thread *thread;                           /* owned */
  struct io_handshake_step *submitted[SUBMITTED_MAX]; /* the steps that the thread has; NULL: a free slot */
  struct fair_queue waiting;                          /* struct io_handshake_step by `waiting` */
};

struct io_handshake_step {
  struct io_job job;
  struct io_handshakes *owner;
  struct fair_item waiting;
  struct io_handshake_step **slot; /* the slot in owner->submitted; NULL: the step still waits */
  io_handshake_done *done;         /* NULL: the step was cancelled after it was submitted */
  void *context;
  /* Only the thread uses these fields while it has the step. */
  struct tls_session *session; /* owned; NULL while a first step waits */
  struct buffer received;      /* the bytes that the session has not consumed */
};

static void step_destroy(struct io_handshake_step *step) {
  tls_close(step->session);
  buffer_deinit(&step->received);
  free(step);
}

static void submit_steps(struct io_handshakes *handshakes) {
  for (size_t i = 0; i < SUBMITTED_MAX && !fair_queue_is_empty(&handshakes->waiting); i++) {
    if (handshakes->submitted[i] != NULL) continue;
    struct io_handshake_step *step =
        CONTAINER_OF(fair_queue_pop(&handshakes->waiting), struct io_handshake_step, waiting);
    if (step->session == NULL) step->session = tls_accept(handshakes->tls);
    handshakes->submitted[i] = step;
    step->slot = &handshakes->submitted[i];
    io_thread_run(handshakes->thread, &step->job);
  }
}

/* Runs on the thread. */
static void compute_step(struct io_job *job) {
  struct io_handshake_step *step = CONTAINER_OF(job, struct io_handshake_step, job);
  io_lower_priority();
  buffer_consume(&step->received, tls_handshake(step->session, buffer_view(&step->received)));
}

static void on_step_computed(struct io_job *job) {
  struct io_handshake_step *step = CONTAINER_OF(job, struct io_handshake_step, job);
  *step->slot = NULL;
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
  handshakes->thread = io_thread_create(loop);
  fair_queue_init(&handshakes->waiting);
  return handshakes;
}

void io_handshakes_destroy(struct io_handshakes *handshakes) {
  CHECK(fair_queue_is_empty(&handshakes->waiting));
  io_thread_destroy(handshakes->thread);
  for (size_t i = 0; i < SUBMITTED_MAX; i++) {
    if (handshakes->submitted[i] != NULL) step_destroy(handshakes->submitted[i]);
  }
  free(handshakes);
}

struct io_handshake_step *io_handshake_step(struct io_handshakes *handshakes, uint32_t client,
                                            struct tls_session *session, struct bytes received, io_handshake_done *done,
                                            void *context) {
  struct io_handshake_step *step = xmalloc(sizeof *step);
  *step = (struct io_handshake_step){.job = {.work = compute_step, .done = on_step_computed},
                                     .owner = handshakes,

                                     .done = done,
                                     .context = context,
                                     .session = session};
  buffer_append_bytes(&step->received, received);
  /* A handshake that has begun is urgent. If each of its steps waited for the whole queue, an overloaded node would
   * begin many handshakes, and complete none of them in time. */
  fair_queue_add(&handshakes->waiting, &step->waiting, client, session != NULL);
  submit_steps(handshakes);
  return step;
}

void io_handshake_cancel(struct io_handshake_step *step) {
  fair_queue_remove(&step->owner->waiting, &step->waiting);
  step->done = NULL;
  if (step->slot == NULL) step_destroy(step);
}
