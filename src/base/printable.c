#include "base/printable.h"

#include "base/encoding.h"

enum {
  BLOCK_BYTES = 4096, /* the input for which room is reserved at once */
  GROWTH_MAX = 4,     /* \xNN for one byte */
  CHAR_BYTES_MAX = 4, /* the last character of a block can reach beyond it */
  MIXED_BYTES = 16,   /* after a byte that is not printable ASCII, others are likely to follow */
  WORD_BYTES = 8
};

static const char digits[] = "0123456789abcdef";

static bool is_printable_ascii(uint8_t byte) {
  return byte >= ' ' && byte <= '~';
}

static bool is_printable_word(const uint8_t *at) {
  const uint64_t ones = UINT64_C(0x0101010101010101), word = le_load(at, WORD_BYTES);
  return (((word - ones * ' ') | (word + ones) | word) & ones * 0x80) == 0;
}

size_t printable_ascii_bytes(struct bytes text) {
  size_t at = 0;
  while (text.len - at >= WORD_BYTES && is_printable_word(text.data + at))
    at += WORD_BYTES;
  while (at < text.len && is_printable_ascii(text.data[at]))
    at++;
  return at;
}

/* Returns the code point of a character with `len` bytes if it must be escaped, otherwise 0. */
static uint32_t mark_of(const uint8_t *at, size_t len) {
  if (at[0] == 0xc2) return at[1] <= 0x9f ? at[1] : 0;
  if (len != 3) return 0;
  const uint32_t point = (at[0] & 0x0fU) << 12 | (at[1] & 0x3fU) << 6 | (at[2] & 0x3fU);
  const bool is_mark = (point >= 0x200e && point <= 0x200f) || (point >= 0x2028 && point <= 0x202e) ||
                       (point >= 0x2066 && point <= 0x2069) || point == 0xfeff;
  return is_mark ? point : 0;
}

static uint8_t *store_mark(uint8_t *to, uint32_t point) {
  *to++ = '\\';
  *to++ = 'u';
  *to++ = '{';
  for (int shift = point > 0xff ? 12 : 4; shift >= 0; shift -= 4)
    *to++ = (uint8_t)digits[point >> shift & 15];
  *to++ = '}';
  return to;
}

/* The text of a byte that is not part of a longer character. A table spares binary data a branch per kind of byte. */
struct form {
  uint8_t text[GROWTH_MAX];
  uint8_t len;
};

#define DIGIT(n)          ((n) < 10 ? '0' + (n) : 'a' - 10 + (n))
#define LETTER(b)         ((b) == '\n' ? 'n' : (b) == '\r' ? 'r' : (b) == '\t' ? 't' : (b) == 0 ? '0' : 'x')
#define IS_KEPT(b, lines) (((b) >= ' ' && (b) <= '~') || ((lines) && ((b) == '\n' || (b) == '\t')))
#define FORM(b, lines)                                                                                                 \
  {                                                                                                                    \
    {IS_KEPT(b, lines) ? (b) : '\\', LETTER(b), DIGIT((b) / 16), DIGIT((b) % 16)}, IS_KEPT(b, lines)  ? 1              \
                                                                                   : LETTER(b) == 'x' ? 4              \
                                                                                                      : 2              \
  }
#define FORMS_4(b, lines)  FORM(b, lines), FORM((b) + 1, lines), FORM((b) + 2, lines), FORM((b) + 3, lines)
#define FORMS_16(b, lines) FORMS_4(b, lines), FORMS_4((b) + 4, lines), FORMS_4((b) + 8, lines), FORMS_4((b) + 12, lines)
#define FORMS_64(b, lines)                                                                                             \
  FORMS_16(b, lines), FORMS_16((b) + 16, lines), FORMS_16((b) + 32, lines), FORMS_16((b) + 48, lines)
#define FORMS(lines)                                                                                                   \
  { FORMS_64(0, lines), FORMS_64(64, lines), FORMS_64(128, lines), FORMS_64(192, lines) }

static const struct form forms[][256] = {[PRINTABLE_ONE_LINE] = FORMS(0), [PRINTABLE_KEEP_LINES] = FORMS(1)};

/* Converts the character at `from`, where `left` bytes remain. Returns its length. */
static size_t store_character(uint8_t **to, const uint8_t *from, size_t left, const struct form *form_of) {
  const uint8_t next = left > 1 ? from[1] : 0;
  const bool may_be_long = (from[0] >= 0xc2) & utf8_continues(next); /* one branch, which is rare in binary data */
  const size_t len = may_be_long ? utf8_multibyte_len(from, left) : 0;
  if (len == 0) {
    const struct form *form = &form_of[*from];
    memcpy(*to, form->text, GROWTH_MAX);
    *to += form->len;
    return 1;
  }
  const uint32_t mark = mark_of(from, len);
  if (mark != 0) {
    *to = store_mark(*to, mark);
    return len;
  }
  if (left >= CHAR_BYTES_MAX)
    memcpy(*to, from, CHAR_BYTES_MAX);
  else
    memcpy(*to, from, len);
  *to += len;
  return len;
}

/* Converts the characters that begin before `stop`. Returns the number of bytes that they have. */
static size_t append_block(struct buffer *out, struct bytes text, size_t stop, const struct form *form_of) {
  uint8_t *to = buffer_reserve(out, GROWTH_MAX * (stop + CHAR_BYTES_MAX));
  size_t at = 0;
  while (at < stop) {
    for (; stop - at >= WORD_BYTES && is_printable_word(text.data + at); at += WORD_BYTES, to += WORD_BYTES)
      memcpy(to, text.data + at, WORD_BYTES);
    const size_t end = stop - at > MIXED_BYTES ? at + MIXED_BYTES : stop;
    while (at < end)
      at += store_character(&to, text.data + at, text.len - at, form_of);
  }
  out->len = (size_t)(to - out->data);
  return at;
}

void printable_append(struct buffer *out, struct bytes text, enum printable_lines lines) {
  while (text.len > 0) {
    const size_t used = append_block(out, text, text.len < BLOCK_BYTES ? text.len : BLOCK_BYTES, forms[lines]);
    text = bytes_make(text.data + used, text.len - used);
  }
}
