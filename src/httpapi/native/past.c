#include "httpapi/native/past.h"

#include "base/check.h"
#include "httpapi/calls/view_response.h"
#include "httpapi/watch/watchers.h"
#include "kvsm/key_filter.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdlib.h>

/* Each key that a search passes delays the next search by this growth of the overlay, so that long searches are rare. */
enum { SEARCHED_KEY_BYTES = 8 };

struct past *past_create(struct httpapi *api, const struct kvsm_view *view, uint64_t at, struct key_range range) {
  struct past *past = xmalloc(sizeof *past);
  *past = (struct past){.at = at,
                        .view = view,
                        .overlay = {.memory = &api->read_memory},
                        .rewind = rewind_begin(gate_history(api->dkv), watchers_catalog(api), view, at, range)};
  return past;
}

void past_destroy(struct past *past) {
  if (past == NULL) return;
  overlay_deinit(&past->overlay);
  buffer_deinit(&past->cut);
  buffer_deinit(&past->names);
  free(past);
}

void past_name_keys(struct past *past, const struct bytes *keys, size_t count) {
  for (size_t i = 0; i < count; i++) {
    uint64_t name;
    CHECK(key_filter_name((struct key_range){.first = keys[i]}, &name));
    buffer_append(&past->names, &name, sizeof name);
  }
  past->rewind.wanted_names = buffer_view(&past->names);
}

/* Passes one key in the search for the end of the page. Returns false when the search is over.
 *
 * The overlay is not complete yet, but further steps can only add keys and bytes to those that are counted here. The
 * first key that does not fit stays in the range, so that the listing sees that there is another page. */
static bool search_end(struct past *past) {
  struct entry entry;
  enum key_walk_step step = key_walk_next(&past->walk, &entry);
  if (step != WALK_FOUND || entry.versions.created > past->at) return step != WALK_END;
  if (entry.versions.modified > past->at) entry.value.len = 0; /* the old value is not known yet */
  if (page_add(&past->page, &entry)) return true;
  buffer_clear(&past->cut);
  buffer_append_bytes(&past->cut, entry.key);
  if (past->page.is_descending) {
    past->rewind.range.first = buffer_view(&past->cut);
  } else {
    buffer_append_byte(&past->cut, '\0');
    past->rewind.range.end = buffer_view(&past->cut);
  }
  return false;
}

enum rewind_progress past_step(struct past *past, size_t *work_bytes) {
  if (past->at > kvsm_view_index(past->view)) return REWIND_COMPACTED;
  if (past->page.limit > 0 && past->phase == PAST_REWINDS && past->overlay.bytes > past->search_at_bytes) {
    past->search_at_bytes = 0;
    past->page.count = past->page.bytes = 0;
    past->phase = PAST_SEARCHES;
    key_walk_begin(&past->walk, past->view, &past->overlay, past->rewind.range, past->page.is_descending);
  }
  for (; past->phase != PAST_REWINDS && *work_bytes < API_STEP_BYTES; *work_bytes += VIEW_KEY_WORK_BYTES) {
    if (past->phase == PAST_SEARCHES) {
      past->search_at_bytes += SEARCHED_KEY_BYTES;
      if (!search_end(past)) past->phase = PAST_TRIMS;
    } else if (!overlay_trim(&past->overlay, past->rewind.range)) {
      past->search_at_bytes += 2 * past->overlay.bytes;
      past->phase = PAST_REWINDS;
    }
  }
  return past->phase != PAST_REWINDS ? REWIND_MORE : rewind_step(&past->rewind, &past->overlay, work_bytes);
}

void past_append_compacted(const struct past *past, struct buffer *out) {
  const struct history *history = past->rewind.history;
  struct error why;
  error_set(&why, STATUS_INVALID, "at: %s; this node can read at the indices from %" PRIu64 " to %" PRIu64,
            past->at > kvsm_view_index(past->view) ? "the cluster has not reached this index"
                                                   : "the history does not reach back to this index",
            history_past_start(history), history_last(history));
  json_write_error(out, err_code_name(ERR_COMPACTED), why.text);
  buffer_append_format(out, ",\"first_index\":%" PRIu64 "}", history_past_start(history) + 1);
}
