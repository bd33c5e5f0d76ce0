/* The part of the state that Consul's API adds: sessions, the marks of keys, and lock delays.
 *
 * A SESSION has a deadline in cluster time, as a lease has (kvsm/leases.h), and one of the OP_TIME commands after the
 * deadline ends it. A session without a TTL has no deadline.
 * Unlike a lease, a session does not own its keys: it HOLDS them, and any client can still write or
 * delete them. The MARKS of a key are its flags, its lock counter and its holder. Only keys with a mark that is not 0
 * have an entry here. When a session ends, each key that it held gets a LOCK DELAY: a time until which nobody can lock
 * the key, even if the key is deleted. So the old holder has time to notice that it has lost its lock.
 *
 * The digest is the sum modulo 2^128 of XXH3-128 over
 *   each session     its id; its encoding (types/consul.h)                     seed:  9 << 32 | 16
 *   each marked key  the key; u64 flags, u64 lock_index, 16 bytes holder       seed: 10 << 32 | length of the key
 *   each lock delay  the key; u64 until_ms                                     seed: 11 << 32 | length of the key
 *   each deletion    its entry (kvsm/deletions.c)                              seed: 12 << 32 | length of the key
 *   the indices      u64 since, u64 changed; only if `since` is not 0          seed: 13 << 32
 * So a state that uses none of them has the same digest as in versions without sessions. Only the files of kvsm use
 * this header. The state machine calls these functions with its mutex held. */
#ifndef KV_KVSM_SESSIONS_H
#define KV_KVSM_SESSIONS_H

#include "base/hash.h"
#include "kvsm/map/kvmap.h"
#include "types/consul.h"
#include "types/entry.h"

enum session_map {
  SESSIONS_BY_ID,     /* maps an id to the encoded session */
  SESSIONS_MARKS,     /* maps a key to its marks */
  SESSIONS_DELAYS,    /* maps a key to the end of its lock delay */
  SESSIONS_DELETIONS, /* see kvsm/deletions.h */
  SESSIONS_KEYS,      /* set of (holder, key); derived from SESSIONS_MARKS */
  SESSIONS_TIMERS,    /* set of (deadline_ms in big endian, u8 is_delay, id or key); derived from BY_ID and DELAYS */
  SESSION_MAPS
};
enum { SESSION_STORED_MAPS = SESSIONS_KEYS }; /* number of maps that are not derived */

struct sessions {
  struct kvmap *maps[SESSION_MAPS];
  uint64_t since; /* index at which the cluster reached CHANGE_INDEX_LEVEL, or of a later restore; 0: below the level */
  /* An index after which no session was created or has ended. It is replicated only if `since` is not 0. */
  uint64_t changed;
  struct hash128 digest;
  uint64_t string_bytes; /* size of the strings of all sessions and lock delays in a snapshot (snapshot_size.h) */
  struct buffer key;     /* scratch */
  struct buffer record;  /* scratch */
};

void sessions_init(struct sessions *sessions);
void sessions_deinit(struct sessions *sessions);
/* Changes an entry of a stored map, and updates the digest. An empty value deletes the entry. */
void sessions_store(struct sessions *sessions, enum session_map map, struct bytes key, struct bytes value);
void sessions_set_indices(struct sessions *sessions, uint64_t since, uint64_t changed);

/* Finds a session. Its texts are borrowed until the session changes. */
bool sessions_find(const struct sessions *sessions, struct session_id id, struct session *out);
/* Adds a session, or replaces the session with this id. */
void sessions_put(struct sessions *sessions, const struct session *session);
/* Removes an existing session, which must hold no keys. */
void sessions_remove(struct sessions *sessions, struct session_id id);
/* Finds the first key that a session holds, in byte order. *key is borrowed until the next change. */
bool sessions_first_key(const struct sessions *sessions, struct session_id id, struct bytes *key);

struct key_marks sessions_marks(const struct sessions *sessions, struct bytes key);
/* Returns the flags and the holder of a key. The other details are 0. */
struct key_details sessions_details(const struct sessions *sessions, struct bytes key);
/* Replaces the marks of a key. The holder must exist, if there is one. */
void sessions_set_marks(struct sessions *sessions, struct bytes key, struct key_marks marks);
/* Removes the marks of a key that is written or deleted. A written key keeps its holder. */
void sessions_reset_marks(struct sessions *sessions, struct bytes key, bool is_deleted);

/* Returns the cluster time up to which the key cannot be locked; 0: it has no lock delay. */
uint64_t sessions_delay(const struct sessions *sessions, struct bytes key);
/* Replaces the lock delay of a key. 0 removes it. */
void sessions_set_delay(struct sessions *sessions, struct bytes key, uint64_t until_ms);

/* The deadline of a session, or the end of a lock delay. */
struct session_timer {
  uint64_t deadline_ms;
  bool is_delay;
  struct session_id id; /* the session, unless `is_delay` is set */
  struct bytes key;     /* the key of a delay; borrowed until the next change */
};
/* Finds the earliest timer. Returns false if there are no sessions and no delays. */
bool sessions_first_timer(const struct sessions *sessions, struct session_timer *out);
/* Returns the timer at a cursor on SESSIONS_TIMERS, and moves to the next one. Returns false at the end. */
bool sessions_next_timer(struct kvmap_cursor *cursor, struct session_timer *out);

struct sessions_snapshot {
  struct kvmap_snapshot *maps[SESSION_STORED_MAPS]; /* NULL: the map is empty */
  uint64_t since;
  uint64_t changed;
};
struct sessions_snapshot sessions_snapshot_take(struct sessions *sessions);
void sessions_snapshot_release(struct sessions *sessions, const struct sessions_snapshot *snapshot);
struct key_marks sessions_snapshot_marks(const struct sessions_snapshot *snapshot, struct bytes key);
struct key_details sessions_snapshot_details(const struct sessions_snapshot *snapshot, struct bytes key);
/* Moves the cursor to the first entry of a map whose key is not less than `first`. */
void sessions_snapshot_seek(const struct sessions_snapshot *snapshot, enum session_map map, struct bytes first,
                            struct kvmap_cursor *cursor);
/* These two functions return the entry at a cursor, and move to the next one. They return false at the end. */
bool sessions_next(struct kvmap_cursor *cursor, struct session *out);
bool sessions_next_delay(struct kvmap_cursor *cursor, struct bytes *key, uint64_t *until_ms);

#endif
