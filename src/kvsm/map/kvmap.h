/* An ordered map from bytes to bytes. Taking a snapshot costs O(1), and the map can change while a snapshot is read.
 * kvmap_tree.h explains the data structure.
 *
 * Threads: only one thread at a time may use the map, and take or release snapshots. Other threads may read a
 * snapshot at the same time, with kvmap_snapshot_count, kvmap_snapshot_get, kvmap_snapshot_seek and kvmap_next. */
#ifndef KV_KVSM_KVMAP_H
#define KV_KVSM_KVMAP_H

#include "base/bytes.h"
#include "types/key_range.h"

struct kvmap;
struct kvmap_snapshot;

struct kvmap *kvmap_create(void); /* returns owned, empty */
/* Like kvmap_create, for a map that may get millions of entries. They need less memory and time, and their memory
 * returns to the system (kvsm/map/slabs.h), but the first entry costs some system calls. */
struct kvmap *kvmap_create_large(void);
void kvmap_destroy(struct kvmap *map); /* release all snapshots first */

uint64_t kvmap_count(const struct kvmap *map);
uint64_t kvmap_bytes(const struct kvmap *map); /* size of all keys and values */

/* Finds the value of a key. *value is borrowed until the map changes. Returns false if the key does not exist. In
 * memory, the key of an entry directly precedes its value: see kvmap_content. */
bool kvmap_get(const struct kvmap *map, struct bytes key, struct bytes *value);
/* Inserts or overwrites an entry. The key has at most KEY_BYTES_CAP bytes, and the value at most VALUE_BYTES_CAP. */
void kvmap_put(struct kvmap *map, struct bytes key, struct bytes value);
bool kvmap_delete(struct kvmap *map, struct bytes key); /* returns false if the key did not exist */
/* Deletes the first `max` entries whose keys start with `prefix`, and returns how many there were. This needs only one
 * search for each leaf of the tree. `visit` borrows each entry before it is deleted, and must not use this map. */
typedef void kvmap_visit(void *context, struct bytes key, struct bytes value);
uint64_t kvmap_delete_prefix(struct kvmap *map, struct bytes prefix, uint64_t max, kvmap_visit *visit, void *context);
/* The same for a range. `visit` may lower *max; its own entry is deleted in any case. */
uint64_t kvmap_delete_range(struct kvmap *map, struct key_range range, const uint64_t *max, kvmap_visit *visit,
                            void *context);
/* Finds the entry with the greatest key. Returns false if the map is empty. */
bool kvmap_last(const struct kvmap *map, struct bytes *key, struct bytes *value);

/* Returns the key and the value as one range of bytes. `value` must come from the map. */
static inline struct bytes kvmap_content(size_t key_bytes, struct bytes value) {
  return (struct bytes){value.data - key_bytes, key_bytes + value.len};
}

struct kvmap_snapshot *kvmap_snapshot_take(struct kvmap *map);
void kvmap_snapshot_release(struct kvmap *map, struct kvmap_snapshot *snapshot);
uint64_t kvmap_snapshot_count(const struct kvmap_snapshot *snapshot);
/* Returns the memory of the replaced nodes and entries that are kept for this snapshot. Each counts once, for the
 * newest snapshot that needs it. When that one is released, kvmap_reclaim frees it or passes it to an older one. */
uint64_t kvmap_snapshot_kept_bytes(const struct kvmap_snapshot *snapshot);
/* Makes *sum include the kept bytes of a new snapshot, until its release. Does nothing if `snapshot` is NULL. */
void kvmap_snapshot_count_in(struct kvmap_snapshot *snapshot, uint64_t *sum);
/* Makes the map add to *needed_bytes each replaced node and entry that a new snapshot needs, whichever others need it
 * too. Only a few snapshots may be measured, because each change visits them all. */
void kvmap_snapshot_measure(struct kvmap *map, struct kvmap_snapshot *snapshot, uint64_t *needed_bytes);
/* Finds the value of a key in a snapshot. *value is borrowed until the snapshot is released. */
bool kvmap_snapshot_get(const struct kvmap_snapshot *snapshot, struct bytes key, struct bytes *value);

/* Frees memory in about *steps steps at most, and returns true if there is more to do. It frees the nodes and entries
 * that only released snapshots needed, and moves entries together after many deletions. So it changes the map.
 * Subtracts the steps that it has used, so that several maps can share one limit. */
bool kvmap_reclaim(struct kvmap *map, size_t *steps);
bool kvmap_reclaimable(const struct kvmap *map);
/* Does the work of kvmap_destroy in parts: frees up to *steps entries, subtracts their number, and returns true if
 * there are more. Release all snapshots first. After the first call, only this function and kvmap_destroy may be called
 * on the map. */
bool kvmap_dismantle(struct kvmap *map, size_t *steps);

/* A position in the map, for reading entries in byte order. A cursor owns no memory. It becomes invalid when the map
 * changes, but a cursor on a snapshot stays valid. */
enum { KVMAP_DEPTH_MAX = 12 };
struct kvmap_cursor {
  const void *node[KVMAP_DEPTH_MAX];
  uint32_t slot[KVMAP_DEPTH_MAX];
  uint32_t depth; /* number of levels in `node` and `slot`; 0: the cursor is after the last entry */
  bool found;     /* the key exists */
};
/* Moves the cursor to the first key >= `key`. */
void kvmap_seek(const struct kvmap *map, struct bytes key, struct kvmap_cursor *cursor);
void kvmap_snapshot_seek(const struct kvmap_snapshot *snapshot, struct bytes key, struct kvmap_cursor *cursor);
/* Returns the entry at the cursor, and moves to the next entry. Returns false at the end. */
bool kvmap_next(struct kvmap_cursor *cursor, struct bytes *key, struct bytes *value);
/* Moves the cursor back, and returns the entry that it has passed. Returns false at the beginning. */
bool kvmap_previous(struct kvmap_cursor *cursor, struct bytes *key, struct bytes *value);
/* Moves the cursor to the end of the range in logarithmic time, and returns the number of passed entries. Does nothing
 * if the range ends in the cursor's leaf, because kvmap_next is then cheaper. */
uint64_t kvmap_skip(struct kvmap_cursor *cursor, struct key_range range);
/* These two functions move the cursor behind all keys of a range, whose `end` must not be empty. */
void kvmap_seek_end(const struct kvmap *map, struct key_range range, struct kvmap_cursor *cursor);
void kvmap_snapshot_seek_end(const struct kvmap_snapshot *snapshot, struct key_range range,
                             struct kvmap_cursor *cursor);

/* The following functions let a caller read and then change a value with only one search. kvmap_find moves the cursor
 * to `key`, or to the position where `key` belongs, and returns whether the key exists. Pass this cursor to
 * kvmap_put_at or kvmap_delete_at. Both invalidate the cursor. */
bool kvmap_find(const struct kvmap *map, struct bytes key, struct kvmap_cursor *cursor, struct bytes *value);
/* Stores `head` followed by `value` as the value of the key. So the caller can prepend up to KVMAP_HEAD_BYTES_MAX bytes
 * to a long value without copying the value first. Returns the stored value, borrowed until the map changes. */
enum { KVMAP_HEAD_BYTES_MAX = 64 };
struct bytes kvmap_put_at(struct kvmap *map, struct kvmap_cursor *cursor, struct bytes key, struct bytes head,
                          struct bytes value);
void kvmap_delete_at(struct kvmap *map, struct kvmap_cursor *cursor); /* the key must exist */

/* Loads the parts of the map into the processor's cache that searches for these keys will read. In a large map, a
 * search mostly waits for memory; this function waits only once for all keys. It does nothing in a small map. */
enum { KVMAP_PREFETCH_KEYS = 16 };
void kvmap_prefetch(const struct kvmap *map, const struct bytes *keys, size_t count);

/* Like kvmap_put_at, for a key that is greater than all keys in the map. Restores use this function, because it is
 * fast and fills the leaves completely. */
struct bytes kvmap_append(struct kvmap *map, struct bytes key, struct bytes head, struct bytes value);

#endif
