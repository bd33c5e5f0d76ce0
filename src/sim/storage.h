/* The storage of one simulated node: the production write-ahead log and snapshot files on a simulated disk. The files
 * survive a stop of the node. The log is opened when the node starts, and closed when it stops.
 *
 * All calls from the node to its log pass through this module. It records in the ledger what the disk must contain, and
 * reports each change of the log to the checks.
 *
 * Jobs of the log run in virtual time: sim_node_submit_job is called for each new job, and the node later calls
 * sim_storage_run and sim_storage_done. A job takes effect atomically, so this model cannot find races between the log
 * thread and the loop thread. */
#ifndef KV_SIM_STORAGE_H
#define KV_SIM_STORAGE_H

#include "base/prng.h"
#include "raft/storage/snapshot_files.h"
#include "raft/storage/wal.h"
#include "sim/ledger.h"
#include "sim/simdisk.h"

struct sim_node;

enum sim_job { SIM_JOB_LOG, SIM_JOB_SPARE, SIM_JOBS };

struct sim_storage {
  struct raft_storage base; /* the interface for the Raft node */
  struct stable_store stable;
  struct log_store log;
  struct sim_node *node;
  struct prng random;
  struct simdisk *files;            /* owned */
  struct snapshot_files *snapshots; /* owned; this member, `wal` and `inner` are NULL while the storage is closed */
  struct wal *wal;                  /* owned */
  struct raft_storage *inner;
  struct wal_job *log_job;
  struct wal_spare_job *spare_job;
  bool ran[SIM_JOBS];
  struct sim_ledger ledger;
  bool faulty;  /* an injected fault makes disk calls fail, now or later */
  bool damaged; /* bits of the disk have flipped, so a start can fail */
  bool crowded; /* sim_storage_set_free_space limits the free space */
};

void sim_storage_init(struct sim_storage *storage, struct sim_node *node);
void sim_storage_deinit(struct sim_storage *storage);

/* Opens the snapshot files and the log. After an error, call sim_storage_close. */
enum status sim_storage_open(struct sim_storage *storage, struct error *err);
/* Describes the content of the log in *out. `links` holds the memory of out->links. */
enum status sim_storage_found(struct sim_storage *storage, struct sim_found *out, struct buffer *links);
/* Closes the log and the snapshot files as if the process had been killed: nothing more is written. Also clears the
 * fault set by sim_storage_fail. */
void sim_storage_close(struct sim_storage *storage);

bool sim_storage_busy(const struct sim_storage *storage, enum sim_job job);
void sim_storage_run(struct sim_storage *storage, enum sim_job job);
void sim_storage_done(struct sim_storage *storage, enum sim_job job);
/* Sets *number and *last_index for the next completed sync. Returns false if there is none. */
bool sim_storage_take_completed(struct sim_storage *storage, uint64_t *number, uint64_t *last_index);
void sim_storage_note_snapshot(struct sim_storage *storage);

/* ---- faults; call the first five functions only while the storage is closed ---- */

void sim_storage_power_cut(struct sim_storage *storage);
void sim_storage_wipe(struct sim_storage *storage);
/* Replaces the disk. Takes `files`; borrows `ledger`, which describes them. */
void sim_storage_replace(struct sim_storage *storage, struct simdisk *files, const struct sim_ledger *ledger);
void sim_storage_rot(struct sim_storage *storage);
/* Flips a random bit of a file, and sets *offset to the position of the changed byte. Returns false if the file is
 * missing or empty. */
bool sim_storage_flip(struct sim_storage *storage, const char *name, uint64_t *offset);
void sim_storage_fail(struct sim_storage *storage, const struct simdisk_fault *fault);
void sim_storage_set_free_space(struct sim_storage *storage, uint64_t bytes);
/* Returns whether the log waits for disk space. */
bool sim_storage_is_full(const struct sim_storage *storage);

#endif
