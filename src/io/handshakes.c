/* Each address has a queue of waiting steps. The first step of each queue is also in `turns`. When it leaves its queue,
 * the next step of that queue goes to the end of `turns`. The thread gets only a few steps in advance, because a later
 * step cannot overtake them. */
#include "io/handshakes.h"

#include "base/check.h"
#include "io/workers.h"
#include "tls/tls.h"
#include "types/limits.h"

#include <stdlib.h>

enum { SUBMITTED_MAX = 4 }; /* number of steps that keep the thread busy during a turn of the loop */

struct io_handshakes {
  struct tls *tls;
  struct io_thread *thread;                           /* owned */
  struct io_handshake_step *submitted[SUBMITTED_MAX]; /* the steps that the thread has; NULL: a free slot */
  struct list turns;                                  /* struct io_handshake_step by `turn` */
  struct list queues[CLIENT_HASHES];                  /* struct io_handshake_step by `queued` */
};

struct io_handshake_step {
  struct io_job job;
  struct io_handshakes *owner;
  struct list *queue;              /* the queue of the client's address */
  struct list queued;              /* link in `queue`; self-linked after the step was submitted */
  struct list turn;                /* link in owner->turns; self-linked unless the step is the first of its queue */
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

static void leave_queue(struct io_handshake_step *step) {
  bool was_first = !list_empty(&step->turn);
  list_remove(&step->queued);
  list_remove(&step->turn);
  if (was_first && !list_empty(step->queue))
    list_push_back(&step->owner->turns, &CONTAINER_OF(step->queue->next, struct io_handshake_step, queued)->turn);
}

static void submit_steps(struct io_handshakes *handshakes) {
  for (size_t i = 0; i < SUBMITTED_MAX && !list_empty(&handshakes->turns); i++) {
    if (handshakes->submitted[i] != NULL) continue;
    struct io_handshake_step *step = CONTAINER_OF(handshakes->turns.next, struct io_handshake_step, turn);
    leave_queue(step);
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
  list_init(&handshakes->turns);
  for (size_t i = 0; i < CLIENT_HASHES; i++)
    list_init(&handshakes->queues[i]);
  return handshakes;
}

void io_handshakes_destroy(struct io_handshakes *handshakes) {
  CHECK(list_empty(&handshakes->turns));
  io_thread_destroy(handshakes->thread);
  for (size_t i = 0; i < SUBMITTED_MAX; i++) {
    if (handshakes->submitted[i] != NULL) step_destroy(handshakes->submitted[i]);
  }
  free(handshakes);
}

struct io_handshake_step *io_handshake_step(struct io_handshakes *handshakes, uint32_t client,
                                            struct tls_session *session, struct bytes received, io_handshake_done *done,
                                            void *context) {
  CHECK(client < CLIENT_HASHES);
  struct list *queue = &handshakes->queues[client];
  struct io_handshake_step *step = xmalloc(sizeof *step);
  *step = (struct io_handshake_step){.job = {.work = compute_step, .done = on_step_computed},
                                     .owner = handshakes,
                                     .queue = queue,
                                     .done = done,
                                     .context = context,
                                     .session = session};
  buffer_append_bytes(&step->received, received);
  list_init(&step->turn);
  if (list_empty(queue)) list_push_back(&handshakes->turns, &step->turn);
  /* A later step of a handshake goes to the second place of its queue. If each step waited for the whole queue, an
   * overloaded node would begin many handshakes, and complete none of them in time. */
  list_push_back(session != NULL ? queue->next->next : queue, &step->queued);
  submit_steps(handshakes);
  return step;
}

void io_handshake_cancel(struct io_handshake_step *step) {
  leave_queue(step);
  step->done = NULL;
  if (step->slot == NULL) step_destroy(step);
}
