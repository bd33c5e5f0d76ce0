/* Reads the parts of one line of a snapshot (snapshot_format.h). Each value has exactly one accepted form.
 *
 * The functions return false if the line does not continue with the expected text. The position in the line is then
 * undefined. Any thread may call them. */
#ifndef KV_KVSM_SNAPSHOT_LINE_H
#define KV_KVSM_SNAPSHOT_LINE_H

#include "base/bytes.h"

struct line {
  const uint8_t *at;
  const uint8_t *end; /* without the newline */
};

/* Skips `text`. If the line does not continue with it, the position does not change. */
static inline bool line_take_text(struct line *line, const char *text) {
  size_t len = strlen(text);
  if ((size_t)(line->end - line->at) < len || memcmp(line->at, text, len) != 0) return false;
  line->at += len;
  return true;
}

static inline bool line_at_end(const struct line *line) {
  return line->at == line->end;
}

static inline bool line_take_number(struct line *line, uint64_t max, uint64_t *out) {
  const uint8_t *first = line->at, *at = first;
  uint64_t number = 0;
  for (; at < line->end && *at >= '0' && *at <= '9'; at++) {
    uint64_t digit = *at - (uint64_t)'0';
    if (number >= UINT64_MAX / 10 && (number > UINT64_MAX / 10 || digit > UINT64_MAX % 10)) return false;
    number = number * 10 + digit;
  }
  if (at == first || (at - first > 1 && *first == '0') || number > max) return false;
  line->at = at;
  *out = number;
  return true;
}

/* Reads an int64_t, and returns its bits. */
bool line_take_signed(struct line *line, uint64_t *out);
/* Reads HEX_CHARS hex digits in lower case. */
bool line_take_hex(struct line *line, uint64_t *out);
/* Reads a string of valid UTF-8. `out` points into the line, or to `scratch` if there are escapes. */
bool line_take_string(struct line *line, struct buffer *scratch, struct bytes *out);
/* Decodes a base64 string into `scratch`. */
bool line_take_base64(struct line *line, struct buffer *scratch, struct bytes *out);

#endif
