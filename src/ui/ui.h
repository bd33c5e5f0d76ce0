/* The files of the web pages, embedded in the program. src/ui/README.md describes the pages. The build
 * compresses each file with gzip. All functions can be called by any thread. */
#ifndef KV_UI_UI_H
#define KV_UI_UI_H

#include "base/bytes.h"

struct ui_file {
  const char *name; /* file name without its directory, such as "index.html" */
  const uint8_t *gzip;
  size_t gzip_bytes;
};

/* Returns the embedded file with this name, or NULL if there is none. */
const struct ui_file *ui_file_find(struct bytes name);
/* Returns the media type of a file. The text is static. */
const char *ui_file_type(const struct ui_file *file);
/* Appends the uncompressed content of a file. */
void ui_file_read(const struct ui_file *file, struct buffer *out);
/* Compresses `text` with gzip, and appends the result to `out`. Use this function for data embedded in a page. */
void ui_compress(struct bytes text, struct buffer *out);

#endif
