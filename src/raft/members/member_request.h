/* Handles client requests that add, change or remove a member, or make it the leader. A leader handles one such
 * request at a time.
 *
 *   ADD     The leader asks the node at the new address for its member number, and adds this directory as a learner or
 *           a reader. A leader whose options name no other member refuses.
 *   UPDATE  The leader stores a new address or role. The member's directory must reply at the new address first.
 *           A reader is promoted to learner first, then to voter. For a voter that becomes a reader, the rules of
 *           REMOVE apply.
 *   REMOVE  Before the leader removes a voter, it waits for replies from a majority of the remaining voters. Without
 *           that majority, the cluster could not commit anything after the change. A leader does not remove itself: it
 *           transfers its leadership, and the client retries the request at the new leader.
 *   LEAD    A transfer of the leadership blocks writes, so the leader first waits for a reply from the member. The
 *           request ends when the member leads.
 *
 * A dry run passes the same checks, and ends where the leader would append the entry or transfer its leadership.
 *
 * A change ends when the new configuration is applied, or with an error if it is refused. A configuration is in
 * force before it is applied, so the leader checks the client_id and the seq before it appends the entry. */
#ifndef KV_RAFT_MEMBERS_MEMBER_REQUEST_H
#define KV_RAFT_MEMBERS_MEMBER_REQUEST_H

#include "raft/handover.h"
#include "raft/members/changes.h"

enum { MEMBER_ADVICE_BYTES = 512 + 2 * ADDRESS_CHARS_MAX };

struct member_request {
  struct raft_context *context;
  struct proposals *proposals;
  struct handover *handover;
  struct list waits;           /* struct raft_wait: the request that is being handled; empty: none */
  struct member_change change; /* the requested change; its client_id is not valid, so use `client` instead */
  struct client_request client;
  struct member found;  /* what the node at the new address has reported about itself; number 0: no reply yet */
  uint64_t hello_ms;    /* when to send the next hello to the new address; 0: none was sent yet */
  bool has_transferred; /* LEAD: the transfer has begun */
  uint64_t round;       /* a read round that began after the request arrived; 0: none yet */
  uint64_t deadline_ms; /* time at which the request fails if other nodes have not replied */
  char advice[MEMBER_ADVICE_BYTES]; /* the last refusal that names an address; valid until the next one */
};

void member_request_init(struct member_request *request, struct raft_context *context, struct proposals *proposals,
                         struct handover *handover);
void member_request_deinit(struct member_request *request);
/* Implements consensus_ops.change_members. */
enum status member_request_begin(struct member_request *request, const struct member_change *change,
                                 struct raft_wait *wait, struct apply_result *refused);
/* Handles the identity of a node (discovery_message.h), if the current request is waiting for it. */
void member_request_meet(struct member_request *request, const struct discovery_message *identity);
void member_request_run(struct member_request *request);
uint64_t member_request_deadline_ms(const struct member_request *request);

#endif
