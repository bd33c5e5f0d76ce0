/* The scan reads the segments in the order of their sequence numbers. The head of each segment must match the end of
 * the previous one. The log ends at the first invalid batch of the last segment. A later valid batch means damage,
 * and so does an end before the position in LOG_END. */
#include "raft/storage/wal_scan.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/advice.h"
#include "base/check.h"

enum { WINDOW_BYTES = 1 << 18 }; /* size of one read, unless a batch is larger; fits into the processor's cache */

struct reader {
  struct disk *disk;
  const struct wal_visitor *visitor;
  struct wal_scan *scan;
  struct error *err;
  size_t skipped_count;
  /* These members belong to the current segment. */
  struct wal_head head;
  struct disk_file *file;
  uint64_t file_bytes;
  struct buffer window;
  uint64_t window_offset;
  bool sealed;
};

const char *wal_verdict_name(enum wal_verdict verdict) {
  static const char *const names[] = {"empty", "whole", "sealed", "torn", "damaged"};
  CHECK(verdict <= WAL_DAMAGED);
  return names[verdict];
}

static enum status damaged(struct reader *reader, uint64_t sequence, uint64_t offset, const char *what) {
  struct wal_scan *scan = reader->scan;
  scan->verdict = WAL_DAMAGED;
  scan->file = wal_name_of(WAL_FILE_SEGMENT, sequence);
  scan->offset = offset;
  scan->what = what;
  return error_set(reader->err, STATUS_CORRUPT,
                   "%s at offset %" PRIu64 ": %s. This damage was not caused by a power cut during a write, and "
                   "ignoring it could lose acknowledged writes; " ADVICE_RECOVER,
                   scan->file.text, offset, what);
}

/* Appends a zeroed item to an array, and stores `number` in the first member of the item. Returns the grown array. */
static void *add(void *list, size_t *count, size_t item_bytes, uint64_t number) {
  uint8_t *grown = xrealloc(list, (*count + 1) * item_bytes);
  uint8_t *item = grown + (*count)++ * item_bytes;
  memset(item, 0, item_bytes);
  memcpy(item, &number, sizeof number);
  return grown;
}

static int by_number(const void *a, const void *b) {
  uint64_t left, right;
  memcpy(&left, a, sizeof left);
  memcpy(&right, b, sizeof right);
  return (left > right) - (left < right);
}

static void visit_name(void *context, const char *name) {
  struct wal_scan *scan = context;
  uint64_t number = 0;
  switch (wal_name_parse(name, &number)) {
  case WAL_FILE_SEGMENT:
    scan->segments = add(scan->segments, &scan->segments_count, sizeof scan->segments[0], number);
    break;
  case WAL_FILE_SPARE:
    scan->spares = add(scan->spares, &scan->spares_count, sizeof scan->spares[0], number);
    break;
  case WAL_FILE_FILLING:
    scan->fillings = add(scan->fillings, &scan->fillings_count, sizeof scan->fillings[0], number);
    break;
  case WAL_FILE_FOREIGN:
    snprintf(scan->file.text, sizeof scan->file.text, WAL_DIRECTORY "/%.*s",
             (int)(sizeof scan->file.text - sizeof WAL_DIRECTORY - 1), name);
    break;
  }
}

/* Reads the size and the head of a file. If the head is invalid, head->sequence is 0. */
static enum status peek(struct reader *reader, const struct wal_name *file, uint64_t *bytes, struct wal_head *head) {
  struct disk *disk = reader->disk;
  struct disk_file *open;
  enum status status = disk->ops->open(disk, file->text, DISK_OPEN_READ, &open, reader->err);
  if (status != STATUS_OK) return status;
  uint8_t encoded[WAL_HEAD_BYTES];
  size_t got = 0;
  status = disk->ops->size(disk, open, bytes, reader->err);
  if (status == STATUS_OK) status = disk->ops->read(disk, open, 0, encoded, sizeof encoded, &got, reader->err);
  disk->ops->close(disk, open);
  if (status != STATUS_OK) return status;
  if (got < sizeof encoded || !wal_head_decode(encoded, head)) *head = (struct wal_head){0};
  return STATUS_OK;
}

static enum status find_files(struct reader *reader) {
  struct wal_scan *scan = reader->scan;
  enum status status = reader->disk->ops->list(reader->disk, WAL_DIRECTORY, visit_name, scan, reader->err);
  if (status != STATUS_OK) return status;
  if (scan->file.text[0] != '\0') {
    scan->verdict = WAL_DAMAGED;
    scan->what = "this file does not belong to the log";
    return error_set(reader->err, STATUS_CORRUPT, "%s: %s; move it elsewhere", scan->file.text, scan->what);
  }
  if (scan->segments_count > 0) qsort(scan->segments, scan->segments_count, sizeof scan->segments[0], by_number);
  if (scan->spares_count > 0) qsort(scan->spares, scan->spares_count, sizeof scan->spares[0], by_number);
  for (size_t i = 1; i < scan->segments_count; i++) {
    uint64_t due = scan->segments[i - 1] + 1;
    if (scan->segments[i] != due) return damaged(reader, due, 0, "the segment is missing, but later segments exist");
  }
  for (size_t i = 0; i < scan->spares_count && status == STATUS_OK; i++) {
    struct wal_name file = wal_name_of(WAL_FILE_SPARE, scan->spares[i].number);
    struct wal_head head = {0};
    status = peek(reader, &file, &scan->spares[i].bytes, &head);
    scan->spares[i].sequence = head.sequence;
  }
  return status;
}

/* ---- reading the current segment ---- */

/* Returns a view of `len` bytes at `offset`, or of fewer bytes at the end of the file. The view is valid until the next
 * call. */
static enum status view(struct reader *reader, uint64_t offset, uint64_t len, struct bytes *out) {
  *out = bytes_make(NULL, 0);
  uint64_t left = offset < reader->file_bytes ? reader->file_bytes - offset : 0;
  if (len > left) len = left;
  if (len == 0) return STATUS_OK;
  uint64_t end = reader->window_offset + reader->window.len;
  if (offset < reader->window_offset || offset + len > end) {
    uint64_t more = len > WINDOW_BYTES ? len : WINDOW_BYTES;
    if (more > left) more = left;
    buffer_clear(&reader->window);
    uint8_t *space = buffer_reserve(&reader->window, (size_t)more);
    enum status status = reader->disk->ops->read(reader->disk, reader->file, offset, space, (size_t)more,
                                                 &reader->window.len, reader->err);
    if (status != STATUS_OK) return status;
    reader->window_offset = offset;
    if (reader->window.len < len) return error_set(reader->err, STATUS_IO, "a segment shrank while it was read");
  }
  *out = bytes_make(reader->window.data + (offset - reader->window_offset), (size_t)len);
  return STATUS_OK;
}

/* Returns the complete batch at `offset`, or only its head if the head is invalid. */
static enum status view_batch(struct reader *reader, uint64_t offset, struct bytes *out) {
  enum status status = view(reader, offset, WAL_BATCH_HEAD_BYTES, out);
  if (status != STATUS_OK || out->len < WAL_BATCH_HEAD_BYTES) return status;
  uint64_t bytes = wal_batch_bytes(out->data, reader->head.segment_id);
  return bytes > out->len ? view(reader, offset, bytes, out) : STATUS_OK;
}

/* Opens a segment, and checks that its head matches the end of the previous segment. */
static enum status enter_segment(struct reader *reader, size_t at) {
  struct wal_scan *scan = reader->scan;
  struct disk *disk = reader->disk;
  uint64_t sequence = scan->segments[at];
  struct wal_name name = wal_name_of(WAL_FILE_SEGMENT, sequence);
  enum status status = disk->ops->open(disk, name.text, DISK_OPEN_READ, &reader->file, reader->err);
  if (status == STATUS_OK) status = disk->ops->size(disk, reader->file, &reader->file_bytes, reader->err);
  if (status != STATUS_OK) return status;
  if (reader->file_bytes > WAL_SEGMENT_BYTES_MAX)
    return damaged(reader, sequence, WAL_SEGMENT_BYTES_MAX, "the file is too large for a segment");
  reader->sealed = false;
  reader->window_offset = 0;
  buffer_clear(&reader->window);
  struct bytes encoded;
  status = view(reader, 0, WAL_HEAD_BYTES, &encoded);
  if (status != STATUS_OK) return status;
  const struct wal_head *head = &reader->head;
  if (encoded.len < WAL_HEAD_BYTES || !wal_head_decode(encoded.data, &reader->head))
    return damaged(reader, sequence, 0, "the head of the segment is damaged");
  if (head->version != WAL_VERSION && !reader->visitor->reads_version_1)
    return damaged(reader, sequence, 0, "the segment belongs to a data directory of format 1");
  if (head->sequence != sequence) return damaged(reader, sequence, 0, "the head belongs to a different segment");
  if (at == reader->skipped_count)
    scan->start = head->start;
  else if (head->previous_check != scan->end.check || !wal_state_equal(&head->start, &scan->end.state))
    return damaged(reader, sequence, 0, "the segment does not continue the previous one");
  scan->end = scan->settled = (struct wal_position){head->check, WAL_HEAD_BYTES, head->start};
  const struct wal_visitor *visitor = reader->visitor;
  if (visitor->head != NULL) visitor->head(visitor->context, &name, reader->file_bytes, head);
  return STATUS_OK;
}

static enum status replay(struct reader *reader, uint64_t offset, struct bytes payload) {
  const struct wal_visitor *visitor = reader->visitor;
  const struct bytes whole = payload;
  struct wal_record record;
  while (payload.len > 0) {
    uint64_t at = offset + WAL_BATCH_HEAD_BYTES + (uint64_t)(payload.data - whole.data);
    if (!wal_record_next(&payload, reader->head.version, &record))
      return damaged(reader, reader->head.sequence, at, "a valid batch contains a malformed record");
    const char *wrong = wal_state_apply(&reader->scan->end.state, &record);
    if (wrong != NULL) return damaged(reader, reader->head.sequence, at, wrong);
    if (record.type == WAL_SEAL && payload.data != whole.data + whole.len)
      return damaged(reader, reader->head.sequence, at, "a record follows the seal");
    /* Recovery does not copy a sealed batch to the new segment, so other records in it would be lost. */
    if (record.type == WAL_SEAL && at != offset + WAL_BATCH_HEAD_BYTES)
      return damaged(reader, reader->head.sequence, at, "the seal is not alone in its batch");
    reader->sealed = record.type == WAL_SEAL;
    if (visitor->record != NULL)
      visitor->record(visitor->context, reader->head.sequence, at, &record, &reader->scan->end.state);
  }
  return STATUS_OK;
}

/* Reads batches up to the one with the checksum *until, or up to the first invalid one. */
static enum status walk_batches(struct reader *reader, const uint64_t *until) {
  struct wal_scan *scan = reader->scan;
  const struct wal_visitor *visitor = reader->visitor;
  while (until == NULL || scan->end.check != *until) {
    uint64_t offset = scan->end.offset;
    struct bytes bytes;
    struct wal_batch_head batch;
    enum status status = view_batch(reader, offset, &bytes);
    if (status != STATUS_OK) return status;
    if (!wal_batch_decode(bytes, reader->head.segment_id, &batch) || batch.previous != scan->end.check)
      return STATUS_OK;
    if (reader->sealed) return damaged(reader, reader->head.sequence, offset, "a batch follows the seal");
    if (visitor->batch != NULL) visitor->batch(visitor->context, reader->head.sequence, offset, &batch);
    scan->settled = scan->end;
    status = replay(reader, offset, batch.payload);
    if (status != STATUS_OK) return status;
    scan->end.check = batch.check;
    scan->end.offset = offset + wal_align(bytes.len);
  }
  return STATUS_OK;
}

/* Searches for a valid batch of this segment at or after the end of the log. */
static enum status find_later_batch(struct reader *reader, bool *found) {
  struct wal_batch_head batch;
  struct bytes bytes;
  uint64_t offset = reader->scan->end.offset;
  *found = false;
  while (!*found) {
    enum status status = view(reader, offset, WINDOW_BYTES, &bytes);
    if (status != STATUS_OK || bytes.len < WAL_BATCH_HEAD_BYTES) return status;
    size_t at = 0; /* position of the next bytes that may be the head of a batch */
    while (at + WAL_BATCH_HEAD_BYTES <= bytes.len && wal_batch_bytes(bytes.data + at, reader->head.segment_id) == 0)
      at += WAL_ALIGN;
    offset += at;
    if (at + WAL_BATCH_HEAD_BYTES > bytes.len) continue;
    status = view_batch(reader, offset, &bytes);
    if (status != STATUS_OK) return status;
    *found = wal_batch_decode(bytes, reader->head.segment_id, &batch);
    offset += WAL_ALIGN;
  }
  return STATUS_OK;
}

/* Copies the payload of the last batch to scan->tail, unless the batch is a seal. */
static enum status keep_tail(struct reader *reader) {
  struct wal_scan *scan = reader->scan;
  struct wal_batch_head batch;
  struct bytes bytes;
  if (reader->sealed || scan->settled.offset == scan->end.offset) return STATUS_OK;
  enum status status = view_batch(reader, scan->settled.offset, &bytes);
  if (status != STATUS_OK) return status;
  if (!wal_batch_decode(bytes, reader->head.segment_id, &batch))
    return error_set(reader->err, STATUS_IO, "a batch changed while the log was read");
  buffer_append_bytes(&scan->tail, batch.payload);
  return STATUS_OK;
}

/* Decides whether the bytes after the last valid batch are damage, a torn batch, or unused. */
static enum status judge_end(struct reader *reader) {
  struct wal_scan *scan = reader->scan;
  uint64_t sequence = reader->head.sequence;
  bool found;
  enum status status = find_later_batch(reader, &found);
  if (status != STATUS_OK) return status;
  if (found) return damaged(reader, sequence, scan->end.offset, "a batch is damaged, and a later one is valid");
  struct bytes head;
  status = view(reader, scan->end.offset, WAL_BATCH_HEAD_BYTES, &head);
  if (status != STATUS_OK) return status;
  scan->cut_bytes = wal_batch_claims(head, reader->head.segment_id, scan->end.check);
  if (head.len > 0 && scan->cut_bytes > reader->file_bytes - scan->end.offset)
    scan->cut_bytes = reader->file_bytes - scan->end.offset;
  scan->verdict = scan->cut_bytes > 0 ? WAL_TORN : reader->sealed ? WAL_SEALED : WAL_WHOLE;
  scan->file = wal_name_of(WAL_FILE_SEGMENT, sequence);
  scan->offset = scan->end.offset;
  return keep_tail(reader);
}

/* Reads a segment that is not the last one. It must end with the batch whose checksum is in the head of
 * the next segment. */
static enum status walk_whole(struct reader *reader, size_t at) {
  struct wal_scan *scan = reader->scan;
  uint64_t next = scan->segments[at + 1], bytes;
  struct wal_name name = wal_name_of(WAL_FILE_SEGMENT, next);
  struct wal_head head;
  enum status status = peek(reader, &name, &bytes, &head);
  if (status != STATUS_OK) return status;
  if (head.sequence == 0) return damaged(reader, next, 0, "the head of the segment is damaged");
  status = walk_batches(reader, &head.previous_check);
  if (status == STATUS_OK && scan->end.check != head.previous_check)
    return damaged(reader, scan->segments[at], scan->end.offset, "a batch is damaged, and later batches exist");
  return status;
}

/* Implements wal_visitor.skips_before. Stops at an invalid head, which the scan then reports. */
static enum status skip_segments(struct reader *reader) {
  const struct wal_scan *scan = reader->scan;
  const struct wal_visitor *visitor = reader->visitor;
  struct wal_head previous = {0};
  uint64_t previous_bytes = 0;
  for (size_t i = 0; i < scan->segments_count; i++) {
    const struct wal_name name = wal_name_of(WAL_FILE_SEGMENT, scan->segments[i]);
    struct wal_head head;
    uint64_t bytes;
    enum status status = peek(reader, &name, &bytes, &head);
    if (status != STATUS_OK) return status;
    if (head.sequence != scan->segments[i] || head.version != WAL_VERSION) break;
    if (i > 0) {
      /* A segment that ends at index 0 can be removed at any time, so it could not be read later. */
      if (head.start.last_index == 0 || head.start.last_index >= visitor->skips_before) break;
      visitor->skipped(visitor->context, previous_bytes, &previous);
      reader->skipped_count = i;
    }
    previous = head;
    previous_bytes = bytes;
  }
  return STATUS_OK;
}

/* Reads the segments before the position `end` in scan->segments. */
static enum status scan_segments(struct reader *reader, size_t end) {
  struct wal_scan *scan = reader->scan;
  for (size_t i = reader->skipped_count; i < end; i++) {
    bool last = i + 1 == scan->segments_count;
    enum status status = enter_segment(reader, i);
    if (status == STATUS_OK) status = last ? walk_batches(reader, NULL) : walk_whole(reader, i);
    if (status == STATUS_OK && last) status = judge_end(reader);
    if (reader->file != NULL) reader->disk->ops->close(reader->disk, reader->file);
    reader->file = NULL;
    if (status != STATUS_OK) return status;
  }
  return STATUS_OK;
}

/* Checks that the log reaches the position up to which it was durable. */
static enum status compare_end(struct reader *reader, struct wal_end durable) {
  const struct wal_scan *scan = reader->scan;
  uint64_t last = scan->segments_count > 0 ? scan->segments[scan->segments_count - 1] : 0;
  if (durable.sequence == 0 || last > durable.sequence) return STATUS_OK;
  if (last < durable.sequence)
    return damaged(reader, durable.sequence, 0,
                   "the segment is missing, but " WAL_END_NAME " says that it was durable");
  if (reader->head.segment_id != durable.segment_id)
    return damaged(reader, last, 0, "the segment is not the one that " WAL_END_NAME " names");
  if (scan->end.offset >= durable.offset) return STATUS_OK;
  return damaged(reader, last, scan->end.offset, "the log ends here, but " WAL_END_NAME " says that more was durable");
}

enum status wal_scan_run(struct disk *disk, const struct wal_visitor *visitor, struct wal_scan *scan,
                         struct error *err) {
  static const struct wal_visitor nobody;
  *scan = (struct wal_scan){.verdict = WAL_EMPTY};
  scan->settled = scan->end;
  struct reader reader = {.disk = disk, .visitor = visitor == NULL ? &nobody : visitor, .scan = scan, .err = err};
  struct wal_end durable = {0}; /* is read first, because the log of a running node grows during the scan */
  struct error why;
  enum status status = wal_end_read(disk, &durable, &why);
  scan->end_is_damaged = status == STATUS_CORRUPT;
  if (status != STATUS_OK && status != STATUS_NOT_FOUND && status != STATUS_CORRUPT)
    return error_set(err, status, "%s", why.text);
  status = find_files(&reader);
  if (status == STATUS_NOT_FOUND && scan->segments_count == 0 && durable.sequence != 0) status = STATUS_OK;
  if (status == STATUS_OK && reader.visitor->skips_before > 0) status = skip_segments(&reader);
  if (status == STATUS_OK) status = scan_segments(&reader, scan->segments_count);
  if (status == STATUS_OK && scan->segments_count > 0 && scan->start.last_index > scan->end.state.snapshot_index)
    status = damaged(&reader, scan->segments[0], 0, "entries between the newest snapshot and this segment are missing");
  if (status == STATUS_OK) {
    status = compare_end(&reader, durable);
    scan->contradicts_end = status != STATUS_OK && scan->segments_count > 0;
  }
  buffer_deinit(&reader.window);
  return status;
}

enum status wal_scan_range(struct disk *disk, const struct wal_visitor *visitor, uint64_t first, uint64_t end,
                           struct wal_scan *scan, struct error *err) {
  *scan = (struct wal_scan){.verdict = WAL_EMPTY};
  for (uint64_t sequence = first; sequence <= end; sequence++)
    scan->segments = add(scan->segments, &scan->segments_count, sizeof scan->segments[0], sequence);
  struct reader reader = {.disk = disk, .visitor = visitor, .scan = scan, .err = err};
  enum status status = scan_segments(&reader, scan->segments_count - 1);
  buffer_deinit(&reader.window);
  return status;
}

void wal_scan_deinit(struct wal_scan *scan) {
  free(scan->segments);
  free(scan->spares);
  free(scan->fillings);
  buffer_deinit(&scan->tail);
  *scan = (struct wal_scan){0};
}
