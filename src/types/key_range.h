/* An interval of keys. Its bounds are any bytes, although keys are UTF-8. Any thread may call these functions. */
#ifndef KV_TYPES_KEY_RANGE_H
#define KV_TYPES_KEY_RANGE_H

#include "base/bytes.h"

/* A byte that UTF-8 never contains. Alone, it is greater than all keys; after a prefix, than all keys with this
 * prefix. */
#define KEY_RANGE_TOP "\xff"

struct key_range {
  struct bytes first;
  struct bytes end; /* all keys of the range are less than `end`; empty: the range has only the key `first` */
};

static inline bool key_range_ends_before(struct key_range range, struct bytes key) {
  return range.end.len == 0 ? bytes_compare(key, range.first) > 0 : bytes_compare(key, range.end) >= 0;
}

static inline bool key_range_has(struct key_range range, struct bytes key) {
  return bytes_compare(key, range.first) >= 0 && !key_range_ends_before(range, key);
}

/* Returns the longest prefix that all keys of the range have, as a view of `first`. */
static inline struct bytes key_range_prefix(struct key_range range) {
  struct bytes first = range.first, end = range.end;
  size_t common = 0;
  if (end.len == 0) return first;
  while (common < first.len && common < end.len && first.data[common] == end.data[common])
    common++;
  bool ends_at_successor = common < first.len && end.len == common + 1 && end.data[common] == first.data[common] + 1;
  return bytes_make(first.data, common + ends_at_successor);
}

/* Returns the range of the keys with a prefix. Its bounds are views of `scratch`. */
static inline struct key_range key_range_of_prefix(struct bytes prefix, struct buffer *scratch) {
  buffer_clear(scratch);
  buffer_append_bytes(scratch, prefix);
  buffer_append_text(scratch, KEY_RANGE_TOP);
  return (struct key_range){bytes_make(scratch->data, prefix.len), buffer_view(scratch)};
}

#endif
