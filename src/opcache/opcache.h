/* Keeps the results of asynchronous writes, keyed by operation number. The results are only in memory: they are not
 * replicated, and a restart loses them.
 *
 * An operation is pending from opcache_reserve to opcache_finish. Its result is then available for ttl_ms.
 *
 * The caller passes in the current time, which must never decrease. Any thread may call these functions. */
#ifndef KV_OPCACHE_OPCACHE_H
#define KV_OPCACHE_OPCACHE_H

#include "base/status.h"
#include "types/result.h"

struct opcache_limits {
  uint64_t ops_max; /* maximum number of pending operations and kept results together; at least 1 */
  uint64_t bytes_max;
  uint64_t ttl_ms; /* how long results are kept; at least 1 */
};

struct opcache_metrics {
  uint64_t pending;
  uint64_t finished; /* number of results in memory, including some that have expired */
  uint64_t bytes;
  uint64_t taken;    /* number of operations created so far, which is also the newest operation's number */
  uint64_t released; /* number of pending operations that opcache_release has removed */
};

enum opcache_found {
  OPCACHE_FOUND,
  OPCACHE_EXPIRED, /* the result is not kept any longer */
  OPCACHE_NEVER    /* no operation had this number */
};

struct opcache;

struct opcache *opcache_create(const struct opcache_limits *limits); /* returns owned */
void opcache_destroy(struct opcache *cache);
void opcache_resize(struct opcache *cache, uint64_t bytes_max); /* keeps all operations, even above the new limit */

/* Creates a pending operation. `client` is the hash of the client, less than CLIENT_HASHES. Errors, in the order in
 * which they are checked:
 * - STATUS_TOO_MANY: this client has too many operations (exceeds_share).
 * - STATUS_OVERLOADED: the cache is full. */
enum status opcache_reserve(struct opcache *cache, uint32_t client, uint64_t now_ms, uint64_t *number);
/* Removes a pending operation whose number was not given to a client. */
void opcache_release(struct opcache *cache, uint64_t number);
/* Sets op_result.owner of a pending operation. */
void opcache_set_owner(struct opcache *cache, uint64_t number, uint64_t owner);
void opcache_finish(struct opcache *cache, uint64_t number, const struct apply_result *result, uint64_t index,
                    uint64_t now_ms);
/* Finds a pending or finished operation. Sets `out` only if the return value is OPCACHE_FOUND. */
enum opcache_found opcache_find(struct opcache *cache, uint64_t number, uint64_t now_ms, struct op_result *out);
/* Frees up to `steps` expired results. */
void opcache_expire(struct opcache *cache, uint64_t now_ms, uint64_t steps);
void opcache_metrics(struct opcache *cache, struct opcache_metrics *out);

#endif
