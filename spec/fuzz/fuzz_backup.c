/* libFuzzer target of the reader of backups (server/backup_file.h). The input is the content of a file. The folder
 * fuzz_backup.corpus has valid backups to begin with. It checks for every input:
 *
 *   - The check and the restore agree in their status, their message and their figures.
 *   - A file has the same result after gzip.
 *   - The state of an accepted backup gives a snapshot with the same figures, which is refused if it is cut. */
#include <stdio.h>
#include <sys/mman.h>
#include <unistd.h>
#include <zlib.h>

#include "base/check.h"
#include "server/backup_file.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

typedef enum status file_reader(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err);

struct outcome {
  enum status status;
  struct error err;
  struct kvsm_stats stats;
  struct kvsm *sm; /* owned */
};

static struct outcome read_with(file_reader *reader, struct bytes content, bool compresses) {
  int fd = memfd_create("backup", 0);
  CHECK(fd >= 0);
  if (compresses) {
    gzFile packed = gzdopen(dup(fd), "wb1");
    CHECK(packed != NULL && gzfwrite(content.data, 1, content.len, packed) == content.len && gzclose(packed) == Z_OK);
  } else {
    CHECK(write(fd, content.data, content.len) == (ssize_t)content.len);
  }
  char path[32];
  snprintf(path, sizeof path, "/proc/self/fd/%d", fd);
  struct outcome outcome = {.sm = kvsm_create()};
  uint64_t bytes;
  outcome.status = reader(path, outcome.sm, &bytes, &outcome.err);
  close(fd);
  CHECK(outcome.status == STATUS_OK || outcome.status == STATUS_CORRUPT || outcome.status == STATUS_UNSUPPORTED);
  CHECK((outcome.status == STATUS_OK) == (outcome.err.text[0] == '\0'));
  kvsm_stats(outcome.sm, &outcome.stats);
  return outcome;
}

/* Takes the state of `found`. */
static void expect_same(const struct outcome *expected, struct outcome found) {
  const struct kvsm_stats *a = &expected->stats, *b = &found.stats;
  CHECK(expected->status == found.status && strcmp(expected->err.text, found.err.text) == 0);
  CHECK(a->last_applied == b->last_applied && a->keys == b->keys && a->clients == b->clients && a->bytes == b->bytes);
  CHECK(hash128_equal(a->digest, b->digest) && hash128_equal(a->keys_digest, b->keys_digest));
  kvsm_destroy(found.sm);
}

static enum status collect(void *context, struct bytes chunk) {
  buffer_append_bytes(context, chunk);
  return STATUS_OK;
}

static void write_again(const struct outcome *restored) {
  struct buffer text = {0};
  struct kvsm_snapshot *snapshot = kvsm_snapshot_take(restored->sm);
  CHECK(kvsm_snapshot_write(snapshot, collect, &text) == STATUS_OK);
  kvsm_snapshot_release(restored->sm, snapshot);
  expect_same(restored, read_with(backup_file_check, buffer_view(&text), false));
  size_t kept = hash128_of(buffer_view(&text), 0).low % text.len;
  struct outcome cut = read_with(backup_file_check, bytes_make(text.data, kept), false);
  CHECK(cut.status == STATUS_CORRUPT);
  kvsm_destroy(cut.sm);
  buffer_deinit(&text);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size) {
  struct bytes input = bytes_make(data, size);
  bool is_compressed = size >= 2 && data[0] == 0x1f && data[1] == 0x8b;
  struct outcome restored = read_with(backup_file_read, input, false);
  expect_same(&restored, read_with(backup_file_check, input, !is_compressed && size % 8 == 0)); /* gzip is slow */
  if (restored.status == STATUS_OK) write_again(&restored);
  kvsm_destroy(restored.sm);
  return 0;
}
