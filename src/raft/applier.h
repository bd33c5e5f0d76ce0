/* Applies committed entries to the state machine, in log order, and completes the writes that wait for them. */
#ifndef KV_RAFT_APPLIER_H
#define KV_RAFT_APPLIER_H

#include "raft/health/digests.h"
#include "raft/proposals.h"

struct applier {
  struct raft_context *context;
  struct proposals *proposals;
  struct digests *digests;
  /* Committed entries. They are copied from the log, because the `done` callback of a write must not run while the log
   * is locked. */
  struct buffer entries;
  size_t applied_bytes;
  struct command command; /* the command that is being applied; borrows from `entries` */
  uint64_t command_index; /* the log index of `command`; 0: none */
};

void applier_run(struct applier *applier);
/* Skips the entries up to `mark`. Writes that wait for these entries end with STATUS_TIMEOUT. Call this when a
 * snapshot that covers these entries has replaced the state. */
void applier_skip_to(struct applier *applier, struct snapshot_mark mark);

#endif
