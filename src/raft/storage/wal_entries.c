#include "raft/storage/wal_entries.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/hash.h"
#include "base/thresholds.h"
#include "types/command.h"

enum {
  /* Batches whose entries were removed are freed a few at a time, so that the next batches reuse their memory. */
  UNUSED_BATCHES_PER_CALL = 2,
  READ_BYTES_MAX = 1 << 18, /* maximum size of the entries that are read from the disk together */
  RING_MIN = 64,
  BLOCK_SLOTS = 256
};

/* Moves the items first .. end - 1 to a ring with a different capacity. Capacities are powers of two. */
static void *resize_ring(void *ring, size_t item_bytes, size_t capacity, size_t new_capacity, uint64_t first,
                         uint64_t end) {
  uint8_t *moved = xmalloc(new_capacity * item_bytes);
  for (uint64_t i = first; i != end; i++)
    memcpy(moved + (i & (new_capacity - 1)) * item_bytes, (uint8_t *)ring + (i & (capacity - 1)) * item_bytes,
           item_bytes);
  free(ring);
  return moved;
}

void wal_entries_init(struct wal_entries *entries) {
  uint32_t batch = (uint32_t)counter_start(0, UINT32_MAX);
  *entries = (struct wal_entries){.cached_from = 1, .first_batch = batch, .first_waiting = batch, .next_batch = batch};
}

static struct wal_batch *batch_at(const struct wal_entries *entries, uint32_t number) {
  CHECK(number - entries->first_batch < entries->next_batch - entries->first_batch);
  return entries->batches[number & (entries->batches_capacity - 1)];
}

static void forget_batch(struct wal_entries *entries) {
  struct wal_batch *batch = batch_at(entries, entries->first_batch);
  entries->first_batch++;
  buffer_deinit(&batch->bytes);
  free(batch);
}

static struct wal_slot **block_at(const struct wal_entries *entries, uint64_t number) {
  return &entries->blocks[number & (entries->blocks_capacity - 1)];
}

static void reserve_block(struct wal_entries *entries) {
  uint64_t count = entries->next_block - entries->first_block;
  if (count == entries->blocks_capacity) {
    size_t capacity = count == 0 ? RING_MIN : (size_t)count * 2;
    entries->blocks = resize_ring(entries->blocks, sizeof(struct wal_slot *), entries->blocks_capacity, capacity,
                                  entries->first_block, entries->next_block);
    entries->blocks_capacity = capacity;
  }
}

static void add_block(struct wal_entries *entries) {
  reserve_block(entries);
  *block_at(entries, entries->next_block++) = xmalloc(BLOCK_SLOTS * sizeof(struct wal_slot));
}

static void free_blocks_before(struct wal_entries *entries, uint64_t number) {
  for (; entries->first_block < number; entries->first_block++)
    free(*block_at(entries, entries->first_block));
}

void wal_entries_deinit(struct wal_entries *entries) {
  while (entries->first_batch != entries->next_batch)
    forget_batch(entries);
  free(entries->batches);
  free_blocks_before(entries, entries->next_block);
  free(entries->blocks);
}

static struct wal_slot *slot_at(const struct wal_entries *entries, uint64_t index) {
  CHECK(index > entries->base_index && index <= entries->last_index);
  return &(*block_at(entries, index / BLOCK_SLOTS))[index % BLOCK_SLOTS];
}

void wal_entries_reset(struct wal_entries *entries, uint64_t index, uint64_t term) {
  free_blocks_before(entries, entries->next_block);
  entries->first_block = entries->next_block = (index + 1) / BLOCK_SLOTS;
  entries->base_index = entries->last_index = index;
  entries->base_term = term;
  entries->cached_from = index + 1;
}

static uint32_t check_of(struct bytes encoded) {
  return (uint32_t)hash64_of(encoded, 0);
}

void wal_entries_append(struct wal_entries *entries, uint64_t segment, uint64_t offset, struct bytes encoded) {
  struct bytes rest = encoded;
  struct log_entry entry;
  CHECK(log_entry_next(&rest, &entry) && rest.len == 0);
  uint64_t count = entries->last_index - entries->base_index;
  uint64_t before = count == 0 ? 0 : slot_at(entries, entries->last_index)->end;
  entries->last_index++;
  if (entries->last_index / BLOCK_SLOTS == entries->next_block) add_block(entries);
  *slot_at(entries, entries->last_index) =
      (struct wal_slot){.term = entry.term,
                        .end = before + encoded.len,
                        .source = segment == 0 ? entries->next_batch - 1 : (uint32_t)segment,
                        .offset = (uint32_t)offset,
                        .bytes = (uint32_t)encoded.len & INT32_MAX,
                        .has_members = command_is_members(entry.command),
                        .check = check_of(encoded)};
  if (segment != 0) entries->cached_from = entries->last_index + 1;
}

void wal_entries_cut(struct wal_entries *entries, uint64_t first, uint64_t term_before) {
  if (first <= entries->base_index) {
    wal_entries_reset(entries, first - 1, term_before);
  } else if (first <= entries->last_index) {
    entries->last_index = first - 1;
    if (entries->cached_from > first) entries->cached_from = first;
  }
}

void wal_entries_drop(struct wal_entries *entries, uint64_t index) {
  if (index <= entries->base_index) return;
  entries->base_term = slot_at(entries, index)->term;
  entries->base_index = index;
  if (entries->cached_from <= index) entries->cached_from = index + 1;
  free_blocks_before(entries, (index + 1) / BLOCK_SLOTS);
}

void wal_entries_replay(struct wal_entries *entries, uint64_t segment, uint64_t offset,
                        const struct wal_record *record) {
  if (record->type == WAL_RESET) wal_entries_reset(entries, record->index, record->term);
  if (record->type != WAL_ENTRIES) return;
  wal_entries_cut(entries, record->index, record->term);
  struct log_entry entry;
  offset += WAL_ENTRIES_HEAD_BYTES;
  for (struct bytes rest = record->entries, at = rest; log_entry_next(&rest, &entry); at = rest) {
    size_t bytes = at.len - rest.len;
    wal_entries_append(entries, segment, offset, bytes_make(at.data, bytes));
    offset += bytes;
  }
}

void wal_entries_prepend(struct wal_entries *entries, struct wal_entries *older) {
  const uint64_t last = entries->base_index;
  /* If the index and the term match, so do all earlier entries (the log matching property). */
  if (last <= older->base_index || last > older->last_index || slot_at(older, last)->term != entries->base_term) return;
  const struct wal_slot *next = last < entries->last_index ? slot_at(entries, last + 1) : NULL;
  const uint64_t shift = next == NULL ? 0 : next->end - next->bytes - slot_at(older, last)->end;
  if (entries->first_block == entries->next_block) add_block(entries);
  entries->base_index = older->base_index;
  entries->base_term = older->base_term;
  for (uint64_t index = older->base_index + 1; index <= last; index++) {
    struct wal_slot *slot = slot_at(older, index);
    slot->end += shift;
    if (index / BLOCK_SLOTS == entries->first_block) *slot_at(entries, index) = *slot; /* both have this block */
  }
  while (entries->first_block > older->first_block) {
    reserve_block(entries);
    const uint64_t number = --entries->first_block;
    *block_at(entries, number) = *block_at(older, number);
    *block_at(older, number) = NULL;
  }
}

void wal_entries_move(struct wal_entries *entries, uint64_t from, uint64_t offset, uint64_t to, uint64_t to_offset) {
  for (uint64_t index = entries->last_index; index > entries->base_index; index--) {
    struct wal_slot *slot = slot_at(entries, index);
    if (slot->source != (uint32_t)from || slot->offset < offset) return;
    slot->source = (uint32_t)to;
    slot->offset = (uint32_t)(slot->offset - offset + to_offset);
  }
}

bool wal_entries_term(const struct wal_entries *entries, uint64_t index, uint64_t *term) {
  if (index == 0 || index < entries->base_index || index > entries->last_index) return false;
  *term = index == entries->base_index ? entries->base_term : slot_at(entries, index)->term;
  return true;
}

uint64_t wal_entries_last_members(const struct wal_entries *entries, uint64_t lo, uint64_t hi) {
  while (hi >= lo && !slot_at(entries, hi)->has_members)
    hi--;
  return hi >= lo ? hi : 0;
}

uint64_t wal_entries_batch_end(const struct wal_entries *entries, uint64_t lo, uint64_t last, uint64_t bytes_max) {
  uint64_t hi = lo, bytes = slot_at(entries, lo)->bytes;
  while (hi < last && (bytes += slot_at(entries, hi + 1)->bytes) <= bytes_max)
    hi++;
  return hi;
}

uint64_t wal_entries_bytes(const struct wal_entries *entries, uint64_t lo, uint64_t hi) {
  if (lo > hi) return 0;
  const struct wal_slot *first = slot_at(entries, lo);
  return slot_at(entries, hi)->end - first->end + first->bytes;
}

static void visit_one(uint64_t index, struct bytes encoded, log_visit *visit, void *context) {
  struct log_entry entry = {.index = index};
  CHECK(log_entry_next(&encoded, &entry) && encoded.len == 0);
  visit(context, &entry);
}

/* Returns the highest index in lo .. hi whose entry can be fetched in the same disk read as the entry `lo`. */
static uint64_t read_end(const struct wal_entries *entries, uint64_t lo, uint64_t hi) {
  const struct wal_slot *first = slot_at(entries, lo);
  uint64_t end = lo;
  while (end < hi) {
    const struct wal_slot *next = slot_at(entries, end + 1);
    bool near = next->source == first->source && next->offset > first->offset &&
                (uint64_t)next->offset + next->bytes - first->offset <= READ_BYTES_MAX;
    if (!near) break;
    end++;
  }
  return end;
}

static enum status visit_stored(const struct wal_entries *entries, uint64_t lo, uint64_t hi, wal_read *read,
                                void *read_context, log_visit *visit, void *context) {
  struct buffer data = {0};
  enum status status = STATUS_OK;
  while (lo <= hi && status == STATUS_OK) {
    uint64_t end = read_end(entries, lo, hi);
    const struct wal_slot *first = slot_at(entries, lo), *last = slot_at(entries, end);
    size_t len = (size_t)(last->offset - first->offset) + last->bytes;
    buffer_clear(&data);
    status = read(read_context, first->source, first->offset, len, buffer_reserve(&data, len));
    for (; lo <= end && status == STATUS_OK; lo++) {
      const struct wal_slot *slot = slot_at(entries, lo);
      struct bytes encoded = bytes_make(data.data + (slot->offset - first->offset), slot->bytes);
      if (check_of(encoded) == slot->check)
        visit_one(lo, encoded, visit, context);
      else
        status = STATUS_CORRUPT;
    }
  }
  buffer_deinit(&data);
  return status;
}

enum status wal_entries_visit(const struct wal_entries *entries, uint64_t lo, uint64_t hi, wal_read *read,
                              void *read_context, log_visit *visit, void *context) {
  if (lo < entries->cached_from) {
    uint64_t stored_hi = hi < entries->cached_from ? hi : entries->cached_from - 1;
    enum status status = visit_stored(entries, lo, stored_hi, read, read_context, visit, context);
    if (status != STATUS_OK) return status;
    lo = stored_hi + 1;
  }
  for (; lo <= hi; lo++) {
    const struct wal_slot *slot = slot_at(entries, lo);
    const struct buffer *bytes = &batch_at(entries, slot->source)->bytes;
    CHECK(slot->offset + (uint64_t)slot->bytes <= bytes->len);
    visit_one(lo, bytes_make(bytes->data + slot->offset, slot->bytes), visit, context);
  }
  return STATUS_OK;
}

struct wal_batch *wal_entries_newest(const struct wal_entries *entries) {
  return entries->first_waiting == entries->next_batch ? NULL : batch_at(entries, entries->next_batch - 1);
}

struct wal_batch *wal_entries_oldest(const struct wal_entries *entries) {
  return entries->first_waiting == entries->next_batch ? NULL : batch_at(entries, entries->first_waiting);
}

struct wal_batch *wal_entries_begin(struct wal_entries *entries) {
  uint32_t count = entries->next_batch - entries->first_batch;
  if (count == entries->batches_capacity) {
    size_t capacity = count == 0 ? RING_MIN : (size_t)count * 2;
    entries->batches = resize_ring(entries->batches, sizeof(struct wal_batch *), entries->batches_capacity, capacity,
                                   entries->first_batch, (uint64_t)entries->first_batch + count);
    entries->batches_capacity = capacity;
  }
  struct wal_batch *batch = xcalloc(1, sizeof *batch);
  wal_batch_open(&batch->bytes);
  entries->batches[entries->next_batch++ & (entries->batches_capacity - 1)] = batch;
  return batch;
}

uint64_t wal_entries_waiting_bytes(const struct wal_entries *entries) {
  uint64_t bytes = 0;
  for (uint32_t number = entries->first_waiting; number != entries->next_batch; number++)
    bytes += wal_align(batch_at(entries, number)->bytes.len);
  return bytes;
}

static uint64_t memory_of(const struct wal_batch *batch) {
  return sizeof *batch + batch->bytes.capacity;
}

/* Returns whether the oldest batch in memory has an entry that is still in the log. */
static bool first_batch_is_used(const struct wal_entries *entries) {
  return entries->cached_from <= entries->last_index &&
         slot_at(entries, entries->cached_from)->source == entries->first_batch;
}

void wal_entries_durable(struct wal_entries *entries, uint64_t cache_bytes_max) {
  struct wal_batch *batch = wal_entries_oldest(entries);
  struct buffer *bytes = &batch->bytes;
  if (bytes->capacity / 4 > bytes->len / 3) buffer_fit(bytes);
  entries->durable_bytes += memory_of(batch);
  entries->first_waiting++;
  wal_entries_trim(entries, cache_bytes_max);
}

void wal_entries_trim(struct wal_entries *entries, uint64_t cache_bytes_max) {
  for (int freed = 0; entries->first_batch != entries->first_waiting; freed++) {
    bool is_needless = freed < UNUSED_BATCHES_PER_CALL && !first_batch_is_used(entries);
    if (!is_needless && entries->durable_bytes <= cache_bytes_max) return;
    const struct wal_batch *batch = batch_at(entries, entries->first_batch);
    for (; first_batch_is_used(entries); entries->cached_from++) {
      struct wal_slot *slot = slot_at(entries, entries->cached_from);
      slot->source = (uint32_t)batch->sequence;
      slot->offset += (uint32_t)batch->offset;
    }
    entries->durable_bytes -= memory_of(batch);
    forget_batch(entries);
  }
}
