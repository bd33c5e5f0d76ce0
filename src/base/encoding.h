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

#endif
