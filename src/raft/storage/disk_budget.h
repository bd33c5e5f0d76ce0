/* Divides the space of a disk between the snapshots and the log. The node writes a new snapshot before it removes the
 * old one and the log. So the data must stop growing while the disk still holds two snapshots and a few segments;
 * otherwise the log could take no further entry, not even a deletion.
 *
 * The budget depends on the free space plus the node's own files. This sum stays the same while the node writes and
 * removes files, so the limit for the data is steady. Any thread may call these functions. */
#ifndef KV_RAFT_STORAGE_DISK_BUDGET_H
#define KV_RAFT_STORAGE_DISK_BUDGET_H

#include "raft/storage/disk.h"
#include "types/store_limits.h"

struct snapshot_files;

struct disk_usage {
  uint64_t total_bytes; /* the free space, the log and the snapshots; 0: unknown, or more than any data needs */
  uint64_t free_bytes;  /* includes the space of unfinished snapshots, and of removed ones that are still open */
  bool is_outdated;     /* the last measurement gave no reliable answer */
};

struct disk_demand {
  uint64_t least_bytes, usual_bytes; /* the sizes of segments */
  uint64_t covered_bytes;            /* the segments that can be removed without another snapshot */
  uint64_t snapshot_index;           /* of the newest snapshot */
  uint64_t snapshot_bytes;           /* the size of the next snapshot */
};

/* All fields are 0 if there is no budget. */
struct disk_budget {
  uint64_t snapshot_bytes_max; /* as in struct store_limits */
  uint64_t segment_bytes_max;
  bool lacked_space;       /* at the last update */
  uint64_t snapshot_index; /* at the last update */
};

/* Returns true if there is a budget, and the disk has space for the next snapshot of the data. */
static inline bool disk_budget_holds_data(const struct disk_budget *budget) {
  return budget->snapshot_bytes_max > STORE_DISK_EXHAUSTED;
}

/* Measures the disk, and blocks meanwhile. Keeps the sizes in *usage if the disk gives no reliable answer now. */
void disk_usage_measure(struct disk *disk, struct snapshot_files *files, struct disk_usage *usage);
void disk_budget_update(struct disk_budget *budget, struct disk_usage usage, const struct disk_demand *demand);

#endif
