/* The gate through which every read of a client gets the state. Only the loop thread calls these functions.
 *
 * dkv_read waits until the state is new enough. But a response can be made much later: it may wait for space in its
 * connection, or for a change. Meanwhile a snapshot can replace the state with one whose keys are not loaded yet. So
 * the reader asks the gate at the moment at which it reads.
 *
 * The keys also need a PERMIT, which a reader gets only by naming its client's token and the keys that it will read. So
 * no route can forget to check the rights. A view still has all keys, so a reader must keep to those that it has named.
 * The history has keys and values, too, but needs no permit. So read its changes only for a watcher or with a view.
 *
 * No reader can go around the gate: struct distributedkv is private, and no function here returns the state machine. So
 * the functions below, and those of a view or a snapshot, are all that a request can do with the state. */
#ifndef KV_DISTRIBUTEDKV_GATE_H
#define KV_DISTRIBUTEDKV_GATE_H

#include "distributedkv/distributedkv.h"
#include "kvsm/overlay.h"

/* The greatest age that a read can accept. Only a node that has not caught up since its start is older. */
#define GATE_ANY_AGE_MS (RAFT_AGE_UNKNOWN - 1)

/* What a read needs besides the keys. With all zeros, it needs nothing else. */
struct gate_need {
  uint64_t age_ms_max; /* the limit for raft_freshness.age_ms; 0: the age does not matter */
  struct bytes key;    /* if not empty, a state that has this key may be of any age */
  bool is_copy;        /* the read calls gate_take_snapshot, which is impossible between the parts of a command */
};

enum gate_verdict {
  GATE_OPEN,
  GATE_TOO_OLD, /* a linearizable read can take the place of this one */
  GATE_LOADING, /* the keys of a snapshot are being loaded; dkv_read waits for them */
  GATE_APPLYING /* the next index ends this */
};

struct gate_state;  /* a state that has passed the gate */
struct gate_permit; /* the proof that a token may read the keys that its reader has named; is never freed */

/* Returns a permit for the keys that begin with `prefix`; NULL if the token may not read them. A reader of several
 * ranges asks for each of them, and keeps any of the permits. */
const struct gate_permit *gate_permit(const struct token *token, struct bytes prefix);
/* Returns a permit for a view from which no key is read, but only its index or its sessions. */
const struct gate_permit *gate_permit_no_keys(void);

/* Returns whether a read may use the state now. Only with GATE_OPEN, sets *state, unless `state` is NULL. The caller
 * borrows it until its callback returns; a view or a snapshot that it has taken stays valid. */
enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct gate_state **state);

/* kvsm/kvsm.h describes the function of the state machine that each of the following functions calls. */

/* The keys need an open gate, and a permit that is not NULL. */
bool gate_get(struct gate_state *state, const struct gate_permit *permit, struct bytes key, size_t bytes_max,
              struct buffer *out, struct key_versions *versions);
struct kvsm_view *gate_take_view(struct gate_state *state, const struct gate_permit *permit);
/* Needs a permit for all keys. */
struct kvsm_snapshot *gate_take_snapshot(struct gate_state *state, const struct gate_permit *permit);
/* A state that has just applied a write has its keys. Call this only in the callback `done` of this write. */
struct kvsm_view *gate_take_view_before(struct distributedkv *dkv, const struct gate_permit *permit);

uint64_t gate_lease_after(struct gate_state *state, uint64_t after);
/* The owner of a lease may list all its keys. For any other token, stops before the first key that it may not read, and
 * returns false. */
bool gate_lease_keys(struct gate_state *state, const struct token *token, uint64_t lease, struct bytes after,
                     kvsm_found_key *found, void *context);

/* A view or a snapshot has passed the gate. */
void gate_release_view(struct distributedkv *dkv, struct kvsm_view *view);
struct view_memory gate_view_memory(struct distributedkv *dkv, const struct kvsm_view *view);
void gate_release_snapshot(struct distributedkv *dkv, struct kvsm_snapshot *snapshot);
uint64_t gate_snapshot_bytes(struct distributedkv *dkv, const struct kvsm_snapshot *snapshot);

/* The figures about this node are right in any state. The history knows its own range. */
uint64_t gate_last_applied(struct distributedkv *dkv);
void gate_stats(struct distributedkv *dkv, struct kvsm_stats *out);
void gate_lease_stats(struct distributedkv *dkv, struct kvsm_lease_stats *out);
bool gate_describe_room(struct distributedkv *dkv, bool is_tight, struct buffer *out);
struct revisions gate_revisions(struct distributedkv *dkv);
uint64_t gate_members(struct distributedkv *dkv, struct members *out);
uint64_t gate_sessions_index(struct distributedkv *dkv);
const struct history *gate_history(struct distributedkv *dkv);

/* The checks of a request need no keys. httpapi/access/trust.h confirms the state for them. */
uint64_t gate_tokens(struct distributedkv *dkv, uint64_t known, struct buffer *out);
uint64_t gate_token_for_retries(struct distributedkv *dkv, const uint8_t hash[SECRET_HASH_BYTES]);
bool gate_replay(struct distributedkv *dkv, const struct command *command, struct apply_result *out);
void gate_count_replay(struct distributedkv *dkv, enum replay kind);
struct kvsm_replays gate_replays(struct distributedkv *dkv);
bool gate_lease(struct distributedkv *dkv, uint64_t lease, struct kvsm_lease *out);
bool gate_allows_lease(struct distributedkv *dkv, uint64_t token, uint64_t lease, uint64_t owner, enum kvsm_use use);
bool gate_allows_session(struct distributedkv *dkv, uint64_t token, const struct session *session);

#endif
