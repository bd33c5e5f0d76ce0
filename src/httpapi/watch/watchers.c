#include "httpapi/watch/watchers.h"

#include "base/check.h"
#include "httpapi/access/trace.h"
#include "httpapi/watch/filters.h"

#include <stdlib.h>

enum {
  LOADING_POLL_MS = 50,
  REFERRAL_MS = 2000 /* see watchers_refer_to_others */
};

/* The number of changes for which one turn wakes the watchers. One command can have millions of changes. The number is
 * greater than what a turn can apply, so waking does not fall behind. */
#define WAKING_CHANGES_MAX (32 * threshold(THRESHOLD_PART_ITEMS))

struct watchers {
  struct list all;         /* struct watcher */
  struct filters *filters; /* owned; the watched keys and prefixes */
  uint64_t woken_index;    /* log index up to which watchers were woken for changes */
  size_t woken_bytes;      /* the same for the changes in the next record of the history */
  struct catalog *catalog; /* owned */
  uint64_t referral_start; /* the history_start for which clients were last referred to other members */
  uint64_t referral_until_ms;
};

struct watchers *watchers_create(uint64_t seed) {
  struct watchers *watchers = xcalloc(1, sizeof *watchers);
  list_init(&watchers->all);
  watchers->filters = filters_create(seed);
  watchers->catalog = catalog_create();
  return watchers;
}

void watchers_destroy(struct watchers *watchers) {
  filters_destroy(watchers->filters);
  catalog_destroy(watchers->catalog);
  free(watchers);
}

struct catalog *watchers_catalog(const struct httpapi *api) {
  return api->watchers->catalog;
}

/* ---- waking ---- */

/* Ends the wait of a watcher. The caller knows that no change up to the index `seen` matches its filter. */
static void end_wait(struct watcher *watcher, uint64_t seen) {
  if (watcher->seen < seen) watcher->at = 0;
  if (watcher->seen < seen) watcher->seen = seen;
  list_remove(&watcher->filter_link);
}

static void wake(struct watcher *watcher, uint64_t seen) {
  end_wait(watcher, seen);
  if (watcher->changed != NULL) watcher->changed(watcher->context);
  http_exchange_wake(watcher->exchange);
}

static void wake_filter(void *context, struct filter *filter) {
  const struct history_record *record = context;
  while (!list_empty(&filter->waiting))
    wake(CONTAINER_OF(filter->waiting.next, struct watcher, filter_link), record->index - 1);
}

void watchers_wake_all(const struct httpapi *api) {
  const struct list *all = &api->watchers->all;
  for (struct list *link = all->next; link != all; link = link->next)
    http_exchange_wake(((struct watcher *)link)->exchange);
}

/* Wakes the watchers of the next changes after watchers->woken_index. Returns true if there are more changes. */
static bool wake_for_changes(struct watchers *watchers, const struct history *history) {
  struct history_record record;
  uint64_t count = 0;
  for (uint64_t number = history_find(history, watchers->woken_index); history_read(history, number, &record);
       number++) {
    struct bytes rest =
        bytes_make(record.changes.data + watchers->woken_bytes, record.changes.len - watchers->woken_bytes);
    for (struct change change; count < WAKING_CHANGES_MAX && change_next(&rest, &change); count++) {
      filters_match(watchers->filters, change.key, wake_filter, &record);
      machine_count_work(1, 0);
    }
    watchers->woken_bytes = rest.len > 0 ? record.changes.len - rest.len : 0;
    if (rest.len > 0) return true;
    watchers->woken_index = record.index;
  }
  return false;
}

bool watchers_wake_changed(struct httpapi *api) {
  struct watchers *watchers = api->watchers;
  const struct history *history = gate_history(api->dkv);
  uint64_t seen = watchers->woken_index;
  catalog_expire(watchers->catalog, dkv_now_ms(api->dkv));
  if (seen == history_last(history)) return false;
  if (seen < history_start(history)) { /* wakes all watchers, so that they detect the gap in the history */
    for (struct list *link = watchers->all.next; link != &watchers->all; link = link->next)
      if (!list_empty(&((struct watcher *)link)->filter_link)) wake((struct watcher *)link, seen);
  } else if (!list_empty(&watchers->all) && wake_for_changes(watchers, history)) {
    return true;
  }
  watchers->woken_index = history_last(history);
  watchers->woken_bytes = 0;
  return false;
}

bool watchers_are_woken(const struct httpapi *api) {
  return api->watchers->woken_index == history_last(gate_history(api->dkv));
}

/* ---- one watcher ---- */

struct watcher *watch_open(struct httpapi *api, struct http_exchange *exchange, const struct gate_permit *permit,
                           struct bytes key, bool is_prefix, uint64_t after) {
  CHECK(permit != NULL);
  struct watcher *watcher = xmalloc(sizeof *watcher);
  *watcher = (struct watcher){.api = api,
                              .exchange = exchange,
                              .permit = permit,
                              .client = activity_hold(trace_client(exchange), HOLDER_WATCH),
                              .filter = filters_use(api->watchers->filters, key, is_prefix),
                              .deadline_ms = UINT64_MAX,
                              .seen = after};
  list_push_back(&api->watchers->all, &watcher->link);
  list_init(&watcher->filter_link);
  api->metrics.watchers++;
  return watcher;
}

struct watcher *watch_begin(const struct call *call, struct bytes key, bool is_prefix, uint64_t after,
                            uint64_t wait_ms) {
  struct watcher *watcher = watch_open(call->api, call->exchange, call->read.permit, key, is_prefix, after);
  watcher->pass = call->read.pass;
  watch_set_deadline(watcher, wait_ms);
  return watcher;
}

void watch_on_change(struct watcher *watcher, void (*changed)(void *context), void *context) {
  watcher->changed = changed;
  watcher->context = context;
}

void watch_end(struct watcher *watcher) {
  watcher->api->metrics.watchers--;
  activity_release(watcher->client, HOLDER_WATCH);
  list_remove(&watcher->link);
  list_remove(&watcher->filter_link);
  filters_release(watcher->api->watchers->filters, watcher->filter);
  if (watcher->gap != NULL) gap_destroy(watcher->gap);
  free(watcher);
}

struct bytes watch_key(const struct watcher *watcher) {
  return bytes_make(watcher->filter->text, watcher->filter->text_bytes);
}

void watch_set_deadline(struct watcher *watcher, uint64_t wait_ms) {
  uint64_t at_ms = dkv_now_ms(watcher->api->dkv) + wait_ms;
  watcher->deadline_ms =
      wait_ms == 0 ? at_ms : (at_ms + WATCH_DEADLINE_STEP_MS - 1) / WATCH_DEADLINE_STEP_MS * WATCH_DEADLINE_STEP_MS;
}

bool watch_can_wait(const struct watcher *watcher) {
  return !watcher->api->stopping && !http_exchange_input_ended(watcher->exchange);
}

void watch_pause(struct watcher *watcher, uint64_t until_ms) {
  list_remove(&watcher->filter_link);
  if (watcher->gap == NULL)
    list_push_back(&watcher->filter->waiting, &watcher->filter_link);
  else /* in that list, it would count as having seen all changes */
    until_ms = dkv_now_ms(watcher->api->dkv) + LOADING_POLL_MS;
  http_exchange_wake_at(watcher->exchange, watcher->deadline_ms < until_ms ? watcher->deadline_ms : until_ms);
}

bool watch_wait(struct watcher *watcher) {
  if (!watch_can_wait(watcher) || dkv_now_ms(watcher->api->dkv) >= watcher->deadline_ms) return false;
  watch_pause(watcher, access_valid_until_ms(watcher->api, &watcher->pass));
  return true;
}

void watch_skip_history(struct watcher *watcher) {
  end_wait(watcher, history_last(gate_history(watcher->api->dkv)));
}

bool watch_skip_until(struct watcher *watcher, uint64_t index) {
  end_wait(watcher, index);
  return dkv_now_ms(watcher->api->dkv) < watcher->deadline_ms;
}

/* ---- gaps ---- */

bool watch_has_gap(struct watcher *watcher) {
  return watch_resume(watcher) < history_start(gate_history(watcher->api->dkv));
}

bool watch_pass_gap(struct watcher *watcher, const struct gap_query *query, size_t *work_bytes,
                    enum gap_verdict *verdict, struct gap **rebuilt) {
  struct httpapi *api = watcher->api;
  struct gap_query all = {.range = filter_range(watcher->filter)};
  struct gate_state *state;
  if (watcher->gap == NULL)
    watcher->gap = gap_create(query != NULL ? query : &all, watcher->seen, api->watchers->catalog, &api->read_memory);
  if (gate_enter(api->dkv, (struct gate_need){0}, &state) != GATE_OPEN) return false;
  struct kvsm_view *view = gate_take_view(state, watcher->permit);
  *verdict = gap_step(watcher->gap, view, work_bytes);
  gate_release_view(api->dkv, view);
  if (*verdict == GAP_UNDECIDED) return true;
  if (*verdict == GAP_PASSED) end_wait(watcher, gap_end(watcher->gap));
  if (*verdict == GAP_PASSED && gap_rebuilt(watcher->gap) != NULL)
    *rebuilt = watcher->gap;
  else
    gap_destroy(watcher->gap);
  watcher->gap = NULL;
  return true;
}

bool watchers_refer_to_others(struct httpapi *api) {
  struct watchers *watchers = api->watchers;
  const struct history *history = gate_history(api->dkv);
  uint64_t now_ms = dkv_now_ms(api->dkv);
  if (history_deletions_at_start(history) == NULL || dkv_members(api->dkv)->count < 2) return false;
  if (watchers->referral_start != history_start(history)) watchers->referral_until_ms = now_ms + REFERRAL_MS;
  watchers->referral_start = history_start(history);
  return now_ms < watchers->referral_until_ms;
}

/* ---- reading the changes ---- */

uint64_t watch_resume(struct watcher *watcher) {
  if (!list_empty(&watcher->filter_link)) end_wait(watcher, watcher->api->watchers->woken_index);
  return watcher->seen;
}

bool watch_walk_begin(struct watch_walk *walk, struct watcher *watcher) {
  const struct history *history = gate_history(watcher->api->dkv);
  if (watch_has_gap(watcher)) return false;
  *walk =
      (struct watch_walk){.watcher = watcher, .history = history, .next_number = history_find(history, watcher->seen)};
  return true;
}

bool watch_walk_next_record(struct watch_walk *walk) {
  if (history_read(walk->history, walk->next_number++, &walk->record)) return true;
  watch_skip_history(walk->watcher);
  return false;
}

enum watch_news watch_walk_find(struct watch_walk *walk, size_t piece_bytes, struct change *out) {
  struct watcher *watcher = walk->watcher;
  struct bytes changes = walk->record.changes;
  while (watcher->at < changes.len) {
    if (piece_bytes + walk->work_bytes >= API_STEP_BYTES) return WATCH_UNDECIDED;
    if (piece_bytes > 0 && piece_bytes >= http_exchange_piece_bytes(watcher->exchange)) return WATCH_UNDECIDED;
    struct history_cursor cursor = history_seek_change(walk->history, walk->next_number - 1, watcher->at);
    CHECK(history_next(walk->history, &cursor, UINT64_MAX, out));
    walk->work_bytes += CHANGE_WORK_BYTES;
    walk->next_at = cursor.at > 0 ? cursor.at : changes.len;
    if (filter_matches(watcher->filter, out->key)) return WATCH_CHANGED;
    catalog_skip(watcher->api->watchers->catalog, walk->history, filter_range(watcher->filter), &cursor,
                 &walk->work_bytes);
    watcher->at = cursor.at;
    if (cursor.number < walk->next_number) continue;
    watcher->seen = cursor.passed;
    walk->next_number = cursor.number;
    return WATCH_UNCHANGED;
  }
  watcher->at = 0;
  watcher->seen = walk->record.index;
  return WATCH_UNCHANGED;
}

void watch_walk_pass(struct watch_walk *walk) {
  walk->watcher->at = walk->next_at;
}

enum watch_news watch_find_change(struct watcher *watcher) {
  struct watch_walk walk;
  struct change change;
  enum watch_news news = watch_walk_begin(&walk, watcher) ? WATCH_UNCHANGED : WATCH_CHANGED;
  while (news == WATCH_UNCHANGED && watch_walk_next_record(&walk))
    news = watch_walk_find(&walk, 0, &change);
  return news;
}
