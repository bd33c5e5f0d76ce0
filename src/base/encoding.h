/* Text encodings: Base64 and UTF-8. Any thread may call these functions. */
#ifndef KV_BASE_ENCODING_H
#define KV_BASE_ENCODING_H

#include "base/bytes.h"
#include "base/status.h"

/* Appends the Base64 text of `view` to `out`: standard alphabet, with padding (RFC 4648, section 4). */
void base64_encode(struct bytes view, struct buffer *out);
/* Appends the decoded bytes to `out`. Returns STATUS_INVALID and leaves `out` unchanged if a character, the length or
 * the padding is wrong, or if unused bits are not zero. */
enum status base64_decode(struct bytes text, struct buffer *out);
/* Like base64_decode, but as Go decodes: skips CR and LF anywhere, and ignores the unused bits. */
enum status base64_decode_lenient(struct bytes text, struct buffer *out);

/* Returns whether the bytes are valid UTF-8 (RFC 3629), without surrogates and overlong forms. NUL is valid. */
bool utf8_valid(struct bytes view);
size_t utf8_valid_prefix(struct bytes view);
/* Returns whether the bytes are UTF-8 without a NUL. ASCII characters in UTF-16 are valid UTF-8, but have NULs. */
bool utf8_is_text(struct bytes view);

static inline bool utf8_continues(uint8_t byte) {
  return (byte & 0xC0) == 0x80;
}

/* Returns the length of the non-ASCII character at `at`, or 0 if it is malformed. Its first byte limits the range of
 * the second one. This excludes overlong forms, surrogates and anything above U+10FFFF (RFC 3629, section 4). */
static inline size_t utf8_multibyte_len(const uint8_t *at, size_t left) {
  uint8_t first = at[0];
  if (first < 0xC2 || first > 0xF4 || left < 2) return 0;
  if (first < 0xE0) return utf8_continues(at[1]) ? 2 : 0;
  uint8_t second_min = first == 0xE0 ? 0xA0 : first == 0xF0 ? 0x90 : 0x80;
  uint8_t second_max = first == 0xED ? 0x9F : first == 0xF4 ? 0x8F : 0xBF;
  if (at[1] < second_min || at[1] > second_max || left < 3 || !utf8_continues(at[2])) return 0;
  if (first < 0xF0) return 3;
  return left >= 4 && utf8_continues(at[3]) ? 4 : 0;
}

#endif
