#include "raft/storage/wal_format.h"

#include <inttypes.h>
#include <stdio.h>

#include "base/bytes.h"
#include "base/check.h"
#include "base/hash.h"

static const uint8_t magic[8] = {'K', 'V', 'W', 'A', 'L', 0, 0, WAL_VERSION};

enum {
  CHECKED_AT = 8 /* position in a batch of the first byte that the checksum covers */
};

struct wal_name wal_name_of(enum wal_file_kind kind, uint64_t number) {
  struct wal_name name;
  switch (kind) {
  case WAL_FILE_SEGMENT:
    snprintf(name.text, sizeof name.text, WAL_DIRECTORY "/%016" PRIx64 ".wal", number);
    return name;
  case WAL_FILE_SPARE:
    snprintf(name.text, sizeof name.text, WAL_DIRECTORY "/spare-%" PRIu64 ".wal", number);
    return name;
  case WAL_FILE_FILLING:
    snprintf(name.text, sizeof name.text, WAL_DIRECTORY "/filling-%" PRIu64 ".tmp", number);
    return name;
  case WAL_FILE_FOREIGN:
    break;
  }
  UNREACHABLE("only files of the log have a generated name");
}

/* Parses a number that is followed by `end`. A hexadecimal number must have 16 digits. A decimal number must not have
 * leading zeros. */
static bool parse_number(const char *text, int base, const char *end, uint64_t *number) {
  static const char digits[] = "0123456789abcdef";
  uint64_t value = 0;
  const char *at = text;
  for (; *at != '\0' && strcmp(at, end) != 0; at++) {
    const char *digit = memchr(digits, *at, (size_t)base);
    if (digit == NULL || value > (UINT64_MAX - 15) / (uint64_t)base) return false;
    value = value * (uint64_t)base + (uint64_t)(digit - digits);
  }
  if (at == text || *at == '\0') return false;
  if (base == 10 && text[0] == '0' && at - text > 1) return false;
  if (base == 16 && at - text != 16) return false;
  *number = value;
  return true;
}

enum wal_file_kind wal_name_parse(const char *name, uint64_t *number) {
  static const char spare[] = "spare-", filling[] = "filling-";
  if (strncmp(name, spare, sizeof spare - 1) == 0 && parse_number(name + sizeof spare - 1, 10, ".wal", number))
    return WAL_FILE_SPARE;
  if (strncmp(name, filling, sizeof filling - 1) == 0 && parse_number(name + sizeof filling - 1, 10, ".tmp", number))
    return WAL_FILE_FILLING;
  return parse_number(name, 16, ".wal", number) ? WAL_FILE_SEGMENT : WAL_FILE_FOREIGN;
}

bool wal_state_equal(const struct wal_state *a, const struct wal_state *b) {
  return a->last_index == b->last_index && a->last_term == b->last_term && a->snapshot_index == b->snapshot_index &&
         a->snapshot_term == b->snapshot_term && a->hard_state.term == b->hard_state.term &&
         a->hard_state.voted_for == b->hard_state.voted_for;
}

uint64_t wal_segment_id(uint64_t random, uint64_t sequence, uint64_t previous_check) {
  uint8_t unique[24];
  le_store(unique, random, 8);
  le_store(unique + 8, sequence, 8);
  le_store(unique + 16, previous_check, 8);
  uint64_t segment_id = hash64_of(bytes_make(unique, sizeof unique), 0);
  return (uint32_t)segment_id == 0 ? segment_id | 1 : segment_id;
}

enum { HARD_STATE_BYTES = 16, HARD_STATE_1_BYTES = 10 };

static void store_hard_state(uint8_t *at, const struct raft_hard_state *state) {
  le_store(at, state->term, 8);
  le_store(at + 8, state->voted_for, 8);
}

static bool load_hard_state(const uint8_t *at, uint8_t version, struct raft_hard_state *state) {
  state->term = le_load(at, 8);
  state->voted_for = version == 1 ? (uint8_t)(at[8] + 1) : le_load(at + 8, 8);
  return state->term <= RAFT_TERM_MAX;
}

void wal_head_encode(struct wal_head *head, uint8_t out[WAL_HEAD_BYTES]) {
  const uint64_t fields[] = {head->segment_id,         head->sequence,        head->previous_check,
                             head->start.last_index,   head->start.last_term, head->start.snapshot_index,
                             head->start.snapshot_term};
  memset(out, 0, WAL_HEAD_BYTES);
  memcpy(out, magic, sizeof magic);
  size_t at = sizeof magic;
  for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++, at += 8)
    le_store(out + at, fields[i], 8);
  store_hard_state(out + at, &head->start.hard_state);
  head->check = hash64_of(bytes_make(out, WAL_HEAD_CHECK_AT), 0);
  le_store(out + WAL_HEAD_CHECK_AT, head->check, 8);
}

bool wal_head_decode(const uint8_t in[WAL_HEAD_BYTES], struct wal_head *head) {
  uint64_t check = hash64_of(bytes_make(in, WAL_HEAD_CHECK_AT), 0);
  uint8_t version = in[sizeof magic - 1];
  if (memcmp(in, magic, sizeof magic - 1) != 0 || le_load(in + WAL_HEAD_CHECK_AT, 8) != check) return false;
  if (version < 1 || version > WAL_VERSION) return false;
  uint64_t fields[7];
  const uint8_t *at = in + sizeof magic;
  for (size_t i = 0; i < sizeof fields / sizeof fields[0]; i++, at += 8)
    fields[i] = le_load(at, 8);
  *head = (struct wal_head){.version = version,
                            .segment_id = fields[0],
                            .sequence = fields[1],
                            .previous_check = fields[2],
                            .start = {.last_index = fields[3],
                                      .last_term = fields[4],
                                      .snapshot_index = fields[5],
                                      .snapshot_term = fields[6]},
                            .check = check};
  return load_hard_state(at, version, &head->start.hard_state) && (uint32_t)head->segment_id != 0 &&
         head->sequence != 0 && head->start.snapshot_index <= head->start.last_index &&
         head->start.last_index < UINT64_MAX;
}

void wal_batch_open(struct buffer *batch) {
  buffer_clear(batch);
  memset(buffer_reserve(batch, WAL_BATCH_HEAD_BYTES), 0, WAL_BATCH_HEAD_BYTES);
  batch->len = WAL_BATCH_HEAD_BYTES;
}

uint64_t wal_batch_close(struct buffer *batch, uint64_t segment_id, uint64_t previous) {
  size_t payload_bytes = batch->len - WAL_BATCH_HEAD_BYTES;
  CHECK(payload_bytes > 0 && payload_bytes <= UINT32_MAX);
  while (batch->len % WAL_ALIGN != 0)
    buffer_append_byte(batch, 0);
  le_store(batch->data + 8, payload_bytes, 4);
  le_store(batch->data + 12, segment_id, 4);
  le_store(batch->data + 16, previous, 8);
  size_t checked = WAL_BATCH_HEAD_BYTES - CHECKED_AT + payload_bytes;
  uint64_t check = hash64_of(bytes_make(batch->data + CHECKED_AT, checked), segment_id);
  le_store(batch->data, check, 8);
  return check;
}

uint64_t wal_batch_bytes(const uint8_t head[WAL_BATCH_HEAD_BYTES], uint64_t segment_id) {
  uint64_t payload_bytes = le_load(head + 8, 4);
  bool ours = le_load(head + 12, 4) == (uint32_t)segment_id && payload_bytes > 0;
  return ours ? WAL_BATCH_HEAD_BYTES + payload_bytes : 0;
}

bool wal_batch_decode(struct bytes at, uint64_t segment_id, struct wal_batch_head *out) {
  if (at.len < WAL_BATCH_HEAD_BYTES) return false;
  uint64_t bytes = wal_batch_bytes(at.data, segment_id);
  if (bytes == 0 || bytes > at.len) return false;
  size_t payload_bytes = (size_t)bytes - WAL_BATCH_HEAD_BYTES;
  size_t checked = WAL_BATCH_HEAD_BYTES - CHECKED_AT + payload_bytes;
  uint64_t check = le_load(at.data, 8);
  if (check != hash64_of(bytes_make(at.data + CHECKED_AT, checked), segment_id)) return false;
  *out = (struct wal_batch_head){.check = check,
                                 .previous = le_load(at.data + 16, 8),
                                 .payload = bytes_make(at.data + WAL_BATCH_HEAD_BYTES, payload_bytes)};
  return true;
}

uint64_t wal_batch_claims(struct bytes at, uint64_t segment_id, uint64_t previous) {
  if (at.len < WAL_BATCH_HEAD_BYTES) return 0;
  bool ours = le_load(at.data + 12, 4) == (uint32_t)segment_id || le_load(at.data + 16, 8) == previous;
  if (!ours) return 0;
  return wal_align(WAL_BATCH_HEAD_BYTES + le_load(at.data + 8, 4));
}

void wal_put_hard_state(struct buffer *batch, const struct raft_hard_state *state) {
  buffer_append_le(batch, WAL_HARD_STATE, 1);
  store_hard_state(buffer_reserve(batch, HARD_STATE_BYTES), state);
  batch->len += HARD_STATE_BYTES;
}

void wal_put_entries_head(struct buffer *batch, uint64_t first, uint64_t term_before, uint32_t count) {
  buffer_append_le(batch, WAL_ENTRIES, 1);
  buffer_append_le(batch, first, 8);
  buffer_append_le(batch, term_before, 8);
  buffer_append_le(batch, count, 4);
}

void wal_put_mark(struct buffer *batch, enum wal_record_type type, uint64_t index, uint64_t term) {
  buffer_append_le(batch, type, 1);
  buffer_append_le(batch, index, 8);
  buffer_append_le(batch, term, 8);
}

void wal_put_seal(struct buffer *batch) {
  buffer_append_le(batch, WAL_SEAL, 1);
}

static bool next_entries(struct bytes *rest, struct wal_record *record) {
  uint64_t count;
  if (!bytes_take_le(rest, 8, &record->index) || !bytes_take_le(rest, 8, &record->term)) return false;
  if (!bytes_take_le(rest, 4, &count)) return false;
  record->count = (uint32_t)count;
  struct bytes start = *rest;
  struct log_entry entry;
  for (uint32_t i = 0; i < record->count; i++) {
    if (!log_entry_next(rest, &entry)) return false;
  }
  record->entries = bytes_make(start.data, start.len - rest->len);
  return true;
}

static bool next_fields(struct bytes *rest, uint8_t version, struct wal_record *record) {
  struct bytes hard_state;
  switch (record->type) {
  case WAL_HARD_STATE:
    return bytes_take(rest, version == 1 ? HARD_STATE_1_BYTES : HARD_STATE_BYTES, &hard_state) &&
           load_hard_state(hard_state.data, version, &record->hard_state);
  case WAL_ENTRIES:
    return next_entries(rest, record);
  case WAL_SNAPSHOT:
  case WAL_RESET:
    return bytes_take_le(rest, 8, &record->index) && bytes_take_le(rest, 8, &record->term);
  case WAL_SEAL:
    return true;
  }
  return false;
}

bool wal_record_next(struct bytes *payload, uint8_t version, struct wal_record *record) {
  if (payload->len == 0 || payload->data[0] < WAL_HARD_STATE || payload->data[0] > WAL_SEAL) return false;
  struct bytes rest = bytes_make(payload->data + 1, payload->len - 1);
  *record = (struct wal_record){.type = (enum wal_record_type)payload->data[0]};
  if (!next_fields(&rest, version, record)) return false;
  *payload = rest;
  return true;
}

/* ---- replay ---- */

static const char *apply_entries(struct wal_state *state, const struct wal_record *record) {
  if (record->index == 0 || record->index > state->last_index + 1) return "entries leave a gap in the log";
  uint64_t before = record->index - 1;
  if (before < state->snapshot_index) return "the record removes entries that a snapshot covers";
  if (before == state->snapshot_index && record->term != state->snapshot_term) return "the term contradicts a snapshot";
  if (before == state->last_index && record->term != state->last_term) return "the term contradicts the last entry";
  if (before < state->last_index && record->term > state->last_term)
    return "the record's previous term is higher than the term of the last entry";
  if (record->count > UINT64_MAX - 1 - before) return "the index of the last entry is too high";
  state->last_index = before;
  state->last_term = record->term;
  struct bytes encoded = record->entries;
  struct log_entry entry;
  while (log_entry_next(&encoded, &entry)) {
    if (entry.term < state->last_term || entry.term > RAFT_TERM_MAX) return "an entry has an invalid term";
    state->last_term = entry.term;
    state->last_index++;
  }
  return NULL;
}

static const char *apply_snapshot(struct wal_state *state, const struct wal_record *record) {
  if (record->index <= state->snapshot_index) return "a snapshot is not newer than the previous one";
  if (record->index > state->last_index) return "a snapshot covers entries that do not exist";
  if (record->index == state->last_index && record->term != state->last_term)
    return "the term of a snapshot differs from the term of its last entry";
  state->snapshot_index = record->index;
  state->snapshot_term = record->term;
  return NULL;
}

static const char *apply_reset(struct wal_state *state, const struct wal_record *record) {
  if (record->index <= state->snapshot_index) return "a snapshot is not newer than the previous one";
  if (record->index == UINT64_MAX || record->term > RAFT_TERM_MAX) return "the index or term of a snapshot is too high";
  state->last_index = state->snapshot_index = record->index;
  state->last_term = state->snapshot_term = record->term;
  return NULL;
}

const char *wal_state_apply(struct wal_state *state, const struct wal_record *record) {
  switch (record->type) {
  case WAL_HARD_STATE:
    if (record->hard_state.term < state->hard_state.term) return "the term decreases";
    state->hard_state = record->hard_state;
    return NULL;
  case WAL_ENTRIES:
    return apply_entries(state, record);
  case WAL_SNAPSHOT:
    return apply_snapshot(state, record);
  case WAL_RESET:
    return apply_reset(state, record);
  case WAL_SEAL:
    return NULL;
  }
  return "a record has an unknown type";
}
