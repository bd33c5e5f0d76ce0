/* Lets a response wait for the changes of a key, or of all keys with a prefix. Only the loop thread may use this module.
 *
 * The changes come from the history of the state machine (kvsm/history.h). A watcher is a filter and a position in this
 * history; no changes are copied for it. A watcher that has seen all changes waits in the list of its filter. After
 * commands were applied, only the watchers of the changed keys are woken. So they add no cost to other writes.
 *
 * The response must be sent in pieces (http_exchange_stream). It is woken when a watched key changes, its time is up,
 * the tokens or api->contact change, or the node stops. This module writes nothing to the client. */
#ifndef KV_HTTPAPI_WATCH_WATCHERS_H
#define KV_HTTPAPI_WATCH_WATCHERS_H

#include "httpapi/calls/call.h"
#include "kvsm/gap.h"

/* Deadlines are rounded to a multiple of this time, so that connections are scanned less often. */
enum { WATCH_DEADLINE_STEP_MS = 250 };

/* ---- all watchers of a node ---- */

struct watchers *watchers_create(uint64_t seed);  /* returns owned */
void watchers_destroy(struct watchers *watchers); /* end all watchers first */
/* Wakes the watchers of the keys that have changed. Returns true if changes are left for the next turn. */
bool watchers_wake_changed(struct httpapi *api);
void watchers_wake_all(const struct httpapi *api);
/* Returns whether the watchers of all applied changes were woken. */
bool watchers_are_woken(const struct httpapi *api);
struct catalog *watchers_catalog(const struct httpapi *api); /* of the node's history; borrowed */
/* Call this for a watcher that cannot pass its gap. Returns whether its client should try another member first: this
 * node lacks the changes only because of its snapshot. A client may know no other member, so the result is true only
 * for a short time after the first such watcher. */
bool watchers_refer_to_others(struct httpapi *api);

/* ---- one watcher ---- */

/* Only this module changes the members. */
struct watcher {
  struct list link;        /* link in watchers.all; must be the first member */
  struct list filter_link; /* link in filter->waiting while the watcher waits */
  struct httpapi *api;
  struct http_exchange *exchange;
  struct client_activity *client; /* held; NULL: none */
  struct filter *filter;
  struct access_pass pass;
  const struct gate_permit *permit;
  uint64_t seen;                  /* log index up to which the watcher has passed all changes */
  size_t at;                      /* offset of the current change in the next record */
  uint64_t deadline_ms;           /* end of the wait */
  void (*changed)(void *context); /* see watch_on_change */
  void *context;
  struct gap *gap; /* owned; the running check of watch_pass_gap; NULL: none */
};

/* Begins to watch for changes after the index `after`, for the exchange, token and permit of a read. Returns owned. */
struct watcher *watch_begin(const struct call *call, struct bytes key, bool is_prefix, uint64_t after,
                            uint64_t wait_ms);
/* Like watch_begin, for one of several watchers of a response. It has no token and no deadline.
 * `permit` must not be NULL. */
struct watcher *watch_open(struct httpapi *api, struct http_exchange *exchange, const struct gate_permit *permit,
                           struct bytes key, bool is_prefix, uint64_t after);
/* Sets a function that runs when a change, or a gap in the history, ends the wait of this watcher. */
void watch_on_change(struct watcher *watcher, void (*changed)(void *context), void *context);
void watch_end(struct watcher *watcher);               /* takes */
struct bytes watch_key(const struct watcher *watcher); /* the key or prefix; borrowed */
void watch_set_deadline(struct watcher *watcher, uint64_t wait_ms);

/* Returns false if the node is stopping, or the client has probably stopped waiting. */
bool watch_can_wait(const struct watcher *watcher);
/* Waits for a change, for the deadline, or for the loop time `until_ms`. The caller then returns HTTP_NEXT_LATER. */
void watch_pause(struct watcher *watcher, uint64_t until_ms);
/* Like watch_pause, until the token expires. Returns false instead if the wait is over. */
bool watch_wait(struct watcher *watcher);

enum watch_news {
  WATCH_CHANGED,
  WATCH_UNCHANGED,
  WATCH_UNDECIDED /* a part of the history was searched; call again with the next piece */
};
/* Searches for the next change, without passing it. A history that is too short counts as a change. */
enum watch_news watch_find_change(struct watcher *watcher);
/* Skips the changes that are applied so far, because the caller knows that none of them matters. */
void watch_skip_history(struct watcher *watcher);
/* Like watch_skip_history, for the changes up to `index`. Returns false if the time is up. */
bool watch_skip_until(struct watcher *watcher, uint64_t index);

/* ---- reading the changes ---- */

/* Ends the wait of a watcher, if it waits. Returns the index up to which it has passed all changes. */
uint64_t watch_resume(struct watcher *watcher);

/* Like watch_resume. Returns whether the history starts after the position of the watcher. */
bool watch_has_gap(struct watcher *watcher);
/* Returns false while the keys of a snapshot are being loaded. watch_pause then waits for them. Otherwise, does one step
 * of the check in kvsm/gap.h, and sets *verdict. `query` is NULL for all changes of the key or prefix.
 * With GAP_PASSED, the watcher has moved. If it has passed a rebuilt record, *rebuilt is set to the check, owned. */
bool watch_pass_gap(struct watcher *watcher, const struct gap_query *query, size_t *work_bytes,
                    enum gap_verdict *verdict, struct gap **rebuilt);

/* Moves a watcher through the history, during one piece of its response. */
struct watch_walk {
  struct watcher *watcher;
  const struct history *history;
  struct history_record record; /* the current record: the changes of one command */
  uint64_t next_number;         /* of the next record */
  size_t next_at;               /* offset after the change that was found last */
  size_t work_bytes;            /* the cost of the walk so far, as a number of bytes written */
};

/* Returns false if the history no longer has the next changes of the watcher. */
bool watch_walk_begin(struct watch_walk *walk, struct watcher *watcher);
/* Returns false after the last record. Call this at first, and after watch_walk_find has returned WATCH_UNCHANGED. */
bool watch_walk_next_record(struct watch_walk *walk);
/* Searches the rest of the current record. `piece_bytes` is the size of the piece so far, which limits the search. A
 * change is found again until watch_walk_pass is called, so that a long value can be written in parts. */
enum watch_news watch_walk_find(struct watch_walk *walk, size_t piece_bytes, struct change *out);
void watch_walk_pass(struct watch_walk *walk);

#endif
