/* The check reads the keys first, and the history last. So if a key changes between two steps, one of them has its
 * entry from the end of the gap. */
#include "kvsm/gap.h"

#include <stdlib.h>

#include "base/check.h"
#include "kvsm/deletions.h"
#include "kvsm/kvsm_internal.h"
#include "kvsm/work.h"

enum { FIRST_DELETION_INDEX = 3 }; /* the first entry of a log writes no key, so the second one cannot delete any */
enum { REBUILT_HEAD_BYTES = 128 }; /* more than a map or a history needs besides the key and the value */
#define REBUILT_WORK_MAX (4 * threshold(THRESHOLD_PART_ITEMS))
#define STEP_BYTES       threshold(THRESHOLD_STEP_BYTES)

struct gap {
  struct gap_query query;
  struct catalog *catalog;
  uint64_t after;
  uint64_t known; /* changes up to this index do not end the watch: `after`, or the index of the rebuilt record */
  uint64_t begun; /* the applied index at the first step; 0: none has run */
  uint64_t end;   /* see gap_end */

  struct buffer next_key;
  uint64_t first_write; /* the lowest index after `known` at which an entry was written; UINT64_MAX: none */
  bool has_old_key;     /* a key has existed during the whole gap */

  uint64_t start; /* history_start after the keys were read; 0: they are being read */
  uint64_t last;  /* the applied index at that time */
  struct history_cursor cursor;
  uint64_t doubts; /* the keys that may have been deleted in the gap, unless the history shows that they are older */

  struct kvmap *changes; /* owned, or NULL; of the rebuilt record: key -> struct rebuilt_put, value; empty: deleted */
  uint64_t changes_work;
  struct history *rebuilt; /* owned */
  struct read_memory *memory;
  uint64_t memory_bytes;
};

struct rebuilt_put {
  uint64_t created, writes, lease;
};

struct gap *gap_create(const struct gap_query *query, uint64_t after, struct catalog *catalog,
                       struct read_memory *memory) {
  struct gap *gap = xmalloc(sizeof *gap);
  *gap = (struct gap){.query = *query, .catalog = catalog, .after = after, .first_write = UINT64_MAX, .memory = memory};
  buffer_append_bytes(&gap->next_key, query->range.first);
  return gap;
}

void gap_destroy(struct gap *gap) {
  if (gap->changes != NULL) kvmap_destroy(gap->changes);
  if (gap->rebuilt != NULL) history_destroy(gap->rebuilt);
  read_memory_release(gap->memory, &gap->memory_bytes);
  buffer_deinit(&gap->next_key);
  free(gap);
}

uint64_t gap_end(const struct gap *gap) {
  return gap->end;
}

const struct history *gap_rebuilt(const struct gap *gap) {
  return gap->rebuilt;
}

/* ---- the rebuilt record ---- */

/* Keeps a change of the rebuilt record. Versions of 0 stand for a deletion. Returns false if it cannot be rebuilt. */
static bool keep_change(struct gap *gap, const struct entry *entry) {
  const struct key_versions *versions = &entry->versions;
  struct rebuilt_put put = {versions->created, versions->writes, versions->lease};
  size_t bytes = entry->key.len + entry->value.len;
  struct kvmap_cursor cursor;
  struct bytes kept;
  if (gap->query.needs_previous && versions->writes != 1) return false;
  if (gap->changes == NULL) gap->changes = kvmap_create();
  if (kvmap_find(gap->changes, entry->key, &cursor, &kept)) return (kept.len > 0) == (versions->modified > 0);
  gap->changes_work += 1 + bytes / WORK_UNIT_BYTES;
  if (gap->changes_work > REBUILT_WORK_MAX) return false;
  if (!read_memory_take(gap->memory, &gap->memory_bytes, REBUILT_HEAD_BYTES + bytes)) return false;
  kvmap_put_at(gap->changes, &cursor, entry->key, bytes_make(&put, versions->modified > 0 ? sizeof put : 0),
               entry->value);
  return true;
}

static void add_changes(struct gap *gap, enum change_kind kind) {
  struct kvmap_cursor cursor;
  kvmap_seek(gap->changes, bytes_of(""), &cursor);
  for (struct bytes key, value, head; kvmap_next(&cursor, &key, &value);) {
    struct rebuilt_put put = {0};
    if ((value.len > 0) != (kind == CHANGE_PUT)) continue;
    if (bytes_take(&value, sizeof put, &head)) memcpy(&put, head.data, sizeof put);
    struct change change = {
        .kind = kind, .created = put.created, .writes = put.writes, .lease = put.lease, .key = key, .value = value};
    history_add(gap->rebuilt, &change, NULL);
  }
}

static void rebuild(struct gap *gap) {
  gap->rebuilt = history_create(gap->memory_bytes);
  add_changes(gap, CHANGE_DELETE);
  add_changes(gap, CHANGE_PUT);
  history_commit(gap->rebuilt, gap->known);
  kvmap_destroy(gap->changes);
  gap->changes = NULL;
}

/* ---- the three traces ---- */

static bool is_one_key(const struct gap *gap) {
  return gap->query.range.end.len == 0;
}

static bool is_rebuilt(const struct gap *gap, uint64_t index) {
  return index > gap->after && index == gap->known;
}

/* Returns false if the watcher would miss the write of this entry. */
static bool note_entry(struct gap *gap, const struct entry *entry, uint64_t start) {
  uint64_t index = entry->versions.modified;
  if (entry->versions.created <= gap->known) gap->has_old_key = true;
  if (gap->query.skips_puts || index <= gap->after) return true;
  if (is_rebuilt(gap, index)) return keep_change(gap, entry);
  if (index < gap->first_write) gap->first_write = index;
  return index > start;
}

static enum gap_verdict read_keys(struct gap *gap, const struct kvsm_view *view, size_t *work_bytes) {
  const size_t work_max = *work_bytes + STEP_BYTES;
  uint64_t start = history_start(view->state->history);
  struct kvmap_cursor cursor;
  struct entry entry;
  struct bytes stored;
  kvmap_snapshot_seek(view->entries, buffer_view(&gap->next_key), &cursor);
  while (kvmap_next(&cursor, &entry.key, &stored) && !key_range_ends_before(gap->query.range, entry.key)) {
    if (*work_bytes >= work_max) {
      buffer_clear(&gap->next_key);
      buffer_append_bytes(&gap->next_key, entry.key);
      return GAP_UNDECIDED;
    }
    *work_bytes += CHANGE_WORK_BYTES;
    entry.value = key_versions_split(stored, &entry.versions);
    if (is_rebuilt(gap, entry.versions.modified)) { /* finds the lease */
      CHECK(kvsm_view_get(view, entry.key, &entry.value, &entry.versions));
      *work_bytes += entry.value.len;
    }
    if (!note_entry(gap, &entry, start)) return GAP_CHANGED;
  }
  return gap->first_write > start ? GAP_PASSED : GAP_CHANGED;
}

/* A deletion after the gap hides the earlier ones in its range. So the ranges of the snapshot are preferred, as long as
 * the history starts there. Returns false if the watcher may miss a deletion. */
static bool read_deletions(struct gap *gap, const struct kvsm_view *view, size_t *work_bytes) {
  const struct kvmap *at_start = history_deletions_at_start(view->state->history);
  struct bytes first = gap->query.range.first;
  struct kvmap_cursor cursor;
  struct deletion range;
  if (first.len > DELETION_KEY_BYTES) first.len = DELETION_KEY_BYTES;
  if (at_start != NULL)
    kvmap_seek(at_start, first, &cursor);
  else
    sessions_snapshot_seek(&view->sessions, SESSIONS_DELETIONS, first, &cursor);
  while (deletions_next(&cursor, &range) && !key_range_ends_before(gap->query.range, range.first)) {
    *work_bytes += CHANGE_WORK_BYTES;
    if (range.index <= gap->after) continue;
    bool is_exact = bytes_equal(range.first, range.last) && range.last.len < DELETION_KEY_BYTES;
    if (is_exact && bytes_equal(range.last, DELETIONS_REPEAT)) continue;
    if (is_exact && is_rebuilt(gap, range.index)) {
      if (!keep_change(gap, &(struct entry){.key = range.last})) return false;
    } else if (is_exact ? range.index > gap->start : is_one_key(gap)) {
      if (!is_one_key(gap) || !gap->has_old_key) gap->doubts++;
    } else {
      return false;
    }
  }
  return true;
}

static enum gap_verdict read_history(struct gap *gap, const struct history *history, size_t *work_bytes) {
  const size_t work_max = *work_bytes + STEP_BYTES;
  struct history_cursor *cursor = &gap->cursor;
  struct change change;
  struct entry previous;
  if (cursor->passed < history_start(history)) return GAP_CHANGED;
  while (*work_bytes < work_max) {
    if (!history_next(history, cursor, gap->last, &change))
      return gap->doubts == 0 || (is_one_key(gap) && gap->has_old_key) ? GAP_PASSED : GAP_CHANGED;
    *work_bytes += CHANGE_WORK_BYTES;
    if (!key_range_has(gap->query.range, change.key)) {
      catalog_skip(gap->catalog, history, gap->query.range, cursor, work_bytes);
      continue;
    }
    if (cursor->index <= gap->end) gap->end = cursor->index - 1;
    if (!history_previous(history, cursor->index, &change, &previous)) return GAP_CHANGED;
    if (previous.versions.modified == 0) continue;
    if (!note_entry(gap, &previous, gap->start)) return GAP_CHANGED;
    if (change.kind != CHANGE_PUT && previous.versions.created <= gap->known && gap->doubts > 0) gap->doubts--;
  }
  return GAP_UNDECIDED;
}

/* Returns whether the keys may have changed after the gap. If not, the history has no traces. */
static bool has_later_changes(const struct gap *gap, const struct kvsm_view *view) {
  if (gap->first_write != UINT64_MAX || gap->doubts > 0) return true;
  if (is_one_key(gap) && gap->has_old_key) return false;
  return kvsm_view_deletion_index(view, key_range_prefix(gap->query.range), !is_one_key(gap)) > gap->start;
}

/* Returns whether the traces show each change of the first index: no command since then has changed a key twice. */
static bool can_rebuild(const struct gap *gap, const struct kvsm_state *state) {
  const struct kvmap *ranges = history_deletions_at_start(state->history);
  if (ranges == NULL) ranges = state->sessions.maps[SESSIONS_DELETIONS];
  return state->level >= REVISIONS_LEVEL && deletions_find(ranges, DELETIONS_REPEAT) <= gap->after;
}

enum gap_verdict gap_step(struct gap *gap, const struct kvsm_view *view, size_t *work_bytes) {
  const struct history *history = view->state->history;
  enum gap_verdict verdict;
  if (gap->begun == 0) {
    gap->begun = view->index;
    gap->known = gap->after + (gap->query.takes_rebuilt && can_rebuild(gap, view->state));
  }
  /* Earlier deletions have left no trace, and a restore may have undone changes that the watcher has seen. */
  uint64_t since = kvsm_view_changes_since(view);
  if (!kvsm_view_has_change_indices(view) || (since > gap->known && since > FIRST_DELETION_INDEX)) return GAP_CHANGED;
  if (gap->start == 0) {
    verdict = read_keys(gap, view, work_bytes);
    if (verdict != GAP_PASSED) return verdict;
    gap->start = history_start(history);
    gap->last = view->index;
    gap->end = gap->begun; /* a key can have changed since it was read */
    if (!read_deletions(gap, view, work_bytes)) return GAP_CHANGED;
    gap->cursor = history_seek(history, has_later_changes(gap, view) ? gap->start : gap->last);
  }
  verdict = read_history(gap, history, work_bytes);
  if (verdict == GAP_PASSED && gap->changes != NULL) rebuild(gap);
  return verdict;
}
