#include "raft/storage/wal_check.h"

void wal_check_prepare(struct wal_check *check, struct wal_segments *segments) {
  *check = (struct wal_check){.disk = segments->disk, .segments = check->segments};
  buffer_clear(&check->segments);
  for (size_t i = 0; i < segments->count; i++) {
    struct wal_segment *segment = &segments->list[i];
    if (segment->sequence > segments->damaged_sequence) buffer_append(&check->segments, segment, sizeof *segment);
    segment->checked = segment->newest;
  }
}

static bool lacks(struct disk *disk, struct disk_file *file, struct wal_landmark landmark) {
  uint8_t check[8] = {0}, last = 0;
  size_t got;
  enum status status = disk->ops->read(disk, file, landmark.offset, check, sizeof check, &got, NULL);
  if (status == STATUS_OK) status = disk->ops->read(disk, file, landmark.last_offset, &last, 1, &got, NULL);
  return status == STATUS_OK && (le_load(check, sizeof check) != landmark.check || last == 0);
}

/* Returns what is wrong with a segment; NULL: nothing. An error of the system, such as a lack of file descriptors, says
 * nothing about the file. */
static const char *damage_of(struct disk *disk, const struct wal_segment *segment) {
  struct disk_file *file;
  struct wal_name name = wal_name_of(WAL_FILE_SEGMENT, segment->sequence);
  enum status status = disk->ops->open(disk, name.text, DISK_OPEN_READ, &file, NULL);
  if (status != STATUS_OK) return status == STATUS_NOT_FOUND ? "the file is missing" : NULL;
  const char *damage = NULL;
  uint64_t bytes;
  if (disk->ops->size(disk, file, &bytes, NULL) == STATUS_OK && bytes < segment->bytes)
    damage = "the file was cut";
  else if (lacks(disk, file, segment->newest) || lacks(disk, file, segment->checked))
    damage = "durable data is missing from the file";
  disk->ops->close(disk, file);
  return damage;
}

static bool end_is_lost(const struct wal_check *check) {
  struct wal_end found;
  enum status status = wal_end_read(check->disk, &found, NULL);
  /* A read that overlaps a write of the log thread can get a mixture of two positions. */
  if (status == STATUS_CORRUPT) status = wal_end_read(check->disk, &found, NULL);
  if (status == STATUS_OK) return wal_end_is_before(found, check->end);
  return status == STATUS_NOT_FOUND || status == STATUS_CORRUPT;
}

void wal_check_run(struct wal_check *check) {
  const struct wal_segment *segments = (const struct wal_segment *)(void *)check->segments.data;
  for (size_t i = check->segments.len / sizeof *segments; i > 0 && check->damage == NULL; i--) {
    check->damage = damage_of(check->disk, &segments[i - 1]);
    if (check->damage != NULL) check->damaged_sequence = segments[i - 1].sequence;
  }
  check->end_is_lost = check->end.sequence != 0 && end_is_lost(check);
  if (check->syncs_end) check->status = wal_end_sync(check->disk, &check->err);
}
