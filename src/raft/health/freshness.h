/* Says how old the state of a Raft node may be (struct raft_freshness in distributedkv/consensus.h).
 *
 * The applied state is always a prefix of the committed log, but the prefix can be short:
 *   - After a restart, the state is only the newest snapshot, until a leader says which entries are committed.
 *   - A new leader has not applied the last entries of its predecessor.
 *   - A node without a leader gets no entries.
 *   - A follower with a full or hung disk gets heartbeats, but no entries. So does a follower that waits for a
 *     snapshot.
 *
 * This module only reports what the node knows by itself. Only a linearizable read (reads.h) proves that the state is
 * current. */
#ifndef KV_RAFT_HEALTH_FRESHNESS_H
#define KV_RAFT_HEALTH_FRESHNESS_H

#include "raft/base/context.h"

struct freshness {
  struct raft_context *context;
  uint64_t leader_seen_ms; /* when this node last led or heard from a leader; at first, the time of its start */
  uint64_t leader_commit;  /* the highest commit index that a leader has sent */
  uint64_t commit_term;    /* the term of that leader */
  uint64_t leader_term;    /* the term of the last leader that sent an AppendEntries; 0: none yet */
  uint64_t followed_ms;    /* when this node last applied entries, or lacked no committed entry */
  uint64_t applied;        /* value of last_applied in the previous turn */
  bool has_caught_up;      /* since its start, this node has applied all entries that its leader had committed */
  bool is_fence_queued;    /* a write before the fence may not be in the log yet */
  uint64_t fence_index;    /* the last log index before the fence */
  uint64_t fence_term;     /* the term in which fence_index was set */

  /* These fields measure the age of the state. A busy node always lags a little, so it records a commit index and its
   * time (`goal_index`, `goal_ms`). Once it has applied that index, it sets `current_ms` to `goal_ms`. */
  uint64_t heard_ms;   /* when this node last learned the commit index from a leader, or led a majority that replied */
  uint64_t resumed_ms; /* when messages arrived again after a silence, if they do not count yet; 0: no silence */
  uint64_t goal_index; /* the commit index at `goal_ms` */
  uint64_t goal_ms;    /* an earlier value of `heard_ms` */
  uint64_t current_ms; /* the state has all entries that were committed at this time */
  uint64_t applied_term; /* the last term in which this node has applied an entry of its leader */
  uint64_t repliers;     /* leader: a bit for each position in members.list that has replied since `replied_ms` */
  uint64_t replied_ms;

  /* From the requests of a follower for a read index, including its pings. One request at a time is timed. */
  uint64_t read_index; /* the highest one in a reply */
  uint64_t timed_id;
  uint64_t timed_until_ms; /* an election timeout after the request; 0: it has got its reply */
  uint64_t round_trip_ms;
};

void freshness_init(struct freshness *freshness, struct raft_context *context);
/* Call this after the core has handled an AppendEntries. Returns whether the message is from the current leader. */
bool freshness_receive(struct freshness *freshness, const struct raft_message *message);
/* Call this after the core has handled any other message. */
void freshness_receive_reply(struct freshness *freshness, const struct raft_message *message);
/* Sends a request for a read index to a member, and times it if the member leads. */
void freshness_ask(struct freshness *freshness, const struct member *member, uint64_t id);
void freshness_receive_read_reply(struct freshness *freshness, const struct raft_message *message);
/* Returns the number of committed entries that are not applied. It uses the commit index in the leader's messages. The
 * node's own commit index would hide the lag, because it never exceeds the end of the node's log. */
uint64_t freshness_lag(const struct freshness *freshness);
/* Returns the time from which the silent leader of this follower counts as lost; UINT64_MAX: it follows no leader. */
uint64_t freshness_leader_lost_ms(const struct freshness *freshness);
/* Call this in each turn, after entries were applied. `has_queued` says whether writes wait to enter the log. */
void freshness_update(struct freshness *freshness, bool has_queued);
/* These functions implement consensus_ops.fence and consensus_ops.freshness. */
void freshness_fence(struct freshness *freshness);
struct raft_freshness freshness_get(const struct freshness *freshness);

#endif
