/* Prepares a read with the parameter `at`: undoes the later changes of a view in an overlay (kvsm/overlay.h), in
 * bounded steps. Only the loop thread may use this module.
 *
 * A listing needs only the keys of one page. If each page copied all later keys of its prefix, too, the cost of reading
 * a large deleted prefix would grow with the square of its size. So whenever the overlay has doubled, the range is cut
 * behind the keys that are sure to fill the page, and the overlay drops the keys beyond the cut. Otherwise a descending
 * page would keep all keys of a prefix that was deleted in ascending order. */
#ifndef KV_HTTPAPI_ROUTES_PAST_H
#define KV_HTTPAPI_ROUTES_PAST_H

#include "httpapi/request/reply.h"
#include "types/limits.h"

/* The size and the order of one response of a listing. */
struct page {
  size_t limit;
  bool keys_only;
  bool is_descending;
  size_t count;
  size_t bytes;
};

/* Counts an entry. Returns false if it does not fit. The first entry fits regardless of its size. */
static inline bool page_add(struct page *page, const struct entry *entry) {
  page->bytes += entry->key.len + (page->keys_only ? 0 : entry->value.len);
  return ++page->count <= page->limit && (page->count == 1 || page->bytes <= SCAN_BYTES_MAX);
}

struct past {
  uint64_t at;
  const struct kvsm_view *view;
  struct overlay overlay;
  struct rewind rewind; /* only the keys of rewind.range may be read */
  struct buffer names;  /* rewind.wanted_names */

  struct page page;     /* set by a listing; the search for the end of the page counts in it */
  struct key_walk walk; /* the position of this search */
  enum { PAST_REWINDS, PAST_SEARCHES, PAST_TRIMS } phase;
  uint64_t search_at_bytes; /* the size of the overlay above which the next search begins */
  struct buffer cut;        /* the bound of rewind.range that a search has moved */
};

/* Keeps the view and the bounds. Returns owned. */
struct past *past_create(struct httpapi *api, const struct kvsm_view *view, uint64_t at, struct key_range range);
void past_destroy(struct past *past); /* takes; `past` can be NULL */
/* Lists all keys that rewind.wants accepts, so that the changes of other keys can be skipped. Borrows `keys`. */
void past_name_keys(struct past *past, const struct bytes *keys, size_t count);
/* Like rewind_step. An index that the view has not reached counts as compacted. */
enum rewind_progress past_step(struct past *past, size_t *work_bytes);
/* Appends the body of the 410 for REWIND_COMPACTED. */
void past_append_compacted(const struct past *past, struct buffer *out);

#endif
