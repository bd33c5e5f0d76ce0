#include "raft/storage/wal_end.h"

#include <string.h>

#include "base/hash.h"

enum { SEQUENCE_AT = 8, SEGMENT_ID_AT = 16, OFFSET_AT = 24, CHECK_AT = 32, END_BYTES = 40 };

static void encode(struct wal_end end, uint8_t out[END_BYTES]) {
  static const uint8_t magic[SEQUENCE_AT] = {'K', 'V', 'E', 'N', 'D', 0, 0, 1};
  memcpy(out, magic, sizeof magic);
  le_store(out + SEQUENCE_AT, end.sequence, 8);
  le_store(out + SEGMENT_ID_AT, end.segment_id, 8);
  le_store(out + OFFSET_AT, end.offset, 8);
  le_store(out + CHECK_AT, hash64_of(bytes_make(out, CHECK_AT), 0), 8);
}

enum status wal_end_read(struct disk *disk, struct wal_end *out, struct error *err) {
  struct disk_file *file;
  enum status status = disk->ops->open(disk, WAL_END_NAME, DISK_OPEN_READ, &file, err);
  if (status != STATUS_OK) return status;
  uint8_t found[END_BYTES] = {0}, expected[END_BYTES];
  size_t got = 0;
  status = disk->ops->read(disk, file, 0, found, sizeof found, &got, err);
  disk->ops->close(disk, file);
  if (status != STATUS_OK) return status;
  struct wal_end end = {le_load(found + SEQUENCE_AT, 8), le_load(found + SEGMENT_ID_AT, 8),
                        le_load(found + OFFSET_AT, 8)};
  encode(end, expected);
  if (got < sizeof found || memcmp(found, expected, sizeof found) != 0)
    return error_set(err, STATUS_CORRUPT, WAL_END_NAME ": the file is damaged");
  *out = end;
  return STATUS_OK;
}

enum status wal_end_write(struct disk *disk, struct disk_file **file, struct wal_end end, struct error *err) {
  enum status status = *file != NULL ? STATUS_OK : disk->ops->open(disk, WAL_END_NAME, DISK_OPEN_WRITE, file, err);
  if (status == STATUS_NOT_FOUND) status = disk->ops->open(disk, WAL_END_NAME, DISK_CREATE_IN_PLACE, file, err);
  uint8_t encoded[END_BYTES];
  encode(end, encoded);
  return status == STATUS_OK ? disk->ops->write(disk, *file, 0, bytes_make(encoded, sizeof encoded), err) : status;
}

enum status wal_end_sync(struct disk *disk, struct error *err) {
  struct disk_file *file;
  enum status status = disk->ops->open(disk, WAL_END_NAME, DISK_OPEN_WRITE, &file, err);
  if (status == STATUS_OK) {
    status = disk->ops->sync(disk, file, err);
    disk->ops->close(disk, file);
  }
  return status == STATUS_NOT_FOUND || status == STATUS_DISK_FULL ? STATUS_OK : status;
}
