#include "httpapi/calls/bulk.h"

#include "base/pace.h"
#include "io/loop.h"

enum {
  BUSY_PIECES_PER_MS = 2,  /* limit while a write or a read waits: 130 MB/s of a backup */
  ACTIVE_PIECES_PER_MS = 8 /* limit for PACE_ACTIVE_MS afterwards: 520 MB/s */
};

void bulk_begin(struct bulk *bulk, struct http_exchange *exchange) {
  *bulk = (struct bulk){.exchange = exchange};
  list_init(&bulk->link);
}

void bulk_end(struct bulk *bulk) {
  list_remove(&bulk->link);
}

static bool must_yield(const struct httpapi *api, struct bulk *bulk) {
  uint64_t now_ms = api->options.now_ms(api->options.context);
  if (now_ms != bulk->piece_ms) bulk->pieces = 0;
  bulk->piece_ms = now_ms;
  if (!list_empty(&api->inflight)) bulk->active_until_ms = now_ms + PACE_ACTIVE_MS;
  if (now_ms >= bulk->active_until_ms) return false;
  return bulk->pieces >= (list_empty(&api->inflight) ? ACTIVE_PIECES_PER_MS : BUSY_PIECES_PER_MS);
}

bool bulk_pauses(struct httpapi *api, struct bulk *bulk) {
  list_remove(&bulk->link);
  if (must_yield(api, bulk)) {
    list_push_back(&api->paused_bulks, &bulk->link);
    return true;
  }
  bulk->pieces++;
  return false;
}

void bulk_continue_all(struct httpapi *api) {
  for (struct list *link = api->paused_bulks.next, *next; link != &api->paused_bulks; link = next) {
    struct bulk *bulk = CONTAINER_OF(link, struct bulk, link);
    next = link->next;
    if (must_yield(api, bulk)) continue;
    list_remove(link);
    http_exchange_wake(bulk->exchange);
  }
  if (!list_empty(&api->paused_bulks)) io_timer_arm(api->bulk_timer, 1);
}
