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
#include "types/config.h"

struct storage;

/* Creates the storage of a node, in memory if config->data is "". Returns owned. */
struct storage *storage_create(const struct config *config);

/* Opens the data directory, recovers the log, and loads the newest snapshot into `sm`, which must be empty. Blocks. Can
 * run on any thread. No other thread may use `storage` or `sm` meanwhile. STATUS_INVALID: the directory cannot be
 * used. STATUS_CORRUPT: it is damaged. STATUS_UNSUPPORTED: a newer version has written it. STATUS_CLOSED:
 * storage_stop_opening was called. Other errors come from the disk. `err` names the file and says what to do.
 * Afterwards, call storage_start or storage_close. */
enum status storage_open(struct storage *storage, const struct config *config, struct kvsm *sm, struct error *err);
/* Another thread can call the next two functions while storage_open runs. storage_stop_opening makes storage_open
 * return STATUS_CLOSED soon. storage_opening_bytes returns how many bytes storage_open has read so far. */
void storage_stop_opening(struct storage *storage);
uint64_t storage_opening_bytes(const struct storage *storage);

/* Returns the number of the disk, and the number of this start of the node. A storage in memory is a new disk at
 * each start. Call this after storage_open. */
struct datadir_identity storage_identity(const struct storage *storage);
/* Calls datadir_reset_starts once. Blocks. Does nothing if the storage is in memory. */
void storage_reset_starts(struct storage *storage);

/* Starts the threads that write the log. Call this function and all functions below on the loop thread. */
void storage_start(struct storage *storage, struct io_loop *loop);
struct raft_storage *storage_base(struct storage *storage);
/* Sets the number and the last index of the next completed sync. Returns false if there is none. At the end of each
 * turn, call this function until it returns false. */
bool storage_take_completed(struct storage *storage, uint64_t *number, uint64_t *last_index);
/* Returns the disk that injects faults; NULL if faults are not enabled, or the storage is in memory. */
struct fault_disk *storage_fault_disk(struct storage *storage);
const struct wal_metrics *storage_metrics(const struct storage *storage); /* NULL in memory */
/* Returns why the storage has failed permanently; NULL while it works. */
const char *storage_failure(const struct storage *storage);

/* Closes the storage after the running write. Takes `storage`. With `clean`, it first completes all waiting writes,
 * and seals the log. */
void storage_close(struct storage *storage, bool clean);

#endif
