/* What a running node does when one of its files is damaged. The state machine has the effect of all applied entries,
 * so a new snapshot replaces a damaged snapshot, and also the damaged part of the log (snapshot/taker.h). The node
 * keeps working meanwhile, because the cluster may need it for a majority.
 *
 * The node stops only if the damage affects data that is not in its memory. */
#ifndef KV_RAFT_HEALTH_DAMAGE_H
#define KV_RAFT_HEALTH_DAMAGE_H

#include "raft/base/context.h"

/* Reports that the file of this snapshot is damaged or missing. Does nothing if a newer snapshot has replaced it. */
void damage_note_snapshot(struct raft_context *context, struct snapshot_mark mark, const char *why);
/* Reports that one of these entries could not be read for another member. */
void damage_note_entries(struct raft_context *context, uint64_t first, uint64_t last);

/* These functions stop the node, because it needs data that cannot be read. `status` is the error of the read. */
void damage_give_up_log(struct raft_context *context, uint64_t first, uint64_t last, enum status status);
void damage_give_up_snapshot(struct raft_context *context, struct snapshot_mark mark, const char *why);

#endif
