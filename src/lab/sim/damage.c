#include "lab/sim/damage.h"

#include "base/check.h"
#include "raft/storage/wal_scan.h"

/* Reads a whole file. Returns false if it is missing. */
static bool read_file(struct simdisk *files, const char *name, struct buffer *out) {
  struct disk *disk = simdisk_base(files);
  struct disk_file *file;
  uint64_t bytes;
  if (!simdisk_file_bytes(files, name, &bytes)) return false;
  CHECK(disk->ops->open(disk, name, DISK_OPEN_READ, &file, NULL) == STATUS_OK);
  CHECK(disk->ops->read(disk, file, 0, buffer_reserve(out, bytes + 1), bytes, &out->len, NULL) == STATUS_OK);
  disk->ops->close(disk, file);
  return true;
}

/* Overwrites a file in place, so that a node that has it open sees the new content. */
static void write_file(struct simdisk *files, const char *name, struct bytes content) {
  struct disk *disk = simdisk_base(files);
  struct disk_file *file;
  CHECK(disk->ops->open(disk, name, DISK_OPEN_WRITE, &file, NULL) == STATUS_OK);
  CHECK(content.len == 0 || disk->ops->write(disk, file, 0, content, NULL) == STATUS_OK);
  disk->ops->close(disk, file);
  CHECK(simdisk_cut(files, name, content.len));
}

static void remove_file(struct simdisk *files, const char *name) {
  struct disk *disk = simdisk_base(files);
  char directory[DISK_NAME_BYTES_MAX + 1] = ".";
  const char *slash = strrchr(name, '/');
  if (slash != NULL) memcpy(directory, name, (size_t)(slash - name));
  CHECK(disk->ops->remove(disk, name, NULL) == STATUS_OK);
  CHECK(disk->ops->sync_directory(disk, directory, NULL) == STATUS_OK);
}

/* Returns the beginning of a random batch; 0 if the content is not a segment with batches. */
static size_t draw_batch(struct prng *random, struct bytes content) {
  struct wal_head head;
  struct wal_batch_head batch;
  size_t chosen = 0;
  if (content.len < WAL_HEAD_BYTES || !wal_head_decode(content.data, &head)) return 0;
  for (size_t at = WAL_HEAD_BYTES, seen = 1;
       at < content.len && wal_batch_decode(bytes_make(content.data + at, content.len - at), head.segment_id, &batch);
       at += wal_align(WAL_BATCH_HEAD_BYTES + batch.payload.len), seen++)
    if (prng_below(random, seen) == 0) chosen = at;
  return chosen;
}

/* Returns a position before the zeros at the end of the content, which carry no data. */
static size_t draw_position(struct prng *random, struct bytes content) {
  if (prng_below(random, 2) == 0) return draw_batch(random, content);
  while (content.len > 1 && content.data[content.len - 1] == 0)
    content.len--;
  return prng_below(random, content.len);
}

void sim_damage_keep_files(struct sim_storage *storage) {
  if (storage->older_files != NULL) simdisk_destroy(storage->older_files);
  storage->older_files = simdisk_clone(storage->files);
}

bool sim_damage_file(struct sim_storage *storage, const char *name, enum sim_damage how) {
  struct buffer content = {0};
  if (storage->faulty || storage->crowded || !read_file(storage->files, name, &content) || content.len == 0) {
    buffer_deinit(&content);
    return false;
  }
  size_t at = draw_position(&storage->random, buffer_view(&content));
  bool exists = true;
  switch (how) {
  case SIM_DAMAGE_FLIP:
    content.data[at] ^= (uint8_t)(1u << prng_below(&storage->random, 8));
    break;
  case SIM_DAMAGE_CUT:
    content.len = at;
    break;
  case SIM_DAMAGE_ZERO:
    memset(content.data + at, 0, content.len - at);
    break;
  case SIM_DAMAGE_REMOVE:
    exists = false;
    break;
  case SIM_DAMAGE_OLDER:
    buffer_clear(&content);
    exists = storage->older_files != NULL && read_file(storage->older_files, name, &content);
    break;
  }
  if (exists)
    write_file(storage->files, name, buffer_view(&content));
  else
    remove_file(storage->files, name);
  buffer_deinit(&content);
  storage->damaged = true;
  return true;
}

struct choice {
  struct prng *random;
  uint64_t seen;
  char name[DISK_NAME_BYTES_MAX + 1];
};

/* Chooses one of the files at random, each with the same probability (reservoir sampling). */
static void choose(void *context, const char *name, uint64_t bytes) {
  struct choice *choice = context;
  if (bytes > 0 && prng_below(choice->random, ++choice->seen) == 0) memcpy(choice->name, name, strlen(name) + 1);
}

void sim_damage_any(struct sim_storage *storage) {
  struct choice choice = {.random = &storage->random};
  simdisk_files(storage->files, choose, &choice);
  (void)sim_damage_file(storage, choice.name, (enum sim_damage)prng_below(&storage->random, SIM_DAMAGE_OLDER));
}
