#include "raft/storage/wal.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/list.h"
#include "base/log.h"
#include "base/prng.h"
#include "raft/storage/wal_check.h"
#include "raft/storage/wal_entries.h"
#include "raft/storage/wal_scan.h"
#include "raft/storage/wal_segments.h"

enum {
  US_PER_MS = 1000,
  PAGE_BYTES = 4096,
  /* The space for entries in a starved log (wal_segments.h). It is enough for the first entry of a new leader, without
   * which the leader could not answer reads. */
  STARVED_SPACE_BYTES = 256
};

/* The file LOG_END. A running job uses this struct; otherwise the loop thread does. */
struct end_writer {
  struct disk_file *file; /* NULL: not open */
  struct wal_end written; /* sequence number 0: the last write has failed */
};

/* A job that writes one batch: either at `offset` of the current segment, or as the first batch of a new segment. */
struct wal_job {
  struct disk *disk;
  struct disk_file *file; /* file of the current segment; a job that starts a segment stores the new file here */
  uint64_t offset;
  struct bytes data;
  size_t zeros_bytes;      /* number of zeros that follow `data` in memory, and are written with it */
  size_t unpadded_bytes;   /* size of the batch before it got its padding */
  uint64_t previous_check; /* checksum of the last durable batch, or of the head if there is no batch */
  bool starts_segment;
  struct wal_head head;
  struct wal_spare spare;        /* the spare that becomes the new segment */
  struct end_writer *end_writer; /* NULL: the log does not record its end */
  struct wal_end end;            /* the end of the batch */
  uint64_t (*clock_us)(void);
  uint64_t write_us; /* duration of the write, including the time to start a segment */
  uint64_t sync_us;
  bool has_new_file; /* `file` is a new segment, which the log has not taken yet */
  enum status status;
  struct error err;
};

struct wal {
  struct raft_storage base; /* must be the first member */
  struct stable_store stable;
  struct log_store log_store;
  struct disk *disk;
  struct wal_options options;
  struct wal_owner owner;
  struct prng prng;

  struct wal_state now;       /* state of the log after all records */
  struct wal_state submitted; /* state after the newest batch that was submitted */
  struct wal_state durable;
  struct wal_entries entries;
  struct wal_segments segments;

  /* The current segment. The next batch is written at `offset`. */
  struct disk_file *file; /* the open segment file; still the previous one while a job starts a new segment */
  uint64_t sequence;
  uint64_t segment_id;
  uint64_t bytes;
  uint64_t offset;
  uint64_t check; /* checksum of the last batch, or of the head if there is no batch */

  struct end_writer end_writer;
  struct wal_end recorded_end; /* end_writer.written after the last job */
  struct wal_end synced_end;   /* `recorded_end` when the last check began */
  bool end_is_lost;            /* the next job must open LOG_END again */
  struct wal_check file_check;

  struct wal_job job;
  bool job_busy;
  struct wal_sync completed; /* newest complete sync, until wal_take_completed returns it */
  uint64_t progress;         /* the number of successful jobs, and runs of spare jobs */
  struct wal_metrics metrics;
  bool failed;
  struct error failure;
};

static struct wal *wal_of(struct raft_storage *base) {
  return (struct wal *)(void *)base;
}

static struct wal *of_stable(struct stable_store *store) {
  return CONTAINER_OF(store, struct wal, stable);
}

static struct wal *of_log(struct log_store *store) {
  return CONTAINER_OF(store, struct wal, log_store);
}

static void fail(struct wal *wal, const struct error *err) {
  if (wal->failed) return;
  wal->failed = true;
  wal->failure = *err;
  LOG_ERROR("wal", "failed", LOG_STR("why", wal->failure.text));
}

/* A full disk can refuse the write. That is no failure, because the log does not depend on the file. */
static enum status record_end(struct disk *disk, struct end_writer *writer, struct wal_end end, struct error *err) {
  enum status status = wal_end_write(disk, &writer->file, end, err);
  writer->written = status == STATUS_OK ? end : (struct wal_end){0};
  return status == STATUS_DISK_FULL ? STATUS_OK : status;
}

/* Returns how many more bytes the current segment takes. */
static uint64_t segment_space(const struct wal *wal) {
  return wal->sequence > wal->segments.damaged_sequence ? wal->bytes - wal->offset : 0;
}

/* ---- spares ---- */

/* Returns the index of the last entry that is both removed from the log and covered by a snapshot. */
static uint64_t covered(const struct wal *wal, const struct wal_state *state) {
  return wal->entries.base_index < state->snapshot_index ? wal->entries.base_index : state->snapshot_index;
}

/* Returns the size of the spare segment for which the oldest batch waits; 0 if it does not wait for one. */
static uint64_t needed_spare_bytes(const struct wal *wal) {
  const struct wal_batch *batch = wal_entries_oldest(&wal->entries);
  if (batch == NULL || wal->job_busy || !batch->closed) return 0;
  uint64_t bytes = wal_align(batch->bytes.len);
  CHECK(WAL_HEAD_BYTES + bytes <= WAL_SEGMENT_BYTES_MAX);
  return bytes > segment_space(wal) ? WAL_HEAD_BYTES + bytes : 0;
}

static void keep_spares(struct wal *wal, bool retry) {
  if (wal->failed) return;
  struct wal_spare_job *job =
      wal_segments_next_job(&wal->segments, covered(wal, &wal->durable), needed_spare_bytes(wal), retry);
  if (job != NULL) wal->owner.submit_spare(wal->owner.context, job);
}

void wal_make_space(struct wal *wal) {
  keep_spares(wal, true);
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

/* Returns the batch to which the next record is added. */
static struct buffer *records(struct wal *wal) {
  struct wal_batch *newest = wal_entries_newest(&wal->entries);
  if (newest != NULL && newest->bytes.len >= WAL_BATCH_BYTES_MAX) close_batch(wal, newest);
  if (newest == NULL || newest->closed) newest = wal_entries_begin(&wal->entries);
  return &newest->bytes;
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
  bool fits = need <= segment_space(wal);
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

/* Submits the oldest batch to the log thread if the batch is full or a sync waits for it. */
static void submit_oldest_batch(struct wal *wal) {
  struct wal_batch *batch = wal_entries_oldest(&wal->entries);
  if (wal->failed || wal->job_busy || batch == NULL || !(batch->closed || batch->sync.number > 0)) return;
  close_batch(wal, batch); /* even a batch that must wait is closed, so that it does not outgrow its spare */
  bool ready = prepare_job(wal, batch);
  if (ready) wal->owner.submit(wal->owner.context, &wal->job);
  if (!ready || wal->job.starts_segment) keep_spares(wal, false);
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
  wal->segments.batch_refused = false;
  wal->durable = batch->after;
  if (batch->sync.number > 0) wal->completed = batch->sync;
  wal_entries_durable(&wal->entries, wal->options.cache_bytes_max);
}

void wal_job_done(struct wal *wal, struct wal_job *job) {
  CHECK(job == &wal->job);
  finish_job(wal);
  submit_oldest_batch(wal);
  keep_spares(wal, false);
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
  submit_oldest_batch(wal);
  keep_spares(wal, false);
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
  /* Only a batch starts a new segment, and writes LOG_END. So an idle log repeats its hard state. */
  bool end_is_due = wal->options.records_end && (wal->end_is_lost || wal->recorded_end.sequence == 0);
  bool needs_batch = end_is_due || wal->sequence <= wal->segments.damaged_sequence;
  if (needs_batch && !wal_disk_full(wal) && wal_entries_oldest(&wal->entries) == NULL) {
    wal_put_hard_state(records(wal), &wal->now.hard_state);
    close_batch(wal, wal_entries_oldest(&wal->entries));
    submit_oldest_batch(wal);
  }
}

/* ---- the stable store ---- */

static void stable_load(struct stable_store *store, struct raft_hard_state *out) {
  *out = of_stable(store)->now.hard_state;
}

static enum status stable_save(struct stable_store *store, const struct raft_hard_state *state) {
  struct wal *wal = of_stable(store);
  if (wal->failed) return STATUS_IO;
  if (state->term < wal->now.hard_state.term || state->term > RAFT_TERM_MAX) return STATUS_INVALID;
  wal_put_hard_state(records(wal), state);
  wal->now.hard_state = *state;
  return STATUS_OK;
}

static const struct stable_store_ops stable_ops = {stable_load, stable_save};

/* ---- the log store ---- */

static uint64_t log_first_index(struct log_store *store) {
  return of_log(store)->entries.base_index + 1;
}

static uint64_t log_last_index(struct log_store *store) {
  return of_log(store)->now.last_index;
}

static enum status log_term_at(struct log_store *store, uint64_t index, uint64_t *term) {
  return wal_entries_term(&of_log(store)->entries, index, term) ? STATUS_OK : STATUS_NOT_FOUND;
}

static uint64_t log_last_members(struct log_store *store, uint64_t lo, uint64_t hi) {
  return wal_entries_last_members(&of_log(store)->entries, lo, hi);
}

static uint64_t log_batch_end(struct log_store *store, uint64_t lo, uint64_t last, uint64_t bytes_max) {
  return wal_entries_batch_end(&of_log(store)->entries, lo, last, bytes_max);
}

static uint64_t log_bytes(struct log_store *store, uint64_t lo, uint64_t hi) {
  return wal_entries_bytes(&of_log(store)->entries, lo, hi);
}

struct reading {
  struct wal *wal;
  uint64_t sequence; /* the segment of the last read */
  struct error err;
};

static enum status read_stored(void *context, uint32_t segment, uint64_t offset, size_t len, uint8_t *out) {
  struct reading *reading = context;
  reading->sequence = wal_segments_sequence(&reading->wal->segments, segment);
  return wal_segments_read(&reading->wal->segments, reading->sequence, offset, len, out, &reading->err);
}

static enum status log_read_range(struct log_store *store, uint64_t lo, uint64_t hi, log_visit *visit, void *context) {
  struct wal *wal = of_log(store);
  if (lo <= wal->entries.base_index || hi > wal->now.last_index) return STATUS_NOT_FOUND;
  if (wal->failed && lo < wal->entries.cached_from) return STATUS_IO;
  struct reading reading = {.wal = wal};
  enum status status = wal_entries_visit(&wal->entries, lo, hi, read_stored, &reading, visit, context);
  if (status == STATUS_CORRUPT)
    error_set(&reading.err, status, "one of the entries %" PRIu64 " to %" PRIu64 " is damaged on the disk", lo, hi);
  if (status != STATUS_OK) wal_segments_note_damage(&wal->segments, reading.sequence, reading.err.text);
  return status;
}

static enum status check_entries(const struct wal *wal, const struct log_entry *entries, size_t count) {
  uint64_t term = wal->now.last_term;
  for (size_t i = 0; i < count; i++) {
    if (entries[i].index != wal->now.last_index + 1 + i || entries[i].term < term) return STATUS_INVALID;
    if (entries[i].command.len > WAL_COMMAND_BYTES_MAX) return STATUS_TOO_LARGE;
    term = entries[i].term;
  }
  return term <= RAFT_TERM_MAX ? STATUS_OK : STATUS_INVALID;
}

/* Returns how many of the entries go into the next record: as many as fit into WAL_BATCH_BYTES_MAX, but at least
 * one. */
static size_t entries_in_next_record(const struct log_entry *entries, size_t count) {
  size_t bytes = 0, taken = 0;
  while (taken < count && taken < UINT32_MAX) {
    bytes += LOG_ENTRY_HEAD_BYTES + entries[taken].command.len;
    if (taken > 0 && bytes > WAL_BATCH_BYTES_MAX) break;
    taken++;
  }
  return taken;
}

static enum status log_append(struct log_store *store, const struct log_entry *entries, size_t count) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  enum status status = check_entries(wal, entries, count);
  if (status != STATUS_OK) return status;
  while (count > 0) {
    size_t taken = entries_in_next_record(entries, count);
    struct buffer *batch = records(wal);
    wal_put_entries_head(batch, wal->now.last_index + 1, wal->now.last_term, (uint32_t)taken);
    for (size_t i = 0; i < taken; i++) {
      size_t offset = batch->len;
      log_entry_encode(batch, entries[i].term, entries[i].command);
      wal_entries_append(&wal->entries, 0, offset, bytes_make(batch->data + offset, batch->len - offset));
    }
    wal->now.last_index = entries[taken - 1].index;
    wal->now.last_term = entries[taken - 1].term;
    entries += taken;
    count -= taken;
  }
  return STATUS_OK;
}

static enum status log_delete_from(struct log_store *store, uint64_t index) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  if (index > wal->now.last_index) return STATUS_OK;
  if (index <= wal->entries.base_index || index <= wal->now.snapshot_index) return STATUS_INVALID;
  uint64_t term = 0;
  if (index > 1) CHECK(wal_entries_term(&wal->entries, index - 1, &term));
  wal_put_entries_head(records(wal), index, term, 0);
  wal_entries_cut(&wal->entries, index, term);
  wal->now.last_index = index - 1;
  wal->now.last_term = term;
  return STATUS_OK;
}

static enum status log_truncate_prefix(struct log_store *store, uint64_t index) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  if (index > wal->now.last_index) return STATUS_NOT_FOUND;
  wal_entries_drop(&wal->entries, index);
  keep_spares(wal, false);
  return STATUS_OK;
}

static enum status log_reset(struct log_store *store, uint64_t index, uint64_t term) {
  struct wal *wal = of_log(store);
  if (wal->failed) return STATUS_IO;
  if (index <= wal->now.snapshot_index || index == UINT64_MAX || term > RAFT_TERM_MAX) return STATUS_INVALID;
  wal_put_mark(records(wal), WAL_RESET, index, term);
  wal_entries_reset(&wal->entries, index, term);
  wal->now.last_index = wal->now.snapshot_index = index;
  wal->now.last_term = wal->now.snapshot_term = term;
  return STATUS_OK;
}

static const struct log_store_ops log_ops = {log_first_index, log_last_index,      log_term_at,   log_append,
                                             log_read_range,  log_last_members,    log_batch_end, log_bytes,
                                             log_delete_from, log_truncate_prefix, log_reset};

/* ---- syncs, snapshots and space ---- */

static enum status storage_sync(struct raft_storage *base, uint64_t number) {
  struct wal *wal = wal_of(base);
  if (wal->failed) return STATUS_IO;
  struct wal_batch *newest = wal_entries_newest(&wal->entries);
  struct wal_sync *sync = newest != NULL ? &newest->sync : &wal->completed;
  *sync = (struct wal_sync){number, wal->now.last_index};
  submit_oldest_batch(wal);
  return STATUS_OK;
}

static enum status storage_record_snapshot(struct raft_storage *base, struct snapshot_mark mark) {
  struct wal *wal = wal_of(base);
  uint64_t term;
  if (wal->failed) return STATUS_IO;
  if (mark.index <= wal->now.snapshot_index || mark.index > wal->now.last_index) return STATUS_INVALID;
  if (wal_entries_term(&wal->entries, mark.index, &term) && term != mark.term) return STATUS_INVALID;
  wal_put_mark(records(wal), WAL_SNAPSHOT, mark.index, mark.term);
  wal->now.snapshot_index = mark.index;
  wal->now.snapshot_term = mark.term;
  return STATUS_OK;
}

static struct snapshot_mark storage_snapshot(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  return (struct snapshot_mark){wal->now.snapshot_index, wal->now.snapshot_term};
}

/* Returns how much space a segment needs in addition to `bytes` of entries. This is the sum of:
 * - a reserve for hard states and no-ops
 * - the heads of two batches and of their records
 * - 1 byte per 32 KiB for the heads of further batches */
static uint64_t overhead(const struct wal *wal, uint64_t bytes) {
  uint64_t reserve = wal_segments_least(&wal->segments) / 4;
  if (reserve > WAL_RESERVE_BYTES) reserve = WAL_RESERVE_BYTES;
  return reserve + UINT64_C(2) * (WAL_BATCH_HEAD_BYTES + WAL_ENTRIES_HEAD_BYTES + WAL_ALIGN) + bytes / 32768;
}

static uint64_t largest_space(const struct wal *wal) {
  uint64_t largest = segment_space(wal);
  for (size_t i = 0; i < wal->segments.spares_count; i++) {
    uint64_t bytes = wal->segments.spares[i].bytes - WAL_HEAD_BYTES;
    if (bytes > largest) largest = bytes;
  }
  return largest;
}

static uint64_t storage_space(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  if (wal->failed) return 0;
  if (wal_segments_starved(&wal->segments)) return wal->segments.batch_refused ? 0 : STARVED_SPACE_BYTES;
  uint64_t largest = largest_space(wal), waiting = wal_entries_waiting_bytes(&wal->entries);
  if (wal->job_busy) waiting -= wal->job.data.len;
  uint64_t taken = waiting + overhead(wal, largest); /* the waiting batches can all go into the same segment */
  return largest > taken ? largest - taken : 0;
}

static bool storage_want_space(struct raft_storage *base, uint64_t bytes) {
  struct wal *wal = wal_of(base);
  uint64_t need = bytes + overhead(wal, 2 * bytes);
  if (largest_space(wal) < need) { /* if false, there is enough space once the waiting batches are written */
    wal->segments.announced_bytes = wal_align(WAL_HEAD_BYTES + need);
    keep_spares(wal, false);
  }
  return !wal_disk_full(wal) && wal_entries_waiting_bytes(&wal->entries) + need < wal->segments.left_bytes / 4;
}

static bool storage_full(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  return wal_disk_full(wal) && !wal_segments_gives_back(&wal->segments, covered(wal, &wal->now));
}

static void storage_reserve(struct raft_storage *base, uint64_t bytes) {
  struct wal_segments *segments = &wal_of(base)->segments;
  segments->reserve_bytes =
      segments->budget.snapshot_bytes_max == STORE_DISK_OVERFULL ? bytes / WAL_OVERFULL_SHARE : bytes;
}

uint64_t wal_plan_space(struct wal *wal, struct disk_usage usage, uint64_t snapshot_bytes) {
  struct wal_segments *segments = &wal->segments;
  const struct disk_demand demand = {wal_segments_least(segments), segments->usual_bytes,
                                     wal_segments_bytes_until(segments, 0, wal->now.snapshot_index),
                                     wal->now.snapshot_index, snapshot_bytes};
  disk_budget_update(&segments->budget, usage, &demand);
  if (segments->reserve_bytes == 0) storage_reserve(&wal->base, snapshot_bytes); /* for the first spare after a start */
  return segments->budget.snapshot_bytes_max;
}

/* Returns true if the log has no space although the data is within its limit. Then any snapshot that frees a segment is
 * worth its cost. */
static bool is_blocked(const struct wal_segments *segments) {
  return segments->disk_full && segments->budget.snapshot_bytes_max > STORE_DISK_EXHAUSTED;
}

/* Returns the space for more spares, less what the next snapshot can grow until the log looks at the disk again. */
static uint64_t surely_left(const struct wal_segments *segments) {
  uint64_t limit = segments->budget.snapshot_bytes_max,
           growth = WAL_GROWTH_SEGMENTS * segments->budget.segment_bytes_max;
  if (is_blocked(segments)) return 0;
  if (limit <= segments->reserve_bytes) return segments->left_bytes;
  if (growth > limit - segments->reserve_bytes) growth = limit - segments->reserve_bytes;
  return segments->left_bytes > growth ? segments->left_bytes - growth : 0;
}

static bool storage_is_short(struct raft_storage *base, uint64_t index) {
  const struct wal *wal = wal_of(base);
  /* A snapshot that began before the covered segments are removed could fail for lack of their space. */
  if (index > wal->now.snapshot_index && wal_segments_gives_back(&wal->segments, covered(wal, &wal->now))) return false;
  uint64_t bytes = wal_segments_bytes_until(&wal->segments, covered(wal, &wal->now), index);
  return bytes / 2 > surely_left(&wal->segments) &&
         (bytes >= wal->segments.reserve_bytes / WAL_WORTH_SHARE || is_blocked(&wal->segments));
}

static uint64_t storage_progress(struct raft_storage *base) {
  return wal_of(base)->progress;
}

static uint64_t storage_damaged_until(struct raft_storage *base) {
  const struct wal *wal = wal_of(base);
  const struct wal_segments *segments = &wal->segments;
  if (segments->damaged_sequence < segments->list[0].sequence) return 0;
  size_t next = (size_t)(segments->damaged_sequence - segments->list[0].sequence) + 1;
  return next < segments->count ? segments->list[next].start_last_index : wal->now.last_index;
}

static bool storage_failed(struct raft_storage *base) {
  return wal_of(base)->failed;
}

static const struct raft_storage_ops storage_ops = {
    storage_sync,    storage_record_snapshot, storage_snapshot, storage_space,         storage_want_space, storage_full,
    storage_reserve, storage_is_short,        storage_progress, storage_damaged_until, storage_failed};

struct raft_storage *wal_base(struct wal *wal) {
  return &wal->base;
}

const struct wal_metrics *wal_metrics(const struct wal *wal) {
  return &wal->metrics;
}

const char *wal_failure(const struct wal *wal) {
  return wal->failed ? wal->failure.text : NULL;
}

/* ---- opening: recovery ----
 *
 * The end of the comment in wal_format.h explains these steps, and what happens if the node crashes between them. */

static void on_head(void *context, const struct wal_name *file, uint64_t file_bytes, const struct wal_head *head) {
  struct wal *wal = context;
  (void)file;
  if (wal->segments.count == 0) wal_entries_reset(&wal->entries, head->start.last_index, head->start.last_term);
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
  if (record->type == WAL_RESET) wal_entries_reset(&wal->entries, record->index, record->term);
  if (record->type == WAL_ENTRIES) {
    wal_entries_cut(&wal->entries, record->index, record->term);
    struct log_entry entry;
    offset += WAL_ENTRIES_HEAD_BYTES;
    for (struct bytes rest = record->entries, at = rest; log_entry_next(&rest, &entry); at = rest) {
      size_t bytes = at.len - rest.len;
      wal_entries_append(&wal->entries, sequence, offset, bytes_make(at.data, bytes));
      offset += bytes;
    }
  }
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
  const struct wal_visitor visitor = {.context = wal, .head = on_head, .batch = on_batch, .record = on_record};
  enum status status = wal_scan_run(disk, &visitor, scan, err);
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
  wal->base = (struct raft_storage){&storage_ops, &wal->stable, &wal->log_store, options->snapshots};
  wal->stable.ops = &stable_ops;
  wal->log_store.ops = &log_ops;
  wal->disk = wal->segments.disk = disk;
  wal->options = *options;
  wal->segments.usual_bytes = options->segment_bytes;
  wal->segments.stride.clock_us = options->clock_us;
  wal->segments.ballast = disk->copies_on_write ? WAL_BALLAST_UNCHECKED : WAL_BALLAST_WHOLE;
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
    wal_put_seal(records(wal));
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
  free(wal);
}
