/* The key of an entry is the last key of its range. The value is the u64 index, followed by the first key unless the
 * range has only one key. */
#include "kvsm/deletions.h"

#include <stdlib.h>

#include "base/check.h"

enum { INDEX_BYTES = 8, RANGES_MAX = 4097 };
#define RANGES (DELETIONS_MAX + 1) /* the number of ranges that are joined */

static const struct bytes no_bytes;

static struct bytes shorten(struct bytes key) {
  return bytes_make(key.data, key.len < DELETION_KEY_BYTES ? key.len : DELETION_KEY_BYTES);
}

static size_t shared_bytes(struct bytes a, struct bytes b) {
  size_t count = 0;
  while (count < a.len && count < b.len && a.data[count] == b.data[count])
    count++;
  return count;
}

bool deletions_next(struct kvmap_cursor *cursor, struct deletion *out) {
  struct bytes value;
  if (!kvmap_next(cursor, &out->last, &value)) return false;
  out->index = le_load(value.data, INDEX_BYTES);
  out->first = value.len > INDEX_BYTES ? bytes_make(value.data + INDEX_BYTES, value.len - INDEX_BYTES) : out->last;
  return true;
}

void deletions_put(struct sessions *sessions, const struct deletion *range) {
  uint8_t last[DELETION_KEY_BYTES], value[INDEX_BYTES + DELETION_KEY_BYTES]; /* `range` can point into the map */
  size_t first_bytes = bytes_equal(range->first, range->last) ? 0 : range->first.len;
  CHECK(range->last.len <= sizeof last && first_bytes <= DELETION_KEY_BYTES);
  memcpy(last, range->last.data, range->last.len);
  memcpy(le_store(value, range->index, INDEX_BYTES), range->first.data, first_bytes);
  sessions_store(sessions, SESSIONS_DELETIONS, bytes_make(last, range->last.len),
                 bytes_make(value, INDEX_BYTES + first_bytes));
}

/* ---- joining ranges ----
 *
 * The ranges form a tree by their common prefixes. The root may keep DELETIONS_KEPT ranges. Each subtree divides its
 * allowance evenly among its branches, and passes what a small branch does not need to the large ones. A subtree that
 * has more branches than its allowance becomes one range. */

struct subtree {
  uint32_t from, to; /* the ranges in [from, to) */
  uint32_t allowance;
};

struct joining {
  struct deletion ranges[RANGES_MAX];
  uint16_t shared[RANGES_MAX]; /* the length of the prefix that a range shares with the next one */
  bool joins_next[RANGES_MAX];
  uint32_t sizes[RANGES_MAX];         /* the number of ranges in each branch of the subtree that is being divided */
  struct subtree crowded[RANGES_MAX]; /* disjoint subtrees that have more ranges than their allowance */
  uint32_t crowded_count;
};

/* Returns the greatest allowance for each branch with which all branches together keep at most `allowance` ranges. */
static uint32_t even_share(const uint32_t *sizes, uint32_t count, uint32_t allowance) {
  uint32_t low = 1, high = allowance;
  while (low < high) {
    uint32_t share = (low + high + 1) / 2, kept = 0;
    for (uint32_t i = 0; i < count; i++)
      kept += sizes[i] < share ? sizes[i] : share;
    if (kept <= allowance)
      low = share;
    else
      high = share - 1;
  }
  return low;
}

static void divide(struct joining *joining, struct subtree tree) {
  uint32_t *sizes = joining->sizes, count = 1;
  uint16_t depth = UINT16_MAX;
  for (uint32_t i = tree.from; i + 1 < tree.to; i++)
    if (joining->shared[i] < depth) depth = joining->shared[i];
  sizes[0] = 1;
  for (uint32_t i = tree.from; i + 1 < tree.to; i++) {
    if (joining->shared[i] == depth) sizes[count++] = 0;
    sizes[count - 1]++;
  }
  if (count > tree.allowance) {
    for (uint32_t i = tree.from; i + 1 < tree.to; i++)
      joining->joins_next[i] = true;
    return;
  }
  uint32_t share = even_share(sizes, count, tree.allowance);
  for (uint32_t i = 0, from = tree.from; i < count; from += sizes[i++])
    if (sizes[i] > share) joining->crowded[joining->crowded_count++] = (struct subtree){from, from + sizes[i], share};
}

static void join_ranges(struct sessions *sessions) {
  CHECK(RANGES <= RANGES_MAX);
  struct joining *joining = xcalloc(1, sizeof *joining);
  struct deletion *ranges = joining->ranges;
  struct kvmap_cursor cursor;
  kvmap_seek(sessions->maps[SESSIONS_DELETIONS], no_bytes, &cursor);
  for (uint32_t i = 0; i < RANGES; i++) {
    CHECK(deletions_next(&cursor, &ranges[i]));
    if (i > 0) joining->shared[i - 1] = (uint16_t)shared_bytes(ranges[i - 1].last, ranges[i].first);
  }
  divide(joining, (struct subtree){0, RANGES, DELETIONS_KEPT});
  while (joining->crowded_count > 0)
    divide(joining, joining->crowded[--joining->crowded_count]);

  /* A change of the map invalidates `ranges`, so the keys are copied first. */
  struct buffer keys = {0};
  for (uint32_t i = 0; i < RANGES; i++) {
    buffer_append_bytes(&keys, ranges[i].first);
    buffer_append_bytes(&keys, ranges[i].last);
  }
  struct bytes rest = buffer_view(&keys);
  for (uint32_t i = 0; i < RANGES; i++) {
    struct deletion *range = &ranges[i];
    CHECK(bytes_take(&rest, range->first.len, &range->first) && bytes_take(&rest, range->last.len, &range->last));
    bool is_joined = i > 0 && joining->joins_next[i - 1];
    if (is_joined) range->first = ranges[i - 1].first;
    if (is_joined && range->index < ranges[i - 1].index) range->index = ranges[i - 1].index;
    if (joining->joins_next[i])
      sessions_store(sessions, SESSIONS_DELETIONS, range->last, no_bytes);
    else if (is_joined)
      deletions_put(sessions, range);
  }
  buffer_deinit(&keys);
  free(joining);
}

/* ---- recording and asking ---- */

static void add_key(struct sessions *sessions, struct bytes key, uint64_t index) {
  const struct kvmap *map = sessions->maps[SESSIONS_DELETIONS];
  struct kvmap_cursor cursor;
  struct deletion range;
  if (sessions->since == 0) return;
  key = shorten(key);
  kvmap_seek(map, key, &cursor);
  if (!deletions_next(&cursor, &range) || bytes_compare(range.first, key) > 0) range = (struct deletion){key, key, 0};
  if (range.index == index) return;
  range.index = index;
  deletions_put(sessions, &range);
  if (kvmap_count(map) > DELETIONS_MAX) join_ranges(sessions);
}

void deletions_add(struct sessions *sessions, struct bytes key, uint64_t index) {
  if (bytes_equal(key, DELETIONS_REPEAT))
    deletions_add_range(sessions, key, key, index);
  else
    add_key(sessions, key, index);
}

void deletions_add_repeat(struct sessions *sessions, uint64_t index) {
  add_key(sessions, DELETIONS_REPEAT, index);
}

uint64_t deletions_find(const struct kvmap *ranges, struct bytes key) {
  struct kvmap_cursor cursor;
  struct deletion range;
  kvmap_seek(ranges, shorten(key), &cursor);
  return deletions_next(&cursor, &range) && bytes_compare(range.first, shorten(key)) <= 0 ? range.index : 0;
}

static struct bytes copy_key(struct bytes key, uint8_t out[DELETION_KEY_BYTES]) {
  memcpy(out, key.data, key.len);
  return bytes_make(out, key.len);
}

void deletions_add_range(struct sessions *sessions, struct bytes first, struct bytes last, uint64_t index) {
  const struct kvmap *map = sessions->maps[SESSIONS_DELETIONS];
  uint8_t first_copy[DELETION_KEY_BYTES], last_copy[DELETION_KEY_BYTES], other_copy[DELETION_KEY_BYTES];
  struct deletion range = {shorten(first), shorten(last), index}, other;
  struct kvmap_cursor cursor;
  if (sessions->since == 0) return;
  if (bytes_equal(last, DELETIONS_REPEAT)) range.last = bytes_make("\xff\0", 2);
  for (;;) {
    kvmap_seek(map, range.first, &cursor);
    if (!deletions_next(&cursor, &other) || bytes_compare(other.first, range.last) > 0) break;
    if (bytes_compare(other.first, range.first) < 0) range.first = copy_key(other.first, first_copy);
    if (bytes_compare(other.last, range.last) > 0) range.last = copy_key(other.last, last_copy);
    sessions_store(sessions, SESSIONS_DELETIONS, copy_key(other.last, other_copy), no_bytes);
  }
  deletions_put(sessions, &range);
  if (kvmap_count(map) > DELETIONS_MAX) join_ranges(sessions);
}

void deletions_restart(struct sessions *sessions, uint64_t index) {
  uint8_t copy[DELETION_KEY_BYTES];
  struct kvmap_cursor cursor;
  struct deletion range;
  if (sessions->since == 0) return;
  for (;;) {
    kvmap_seek(sessions->maps[SESSIONS_DELETIONS], no_bytes, &cursor);
    if (!deletions_next(&cursor, &range)) break;
    sessions_store(sessions, SESSIONS_DELETIONS, copy_key(range.last, copy), no_bytes);
  }
  sessions_set_indices(sessions, index, index);
}

struct kvmap *deletions_copy(const struct sessions *sessions) {
  struct kvmap *copy = kvmap_create();
  struct kvmap_cursor cursor;
  kvmap_seek(sessions->maps[SESSIONS_DELETIONS], no_bytes, &cursor);
  for (struct bytes key, value; kvmap_next(&cursor, &key, &value);)
    kvmap_append(copy, key, no_bytes, value);
  return copy;
}

uint64_t deletions_index(const struct sessions_snapshot *snapshot, struct bytes key, bool is_prefix) {
  uint64_t index = snapshot->since;
  struct kvmap_cursor cursor;
  key = shorten(key);
  sessions_snapshot_seek(snapshot, SESSIONS_DELETIONS, key, &cursor);
  for (struct deletion range; deletions_next(&cursor, &range);) {
    if (bytes_compare(range.first, key) > 0 && !(is_prefix && shared_bytes(range.first, key) == key.len)) break;
    if (range.index > index) index = range.index;
  }
  return index;
}
