/* Keeps the data within what the voters can hold. All members store the same data, so without this limit they would
 * all run out of memory or disk together, and then nobody could delete anything.
 *
 * Each member sends its limits with its replies to AppendEntries. The leader judges a write before it enters the log:
 * - Far from the limits, it only counts the bytes of the write.
 * - Otherwise it estimates the growth (kvsm/growth.h). If the answer depends on writes that are not applied yet, the
 *   write waits for them. So writes in flight neither overrun a limit, nor cause a wrong refusal.
 *
 * After a refusal near a limit, the store is FULL: it refuses all growth, however small, until it has gained some room.
 *
 * The weakest voter sets the limits for memory and quotas. For disks, the limit is what a majority of the voters in
 * contact can hold, so the same majority can always commit a deletion. A smaller disk is left behind, and its member is
 * not ready until it has room again. If this member leads, it hands over before its disk runs out.
 *
 * A learner that cannot hold the data gets no vote, because its limits would make the store full for everybody.
 *
 * A disk is OVERFULL if it has no room for further snapshots of the data. If the majority needs such a disk, only
 * deletions and other upkeep may use the rest of its log. */
#ifndef KV_RAFT_FLOW_CAPACITY_H
#define KV_RAFT_FLOW_CAPACITY_H

#include "kvsm/growth.h"
#include "raft/base/context.h"
#include "types/store_limits.h"

struct capacity {
  const struct raft_context *context;
  struct store_limits own;
  struct capacity_report {
    uint64_t member;
    uint64_t term;
    struct store_limits limits;
    bool is_overfull;     /* stays true when the disk has no free space left at all */
  } reports[MEMBERS_MAX]; /* the last report of each other member; it stays valid while this member is down */
  struct fullness {
    bool is_full;
    uint64_t used_bytes, limit_bytes; /* when the store became full */
  } full[STORE_RESOURCES];
  /* Entries of this size fit whatever they contain. This holds while the term and the members stay the same. */
  uint64_t safe_bytes, safe_term, safe_members_index;
  /* A write in flight may fit only because it also deletes keys. An overwrite behind it could create them again. */
  bool has_move_ahead;
  bool doubts_disk_limit; /* the last judged write does not fit the disks that are known so far */
  uint64_t disk_bytes;    /* the limit for disks in the previous turn */
  uint64_t hand_over_ms;  /* the earliest time for the next result of capacity_successor */
  uint64_t arrived_bytes; /* of the snapshot that this node is receiving; raft/node/node.c sets this */
};

/* The writes of clients that are queued or in the log, but not applied. */
struct writes_ahead {
  bool exist;
  uint64_t queued_bytes;
};

void capacity_set_own(struct capacity *capacity, struct store_limits limits);
/* Adds this node's limits to an outgoing message, or that the receiver is left behind. */
void capacity_fill(const struct capacity *capacity, struct raft_message *message);
void capacity_receive(struct capacity *capacity, const struct raft_message *message);
uint64_t capacity_limit(const struct capacity *capacity, int resource); /* the one in force; UINT64_MAX: none */
/* Returns whether this leader knows the limits of a member, and the size of the data. */
bool capacity_can_judge(const struct capacity *capacity, uint64_t member);
/* Returns the resource of which a learner has too little for the data, or -1. A leader can ask about any member, other
 * nodes only about themselves. */
int capacity_lack(const struct capacity *capacity, uint64_t member);
void capacity_log_lack(const char *id, int resource);
/* Returns which share of the limit for a resource data of this size would take; 1: all of it. */
double capacity_share(const struct capacity *capacity, int resource, struct data_size size);
/* Notices that a full store has room again. Call this in each turn, after applying. */
void capacity_update(struct capacity *capacity);
/* Decides whether a leader may queue a command now. Returns STATUS_OK, STATUS_STORE_FULL or STATUS_DISK_FULL; or
 * STATUS_OVERLOADED if the command must be judged again when no writes are ahead, and no reports are awaited. */
enum status capacity_admit(struct capacity *capacity, struct bytes command, struct writes_ahead ahead);
/* Returns whether a write waits for voters that have not replied to this new leader yet, and may have larger disks. */
bool capacity_awaits_reports(const struct capacity *capacity);
/* Returns the voter to which this leader should hand over now, because its own disk is too small; or RAFT_NONE. */
uint64_t capacity_successor(struct capacity *capacity);
/* Sets `store` and `limits`. A leader goes by the limits of the voters, any other node by its own. */
void capacity_fill_status(const struct capacity *capacity, struct raft_status *out);

#endif
