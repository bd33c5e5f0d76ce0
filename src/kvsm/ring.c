#include "kvsm/ring.h"

#include <stdlib.h>

#include "base/check.h"

enum {
  RECORDS_MIN = 64, /* a power of two */
  /* The buffer has at most this size until the changes need more. Sanitizers take time for each allocated byte, and
   * most simulated nodes make few changes before they restart. */
  FIRST_MEMORY_BYTES = 1 << 19
};

static struct ring_record *record_at(const struct ring *ring, uint64_t number) {
  return &ring->records[number & (ring->records_capacity - 1)];
}

void ring_init(struct ring *ring, uint64_t bytes_max) {
  *ring = (struct ring){.bytes_max = bytes_max};
  ring->memory_bytes = bytes_max < FIRST_MEMORY_BYTES ? bytes_max : FIRST_MEMORY_BYTES;
  ring->memory = xmalloc(ring->memory_bytes);
  ring->records_capacity = RECORDS_MIN;
  ring->records = xcalloc(RECORDS_MIN, sizeof *ring->records);
}

void ring_deinit(struct ring *ring) {
  free(ring->memory);
  free(ring->records);
}

static bool is_empty(const struct ring *ring) {
  return ring->first_number == ring->next_number;
}

static void remove_oldest(struct ring *ring) {
  const struct ring_record *oldest = record_at(ring, ring->first_number++);
  if (ring->start < oldest->index) ring->start = oldest->index;
  ring->bytes -= oldest->bytes + sizeof *oldest;
}

/* Removes the oldest record repeatedly, as long as its offset in `memory` is in the range [from, to). */
static void clear_memory(struct ring *ring, size_t from, size_t to) {
  while (!is_empty(ring)) {
    const struct ring_record *oldest = record_at(ring, ring->first_number);
    if (oldest->at < from || oldest->at >= to) return;
    remove_oldest(ring);
  }
}

/* Makes room for `bytes` more bytes of the pending record. Returns false if the record is larger than the whole
 * memory. */
static bool make_room(struct ring *ring, size_t bytes) {
  struct ring_record *pending = &ring->pending;
  if (bytes > ring->bytes_max - pending->bytes) return false;
  if (ring->memory_bytes < ring->bytes_max && bytes > ring->memory_bytes - pending->at - pending->bytes) {
    ring->memory_bytes = ring->bytes_max;
    ring->memory = xrealloc(ring->memory, ring->memory_bytes);
  }
  if (bytes > ring->bytes_max - pending->at - pending->bytes) {
    clear_memory(ring, pending->at, ring->bytes_max);
    clear_memory(ring, 0, pending->bytes + bytes);
    memmove(ring->memory, ring->memory + pending->at, pending->bytes);
    pending->at = 0;
  }
  clear_memory(ring, pending->at, pending->at + pending->bytes + bytes);
  return true;
}

void ring_add(struct ring *ring, struct bytes head, struct bytes key, struct bytes value) {
  size_t bytes = head.len + key.len + value.len;
  if (ring->is_too_large || !make_room(ring, bytes)) {
    ring->is_too_large = true;
    return;
  }
  uint8_t *at = ring->memory + ring->pending.at + ring->pending.bytes;
  memcpy(at, head.data, head.len);
  if (key.len > 0) memcpy(at + head.len, key.data, key.len);
  if (value.len > 0) memcpy(at + head.len + key.len, value.data, value.len);
  ring->pending.bytes += bytes;
}

static void grow_records(struct ring *ring) {
  struct ring old = *ring;
  ring->records_capacity *= 2;
  ring->records = xcalloc(ring->records_capacity, sizeof *ring->records);
  for (uint64_t number = old.first_number; number < old.next_number; number++)
    *record_at(ring, number) = *record_at(&old, number);
  free(old.records);
}

void ring_commit(struct ring *ring, uint64_t index) {
  struct ring_record *pending = &ring->pending;
  if (ring->is_too_large) {
    ring_restart(ring, index);
  } else if (pending->bytes > 0) {
    while (!is_empty(ring) && ring->bytes + pending->bytes + sizeof *pending > ring->bytes_max)
      remove_oldest(ring);
    if (ring->next_number - ring->first_number == ring->records_capacity) grow_records(ring);
    pending->index = index;
    *record_at(ring, ring->next_number++) = *pending;
    ring->bytes += pending->bytes + sizeof *pending;
    *pending = (struct ring_record){.at = pending->at + pending->bytes};
  }
}

void ring_remove_until(struct ring *ring, uint64_t index) {
  while (!is_empty(ring) && record_at(ring, ring->first_number)->index <= index)
    remove_oldest(ring);
}

void ring_restart(struct ring *ring, uint64_t index) {
  ring->start = index;
  ring->pending.bytes = 0;
  ring->is_too_large = false;
}

uint64_t ring_find(const struct ring *ring, uint64_t index) {
  uint64_t low = ring->first_number;
  uint64_t high = ring->next_number;
  if (high - low > RECORDS_MIN && record_at(ring, high - RECORDS_MIN)->index <= index)
    low = high - RECORDS_MIN; /* most readers want one of the newest records */
  while (low < high) {
    uint64_t middle = low + (high - low) / 2;
    if (record_at(ring, middle)->index <= index)
      low = middle + 1;
    else
      high = middle;
  }
  return low;
}

bool ring_get(const struct ring *ring, uint64_t number, uint64_t *index, struct bytes *bytes) {
  CHECK(number >= ring->first_number);
  if (number >= ring->next_number) return false;
  const struct ring_record *record = record_at(ring, number);
  *index = record->index;
  *bytes = bytes_make(ring->memory + record->at, record->bytes);
  return true;
}
