/* A batch is the events of one watch that go into one message: those of one or more whole revisions. It is measured and
 * then written, both in steps from the history, so a revision of any size needs no memory. If the watch takes
 * fragments, a large batch becomes several messages. Only the loop thread may use this module. */
#ifndef KV_HTTPAPI_ETCD_EVENTS_H
#define KV_HTTPAPI_ETCD_EVENTS_H

#include "httpapi/etcd/internal.h"
#include "httpapi/watch/watchers.h"

/* Which events a watch gets. */
struct event_filter {
  struct key_range range;
  bool skips_puts, skips_deletes;
  bool takes_fragments;
  uint64_t previous_after; /* events after this revision have prev_kv; UINT64_MAX: none has */
};

struct batch {
  const struct history *history;
  struct catalog *catalog; /* of this history; NULL: all its changes are in the range of the filter */
  const struct event_filter *filter;
  uint64_t until;                 /* the batch covers all changes up to this index */
  uint64_t bytes;                 /* of the events, as fields; 0: there are none */
  uint64_t unwritten_bytes;       /* the part of `bytes` that is still to write */
  bool is_fragment;               /* further events follow in the next message; see batch_next_fragment */
  uint64_t revision;              /* of the last event */
  struct history_cursor measured; /* before the next change to measure */
  struct history_cursor written;  /* before the next change to write */
  enum { EVENT_HEAD, EVENT_ENTRY, EVENT_PREVIOUS } next; /* the next part of this change */
  size_t entry_at;
};

enum batch_progress { BATCH_MORE, BATCH_DONE, BATCH_COMPACTED /* the history no longer has what the batch needs */ };

/* Begins a batch for the changes after an index. Keeps the pointers. */
void batch_begin(struct batch *batch, const struct history *history, struct catalog *catalog,
                 const struct event_filter *filter, uint64_t after);
/* Sets `until`, `bytes` and `revision`. Adds its cost to *work_bytes, and stops when that has reached API_STEP_BYTES.
 * The batch ends with the revision that fills `piece_bytes`. */
enum batch_progress batch_measure(struct batch *batch, size_t piece_bytes, size_t *work_bytes);
/* Appends the next events, until the message has about `piece_bytes`. */
enum batch_progress batch_write(struct batch *batch, size_t piece_bytes, struct buffer *message);
/* Begins to measure the events after a fragment that was written. */
void batch_next_fragment(struct batch *batch);

#endif
