/* Learns from other nodes which member is at which address. A member is a data directory with a number
 * (types/members.h). Nodes report their directories in a hello, and in its reply, an identity (discovery_message.h). An
 * identity is also the reply to a request that is addressed to a different directory. This module handles these cases,
 * and leaves the others to the leader (changes.h):
 *
 * - FOUNDING. A node whose log belongs to no cluster sends hellos to the other nodes in --peers. When it knows the
 *   directories of all these nodes, and none of the directories belongs to a cluster, the core can elect the first
 *   leader (raft/core/election.c).
 * - AN OLDER COPY of a directory is detected if the configuration contains a later start of this directory, or if the
 *   copy lacks entries that the node has acknowledged. A hello or an identity informs the node that uses the copy, and
 *   that node stops. */
#ifndef KV_RAFT_MEMBERS_DISCOVERY_H
#define KV_RAFT_MEMBERS_DISCOVERY_H

#include "raft/members/configuration.h"
#include "raft/members/discovery_message.h"

enum { DISCOVERY_GAP_MS_MAX = 300 };

/* What a node has reported about itself. */
struct seen_node {
  struct node_address at;
  uint64_t number; /* its member number; 0: unknown */
  uint64_t cluster;
  uint64_t start;
  struct program program; /* the version that the node runs; level 0: not reported since this start */
  uint64_t replied_ms;    /* time of the last reply from this directory; 0: it has never replied */
  uint64_t reported_ms;   /* time of the last report from this start */
};

struct discovery {
  struct raft_context *context;
  struct configuration *configuration;
  struct seen_node seen[2 * MEMBERS_MAX]; /* the founders and members that have sent a message */
  uint32_t seen_count;
  uint64_t founders_hash; /* hash of the ids of the founders; 0: this node founds no cluster */
  uint64_t hello_ms;      /* when to send the next hello */
  /* The time from which the node trusts its data directory (is_trusted); 0: unknown. */
  uint64_t trusted_ms;
  /* The highest commit index that this node has received from a leader. Leaders send only to members. So if this node's
   * directory was removed at or before this index, it has been added again. */
  uint64_t member_index;
  uint64_t removed_index;  /* the committed index in the report that set context->is_removed */
  uint64_t refused_number; /* the last member that has lacked an entry which it had acknowledged; 0: none */
};

void discovery_init(struct discovery *discovery, struct configuration *configuration);
/* Returns what the node `id` has reported, borrowed; NULL: nothing. */
struct seen_node *discovery_find(struct discovery *discovery, const char *id);
struct seen_node discovery_self(const struct discovery *discovery);
/* A node that listens on all interfaces may report a wildcard host, such as 0.0.0.0. Replaces such a host in *at with
 * the one that the configuration lists for this id, unless the cluster has only one member. */
void discovery_replace_wildcard(const struct discovery *discovery, struct node_address *at);
/* Returns true if the members have changed since the last call. In that case, updates context->members, and sets *out
 * to the configuration for the core. Until the log belongs to a cluster, the members are the founders. */
bool discovery_take_change(struct discovery *discovery, struct raft_members *out);

/* Returns whether --peers names this id. */
bool discovery_is_founder(const struct discovery *discovery, const char *id);
static inline bool discovery_may_found(const struct discovery *discovery) {
  return discovery->founders_hash != 0;
}
/* Makes the node wait for a cluster until it stops, like a node with --join. */
void discovery_forbid_founding(struct discovery *discovery);

/* Returns the time between two hellos to a node. It is well below the time for which a new node listens. */
static inline uint32_t discovery_gap_ms(const struct raft_context *context) {
  uint32_t gap_ms = context->options.election_min_ms / 2;
  return gap_ms < DISCOVERY_GAP_MS_MAX ? gap_ms : DISCOVERY_GAP_MS_MAX;
}
/* Sends a hello, to learn the member number at `to`. `outdated_start` is that of struct discovery_message. */
void discovery_say_hello(const struct raft_context *context, const struct node_address *to, uint64_t outdated_start);
/* Returns the commit index if the committed configuration does not contain the directory `number`; otherwise 0. */
uint64_t discovery_removed_index(const struct raft_context *context, uint64_t number);
/* Sends `request` to all other nodes that this node knows. */
void discovery_send_to_all(const struct discovery *discovery, const struct discovery_message *request);
/* Stops this node, because the members have seen a later state of its directory. */
void discovery_refuse_older_copy(struct raft_context *context);
/* Returns RAFT_BARRIER_NONE if this node can handle a Raft message. It cannot in these cases:
 * - The message is addressed to a different directory.
 * - The message comes from an older copy of a member's directory.
 * - The message is a RAFT_READ from a removed member.
 * This function then sends the reply to a request. */
enum raft_barrier discovery_screen(struct discovery *discovery, const struct raft_message *message, void *token);
/* Stores the address and the start in the message, unless an older copy has sent it. */
void discovery_note_sender(struct discovery *discovery, const struct discovery_message *message);
/* Handles a hello, a claim or an identity. A request gets its reply. */
void discovery_meet(struct discovery *discovery, const struct discovery_message *message, void *token);
void discovery_run(struct discovery *discovery); /* sends each hello that is due */
uint64_t discovery_deadline_ms(const struct discovery *discovery);

#endif
