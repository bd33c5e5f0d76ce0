/* A hash table of the keys and prefixes that clients watch. Finding the watchers of a changed key takes
 * only a few lookups: one for the key, and one for each distinct length of a watched prefix. */
#ifndef KV_HTTPAPI_WATCH_FILTERS_H
#define KV_HTTPAPI_WATCH_FILTERS_H

#include "base/bytes.h"
#include "base/list.h"
#include "types/key_range.h"

struct filters;

/* A watched key or prefix. All clients that watch it share one filter. */
struct filter {
  struct filter *next; /* the next filter in the same bucket */
  uint64_t hash;
  size_t users;
  struct list waiting; /* the watchers that wait for changes; the caller manages this list */
  bool is_prefix;
  uint32_t end_bytes;
  size_t text_bytes;
  uint8_t text[]; /* followed by the end of its range */
};

struct filters *filters_create(uint64_t seed);
void filters_destroy(struct filters *filters); /* release all filters first */

/* Finds or creates the filter for a key or a prefix. Release the filter after use. */
struct filter *filters_use(struct filters *filters, struct bytes text, bool is_prefix);
void filters_release(struct filters *filters, struct filter *filter);

static inline bool filter_matches(const struct filter *filter, struct bytes key) {
  return (filter->is_prefix ? key.len >= filter->text_bytes : key.len == filter->text_bytes) &&
         memcmp(key.data, filter->text, filter->text_bytes) == 0;
}

static inline struct key_range filter_range(const struct filter *filter) {
  return (struct key_range){bytes_make(filter->text, filter->text_bytes),
                            bytes_make(filter->text + filter->text_bytes, filter->end_bytes)};
}

/* Calls `found` for each filter that matches the key. */
typedef void filter_found(void *context, struct filter *filter);
void filters_match(const struct filters *filters, struct bytes key, filter_found *found, void *context);

#endif
