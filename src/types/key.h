/* A key is any bytes. A TEXT KEY is UTF-8 without NUL; any other key is a BINARY KEY, and needs BINARY_KEYS_LEVEL.
 *
 * Only etcd's API carries bytes. The other APIs, snapshots and logs carry the SPELLING of a key, which is UTF-8:
 *   - A text key is spelled as itself.
 *   - A binary key is spelled as its longest text prefix, a NUL, and each further byte as %XX in upper case.
 * So each key has exactly one spelling. Spellings keep neither the order nor the prefixes of their keys, so a node
 * converts them at its edge, and works with the real bytes. Any thread may call these functions. */
#ifndef KV_TYPES_KEY_H
#define KV_TYPES_KEY_H

#include "base/bytes.h"

enum { KEY_ESCAPE_CHARS = 3 }; /* %XX */

/* Returns the length of the longest text prefix. */
size_t key_text_bytes(struct bytes key);
static inline bool key_is_text(struct bytes key) {
  return key_text_bytes(key) == key.len;
}

/* Returns the spelling of a key or prefix: `key` itself for a text key, and otherwise a view of `scratch`. */
struct bytes key_spell(struct bytes key, struct buffer *scratch);
/* Replaces the spelling at the end of `text`, from the offset `start` on, with its key. Never moves the buffer.
 * Returns NULL, or a static message that says why this is no spelling; then these bytes are undefined. */
const char *key_unspell(struct buffer *text, size_t start);

/* Returns at most `max` bytes from the beginning of a key, for a message. A text key stays text. */
struct bytes key_shorten(struct bytes key, size_t max);

#endif
