/* Measures the time from a leader's heartbeat to its reply. A heartbeat has its own connection, and its reply does not
 * wait for a disk. So this time shows a slow link, and tells it from a slow disk.
 *
 * The heartbeat carries the time of its sending in raft_message.sent_us, and the transport returns it with the reply.
 * The result is the median of the last few times, so that one late turn of a loop does not count. */
#ifndef KV_RAFT_HEALTH_ROUND_TRIPS_H
#define KV_RAFT_HEALTH_ROUND_TRIPS_H

#include "raft/base/context.h"

enum { ROUND_TRIPS_KEPT = 5 };

struct peer_round_trips {
  uint64_t member; /* the member number of the peer */
  uint64_t term;   /* the term in which these times were measured */
  uint64_t count;
  uint64_t us[ROUND_TRIPS_KEPT]; /* a ring */
};

struct round_trips {
  const struct raft_context *context;
  struct peer_round_trips peers[MEMBERS_MAX]; /* in the order of members.list */
};

/* Notes a message. For the reply to an AppendEntries, returns the round-trip time to its sender in microseconds.
 * Returns 0 for other messages, and if the time is not known yet. */
uint64_t round_trips_receive(struct round_trips *trips, const struct raft_message *message);
/* Sets `round_trip_us` of the peers in a status. */
void round_trips_fill_status(const struct round_trips *trips, struct raft_status *out);

#endif
