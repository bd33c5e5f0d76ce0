#include "types/key.h"

#include "base/encoding.h"

static const char digits[] = "0123456789ABCDEF";

size_t key_text_bytes(struct bytes key) {
  size_t at = 0;
  for (; key.len - at >= 8; at += 8) { /* every write asks this, and most keys have only the bytes 1 to 127 */
    uint64_t word = le_load(key.data + at, 8);
    if (((word | (word - UINT64_C(0x0101010101010101))) & UINT64_C(0x8080808080808080)) != 0) break;
  }
  while (at < key.len && key.data[at] != 0 && key.data[at] < 0x80)
    at++;
  if (at == key.len) return at;
  return at + utf8_valid_prefix(bytes_make(key.data + at, strnlen((const char *)key.data + at, key.len - at)));
}

struct bytes key_spell(struct bytes key, struct buffer *scratch) {
  size_t at = key_text_bytes(key);
  if (at == key.len) return key;
  buffer_clear(scratch);
  buffer_reserve(scratch, at + 1 + KEY_ESCAPE_CHARS * (key.len - at));
  buffer_append(scratch, key.data, at);
  buffer_append_byte(scratch, '\0');
  for (; at < key.len; at++)
    buffer_append(scratch, (char[]){'%', digits[key.data[at] >> 4], digits[key.data[at] & 15]}, KEY_ESCAPE_CHARS);
  return buffer_view(scratch);
}

/* Returns -1 unless the character is a hex digit in upper case. */
static int digit_value(uint8_t character) {
  if (character >= '0' && character <= '9') return character - '0';
  return character >= 'A' && character <= 'F' ? character - 'A' + 10 : -1;
}

const char *key_unspell(struct buffer *text, size_t start) {
  static const char misspelled[] =
      "must not contain NUL, except in a binary key: its longest text prefix, NUL, and each further byte as %XX";
  if (text->len == start) return NULL;
  uint8_t *key = text->data + start;
  const size_t spelled_bytes = text->len - start, text_bytes = key_text_bytes(bytes_make(key, spelled_bytes));
  if (text_bytes == spelled_bytes) return NULL;
  if (key[text_bytes] != '\0') return "not valid UTF-8";
  size_t len = text_bytes;
  for (size_t at = text_bytes + 1; at < spelled_bytes; at += KEY_ESCAPE_CHARS) {
    if (spelled_bytes - at < KEY_ESCAPE_CHARS || key[at] != '%') return misspelled;
    int high = digit_value(key[at + 1]), low = digit_value(key[at + 2]);
    if (high < 0 || low < 0) return misspelled;
    key[len++] = (uint8_t)(high * 16 + low);
  }
  if (len == text_bytes || key_text_bytes(bytes_make(key + text_bytes, len - text_bytes)) > 0) return misspelled;
  text->len = start + len;
  return NULL;
}

struct bytes key_shorten(struct bytes key, size_t max) {
  enum { CONTINUATION_BYTES_MAX = 3 };
  if (key.len <= max) return key;
  key.len = max;
  while (key.len > 0 && max - key.len < CONTINUATION_BYTES_MAX && (key.data[key.len] & 0xC0) == 0x80)
    key.len--;
  return key;
}
