/* Remembers when keys were deleted, so that X-Consul-Index of a prefix or a missing key grows with a deletion there,
 * and not with other writes. The record is part of the replicated state, so all members report the same index, also
 * after a restart. It begins when the cluster reaches CHANGE_INDEX_LEVEL (sessions.since).
 *
 * The map SESSIONS_DELETIONS has disjoint RANGES of keys, each with the index of the last deletion in it. A deletion
 * outside of all ranges adds a range of one key. Above DELETIONS_MAX ranges, neighbours are joined. A joined range also
 * covers the keys between its parts, so their index grows without a change, but a change is never missed. Ranges are
 * joined where they are crowded, so a queue that deletes millions of keys does not disturb the prefixes beside it.
 *
 * From REPEATS_LEVEL on, the record also has the last command that has changed one key twice, as a deletion of the
 * key DELETIONS_REPEAT. The state shows only the second change, so kvsm/gap.h cannot rebuild such a command. A real
 * deletion of this key is recorded as a range that also has the next possible key, so the two are never confused.
 *
 * Only the first DELETION_KEY_BYTES of a key count. Only the files of kvsm use this header. */
#ifndef KV_KVSM_DELETIONS_H
#define KV_KVSM_DELETIONS_H

#include "base/thresholds.h"
#include "kvsm/sessions.h"

/* These numbers are rules of the state machine: a change needs a new command level. */
#define DELETIONS_MAX  ((uint32_t)threshold(THRESHOLD_DELETIONS_MAX))
#define DELETIONS_KEPT (DELETIONS_MAX / 2)
enum { DELETION_KEY_BYTES = 256 };
#define DELETIONS_REPEAT bytes_of("\xff")

struct deletion {
  struct bytes first;
  struct bytes last;
  uint64_t index;
};

/* Records that the command at `index` has deleted a key. Does nothing before the record has begun. */
void deletions_add(struct sessions *sessions, struct bytes key, uint64_t index);
/* The same for keys from `first` to `last`. One range takes the place of all ranges that overlap these keys. */
void deletions_add_range(struct sessions *sessions, struct bytes first, struct bytes last, uint64_t index);
/* Records that the command at `index` has changed a key twice. */
void deletions_add_repeat(struct sessions *sessions, uint64_t index);
/* Returns the index of the range that has this key; 0: there is none. */
uint64_t deletions_find(const struct kvmap *ranges, struct bytes key);
/* Stores a range, or replaces the range that has the same last key. The range must not overlap another one. */
void deletions_put(struct sessions *sessions, const struct deletion *range);
/* Begins the record anew, as if all keys had been deleted at `index`. Does nothing before the record has begun. */
void deletions_restart(struct sessions *sessions, uint64_t index);
/* Returns an index after which the key, or any key with this prefix, was not deleted. The record must have begun. */
uint64_t deletions_index(const struct sessions_snapshot *snapshot, struct bytes key, bool is_prefix);
/* Copies the ranges, for deletions_next. Returns owned. */
struct kvmap *deletions_copy(const struct sessions *sessions);
/* Returns the range at a cursor, and moves to the next one. Returns false at the end. */
bool deletions_next(struct kvmap_cursor *cursor, struct deletion *out);

#endif
