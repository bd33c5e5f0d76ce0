/* Decides whether this node could serve clients as the leader. A member can have the whole log, and so win an election,
 * although it could complete no request for a long time. A node is unfit in these cases:
 * - It is stopping.
 * - It is loading the keys of a snapshot.
 * - It is far behind in applying committed entries.
 * - Its disk hangs (stalls.h).
 * - It is a follower, and accepts no new connections.
 *
 * An unfit node tells its leader, so that transfers of the leadership prefer other voters. It starts elections later
 * than other voters. If it wins one anyway, it leads only until another voter is fit. Being unfit never prevents a vote
 * or an election, so a cluster of unfit members still gets a leader.
 *
 * A leader that falls behind with the entries of its own term stays fit: the load is the cause, and any other leader
 * would get the same load. */
#ifndef KV_RAFT_HEALTH_FITNESS_H
#define KV_RAFT_HEALTH_FITNESS_H

#include "raft/health/freshness.h"
#include "raft/health/stalls.h"

/* To measure its lag, the node notes the commit index, and the time until it has applied this index. Then it begins the
 * next measurement. */
struct fitness {
  uint64_t target_index; /* the index that the current measurement waits for; 0: none */
  uint64_t target_ms;    /* when the current measurement began */
  uint64_t kept_up_ms;   /* when a measurement last took less than an election timeout */
  bool was_stuck;        /* raft.was_stuck in the previous turn */
  bool is_unreachable;   /* raft_is_unreachable in the previous turn */

  uint64_t closed_until_ms; /* until then, the node is known to accept no new connections */
};

/* Tells the core if the fitness has changed. Call this in each turn, after stalls_update. `is_leaving`: the node has
 * begun to stop. */
void fitness_update(struct fitness *fitness, struct raft_context *context, const struct freshness *freshness,
                    const struct stalls *stalls, bool is_leaving);
/* Notes that the node accepts no new connections until this time; 0: it accepts them. */
void fitness_note_closed(struct fitness *fitness, uint64_t until_ms);
/* Adds to an outgoing message what the leader must know. */
void fitness_fill(const struct raft_context *context, struct raft_message *message);

#endif
