/* The shares of a node's memory: what each part uses besides the data, and what it may use. The parts keep to `max`,
 * which can change in every turn, and also fall below `used`. server/budget.c has the sizes, and divides the memory.
 * Only the loop thread may use the shares. */
#ifndef KV_TYPES_SHARES_H
#define KV_TYPES_SHARES_H

#include <stdint.h>

enum share_name {
  SHARE_TRAFFIC, /* bytes of bodies, and of responses in the making; also those of writes that are not stored and committed */
  SHARE_PARKED,      /* bytes of requests that wait before they have claimed memory (http/quota/memory.h) */
  SHARE_UPLOADS,     /* bytes that bodies take in their sockets while they wait for SHARE_TRAFFIC */
  SHARE_UNREAD,      /* bytes of responses that clients have not read, and of other buffers of sockets */
  SHARE_CONNECTIONS, /* bytes that the connections of clients need themselves */
  SHARE_REQUESTS,    /* requests in flight */
  SHARE_WATCHES,     /* the weight of the watches of etcd's API */
  SHARE_READS,       /* bytes that reads copy (struct read_memory in kvsm/overlay.h) */
  SHARE_VIEWS,       /* bytes of old values that responses keep (httpapi/calls/held_views.h) */
  SHARE_BACKUPS,     /* bytes of old values that backups and snapshots keep, beyond one copy of the data */
  SHARE_RESULTS,     /* bytes for asynchronous writes and their results */
  SHARE_LOG,         /* bytes that the entries since the last snapshot need in memory */
  /* The last shares are caches. They get what the others leave, and report no use. */
  SHARE_HISTORY,   /* bytes of changes, and as many of the entries that these have replaced */
  SHARE_LOG_CACHE, /* bytes of durable entries */
  SHARE_LOG_TAIL   /* bytes that the entries of the long tail need in memory (struct raft_node_snapshots) */
};
enum { SHARES = SHARE_LOG_TAIL + 1, SHARES_FIRST_CACHE = SHARE_HISTORY };

struct share {
  uint64_t used;
  uint64_t max;
};

#endif
