/* Views of bytes, buffers that grow, and little-endian integers. Only one thread at a time may use a buffer. */
#ifndef KV_BASE_BYTES_H
#define KV_BASE_BYTES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

/* A view of bytes that another object owns. The bytes can contain NUL, and need not be NUL-terminated. */
struct bytes {
  const uint8_t *data; /* the first byte; may be NULL only when len is 0 */
  size_t len;
};

static inline struct bytes bytes_of(const char *text) {
  return (struct bytes){(const uint8_t *)text, strlen(text)};
}

static inline struct bytes bytes_make(const void *data, size_t len) {
  return (struct bytes){(const uint8_t *)data, len};
}

static inline bool bytes_equal(struct bytes a, struct bytes b) {
  return a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0);
}

/* Returns a negative number, 0 or a positive number, like memcmp. If one view is a prefix of the other, the shorter
 * view sorts first. */
static inline int bytes_compare(struct bytes a, struct bytes b) {
  size_t common = a.len < b.len ? a.len : b.len;
  int order = common == 0 ? 0 : memcmp(a.data, b.data, common);
  if (order != 0) return order;
  return (a.len > b.len) - (a.len < b.len);
}

/* ---- unsigned integers of 1 to 8 bytes, little endian; `at` needs no alignment ---- */

/* Stores the lowest `bytes` bytes of `value`. Returns the address after the stored bytes. */
static inline uint8_t *le_store(uint8_t *at, uint64_t value, size_t bytes) {
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
  value = __builtin_bswap64(value);
#endif
  memcpy(at, &value, bytes); /* with a constant size, this is one instruction */
  return at + bytes;
}

static inline uint64_t le_load(const uint8_t *at, size_t bytes) {
  uint64_t value = 0;
  memcpy(&value, at, bytes);
#if __BYTE_ORDER__ == __ORDER_BIG_ENDIAN__
  value = __builtin_bswap64(value);
#endif
  return value;
}

/* Removes the first `len` bytes from `rest`, and sets *out to them. Returns false if `rest` has fewer than `len`
 * bytes. */
static inline bool bytes_take(struct bytes *rest, size_t len, struct bytes *out) {
  if (len > rest->len) return false;
  *out = bytes_make(rest->data, len);
  *rest = bytes_make(rest->data + len, rest->len - len);
  return true;
}

static inline bool bytes_take_le(struct bytes *rest, size_t bytes, uint64_t *out) {
  struct bytes raw;
  if (!bytes_take(rest, bytes, &raw)) return false;
  *out = le_load(raw.data, bytes);
  return true;
}

/* ---- varints: seven bits per byte, lowest first; the high bit says that another byte follows ---- */

enum { VARINT_BYTES_MAX = 10 };

static inline size_t varint_bytes(uint64_t value) {
  return (size_t)(70 - __builtin_clzll(value | 1)) / 7;
}

/* Returns the address after the stored bytes. */
static inline uint8_t *varint_store(uint8_t *at, uint64_t value) {
  for (; value >= 0x80; value >>= 7)
    *at++ = (uint8_t)(value | 0x80);
  *at++ = (uint8_t)value;
  return at;
}

static inline bool bytes_take_varint(struct bytes *rest, uint64_t *out) {
  uint64_t value = 0;
  for (size_t i = 0; i < rest->len && i < VARINT_BYTES_MAX; i++) {
    value |= (uint64_t)(rest->data[i] & 0x7f) << (7 * i);
    if (rest->data[i] >= 0x80) continue;
    *rest = bytes_make(rest->data + i + 1, rest->len - i - 1);
    *out = value;
    return true;
  }
  return false;
}

/* Takes a varint, and then as many bytes. */
static inline bool bytes_take_sized(struct bytes *rest, struct bytes *out) {
  uint64_t len;
  return bytes_take_varint(rest, &len) && len <= rest->len && bytes_take(rest, (size_t)len, out);
}

/* ---- buffers ---- */

/* A buffer that grows when bytes are appended. Appending cannot fail: if memory runs out, the process ends (see
 * xmalloc). So check the size of input before you append it. */
struct buffer {
  uint8_t *data; /* owned */
  size_t len;
  size_t capacity;
};

void buffer_init(struct buffer *b);
void buffer_deinit(struct buffer *b); /* frees the memory, and leaves an empty buffer */
void buffer_clear(struct buffer *b);  /* empties the buffer, and keeps its memory */
/* Empties the buffer, and reduces its memory to at most `keep_bytes`. */
void buffer_shrink(struct buffer *b, size_t keep_bytes);
void buffer_fit(struct buffer *b);                /* frees the memory beyond `len` */
void buffer_grow(struct buffer *b, size_t extra); /* the slow path of buffer_reserve */
void buffer_append_le(struct buffer *b, uint64_t value, size_t bytes);
void buffer_append_u64_decimal(struct buffer *b, uint64_t value);
void buffer_append_format(struct buffer *b, const char *format, ...) __attribute__((format(printf, 2, 3)));
void buffer_consume(struct buffer *b, size_t len); /* removes the first `len` bytes */

/* The following functions are inline, because every request calls them many times, mostly with constant lengths. */

/* Makes room for `extra` more bytes, and returns their address. The caller writes them, and increases `len`. */
static inline uint8_t *buffer_reserve(struct buffer *b, size_t extra) {
  if (extra > b->capacity - b->len || b->data == NULL) buffer_grow(b, extra);
  return b->data + b->len;
}

static inline void buffer_append(struct buffer *b, const void *data, size_t len) {
  if (len == 0) return;
  memcpy(buffer_reserve(b, len), data, len);
  b->len += len;
}

static inline void buffer_append_bytes(struct buffer *b, struct bytes view) {
  buffer_append(b, view.data, view.len);
}

static inline void buffer_append_text(struct buffer *b, const char *text) {
  buffer_append(b, text, strlen(text));
}

static inline void buffer_append_byte(struct buffer *b, uint8_t byte) {
  *buffer_reserve(b, 1) = byte;
  b->len++;
}

static inline void buffer_append_varint(struct buffer *b, uint64_t value) {
  uint8_t *at = buffer_reserve(b, VARINT_BYTES_MAX);
  b->len += (size_t)(varint_store(at, value) - at);
}

static inline struct bytes buffer_view(const struct buffer *b) {
  return (struct bytes){b->data, b->len};
}

#endif
