/* All numbers have 8 bytes, little endian. A copy has these parts:
 *   history_details_start  unless the copy is of version 1, in which no previous entry has its details
 *   the changes            start, then for each record: index, length, bytes; then 0
 *   the previous entries   the same
 *   the deletions          1 if the history starts at a snapshot, then for each range: length, key, length, value;
 *                          then 0 */
#include "kvsm/history_copy.h"

#include "kvsm/deletions.h"
#include "kvsm/kvsm_internal.h"
#include "kvsm/ring.h"

enum { NUMBER_BYTES = 8 };

static const struct bytes no_bytes;

/* ---- writing ---- */

struct output {
  kvsm_sink *sink;
  void *context;
  enum status status;
};

static void put_bytes(struct output *output, struct bytes bytes) {
  if (output->status == STATUS_OK) output->status = output->sink(output->context, bytes);
}

static void put_number(struct output *output, uint64_t number) {
  uint8_t encoded[NUMBER_BYTES];
  le_store(encoded, number, NUMBER_BYTES);
  put_bytes(output, bytes_make(encoded, NUMBER_BYTES));
}

static void put_sized(struct output *output, struct bytes bytes) {
  put_number(output, bytes.len);
  put_bytes(output, bytes);
}

static void put_ring(struct output *output, const struct ring *ring, uint64_t last) {
  struct bytes record;
  put_number(output, ring->start);
  for (uint64_t number = ring_find(ring, ring->start), index;
       output->status == STATUS_OK && ring_get(ring, number, &index, &record) && index <= last; number++) {
    put_number(output, index);
    put_sized(output, record);
  }
  put_number(output, 0);
}

enum status history_copy_write(struct kvsm *sm, uint64_t index, kvsm_sink *sink, void *context) {
  struct history *history = sm->state->history;
  struct output output = {sink, context, STATUS_OK};
  const struct kvmap *deletions = history_deletions_at_start(history);
  struct kvmap_cursor cursor;
  put_number(&output, history_details_start(history));
  put_ring(&output, history_ring(history, false), index);
  put_ring(&output, history_ring(history, true), index);
  put_number(&output, deletions != NULL);
  if (deletions != NULL) kvmap_seek(deletions, no_bytes, &cursor);
  for (struct bytes key, value; deletions != NULL && kvmap_next(&cursor, &key, &value);) {
    put_sized(&output, key);
    put_sized(&output, value);
  }
  put_number(&output, 0);
  return output.status;
}

/* ---- reading ---- */

struct input {
  history_source *source;
  void *context;
  bool has_failed;
  struct buffer scratch;
};

/* Takes a part of the next *left bytes. Returns false if there are none. */
static bool take_piece(struct input *input, uint64_t *left, struct bytes *out) {
  if (*left == 0 || input->has_failed) return false;
  *out = input->source(input->context, *left);
  *left -= out->len;
  input->has_failed = out->len == 0;
  return !input->has_failed;
}

static struct bytes take_bytes(struct input *input, uint64_t bytes, struct buffer *out) {
  buffer_clear(out);
  for (struct bytes piece; take_piece(input, &bytes, &piece);)
    buffer_append_bytes(out, piece);
  return buffer_view(out);
}

/* Returns 0 after an error, which ends every list. */
static uint64_t take_number(struct input *input) {
  struct bytes encoded = take_bytes(input, NUMBER_BYTES, &input->scratch);
  return input->has_failed ? 0 : le_load(encoded.data, NUMBER_BYTES);
}

/* Returns the start of the copied ring. A ring that began after the snapshot has no records in the copy. */
static uint64_t take_ring(struct input *input, struct ring *ring, uint64_t last_change) {
  const uint64_t start = take_number(input);
  struct bytes piece;
  ring_restart(ring, start < last_change ? start : last_change);
  for (uint64_t index; (index = take_number(input)) != 0; ring_commit(ring, index))
    for (uint64_t left = take_number(input); take_piece(input, &left, &piece);)
      ring_add(ring, piece, no_bytes, no_bytes);
  return start;
}

/* Returns owned, or NULL. */
static struct kvmap *take_deletions(struct input *input) {
  struct kvmap *deletions = take_number(input) != 0 ? kvmap_create() : NULL;
  struct buffer key = {0};
  for (uint64_t key_bytes; (key_bytes = take_number(input)) != 0 && deletions != NULL;) {
    take_bytes(input, key_bytes, &key);
    struct bytes value = take_bytes(input, take_number(input), &input->scratch);
    if (!input->has_failed) kvmap_append(deletions, buffer_view(&key), no_bytes, value);
  }
  buffer_deinit(&key);
  return deletions;
}

bool history_copy_read(struct kvsm *sm, uint64_t version, history_source *source, void *context) {
  struct history *history = sm->state->history;
  struct ring *changes = history_ring(history, false), *previous = history_ring(history, true);
  struct input input = {.source = source, .context = context};
  const uint64_t last_change = history_start(history);
  const uint64_t details_start = version == 1 ? history_last(history) : take_number(&input);
  history_set_details_start(history, details_start);
  const uint64_t start = take_ring(&input, changes, last_change);
  take_ring(&input, previous, last_change);
  struct kvmap *deletions = take_deletions(&input);
  buffer_deinit(&input.scratch);
  if (input.has_failed) {
    ring_remove_until(changes, UINT64_MAX);
    ring_restart(changes, last_change);
    ring_restart(previous, last_change);
  }
  ring_remove_until(previous, changes->start);
  history_fill_filter(history);
  if (deletions != NULL && changes->start == start && start < last_change)
    history_set_deletions(history, deletions);
  else if (deletions != NULL)
    kvmap_destroy(deletions);
  return !input.has_failed;
}
