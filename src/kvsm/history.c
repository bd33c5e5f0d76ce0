#include "kvsm/history.h"

#include <stdlib.h>

#include "base/check.h"

enum {
  RECORDS_MIN = 64, /* a power of two */
  /* The buffer has at most this size until the changes need more. Sanitizers take time for each allocated byte, and
   * most simulated nodes make few changes before they restart. */
  FIRST_MEMORY_BYTES = 1 << 19,
  /* Size of the header that precedes the key and the value of a change: u8 kind, u64 created, u32 key length, u32 value
   * length. */
  CHANGE_HEAD_BYTES = 17
};

struct record {
  uint64_t index;
  size_t at; /* offset of the record's changes in history.memory */
  size_t bytes;
};

/* The arrays `records` and `memory` are ring buffers. Record number n is at index n % records_capacity. The
 * changes of one record are contiguous: if they do not fit before the end of `memory`, they begin at position 0. */
struct history {
  uint64_t bytes_max;
  uint64_t bytes; /* size of all records */
  uint64_t start; /* index after which the history is complete (history_start); older records may still exist */
  uint64_t last;
  uint8_t *memory;       /* owned; the system allocates its pages on first use */
  uint64_t memory_bytes; /* size of `memory`; grows to bytes_max before the first record wraps around */
  struct record *records;
  uint64_t records_capacity; /* a power of two */
  uint64_t first_number;
  uint64_t next_number;
  struct record pending; /* the record of the command that is being applied */
  bool is_too_large;     /* the pending changes do not fit into `memory`, and are lost */
};

static struct record *record_at(const struct history *history, uint64_t number) {
  return &history->records[number & (history->records_capacity - 1)];
}

struct history *history_create(uint64_t bytes_max) {
  struct history *history = xcalloc(1, sizeof *history);
  history->bytes_max = bytes_max;
  history->memory_bytes = bytes_max < FIRST_MEMORY_BYTES ? bytes_max : FIRST_MEMORY_BYTES;
  history->memory = xmalloc(history->memory_bytes);
  history->records_capacity = RECORDS_MIN;
  history->records = xcalloc(RECORDS_MIN, sizeof *history->records);
  return history;
}

void history_destroy(struct history *history) {
  free(history->memory);
  free(history->records);
  free(history);
}

static bool is_empty(const struct history *history) {
  return history->first_number == history->next_number;
}

static void remove_oldest(struct history *history) {
  const struct record *oldest = record_at(history, history->first_number++);
  if (history->start < oldest->index) history->start = oldest->index;
  history->bytes -= oldest->bytes + sizeof *oldest;
}

/* Removes the oldest record repeatedly, as long as its offset in `memory` is in the range [from, to). */
static void clear_memory(struct history *history, size_t from, size_t to) {
  while (!is_empty(history)) {
    const struct record *oldest = record_at(history, history->first_number);
    if (oldest->at < from || oldest->at >= to) return;
    remove_oldest(history);
  }
}

/* Makes room for `bytes` more bytes of the pending record. Returns false if the record is larger than the whole
 * memory. */
static bool make_room(struct history *history, size_t bytes) {
  struct record *pending = &history->pending;
  if (bytes > history->bytes_max - pending->bytes) return false;
  if (history->memory_bytes < history->bytes_max && bytes > history->memory_bytes - pending->at - pending->bytes) {
    history->memory_bytes = history->bytes_max;
    history->memory = xrealloc(history->memory, history->memory_bytes);
  }
  if (bytes > history->bytes_max - pending->at - pending->bytes) {
    clear_memory(history, pending->at, history->bytes_max);
    clear_memory(history, 0, pending->bytes + bytes);
    memmove(history->memory, history->memory + pending->at, pending->bytes);
    pending->at = 0;
  }
  clear_memory(history, pending->at, pending->at + pending->bytes + bytes);
  return true;
}

void history_add(struct history *history, const struct change *change) {
  size_t bytes = CHANGE_HEAD_BYTES + change->key.len + change->value.len;
  if (history->is_too_large || !make_room(history, bytes)) {
    history->is_too_large = true;
    return;
  }
  uint8_t *at = history->memory + history->pending.at + history->pending.bytes;
  *at++ = (uint8_t)change->kind;
  at = le_store(le_store(le_store(at, change->created, 8), change->key.len, 4), change->value.len, 4);
  memcpy(at, change->key.data, change->key.len);
  if (change->value.len > 0) memcpy(at + change->key.len, change->value.data, change->value.len);
  history->pending.bytes += bytes;
}

static void grow_records(struct history *history) {
  struct history old = *history;
  history->records_capacity *= 2;
  history->records = xcalloc(history->records_capacity, sizeof *history->records);
  for (uint64_t number = old.first_number; number < old.next_number; number++)
    *record_at(history, number) = *record_at(&old, number);
  free(old.records);
}

void history_commit(struct history *history, uint64_t index) {
  struct record *pending = &history->pending;
  history->last = index;
  if (history->is_too_large) {
    history_restart(history, index);
  } else if (pending->bytes > 0) {
    while (!is_empty(history) && history->bytes + pending->bytes + sizeof *pending > history->bytes_max)
      remove_oldest(history);
    if (history->next_number - history->first_number == history->records_capacity) grow_records(history);
    pending->index = index;
    *record_at(history, history->next_number++) = *pending;
    history->bytes += pending->bytes + sizeof *pending;
    *pending = (struct record){.at = pending->at + pending->bytes};
  }
}

void history_restart(struct history *history, uint64_t index) {
  history->start = index;
  history->last = index;
  history->pending.bytes = 0;
  history->is_too_large = false;
}

uint64_t history_last(const struct history *history) {
  return history->last;
}

uint64_t history_start(const struct history *history) {
  return history->start;
}

uint64_t history_bytes(const struct history *history) {
  return history->bytes;
}

uint64_t history_find(const struct history *history, uint64_t index) {
  uint64_t low = history->first_number;
  uint64_t high = history->next_number;
  while (low < high) {
    uint64_t middle = low + (high - low) / 2;
    if (record_at(history, middle)->index <= index)
      low = middle + 1;
    else
      high = middle;
  }
  return low;
}

bool history_get(const struct history *history, uint64_t number, struct history_record *out) {
  CHECK(number >= history->first_number);
  if (number >= history->next_number) return false;
  const struct record *record = record_at(history, number);
  *out = (struct history_record){.index = record->index,
                                 .changes = bytes_make(history->memory + record->at, record->bytes)};
  return true;
}

bool change_next(struct bytes *changes, struct change *out) {
  if (changes->len == 0) return false;
  const uint8_t *at = changes->data;
  size_t key_bytes = (size_t)le_load(at + 9, 4);
  size_t value_bytes = (size_t)le_load(at + 13, 4);
  const uint8_t *key = at + CHANGE_HEAD_BYTES;
  *out = (struct change){.kind = (enum change_kind)at[0],
                         .created = le_load(at + 1, 8),
                         .key = bytes_make(key, key_bytes),
                         .value = bytes_make(key + key_bytes, value_bytes)};
  size_t used = CHANGE_HEAD_BYTES + key_bytes + value_bytes;
  *changes = bytes_make(at + used, changes->len - used);
  return true;
}
