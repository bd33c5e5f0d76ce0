/* Leases: the part of the state that deletes keys after some time.
 *
 * The CLUSTER TIME is a clock in milliseconds. Only log entries (OP_TIME) advance it, so all members have the same time
 * after the same entry. A LEASE has a deadline in cluster time, and a limited number of keys. A key has at most one
 * lease. When the deadline has passed, one of the next OP_TIME commands ends the lease and deletes its keys. Until that
 * command is applied, the lease can still be renewed.
 *
 * A lease that was granted by a write with `ttl_ms` also ends when the key of that write is deleted. So nobody can
 * renew a lock that another client can take. Other keys that are attached to such a lease are its GUESTS: they are
 * deleted with the lease, but do not keep it alive. A key that was attached below LEASE_GUESTS_LEVEL is no guest.
 * If the key is only written without its lease, the guests must not be lost. So a lease with guests continues as an
 * ordinary lease, in which the mark of a guest has no effect. A lease without other keys ends.
 *
 * A lease can belong to an access token. kvsm/rights.h says which tokens may use it. The leader refuses commands that
 * would delete a guest by mistake or without the right to do so (kvsm/guests.h).
 *
 * The digest is the sum modulo 2^128 of XXH3-128 over
 *   each lease             u64 lease, big endian; its record     seed: 5 << 32 | 8
 *   each key with a lease  the bytes of the key; u64 lease;      seed: 6 << 32 | length of the key
 *                          for a guest, the byte 1
 *   the cluster time       u64; only if it is not 0              seed: 7 << 32
 * If a cluster has never used leases, the digest is 0, as in versions without leases. Only the files of kvsm use this
 * header. The state machine calls these functions with its mutex held. */
#ifndef KV_KVSM_LEASES_H
#define KV_KVSM_LEASES_H

#include "base/hash.h"
#include "kvsm/map/kvmap.h"

/* The maximum number of keys of a lease. A batch can exceed this limit once, because the number of keys is only checked
 * before the batch. */
enum { LEASE_KEYS_MAX = 100000 };

enum lease_map {
  LEASES_BY_ID,       /* maps a lease number (big endian) to its record */
  LEASES_OF_KEYS,     /* maps a key to its lease number, and says whether the key is a guest */
  LEASES_BY_DEADLINE, /* set of (deadline_ms, lease number), both big endian; derived from LEASES_BY_ID */
  LEASES_KEYS,        /* set of (lease number, key), with the number in big endian; derived from LEASES_OF_KEYS */
  LEASE_MAPS
};

struct leases {
  struct kvmap *maps[LEASE_MAPS];
  uint64_t time_ms; /* the cluster time */
  struct hash128 digest;
  uint64_t guests; /* number of guests of all leases */
  /* The numbers (u64) of leases with `ends_with_keys` that have lost all keys except their guests. Such a lease ends
   * unless the current command attaches a key to it again. */
  struct buffer emptied;
  struct buffer scratch;
};

struct lease {
  uint64_t deadline_ms; /* in cluster time */
  uint64_t ttl_ms;
  uint64_t owner;      /* number of the access token that the lease belongs to; 0: none */
  uint64_t keys;       /* number of keys that have this lease */
  uint64_t guests;     /* how many of these keys are guests */
  bool ends_with_keys; /* the lease ends when only guests are left; set if a write with `ttl_ms` granted it */
};

void leases_init(struct leases *leases);
void leases_deinit(struct leases *leases);
void leases_advance(struct leases *leases, uint64_t elapsed_ms);

/* Finds a lease, and copies it to *out, unless `out` is NULL. Returns false if the lease does not exist. */
bool leases_find(const struct leases *leases, uint64_t lease, struct lease *out);
/* Adds a lease that has no keys yet. */
void leases_add(struct leases *leases, uint64_t id, const struct lease *lease);
/* Grants a lease that ends `ttl_ms` from now. */
void leases_grant(struct leases *leases, uint64_t id, uint64_t ttl_ms, bool ends_with_keys, uint64_t owner);
/* Restarts the TTL of a lease. Returns false if the lease does not exist. */
bool leases_renew(struct leases *leases, uint64_t id);
/* Finds the lease with the earliest deadline. Returns false if there are no leases. */
bool leases_first(const struct leases *leases, uint64_t *id, uint64_t *deadline_ms);
/* Returns the lease at a cursor on LEASES_BY_DEADLINE, and moves to the next one. Returns false at the end, and if the
 * deadline of the lease is not before `time_ms`. */
bool leases_next_due(const struct leases *leases, struct kvmap_cursor *cursor, uint64_t time_ms, struct lease *out);

/* Returns the lease of a key; 0: none. */
uint64_t leases_of_key(const struct leases *leases, struct bytes key);
/* Like leases_of_key, and sets *is_guest. */
uint64_t leases_find_key(const struct leases *leases, struct bytes key, bool *is_guest);
/* Returns the key at a cursor on LEASES_OF_KEYS with its lease, and moves to the next one. Returns false at the end. */
bool leases_next_leased_key(struct kvmap_cursor *cursor, struct bytes *key, uint64_t *id, bool *is_guest);
/* Attaches a key to an existing lease. The key must not have a lease yet. */
void leases_attach(struct leases *leases, uint64_t id, struct bytes key, bool is_guest);
/* Finds a lease that must end because the current command has left it only guests, or no keys. Returns false if there
 * is none. At the end of each command, the caller must remove all such leases. */
bool leases_find_emptied(struct leases *leases, uint64_t *id);
/* Removes the key from its lease, if it has one. `is_deleted` is false if the key is being overwritten. */
void leases_detach(struct leases *leases, struct bytes key, bool is_deleted);
/* Detaches up to `keys_max` keys from an existing lease, in byte order. If no key is left, removes the lease and
 * returns true. `visit` borrows each key after it was detached, and may only call leases_find. */
typedef void leases_visit(void *context, struct bytes key);
bool leases_end(struct leases *leases, uint64_t id, uint64_t keys_max, leases_visit *visit, void *context);
/* leases_seek_key moves the cursor to the lease's first key that is greater than `after`. `keys` is a snapshot of
 * LEASES_KEYS, or NULL for the current keys. leases_next_key returns the key at the cursor, and moves to the next key
 * in byte order. It returns false after the lease's last key. */
void leases_seek_key(struct leases *leases, const struct kvmap_snapshot *keys, uint64_t id, struct bytes after,
                     struct kvmap_cursor *cursor);
bool leases_next_key(struct kvmap_cursor *cursor, uint64_t id, struct bytes *key);

/* These two functions return what a lease, and a key with a lease, add to the digest. */
struct hash128 leases_lease_hash(uint64_t id, const struct lease *lease);
struct hash128 leases_key_hash(uint64_t id, struct bytes key, bool is_guest, struct buffer *scratch);

struct leases_snapshot {
  struct kvmap_snapshot *by_id; /* snapshot of LEASES_BY_ID; NULL: there are no leases */
  struct kvmap_snapshot *of_keys;
  uint64_t time_ms;
};
struct leases_snapshot leases_snapshot_take(struct leases *leases);
void leases_snapshot_release(struct leases *leases, const struct leases_snapshot *snapshot);
/* Returns the lease of a key; 0: none. Sets *expires_in_ms to the time until the deadline of this lease. */
uint64_t leases_snapshot_of_key(const struct leases_snapshot *snapshot, struct bytes key, uint64_t *expires_in_ms);
bool leases_snapshot_is_guest(const struct leases_snapshot *snapshot, struct bytes key);
/* Like leases_find, for a snapshot. */
bool leases_snapshot_find(const struct leases_snapshot *snapshot, uint64_t id, struct lease *out);
/* Returns the lease at a cursor on `by_id`, and moves to the next one. Returns false at the end. */
bool leases_snapshot_next(struct kvmap_cursor *cursor, uint64_t *id, struct lease *out);

/* Returns the time until the deadline; 0 if it has passed. */
static inline uint64_t lease_rest_ms(uint64_t time_ms, uint64_t deadline_ms) {
  return deadline_ms > time_ms ? deadline_ms - time_ms : 0;
}

#endif
