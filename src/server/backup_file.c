#include "server/backup_file.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <zlib.h>

#include "base/check.h"
#include "base/file_kind.h"
#include "kvsm/kvsm_check.h"

enum { READ_BYTES = 1 << 18, QUOTE_CHARS_MAX = 160 };

static const char header_start[] = "{\"format\":\"kvserver-snapshot\"";
static const char reformatted_header[] = "\"format\": \"kvserver-snapshot\"";
static const char trailer_start[] = "{\"keys\":";

/* ---- from the text of a file to the exact lines of a snapshot ---- */

struct text {
  struct kvsm_restore *restore;
  uint64_t fed_bytes;
  bool is_after_return;                         /* the previous line ended with a carriage return */
  uint8_t line_start[sizeof trailer_start - 1]; /* the first bytes of the current line */
  size_t line_start_len;
  uint8_t last_byte; /* of the current line */
};

static enum status feed(struct text *text, struct bytes part, struct error *err) {
  text->fed_bytes += part.len;
  return kvsm_restore_feed(text->restore, part, err);
}

/* Feeds a part of a line, which has no line end. */
static enum status feed_part(struct text *text, struct bytes part, struct error *err) {
  for (size_t i = 0; i < part.len && text->line_start_len < sizeof text->line_start; i++)
    text->line_start[text->line_start_len++] = part.data[i];
  text->last_byte = part.data[part.len - 1];
  text->is_after_return = false;
  return feed(text, part, err);
}

/* A line ends with LF, CR or CRLF; or with CRCRLF, if the file was converted twice. */
static enum status feed_line_end(struct text *text, uint8_t byte, struct error *err) {
  bool has_ended = text->is_after_return || kvsm_restore_complete(text->restore);
  text->is_after_return = byte == '\r';
  text->line_start_len = 0;
  return has_ended ? STATUS_OK : feed(text, bytes_of("\n"), err);
}

static size_t length_before(struct bytes piece, uint8_t byte) {
  const uint8_t *found = memchr(piece.data, byte, piece.len);
  return found == NULL ? piece.len : (size_t)(found - piece.data);
}

static enum status feed_piece(struct text *text, struct bytes piece, struct error *err) {
  enum status status = STATUS_OK;
  while (status == STATUS_OK && piece.len > 0) {
    size_t len = length_before(bytes_make(piece.data, length_before(piece, '\n')), '\r');
    status = len > 0 ? feed_part(text, bytes_make(piece.data, len), err) : feed_line_end(text, piece.data[0], err);
    size_t used = len > 0 ? len : 1;
    piece = bytes_make(piece.data + used, piece.len - used);
  }
  return status;
}

/* Adds the newline only to a whole last line, so that a file that was cut anywhere else is reported as cut. */
static enum status feed_end(struct text *text, struct error *err) {
  bool is_trailer = bytes_equal(bytes_make(text->line_start, text->line_start_len), bytes_of(trailer_start));
  return is_trailer && text->last_byte == '}' ? feed_line_end(text, '\n', err) : STATUS_OK;
}

/* ---- naming the cause ---- */

/* Describes a file that does not begin like a backup. Leaves `cause` empty if the file does. Quotes only a line of
 * printable ASCII, so that the file cannot send commands to a terminal. */
static void find_cause(struct bytes head, struct error *cause) {
  size_t compared = head.len < strlen(header_start) ? head.len : strlen(header_start);
  if (head.len == 0) {
    error_set(cause, STATUS_CORRUPT, "the file is empty; the download may have failed");
    return;
  }
  if (memcmp(head.data, header_start, compared) == 0) return;
  size_t len = 0;
  while (len < head.len && len < QUOTE_CHARS_MAX && head.data[len] >= ' ' && head.data[len] <= '~')
    len++;
  bool is_text =
      len > 0 && (len == head.len || len == QUOTE_CHARS_MAX || head.data[len] == '\r' || head.data[len] == '\n');
  const char *kind = file_kind_explain(head);
  if (kind == NULL && memmem(head.data, head.len, reformatted_header, strlen(reformatted_header)) != NULL)
    kind = "a backup that a JSON tool has reformatted; use the file as the node sent it";
  if (kind == NULL) kind = "not a backup from GET /backup, or its beginning is damaged";
  error_set(cause, STATUS_CORRUPT, "the file is %s%s%.*s", kind, is_text ? ". It begins with: " : "",
            is_text ? (int)len : 0, (const char *)head.data);
}

/* ---- the file ---- */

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
  /* zlib 1.3.2 needs four bytes to recognize gzip, and passes a shorter file through. */
  bool is_cut_header = got >= 2 && gztell(file) < 4 && memcmp(memory, "\x1f\x8b", 2) == 0;
  if (problem == Z_BUF_ERROR || is_cut_header)
    return error_set(err, STATUS_CORRUPT, "the gzip data is truncated: the file was cut; copy or download it again");
  if (problem != Z_OK || got < 0)
    return error_set(err, STATUS_CORRUPT, "the gzip data is damaged; copy or download the file again, as binary data");
  *piece = bytes_make(memory, (size_t)got);
  return STATUS_OK;
}

/* Feeds the whole file, and sets `cause` as find_cause does. */
static enum status feed_file(gzFile file, struct text *text, struct error *cause, struct error *err) {
  uint8_t *memory = xmalloc(READ_BYTES);
  enum status read = STATUS_OK, parsed = STATUS_OK;
  for (bool is_first = true, has_more = true; has_more; is_first = false) {
    struct bytes piece = {0}, mark = bytes_of(BYTE_ORDER_MARK);
    read = read_piece(file, memory, &piece, err);
    if (read != STATUS_OK) break;
    has_more = piece.len == READ_BYTES;
    if (is_first && piece.len >= mark.len && memcmp(piece.data, mark.data, mark.len) == 0)
      bytes_take(&piece, mark.len, &mark);
    if (is_first) find_cause(piece, cause);
    if (parsed == STATUS_OK) parsed = feed_piece(text, piece, err);
    /* Damaged gzip data yields wrong text before its checksum shows the damage. So such a file is read to its end. */
    if (parsed != STATUS_OK && gzdirect(file)) break;
  }
  free(memory);
  if (read == STATUS_OK) return parsed == STATUS_OK ? feed_end(text, err) : parsed;
  cause->text[0] = '\0';
  return read;
}

static enum status read_file(const char *path, bool only_checks, struct kvsm *sm, uint64_t *bytes, struct error *err) {
  int fd = -1;
  enum status status = open_file(path, &fd, err);
  if (status != STATUS_OK) return status;
  struct stat about;
  bool has_size = fstat(fd, &about) == 0 && S_ISREG(about.st_mode);
  gzFile file = gzdopen(fd, "rb");
  CHECK(file != NULL);
  struct text text = {.restore = kvsm_restore_begin()};
  struct error cause = {""}, why = {""};
  kvsm_restore_allow_version_1(text.restore);
  if (only_checks) kvsm_restore_only_check(text.restore);
  /* zlib cannot wait for a non-blocking pipe. Another process can share the flag, so it is set again afterwards. */
  int flags = fcntl(fd, F_GETFL);
  fcntl(fd, F_SETFL, flags & ~O_NONBLOCK);
  status = feed_file(file, &text, &cause, &why);
  fcntl(fd, F_SETFL, flags);
  gzclose(file);
  if (status == STATUS_OK)
    status = kvsm_restore_finish(text.restore, sm, &why);
  else
    kvsm_restore_abort(text.restore);
  *bytes = status != STATUS_OK && has_size ? (uint64_t)about.st_size : text.fed_bytes;
  if (status == STATUS_OK) return status;
  if (cause.text[0] == '\0') return error_set(err, status, "%s", why.text);
  return error_set(err, status, "line 1: %s: %s",
                   text.fed_bytes == 0 ? "the snapshot ends before its last line is complete"
                                       : "this is not the header of a snapshot",
                   cause.text);
}

enum status backup_file_read(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err) {
  return read_file(path, false, sm, bytes, err);
}

enum status backup_file_check(const char *path, struct kvsm *sm, uint64_t *bytes, struct error *err) {
  return read_file(path, true, sm, bytes, err);
}
