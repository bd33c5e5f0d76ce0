/* The boundary between a Raft node and its writer (src/writer/), which decides what enters the log of a leader, and
 * when. Raft measures what the members can take, but judges no write by its content, such as its leases or its token.
 *
 * A write belongs to the writer until it has a log index, and to the node from then on (raft/proposals.h). The node
 * counts it and watches its deadline all the time. Only the loop thread calls these functions.
 *
 * - The node calls the writer through struct raft_writer_ops.
 * - The writer calls the functions below, and those of the three measurements in struct intake. It can reach neither
 *   the core nor the storage. Neither side writes a field of the other. */
#ifndef KV_RAFT_INTAKE_H
#define KV_RAFT_INTAKE_H

#include "distributedkv/consensus.h"
#include "raft/flow/capacity.h"
#include "raft/flow/links.h"
#include "raft/flow/pending_work.h"

/* ---- what the node asks of the writer ---- */

struct raft_writer_report {
  bool has_held;       /* writes are held back */
  bool has_queued;     /* commands have their place in the order of all writes, but no index yet */
  const bool *is_full; /* for each enum store_resource: the writer refuses all growth; borrowed */
};

struct raft_writer;
struct raft_writer_ops {
  /* Implements consensus_ops.propose. */
  enum status (*propose)(struct raft_writer *writer, struct bytes command, struct raft_wait *wait);
  /* Called before the node unlinks and ends a write that has no index. If it `is_late`, its command never enters the
   * log, and the result is its status. Otherwise it was cancelled, and a queued command stays in the queue.
   * The node also calls this for a cancelled change of the members, which the writer has never seen. */
  enum status (*withdraw)(struct raft_writer *writer, struct raft_wait *wait, bool is_late);
  /* If a command of a client is a retry, sets *out to the stored result for that client, and returns true. Changes of
   * the members need this, because they do not pass through `propose`. */
  bool (*answer_retry)(struct raft_writer *writer, const struct command *command, struct apply_result *out);
  void (*flush)(struct raft_writer *writer); /* appends the queued commands now, before a transfer of the leadership */
  void (*close)(struct raft_writer *writer); /* ends all writes without an index */

  /* The steps of a turn, in their order. */
  void (*append_writes)(struct raft_writer *writer, bool may_gather); /* `may_gather`: they may wait for further ones */
  void (*append_own)(struct raft_writer *writer);                     /* the commands that the writer itself creates */
  /* Follows each applied command. `replay` is REPLAY_NONE unless a client of this node gets a stored result. Returns
   * true if the next turn must begin at once. */
  bool (*applied)(struct raft_writer *writer, const struct command *command, enum replay replay);
  void (*observe)(struct raft_writer *writer); /* follows all commands of the turn; a failed node leaves it out */

  /* Returns when the writer needs the next turn; 0: at once; UINT64_MAX: never.
   * Without `with_timers`, it ignores its timers. */
  uint64_t (*deadline_ms)(const struct raft_writer *writer, bool with_timers);
  struct raft_writer_report (*report)(const struct raft_writer *writer);
};

struct raft_writer {
  const struct raft_writer_ops *ops;
};

/* ---- what the writer asks of the node; raft/node/intake.c ---- */

struct raft_node;

/* The node owns this struct and its parts. */
struct intake {
  struct pending_work *pending;
  struct links *links;
  struct capacity *capacity;
};

/* Gives a new node its writer, which must exist until the node is destroyed. Call this before any other function of
 * the node. The result is borrowed. */
struct intake *intake_attach(struct raft_node *node, struct raft_writer *writer);

/* A copy of the node's state. Appending makes it out of date. */
struct intake_view {
  uint64_t now_ms; /* the time of the turn */
  uint64_t term;
  bool leads;
  uint64_t level;            /* leader: the highest command level that the log may contain */
  uint64_t term_first_index; /* leader: the first entry of its term */
  uint64_t last_index;
  uint64_t synced_index; /* the entries up to this index are durable at this node, or committed */
  uint64_t last_applied;
  uint64_t apply_us;       /* the total time that the node has spent on applying */
  uint64_t replacement_ms; /* after this time, a leader that its followers cannot reach is replaced, if it can be */
};
struct intake_view intake_view(const struct intake *intake);
bool intake_has_failed(const struct intake *intake);
uint64_t intake_clock_us(const struct intake *intake); /* the current time, not that of the turn; 0: no clock */
/* Returns whether the followers hear this leader, but cannot connect to it (raft/health/leader_pings.h). */
bool intake_is_unreachable(const struct intake *intake);
uint64_t intake_bytes_after(const struct intake *intake, uint64_t index); /* the size of the entries after `index` */
/* Returns the size of the entries that are not both committed and durable, with `overhead_bytes` for each. */
uint64_t intake_unfinished_bytes(const struct intake *intake, uint64_t overhead_bytes);

/* Returns STATUS_OK if this node accepts writes now, or else the status with which writes are refused. */
enum status intake_admit(const struct intake *intake);
/* Counts a write that the writer has accepted, and watches its deadline. */
void intake_begin_write(struct intake *intake, struct raft_wait *wait);
/* Unlinks such a write, and calls its `done`. The write must have no index. */
void intake_refuse_write(struct intake *intake, struct raft_wait *wait, enum status status);
/* Takes such a write from the writer's list, because its command has just become the entry `index`. */
void intake_place_write(struct intake *intake, struct raft_wait *wait, uint64_t index);

/* Returns STATUS_OK if this node leads and does not transfer its leadership; else the status for its queued writes. */
enum status intake_check_leadership(const struct intake *intake);
/* Returns whether this node could append an entry of this size now, and a majority could store it. */
bool intake_can_commit(const struct intake *intake, uint64_t bytes);
uint64_t intake_space(const struct intake *intake); /* the bytes that the log can take now */
/* Asks the storage to allocate space for an entry of this size, unless the disk is full. */
void intake_want_space(struct intake *intake, uint64_t bytes);
/* Returns whether the disk is full, and neither a snapshot nor a transfer of the leadership will end that soon. */
bool intake_disk_stays_full(const struct intake *intake);

struct intake_batch {
  struct bytes entries; /* begins with `count` encoded log entries, whose terms are ignored; borrowed */
  uint32_t count;
  uint64_t work;        /* what the batch adds to the pending work; 0: a later batch reports it */
  uint64_t large_bytes; /* what it adds to the bytes of large writes (raft/flow/links.h); 0: as for `work` */
};
/* Appends commands of clients, and sets *first_index. The errors are STATUS_NOT_LEADER and STATUS_NO_LEADER. */
enum status intake_append_batch(struct intake *intake, struct intake_batch batch, uint64_t *first_index);
/* Appends a command for which nobody waits. Returns its index; 0 if this node cannot append it now. */
uint64_t intake_append_command(struct intake *intake, const struct command *command);

#endif
