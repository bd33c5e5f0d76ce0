/* Holds the views of all responses that last longer than a turn, and limits the memory that they keep together.
 *
 * A view keeps the values that are overwritten or deleted while a client reads its response. If all views together keep
 * more than SHARE_VIEWS allows, the oldest responses lose theirs. Only the loop thread may use this module. */
#ifndef KV_HTTPAPI_HELD_VIEWS_H
#define KV_HTTPAPI_HELD_VIEWS_H

#include "httpapi/request/api.h"

#define HELD_VIEW_LOST "too many values were overwritten while the response waited; try again, or read fewer keys"

/* A member of a response. If it is zeroed, it holds nothing. */
struct held_view {
  struct kvsm_view *view; /* NULL: none, or no longer */
  /* Optional. Runs just before the view is taken away, so that the response can copy or free what points into it. */
  void (*on_loss)(struct held_view *held);
  uint64_t own_bytes; /* the memory of the values that the request has replaced itself */
  struct list link;   /* link in httpapi.held_views */
};

/* Takes `view`. `held` must not move until it is released. */
void held_view_keep(struct httpapi *api, struct held_view *held, struct kvsm_view *view);
void held_view_release(struct httpapi *api, struct held_view *held); /* does nothing without a view */
/* Takes the views from the oldest responses while all views keep too much memory. Call this once per turn. */
void held_views_trim(struct httpapi *api);

#endif
