/* Lets other responses wait for the change of a key or prefix, in the same table as GET /watch (filters.h). So they add
 * no cost to the writes of other keys. The response must be sent in pieces (http_exchange_stream). It is woken when a
 * watched key changes, its time is up, the tokens or api->contact change, or the node stops. */
#ifndef KV_HTTPAPI_ROUTES_WATCH_H
#define KV_HTTPAPI_ROUTES_WATCH_H

#include "httpapi/request/api.h"

struct watcher;

/* Begins to watch for changes after the index `after`, for the exchange and the token of a read. Returns owned. */
struct watcher *watch_begin(const struct call *call, struct bytes key, bool is_prefix, uint64_t after,
                            uint64_t wait_ms);
void watch_end(struct watcher *watcher); /* takes */

enum watch_news {
  WATCH_CHANGED, /* a watched key has changed, or the history is too short to rule this out */
  WATCH_UNCHANGED,
  WATCH_UNDECIDED /* a part of the history was searched; call again with the next piece */
};
enum watch_news watch_find_change(struct watcher *watcher);
/* Skips the changes that are applied so far, because the caller knows that none of them matters. */
void watch_skip_history(struct watcher *watcher);
/* Like watch_skip_history, for the changes up to `index`. Returns false if the time is up. */
bool watch_skip_until(struct watcher *watcher, uint64_t index);
/* Call this if there is no change. After true, return HTTP_NEXT_LATER. After false, the wait is over. */
bool watch_wait(struct watcher *watcher);

#endif
