#include "server/backup_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>

#include "base/check.h"
#include "kvsm/kvsm_check.h"

enum { READ_BYTES = 1 << 18 };

static enum status open_file(const char *path, int *fd, struct error *err) {
  bool is_stdin = strcmp(path, "-") == 0;
  if (is_stdin && isatty(STDIN_FILENO))
    return error_set(err, STATUS_INVALID, "standard input is a terminal; expected a backup from a pipe or a file");
  *fd = is_stdin ? fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, 0) : open(path, O_RDONLY | O_CLOEXEC);
  if (*fd >= 0) return STATUS_OK;
  int code = errno;
  const char *slash = strrchr(path, '/');
  return error_set(err, code == ENOENT ? STATUS_NOT_FOUND : STATUS_IO, "open %s: %s", slash != NULL ? slash + 1 : path,
                   errno_text(code).text);
}

/* Reads READ_BYTES, or fewer at the end of the file. zlib passes a file through if it is not compressed. */
static enum status read_piece(gzFile file, uint8_t *memory, struct bytes *piece, struct error *err) {
  int got = gzread(file, memory, READ_BYTES), code = errno, problem;
  gzerror(file, &problem);
  CHECK(problem != Z_MEM_ERROR);
  if (problem == Z_ERRNO) return error_set(err, STATUS_IO, "read: %s", errno_text(code).text);
  if (problem == Z_BUF_ERROR)
    return error_set(err, STATUS_CORRUPT, "the gzip data is truncated: the file was cut; copy or download it again");
  if (problem != Z_OK || got < 0)
    return error_set(err, STATUS_CORRUPT, "the gzip data is damaged; copy or download the file again, as binary data");
  *piece = bytes_make(memory, (size_t)got);
  return STATUS_OK;
}

struct progress {
  uint64_t bytes; /* of the snapshot */
  bool has_header;
};

/* Leaves out the empty lines after the last line, which `etcdctl snapshot save` stores. */
static enum status feed_piece(struct kvsm_restore *restore, struct bytes piece, struct progress *progress,
                              struct error *err) {
  while (piece.len > 0) {
    const uint8_t *newline = memchr(piece.data, '\n', piece.len);
    struct bytes line = {0};
    bytes_take(&piece, newline != NULL ? (size_t)(newline - piece.data) + 1 : piece.len, &line);
    if (line.data == newline && kvsm_restore_complete(restore)) continue;
    progress->bytes += line.len;
    enum status status = kvsm_restore_feed(restore, line, err);
    if (status != STATUS_OK) return status;
    if (newline != NULL) progress->has_header = true;
  }
  return STATUS_OK;
}

static enum status feed_file(gzFile file, struct kvsm_restore *restore, struct progress *progress, struct error *err) {
  uint8_t *memory = xmalloc(READ_BYTES);
  struct bytes piece = {0};
  enum status status;
  do {
    status = read_piece(file, memory, &piece, err);
    if (status == STATUS_OK) status = feed_piece(restore, piece, progress, err);
  } while (status == STATUS_OK && piece.len == READ_BYTES);
  free(memory);
  return status;
}

static enum status read_file(const char *path, bool only_checks, struct kvsm *sm, uint64_t *bytes, struct error *err) {
  int fd = -1;
  enum status status = open_file(path, &fd, err);
  if (status != STATUS_OK) return status;
  struct stat about;
  bool has_size = fstat(fd, &about) == 0 && S_ISREG(about.st_mode);
  gzFile file = gzdopen(fd, "rb");
  CHECK(file != NULL);
  struct kvsm_restore *restore = kvsm_restore_begin();
  struct progress progress = {0};
  struct error why = {""};
  kvsm_restore_allow_version_1(restore);
  if (only_checks) kvsm_restore_only_check(restore);
  /* zlib cannot wait for a non-blocking pipe. Another process can share the flag, so it is set again afterwards. */
  int flags = fcntl(fd, F_GETFL);
  fcntl(fd, F_SETFL, flags & ~O_NONBLOCK);
  status = feed_file(file, restore, &progress, &why);
  fcntl(fd, F_SETFL, flags);
  gzclose(file);
  if (status == STATUS_OK)
    status = kvsm_restore_finish(restore, sm, &why);
  else
    kvsm_restore_abort(restore);
  *bytes = status != STATUS_OK && has_size ? (uint64_t)about.st_size : progress.bytes;
  if (status == STATUS_OK) return status;
  bool is_other_file = status == STATUS_CORRUPT && !progress.has_header;
  static const char not_a_backup[] =
      "; the file is not a backup as a node writes it, which is UTF-8 text without CRLF or a byte order mark";
  return error_set(err, status, "%s%s", why.text, is_other_file ? not_a_backup : "");
}

enum status backup_file_read(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err) {
  return read_file(path, false, sm, bytes, err);
}

enum status backup_file_check(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err) {
  return read_file(path, true, sm, bytes, err);
}
