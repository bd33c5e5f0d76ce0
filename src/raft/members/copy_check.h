/* Keeps a copy of a data directory, such as a cloned machine, from displacing its running original.
 *
 * The members accept the latest start of a directory, and stop all earlier ones (discovery.h). They must, or both
 * processes would vote. A copy has the later start. So a node that may not be the one at its listed address hides its
 * start, and takes no part in Raft, until it has looked for an original. It asks at the listed address. On a cloned
 * machine, that address can lead to the copy itself, so the node also has the other members ask.
 *
 * - If another process with the same directory replies, the node stops.
 * - If a member that has passed its own check reaches the node, the node continues after a few more rounds. This is the
 *   ordinary restart. It cannot continue at once, because a copy can take over the name of its original: new
 *   connections then lead to the copy, and only the open ones still show the original.
 * - Otherwise, it continues after a timeout. Only the time in which it hears other nodes counts, because its network
 *   may not be up yet. The timeout does not run while a leader tries the node's address in vain.
 *
 * The check uses questions, look-ups, findings and receipts (discovery_message.h). */
#ifndef KV_RAFT_MEMBERS_COPY_CHECK_H
#define KV_RAFT_MEMBERS_COPY_CHECK_H

#include "raft/members/discovery.h"

/* The evidence that a start is a copy: another process with its directory has replied after that start had begun. */
struct copy_finding {
  uint64_t number;
  uint64_t hidden_start; /* of the copy */
  uint64_t original_start;
};

struct copy_check {
  struct raft_context *context;
  struct discovery *discovery;

  /* The check of this node. It asks in rounds. */
  bool is_pending;
  bool has_moved;       /* its address differs from the listed one */
  bool expects_member;  /* a member should reach it soon, unless it is a copy */
  bool address_is_free; /* its own look-up has found no original */
  bool was_reached;     /* by a member that has passed its own check */
  bool has_heard;       /* another node has sent a message during this round */
  uint64_t round_ms;    /* when the next round begins */
  uint64_t waited_ms;   /* the time that counts toward the timeout */
  uint64_t warning_ms;  /* when to log that the leader does not reach this node; 0: no leader has said "wait" */

  /* What this node has found for other members. A new finding replaces the oldest one. */
  struct copy_finding findings[MEMBERS_MAX];
  uint8_t next_finding;
};

/* Decides whether the node must look for an original. Call this before the first turn, and if the port changes. */
void copy_check_init(struct copy_check *check, struct discovery *discovery);
/* These functions look at each incoming Raft message and discovery message. They return false if the node must not
 * handle the message any further; a request has then got its reply. */
bool copy_check_accepts(struct copy_check *check, const struct raft_message *message, void *token);
bool copy_check_receive(struct copy_check *check, const struct discovery_message *message, void *token);
/* Reports that the connection to the node's listed address has failed. */
void copy_check_link_down(struct copy_check *check);
void copy_check_run(struct copy_check *check);

static inline uint64_t copy_check_deadline_ms(const struct copy_check *check) {
  return check->is_pending ? check->round_ms : UINT64_MAX;
}
/* Returns whether the node may reveal its start, and take part in Raft. */
static inline bool copy_check_has_passed(const struct copy_check *check) {
  return !check->is_pending;
}

#endif
