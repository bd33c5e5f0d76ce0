/* Applies base/link_meter.h to the links from a leader to a majority of the voters. Their backlog is the entries of
 * this term that a majority has not received.
 *
 * Replies to heartbeats report received entries without waiting for a disk. So slow disks do not look like slow
 * links. */
#ifndef KV_RAFT_FLOW_LINKS_H
#define KV_RAFT_FLOW_LINKS_H

#include "base/link_meter.h"
#include "raft/base/context.h"
#include "raft/flow/held_writes.h"

struct links {
  const struct raft_context *context;
  uint64_t term;           /* in which this node leads, and needs the links to commit; 0: none */
  uint64_t received_index; /* a majority has received the log up to this index */
  uint64_t round_trip_ms;  /* to a majority, while the backlog was last too small to delay heartbeats */
  struct link_meter meter;
};

/* Call this in each turn. `has_waiting`: writes have waited for the links since the last call. */
void links_update(struct links *links, bool has_waiting);
/* Returns whether a large write may follow the log and `queued_bytes` of further commands. */
bool links_have_room(const struct links *links, uint64_t queued_bytes);
/* Returns whether such a write would be late. `behind_bytes` is the size of the other held writes. */
bool links_refuse(const struct links *links, uint64_t queued_bytes, const struct held_write *write,
                  uint64_t behind_bytes);

#endif
