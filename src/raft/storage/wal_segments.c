#include "raft/storage/wal_segments.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/check.h"

/* A spare is filled in pieces of this size, each with an fdatasync, so that a write to the log does not wait long. */
enum { FILL_BYTES = 1 << 18 };

void wal_segments_deinit(struct wal_segments *segments) {
  for (size_t i = 0; i < segments->readers_count; i++)
    segments->disk->ops->close(segments->disk, segments->readers[i].file);
  free(segments->list);
}

uint64_t wal_segments_least(const struct wal_segments *segments) {
  uint64_t bytes = segments->usual_bytes / WAL_LEAST_SHARE / WAL_ALIGN * WAL_ALIGN;
  return bytes > WAL_SEGMENT_BYTES_MIN ? bytes : WAL_SEGMENT_BYTES_MIN;
}

void wal_segments_add(struct wal_segments *segments, const struct wal_segment *segment) {
  segments->list = xrealloc(segments->list, (segments->count + 1) * sizeof segments->list[0]);
  segments->list[segments->count++] = *segment;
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

enum status wal_segments_read(struct wal_segments *segments, uint32_t low, uint64_t offset, size_t len, uint8_t *out,
                              struct error *err) {
  uint32_t at = low - (uint32_t)segments->list[0].sequence;
  CHECK(at < segments->count);
  struct disk *disk = segments->disk;
  size_t got = 0;
  enum status status = front_reader(segments, segments->list[at].sequence, err);
  if (status == STATUS_OK) status = disk->ops->read(disk, segments->readers[0].file, offset, out, len, &got, err);
  if (status != STATUS_OK) return STATUS_IO;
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
  return (segments->job_busy && segments->job.retired.sequence != 0) || is_covered(segments, 0, covered);
}

/* ---- making spares ---- */

static enum status fill(struct disk *disk, struct disk_file *file, uint64_t bytes, struct error *err) {
  const uint64_t piece = bytes < FILL_BYTES ? bytes : FILL_BYTES;
  uint8_t *zeros = xcalloc(1, (size_t)piece);
  enum status status = STATUS_OK;
  for (uint64_t at = 0; at < bytes && status == STATUS_OK; at += piece) {
    uint64_t len = bytes - at < piece ? bytes - at : piece;
    status = disk->ops->write(disk, file, at, bytes_make(zeros, (size_t)len), err);
    if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);
  }
  free(zeros);
  return status;
}

static enum status make_spare(struct disk *disk, const struct wal_spare *spare, struct error *err) {
  struct wal_name filling = wal_name_of(WAL_FILE_FILLING, spare->number);
  struct disk_file *file;
  enum status status = disk->ops->open(disk, filling.text, DISK_CREATE, &file, err);
  if (status != STATUS_OK) return status;
  status = fill(disk, file, spare->bytes, err);
  disk->ops->close(disk, file);
  if (status == STATUS_OK)
    status = disk->ops->rename(disk, filling.text, wal_name_of(WAL_FILE_SPARE, spare->number).text, err);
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

/* Makes a new spare. This job is retried while the disk is full, so it checks the free space before it writes. */
static enum status run_make(struct wal_spare_job *job, uint64_t *free_bytes) {
  struct disk *disk = job->disk;
  uint64_t usable = *free_bytes + job->replaced.bytes;
  uint64_t bytes = spare_size(job->usual_bytes, job->least_bytes, without_reserve(job, usable));
  if (bytes == 0 && job->waiting_bytes <= usable) bytes = job->waiting_bytes;
  if (bytes == 0)
    return error_set(&job->err, STATUS_DISK_FULL,
                     "no space for a segment of %" PRIu64 " bytes: %" PRIu64 " are free, but %" PRIu64
                     " must stay free for a snapshot",
                     job->least_bytes, usable, job->reserve_bytes);
  if (job->replaced.bytes > 0) {
    enum status status = disk->ops->remove(disk, wal_name_of(WAL_FILE_SPARE, job->replaced.number).text, &job->err);
    if (status != STATUS_OK) return status;
    *free_bytes = usable;
    job->replaced.bytes = 0;
  }
  struct wal_spare spare = {job->spare.number, bytes};
  enum status status = make_spare(disk, &spare, &job->err);
  if (status != STATUS_OK) return status;
  job->spare = spare;
  *free_bytes -= bytes;
  return STATUS_OK;
}

/* Removes the segment job->retired. If job->reuse is set and the segment is about as large as a new spare, the segment
 * becomes a spare instead. */
static enum status run_retire(struct wal_spare_job *job, uint64_t *free_bytes) {
  struct disk *disk = job->disk;
  uint64_t bytes = job->retired.bytes;
  uint64_t usual = spare_size(job->usual_bytes, job->least_bytes, without_reserve(job, *free_bytes + bytes));
  bool keep = job->reuse && usual > 0 && bytes >= usual && bytes / 2 <= usual;
  struct wal_name from = wal_name_of(WAL_FILE_SEGMENT, job->retired.sequence);
  struct wal_name to = wal_name_of(WAL_FILE_SPARE, job->spare.number);
  enum status status =
      keep ? disk->ops->rename(disk, from.text, to.text, &job->err) : disk->ops->remove(disk, from.text, &job->err);
  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, WAL_DIRECTORY, &job->err);
  if (keep)
    job->spare.bytes = bytes;
  else
    *free_bytes += bytes;
  return status;
}

void wal_spare_job_run(struct wal_spare_job *job) {
  uint64_t free_bytes;
  bool known = job->disk->ops->free_bytes(job->disk, &free_bytes, NULL) == STATUS_OK;
  if (!known) free_bytes = UINT64_MAX / 2;
  job->status = job->retired.sequence == 0 ? run_make(job, &free_bytes) : run_retire(job, &free_bytes);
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
  struct wal_name from = wal_name_of(WAL_FILE_SPARE, spare), to = wal_name_of(WAL_FILE_SEGMENT, head->sequence);
  struct disk_file *file;
  enum status status = disk->ops->open(disk, from.text, DISK_OPEN_WRITE, &file, err);
  if (status != STATUS_OK) return status;
  uint8_t encoded[WAL_HEAD_BYTES];
  wal_head_encode(head, encoded);
  status = disk->ops->write(disk, file, 0, bytes_make(encoded, sizeof encoded), err);
  if (status == STATUS_OK && batch.len > 0) status = disk->ops->write(disk, file, WAL_HEAD_BYTES, batch, err);
  if (status == STATUS_OK) status = disk->ops->sync(disk, file, err);
  if (status == STATUS_OK) status = disk->ops->rename(disk, from.text, to.text, err);
  if (status == STATUS_OK) status = disk->ops->sync_directory(disk, WAL_DIRECTORY, err);
  if (status == STATUS_OK)
    *out = file;
  else
    disk->ops->close(disk, file);
  return status;
}

static void retire_oldest(struct wal_segments *segments, struct wal_spare_job *job) {
  job->retired = segments->list[0];
  job->reuse = !job->retired.found && segments->spares_count < WAL_SPARES_MAX;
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

struct wal_spare_job *wal_segments_next_job(struct wal_segments *segments, uint64_t covered, uint64_t waiting_bytes,
                                            bool retry) {
  if (segments->job_busy) return NULL;
  uint64_t need = waiting_bytes > segments->announced_bytes ? waiting_bytes : segments->announced_bytes;
  uint64_t least = wal_segments_least(segments);
  if (least < need) least = need;
  struct wal_spare_job *job = &segments->job;
  *job = (struct wal_spare_job){.disk = segments->disk,
                                .usual_bytes = segments->usual_bytes > least ? segments->usual_bytes : least,
                                .least_bytes = least,
                                .reserve_bytes = segments->reserve_bytes,
                                .waiting_bytes = waiting_bytes,
                                .spare = {segments->next_number, 0}};
  bool enough = smallest_spare(segments, need) != NULL;
  if (enough && retry) segments->disk_full = false;
  if (is_covered(segments, 0, covered)) {
    retire_oldest(segments, job);
  } else if (enough || (segments->disk_full && !retry)) {
    return NULL;
  } else if (segments->spares_count > WAL_SPARES_MAX + (waiting_bytes > 0)) {
    /* All spares are too small, and the list is full, so the new spare replaces the smallest one. */
    CHECK(wal_segments_take(segments, 0, &job->replaced));
  }
  segments->next_number++;
  segments->job_busy = true;
  return job;
}

static void add_spare(struct wal_segments *segments, struct wal_spare spare) {
  if (spare.bytes > 0) segments->spares[segments->spares_count++] = spare;
}

enum status wal_segments_job_done(struct wal_segments *segments) {
  struct wal_spare_job *job = &segments->job;
  bool makes = job->retired.sequence == 0;
  CHECK(segments->job_busy);
  segments->job_busy = false;
  segments->left_bytes = job->left_bytes;
  if (makes) segments->announced_bytes = 0;
  segments->disk_full = makes && job->status == STATUS_DISK_FULL;
  add_spare(segments, job->replaced); /* the old spare still exists if there was no space for a larger one */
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
    /* The head of a spare can belong to a segment that was never completed. Then the fdatasync of this file may have
     * failed, and the next fdatasync could report success although data is lost. So the file is removed. */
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
    if (status != STATUS_OK) return status;
    segment->bytes = segment->end;
  }
  return STATUS_OK;
}

static enum status first_size(const struct wal_segments *segments, uint64_t need, uint64_t *bytes, struct error *err) {
  struct disk *disk = segments->disk;
  uint64_t usual = segments->usual_bytes, least = wal_align(need + wal_segments_least(segments) / 4), free_bytes;
  if (usual > WAL_FIRST_BYTES_MAX) usual = WAL_FIRST_BYTES_MAX;
  if (disk->ops->free_bytes(disk, &free_bytes, NULL) != STATUS_OK) free_bytes = UINT64_MAX;
  *bytes = spare_size(usual > least ? usual : least, least, free_bytes);
  if (*bytes > 0) return STATUS_OK;
  return error_set(err, STATUS_DISK_FULL,
                   "the log needs %" PRIu64 " bytes to start, but only %" PRIu64 " are free: free some space", least,
                   free_bytes);
}

enum status wal_segments_first_spare(struct wal_segments *segments, uint64_t bytes, struct wal_spare *out,
                                     struct error *err) {
  if (wal_segments_take(segments, bytes, out)) return STATUS_OK;
  out->number = segments->next_number++;
  enum status status = first_size(segments, bytes, &out->bytes, err);
  return status == STATUS_OK ? make_spare(segments->disk, out, err) : status;
}
