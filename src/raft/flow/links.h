/* Applies base/link_meter.h to the links from a leader to a majority of the voters. Their backlog is the entries of
 * this term that a majority has not received. Only its large writes count toward the limit: small writes never wait, so
 * enough of them would otherwise keep all large ones out.
 *
 * Replies to heartbeats report received entries without waiting for a disk. So slow disks do not look like slow
 * links. */
#ifndef KV_RAFT_FLOW_LINKS_H
#define KV_RAFT_FLOW_LINKS_H

#include "base/link_meter.h"
#include "raft/base/context.h"
#include "raft/flow/held_writes.h"

enum { LINKS_BATCHES_MAX = 256 }; /* further batches are merged with the newest one */

struct links {
  const struct raft_context *context;
  uint64_t term;           /* in which this node leads, and needs the links to commit; 0: none */
  uint64_t received_index; /* a majority has received the log up to this index */
  uint64_t round_trip_ms;  /* to a majority, while the backlog was last too small to delay heartbeats */
  struct link_meter meter;

  uint64_t large_bytes; /* the sum for all batches */
  struct large_batch {
    uint64_t last_index;
    uint64_t bytes;
  } batches[LINKS_BATCHES_MAX]; /* ring of the large writes in the backlog, sorted by index */
  uint32_t batches_first;
  uint32_t batches_count;
};

/* Call this in each turn. `has_waiting`: writes have waited for the links since the last call. */
void links_update(struct links *links, bool has_waiting);
/* Records the size of the large writes that this leader has just appended. */
void links_add_large(struct links *links, uint64_t bytes);
/* Returns whether a large write may follow the log and `queued_bytes` of further large writes. */
bool links_have_room(const struct links *links, uint64_t queued_bytes);
/* Returns whether a held write would be late if it followed the log and `queued_bytes` of further commands.
 * `behind_bytes` is the size of the other held writes. */
bool links_refuse(const struct links *links, uint64_t queued_bytes, const struct held_write *write,
                  uint64_t behind_bytes);

#endif
