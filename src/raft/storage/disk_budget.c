#include "raft/storage/disk_budget.h"

#include "raft/storage/snapshot_files.h"
#include "raft/storage/wal_scan.h"

enum {
  SEGMENT_SHARE = 32,   /* a segment takes at most this share of the disk */
  LASTING_SEGMENTS = 3, /* no snapshot frees the current segment and the spares */
  STEADY_SHARE = 64,    /* a measurement is dropped if the free space changes by this share meanwhile */
  OVERFULL_SHARE = 16   /* data that exceeds its limit by this share leaves no space for the log */
};

struct listing {
  const char *directory;
  struct buffer paths; /* each ends with NUL */
  uint64_t bytes;
  uint64_t unfinished_bytes; /* of files whose names end in .tmp */
};

static void note_path(void *context, const char *name) {
  struct listing *listing = context;
  buffer_append_format(&listing->paths, "%s/%s", listing->directory, name);
  buffer_append_byte(&listing->paths, '\0');
}

static bool add_file(struct disk *disk, const char *path, struct listing *listing) {
  struct disk_file *file;
  uint64_t bytes = 0;
  enum status status = disk->ops->open(disk, path, DISK_OPEN_READ, &file, NULL);
  if (status != STATUS_OK) return status != STATUS_NOT_FOUND; /* a renamed file would be missing from the sum */
  status = disk->ops->size(disk, file, &bytes, NULL);
  disk->ops->close(disk, file);
  listing->bytes += bytes;
  if (strstr(path, ".tmp") != NULL) listing->unfinished_bytes += bytes;
  return status == STATUS_OK;
}

static bool add_files(struct disk *disk, struct listing *listing) {
  bool is_complete = disk->ops->list(disk, listing->directory, note_path, listing, NULL) == STATUS_OK;
  for (size_t at = 0; is_complete && at < listing->paths.len;) {
    const char *path = (const char *)listing->paths.data + at;
    is_complete = add_file(disk, path, listing);
    at += strlen(path) + 1;
  }
  buffer_deinit(&listing->paths);
  return is_complete;
}

void disk_usage_measure(struct disk *disk, struct snapshot_files *files, struct disk_usage *usage) {
  struct listing log = {.directory = WAL_DIRECTORY}, snapshots = {.directory = SNAPSHOT_DIRECTORY};
  uint64_t before, after, removed_before, removed;
  usage->is_outdated = true;
  if (!snapshot_files_removed_bytes(files, &removed_before)) return;
  if (disk->ops->free_bytes(disk, &before, NULL) != STATUS_OK) return;
  if (before >> STORE_LIMIT_BITS > 0) {
    *usage = (struct disk_usage){0};
    return;
  }
  if (!add_files(disk, &log) || !add_files(disk, &snapshots)) return;
  if (disk->ops->free_bytes(disk, &after, NULL) != STATUS_OK) return;
  if (!snapshot_files_removed_bytes(files, &removed) || removed != removed_before) return;
  uint64_t total = after + removed + log.bytes + snapshots.bytes;
  uint64_t change = after > before ? after - before : before - after;
  if (change <= total / STEADY_SHARE)
    *usage = (struct disk_usage){total, after + removed + snapshots.unfinished_bytes, false};
}

static struct disk_budget budget_of(struct disk_usage usage, const struct disk_demand *demand) {
  if (usage.total_bytes == 0) return (struct disk_budget){0};
  if (usage.free_bytes < demand->least_bytes) return (struct disk_budget){STORE_DISK_EXHAUSTED, .lacked_space = true};
  uint64_t segment = usage.total_bytes / SEGMENT_SHARE / WAL_ALIGN * WAL_ALIGN;
  if (segment < demand->least_bytes) segment = demand->least_bytes;
  if (segment > demand->usual_bytes) segment = demand->usual_bytes;
  uint64_t lasting = LASTING_SEGMENTS * segment;
  if (lasting > usage.total_bytes / 2) lasting = usage.total_bytes / 2;
  /* The rest holds two snapshots, the margin of the reserve (1/8), and a log that is worth a snapshot (1/8). */
  uint64_t limit = (usage.total_bytes - lasting) / 9 * 4;
  bool is_overfull = demand->snapshot_bytes > limit + limit / OVERFULL_SHARE ||
                     demand->snapshot_bytes > usage.free_bytes + demand->covered_bytes;
  return (struct disk_budget){is_overfull ? STORE_DISK_OVERFULL : limit, segment, .lacked_space = is_overfull};
}

/* At the end of each snapshot, a small disk lacks space for a moment. So a lack counts only if the next measurement
 * finds it again, without a snapshot in between. */
void disk_budget_update(struct disk_budget *budget, struct disk_usage usage, const struct disk_demand *demand) {
  if (usage.is_outdated) return;
  const struct disk_budget next = budget_of(usage, demand);
  bool is_confirmed = budget->lacked_space && budget->snapshot_index == demand->snapshot_index;
  if (!next.lacked_space || is_confirmed || budget->snapshot_bytes_max == STORE_UNLIMITED) *budget = next;
  budget->lacked_space = next.lacked_space;
  budget->snapshot_index = demand->snapshot_index;
}
