/* Finds out whether a follower can connect to its leader. Heartbeats do not show this, because they arrive on the
 * leader's connections. But a follower needs its own connections for reads and forwarded writes, and clients use the
 * same address.
 *
 * A follower without reads therefore sends a ping from time to time, which takes the place of a heartbeat. If the
 * leader does not reply, the follower says so in its replies to heartbeats:
 * - At first, that it misses the leader. If too many voters do, leases do not age (writer/lease_clock.h).
 * - After several pings, that it could replace the leader, provided that a majority of the voters replies to its
 *   pings. If a majority says this, the leader hands over (core/succession.c). So followers whose own connections are
 *   broken depose nobody.
 *
 * Pings use an open connection. server/reachability.h finds a leader that only refuses new ones. */
#ifndef KV_RAFT_HEALTH_LEADER_PINGS_H
#define KV_RAFT_HEALTH_LEADER_PINGS_H

#include "raft/health/freshness.h"

enum { PING_ID = 0 }; /* a ping is a request for a read index with this id; any node refuses it at once */

struct leader_pings {
  const struct raft_context *context;
  struct freshness *freshness;
  uint64_t leader;     /* the last known leader */
  uint64_t due_ms;     /* when to send the next regular ping; the extra ones for leases are not counted */
  uint64_t count;      /* the number of regular pings since the last reply of `leader` */
  uint64_t traffic_ms; /* when a ping was last sent to the leader, or a reply came */
  uint64_t missed_ms;  /* when the oldest ping without a reply is overdue; 0: there is none */
  uint64_t repliers;   /* a bit for each position in members.list that has replied since the last ping */
  bool reaches_others; /* a majority of the voters had replied to the ping before */
  uint64_t owed_ms;    /* leader: the total delay still to add to heartbeats, to offset the traffic of pings */

  uint64_t offer_term, offer_until_ms; /* see leader_pings_offer_replacement */
};

/* Sends the pings that are due. Needs no deadline, because each heartbeat causes a turn. */
void leader_pings_run(struct leader_pings *pings);
/* Handles a request for a read index, or a reply to one. */
void leader_pings_receive(struct leader_pings *pings, const struct raft_message *message);
void leader_pings_link_down(struct leader_pings *pings, uint64_t peer);
/* Tells the current leader until `until_ms` that this node could replace it, even if it replies to pings. */
void leader_pings_offer_replacement(struct leader_pings *pings, uint64_t until_ms);
/* Adds to an outgoing message what the leader must know. */
void leader_pings_fill(const struct leader_pings *pings, struct raft_message *message);
/* Returns whether the leader has not replied to the requests of this follower for several election timeouts. */
bool leader_pings_are_unanswered(const struct leader_pings *pings);
/* Returns how long a leader without other work may sleep beyond its next heartbeat. */
uint64_t leader_pings_heartbeat_slack_ms(const struct leader_pings *pings);
void leader_pings_note_late_heartbeat(struct leader_pings *pings, uint64_t late_ms);

#endif
