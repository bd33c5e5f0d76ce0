#include "httpapi/watch/filters.h"

#include <stdlib.h>

#include "base/check.h"
#include "base/hash.h"

enum { BUCKETS_MIN = 64, LENGTHS_MIN = 8 }; /* BUCKETS_MIN must be a power of two */

/* A prefix length, and the number of filters whose prefix has this length. */
struct length {
  size_t bytes;
  size_t filters;
};

struct filters {
  uint64_t seed; /* hash seed; prevents clients from choosing keys or prefixes with equal hashes */
  struct filter **buckets;
  size_t buckets_count; /* a power of two */
  size_t count;
  struct length *lengths; /* ascending */
  size_t lengths_count;
  size_t lengths_capacity;
};

struct filters *filters_create(uint64_t seed) {
  struct filters *filters = xcalloc(1, sizeof *filters);
  filters->seed = seed;
  filters->buckets_count = BUCKETS_MIN;
  filters->buckets = xcalloc(BUCKETS_MIN, sizeof(struct filter *));
  return filters;
}

void filters_destroy(struct filters *filters) {
  CHECK(filters->count == 0);
  free(filters->buckets);
  free(filters->lengths);
  free(filters);
}

static uint64_t hash_of(const struct filters *filters, struct bytes text, bool is_prefix) {
  return hash64_of(text, filters->seed + is_prefix);
}

static struct filter **bucket_of(const struct filters *filters, uint64_t hash) {
  return &filters->buckets[hash & (filters->buckets_count - 1)];
}

static struct filter *find(const struct filters *filters, struct bytes text, bool is_prefix) {
  uint64_t hash = hash_of(filters, text, is_prefix);
  struct filter *filter = *bucket_of(filters, hash);
  while (filter != NULL && !(filter->hash == hash && filter->is_prefix == is_prefix &&
                             bytes_equal(text, bytes_make(filter->text, filter->text_bytes))))
    filter = filter->next;
  return filter;
}

static void grow(struct filters *filters) {
  struct filters old = *filters;
  filters->buckets_count *= 2;
  filters->buckets = xcalloc(filters->buckets_count, sizeof(struct filter *));
  for (size_t i = 0; i < old.buckets_count; i++) {
    for (struct filter *filter = old.buckets[i], *next; filter != NULL; filter = next) {
      next = filter->next;
      struct filter **bucket = bucket_of(filters, filter->hash);
      filter->next = *bucket;
      *bucket = filter;
    }
  }
  free(old.buckets);
}

/* Counts one more filter whose prefix has this length. */
static void add_length(struct filters *filters, size_t bytes) {
  size_t at = 0;
  while (at < filters->lengths_count && filters->lengths[at].bytes < bytes)
    at++;
  if (at < filters->lengths_count && filters->lengths[at].bytes == bytes) {
    filters->lengths[at].filters++;
    return;
  }
  if (filters->lengths_count == filters->lengths_capacity) {
    filters->lengths_capacity = filters->lengths_capacity == 0 ? LENGTHS_MIN : 2 * filters->lengths_capacity;
    filters->lengths = xrealloc(filters->lengths, filters->lengths_capacity * sizeof *filters->lengths);
  }
  memmove(&filters->lengths[at + 1], &filters->lengths[at], (filters->lengths_count - at) * sizeof *filters->lengths);
  filters->lengths[at] = (struct length){.bytes = bytes, .filters = 1};
  filters->lengths_count++;
}

static void remove_length(struct filters *filters, size_t bytes) {
  struct length *length = filters->lengths;
  while (length->bytes != bytes)
    length++;
  if (--length->filters > 0) return;
  filters->lengths_count--;
  memmove(length, length + 1, (size_t)(filters->lengths + filters->lengths_count - length) * sizeof *length);
}

struct filter *filters_use(struct filters *filters, struct bytes text, bool is_prefix) {
  struct filter *filter = find(filters, text, is_prefix);
  if (filter == NULL) {
    if (filters->count == filters->buckets_count) grow(filters);
    struct buffer end = {0};
    if (is_prefix) key_range_of_prefix(text, &end);
    filter = xmalloc(sizeof *filter + text.len + end.len);
    *filter = (struct filter){.hash = hash_of(filters, text, is_prefix),
                              .is_prefix = is_prefix,
                              .end_bytes = (uint32_t)end.len,
                              .text_bytes = text.len};
    if (text.len > 0) memcpy(filter->text, text.data, text.len);
    if (end.len > 0) memcpy(filter->text + text.len, end.data, end.len);
    buffer_deinit(&end);
    list_init(&filter->waiting);
    struct filter **bucket = bucket_of(filters, filter->hash);
    filter->next = *bucket;
    *bucket = filter;
    filters->count++;
    if (is_prefix) add_length(filters, text.len);
  }
  filter->users++;
  return filter;
}

void filters_release(struct filters *filters, struct filter *filter) {
  if (--filter->users > 0) return;
  struct filter **link = bucket_of(filters, filter->hash);
  while (*link != filter)
    link = &(*link)->next;
  *link = filter->next;
  filters->count--;
  if (filter->is_prefix) remove_length(filters, filter->text_bytes);
  free(filter);
}

void filters_match(const struct filters *filters, struct bytes key, filter_found *found, void *context) {
  struct filter *filter = find(filters, key, false);
  if (filter != NULL) found(context, filter);
  for (size_t i = 0; i < filters->lengths_count && filters->lengths[i].bytes <= key.len; i++) {
    filter = find(filters, bytes_make(key.data, filters->lengths[i].bytes), true);
    if (filter != NULL) found(context, filter);
  }
}
