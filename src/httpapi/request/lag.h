/* Decides whether this follower is behind, for example because its disk is slow, hangs or is full. Clients spread their
 * calls over all nodes, so one node that made them wait would slow them all down. A follower that is behind therefore
 * lets the leader answer (calls/leader.h). Only the loop thread may use this module.
 *
 * An entry is overdue if the node has known of its commit for a while, and has still not applied it. The allowed time
 * grows with the round trip to the leader, so that neither distance nor a busy leader counts. A slow disk catches up
 * after each sync. So for LAG_SUSPICION_MS after an overdue entry, the node is behind whenever it lacks an entry.
 *
 * The leader cannot answer for a client that waits for a change of this node's state. So a follower is "left behind",
 * and sends such clients away, if its log lacks an entry whose commit it has known of for LAG_LEFT_BEHIND_MS. Mere
 * progress does not count, because a node whose disk hangs still gets a few entries after each timeout. */
#ifndef KV_HTTPAPI_REQUEST_LAG_H
#define KV_HTTPAPI_REQUEST_LAG_H

#include "distributedkv/gate.h"

enum {
  LAG_PATIENCE_MS = 20,
  LAG_SUSPICION_MS = 500,
  LAG_LOGGED_MS = 5000,
  LAG_LEFT_BEHIND_MS = 10000,
  LAG_SAMPLES = 40
};

struct lag {
  struct distributedkv *dkv;
  uint64_t answered_index;    /* the highest index in the leader's responses that this node has given to clients */
  uint64_t answered_revision; /* their highest revision; see dialect.adopt_response */
  uint64_t patience_ms;       /* the time after which a committed entry is overdue */
  uint64_t reached_ms;        /* the last time at which the node reached a leader */
  bool is_left_behind;
  bool is_in_stretch; /* entries have been overdue at this follower, without a break of LAG_SUSPICION_MS */

  /* The other members are private. */
  uint64_t committed_index; /* see struct raft_freshness */
  bool reaches_leader;
  uint64_t timed_index; /* the committed entry whose wait is being timed */
  uint64_t timed_since_ms;
  uint64_t overdue_index; /* the last entry that was overdue */
  uint64_t suspected_until_ms;
  uint64_t stretch_since_ms;
  bool is_stretch_logged;
  uint64_t samples[LAG_SAMPLES]; /* a ring with the values of committed_index during LAG_LEFT_BEHIND_MS */
  uint64_t samples_count;        /* since the time 0 */
  uint64_t old_index;            /* the last value that has left the ring */
};

/* Call this in each turn, after entries were applied. Returns the time at which an entry becomes overdue; UINT64_MAX if
 * none does. */
uint64_t lag_update(struct lag *lag, const struct raft_freshness *freshness);
/* Notes that a response has waited in vain for this entry. */
void lag_note_overdue(struct lag *lag, uint64_t index);
/* Notes that a client gets a response of the leader. */
void lag_note_answer(struct lag *lag, uint64_t index, uint64_t revision);

/* Returns whether an entry was overdue recently. Then no response should wait for one. */
bool lag_is_suspected(const struct lag *lag);
/* Returns whether the node is behind, and has a leader that can answer instead. */
bool lag_is_behind(const struct lag *lag);
/* Returns the highest revision that a client can have got from this node. No later response may have a lower one. */
uint64_t lag_shown_revision(const struct lag *lag);

#endif
