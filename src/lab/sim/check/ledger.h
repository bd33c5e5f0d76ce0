/* The ledger of a node records what the node's log contains in memory, and what must be on its disk. lab/sim/storage.c
 * updates the ledger at each call that changes the log, without reading the log. So the checks can compare the ledger
 * with the real log.
 *
 * A log is recorded as a chain of hashes: the link at an index identifies all entries up to that index, including
 * entries that only a snapshot contains. Only one thread may use a ledger. */
#ifndef KV_SIM_LEDGER_H
#define KV_SIM_LEDGER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "raft/core/raft.h"
#include "raft/storage/storage.h"

struct sim_link {
  uint64_t term;
  uint64_t members; /* index of the newest configuration up to this entry; 0: none; set by sim_ledger_append */
  uint64_t command; /* hash of the encoded command */
  uint64_t chain;   /* hash of this entry and the previous link; always odd */
};

/* Returns the link of an entry, without `members`. `chain` is the hash of the previous link; 0 for the first entry. */
struct sim_link sim_link_make(uint64_t chain, uint64_t term, struct bytes command);
/* Like sim_link_make, with the hash of the command instead of its bytes. */
struct sim_link sim_link_of(uint64_t chain, uint64_t term, uint64_t command);

/* A log as a chain of links. links[0] stands for the empty log. */
struct sim_chain {
  struct sim_link *links; /* owned */
  uint64_t last;
  uint64_t capacity;
};

static inline bool sim_chain_holds(const struct sim_chain *log, uint64_t index, uint64_t chain) {
  return index <= log->last && log->links[index].chain == chain;
}
void sim_chain_copy(struct sim_chain *to, const struct sim_chain *from);

/* The kinds of changes. The comments list the members of struct sim_change that are set for each kind. */
enum sim_change_kind {
  SIM_CHANGE_STATE,    /* hard_state */
  SIM_CHANGE_ENTRY,    /* index, link */
  SIM_CHANGE_CUT,      /* index: the first entry that is removed */
  SIM_CHANGE_SNAPSHOT, /* index, term */
  SIM_CHANGE_RESET,    /* index, term */
  SIM_CHANGE_BOUNDARY  /* index: number of the sync that ends here, or 0 */
};

/* A change that no completed sync covers yet. */
struct sim_change {
  enum sim_change_kind kind;
  uint64_t index;
  uint64_t term;
  struct sim_link link;
  struct raft_hard_state hard_state;
};

struct sim_ledger {
  struct sim_chain log;
  struct snapshot_mark snapshot;         /* the newest snapshot that the log in memory has recorded */
  struct sim_chain durable;              /* the log that certainly survives a crash */
  struct snapshot_mark durable_snapshot; /* the newest snapshot with a durable record in the log */
  struct snapshot_mark published;        /* the newest durable snapshot file, with or without a record in the log */
  struct raft_hard_state hard_state;
  struct sim_change *changes; /* owned ring */
  uint64_t changes_first, changes_end;
  uint64_t changes_capacity; /* a power of two */
};

void sim_ledger_init(struct sim_ledger *ledger);
void sim_ledger_deinit(struct sim_ledger *ledger);
void sim_ledger_append(struct sim_ledger *ledger, const struct log_entry *entry);
void sim_ledger_cut(struct sim_ledger *ledger, uint64_t index);
void sim_ledger_save(struct sim_ledger *ledger, const struct raft_hard_state *state);
void sim_ledger_snapshot(struct sim_ledger *ledger, struct snapshot_mark mark);
/* Replaces the log with the entries of a snapshot: links[1] .. links[mark.index]. */
void sim_ledger_reset(struct sim_ledger *ledger, struct snapshot_mark mark, const struct sim_link *links);

/* Records that a snapshot file is durable. A starting node finds the file, even if the log has no record of it. */
void sim_ledger_publish(struct sim_ledger *ledger, struct snapshot_mark mark);
/* Returns the index up to which all entries survive a crash, in the log or in a snapshot. */
uint64_t sim_ledger_safe_index(const struct sim_ledger *ledger);

/* Marks a boundary: a point between two changes at which a crash can cut the log. The disk then contains all changes
 * before the boundary, and none after it. */
void sim_ledger_boundary(struct sim_ledger *ledger);
/* Records that sync `number`, counted from 1, covers all changes so far. */
void sim_ledger_sync(struct sim_ledger *ledger, uint64_t number);
/* Makes the changes of this sync and all earlier syncs durable. Returns false if there is no such sync. */
bool sim_ledger_synced(struct sim_ledger *ledger, uint64_t number);

struct sim_found {
  struct raft_hard_state hard_state;
  struct snapshot_mark snapshot;
  uint64_t first_index, last_index;
  uint64_t base_term;           /* the term of the entry before the first one */
  const struct sim_link *links; /* the entries, from first_index on; only term and command are set */
};
/* Compares the ledger with the log that a starting node found. The log must contain all durable changes, and can
 * contain later changes up to a boundary. Returns whether the log meets this condition. Sets *more to true if the log
 * contains later changes. If the function returns false, the ledger is invalid until sim_ledger_wipe or sim_ledger_copy
 * replaces it. */
bool sim_ledger_found(struct sim_ledger *ledger, const struct sim_found *found, bool *more);
void sim_ledger_wipe(struct sim_ledger *ledger);
/* Copies the durable part of `from`. */
void sim_ledger_copy(struct sim_ledger *to, const struct sim_ledger *from);

#endif
