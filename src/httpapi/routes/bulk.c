#include "httpapi/routes/bulk.h"

#include "base/pace.h"
#include "httpapi/routes/routes.h"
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
    list_push_back(&native_of(api)->paused, &bulk->link);
    return true;
  }
  bulk->pieces++;
  return false;
}

void bulk_continue_all(struct httpapi *api) {
  struct native *native = native_of(api);
  for (struct list *link = native->paused.next, *next; link != &native->paused; link = next) {
    struct bulk *bulk = CONTAINER_OF(link, struct bulk, link);
    next = link->next;
    if (must_yield(api, bulk)) continue;
    list_remove(link);
    http_exchange_wake(bulk->exchange);
  }
  if (!list_empty(&native->paused)) io_timer_arm(native->pause_timer, 1);
}
