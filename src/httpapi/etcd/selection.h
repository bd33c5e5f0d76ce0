/* The entries that a RangeRequest selects. protobuf sends the length of a message first, so a selection goes over its
 * view twice: it measures the entries, and then returns them. Only a selection that is not sorted by key keeps a list.
 *
 * The functions add their cost, as a number of bytes written, to *work_bytes, and stop at API_STEP_BYTES. Only the loop
 * thread may call them. */
#ifndef KV_HTTPAPI_ETCD_SELECTION_H
#define KV_HTTPAPI_ETCD_SELECTION_H

#include "httpapi/etcd/internal.h"

/* The most entries in a response that is not sorted by key. With a limit, the range itself can be of any size. */
enum { SORTED_ENTRIES_MAX = 1 << 19 };

/* With all zeros but the range, it selects all keys of the range. */
struct selection_query {
  struct key_range range;
  uint64_t limit; /* 0: none */
  enum sort_target target;
  bool is_descending;
  bool keys_only;
  bool count_only;
  int64_t modified_min, modified_max, created_min, created_max; /* 0: none */
};

/* Set `query` and `overlay`, and leave the rest 0. */
struct selection {
  struct selection_query query;
  struct overlay overlay;

  /* The results of selection_measure: */
  uint64_t count; /* of all keys in the range */
  uint64_t bytes; /* of the selected entries, as fields */
  bool more;      /* the limit has left out an entry */

  enum { SELECTION_NEW, SELECTION_CHOOSING, SELECTION_COUNTING, SELECTION_SORTING, SELECTION_MEASURED } phase;
  struct key_walk walk;
  uint64_t selected; /* number of entries */
  uint64_t returned;
  struct entry first;   /* most selections have one entry, and need no second walk */
  struct buffer sorted; /* struct entry: a heap of `heap_count` entries with the last one on top, then sorted ones */
  uint64_t heap_count;
  uint64_t sorted_bytes; /* the share of `sorted` in the read memory */
};

enum selection_progress { SELECTION_MORE, SELECTION_DONE, SELECTION_NO_MEMORY, SELECTION_TOO_MANY };

/* Returns rewind.page_keys for the overlay of a selection. */
uint64_t selection_page_keys(const struct selection_query *query);
enum selection_progress selection_measure(struct selection *selection, const struct kvsm_view *view,
                                          size_t *work_bytes);
/* Returns the next entry of a measured selection. */
enum key_walk_step selection_next(struct selection *selection, struct entry *out, size_t *work_bytes);
void selection_deinit(struct selection *selection);

#endif
