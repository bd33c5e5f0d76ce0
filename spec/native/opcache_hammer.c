/* native.opcache_hammer: a stress test with many threads on one opcache (opcache/opcache.h). ThreadSanitizer and the
 * checks below find errors.
 *
 *   local hammer = require "native.opcache_hammer"
 *   hammer.run{threads = 4, operations = 20000, seed = 1}
 *       -> {taken = n, refused = n, finished = n}, or raises an error
 *
 * Each thread reserves, releases and finishes its own operations, and looks up operations of all threads.
 *
 * Checks:
 *   - A lookup never returns the result of a different operation. Each result contains the number of its operation.
 *   - A pending operation is always found.
 *
 * The cache is small, so that it is sometimes full, and results expire during the run. */
#include <lauxlib.h>
#include <lua.h>
#include <pthread.h>

#include "base/check.h"
#include "base/prng.h"
#include "binding.h"
#include "opcache/opcache.h"
#include "script/bindings/lua_values.h"

int luaopen_native_opcache_hammer(lua_State *L);

/* These limits guarantee two properties, however the threads are scheduled:
 *   - Pending operations alone never fill the cache (THREADS_MAX * OWN_MAX < OPS_MAX).
 *   - Even a single thread sometimes fills the cache (TTL_MS + OWN_MAX > OPS_MAX). */
enum { THREADS_MAX = 8, OWN_MAX = 4, OPS_MAX = 48, TTL_MS = 46 };

struct hammer {
  struct opcache *cache;
  pthread_mutex_t mutex; /* protects the fields below; held while a result is stored and now_ms advances */
  uint64_t now_ms;
  uint64_t refused;
  uint64_t finished;
  const char *fault; /* message of the first failure; a static string */
};

struct worker {
  pthread_t thread;
  struct hammer *hammer;
  struct prng prng;
  uint64_t operations;
  uint64_t own[OWN_MAX]; /* numbers of this worker's pending operations */
  size_t own_count;
};

static void report(struct hammer *hammer, const char *fault) {
  CHECK(pthread_mutex_lock(&hammer->mutex) == 0);
  if (hammer->fault == NULL) hammer->fault = fault;
  CHECK(pthread_mutex_unlock(&hammer->mutex) == 0);
}

static uint64_t look_at_clock(struct hammer *hammer) {
  CHECK(pthread_mutex_lock(&hammer->mutex) == 0);
  uint64_t now_ms = hammer->now_ms;
  CHECK(pthread_mutex_unlock(&hammer->mutex) == 0);
  return now_ms;
}

static void reserve(struct worker *worker) {
  struct hammer *hammer = worker->hammer;
  uint64_t number;
  if (opcache_reserve(hammer->cache, 0, look_at_clock(hammer), &number) == STATUS_OK) {
    worker->own[worker->own_count++] = number;
    return;
  }
  CHECK(pthread_mutex_lock(&hammer->mutex) == 0);
  hammer->refused++;
  hammer->now_ms++; /* advances the clock, so that results expire */
  CHECK(pthread_mutex_unlock(&hammer->mutex) == 0);
}

static uint64_t take_own(struct worker *worker) {
  size_t at = prng_below(&worker->prng, worker->own_count);
  uint64_t number = worker->own[at];
  worker->own[at] = worker->own[--worker->own_count];
  return number;
}

/* Finishes an operation. The cache expects results in chronological order. So this function holds the mutex while it
 * advances the clock and stores the result. */
static void finish(struct worker *worker) {
  struct hammer *hammer = worker->hammer;
  uint64_t number = take_own(worker);
  struct apply_result result = {.ok = true, .has_deleted = true, .deleted = number, .err_msg = ""};
  CHECK(pthread_mutex_lock(&hammer->mutex) == 0);
  opcache_finish(hammer->cache, number, &result, number + 1, hammer->now_ms++);
  hammer->finished++;
  CHECK(pthread_mutex_unlock(&hammer->mutex) == 0);
}

static void find_own(struct worker *worker) {
  struct op_result outcome;
  uint64_t number = worker->own[prng_below(&worker->prng, worker->own_count)];
  struct hammer *hammer = worker->hammer;
  if (opcache_find(hammer->cache, number, look_at_clock(hammer) + TTL_MS, &outcome) != OPCACHE_FOUND)
    report(hammer, "a pending operation was not found");
  else if (outcome.ready)
    report(hammer, "a pending operation has a result");
}

static void find_any(struct worker *worker) {
  struct op_result outcome;
  struct opcache_metrics stats;
  struct hammer *hammer = worker->hammer;
  opcache_metrics(hammer->cache, &stats);
  uint64_t number = stats.taken + 1 - prng_below(&worker->prng, stats.taken < OPS_MAX ? stats.taken + 1 : OPS_MAX);
  if (opcache_find(hammer->cache, number, look_at_clock(hammer), &outcome) != OPCACHE_FOUND || !outcome.ready) return;
  if (outcome.result.deleted != number || outcome.index != number + 1)
    report(hammer, "a lookup returned the result of another operation");
}

static void act(struct worker *worker) {
  uint64_t choice = prng_below(&worker->prng, 100);
  bool has_own = worker->own_count > 0;
  if (choice < 35 && worker->own_count < OWN_MAX)
    reserve(worker);
  else if (choice < 60 && has_own)
    finish(worker);
  else if (choice < 65 && has_own)
    opcache_release(worker->hammer->cache, take_own(worker));
  else if (choice < 75 && has_own)
    find_own(worker);
  else if (choice < 80)
    opcache_expire(worker->hammer->cache, look_at_clock(worker->hammer), 4);
  else
    find_any(worker);
}

static void *work(void *context) {
  struct worker *worker = context;
  for (uint64_t i = 0; i < worker->operations; i++)
    act(worker);
  while (worker->own_count > 0)
    finish(worker);
  return NULL;
}

/* Checks that no operation is pending after the run, and that all results can expire. */
static void check_end(struct hammer *hammer) {
  struct opcache_metrics stats;
  opcache_metrics(hammer->cache, &stats);
  if (stats.pending != 0) report(hammer, "operations are still pending after the run");
  opcache_expire(hammer->cache, hammer->now_ms + TTL_MS, stats.finished);
  opcache_metrics(hammer->cache, &stats);
  if (stats.finished != 0) report(hammer, "expired results were not removed");
}

static void run(struct hammer *hammer, uint64_t threads_count, uint64_t operations, uint64_t seed) {
  struct worker workers[THREADS_MAX];
  for (uint64_t i = 0; i < threads_count; i++) {
    workers[i] = (struct worker){.hammer = hammer, .operations = operations};
    prng_init(&workers[i].prng, seed + i);
    CHECK(pthread_create(&workers[i].thread, NULL, work, &workers[i]) == 0);
  }
  for (uint64_t i = 0; i < threads_count; i++)
    CHECK(pthread_join(workers[i].thread, NULL) == 0);
  check_end(hammer);
}

static int hammer_run(lua_State *L) {
  luaL_checktype(L, 1, LUA_TTABLE);
  uint64_t threads_count = lua_check_positive_field(L, 1, "threads", THREADS_MAX);
  uint64_t operations = lua_check_positive_field(L, 1, "operations", 100000000);
  uint64_t seed = lua_check_positive_field(L, 1, "seed", LUA_MAXINTEGER);
  const struct opcache_limits limits = {.ops_max = OPS_MAX, .bytes_max = 1 << 20, .ttl_ms = TTL_MS};
  struct hammer hammer = {.cache = opcache_create(&limits)};
  struct opcache_metrics stats;
  CHECK(pthread_mutex_init(&hammer.mutex, NULL) == 0);
  run(&hammer, threads_count, operations, seed);
  opcache_metrics(hammer.cache, &stats);
  opcache_destroy(hammer.cache);
  CHECK(pthread_mutex_destroy(&hammer.mutex) == 0);
  if (hammer.fault != NULL) return luaL_error(L, "%s", hammer.fault);
  lua_createtable(L, 0, 3);
  lua_set_integer(L, "taken", stats.taken);
  lua_set_integer(L, "refused", hammer.refused);
  lua_set_integer(L, "finished", hammer.finished);
  return 1;
}

int luaopen_native_opcache_hammer(lua_State *L) {
  static const luaL_Reg functions[] = {{"run", hammer_run}, {NULL, NULL}};
  luaL_newlib(L, functions);
  return 1;
}
