/* Why a node grants or refuses a vote or a pre-vote. One function decides, so that the log of a node and the traces of
 * the specs can name the reason. The reason is not sent to the candidate. src/raft/README.md explains each reason. */
#ifndef KV_RAFT_CORE_VOTE_H
#define KV_RAFT_CORE_VOTE_H

#include "raft/core/message.h"

/* Why the owner of the core keeps a message from it. The core cannot know these facts. */
enum raft_barrier {
  RAFT_BARRIER_NONE,
  RAFT_BARRIER_FAILED,          /* this node has failed, and writes nothing more */
  RAFT_BARRIER_COPY_CHECK,      /* this node may be a clone, and is still looking for its original */
  RAFT_BARRIER_OTHER_DIRECTORY, /* the message is addressed to another data directory */
  RAFT_BARRIER_OLDER_COPY,      /* the sender uses an older copy of its data directory */
  RAFT_BARRIER_REMOVED          /* only for RAFT_READ: the sender is no longer a member */
};

/* The refusals are in the order in which raft_judge_vote checks them. */
enum raft_vote_reason {
  RAFT_VOTE_NOT_ASKED, /* the event was no vote request */
  RAFT_VOTE_FAILED,
  RAFT_VOTE_COPY_CHECK,
  RAFT_VOTE_OTHER_DIRECTORY,
  RAFT_VOTE_OLDER_COPY,
  RAFT_VOTE_FIXED_LEADER,
  RAFT_VOTE_OTHER_CLUSTER,
  RAFT_VOTE_IMPOSSIBLE_TERM,
  RAFT_VOTE_OLD_TERM,
  RAFT_VOTE_LEADER_ALIVE,
  RAFT_VOTE_ALREADY_LEADS,
  RAFT_VOTE_ALREADY_VOTED,
  RAFT_VOTE_OTHER_FOUNDERS,
  RAFT_VOTE_LOG_BEHIND,
  RAFT_VOTE_STORING_VOTE,
  RAFT_VOTE_OTHER_FAVORITE,
  RAFT_VOTE_OWN_TURN,
  RAFT_VOTE_GRANTED
};

struct raft;

/* Decides on the RAFT_VOTE `request`, and changes nothing. raft_step calls this function, and returns the result in
 * raft_output.vote. The owner calls it for a request that it does not step because of `barrier`. */
enum raft_vote_reason raft_judge_vote(const struct raft *raft, const struct raft_message *request,
                                      enum raft_barrier barrier);
const char *raft_vote_reason_name(enum raft_vote_reason reason); /* "granted", "leader_alive", ... */

#endif
