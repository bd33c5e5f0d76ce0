/* The file is a list of blocks: u32 length, as many bytes, u64 checksum; little endian. The first block has four u64:
 * HISTORY_FILE_VERSION, the id of the cluster, and the index and term of the snapshot. The others have the copy. Each
 * checksum is the seed of the next one, so no block of another file passes. */
#include "server/history_file.h"

#include "base/ending.h"
#include "base/log.h"
#include "base/machine.h"
#include "base/thresholds.h"
#include "kvsm/growth.h"
#include "kvsm/history_copy.h"

enum {
  HISTORY_FILE_VERSION = 2,
  LENGTH_BYTES = 4,
  NUMBER_BYTES = 8,
  HEAD_BYTES = 4 * NUMBER_BYTES,
  SAVE_US_MAX = 2000000, /* a stop takes at most this much longer, plus one write */
  GIVE_UP_US = 50000     /* the time before the exit that is kept for reporting and removing an incomplete file */
};
#define BLOCK_BYTES_MAX threshold(THRESHOLD_LOAD_PIECE_BYTES)

struct blocks {
  struct disk *disk;
  struct disk_file *file;
  uint64_t offset;
  uint64_t checksum;
  struct buffer block; /* with its length */
  struct error why;

  uint64_t bytes_max, deadline_us; /* for writing */
  uint64_t slowest_us;             /* for writing: the longest time that a block has taken */
  struct bytes unread;             /* for reading: the rest of `block` */
};

static struct bytes encode_head(struct kvsm *sm, uint64_t version, struct snapshot_mark snapshot,
                                uint8_t out[HEAD_BYTES]) {
  struct members members;
  kvsm_members(sm, &members);
  const uint64_t numbers[] = {version, members.cluster, snapshot.index, snapshot.term};
  for (size_t i = 0; i < HEAD_BYTES / NUMBER_BYTES; i++)
    le_store(out + i * NUMBER_BYTES, numbers[i], NUMBER_BYTES);
  return bytes_make(out, HEAD_BYTES);
}

static void close_blocks(struct blocks *blocks) {
  if (blocks->file != NULL) blocks->disk->ops->close(blocks->disk, blocks->file);
  buffer_deinit(&blocks->block);
}

/* ---- saving ---- */

static enum status write_block(struct blocks *blocks) {
  struct buffer *block = &blocks->block;
  if (block->len == LENGTH_BYTES) return STATUS_OK;
  le_store(block->data, block->len - LENGTH_BYTES, LENGTH_BYTES);
  blocks->checksum = hash64_of(buffer_view(block), blocks->checksum);
  buffer_append_le(block, blocks->checksum, NUMBER_BYTES);
  if (blocks->offset + block->len > blocks->bytes_max)
    return error_set(&blocks->why, STATUS_DISK_FULL, "the disk needs its free space for the next snapshot");
  const uint64_t start_us = machine_clock_us();
  if (start_us > blocks->deadline_us || start_us + blocks->slowest_us + GIVE_UP_US > ending_deadline_us())
    return error_set(&blocks->why, STATUS_TIMEOUT, "the 2 s of a stop are too short for writing it");
  enum status status =
      blocks->disk->ops->write(blocks->disk, blocks->file, blocks->offset, buffer_view(block), &blocks->why);
  const uint64_t took_us = machine_clock_us() - start_us;
  if (took_us > blocks->slowest_us) blocks->slowest_us = took_us;
  blocks->offset += block->len;
  block->len = LENGTH_BYTES;
  return status;
}

static enum status add_bytes(void *context, struct bytes bytes) {
  struct blocks *blocks = context;
  enum status status = STATUS_OK;
  while (status == STATUS_OK && bytes.len > 0) {
    size_t room = BLOCK_BYTES_MAX - blocks->block.len;
    struct bytes part = {0};
    bytes_take(&bytes, bytes.len < room ? bytes.len : room, &part);
    buffer_append_bytes(&blocks->block, part);
    if (part.len == room) status = write_block(blocks);
  }
  return status;
}

void history_file_save(struct disk *disk, struct kvsm *sm, struct snapshot_mark snapshot) {
  if (snapshot.index == 0 || snapshot.index > kvsm_last_applied(sm) || kvsm_lacks_keys(sm)) return;
  struct blocks blocks = {.disk = disk, .deadline_us = machine_clock_us() + SAVE_US_MAX};
  uint64_t free_bytes = 0, needed_bytes = kvsm_data_size(sm).snapshot_bytes;
  enum status status = disk->ops->free_bytes(disk, &free_bytes, &blocks.why);
  /* The file is optional, so it leaves room for a snapshot, and for the log. */
  blocks.bytes_max = free_bytes > needed_bytes ? (free_bytes - needed_bytes) / 2 : 0;
  buffer_append_le(&blocks.block, 0, LENGTH_BYTES);
  buffer_append_bytes(&blocks.block, encode_head(sm, HISTORY_FILE_VERSION, snapshot, (uint8_t[HEAD_BYTES]){0}));
  if (status == STATUS_OK) status = disk->ops->open(disk, HISTORY_FILE_NAME, DISK_CREATE, &blocks.file, &blocks.why);
  if (status == STATUS_OK) status = write_block(&blocks);
  if (status == STATUS_OK) status = history_copy_write(sm, snapshot.index, add_bytes, &blocks);
  if (status == STATUS_OK) status = write_block(&blocks);
  close_blocks(&blocks);
  if (status == STATUS_OK) {
    LOG_INFO("server", "history_saved", LOG_U64("bytes", blocks.offset));
    return;
  }
  LOG_WARN("server", "history_not_saved", LOG_STR("why", blocks.why.text));
  (void)disk->ops->remove(disk, HISTORY_FILE_NAME, NULL);
}

/* ---- loading ---- */

static bool read_bytes(struct blocks *blocks, size_t bytes) {
  size_t got = 0;
  enum status status = blocks->disk->ops->read(blocks->disk, blocks->file, blocks->offset,
                                               buffer_reserve(&blocks->block, bytes), bytes, &got, &blocks->why);
  blocks->offset += got;
  blocks->block.len += got;
  return status == STATUS_OK && got == bytes;
}

static bool read_block(struct blocks *blocks) {
  struct buffer *block = &blocks->block;
  buffer_clear(block);
  if (!read_bytes(blocks, LENGTH_BYTES)) return false;
  size_t bytes = le_load(block->data, LENGTH_BYTES);
  if (bytes > BLOCK_BYTES_MAX || !read_bytes(blocks, bytes + NUMBER_BYTES)) return false;
  blocks->checksum = hash64_of(bytes_make(block->data, LENGTH_BYTES + bytes), blocks->checksum);
  if (blocks->checksum != le_load(block->data + LENGTH_BYTES + bytes, NUMBER_BYTES)) return false;
  blocks->unread = bytes_make(block->data + LENGTH_BYTES, bytes);
  return true;
}

static struct bytes next_bytes(void *context, size_t bytes_max) {
  struct blocks *blocks = context;
  struct bytes part = {0};
  if (blocks->unread.len > 0 || read_block(blocks))
    bytes_take(&blocks->unread, blocks->unread.len < bytes_max ? blocks->unread.len : bytes_max, &part);
  return part;
}

/* Returns why the history was not loaded; NULL if it was. */
static const char *load(struct blocks *blocks, struct kvsm *sm, struct snapshot_mark snapshot) {
  struct bytes head = next_bytes(blocks, SIZE_MAX);
  if (head.len == 0) return blocks->why.text;
  for (uint64_t version = 1; version <= HISTORY_FILE_VERSION; version++)
    if (bytes_equal(head, encode_head(sm, version, snapshot, (uint8_t[HEAD_BYTES]){0})))
      return history_copy_read(sm, version, next_bytes, blocks) ? NULL : blocks->why.text;
  return HISTORY_FILE_NAME " belongs to another snapshot, cluster or version";
}

void history_file_load(struct disk *disk, struct kvsm *sm, struct snapshot_mark snapshot) {
  struct blocks blocks = {.disk = disk, .why = {HISTORY_FILE_NAME " is damaged or incomplete"}};
  enum status status = disk->ops->open(disk, HISTORY_FILE_NAME, DISK_OPEN_READ, &blocks.file, &blocks.why);
  const char *why = status == STATUS_OK ? load(&blocks, sm, snapshot) : blocks.why.text;
  uint64_t first_index = history_start(kvsm_history(sm)) + 1;
  close_blocks(&blocks);
  if (status != STATUS_NOT_FOUND) (void)disk->ops->remove(disk, HISTORY_FILE_NAME, NULL);
  if (why == NULL)
    LOG_INFO("server", "history_loaded", LOG_U64("first_index", first_index));
  else if (status != STATUS_NOT_FOUND)
    LOG_WARN("server", "history_not_loaded", LOG_U64("first_index", first_index), LOG_STR("why", why));
  else if (snapshot.index > 0)
    LOG_INFO("server", "history_not_loaded", LOG_U64("first_index", first_index),
             LOG_STR("why", "the last stop has not saved it"));
}
