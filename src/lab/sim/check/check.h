/* The checks of the simulator. After every event, they check the nodes against the rules in lab/sim/check/rules.c. They
 * store the first violation as text, and then stop. Only one thread may use the checks.
 *
 * After the run, lab/sim/check/linear.h checks that the history of the clients is linearizable. */
#ifndef KV_SIM_CHECK_H
#define KV_SIM_CHECK_H

#include "base/hash.h"
#include "kvsm/history.h"
#include "lab/sim/check/ledger.h"
#include "lab/sim/check/rules.h"
#include "lab/sim/check/table.h"
#include "raft/core/raft.h"
#include "types/command.h"
#include "types/result.h"

enum { SIM_NODES_MAX = 7, SIM_NO_NODE = 255, SIM_VIOLATION_BYTES_MAX = 512, SIM_ELECTIONS_KEPT = 1000 };

/* Returns a new disk number. The disk number contains the number of the node. */
static inline uint64_t sim_disk_make(uint64_t random, uint8_t node) {
  return random << 8 | (node + 1u);
}
static inline uint8_t sim_disk_node(uint64_t disk) {
  return (uint8_t)(disk - 1);
}

/* A disk that a node uses, or has used. */
struct sim_checked_disk {
  uint64_t number;
  uint8_t node;
  bool is_copy;             /* the disk is an older copy of the node's previous disk, with the same number */
  bool is_gone;             /* the node has another disk now */
  uint64_t removed_at;      /* the index that removed its member while the node had this disk, or 0 */
  struct sim_chain durable; /* the durable log of the disk, set only if is_gone is true; owned */
};

struct sim_configuration {
  uint64_t chain; /* hash of the log up to the entry of this configuration (sim_link.chain) */
  struct raft_members members;
  uint64_t starts[MEMBERS_MAX]; /* the newest start number of each member (types/members.h) */
};

struct sim_election {
  uint64_t term;
  uint64_t at_us;
  uint8_t node;
};

/* What a script expects of leaders while no fault justifies an election. */
enum sim_expectation {
  SIM_EXPECT_NOTHING,
  SIM_EXPECT_PERSISTENCE, /* a leader steps down only if another node is in a later term */
  SIM_EXPECT_NO_ELECTION  /* in addition, no node wins an election */
};

struct sim_committed {
  struct sim_link link;
  uint64_t in_term; /* term of the leader that committed the entry */
  uint64_t result;  /* the packed apply_result; `result` and `state` are valid up to applied_last */
  struct hash128 state;
  uint64_t request;     /* sim_request_hash of the command; valid up to applied_last */
  uint64_t txn_results; /* hash of what a retry of this transaction may get; 0: it has no results */
  uint64_t elapsed_ms;  /* sim_check.elapsed_ms after this entry, if it has a command */
  uint64_t changes;     /* hash of the changes of keys; valid up to changes_last; 0: too large for the history */
};

struct sim_checked_node {
  const struct sim_ledger *ledger;
  size_t disk; /* index of the node's disk in sim_check.disks */
  uint64_t start;
  uint64_t term;
  bool leads;
  uint64_t commit_index;
  uint64_t applied;
  uint64_t applied_chain;
  uint64_t said_term;
  uint64_t clock_term; /* the newest term in which the node has appended OP_TIME as leader */
  uint64_t clock_ms;   /* the node's clock before the turn with the first OP_TIME of this term */
  uint64_t counted_ms; /* the sum of elapsed_ms in the later OP_TIMEs of this term */
  struct sim_checked_peer {
    uint64_t number; /* number of the disk; 0: this element is free */
    uint64_t match_index;
  } peers[MEMBERS_MAX]; /* the match index of each peer in this term, if the node is the leader */
};

struct sim_check {
  char violation[SIM_VIOLATION_BYTES_MAX]; /* "": none */
  enum sim_rule violated_rule;             /* the broken rule; like violated_by, only valid after a violation */
  uint8_t violated_by;                     /* the node that broke the rule; SIM_NO_NODE: not a specific node */
  bool is_off;                             /* the logs and states are not checked; see sim_world_restore */
  uint64_t now_us;
  uint8_t nodes_count;
  struct sim_checked_node nodes[SIM_NODES_MAX];
  struct sim_checked_disk *disks; /* owned */
  size_t disks_count, disks_capacity;
  struct sim_configuration *configurations; /* owned; each configuration that a log has contained */
  size_t configurations_count, configurations_capacity;
  struct sim_table configuration_at; /* chain of the entry -> index in `configurations` plus 1 */
  struct sim_table refused;          /* the sim_request_hash of each refused write */
  struct sim_table owners;           /* number of a disk -> hash of the member's id */
  struct sim_table leaders;          /* term -> 1 + node + start * SIM_NODES_MAX */
  struct sim_table votes;            /* (index of the disk, term) -> number of the candidate's disk */
  struct sim_table matching;         /* (index, term) -> chain; chain - 1: another leader can still use this term */
  struct sim_table seqs;             /* client id -> newest applied seq */
  struct sim_table seq_indices;      /* client id -> log index of that seq */
  struct sim_committed *committed;   /* owned; [1 .. committed_last] */
  uint64_t committed_last;
  uint64_t committed_capacity;
  uint64_t applied_last; /* highest index that any node has applied */
  uint64_t changes_last; /* highest index whose changes were applied to `keys` */
  /* hash of a key -> low 64 bits of the key's contribution to keys_digest (kvsm/kvsm_state.h); 0: deleted */
  struct sim_table keys;
  uint64_t keys_digest;     /* the sum of all values in `keys` */
  bool lacks_changes;       /* a command was too large for a history, so `keys` is incomplete */
  uint64_t time_ms;         /* the cluster time after the entry at changes_last */
  uint64_t elapsed_ms;      /* the sum of all OP_TIME up to applied_last */
  uint64_t forgotten_index; /* the highest mark of an OP_FORGET */
  uint64_t retry_window_ms; /* the shortest one that any node has had */
  struct buffer scratch;
  uint64_t acked_index;
  uint64_t elections;
  struct sim_election *newest_elections; /* owned; ring buffer: election n (from 0) is at n % SIM_ELECTIONS_KEPT */
  uint64_t leader_changes;               /* number of elections that a node other than the previous leader won */
  uint64_t last_leader;
  enum sim_expectation expectation;
};

void sim_check_init(struct sim_check *check, uint8_t nodes_count);
void sim_check_deinit(struct sim_check *check);
bool sim_check_failed(const struct sim_check *check);
bool sim_check_is_over(const struct sim_check *check); /* a check has failed, or the checks are off */
/* Reports a violation. `node` is SIM_NO_NODE if the violation does not concern a single node. */
void sim_check_fail(struct sim_check *check, enum sim_rule rule, uint8_t node, const char *format, ...)
    __attribute__((format(printf, 4, 5)));

/* Records the new disk of a node. Keeps `ledger`, which must still describe the previous disk of the node, if there was
 * one. `is_copy`: the new disk is an older copy of the previous one, with the same number. */
void sim_check_disk(struct sim_check *check, uint8_t node, uint64_t number, bool is_copy,
                    const struct sim_ledger *ledger);
/* Forgets what the node did before this start. Call this at each start, while the node's state machine is still
 * empty. */
void sim_check_started(struct sim_check *check, uint8_t node);

/* ---- members ---- */

/* Returns the configuration in force in a log; NULL if there is none. Borrowed until the next entry is checked. */
const struct sim_configuration *sim_check_members(struct sim_check *check, const struct sim_chain *log);
/* Returns the configuration in the entry with this index and term; NULL if the entry contains none. Borrowed until the
 * next entry is checked. */
const struct sim_configuration *sim_check_members_in(struct sim_check *check, uint64_t index, uint64_t term);
/* Returns true if this configuration and a later one are committed. */
bool sim_check_is_replaced(const struct sim_check *check, const struct sim_configuration *configuration);
/* Checks that the core uses the configuration in force. Call this after the node has handled an event. */
void sim_check_used_members(struct sim_check *check, uint8_t node, const struct raft *core);

/* ---- the log of a node changes ---- */

void sim_check_appended(struct sim_check *check, uint8_t node, const struct raft *core, const struct log_entry *entry);
/* Checks the time in an entry that a leader appends. The leader's clock showed `turn_ms` when its turn began, and now
 * shows `clock_ms`. */
void sim_check_counted(struct sim_check *check, uint8_t node, const struct log_entry *entry, uint64_t turn_ms,
                       uint64_t clock_ms);
void sim_check_cutting(struct sim_check *check, uint8_t node, const struct raft *core, uint64_t index);
void sim_check_truncating(struct sim_check *check, uint8_t node, uint64_t index);
void sim_check_recording(struct sim_check *check, uint8_t node, struct snapshot_mark mark);
/* Checks that a snapshot may replace the log of the node. Call this before the replacement. Returns the links
 * [0 .. mark.index] of the entries in the snapshot, owned; NULL after a violation. */
struct sim_link *sim_check_resetting(struct sim_check *check, uint8_t node, struct snapshot_mark mark);

/* ---- other events of a node; call each function directly after its event ---- */

void sim_check_installed(struct sim_check *check, uint8_t node, uint64_t index, struct hash128 state);
/* Checks the log that a starting node found on a damaged disk. The log can lack entries, but must contain only entries
 * that a node has written. */
void sim_check_found(struct sim_check *check, uint8_t node, const struct sim_found *found);
/* Checks a message that the node sends. */
void sim_check_sent(struct sim_check *check, uint8_t node, const struct raft_message *message);
/* Checks the state of the core after the node has handled an event. */
void sim_check_stepped(struct sim_check *check, uint8_t node, const struct raft *core);
/* Checks an entry that the node has applied. `state` is the digest of its state machine after this entry. */
void sim_check_applied(struct sim_check *check, uint8_t node, const struct log_entry *entry,
                       const struct apply_result *result, struct hash128 state);
/* Checks the changes that the node reports for the entry at `index`. Call this after sim_check_applied. `keys_digest`
 * and `time_ms` (the cluster time) describe the state after the entry. */
void sim_check_changed(struct sim_check *check, uint8_t node, uint64_t index, const struct history *history,
                       struct hash128 keys_digest, uint64_t time_ms);
/* Identifies what a client has asked for, whatever its token and the level of the cluster. Never returns 0. */
uint64_t sim_request_hash(const struct command *command);
/* Checks a write that the node has acknowledged. `request` is its sim_request_hash. */
void sim_check_acked(struct sim_check *check, uint8_t node, uint64_t index, uint64_t request);
/* Checks that a write is never applied, because the node has refused it. It was sent when applied_last was
 * `since_index`, and is not sent again. */
void sim_check_refused(struct sim_check *check, uint8_t node, uint64_t request, uint64_t since_index);
/* Checks a read that the node has answered from its state after `index`. `acked_index` is the index of the newest write
 * that was acknowledged before the read began. */
void sim_check_read(struct sim_check *check, uint8_t node, uint64_t index, uint64_t acked_index);

#endif
