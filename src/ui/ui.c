#include "ui/ui.h"

#include "base/check.h"

#include <string.h>
#include <zlib.h>

/* The build makes this table (ui_files.S in the Makefile). The last row has a NULL name. */
extern const struct ui_file embedded_ui_files[];

enum {
  READ_BYTES = 65536,
  GZIP_FORMAT = 16 + MAX_WBITS, /* windowBits value that selects gzip in inflateInit2 and deflateInit2 */
  /* Compression level. On recordings, it is twice as fast as zlib's default level, and the output is 10 % larger. */
  FAST_LEVEL = 3,
  MEMORY_LEVEL = 8 /* memLevel for deflateInit2; the default of zlib */
};

const struct ui_file *ui_file_find(struct bytes name) {
  for (const struct ui_file *file = embedded_ui_files; file->name != NULL; file++)
    if (bytes_equal(name, bytes_of(file->name))) return file;
  return NULL;
}

const char *ui_file_type(const struct ui_file *file) {
  static const char *const types[][2] = {{".html", "text/html; charset=utf-8"},
                                         {".css", "text/css; charset=utf-8"},
                                         {".js", "text/javascript; charset=utf-8"},
                                         {".svg", "image/svg+xml"}};
  const char *suffix = strrchr(file->name, '.');
  for (size_t i = 0; suffix != NULL && i < sizeof types / sizeof *types; i++)
    if (strcmp(suffix, types[i][0]) == 0) return types[i][1];
  UNREACHABLE("a file in src/ui has no known media type");
}

void ui_file_read(const struct ui_file *file, struct buffer *out) {
  z_stream stream = {.next_in = (Bytef *)(uintptr_t)file->gzip, .avail_in = (uInt)file->gzip_bytes};
  int status = inflateInit2(&stream, GZIP_FORMAT);
  while (status == Z_OK) {
    buffer_reserve(out, READ_BYTES);
    stream.next_out = out->data + out->len;
    stream.avail_out = READ_BYTES;
    status = inflate(&stream, Z_NO_FLUSH);
    out->len += READ_BYTES - stream.avail_out;
  }
  CHECK(status == Z_STREAM_END);
  inflateEnd(&stream);
}

void ui_compress(struct bytes text, struct buffer *out) {
  z_stream stream = {.next_in = (Bytef *)(uintptr_t)text.data, .avail_in = (uInt)text.len};
  CHECK(text.len <= UINT32_MAX);
  CHECK(deflateInit2(&stream, FAST_LEVEL, Z_DEFLATED, GZIP_FORMAT, MEMORY_LEVEL, Z_DEFAULT_STRATEGY) == Z_OK);
  size_t bytes_max = deflateBound(&stream, text.len);
  stream.next_out = buffer_reserve(out, bytes_max);
  stream.avail_out = (uInt)bytes_max;
  CHECK(deflate(&stream, Z_FINISH) == Z_STREAM_END);
  out->len += stream.total_out;
  deflateEnd(&stream);
}
