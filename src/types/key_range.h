/* An interval of keys. Any thread may call these functions. */
#ifndef KV_TYPES_KEY_RANGE_H
#define KV_TYPES_KEY_RANGE_H

#include "base/bytes.h"

/* The `end` of a range that has all keys from `first` on: one NUL, as in etcd. No key is less than this byte, so no
 * other range needs it as its bound. */
#define KEY_RANGE_NO_END bytes_make("", 1)

struct key_range {
  struct bytes first;
  struct bytes end; /* the keys are less than `end`, or it is KEY_RANGE_NO_END; empty: there is only the key `first` */
};

#define KEY_RANGE_EMPTY ((struct key_range){bytes_of("\1"), bytes_of("\1")})

static inline bool key_range_is_endless(struct key_range range) {
  return range.end.len == 1 && range.end.data[0] == 0;
}

static inline bool key_range_ends_before(struct key_range range, struct bytes key) {
  if (range.end.len == 0) return bytes_compare(key, range.first) > 0;
  return !key_range_is_endless(range) && bytes_compare(key, range.end) >= 0;
}

static inline bool key_range_has(struct key_range range, struct bytes key) {
  return bytes_compare(key, range.first) >= 0 && !key_range_ends_before(range, key);
}

/* Returns a prefix that all keys of the range have, as a view of `first`. A longer one could only add bytes 0xff. */
static inline struct bytes key_range_prefix(struct key_range range) {
  struct bytes first = range.first, end = range.end;
  size_t common = 0;
  if (end.len == 0) return first;
  if (key_range_is_endless(range)) return bytes_make(first.data, 0);
  while (common < first.len && common < end.len && first.data[common] == end.data[common])
    common++;
  bool ends_at_successor = common < first.len && end.len == common + 1 && end.data[common] == first.data[common] + 1;
  return bytes_make(first.data, common + ends_at_successor);
}

/* Returns the range of the keys with a prefix. Its `first` is `prefix`, and its `end` is the content of `scratch`. */
static inline struct key_range key_range_of_prefix(struct bytes prefix, struct buffer *scratch) {
  size_t len = prefix.len;
  while (len > 0 && prefix.data[len - 1] == 0xff)
    len--;
  buffer_clear(scratch);
  buffer_append_bytes(scratch, len > 0 ? bytes_make(prefix.data, len) : KEY_RANGE_NO_END);
  if (len > 0) scratch->data[len - 1]++;
  return (struct key_range){prefix, buffer_view(scratch)};
}

#endif
