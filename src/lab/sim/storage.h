/* The disk of one simulated node, whose files survive a stop of the node. All calls from the node to its log pass
 * through this module. It records in the ledger what the disk must contain, and reports each change of the log to the
 * checks. */
#ifndef KV_SIM_STORAGE_H
#define KV_SIM_STORAGE_H

#include "base/prng.h"
#include "lab/sim/check/ledger.h"
#include "lab/sim/disk/simdisk.h"
#include "raft/storage/wal.h"

struct sim_node;

struct sim_storage {
  struct raft_storage base; /* the interface for the Raft node */
  struct stable_store stable;
  struct log_store log;
  struct sim_node *node;
  struct prng random;
  struct simdisk *files;       /* owned */
  struct simdisk *older_files; /* owned; see sim_damage_keep_files; NULL: none */
  struct wal *wal;             /* the log of the running server; NULL, like `inner`, while the node is down */
  struct raft_storage *inner;
  struct sim_ledger ledger;
  bool faulty;  /* an injected fault makes disk calls fail, now or later */
  bool damaged; /* a file is damaged, so a start can fail */
  /* Since the last start, a fault may have kept LOG_END from knowing the end of the log. Damage can then go unnoticed.
   * */
  bool end_may_lag;
  bool crowded; /* sim_storage_set_free_space limits the free space */
};

void sim_storage_init(struct sim_storage *storage, struct sim_node *node);
void sim_storage_deinit(struct sim_storage *storage);

void sim_storage_attach(struct sim_storage *storage, struct wal *wal); /* keeps `wal` */
/* Describes the content of the log in *out. `links` holds the memory of out->links. */
enum status sim_storage_found(struct sim_storage *storage, struct sim_found *out, struct buffer *links);
/* Forgets the log after the server has closed it. Also clears the fault set by sim_storage_fail. */
void sim_storage_detach(struct sim_storage *storage);
void sim_storage_note_snapshot(struct sim_storage *storage);

/* ---- faults; call the first four functions only while the node is down ---- */

void sim_storage_power_cut(struct sim_storage *storage);
void sim_storage_wipe(struct sim_storage *storage);
/* Replaces the disk. Takes `files`; borrows `ledger`, which describes them. */
void sim_storage_replace(struct sim_storage *storage, struct simdisk *files, const struct sim_ledger *ledger);
/* Flips a random bit of a file, and sets *offset to the position of the changed byte. Returns false if the file is
 * missing or empty. */
bool sim_storage_flip(struct sim_storage *storage, const char *name, uint64_t *offset);
void sim_storage_fail(struct sim_storage *storage, const struct simdisk_fault *fault);
void sim_storage_set_free_space(struct sim_storage *storage, uint64_t bytes);
/* Returns whether the log waits for disk space. */
bool sim_storage_is_full(const struct sim_storage *storage);

#endif
