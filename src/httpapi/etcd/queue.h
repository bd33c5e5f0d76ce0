/* The queue of a lock or an election, for the services Lock and Election. Only the loop thread may use this module.
 *
 * A queue consists of ordinary keys, the same as in Go's package `concurrency`. Each contender has the key NAME/LEASE,
 * with its lease in hexadecimal. The key that was created first holds the lock, or leads the election. */
#ifndef KV_HTTPAPI_ETCD_QUEUE_H
#define KV_HTTPAPI_ETCD_QUEUE_H

#include "httpapi/etcd/internal.h"

/* etcd reports the failures of these services with the code Unknown, so only their texts differ. */
#define ERR_OF_QUEUE ERR_CAS_FAILED
/* Returns the error of a call whose write has failed in this way. */
struct api_error queue_error(enum err_code code, const char *text);

/* Appends the prefix of the keys for the `name` of a request. */
void queue_append_prefix(const struct request *request, struct buffer *out);

/* Searches a queue in steps. Each step reads the current state, so no view is kept. The search sees every key that
 * exists during all steps, but the key that it has found may have been deleted meanwhile. All zeros are a new search. */
struct queue_search {
  bool is_running;
  struct buffer passed; /* the last key that was visited */
  struct buffer found;
  uint64_t created; /* of `found`; 0: no key was found */
};

/* Searches for the last key that was created before the index `before`; with QUEUE_FIRST, for the first of all keys.
 * Returns true when the search is complete. The next call then begins a new one. */
enum { QUEUE_FIRST = 0 };
bool queue_search_step(struct queue_search *search, struct httpapi *api, struct gate_state *state,
                       const struct gate_permit *permit, struct bytes prefix, uint64_t before);
void queue_search_deinit(struct queue_search *search);

/* Returns the versions of a key, which are 0 if it does not exist. */
struct key_versions queue_versions(struct httpapi *api, struct gate_state *state, const struct gate_permit *permit,
                                   struct bytes key);

/* A survey is a TxnRequest with which a follower that is behind learns the place of a key from the leader. It skips the
 * search of the queue if the key was created at the revision `written`. */
void queue_append_survey(struct buffer *txn, struct bytes key, size_t prefix_bytes, uint64_t written);
/* Returns the versions `created` and `modified` of this key, and ends `search` with the first key of the queue. */
struct key_versions queue_read_survey(struct bytes reply, struct queue_search *search);

/* Returns why a call cannot wait at this node any longer; ERR_NONE if it can. */
struct api_error queue_check_wait(struct httpapi *api, const struct access_pass *pass);

enum { QUEUE_RETRY_MS = 50 }; /* the pause while a snapshot is loaded, or while there is no leader */

#endif
