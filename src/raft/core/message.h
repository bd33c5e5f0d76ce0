/* The Raft messages. A request has at most one reply; RAFT_TIMEOUT_NOW has none. The struct of an AppendEntries does
 * not contain the log entries: the node sends them together with the message, and the core never reads them.
 *
 * Member numbers (types/members.h) identify the sender and the receiver. So a wiped node is a new sender. */
#ifndef KV_RAFT_CORE_MESSAGE_H
#define KV_RAFT_CORE_MESSAGE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "types/members.h"
#include "types/store_limits.h"

enum { RAFT_NONE = 0 /* an invalid member number, which stands for no vote, no leader, or no receiver */ };

enum raft_message_type {
  RAFT_APPEND,
  RAFT_APPEND_REPLY,
  RAFT_VOTE,
  RAFT_VOTE_REPLY,
  RAFT_TIMEOUT_NOW, /* leadership transfer: start an election at once */
  RAFT_READ,        /* a follower asks for a read index; the node handles it, not the core */
  RAFT_READ_REPLY,
  RAFT_INSTALL, /* a piece of a snapshot (thesis 5); its bytes are sent with the message */
  RAFT_INSTALL_REPLY,
  RAFT_HELLO,   /* the requests of raft/members/discovery_message.h; the node handles them, not the core */
  RAFT_IDENTITY /* their replies */
};

/* The two reports on health are no part of Raft, and its safety does not depend on them. They travel with AppendEntries
 * and its reply, because the members exchange these all the time. */
struct raft_leader_report {
  bool differs;    /* the receiver's state differs from the majority's state (raft/health/digests.h) */
  bool is_blocked; /* the leader cannot complete writes (raft/health/status.h) */
  bool is_crowded; /* the data has outgrown the receiver's disk, but not those of a majority (capacity.h) */
};

struct raft_follower_report {
  bool disk_full;        /* the sender's disk has no space for entries */
  bool is_unfit;         /* the sender could not serve clients as the leader (raft/health/fitness.h) */
  bool misses_leader;    /* the sender's last request to the leader has got no reply (raft/health/leader_pings.h) */
  bool could_replace;    /* the sender has long failed to connect to the leader, but reaches a majority without it */
  uint64_t digest_index; /* the newest index with a digest (raft/health/digests.h); 0: none */
  uint64_t digest;       /* digest of the sender's state after this index */

  struct store_limits limits; /* how much data the sender can hold (raft/flow/capacity.h); only in successful replies */
};

/* AppendEntries. Its term and leaderId are `term` and `from` of struct raft_message, as for all messages. */
struct raft_append {
  uint64_t prev_index;
  uint64_t prev_term;
  uint64_t commit_index;
  uint64_t round;         /* newest read round of this term; the reply echoes it (thesis 6.4) */
  uint32_t entries_count; /* number of entries; the first one has the index prev_index + 1 */
  /* Only for outgoing messages without entries: the message must arrive after the entries that were sent before it. */
  bool after_entries;
  struct raft_leader_report health;
  const uint64_t *terms; /* incoming: the terms of the entries; borrowed */
};

struct raft_append_reply {
  bool success;
  uint64_t match_index;    /* success: index up to which the log equals the leader's and is durable */
  uint64_t received_index; /* index up to which the log equals the leader's, durable or not */
  uint64_t prev_index;     /* prev_index of the request; shows the leader whether a refusal is outdated */
  uint64_t conflict_index; /* refusal: the index at which the leader should continue (thesis 3.5) */
  uint64_t conflict_term;  /* refusal: the term of the entry at conflict_index; 0: the log is too short */
  uint64_t round;          /* round of the request; 0 if the request has an earlier term */
  struct raft_follower_report health;
};

/* A piece of a snapshot. Snapshots with the same index and term have the same bytes on every node. So a new leader can
 * continue a transfer that another leader began. */
struct raft_install {
  uint64_t index; /* index of the last entry that the snapshot covers */
  uint64_t term;
  uint64_t offset; /* position of this piece in the snapshot, in bytes */
  bool done;
};

struct raft_install_reply {
  uint64_t index; /* index of the snapshot's last entry, as in the request */
  uint64_t term;
  uint64_t offset; /* position in the snapshot at which the leader should continue */
  bool done;       /* all entries up to `index` are durable on this node, in this snapshot or in the log */
  /* The offset in the request. It is not on the wire: the transport of the leader remembers it. */
  uint64_t request_offset;
};

struct raft_vote {
  bool pre;      /* a pre-vote: asks whether an election could succeed, and changes no state (thesis 9.6) */
  bool transfer; /* the leader asked for this election, so voters may grant their vote although it is alive */
  uint64_t last_index;
  uint64_t last_term;
  uint64_t founders; /* if a new cluster is being founded: raft_members.founders; otherwise 0 */
};

struct raft_vote_reply {
  bool pre;
  bool granted;
  uint64_t vote_term; /* the term of the request */
};

struct raft_read {
  uint64_t id; /* id of the request; unique within one start of the sender */
};

struct raft_read_reply {
  uint64_t id;
  uint64_t to_start; /* raft_message.start of the request */
  bool ok;           /* false: the node that replies is not the leader, or lost its leadership */
  uint64_t index;
};

/* The wire form of a RAFT_HELLO or a RAFT_IDENTITY. The node works with struct discovery_message instead, and
 * raft/members/discovery_message.c converts between the two. */
struct raft_identity {
  struct node_address at;
  struct program program;
  uint64_t outdated_start; /* the receiver's start number if its data directory is an older copy; otherwise 0 */
  uint64_t removed_index;  /* a committed index at which the receiver is not a member; 0: unknown */
};

struct raft_message {
  enum raft_message_type type;
  uint64_t from;
  uint64_t to;         /* member number of the receiver; a RAFT_HELLO can have RAFT_NONE */
  uint64_t cluster;    /* the cluster that the sender belongs to or is founding; 0: none */
  uint64_t start;      /* number of the sender's current start (types/members.h) */
  uint64_t term;       /* the term of the sender; in a pre-vote, the term of the election */
  uint64_t after_sync; /* outgoing: number of the sync that must complete before the message is sent; 0: none */
  uint64_t sent_us;    /* a heartbeat and its reply: see raft/health/round_trips.h; 0: none. It is not on the wire */
  union {
    struct raft_append append;
    struct raft_append_reply append_reply;
    struct raft_vote vote;
    struct raft_vote_reply vote_reply;
    struct raft_read read;
    struct raft_read_reply read_reply;
    struct raft_install install;
    struct raft_install_reply install_reply;
    struct raft_identity identity; /* RAFT_HELLO, RAFT_IDENTITY */
  } as;
};

static inline bool raft_is_reply(const struct raft_message *message) {
  return message->type == RAFT_APPEND_REPLY || message->type == RAFT_VOTE_REPLY || message->type == RAFT_READ_REPLY ||
         message->type == RAFT_INSTALL_REPLY || message->type == RAFT_IDENTITY;
}

/* A node has one connection per lane for its requests to another member. The replies on a connection arrive in request
 * order, so a reply that waits for the disk delays all later replies. Heartbeats, read rounds and votes share a
 * separate lane, so that they do not wait for entries. */
enum raft_lane {
  RAFT_LANE_CONTROL, /* heartbeats, read rounds, votes */
  RAFT_LANE_ENTRIES,
  RAFT_LANE_SNAPSHOT,
  RAFT_LANES
};

/* Returns whether a reported failure concerns a lane. RAFT_LANES reports that all lanes have failed. */
static inline bool raft_lane_has_failed(enum raft_lane failed, enum raft_lane lane) {
  return failed == lane || failed == RAFT_LANES;
}

/* Returns the lane of a request. The reply uses the same lane. */
static inline enum raft_lane raft_lane_of(const struct raft_message *request) {
  if (request->type == RAFT_INSTALL) return RAFT_LANE_SNAPSHOT;
  bool entries =
      request->type == RAFT_APPEND && (request->as.append.entries_count > 0 || request->as.append.after_entries);
  return entries ? RAFT_LANE_ENTRIES : RAFT_LANE_CONTROL;
}

#endif
