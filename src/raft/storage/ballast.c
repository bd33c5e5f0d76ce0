#include "raft/storage/ballast.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/check.h"
#include "base/prng.h"

#define BALLAST_NAME "BALLAST"

/* The ballast grows and shrinks in pieces. Each piece has its own fdatasync, because btrfs frees the space of bytes
 * that were synced together only when all of them are removed. */
enum { PIECES = 32, PIECES_PER_SEGMENT = 128, PIECE_BYTES_MIN = 4096, PIECE_BYTES_MAX = 1 << 19 };

static uint64_t piece_bytes(uint64_t segment_bytes) {
  uint64_t bytes = segment_bytes / PIECES_PER_SEGMENT / PIECE_BYTES_MIN * PIECE_BYTES_MIN;
  return bytes < PIECE_BYTES_MIN ? PIECE_BYTES_MIN : bytes > PIECE_BYTES_MAX ? PIECE_BYTES_MAX : bytes;
}

/* Writes a piece that the disk cannot compress. */
static enum status write_piece(struct disk *disk, struct disk_file *file, uint64_t offset, size_t len,
                               struct prng *prng, struct error *err) {
  uint8_t *data = xmalloc(len);
  for (size_t at = 0; at < len; at += 8)
    le_store(data + at, prng_next(prng), 8);
  enum status status = disk->ops->write(disk, file, offset, bytes_make(data, len), err);
  free(data);
  return status == STATUS_OK ? disk->ops->sync(disk, file, err) : status;
}

enum status ballast_fill(struct disk *disk, uint64_t segment_bytes, uint64_t *usable_bytes, uint64_t (*clock_us)(void),
                         uint64_t limit_us, struct error *err) {
  const uint64_t piece = piece_bytes(segment_bytes), whole = PIECES * piece;
  struct disk_file *file;
  enum status status = disk->ops->open(disk, BALLAST_NAME, DISK_OPEN_WRITE, &file, err);
  if (status == STATUS_NOT_FOUND) status = disk->ops->open(disk, BALLAST_NAME, DISK_CREATE, &file, err);
  if (status != STATUS_OK) return status;
  uint64_t size = 0;
  status = disk->ops->size(disk, file, &size, err);
  size -= size % piece;
  if (status == STATUS_OK && size < whole && whole - size > *usable_bytes)
    status =
        error_set(err, STATUS_DISK_FULL,
                  "no space for " BALLAST_NAME ": it needs %" PRIu64 " more bytes, but only %" PRIu64 " are available",
                  whole - size, *usable_bytes);
  struct prng prng;
  prng_init(&prng, *usable_bytes ^ size);
  const uint64_t start_us = clock_us != NULL ? clock_us() : 0;
  for (; status == STATUS_OK && size < whole; size += piece) {
    status = write_piece(disk, file, size, (size_t)piece, &prng, err);
    *usable_bytes -= piece;
    bool is_late = clock_us != NULL && clock_us() - start_us >= limit_us;
    if (status == STATUS_OK && is_late && size + piece < whole) status = STATUS_TIMEOUT;
  }
  disk->ops->close(disk, file);
  return status;
}

enum status ballast_release(struct disk *disk, uint64_t segment_bytes, uint64_t bytes, struct error *err) {
  const uint64_t piece = piece_bytes(segment_bytes);
  struct disk_file *file;
  struct error why;
  enum status status = disk->ops->open(disk, BALLAST_NAME, DISK_OPEN_WRITE, &file, &why);
  if (status == STATUS_OK) {
    uint64_t size = 0;
    status = disk->ops->size(disk, file, &size, &why);
    uint64_t kept = size > bytes + piece ? (size - bytes - piece) / piece * piece : 0;
    if (status == STATUS_OK) status = size > 0 ? disk->ops->truncate(disk, file, kept, &why) : STATUS_DISK_FULL;
    disk->ops->close(disk, file);
  }
  if (status == STATUS_NOT_FOUND || status == STATUS_DISK_FULL) return STATUS_DISK_FULL;
  return status == STATUS_OK ? status : error_set(err, status, "%s", why.text);
}
