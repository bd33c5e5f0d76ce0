/* The gate through which every read of a client gets the state machine. Only the loop thread calls these functions.
 *
 * dkv_read waits until the state is new enough. But a response can be made much later: it may wait for space in its
 * connection, or for a change. Meanwhile a snapshot can replace the state with one whose keys are not loaded yet. So
 * the reader asks the gate at the moment at which it reads.
 *
 * Two checks keep readers from going around the gate. spec/lint/gate.lua lists the few functions to which a client's
 * request may pass the state machine directly. And the state machine aborts if its keys are read while it lacks them. */
#ifndef KV_DISTRIBUTEDKV_GATE_H
#define KV_DISTRIBUTEDKV_GATE_H

#include "distributedkv/distributedkv.h"

/* The greatest age that a read can accept. Only a node that has not caught up since its start is older. */
#define GATE_ANY_AGE_MS (RAFT_AGE_UNKNOWN - 1)

/* What a read needs besides the keys. With all zeros, it needs nothing else. */
struct gate_need {
  uint64_t age_ms_max; /* the limit for raft_freshness.age_ms; 0: the age does not matter */
  struct bytes key;    /* if not empty, a state that has this key may be of any age */
  bool is_copy;        /* the read calls kvsm_snapshot_take, which is impossible between the parts of a command */
};

enum gate_verdict {
  GATE_OPEN,
  GATE_TOO_OLD, /* a linearizable read can take the place of this one */
  GATE_LOADING, /* the keys of a snapshot are being loaded; dkv_read waits for them */
  GATE_APPLYING /* the next index ends this */
};

/* Returns whether a read may use the state now. Only with GATE_OPEN, sets *state to the state machine, unless `state`
 * is NULL. The caller borrows it until its callback returns; a view or a snapshot that it has taken stays valid. */
enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct kvsm **state);

#endif
