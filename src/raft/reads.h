/* Linearizable reads (thesis 6.4). A read at the leader uses the current commit index as its read index, and starts
 * a read round: the other members confirm that this node still leads. A follower asks the leader for the read index,
 * once for all reads of a turn. In both cases, the read ends when this node has applied all entries up to the read
 * index.
 *
 * When the leader changes, unconfirmed reads are restarted. */
#ifndef KV_RAFT_READS_H
#define KV_RAFT_READS_H

#include "raft/health/freshness.h"

enum { INDEX_BITS = 64 };

struct reads {
  struct raft_context *context;
  struct freshness *freshness;
  uint32_t waiting; /* number of reads that have not ended */

  struct list unsent;                   /* struct raft_wait: new reads, without a round or a request to the leader */
  struct list sent;                     /* reads that wait for their round, or for the leader's reply */
  struct list applying[INDEX_BITS + 1]; /* reads whose index is not applied yet; sorted by reads_await */
  uint64_t applied;                     /* value of last_applied when `applying` was last sorted */
  struct list ready;                    /* struct raft_wait: reads whose index is applied */

  uint64_t request_id; /* follower: id of the newest read request to the leader */
  uint64_t request_ms; /* follower: when it was sent */
  uint64_t replied_id; /* follower: id of the newest request with a reply, or from before a change of the leader */
  uint64_t retry_ms;   /* follower: when to ask the leader again; UINT64_MAX: no reply is expected */

  uint32_t remote_count;
  struct list remote_unsent; /* leader: struct remote_read, the read requests of followers */
  struct list remote_sent;
};

void reads_init(struct reads *reads, struct raft_context *context, struct freshness *freshness);
void reads_deinit(struct reads *reads);
/* These functions implement consensus_ops.read_index and consensus_ops.wait_applied. */
enum status reads_queue(struct reads *reads, struct raft_wait *wait);
enum status reads_queue_applied(struct reads *reads, struct raft_wait *wait);
/* These functions handle a follower's request for a read index, and the leader's reply to such a request. */
void reads_receive_request(struct reads *reads, const struct raft_message *message, void *token);
void reads_receive_reply(struct reads *reads, const struct raft_message *message);
/* Begins one round, or sends one request to the leader, for all new reads together. */
void reads_start(struct reads *reads);
/* Returns when reads_start must be called again; UINT64_MAX: never. */
uint64_t reads_deadline_ms(const struct reads *reads);
/* Handles the reads whose round is confirmed:
 * - Reads of this node begin to wait until their read index is applied.
 * - Requests of followers get a reply. */
void reads_confirm(struct reads *reads);
/* Restarts the unconfirmed reads of this node, and refuses the pending read requests of other members. Call this after
 * a change of the leader, the term or the role. */
void reads_restart(struct reads *reads);
/* Ends the reads whose read index is applied, as many as fit into a time slice. */
void reads_finish(struct reads *reads);
void reads_cancel(struct reads *reads, struct raft_wait *wait); /* forgets a read without calling its `done` */
void reads_end(struct reads *reads, struct raft_wait *wait, enum status status);

#endif
