/* Detects members whose state differs from the state of the others because of faulty memory, a faulty disk or a bug.
 *
 * After every DIGEST_INTERVAL entries, each node stores the digest of its state. Followers send their newest digest in
 * their replies to AppendEntries, and the leader compares the digests. If a majority of the voters has the same digest,
 * each member with a different digest must stop. The leader sends `differs` to such a follower, and stops itself if its
 * own digest differs. If there is no such majority, the leader only logs an error. */
#ifndef KV_RAFT_HEALTH_DIGESTS_H
#define KV_RAFT_HEALTH_DIGESTS_H

#include "raft/base/context.h"

enum { DIGEST_INTERVAL = 64, DIGESTS_KEPT = 64 };

struct state_digest {
  uint64_t index; /* 0: none */
  /* The digest of the state at `index`. Its upper 8 bits are KVSM_DIGEST_VERSION; only digests of the same version are
   * compared. */
  uint64_t digest;
};

struct digests {
  struct raft_context *context;
  struct state_digest own[DIGESTS_KEPT]; /* a ring */
  struct {
    uint64_t number; /* the member number */
    struct state_digest newest;
    bool differs;         /* the member's digest differs from the majority's, so the member must stop */
  } members[MEMBERS_MAX]; /* leader: the digests of the members, in the order of the configuration */
  uint64_t logged_index;  /* the newest index for which a difference was logged */
};

/* Stores the digest of the state if one is due at this index. Call this after each applied entry. */
void digests_applied(struct digests *digests, uint64_t index);
/* Sets the digest fields of an AppendEntries or of its reply. Call this before the message is sent. */
void digests_fill(const struct digests *digests, struct raft_message *message);
/* Compares the digests of the members, and stops this node if its state differs from the majority's state. Call this
 * after the core has handled an AppendEntries or its reply. */
void digests_receive(struct digests *digests, const struct raft_message *message);

#endif
