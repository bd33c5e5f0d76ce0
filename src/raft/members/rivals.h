/* Keeps a node from serving in the place of a cluster. Raft cannot see this danger, because it identifies members by
 * their directories, while clients find them by their addresses.
 *
 * A node's rival is a cluster that lists the id and the address of the node with another directory. If the node led a
 * cluster of its own, clients would reach two stores. So each member that finds a different directory at a listed
 * address sends a claim there (discovery_message.h). A node that would lead alone listens for claims first. After a
 * claim, a new node founds no cluster, and waits until the leader replaces the listed directory. A node that already
 * has a cluster of its own stops. */
#ifndef KV_RAFT_MEMBERS_RIVALS_H
#define KV_RAFT_MEMBERS_RIVALS_H

#include "raft/members/copy_check.h"

struct rivals {
  struct raft_context *context;
  struct discovery *discovery;
  const struct copy_check *copy_check;
  uint64_t listen_until_ms;       /* when the node stops listening for claims; 0: it does not listen */
  uint64_t listen_limit_ms;       /* the latest time to which messages of a cluster can postpone listen_until_ms */
  uint64_t ask_ms;                /* when to ask for a silent leader again */
  uint64_t claim_ms[MEMBERS_MAX]; /* the earliest time of the next claim to each member */
  /* The first and the last time of a run of replies in which one start of a peer has named another cluster. */
  uint64_t foreign_since_ms;
  uint64_t foreign_ms;
  struct discovery_message foreign; /* the last of these replies */
  uint64_t claiming_cluster;        /* the cluster that has sent the last claim since this node's own was founded */
  uint64_t serving_cluster;         /* the last cluster whose leader's claim has only caused a warning */
};

/* Decides whether the node listens for claims. Call this before the first turn, and again if the port changes. */
void rivals_init(struct rivals *rivals, struct discovery *discovery, const struct copy_check *copy_check);
/* Handles each discovery message, before the other modules do. This can stop the node (raft_context_refuse). */
void rivals_receive(struct rivals *rivals, const struct discovery_message *message);
/* Notes a message from a node of `cluster`, which may be 0. A new node then listens longer, because that cluster may
 * be about to add it. */
void rivals_note_traffic(struct rivals *rivals, uint64_t cluster);
void rivals_run(struct rivals *rivals);
uint64_t rivals_deadline_ms(const struct rivals *rivals);

/* Returns whether the node may start an election. */
static inline bool rivals_allow_election(const struct rivals *rivals) {
  return rivals->listen_until_ms == 0 && copy_check_has_passed(rivals->copy_check);
}

#endif
