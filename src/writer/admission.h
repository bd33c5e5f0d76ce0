/* Decides whether a write of a client enters the queue (writer/queue.h) now, later or never. Only the loop thread calls
 * these functions.
 *
 * While the log has too much work that is not applied yet, writes are held back in front of the queue, and enter it
 * in a fair order. So a client that sends many costly commands delays the write of another client by about one of
 * them. A write that is still held back at its deadline ends with STATUS_OVERLOADED. Writes are also held back if
 * only the results of earlier writes can show whether the store has room for them (writer/room.h).
 *
 * Large writes are also held back while the links to a majority have a backlog (raft/flow/links.h). Small writes of
 * other origins pass them. The large ones leave in the order of their arrival, as they would in the log, so a very
 * large one does not wait for ever. Under overload, the oldest ones end with STATUS_OVERLOADED. */
#ifndef KV_WRITER_ADMISSION_H
#define KV_WRITER_ADMISSION_H

#include "writer/forgetting.h"
#include "writer/held_writes.h"
#include "writer/queue.h"

struct write_admission {
  struct intake *intake;
  struct kvsm *sm;
  struct write_queue *queue;
  struct room *room;
  struct forgetting *forgetting;
  const struct lease_clock *lease_clock;
  struct writer_metrics *metrics;

  uint64_t bytes_max; /* the limit for the held writes and the unfinished entries */
  struct held_writes held;
  /* struct raft_wait: the held writes. Those in `refused` never enter the log, and wait for their turn to end. */
  struct list holding, refused;
  enum status refusal;       /* the status for `refused`: the newest reason to refuse held writes */
  bool links_are_bottleneck; /* the links, and not the pending work, were the last reason to hold writes back */
  bool awaits_results;       /* the held writes wait until all earlier writes are applied */
};

void write_admission_init(struct write_admission *admission);  /* the pointers must be set, and all other fields zero */
void write_admission_close(struct write_admission *admission); /* ends the held writes */
void write_admission_deinit(struct write_admission *admission); /* no write may be held */
void write_admission_limit_bytes(struct write_admission *admission, uint64_t bytes_max);
/* Implements consensus_ops.propose. */
enum status write_admission_propose(struct write_admission *admission, struct bytes command, struct raft_wait *wait);
/* Implements raft_writer_ops.withdraw for a held write. */
void write_admission_withdraw(struct write_admission *admission, struct raft_wait *wait, bool is_late);
/* Moves held writes to the queue, as far as the pending work and the links allow. Refuses them if this node accepts no
 * writes. Works for one time slice; write_admission_can_release says whether there is more to do. */
void write_admission_release(struct write_admission *admission);
bool write_admission_can_release(const struct write_admission *admission);
/* Returns for how long the oldest held write that can still enter the log has waited; 0 if there is none. */
uint64_t write_admission_longest_wait_ms(const struct write_admission *admission);

#endif
