#include "raft/storage/wal_segments.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/log.h"
#include "base/thresholds.h"
#include "raft/storage/ballast.h"

enum {
  RUN_US = 100000,    /* a run of a job begins no further piece after this time */
  AWAITED_US = 200000 /* how long writes wait for a spare of the usual size */
};

/* The smallest piece (base/pace.h) in which a spare is filled. */
#define FILL_BYTES threshold(THRESHOLD_SPARE_PIECE_BYTES)

enum status wal_make_directory(struct disk *disk, struct error *err) {
  enum status status = disk->ops->make_directory(disk, WAL_DIRECTORY, err);
  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, ".", err);
  return status;
}

void wal_segments_deinit(struct wal_segments *segments) {
  for (size_t i = 0; i < segments->readers_count; i++)
    segments->disk->ops->close(segments->disk, segments->readers[i].file);
  free(segments->list);
}

uint64_t wal_segments_least(const struct wal_segments *segments) {
  uint64_t bytes = segments->usual_bytes / WAL_LEAST_SHARE / WAL_ALIGN * WAL_ALIGN;
  return bytes > WAL_SEGMENT_BYTES_MIN ? bytes : WAL_SEGMENT_BYTES_MIN;
}

struct wal_segment *wal_segments_add(struct wal_segments *segments, const struct wal_head *head, uint64_t bytes) {
  const struct wal_landmark landmark = {WAL_HEAD_CHECK_AT, head->check, 0};
  segments->list = xrealloc(segments->list, (segments->count + 1) * sizeof segments->list[0]);
  segments->list[segments->count] =
      (struct wal_segment){head->sequence, bytes, head->start.last_index, .newest = landmark, .checked = landmark};
  segments->must_leave = false;
  return &segments->list[segments->count++];
}

void wal_segments_note_batch(struct wal_segments *segments, uint64_t offset, uint64_t check, struct bytes payload) {
  /* Recovery notes a batch before it parses the records. It then refuses a payload of zeros, which has no record type. */
  while (payload.len > 1 && payload.data[payload.len - 1] == 0)
    payload.len--;
  segments->list[segments->count - 1].newest =
      (struct wal_landmark){offset, check, offset + WAL_BATCH_HEAD_BYTES + payload.len - 1};
}

void wal_segments_note_damage(struct wal_segments *segments, uint64_t sequence, const char *why) {
  if (sequence <= segments->damaged_sequence || sequence < segments->list[0].sequence) return;
  segments->damaged_sequence = sequence;
  LOG_WARN("wal", "segment_damaged", LOG_STR("file", wal_name_of(WAL_FILE_SEGMENT, sequence).text), LOG_STR("why", why),
           LOG_STR("effect", "this node replaces the segment with a snapshot"));
}

uint64_t wal_segments_sequence(const struct wal_segments *segments, uint32_t low) {
  uint32_t at = low - (uint32_t)segments->list[0].sequence;
  CHECK(at < segments->count);
  return segments->list[at].sequence;
}

/* Moves the file of the segment to the front of `readers`. Opens the file if necessary. If `readers` is full, this
 * closes the least recently used file. */
static enum status front_reader(struct wal_segments *segments, uint64_t sequence, struct error *err) {
  size_t position = 0;
  while (position < segments->readers_count && segments->readers[position].sequence != sequence)
    position++;
  struct disk_file *file;
  if (position < segments->readers_count) {
    file = segments->readers[position].file;
  } else {
    struct disk *disk = segments->disk;
    enum status status =
        disk->ops->open(disk, wal_name_of(WAL_FILE_SEGMENT, sequence).text, DISK_OPEN_READ, &file, err);
    if (status != STATUS_OK) return status;
    if (position == WAL_READERS_MAX)
      disk->ops->close(disk, segments->readers[--position].file);
    else
      segments->readers_count++;
  }
  memmove(segments->readers + 1, segments->readers, position * sizeof segments->readers[0]);
  segments->readers[0].sequence = sequence;
  segments->readers[0].file = file;
  return STATUS_OK;
}

enum status wal_segments_read(struct wal_segments *segments, uint64_t sequence, uint64_t offset, size_t len,
                              uint8_t *out, struct error *err) {
  struct disk *disk = segments->disk;
  size_t got = 0;
  enum status status = front_reader(segments, sequence, err);
  if (status == STATUS_OK) status = disk->ops->read(disk, segments->readers[0].file, offset, out, len, &got, err);
  if (status != STATUS_OK) return status == STATUS_NOT_FOUND ? STATUS_CORRUPT : STATUS_IO;
  return got == len ? STATUS_OK : STATUS_CORRUPT;
}

/* Returns true if the segment at `position` is not the last one, and a snapshot at `index` covers all its entries. */
static bool is_covered(const struct wal_segments *segments, size_t position, uint64_t index) {
  return position + 1 < segments->count && segments->list[position + 1].start_last_index <= index;
}

uint64_t wal_segments_bytes_until(const struct wal_segments *segments, uint64_t covered, uint64_t index) {
  uint64_t bytes = 0;
  for (size_t i = 0; is_covered(segments, i, index); i++)
    bytes += is_covered(segments, i, covered) ? 0 : segments->list[i].bytes;
  return bytes;
}

bool wal_segments_gives_back(const struct wal_segments *segments, uint64_t covered) {
  if (segments->unretired.sequence != 0) return false;
  return (segments->job_busy && segments->job.task == WAL_RETIRE_SEGMENT) || is_covered(segments, 0, covered);
}

/* ---- refused batches ---- */

void wal_segments_refused(struct wal_segments *segments, uint64_t bytes, struct wal_spare spare) {
  CHECK(segments->discarded.bytes == 0);
  if (spare.bytes == 0) segments->list[segments->count - 1].refused = true;
  segments->batch_refused = true;
  segments->release_bytes = bytes;
  segments->discarded = spare;
}

bool wal_segments_starved(const struct wal_segments *segments) {
  return segments->batch_refused || segments->ballast == WAL_BALLAST_SHORT;
}

/* Removes a file that an earlier, failed attempt may have removed or renamed. */
static enum status remove_if_there(struct disk *disk, struct wal_name name, struct error *err) {
  struct error why;
  enum status status = disk->ops->remove(disk, name.text, &why);
  return status == STATUS_OK || status == STATUS_NOT_FOUND ? STATUS_OK : error_set(err, status, "%s", why.text);
}

/* Removes a spare that has refused a batch, under either name that wal_segment_start can leave. */
static enum status discard_spare(struct disk *disk, uint64_t number, struct error *err) {
  enum status status = remove_if_there(disk, wal_name_of(WAL_FILE_SPARE, number), err);
  return status == STATUS_OK ? remove_if_there(disk, wal_name_of(WAL_FILE_FILLING, number), err) : status;
}

/* Releases a part of the ballast, and removes the spare that has refused a batch. */
static enum status run_release(struct wal_spare_job *job) {
  enum status status = ballast_release(job->disk, job->segment_bytes, job->release_bytes, &job->err);
  job->released = status == STATUS_OK;
  if (status != STATUS_OK && status != STATUS_DISK_FULL) return status;
  if (job->discarded.bytes == 0) return STATUS_OK;
  return discard_spare(job->disk, job->discarded.number, &job->err);
}

/* ---- making spares ---- */

/* Fills the next pieces of job->spare. Ends early on a slow disk or a busy machine, so that the loop sees the progress. */
static enum status fill(struct wal_spare_job *job, struct disk_file *file, uint32_t pieces) {
  struct disk *disk = job->disk;
  struct error *err = &job->err;
  const uint64_t least = FILL_BYTES;
  uint8_t *zeros = xcalloc(1, (size_t)least);
  enum status status = STATUS_OK;
  const uint64_t start_us = stride_now_us(&job->stride);
  job->run_us = 0;
  for (; pieces > 0 && job->unfilled_bytes > 0 && job->run_us < RUN_US && status == STATUS_OK; pieces--) {
    const uint64_t piece = stride_bytes(&job->stride, least);
    for (uint64_t done = 0; done < piece && job->unfilled_bytes > 0 && status == STATUS_OK; done += least) {
      size_t len = (size_t)(job->unfilled_bytes < least ? job->unfilled_bytes : least);
      status = disk->ops->write(disk, file, job->spare.bytes - job->unfilled_bytes, bytes_make(zeros, len), err);
      job->unfilled_bytes -= len;
    }
    stride_begin(&job->stride);
    if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);
    stride_end(&job->stride);
    job->run_us = stride_now_us(&job->stride) - start_us;
  }
  free(zeros);
  return status;
}

/* Fills a part of a spare with zeros. The first part creates the file, and the last part gives it its final name. */
static enum status make_spare(struct wal_spare_job *job, uint32_t pieces) {
  struct disk *disk = job->disk;
  struct wal_name filling = wal_name_of(WAL_FILE_FILLING, job->spare.number);
  enum disk_open how = job->unfilled_bytes == job->spare.bytes ? DISK_CREATE_IN_PLACE : DISK_OPEN_WRITE;
  struct disk_file *file;
  enum status status = disk->ops->open(disk, filling.text, how, &file, &job->err);
  if (status != STATUS_OK) return status;
  status = fill(job, file, pieces);
  disk->ops->close(disk, file);
  if (status == STATUS_OK && job->unfilled_bytes == 0)
    status = disk->ops->rename(disk, filling.text, wal_name_of(WAL_FILE_SPARE, job->spare.number).text, &job->err);
  /* Removing the unfinished file frees its space at once. If this fails, recovery removes the file. */
  if (status != STATUS_OK) (void)disk->ops->remove(disk, filling.text, NULL);
  return status;
}

/* Returns the size of a new spare, or 0 if there is no space. The size is at most a quarter of the free space `left`,
 * unless a quarter is too small for a segment. */
static uint64_t spare_size(uint64_t usual, uint64_t least, uint64_t left) {
  uint64_t bytes = usual;
  while (bytes > left / 4 && bytes / 2 >= least)
    bytes = bytes / 2 / WAL_ALIGN * WAL_ALIGN;
  if (bytes > left) bytes = least;
  return bytes <= left ? bytes : 0;
}

static uint64_t without_reserve(const struct wal_spare_job *job, uint64_t free_bytes) {
  return free_bytes > job->reserve_bytes ? free_bytes - job->reserve_bytes : 0;
}

/* Returns the size of a spare for a starved log. The free space is not checked, because a file system can take long to
 * report that the ballast was released. */
static uint64_t starved_size(uint64_t need) {
  return need + WAL_SEGMENT_BYTES_MIN;
}

static uint64_t size_beside_reserve(const struct wal_spare_job *job, uint64_t free_bytes) {
  return spare_size(job->usual_bytes, job->least_bytes, without_reserve(job, free_bytes));
}

/* Returns what the log must give up before the new spare fits. It gives up nothing in vain, because its files may be
 * the only space for votes and deletions. */
static enum wal_obstacle find_obstacle(const struct wal_spare_job *job, uint64_t free_bytes) {
  if (size_beside_reserve(job, free_bytes) > 0) return WAL_OBSTACLE_NONE;
  const uint64_t regained = free_bytes + job->spares_bytes + job->excess_bytes;
  const bool frees_batch = job->waiting_bytes > free_bytes && job->waiting_bytes <= regained;
  if (!frees_batch && size_beside_reserve(job, regained) == 0) return WAL_OBSTACLE_NONE;
  return job->spares_bytes > 0 ? WAL_OBSTACLE_SPARES : WAL_OBSTACLE_SEGMENT;
}

/* Chooses the size of a new spare; 0 if other spares must go first. A job is retried while the disk is full, so it
 * checks the free space first. */
static enum status plan_spare(struct wal_spare_job *job, uint64_t *free_bytes) {
  if (job->replaced.bytes > 0) {
    enum status status = remove_if_there(job->disk, wal_name_of(WAL_FILE_SPARE, job->replaced.number), &job->err);
    if (status != STATUS_OK) return status;
    *free_bytes += job->replaced.bytes;
    job->replaced.bytes = 0;
  }
  job->obstacle = find_obstacle(job, *free_bytes);
  if (job->obstacle == WAL_OBSTACLE_SPARES) return STATUS_OK;
  uint64_t bytes = size_beside_reserve(job, *free_bytes);
  if (job->obstacle == WAL_OBSTACLE_SEGMENT) bytes = WAL_SEGMENT_BYTES_MIN;
  if (bytes == 0 && job->waiting_bytes <= *free_bytes) bytes = job->waiting_bytes;
  if (job->starved) bytes = starved_size(job->waiting_bytes);
  if (bytes == 0)
    return error_set(&job->err, STATUS_DISK_FULL,
                     "no space for a segment of %" PRIu64 " bytes: %" PRIu64 " are free, but %" PRIu64
                     " must stay free for a snapshot",
                     job->least_bytes, *free_bytes, job->reserve_bytes);
  job->spare.bytes = job->unfilled_bytes = bytes;
  return STATUS_OK;
}

static enum status run_make(struct wal_spare_job *job, uint32_t pieces, uint64_t *free_bytes) {
  enum status status = job->unfilled_bytes == 0 ? plan_spare(job, free_bytes) : STATUS_OK;
  if (status != STATUS_OK || job->unfilled_bytes == 0) return status;
  uint64_t before = job->unfilled_bytes;
  status = make_spare(job, pieces);
  uint64_t bytes = before - job->unfilled_bytes;
  if (status != STATUS_OK) job->unfilled_bytes = 0;
  if (status == STATUS_OK) *free_bytes -= bytes < *free_bytes ? bytes : *free_bytes;
  return status;
}

/* Removes the segment job->retired. If job->reuse is set and the segment is about as large as a new spare, the segment
 * becomes a spare instead. */
static enum status run_retire(struct wal_spare_job *job, uint64_t *free_bytes) {
  struct disk *disk = job->disk;
  uint64_t bytes = job->retired.bytes;
  uint64_t usual = size_beside_reserve(job, *free_bytes + bytes);
  bool keep = job->reuse && usual > 0 && bytes >= usual && bytes / 2 <= usual;
  struct wal_name from = wal_name_of(WAL_FILE_SEGMENT, job->retired.sequence);
  struct wal_name to = wal_name_of(WAL_FILE_SPARE, job->spare.number);
  enum status status =
      keep ? disk->ops->rename(disk, from.text, to.text, &job->err) : remove_if_there(disk, from, &job->err);
  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, WAL_DIRECTORY, &job->err);
  /* The next attempt makes no spare. If the removal of this spare fails, recovery finds it. */
  if (keep && status == STATUS_DISK_FULL) (void)disk->ops->remove(disk, to.text, NULL);
  if (keep)
    job->spare.bytes = bytes;
  else
    *free_bytes += bytes;
  return status;
}

static enum status run_fill(struct wal_spare_job *job, uint64_t *free_bytes) {
  uint64_t usable = without_reserve(job, *free_bytes);
  /* On a slow disk, spares are made between the parts of the ballast. A starved log has nothing more urgent to do. */
  uint64_t (*clock_us)(void) = job->starved ? NULL : job->stride.clock_us;
  enum status status = ballast_fill(job->disk, job->segment_bytes, &usable, clock_us, RUN_US, &job->err);
  job->is_partial = status == STATUS_TIMEOUT;
  if (job->is_partial) status = STATUS_OK;
  *free_bytes = status == STATUS_OK ? job->reserve_bytes + usable : 0; /* the ballast has priority over spares */
  return status;
}

/* Ends a job whose file somebody has removed. The whole directory can be missing. */
static enum status give_up_file(struct wal_spare_job *job) {
  job->found_missing = true;
  job->spare.bytes = 0;
  return wal_make_directory(job->disk, &job->err);
}

void wal_spare_job_run(struct wal_spare_job *job, uint32_t pieces) {
  uint64_t free_bytes;
  bool known = job->disk->ops->free_bytes(job->disk, &free_bytes, NULL) == STATUS_OK;
  if (!known) free_bytes = UINT64_MAX / 2;
  switch (job->task) {
  case WAL_MAKE_SPARE:
    job->status = run_make(job, pieces, &free_bytes);
    break;
  case WAL_RETIRE_SEGMENT:
    job->status = run_retire(job, &free_bytes);
    break;
  case WAL_RELEASE_BALLAST:
    job->status = run_release(job);
    break;
  case WAL_FILL_BALLAST:
    job->status = run_fill(job, &free_bytes);
    break;
  }
  if (job->status == STATUS_NOT_FOUND) job->status = give_up_file(job);
  job->left_bytes = known ? without_reserve(job, free_bytes) : UINT64_MAX;
}

static struct wal_spare *smallest_spare(struct wal_segments *segments, uint64_t bytes) {
  struct wal_spare *best = NULL;
  for (size_t i = 0; i < segments->spares_count; i++) {
    struct wal_spare *spare = &segments->spares[i];
    if (spare->bytes >= bytes && (best == NULL || spare->bytes < best->bytes)) best = spare;
  }
  return best;
}

bool wal_segments_take(struct wal_segments *segments, uint64_t bytes, struct wal_spare *out) {
  struct wal_spare *spare = smallest_spare(segments, bytes);
  if (spare == NULL) return false;
  *out = *spare;
  *spare = segments->spares[--segments->spares_count];
  return true;
}

enum status wal_segment_start(struct disk *disk, uint64_t spare, struct wal_head *head, struct bytes batch,
                              struct disk_file **out, struct error *err) {
  struct wal_name from = wal_name_of(WAL_FILE_SPARE, spare), filling = wal_name_of(WAL_FILE_FILLING, spare);
  struct wal_name to = wal_name_of(WAL_FILE_SEGMENT, head->sequence);
  struct disk_file *file;
  enum status status = disk->ops->open(disk, from.text, DISK_OPEN_WRITE, &file, err);
  if (status != STATUS_OK) return status;
  uint8_t encoded[WAL_HEAD_BYTES];
  wal_head_encode(head, encoded);
  status = disk->ops->write(disk, file, 0, bytes_make(encoded, sizeof encoded), err);
  if (status == STATUS_OK && batch.len > 0) status = disk->ops->write(disk, file, WAL_HEAD_BYTES, batch, err);
  /* After a failed sync, later ones can lose data. So the file must no longer look like a spare when the sync begins. */
  if (status == STATUS_OK) status = disk->ops->rename(disk, from.text, filling.text, err);
  if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);
  if (status == STATUS_OK) status = disk->ops->rename(disk, filling.text, to.text, err);
  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, WAL_DIRECTORY, err);
  if (status == STATUS_OK)
    *out = file;
  else
    disk->ops->close(disk, file);
  return status;
}

static void retire_oldest(struct wal_segments *segments, struct wal_spare_job *job) {
  job->task = WAL_RETIRE_SEGMENT;
  job->retired = segments->list[0];
  job->reuse = !job->retired.found && !job->retired.refused && segments->spares_count < WAL_SPARES_MAX;
  if (job->retired.sequence <= segments->damaged_sequence) job->reuse = false;
  for (size_t i = 0; i < segments->readers_count; i++) {
    if (segments->readers[i].sequence != job->retired.sequence) continue;
    segments->disk->ops->close(segments->disk, segments->readers[i].file);
    segments->readers_count--;
    memmove(segments->readers + i, segments->readers + i + 1,
            (segments->readers_count - i) * sizeof segments->readers[0]);
  }
  segments->count--;
  memmove(segments->list, segments->list + 1, segments->count * sizeof segments->list[0]);
}

static bool has_much_space(const struct wal_segments *segments) {
  return !segments->disk_full && !wal_segments_starved(segments) && segments->left_bytes / 4 >= segments->usual_bytes;
}

/* Returns true if a missing spare is made before the oldest segment is retired. Small segments, and segments that were
 * found at startup, do not become spares. Removing many of them takes so long that the log could run out of space
 * meanwhile. `need` is the size of the spare for which writes wait; 0: none. */
static bool spare_comes_first(const struct wal_segments *segments, uint64_t need) {
  const struct wal_segment *oldest = &segments->list[0];
  return (oldest->found || (need > 0 && oldest->bytes < segments->usual_bytes)) && has_much_space(segments);
}

/* Tells a job that makes a spare which files the log could give up. At this point, all spares are too small. */
static void offer_files(struct wal_segments *segments, struct wal_spare_job *job) {
  const bool is_list_full = segments->spares_count > WAL_SPARES_MAX + (job->waiting_bytes > 0);
  if (is_list_full || segments->must_replace) (void)wal_segments_take(segments, 0, &job->replaced);
  for (size_t i = 0; i < segments->spares_count; i++)
    job->spares_bytes += segments->spares[i].bytes;
  /* Older segments go first. A segment is freed by a snapshot, which must fit, and whose record must not wait. */
  if (segments->count > 1 || job->waiting_bytes > 0 || !disk_budget_holds_data(&segments->budget)) return;
  if (segments->list[0].bytes > WAL_SEGMENT_BYTES_MIN)
    job->excess_bytes = segments->list[0].bytes - WAL_SEGMENT_BYTES_MIN;
}

struct wal_spare_job *wal_segments_next_job(struct wal_segments *segments, uint64_t covered, uint64_t waiting_bytes,
                                            bool retry) {
  if (segments->job_busy) return NULL;
  bool starved = wal_segments_starved(segments);
  uint64_t need = starved || waiting_bytes > segments->announced_bytes ? waiting_bytes : segments->announced_bytes;
  uint64_t least = wal_segments_least(segments);
  if (least < need) least = need;
  uint64_t usual = segments->budget.segment_bytes_max > 0 ? segments->budget.segment_bytes_max : segments->usual_bytes;
  struct wal_spare_job *job = &segments->job;
  *job = (struct wal_spare_job){.task = WAL_MAKE_SPARE,
                                .disk = segments->disk,
                                .segment_bytes = segments->usual_bytes,
                                .usual_bytes = usual > least ? usual : least,
                                .least_bytes = least,
                                .reserve_bytes = segments->reserve_bytes,
                                .waiting_bytes = waiting_bytes,
                                .starved = starved,
                                .stride = segments->stride,
                                .spare = {segments->next_number, 0}};
  bool enough = smallest_spare(segments, need) != NULL || (starved && waiting_bytes == 0);
  if (enough && retry) segments->disk_full = false;
  bool must_wait = segments->disk_full && !retry;
  bool may_fill = waiting_bytes == 0 && !segments->batch_refused && (retry || !starved);
  if (!enough && has_much_space(segments)) may_fill = false; /* the ballast needs many syncs, and is not urgent now */
  if (segments->release_bytes > 0) {
    if (must_wait) return NULL;
    job->task = WAL_RELEASE_BALLAST;
    job->release_bytes = segments->release_bytes;
    job->discarded = segments->discarded;
  } else if (segments->unretired.sequence != 0) {
    if (must_wait) return NULL;
    job->task = WAL_RETIRE_SEGMENT;
    job->retired = segments->unretired;
  } else if (is_covered(segments, 0, covered) && (enough || !spare_comes_first(segments, need))) {
    retire_oldest(segments, job);
  } else if (segments->ballast != WAL_BALLAST_WHOLE && may_fill) {
    job->task = WAL_FILL_BALLAST;
  } else if (enough || must_wait || (segments->must_leave && waiting_bytes == 0)) {
    return NULL;
  } else {
    offer_files(segments, job);
  }
  segments->next_number++;
  segments->job_busy = true;
  return job;
}

void wal_segments_hurry(struct wal_segments *segments, uint64_t waiting_bytes) {
  struct wal_spare_job *job = &segments->job;
  uint64_t need = waiting_bytes > segments->announced_bytes ? waiting_bytes : segments->announced_bytes;
  if (need > 0) job->awaited_us += job->run_us;
  if (job->awaited_us < AWAITED_US) return;
  uint64_t filled = job->spare.bytes - job->unfilled_bytes, bytes = filled + stride_bytes(&job->stride, FILL_BYTES);
  if (bytes < job->least_bytes) bytes = job->least_bytes;
  if (bytes < need) bytes = need;
  if (bytes >= job->spare.bytes) return;
  job->spare.bytes = bytes;
  job->unfilled_bytes = bytes - filled;
}

static void add_spare(struct wal_segments *segments, struct wal_spare spare) {
  if (spare.bytes > 0) segments->spares[segments->spares_count++] = spare;
}

enum status wal_segments_job_done(struct wal_segments *segments) {
  struct wal_spare_job *job = &segments->job;
  bool makes = job->task == WAL_MAKE_SPARE, no_space = job->status == STATUS_DISK_FULL;
  CHECK(segments->job_busy);
  segments->job_busy = false;
  segments->left_bytes = job->left_bytes;
  if (job->found_missing && job->status == STATUS_OK) LOG_WARN("wal", "file_missing", LOG_STR("why", job->err.text));
  segments->stride = job->stride;
  const enum wal_obstacle obstacle = job->status == STATUS_OK ? job->obstacle : WAL_OBSTACLE_NONE;
  if (makes && obstacle == WAL_OBSTACLE_NONE) segments->announced_bytes = 0;
  segments->must_replace = obstacle == WAL_OBSTACLE_SPARES;
  segments->must_leave =
      obstacle == WAL_OBSTACLE_SEGMENT && job->spare.bytes > 0 && segments->count == 1 && segments->announced_bytes > 0;
  segments->disk_full = makes && job->status == STATUS_DISK_FULL;
  switch (job->task) {
  case WAL_MAKE_SPARE:
    if (no_space && segments->disk->copies_on_write && segments->release_bytes == 0)
      segments->release_bytes = job->waiting_bytes;
    break;
  case WAL_RETIRE_SEGMENT:
    segments->disk_full = no_space;
    segments->unretired = no_space ? job->retired : (struct wal_segment){0};
    if (no_space && segments->release_bytes == 0) segments->release_bytes = WAL_HEAD_BYTES;
    if (job->status != STATUS_OK || job->retired.sequence != segments->damaged_sequence) break;
    segments->damaged_sequence = 0;
    LOG_INFO("wal", "repaired", LOG_STR("effect", "the log has no damaged segment any more"));
    break;
  case WAL_RELEASE_BALLAST:
    segments->disk_full = no_space || !job->released;
    if (job->released) segments->ballast = WAL_BALLAST_SHORT;
    /* The disk can have refused a batch during the job. That batch needs a job of its own. */
    if (no_space || job->discarded.bytes != segments->discarded.bytes) break;
    segments->release_bytes = 0;
    segments->discarded.bytes = 0;
    break;
  case WAL_FILL_BALLAST:
    if (job->is_partial) break;
    segments->ballast = job->status == STATUS_OK ? WAL_BALLAST_WHOLE : WAL_BALLAST_SHORT;
    break;
  }
  if (segments->disk_full && job->waiting_bytes > 0) segments->blocks_batch = true;
  add_spare(segments, job->replaced); /* the old spare still exists if its removal has failed */
  if (job->status == STATUS_OK) add_spare(segments, job->spare);
  return job->status;
}

/* ---- recovery ---- */

enum status wal_segments_keep_spares(struct wal_segments *segments, const struct wal_scan *scan, uint64_t sequence,
                                     struct error *err) {
  struct disk *disk = segments->disk;
  enum status status = STATUS_OK;
  for (size_t i = 0; i < scan->fillings_count && status == STATUS_OK; i++) {
    status = disk->ops->remove(disk, wal_name_of(WAL_FILE_FILLING, scan->fillings[i]).text, err);
    if (scan->fillings[i] >= segments->next_number) segments->next_number = scan->fillings[i] + 1;
  }
  for (size_t i = 0; i < scan->spares_count && status == STATUS_OK; i++) {
    struct wal_spare spare = {scan->spares[i].number, scan->spares[i].bytes};
    if (spare.number >= segments->next_number) segments->next_number = spare.number + 1;
    /* The head of a spare can belong to a segment that was never completed. Versions before 0.7.0 synced such a file
     * under this name. That sync may have failed, and the next one could report success although data is lost. */
    bool bad = spare.bytes < wal_segments_least(segments) || scan->spares[i].sequence > sequence;
    if (bad || segments->spares_count == WAL_SPARES_MAX)
      status = disk->ops->remove(disk, wal_name_of(WAL_FILE_SPARE, spare.number).text, err);
    else
      add_spare(segments, spare);
  }
  return status;
}

enum status wal_segments_truncate(struct wal_segments *segments, struct error *err) {
  struct disk *disk = segments->disk;
  for (size_t i = 0; i < segments->count; i++) {
    struct wal_segment *segment = &segments->list[i];
    CHECK(segment->found);
    /* A segment is smaller than `end` if its file ends in the padding of the last batch. */
    if (segment->bytes <= segment->end) continue;
    struct disk_file *file;
    struct wal_name name = wal_name_of(WAL_FILE_SEGMENT, segment->sequence);
    enum status status = disk->ops->open(disk, name.text, DISK_OPEN_WRITE, &file, err);
    if (status != STATUS_OK) return status;
    status = disk->ops->truncate(disk, file, segment->end, err);
    disk->ops->close(disk, file);
    if (status == STATUS_DISK_FULL) continue; /* the truncation only saves space */
    if (status != STATUS_OK) return status;
    segment->bytes = segment->end;
  }
  return STATUS_OK;
}

static enum status first_size(const struct wal_segments *segments, uint64_t need, uint64_t *bytes, struct error *err) {
  struct disk *disk = segments->disk;
  *bytes = starved_size(need);
  if (wal_segments_starved(segments)) return STATUS_OK;
  uint64_t usual = segments->usual_bytes, least = wal_align(need + wal_segments_least(segments) / 4), free_bytes;
  if (usual > WAL_FIRST_BYTES_MAX) usual = WAL_FIRST_BYTES_MAX;
  if (disk->ops->free_bytes(disk, &free_bytes, NULL) != STATUS_OK) free_bytes = UINT64_MAX;
  *bytes = spare_size(usual > least ? usual : least, least, free_bytes);
  if (*bytes > 0) return STATUS_OK;
  return error_set(err, STATUS_DISK_FULL,
                   "the log needs %" PRIu64 " bytes to start, but only %" PRIu64 " are free: free some space", least,
                   free_bytes);
}

static enum status first_spare(struct wal_segments *segments, uint64_t bytes, struct wal_spare *out,
                               struct error *err) {
  if (wal_segments_take(segments, bytes, out)) return STATUS_OK;
  out->number = segments->next_number++;
  enum status status = first_size(segments, bytes, &out->bytes, err);
  if (status != STATUS_OK) return status;
  struct wal_spare_job job = {
      .disk = segments->disk, .spare = *out, .unfilled_bytes = out->bytes, .stride = segments->stride};
  while (status == STATUS_OK && job.unfilled_bytes > 0)
    status = make_spare(&job, UINT32_MAX);
  segments->stride = job.stride;
  return status == STATUS_OK ? status : error_set(err, status, "%s", job.err.text);
}

enum status wal_segments_start_first(struct wal_segments *segments, struct wal_head *head, struct bytes batch,
                                     struct disk_file **out, struct error *err) {
  struct disk *disk = segments->disk;
  const uint64_t bytes = WAL_HEAD_BYTES + batch.len;
  for (;;) {
    struct wal_spare spare;
    enum status status = first_spare(segments, bytes, &spare, err);
    if (status == STATUS_OK) status = wal_segment_start(disk, spare.number, head, batch, out, err);
    if (status == STATUS_OK) wal_segments_add(segments, head, spare.bytes);
    if (status != STATUS_DISK_FULL) return status;
    status = ballast_release(disk, segments->usual_bytes, bytes, err);
    if (status == STATUS_OK) status = discard_spare(disk, spare.number, err);
    if (status != STATUS_OK) return status;
    segments->ballast = WAL_BALLAST_SHORT;
  }
}
