/* The numbers in both rings are varints:
 *   a change          4 * key length + kind, previous_at, [versions, value length,] key, [value]   [..]: only a put
 *   a previous entry  versions, modified - created, value length, value, [0, details]         [..]: unless all are 0
 *   details           holder, flags, ttl_ms; up to the index `details_start`, only the holder
 *   versions          created, writes, lease
 * A lease is mostly granted shortly before or after its key is created, so only the bits in which it differs from a
 * lease of that command are stored: 1 + 2 * these bits, plus 1 for a further lease (types/command.h). 0: no lease.
 * The 0 before the details cannot begin the next entry, because `created` is at least 1. A change of this encoding
 * needs a new HISTORY_FILE_VERSION. */
#include "kvsm/history.h"

#include <stdlib.h>

#include "base/check.h"
#include "kvsm/key_filter.h"
#include "kvsm/map/kvmap.h"
#include "kvsm/ring.h"
#include "types/command.h"

enum { HEAD_BYTES_MAX = 6 * VARINT_BYTES_MAX, KINDS_MAX = 4 };

struct history {
  struct ring changes;
  struct ring previous;
  struct key_filter filter; /* of `changes` */
  uint64_t previous_bytes;  /* what the current command has added to `previous`, even if it did not fit */
  uint64_t last;
  uint64_t details_start;  /* the previous entries of later commands have all details */
  uint64_t snapshot_start; /* where the history has started after the last snapshot */
  struct kvmap *deletions; /* owned; of this snapshot; NULL: there was none */
};

struct history *history_create(uint64_t bytes_max) {
  struct history *history = xcalloc(1, sizeof *history);
  ring_init(&history->changes, bytes_max);
  ring_init(&history->previous, bytes_max);
  return history;
}

void history_destroy(struct history *history) {
  ring_deinit(&history->changes);
  ring_deinit(&history->previous);
  key_filter_clear(&history->filter);
  if (history->deletions != NULL) kvmap_destroy(history->deletions);
  free(history);
}

void history_resize(struct history *history, uint64_t bytes_max) {
  ring_resize(&history->changes, bytes_max);
  key_filter_trim(&history->filter, history->changes.first_number);
  ring_resize(&history->previous, bytes_max);
  ring_remove_until(&history->previous, history->changes.start);
}

static uint64_t lease_of_index(uint64_t index, bool is_further) {
  return is_further ? LEASE_FURTHER + index * LEASE_STEP % LEASE_FURTHER : index;
}

/* ---- writing ---- */

static uint8_t *store_versions(uint8_t *at, uint64_t created, uint64_t writes, uint64_t lease) {
  bool is_further = lease >= LEASE_FURTHER;
  at = varint_store(varint_store(at, created), writes);
  return varint_store(at, lease == 0 ? 0 : 1 + 2 * (lease ^ lease_of_index(created, is_further)) + is_further);
}

static void add_previous(struct history *history, const struct entry *entry) {
  const struct key_versions *versions = &entry->versions;
  const struct key_details *details = &entry->details;
  uint8_t head[HEAD_BYTES_MAX], tail[1 + 3 * VARINT_BYTES_MAX], *tail_end = tail;
  uint8_t *at = store_versions(head, versions->created, versions->writes, versions->lease);
  at = varint_store(varint_store(at, versions->modified - versions->created), entry->value.len);
  if (details->holder.exists || details->flags != 0 || details->ttl_ms != 0) {
    tail_end = varint_store(varint_store(tail, 0), key_holder_encode(details->holder));
    tail_end = varint_store(varint_store(tail_end, details->flags), details->ttl_ms);
  }
  const size_t head_bytes = (size_t)(at - head), tail_bytes = (size_t)(tail_end - tail);
  ring_add(&history->previous, bytes_make(head, head_bytes), entry->value, bytes_make(tail, tail_bytes));
  history->previous_bytes += head_bytes + entry->value.len + tail_bytes;
}

void history_add(struct history *history, const struct change *change, const struct entry *previous) {
  uint8_t head[HEAD_BYTES_MAX];
  uint8_t *at = varint_store(head, KINDS_MAX * change->key.len + change->kind);
  at = varint_store(at, previous != NULL ? 1 + history->previous_bytes : 0);
  if (change->kind == CHANGE_PUT)
    at = varint_store(store_versions(at, change->created, change->writes, change->lease), change->value.len);
  struct ring *ring = &history->changes;
  const struct change_place place = {ring->next_number, ring->pending_bytes};
  ring_add(ring, bytes_make(head, (size_t)(at - head)), change->key, change->value);
  if (ring->is_too_large)
    key_filter_clear(&history->filter);
  else
    key_filter_add(&history->filter, change->key, place, ring->pending_bytes - place.at);
  if (previous != NULL) add_previous(history, previous);
}

void history_commit(struct history *history, uint64_t index) {
  history->last = index;
  ring_commit(&history->changes, index);
  key_filter_trim(&history->filter, history->changes.first_number);
  ring_remove_until(&history->previous, history->changes.start); /* no reader finds an entry without its change */
  if (history->previous_bytes > 0) ring_commit(&history->previous, index);
  history->previous_bytes = 0;
}

void history_restart(struct history *history, uint64_t last_change, uint64_t index, struct kvmap *deletions) {
  history->last = index;
  history->previous_bytes = 0;
  history->details_start = 0;
  ring_restart(&history->changes, last_change);
  ring_restart(&history->previous, last_change);
  key_filter_clear(&history->filter);
  history_set_deletions(history, deletions);
}

void history_set_deletions(struct history *history, struct kvmap *deletions) {
  if (history->deletions != NULL) kvmap_destroy(history->deletions);
  history->deletions = deletions;
  history->snapshot_start = history->changes.start;
}

struct ring *history_ring(struct history *history, bool of_previous) {
  return of_previous ? &history->previous : &history->changes;
}

uint64_t history_details_start(const struct history *history) {
  return history->details_start;
}

void history_set_details_start(struct history *history, uint64_t index) {
  history->details_start = index;
}

void history_fill_filter(struct history *history) {
  struct history_record record;
  struct change change;
  for (uint64_t number = history->changes.first_number; history_read(history, number, &record); number++) {
    struct bytes rest = record.changes;
    for (size_t left = rest.len; change_next(&rest, &change); left = rest.len)
      key_filter_add(&history->filter, change.key, (struct change_place){number, record.changes.len - left},
                     left - rest.len);
  }
}

/* ---- reading ---- */

uint64_t history_last(const struct history *history) {
  return history->last;
}

uint64_t history_start(const struct history *history) {
  return history->changes.start;
}

const struct kvmap *history_deletions_at_start(const struct history *history) {
  return history->changes.start == history->snapshot_start ? history->deletions : NULL;
}

static uint64_t lasting_index(const struct ring *ring) {
  uint64_t number = ring->first_number + (ring->next_number - ring->first_number) / 4, index;
  struct bytes record;
  bool is_filled = ring->bytes > ring->bytes_max / 2 && ring_get(ring, number, &index, &record);
  return is_filled && index > ring->start ? index : ring->start + 1;
}

uint64_t history_lasting_index(const struct history *history, bool needs_previous) {
  uint64_t of_changes = lasting_index(&history->changes);
  uint64_t of_previous = needs_previous ? lasting_index(&history->previous) : 0;
  return of_previous > of_changes ? of_previous : of_changes;
}

uint64_t history_past_start(const struct history *history) {
  return history->previous.start > history->changes.start ? history->previous.start : history->changes.start;
}

uint64_t history_bytes(const struct history *history) {
  return history->changes.bytes;
}

uint64_t history_previous_bytes(const struct history *history) {
  return history->previous.bytes;
}

uint64_t history_find(const struct history *history, uint64_t index) {
  return ring_find(&history->changes, index);
}

bool history_read(const struct history *history, uint64_t number, struct history_record *out) {
  return ring_get(&history->changes, number, &out->index, &out->changes);
}

static inline uint64_t take_number(struct bytes *rest) {
  uint64_t number = 0;
  CHECK(bytes_take_varint(rest, &number));
  return number;
}

static inline void take_versions(struct bytes *rest, uint64_t *created, uint64_t *writes, uint64_t *lease) {
  *created = take_number(rest);
  *writes = take_number(rest);
  *lease = take_number(rest);
  if (*lease != 0) *lease = ((*lease - 1) / 2) ^ lease_of_index(*created, *lease % 2 == 0);
}

bool change_next(struct bytes *changes, struct change *out) {
  uint64_t value_bytes = 0;
  if (changes->len == 0) return false;
  uint64_t first = take_number(changes), key_bytes = first / KINDS_MAX;
  *out = (struct change){.kind = (enum change_kind)(first % KINDS_MAX)};
  out->previous_at = take_number(changes);
  if (out->kind == CHANGE_PUT) {
    take_versions(changes, &out->created, &out->writes, &out->lease);
    value_bytes = take_number(changes);
  }
  CHECK(bytes_take(changes, key_bytes, &out->key) && bytes_take(changes, value_bytes, &out->value));
  return true;
}

bool history_previous(const struct history *history, uint64_t index, const struct change *change, struct entry *out) {
  const struct ring *ring = &history->previous;
  struct key_versions *versions = &out->versions;
  struct bytes rest, others;
  uint64_t found;
  *out = (struct entry){.key = change->key};
  if (change->previous_at == 0) return true;
  if (index <= ring->start) return false;
  CHECK(ring_get(ring, ring_find(ring, index - 1), &found, &rest) && found == index);
  CHECK(bytes_take(&rest, change->previous_at - 1, &others));
  take_versions(&rest, &versions->created, &versions->writes, &versions->lease);
  versions->modified = versions->created + take_number(&rest);
  CHECK(bytes_take_sized(&rest, &out->value));
  out->details.are_unknown = index <= history->details_start;
  if (rest.len == 0 || take_number(&rest) != 0) return true;
  out->details.holder = key_holder_decode(take_number(&rest));
  if (out->details.are_unknown) return true;
  out->details.flags = take_number(&rest);
  out->details.ttl_ms = take_number(&rest);
  return true;
}

struct history_cursor history_seek(const struct history *history, uint64_t after) {
  return (struct history_cursor){.passed = after, .number = history_find(history, after)};
}

struct history_cursor history_seek_change(const struct history *history, uint64_t number, size_t at) {
  struct history_record record;
  CHECK(history_read(history, number, &record));
  return (struct history_cursor){
      .passed = record.index - 1, .index = at > 0 ? record.index : record.index - 1, .number = number, .at = at};
}

bool history_next(const struct history *history, struct history_cursor *cursor, uint64_t until, struct change *out) {
  struct history_record record;
  if (cursor->passed >= history->last) return false;
  if (cursor->index != cursor->passed && cursor->at == 0) /* it may have been ahead of the history */
    cursor->number = history_find(history, cursor->passed);
  if (!history_read(history, cursor->number, &record) || record.index > until) return false;
  struct bytes rest = bytes_make(record.changes.data + cursor->at, record.changes.len - cursor->at);
  CHECK(change_next(&rest, out));
  cursor->index = record.index;
  cursor->at = rest.len > 0 ? record.changes.len - rest.len : 0;
  cursor->passed = rest.len > 0 ? record.index - 1 : record.index;
  if (rest.len == 0) cursor->number++;
  return true;
}

bool history_skip(const struct history *history, const uint64_t *names, size_t count, struct history_cursor *cursor,
                  size_t *work_bytes) {
  struct change_place place = {cursor->number, cursor->at};
  if (!key_filter_skip(&history->filter, names, count, &place, work_bytes)) return false;
  *cursor = place.number < history->changes.next_number ? history_seek_change(history, place.number, place.at)
                                                        : history_seek(history, history->last);
  return true;
}
