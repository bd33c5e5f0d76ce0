/* A memory storage with faults (I/O errors, power cuts, a full disk), for specs of the Raft node. */
#ifndef KV_SPEC_FAULTY_STORAGE_H
#define KV_SPEC_FAULTY_STORAGE_H

#include "raft/storage/storage.h"

struct faulty_storage;

struct faulty_storage *faulty_storage_create(void); /* returns owned */
void faulty_storage_destroy(struct faulty_storage *storage);
struct raft_storage *faulty_storage_base(struct faulty_storage *storage);

/* Completes the oldest sync. Sets *number to the number of this sync, and *last_index to the last index that the log
 * had when the sync began. Returns false if no sync is in progress, or if the storage has failed. */
bool faulty_storage_complete(struct faulty_storage *storage, uint64_t *number, uint64_t *last_index);
/* Simulates a power cut: restores the state of the last completed sync. Also ends the effect of
 * faulty_storage_fail and faulty_storage_fail_sync. */
void faulty_storage_crash(struct faulty_storage *storage);
/* Deletes everything, as if the disk was replaced with an empty one. */
void faulty_storage_wipe(struct faulty_storage *storage);
/* Makes the storage fail. From now on, every sync and every change of the log or the hard state returns STATUS_IO, and
 * no earlier sync completes. */
void faulty_storage_fail(struct faulty_storage *storage);
/* Like faulty_storage_fail, but `failed` stays false. So a node learns of the failure only from its next write. */
void faulty_storage_fail_unnoticed(struct faulty_storage *storage);
/* Makes the next sync fail with STATUS_IO. The storage then behaves as after faulty_storage_fail. */
void faulty_storage_fail_sync(struct faulty_storage *storage);
/* Sets the results of `space`, `full` and `is_short` (raft/storage/storage.h). Regardless of this setting,
 * `is_short` returns false if a snapshot at the given index would free no entries. */
void faulty_storage_set_space(struct faulty_storage *storage, uint64_t bytes, bool full, bool is_short);
/* Returns the amount of space that was last requested; 0 if there was no request since faulty_storage_set_space. */
uint64_t faulty_storage_space_wanted(const struct faulty_storage *storage);
/* Sets the maximum size of snapshots. Writing a larger one fails with STATUS_DISK_FULL. */
void faulty_storage_set_snapshot_max(struct faulty_storage *storage, uint64_t bytes_max);
/* Makes all reads of snapshots fail with STATUS_IO. */
void faulty_storage_fail_snapshot_reads(struct faulty_storage *storage);

#endif
