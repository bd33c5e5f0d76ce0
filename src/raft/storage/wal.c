#include "raft/storage/wal.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/log.h"
#include "base/time_units.h"
#include "raft/storage/wal_internal.h"
#include "raft/storage/wal_scan.h"

enum { PAGE_BYTES = 4096 };

static void fail(struct wal *wal, const struct error *err) {
  if (wal->failed) return;
  wal->failed = true;
  wal->failure = *err;
  LOG_ERROR("wal", "failed", LOG_STR("why", wal->failure.text));
}

void wal_resize_cache(struct wal *wal, uint64_t cache_bytes_max) {
  wal->options.cache_bytes_max = cache_bytes_max;
  if (wal->entries.durable_bytes > cache_bytes_max) wal_entries_trim(&wal->entries, cache_bytes_max);
}

uint64_t wal_waiting_bytes(const struct wal *wal) {
  return wal_entries_waiting_bytes(&wal->entries);
}

const struct wal_metrics *wal_metrics(const struct wal *wal) {
  return &wal->metrics;
}

const char *wal_failure(const struct wal *wal) {
  return wal->failed ? wal->failure.text : NULL;
}

/* A full disk can refuse the write. That is no failure, because the log does not depend on the file. */
static enum status record_end(struct disk *disk, struct end_writer *writer, struct wal_end end, struct error *err) {
  enum status status = wal_end_write(disk, &writer->file, end, err);
  writer->written = status == STATUS_OK ? end : (struct wal_end){0};
  return status == STATUS_DISK_FULL ? STATUS_OK : status;
}

uint64_t wal_segment_space(const struct wal *wal) {
  return wal->sequence > wal->segments.damaged_sequence ? wal->bytes - wal->offset : 0;
}

/* ---- spares ---- */

uint64_t wal_covered(const struct wal *wal, const struct wal_state *state) {
  if (wal->unread_count > 0) return 0;
  return wal->entries.base_index < state->snapshot_index ? wal->entries.base_index : state->snapshot_index;
}

/* Returns the size of the spare segment for which the oldest batch waits; 0 if it does not wait for one. */
static uint64_t needed_spare_bytes(const struct wal *wal) {
  const struct wal_batch *batch = wal_entries_oldest(&wal->entries);
  if (batch == NULL || wal->job_busy || !batch->closed) return 0;
  uint64_t bytes = wal_align(batch->bytes.len);
  CHECK(WAL_HEAD_BYTES + bytes <= WAL_SEGMENT_BYTES_MAX);
  return bytes > wal_segment_space(wal) ? WAL_HEAD_BYTES + bytes : 0;
}

void wal_keep_spares(struct wal *wal, bool retry) {
  if (wal->failed) return;
  struct wal_spare_job *job =
      wal_segments_next_job(&wal->segments, wal_covered(wal, &wal->durable), needed_spare_bytes(wal), retry);
  if (job != NULL) wal->owner.submit_spare(wal->owner.context, job);
}

void wal_make_space(struct wal *wal) {
  wal_keep_spares(wal, true);
}

bool wal_disk_full(const struct wal *wal) {
  return wal->segments.disk_full || wal_segments_starved(&wal->segments);
}

/* ---- batches ---- */

static void close_batch(struct wal *wal, struct wal_batch *batch) {
  if (batch->closed) return;
  batch->closed = true;
  batch->after = wal->now;
}

struct buffer *wal_records(struct wal *wal) {
  struct wal_batch *newest = wal_entries_newest(&wal->entries);
  if (newest != NULL && newest->bytes.len >= WAL_BATCH_BYTES_MAX) close_batch(wal, newest);
  if (newest == NULL || newest->closed) newest = wal_entries_begin(&wal->entries);
  return &newest->bytes;
}

/* Gives an idle log a batch that changes nothing, because only a batch starts a new segment, and writes LOG_END. */
static void repeat_hard_state(struct wal *wal) {
  wal_put_hard_state(wal_records(wal), &wal->now.hard_state);
  close_batch(wal, wal_entries_oldest(&wal->entries));
}

/* Ends the current segment early, if it must make room (wal_segments.h). Waits until the log is idle, because other
 * batches were accepted for the space in this segment. */
static void leave_segment_if_due(struct wal *wal) {
  if (!wal->segments.must_leave || wal_entries_oldest(&wal->entries) != NULL) return;
  wal->bytes = wal->offset;
  repeat_hard_state(wal);
}

static struct wal_head next_head(struct wal *wal) {
  uint64_t sequence = wal->sequence + 1;
  struct wal_head head = {.segment_id = wal_segment_id(prng_next(&wal->prng), sequence, wal->check),
                          .sequence = sequence,
                          .previous_check = wal->check,
                          .start = wal->submitted};
  uint8_t encoded[WAL_HEAD_BYTES];
  wal_head_encode(&head, encoded); /* sets head.check */
  return head;
}

static void enter_segment(struct wal *wal, const struct wal_head *head, uint64_t bytes) {
  wal->sequence = head->sequence;
  wal->segment_id = head->segment_id;
  wal->bytes = bytes;
  wal->offset = WAL_HEAD_BYTES;
  wal->check = head->check;
}

/* If the batch at wal->offset ends in a new page of the file, puts zeros for the rest of that page after the batch, and
 * returns their number. A new page is usually not in the kernel's cache. To change only a part of it, the kernel would
 * first read it from the disk. */
static size_t add_zeros(const struct wal *wal, struct buffer *batch) {
  uint64_t end = wal->offset + batch->len;
  uint64_t page_end = (end + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES;
  if (page_end - PAGE_BYTES < wal->offset || page_end > wal->bytes) return 0;
  size_t count = (size_t)(page_end - end);
  memset(buffer_reserve(batch, count), 0, count);
  return count;
}

/* Returns false if the batch must wait for a spare job. */
static bool prepare_job(struct wal *wal, struct wal_batch *batch) {
  uint64_t need = wal_align(batch->bytes.len);
  struct wal_job *job = &wal->job;
  struct wal_spare spare = {0};
  bool fits = need <= wal_segment_space(wal);
  if (!fits && wal->segments.release_bytes > 0) return false;
  if (!fits && !wal_segments_take(&wal->segments, WAL_HEAD_BYTES + need, &spare)) return false;
  *job = (struct wal_job){.disk = wal->disk,
                          .file = wal->file,
                          .unpadded_bytes = batch->bytes.len,
                          .previous_check = wal->check,
                          .clock_us = wal->options.clock_us};
  if (!fits) {
    job->starts_segment = true;
    job->spare = spare;
    job->head = next_head(wal);
    enter_segment(wal, &job->head, spare.bytes);
  }
  wal->check = wal_batch_close(&batch->bytes, wal->segment_id, wal->check);
  batch->sequence = wal->sequence;
  batch->offset = job->offset = wal->offset;
  job->zeros_bytes = add_zeros(wal, &batch->bytes);
  job->data = buffer_view(&batch->bytes);
  wal->offset += batch->bytes.len;
  job->end = (struct wal_end){wal->sequence, wal->segment_id, wal->offset};
  if (wal->options.records_end) job->end_writer = &wal->end_writer;
  if (wal->end_is_lost && wal->end_writer.file != NULL) {
    wal->disk->ops->close(wal->disk, wal->end_writer.file);
    wal->end_writer.file = NULL;
  }
  wal->end_is_lost = false;
  wal->submitted = batch->after;
  wal->job_busy = true;
  return true;
}

void wal_submit_oldest_batch(struct wal *wal) {
  struct wal_batch *batch = wal_entries_oldest(&wal->entries);
  if (wal->failed || wal->job_busy || batch == NULL || !(batch->closed || batch->sync.number > 0)) return;
  close_batch(wal, batch); /* even a batch that must wait is closed, so that it does not outgrow its spare */
  bool ready = prepare_job(wal, batch);
  if (ready) wal->owner.submit(wal->owner.context, &wal->job);
  if (!ready || wal->job.starts_segment) wal_keep_spares(wal, false);
}

void wal_job_run(struct wal_job *job) {
  struct disk *disk = job->disk;
  uint64_t start_us = job->clock_us != NULL ? job->clock_us() : 0;
  struct bytes data = bytes_make(job->data.data, job->data.len + job->zeros_bytes);
  if (job->starts_segment)
    job->status = wal_segment_start(disk, job->spare.number, &job->head, data, &job->file, &job->err);
  else
    job->status = disk->ops->write(disk, job->file, job->offset, data, &job->err);
  uint64_t written_us = job->clock_us != NULL ? job->clock_us() : 0;
  job->write_us = written_us - start_us;
  if (job->status == STATUS_OK && !job->starts_segment) {
    job->status = disk->ops->sync(disk, job->file, &job->err);
    job->sync_us = job->clock_us != NULL ? job->clock_us() - written_us : 0;
  }
  job->has_new_file = job->status == STATUS_OK && job->starts_segment;
  if (job->status == STATUS_OK && job->end_writer != NULL &&
      record_end(disk, job->end_writer, job->end, &job->err) != STATUS_OK)
    job->status = STATUS_IO;
}

static void measure(struct wal *wal, const struct wal_batch *batch) {
  const struct wal_job *job = &wal->job;
  struct wal_metrics *metrics = &wal->metrics;
  uint64_t duration_us = job->write_us + job->sync_us;
  metrics->batches++;
  metrics->bytes += job->data.len;
  metrics->segments += job->starts_segment;
  if (job->clock_us == NULL) return;
  histogram_add(&metrics->append, duration_us);
  if (!job->starts_segment) histogram_add(&metrics->sync, job->sync_us);
  if (duration_us < (uint64_t)WAL_SLOW_MS * US_PER_MS) return;
  uint64_t before = wal->durable.last_index, after = batch->after.last_index;
  LOG_WARN("wal", "slow_write", LOG_U64("ms", duration_us / US_PER_MS), LOG_U64("sync_ms", job->sync_us / US_PER_MS),
           LOG_U64("bytes", job->data.len), LOG_U64("entries", after > before ? after - before : 0),
           LOG_U64("starts_segment", job->starts_segment));
}

/* Undoes prepare_job after the disk had no space for the batch, or the spare was missing. The next attempt starts a new
 * segment, whose head refers to the last durable batch. So whatever the failed job has left on the disk does not belong
 * to the log. */
static void take_back_job(struct wal *wal) {
  const struct wal_job *job = &wal->job;
  bool no_space = job->status == STATUS_DISK_FULL;
  if (no_space && !wal_disk_full(wal)) LOG_WARN("wal", "disk_full", LOG_STR("why", job->err.text));
  if (!no_space) LOG_WARN("wal", "file_missing", LOG_STR("why", job->err.text));
  wal_entries_oldest(&wal->entries)->bytes.len = job->unpadded_bytes;
  if (job->starts_segment) wal->sequence--;
  wal->check = job->previous_check;
  wal->submitted = wal->durable;
  wal->bytes = wal->offset; /* nothing fits into the current segment any more */
  if (no_space) wal_segments_refused(&wal->segments, job->data.len, job->spare);
}

static void finish_job(struct wal *wal) {
  struct wal_job *job = &wal->job;
  CHECK(wal->job_busy);
  wal->job_busy = false;
  if (job->status == STATUS_DISK_FULL || (job->status == STATUS_NOT_FOUND && job->starts_segment)) {
    take_back_job(wal);
    return;
  }
  if (job->status != STATUS_OK) {
    fail(wal, &job->err);
    return;
  }
  if (job->starts_segment) {
    wal->disk->ops->close(wal->disk, wal->file);
    wal->file = job->file;
    job->has_new_file = false;
    wal_segments_add(&wal->segments, &job->head, wal->bytes);
  }
  wal_segments_note_batch(&wal->segments, job->offset, wal->check,
                          bytes_make(job->data.data + WAL_BATCH_HEAD_BYTES, job->data.len - WAL_BATCH_HEAD_BYTES));
  wal->recorded_end = wal->end_writer.written;
  struct wal_batch *batch = wal_entries_oldest(&wal->entries);
  measure(wal, batch);
  wal->progress++;
  wal->segments.blocks_batch = wal->segments.batch_refused = false;
  wal->durable = batch->after;
  if (batch->sync.number > 0) wal->completed = batch->sync;
  wal_entries_durable(&wal->entries, wal->options.cache_bytes_max);
}

void wal_job_done(struct wal *wal, struct wal_job *job) {
  CHECK(job == &wal->job);
  finish_job(wal);
  leave_segment_if_due(wal);
  wal_submit_oldest_batch(wal);
  wal_keep_spares(wal, false);
}

/* The spare must be ready before the current segment is full. It is urgent if entries wait, or if space is short. */
bool wal_spare_job_continues(struct wal *wal, const struct wal_spare_job *job, struct pace_progress *out) {
  if (job->status == STATUS_OK) wal->progress++;
  if (job->unfilled_bytes == 0) return false;
  wal_segments_hurry(&wal->segments, needed_spare_bytes(wal));
  bool is_urgent = needed_spare_bytes(wal) > 0 || wal->segments.announced_bytes > 0 || wal_disk_full(wal) ||
                   job->spare.bytes < job->usual_bytes;
  *out = (struct pace_progress){wal->now.last_index, job->spare.bytes - job->unfilled_bytes, job->spare.bytes,
                                wal->offset, is_urgent ? 0 : wal->bytes};
  return true;
}

void wal_spare_job_done(struct wal *wal, struct wal_spare_job *job) {
  CHECK(job == &wal->segments.job);
  bool was_full = wal_disk_full(wal);
  enum status status = wal_segments_job_done(&wal->segments);
  bool no_space = status == STATUS_DISK_FULL && wal_disk_full(wal);
  if (no_space && !was_full) LOG_WARN("wal", "disk_full", LOG_STR("why", job->err.text));
  if (!no_space && status != STATUS_OK) fail(wal, &job->err);
  leave_segment_if_due(wal);
  wal_submit_oldest_batch(wal);
  wal_keep_spares(wal, false);
}

bool wal_take_completed(struct wal *wal, uint64_t *number, uint64_t *last_index) {
  if (wal->failed || wal->completed.number == 0) return false;
  *number = wal->completed.number;
  *last_index = wal->completed.last_index;
  wal->completed.number = 0;
  return true;
}

/* ---- checks of the files ---- */

struct wal_check *wal_check_begin(struct wal *wal) {
  struct wal_check *check = &wal->file_check;
  wal_check_prepare(check, &wal->segments);
  check->end = wal->recorded_end;
  check->syncs_end = wal_end_is_before(wal->synced_end, wal->recorded_end);
  wal->synced_end = wal->recorded_end;
  return check;
}

void wal_check_done(struct wal *wal) {
  const struct wal_check *check = &wal->file_check;
  if (check->status != STATUS_OK) fail(wal, &check->err);
  if (wal->failed) return;
  if (check->damage != NULL) wal_segments_note_damage(&wal->segments, check->damaged_sequence, check->damage);
  /* On a full disk, a write of the log thread can fail after it has changed a part of the file. */
  if (check->end_is_lost && !wal->end_is_lost && wal->recorded_end.sequence != 0) {
    LOG_WARN("wal", "end_lost", LOG_STR("file", WAL_END_NAME), LOG_STR("effect", "this node writes the file again"));
    wal->end_is_lost = true;
  }
  bool end_is_due = wal->options.records_end && (wal->end_is_lost || wal->recorded_end.sequence == 0);
  bool needs_batch = end_is_due || wal->sequence <= wal->segments.damaged_sequence;
  if (needs_batch && !wal_disk_full(wal) && wal_entries_oldest(&wal->entries) == NULL) {
    repeat_hard_state(wal);
    wal_submit_oldest_batch(wal);
  }
}

/* ---- opening: recovery ----
 *
 * The end of the comment in wal_format.h explains these steps, and what happens if the node crashes between them. */

static void on_skipped(void *context, uint64_t file_bytes, const struct wal_head *head) {
  struct wal *wal = context;
  struct wal_segment *segment = wal_segments_add(&wal->segments, head, file_bytes);
  segment->end = file_bytes;
  segment->found = true;
  wal->unread_count++;
}

static void on_head(void *context, const struct wal_name *file, uint64_t file_bytes, const struct wal_head *head) {
  struct wal *wal = context;
  (void)file;
  if (wal->segments.count == wal->unread_count)
    wal_entries_reset(&wal->entries, head->start.last_index, head->start.last_term);
  struct wal_segment *segment = wal_segments_add(&wal->segments, head, file_bytes);
  segment->end = WAL_HEAD_BYTES;
  segment->found = true;
}

static void on_batch(void *context, uint64_t sequence, uint64_t offset, const struct wal_batch_head *batch) {
  struct wal_segments *segments = &((struct wal *)context)->segments;
  (void)sequence;
  segments->list[segments->count - 1].end = offset + wal_align(WAL_BATCH_HEAD_BYTES + batch->payload.len);
  wal_segments_note_batch(segments, offset, batch->check, batch->payload);
}

static void on_record(void *context, uint64_t sequence, uint64_t offset, const struct wal_record *record,
                      const struct wal_state *state) {
  struct wal *wal = context;
  wal_entries_replay(&wal->entries, sequence, offset, record);
  CHECK(wal->entries.last_index == state->last_index);
}

/* Starts a new segment. If the last batch that the scan found is not a seal, it is copied to the new segment as the
 * first batch. */
static enum status start_segment(struct wal *wal, const struct wal_scan *scan, struct error *err) {
  uint64_t last_sequence = wal->sequence;
  struct wal_head head = next_head(wal);
  struct buffer batch = {0};
  enter_segment(wal, &head, 0);
  if (scan->tail.len > 0) {
    wal_batch_open(&batch);
    buffer_append_bytes(&batch, buffer_view(&scan->tail));
    wal->check = wal_batch_close(&batch, head.segment_id, head.check);
    wal->offset += batch.len;
  }
  enum status status = wal_segments_start_first(&wal->segments, &head, buffer_view(&batch), &wal->file, err);
  buffer_deinit(&batch);
  if (status != STATUS_OK) return status;
  wal->bytes = wal->segments.list[wal->segments.count - 1].bytes;
  wal_entries_move(&wal->entries, last_sequence, scan->settled.offset, head.sequence, WAL_HEAD_BYTES);
  if (!wal->options.records_end) return STATUS_OK;
  status = record_end(wal->disk, &wal->end_writer, (struct wal_end){head.sequence, head.segment_id, wal->offset}, err);
  wal->recorded_end = wal->end_writer.written;
  return status;
}

static enum status recover(struct wal *wal, struct wal_scan *scan, struct error *err) {
  struct disk *disk = wal->disk;
  struct wal_visitor visitor = {.context = wal,
                                .skips_before = wal->options.skips_before,
                                .skipped = on_skipped,
                                .head = on_head,
                                .batch = on_batch,
                                .record = on_record};
  enum status status = wal_scan_run(disk, &visitor, scan, err);
  if (status == STATUS_CORRUPT && wal->unread_count > 0) {
    /* If the node crashed before it recorded its newest snapshot, the skipped entries only seem to be missing. */
    wal_scan_deinit(scan);
    visitor.skips_before = wal->segments.count = wal->unread_count = 0;
    status = wal_scan_run(disk, &visitor, scan, err);
  }
  if (status != STATUS_OK) return status;
  if (scan->verdict == WAL_TORN)
    LOG_WARN("wal", "torn_batch_cut", LOG_STR("file", scan->file.text), LOG_U64("offset", scan->offset),
             LOG_U64("bytes", scan->cut_bytes));
  if (scan->end_is_damaged)
    LOG_WARN("wal", "end_lost", LOG_STR("file", WAL_END_NAME), LOG_STR("effect", "this node writes the file again"));
  wal->now = wal->durable = scan->end.state;
  wal->submitted = scan->settled.state; /* the state at the start of the new segment */
  wal->check = scan->settled.check;
  if (scan->segments_count > 0) wal->sequence = scan->segments[scan->segments_count - 1];
  status = disk->ops->sync_directory(disk, WAL_DIRECTORY, err); /* must happen before any spare is written */
  if (status == STATUS_OK) status = wal_segments_keep_spares(&wal->segments, scan, wal->sequence, err);
  if (status == STATUS_OK) status = wal_segments_truncate(&wal->segments, err);
  if (status == STATUS_OK) status = start_segment(wal, scan, err);
  wal->submitted = scan->end.state;
  if (disk->ops->free_bytes(disk, &wal->segments.left_bytes, NULL) != STATUS_OK) wal->segments.left_bytes = UINT64_MAX;
  return status;
}

enum status wal_open(struct disk *disk, const struct wal_options *options, const struct wal_owner *owner,
                     struct wal **out, struct error *err) {
  if (options->segment_bytes < WAL_SEGMENT_BYTES_MIN || options->segment_bytes > WAL_SEGMENT_BYTES_MAX)
    return error_set(err, STATUS_INVALID, "segment_bytes: use %d to %d", WAL_SEGMENT_BYTES_MIN, WAL_SEGMENT_BYTES_MAX);
  enum status status = wal_make_directory(disk, err);
  if (status != STATUS_OK) return status;
  struct wal *wal = xcalloc(1, sizeof *wal);
  wal->disk = wal->segments.disk = disk;
  wal->options = *options;
  wal_store_init(wal);
  wal->segments.usual_bytes = options->segment_bytes;
  wal->segments.stride.clock_us = options->clock_us;
  wal->segments.ballast = disk->copies_on_write ? WAL_BALLAST_UNCHECKED : WAL_BALLAST_WHOLE;
  wal->segments.measured_free_bytes = UINT64_MAX;
  wal->owner = *owner;
  prng_init(&wal->prng, options->seed);
  wal_entries_init(&wal->entries);
  struct wal_scan scan;
  status = recover(wal, &scan, err);
  wal_scan_deinit(&scan);
  if (status == STATUS_OK)
    *out = wal;
  else
    wal_destroy(wal);
  return status;
}

static bool write_now(struct wal *wal, struct wal_batch *batch) {
  close_batch(wal, batch);
  if (!prepare_job(wal, batch)) return false;
  wal_job_run(&wal->job);
  finish_job(wal);
  return wal->job.status == STATUS_OK;
}

enum status wal_close(struct wal *wal, struct error *err) {
  CHECK(!wal->job_busy);
  struct wal_batch *batch;
  bool ok = !wal->failed;
  while (ok && (batch = wal_entries_oldest(&wal->entries)) != NULL)
    ok = write_now(wal, batch);
  if (ok) {
    wal_put_seal(wal_records(wal));
    ok = write_now(wal, wal_entries_oldest(&wal->entries));
  }
  enum status status = ok && wal->options.records_end ? wal_end_sync(wal->disk, err) : STATUS_OK;
  if (!ok && wal->failed) status = error_set(err, STATUS_IO, "%s", wal->failure.text);
  if (!ok && !wal->failed) status = error_set(err, STATUS_DISK_FULL, "the disk has no space for the last records");
  wal_destroy(wal);
  return status;
}

void wal_destroy(struct wal *wal) {
  if (wal->job.has_new_file) wal->disk->ops->close(wal->disk, wal->job.file);
  if (wal->end_writer.file != NULL) wal->disk->ops->close(wal->disk, wal->end_writer.file);
  buffer_deinit(&wal->file_check.segments);
  if (wal->file != NULL) wal->disk->ops->close(wal->disk, wal->file);
  wal_segments_deinit(&wal->segments);
  wal_entries_deinit(&wal->entries);
  wal_entries_deinit(&wal->tail_job.entries);
  free(wal);
}
