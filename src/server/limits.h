/* Derives the limits for the data from the options, the memory and the disk of this node, by the sizing rules
 * (manual/sizing.md). Only the loop thread calls these functions. */
#ifndef KV_SERVER_LIMITS_H
#define KV_SERVER_LIMITS_H

#include "server/storage.h"
#include "types/store_limits.h"

struct server_limits {
  const struct config *config;
  struct storage *storage;
  struct kvsm *sm;
  uint64_t memory_bytes; /* what the process may use; UINT64_MAX at first */
  uint64_t due_ms;       /* when to read the limit of memory again, which can change while the node runs */
  struct store_limits current;
};

/* Updates `current`. Call this in each turn. */
void server_limits_update(struct server_limits *limits, uint64_t now_ms);

#endif
