/* The storage of a node: a data directory, or memory. It combines the directory, the snapshot files and the
 * write-ahead log, and runs the jobs of the log. */
#ifndef KV_SERVER_STORAGE_H
#define KV_SERVER_STORAGE_H

#include "faults/disk.h"
#include "io/loop.h"
#include "kvsm/kvsm.h"
#include "raft/storage/storage.h"
#include "raft/storage/wal.h"
#include "server/datadir.h"
#include "server/harness.h"
#include "types/config.h"

struct storage;

/* Creates the storage of a node, in memory if config->data is "". Keeps `config` and `harness` (NULL: none).
 * Returns owned. */
struct storage *storage_create(const struct config *config, uint64_t cache_bytes_max, struct server_harness *harness);

/* Opens the data directory, recovers the log, and loads the newest snapshot into `sm`, which must be empty. Blocks, and
 * can run on any thread. No other thread may use `storage` or `sm` during the call. When it has returned, call
 * storage_start or storage_close.
 *
 * After an error, `err` names the file and says what to do. The errors are:
 * - STATUS_INVALID: the directory cannot be used.
 * - STATUS_CORRUPT: the directory is damaged.
 * - STATUS_UNSUPPORTED: a newer version has written the directory.
 * - STATUS_CLOSED: storage_stop_opening was called.
 * - Any other status: an error of the disk. */
enum status storage_open(struct storage *storage, const struct config *config, struct kvsm *sm, struct error *err);
/* Another thread can call the next two functions while storage_open runs. storage_stop_opening makes storage_open
 * return STATUS_CLOSED soon. storage_opening_bytes returns how many bytes storage_open has read so far. */
void storage_stop_opening(struct storage *storage);
uint64_t storage_opening_bytes(const struct storage *storage);

/* Returns the number of the disk, and the number of this start of the node. In-memory storage counts as a new disk at
 * each start. Call this after storage_open. */
struct datadir_identity storage_identity(const struct storage *storage);
/* Resets the start count of a data directory that turned out to be an older copy (datadir_reset_starts). Blocks. Only
 * the first call has an effect. Does nothing if the storage is in memory. */
void storage_reset_starts(struct storage *storage);

/* Starts the threads that write the log. Call this function and all functions below on the loop thread. */
void storage_start(struct storage *storage, struct io_loop *loop);
struct raft_storage *storage_base(struct storage *storage);
/* Reads the segments that the start has skipped, in the background, once `last_applied` shows that the node has
 * replayed its log. Keeps at most `entries_max` entries. Returns true until it has ended. Call this in each turn. */
bool storage_read_tail(struct storage *storage, uint64_t last_applied, uint64_t entries_max);
/* Sets *number and *last_index for the next completed sync. Returns false if there is none. At the end of each turn,
 * call this function until it returns false. */
bool storage_take_completed(struct storage *storage, uint64_t *number, uint64_t *last_index);
/* Returns the disk that injects faults; NULL if faults are not enabled, or the storage is in memory. */
struct fault_disk *storage_fault_disk(struct storage *storage);
const struct wal_metrics *storage_metrics(const struct storage *storage); /* NULL in memory */
/* Returns the time in which 99 % of the recent batches of the log were written and synced, rounded up; at least the age
 * of the running one. 0: there was no such batch. */
uint64_t storage_sync_p99_ms(const struct storage *storage, uint64_t now_ms);
/* Returns why the storage has failed permanently; NULL while it works. */
const char *storage_failure(const struct storage *storage);

/* Makes all threads stop sparing the log: they free removed files at once. Call this before waiting for threads that
 * use the storage. */
void storage_hurry(struct storage *storage);
/* Waits for the write in progress, and closes the storage. Takes `storage`. If `clean` is true, also completes all
 * waiting writes and seals the log before closing. Unless `saved` is NULL, keeps its history for the next start. */
void storage_close(struct storage *storage, bool clean, struct kvsm *saved);

/* What the regular check of the files has found in place of a recorded snapshot. */
struct storage_snapshot_file {
  struct snapshot_mark mark;
  uint64_t bytes; /* 0: the file is missing or empty */
};
/* Returns false if no check has ended since the last call. */
bool storage_take_snapshot_file(struct storage *storage, struct storage_snapshot_file *out);

/* Loads the history that a clean stop has saved, as far as it fits. Call this once, directly after storage_open. */
void storage_load_history(struct storage *storage, struct kvsm *sm);
void storage_resize_cache(struct storage *storage, uint64_t cache_bytes_max);
/* Returns the size of the records in memory that wait for the disk. */
uint64_t storage_waiting_bytes(const struct storage *storage);
/* Returns how large a snapshot may become on this disk, as in struct store_limits. */
uint64_t storage_snapshot_bytes_max(const struct storage *storage);

#endif
