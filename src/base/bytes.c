#include "base/bytes.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/check.h"

enum { BUFFER_CAPACITY_MIN = 64, U64_DECIMAL_CHARS_MAX = 20 };

void buffer_init(struct buffer *b) {
  *b = (struct buffer){0};
}

void buffer_deinit(struct buffer *b) {
  free(b->data);
  buffer_init(b);
}

void buffer_clear(struct buffer *b) {
  b->len = 0;
}

void buffer_shrink(struct buffer *b, size_t keep_bytes) {
  b->len = 0;
  if (b->capacity <= keep_bytes) return;
  free(b->data);
  b->data = keep_bytes > 0 ? xmalloc(keep_bytes) : NULL;
  b->capacity = keep_bytes;
}

void buffer_fit(struct buffer *b) {
  b->data = xrealloc(b->data, b->len);
  b->capacity = b->len;
}

void buffer_grow(struct buffer *b, size_t extra) {
  CHECK(extra <= SIZE_MAX / 2 - b->len);
  size_t needed = b->len + extra;
  size_t capacity = b->capacity < BUFFER_CAPACITY_MIN ? BUFFER_CAPACITY_MIN : b->capacity;
  while (capacity < needed)
    capacity *= 2;
  if (b->data != NULL && b->len < b->capacity / 4) { /* realloc would copy the unused part, too */
    uint8_t *data = memcpy(xmalloc(capacity), b->data, b->len);
    free(b->data);
    b->data = data;
  } else {
    b->data = xrealloc(b->data, capacity);
  }
  b->capacity = capacity;
}

void buffer_append_le(struct buffer *b, uint64_t value, size_t bytes) {
  le_store(buffer_reserve(b, bytes), value, bytes);
  b->len += bytes;
}

void buffer_append_u64_decimal(struct buffer *b, uint64_t value) {
  size_t len = 1;
  for (uint64_t power = 10; len < U64_DECIMAL_CHARS_MAX && value >= power; power *= 10)
    len++;
  uint8_t *digits = buffer_reserve(b, len);
  b->len += len;
  for (; len > 0; value /= 10)
    digits[--len] = (uint8_t)('0' + value % 10);
}

void buffer_append_format(struct buffer *b, const char *format, ...) {
  va_list arguments;
  va_list again;
  va_start(arguments, format);
  va_copy(again, arguments);
  size_t room = b->capacity - b->len;
  int len = vsnprintf(room > 0 ? (char *)b->data + b->len : NULL, room, format, arguments);
  va_end(arguments);
  CHECK(len >= 0);
  if ((size_t)len >= room) { /* vsnprintf needs room for a NUL, which is not part of the text */
    buffer_reserve(b, (size_t)len + 1);
    vsnprintf((char *)b->data + b->len, (size_t)len + 1, format, again);
  }
  va_end(again);
  b->len += (size_t)len;
}

void buffer_consume(struct buffer *b, size_t len) {
  CHECK(len <= b->len);
  if (len == 0) return;
  b->len -= len;
  memmove(b->data, b->data + len, b->len);
}
