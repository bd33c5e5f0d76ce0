#include "httpapi/calls/held_views.h"

#include "base/check.h"

enum { LOSSES_PER_TURN_MAX = 64 }; /* a response can copy a whole value when it loses its view */

void held_view_keep(struct httpapi *api, struct held_view *held, struct kvsm_view *view) {
  held->view = view;
  held->own_bytes = gate_view_memory(api->dkv, view).own_bytes;
  list_push_back(&api->held_views, &held->link);
}

void held_view_release(struct httpapi *api, struct held_view *held) {
  if (held->view == NULL) return;
  gate_release_view(api->dkv, held->view);
  held->view = NULL;
  list_remove(&held->link);
}

void held_views_trim(struct httpapi *api) {
  struct share *share = &api->options.shares[SHARE_VIEWS];
  share->used = 0;
  for (int lost = 0; lost < LOSSES_PER_TURN_MAX && !list_empty(&api->held_views); lost++) {
    struct held_view *oldest = CONTAINER_OF(api->held_views.next, struct held_view, link);
    share->used = gate_view_memory(api->dkv, oldest->view).all_bytes;
    if (share->used <= share->max + oldest->own_bytes) return;
    if (oldest->on_loss != NULL) oldest->on_loss(oldest);
    held_view_release(api, oldest);
  }
}
