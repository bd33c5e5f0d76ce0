/* Finds the configuration of the cluster in the log, and lets the leader change it.
 *
 * The configuration in force is the last `members` entry in the log, committed or not. If the log has no such entry,
 * the configuration in the newest snapshot is in force. This module passes each new configuration to the core.
 *
 * A member is a disk with a number (types/members.h). Nodes learn from RAFT_HELLO and RAFT_IDENTITY which disk is at
 * which address. A RAFT_IDENTITY is also the reply to a request that is addressed to a different disk. This module
 * handles these cases:
 *
 * - FOUNDING. A node whose log belongs to no cluster sends RAFT_HELLO to the other nodes in --peers. When it knows the
 *   disks of all these nodes, and none of the disks belongs to a cluster, the core can elect the first leader
 *   (raft/core/election.c).
 * - A LOST DISK. A node replies with a disk number that differs from the number in the configuration. When the old disk
 *   has been silent for an election timeout, the leader replaces it: one entry removes the old disk, and adds the new
 *   disk as a learner. A RAFT_HELLO alone is not enough: it can come from a node with the same id in another cluster.
 * - A LEARNER becomes a voter when it has all entries that were committed a short time ago (struct catch_up).
 * - A NEW START of a member is stored in the configuration, with the address that the node has reported since then.
 * - A NEW VERSION of the program understands more commands. When all members understand them, the leader enables them
 *   by writing the command OP_LEVEL, if possible in the first entry of its term.
 * - AN OLDER COPY of a disk is detected if the configuration contains a later start of this disk, or if the copy lacks
 *   entries that were durable before the node restarted. A RAFT_HELLO or a RAFT_IDENTITY informs the node that uses the
 *   copy, and that node stops.
 * - A SECOND VOTER is confirmed by an entry that changes nothing. Until then, the first voter can go on alone.
 *
 * The leader makes one change at a time. Each change adds or removes at most one voter (thesis 4.1). If too few
 * voters reply to commit a change, the leader takes the change back. */
#ifndef KV_RAFT_MEMBERSHIP_H
#define KV_RAFT_MEMBERSHIP_H

#include "raft/context.h"

/* What a node has reported about itself. */
struct seen_node {
  struct node_address at;
  uint64_t number; /* the number of its disk; 0: unknown */
  uint64_t cluster;
  uint64_t start;
  struct program program; /* the version that the node runs; level 0: not reported since this start */
  uint64_t replied_ms;    /* time of the last reply from this disk; 0: it has never replied */
};

/* Measures whether a learner has caught up: it must store the entry `target` within an election timeout. */
struct catch_up {
  uint64_t number;
  uint64_t target;   /* the commit index at the time `since_ms` */
  uint64_t since_ms; /* when the measurement began */
};

/* A copy of the client_id and the seq of a request. */
struct client_request {
  uint8_t client_id[CLIENT_ID_BYTES_MAX];
  size_t client_id_bytes; /* length of `client_id`; 0: the request is not deduplicated */
  uint64_t seq;
  uint64_t token;
  struct fingerprint fingerprint; /* client_request_make leaves it empty */
};
/* Copies the client_id and the seq. The copy is empty unless the request has both a valid client_id and a seq. */
struct client_request client_request_make(struct bytes client_id, uint64_t seq, uint64_t token);

struct membership {
  struct raft_context *context;
  struct members in_force;       /* the configuration in force; cluster 0: there is none yet */
  struct members before;         /* the configuration before it, unless `index` was applied at the start */
  uint64_t index;                /* index of the entry with this configuration, even if the log no longer has it */
  struct client_request request; /* the client request that caused the last appended configuration */
  bool changed;                  /* the core does not have the newest configuration yet */

  struct seen_node seen[2 * MEMBERS_MAX]; /* the founders and members that have sent a message */
  uint32_t seen_count;
  uint64_t founders_hash; /* hash of the ids of the founders; 0: this node founds no cluster */
  uint64_t hello_ms;      /* when to send the next RAFT_HELLO */
  /* The time from which the node trusts its data directory (is_trusted in membership.c); 0: unknown. */
  uint64_t trusted_ms;
  /* The highest commit index that this node has received from a leader. Leaders send only to members. So if this node's
   * disk was removed at or before this index, it has been added again. */
  uint64_t member_index;
  uint64_t removed_index;                /* the committed index in the report that set context->is_removed */
  struct catch_up learners[MEMBERS_MAX]; /* leader: progress of the learners, in the order of the configuration */
};

void membership_init(struct membership *membership, struct raft_context *context);

/* ---- the log changes ---- */

void membership_appended(struct membership *membership, uint64_t index, struct bytes encoded);
void membership_cut(struct membership *membership, uint64_t index);
/* Finds out which configuration is in force. Call this after a snapshot has replaced the state machine, whether or not
 * it has also replaced the log. */
void membership_reset(struct membership *membership);
/* Appends the command for the first entry of a new cluster to `out`. This command makes the founders the voters. */
void membership_found(struct membership *membership, struct buffer *out);
/* If the first entry of a leader's term needs a command, appends this command to `out`. */
void membership_begin_term(struct membership *membership, struct buffer *out);
/* Appends the first entry of a term to `out`, for a node that goes on as the only voter (RAFT_APPEND_TAKE_BACK). */
void membership_take_back_growth(struct membership *membership, struct buffer *out);
/* Returns true if the configuration has changed since the last call. In that case, updates context->members, and sets
 * *out to the configuration for the core. */
bool membership_take_change(struct membership *membership, struct raft_members *out);

/* ---- founding ---- */

/* Returns whether --peers names this id. */
bool membership_is_founder(const struct membership *membership, const char *id);
static inline bool membership_may_found(const struct membership *membership) {
  return membership->founders_hash != 0;
}
/* Makes the node wait for a cluster until it stops, like a node with --join. */
void membership_forbid_founding(struct membership *membership);

/* ---- changes at a leader ---- */

/* Returns whether the leader can change the configuration. It must have committed both the last change and an entry of
 * its own term. */
bool membership_is_settled(const struct raft_context *context);
/* Appends the entry of a new configuration. `request` is the client request that caused it; NULL: none. Returns the
 * index of the entry; 0 if the leader cannot append it now. */
uint64_t membership_propose(struct raft_context *context, const struct members *next,
                            const struct client_request *request);

/* ---- messages and time ---- */

/* Returns a RAFT_HELLO of this node. `to` is the disk that the sender expects; RAFT_NONE: any disk. */
struct raft_message membership_hello(const struct raft_context *context, uint64_t to);
/* Sends a RAFT_HELLO to this address, to learn the number of the disk there. */
void membership_say_hello(const struct raft_context *context, const struct node_address *to);

/* Returns whether this node can handle the message. Returns false in these cases:
 * - The message is addressed to a different disk.
 * - The message comes from an older copy of a member's disk.
 * - The message is a RAFT_READ from a removed member.
 * If it returns false for a request, this function sends the reply. */
bool membership_accepts(struct membership *membership, const struct raft_message *message, void *token);
/* Handles a RAFT_HELLO or a RAFT_IDENTITY. */
void membership_meet(struct membership *membership, const struct raft_message *message, void *token);
/* Sends each RAFT_HELLO that is due. On a leader, also makes the next change that is due. Returns the index of a change
 * that the leader has taken back; 0: none. */
uint64_t membership_run(struct membership *membership);
uint64_t membership_deadline_ms(const struct membership *membership);

#endif
