/* A hash table contains all operations, keyed by number, and doubles in size when it is full. A list contains the
 * finished operations. All results are kept for the same duration, so the list is ordered by expiry time. */
#include "opcache/opcache.h"

#include <pthread.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/list.h"
#include "base/mutex.h"

enum {
  BUCKETS_MIN = 64,
  /* Maximum number of expired results that one opcache_reserve frees. It is greater than 1, so that expired results do
   * not accumulate. */
  EXPIRED_PER_RESERVE = 2
};

struct operation {
  struct list link; /* node in the list `finished`; a pending operation is not in any list */
  struct operation *next;
  uint64_t number;
  uint32_t client;
  uint64_t expires_ms;
  struct op_result outcome;
};

struct opcache {
  pthread_mutex_t mutex; /* protects all members below */
  struct opcache_limits limits;
  struct operation **buckets; /* owned */
  uint64_t buckets_count;
  uint64_t count;
  uint64_t count_max; /* what both limits allow */
  uint64_t finished_count;
  uint64_t taken;
  uint64_t released;
  uint32_t clients[CLIENT_HASHES];
  struct list finished; /* struct operation: the finished operations, in order of expiry */
};

/* ---- the table ---- */

static struct operation **bucket_of(const struct opcache *cache, uint64_t number) {
  return &cache->buckets[number & (cache->buckets_count - 1)];
}

/* Returns the link that points to the operation. If there is no such operation, returns the NULL link at the end of the
 * bucket's chain. */
static struct operation **find_link(const struct opcache *cache, uint64_t number) {
  struct operation **link = bucket_of(cache, number);
  while (*link != NULL && (*link)->number != number)
    link = &(*link)->next;
  return link;
}

static void insert(struct opcache *cache, struct operation *operation) {
  struct operation **bucket = bucket_of(cache, operation->number);
  operation->next = *bucket;
  *bucket = operation;
}

static void grow(struct opcache *cache) {
  struct operation **old = cache->buckets;
  uint64_t old_count = cache->buckets_count;
  cache->buckets_count = 2 * old_count;
  cache->buckets = xcalloc(cache->buckets_count, sizeof cache->buckets[0]);
  for (uint64_t i = 0; i < old_count; i++) {
    while (old[i] != NULL) {
      struct operation *operation = old[i];
      old[i] = operation->next;
      insert(cache, operation);
    }
  }
  free(old);
}

static uint64_t bytes_of_count(uint64_t count, uint64_t buckets_count) {
  return count * sizeof(struct operation) + buckets_count * sizeof(struct operation *);
}

/* Returns the largest number of operations that fit into `bytes_max`, together with their buckets. */
static uint64_t operations_that_fit(uint64_t bytes_max) {
  uint64_t count = 0;
  for (uint64_t buckets = BUCKETS_MIN; bytes_of_count(count + 1, buckets) <= bytes_max; buckets *= 2) {
    count = (bytes_max - bytes_of_count(0, buckets)) / sizeof(struct operation);
    if (count > buckets) count = buckets;
  }
  return count;
}

static enum status find_room(const struct opcache *cache, uint32_t client) {
  if (exceeds_share(cache->clients[client], cache->count, cache->count_max)) return STATUS_TOO_MANY;
  if (cache->count >= cache->count_max) return STATUS_OVERLOADED;
  return STATUS_OK;
}

static struct operation *pending(const struct opcache *cache, uint64_t number) {
  struct operation *operation = *find_link(cache, number);
  CHECK(operation != NULL && !operation->outcome.ready);
  return operation;
}

static void drop(struct opcache *cache, struct operation *operation) {
  *find_link(cache, operation->number) = operation->next;
  list_remove(&operation->link);
  cache->count--;
  cache->clients[operation->client]--;
  if (operation->outcome.ready) cache->finished_count--;
  free(operation);
}

/* ---- expiry ---- */

static struct operation *of_link(struct list *link) {
  return (struct operation *)(void *)link;
}

static bool has_expired(const struct operation *operation, uint64_t now_ms) {
  return operation->outcome.ready && operation->expires_ms <= now_ms;
}

static void expire(struct opcache *cache, uint64_t now_ms, uint64_t steps) {
  while (steps-- > 0 && !list_empty(&cache->finished) && has_expired(of_link(cache->finished.next), now_ms))
    drop(cache, of_link(cache->finished.next));
}

/* ---- the interface ---- */

void opcache_resize(struct opcache *cache, uint64_t bytes_max) {
  const uint64_t fitting = operations_that_fit(bytes_max);
  mutex_lock(&cache->mutex);
  cache->count_max = fitting < cache->limits.ops_max ? fitting : cache->limits.ops_max;
  mutex_unlock(&cache->mutex);
}

struct opcache *opcache_create(const struct opcache_limits *limits) {
  CHECK(limits->ops_max > 0 && limits->ttl_ms > 0);
  struct opcache *cache = xcalloc(1, sizeof *cache);
  CHECK(pthread_mutex_init(&cache->mutex, NULL) == 0);
  cache->limits = *limits;
  opcache_resize(cache, limits->bytes_max);
  cache->buckets_count = BUCKETS_MIN;
  cache->buckets = xcalloc(cache->buckets_count, sizeof cache->buckets[0]);
  list_init(&cache->finished);
  return cache;
}

void opcache_destroy(struct opcache *cache) {
  for (uint64_t i = 0; i < cache->buckets_count; i++) {
    while (cache->buckets[i] != NULL)
      drop(cache, cache->buckets[i]);
  }
  free(cache->buckets);
  CHECK(pthread_mutex_destroy(&cache->mutex) == 0);
  free(cache);
}

enum status opcache_reserve(struct opcache *cache, uint32_t client, uint64_t now_ms, uint64_t *number) {
  mutex_lock(&cache->mutex);
  expire(cache, now_ms, EXPIRED_PER_RESERVE);
  enum status status = find_room(cache, client);
  if (status == STATUS_OK) {
    if (cache->count == cache->buckets_count) grow(cache);
    struct operation *operation = xcalloc(1, sizeof *operation);
    list_init(&operation->link);
    operation->number = ++cache->taken;
    operation->client = client;
    cache->clients[client]++;
    *number = operation->number;
    insert(cache, operation);
    cache->count++;
  }
  mutex_unlock(&cache->mutex);
  return status;
}

void opcache_release(struct opcache *cache, uint64_t number) {
  mutex_lock(&cache->mutex);
  drop(cache, pending(cache, number));
  cache->released++;
  mutex_unlock(&cache->mutex);
}

void opcache_set_owner(struct opcache *cache, uint64_t number, uint64_t owner) {
  mutex_lock(&cache->mutex);
  pending(cache, number)->outcome.owner = owner;
  mutex_unlock(&cache->mutex);
}

void opcache_finish(struct opcache *cache, uint64_t number, const struct apply_result *result, uint64_t index,
                    uint64_t now_ms) {
  mutex_lock(&cache->mutex);
  struct operation *operation = pending(cache, number);
  operation->outcome =
      (struct op_result){.owner = operation->outcome.owner, .ready = true, .result = *result, .index = index};
  operation->outcome.result.has_results = false; /* the values that a transaction has read are not kept */
  operation->outcome.result.results = bytes_make(NULL, 0);
  operation->expires_ms = now_ms + cache->limits.ttl_ms;
  list_push_back(&cache->finished, &operation->link);
  cache->finished_count++;
  mutex_unlock(&cache->mutex);
}

enum opcache_found opcache_find(struct opcache *cache, uint64_t number, uint64_t now_ms, struct op_result *out) {
  enum opcache_found found = OPCACHE_EXPIRED;
  mutex_lock(&cache->mutex);
  const struct operation *operation = *find_link(cache, number);
  if (number == 0 || number > cache->taken) {
    found = OPCACHE_NEVER;
  } else if (operation != NULL && !has_expired(operation, now_ms)) {
    found = OPCACHE_FOUND;
    *out = operation->outcome;
  }
  mutex_unlock(&cache->mutex);
  return found;
}

void opcache_expire(struct opcache *cache, uint64_t now_ms, uint64_t steps) {
  mutex_lock(&cache->mutex);
  expire(cache, now_ms, steps);
  mutex_unlock(&cache->mutex);
}

void opcache_metrics(struct opcache *cache, struct opcache_metrics *out) {
  mutex_lock(&cache->mutex);
  out->pending = cache->count - cache->finished_count;
  out->finished = cache->finished_count;
  out->bytes = bytes_of_count(cache->count, cache->buckets_count);
  out->taken = cache->taken;
  out->released = cache->released;
  mutex_unlock(&cache->mutex);
}
