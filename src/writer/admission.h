/* Decides whether a write of a client enters the queue (writer/queue.h) now, waits in front of it as a HELD write, or
 * is refused. Only the loop thread calls these functions. The first rule that applies to a new write decides:
 *   1. REFUSE with the status of intake_admit if this node accepts no writes, for example because it does not lead.
 *   2. REFUSE with STATUS_TOO_LARGE if the command fits into no message between members.
 *   3. REFUSE with STATUS_UNSUPPORTED if the cluster's level is too low for the command (STATUS_NO_LEADER while a new
 *      leader does not know the level), or with STATUS_OVERLOADED if it could overtake a write held at a lower level.
 *   4. REFUSE with STATUS_OVERLOADED if the unfinished writes would take too much memory.
 *   5. ADMIT a change of the tokens, so that an admin can stop a client that overloads the cluster.
 *   6. WAIT if the write is large, and the links to a majority have a backlog (raft/flow/links.h).
 *   7. WAIT behind other held writes. If the links are the bottleneck, small writes of other origins pass them.
 *   8. WAIT if the log has too much unapplied work, so that a client with many costly commands delays the write of
 *      another client by about one of them. Cheap writes, such as renewals, have a higher limit.
 *   9. REFUSE if the write may lose a guest (kvsm/guests.h). WAIT if that depends on the unapplied writes.
 *  10. Follow writer/room.h, but WAIT instead of a refusal if old client records will make room (writer/forgetting.h).
 *
 * When the work and the links allow it, held writes leave in a fair order (writer/held_writes.h), and rules 9 and 10
 * judge them. On slow links, large ones leave in the order of their arrival, so a very large one does not starve.
 * A held write is also refused if this node stops accepting writes (rule 1), and with STATUS_OVERLOADED at its
 * deadline, if the links cannot deliver it in time, or if its token loses a secret. */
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
  bool awaits_results;       /* the last verdict of rule 9 or 10 was WAIT; held writes stay until it can change */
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
