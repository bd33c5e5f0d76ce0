/* GET /watch: the changes of a key, or of all keys with a prefix.
 *
 * The changes come from the history of the state machine (kvsm/history.h). A watcher is a filter and a position in this
 * history; no changes are copied for it. The response is sent in pieces, in one of two forms:
 *   - one response with the next changes. If there are none, the response waits for them.
 *   - an endless stream of server-sent events. The id of each event is an index from which the client can continue.
 *
 * A watcher that has written all changes waits in the list of its filter. The server calls httpapi_wake_watchers after
 * commands were applied. This function finds the filters that match the changed keys, and wakes only their watchers.
 *
 * If the history no longer has the next changes of a watcher, its client must read the keys again. The client learns
 * this in one of these ways:
 *   - It gets a 410 if nothing was sent yet.
 *   - It gets an event if its stream has begun.
 *   - Its connection is reset if an event was sent only in part.
 *
 * A watch ends when its token expires, is removed, or loses the right to read the keys. It also ends when the node no
 * longer learns of new writes (api->contact), so that the client continues at another node. */
#include "httpapi/watch/watchers.h"

#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/access/access.h"
#include "httpapi/access/trust.h"
#include "httpapi/consul/consul.h"
#include "httpapi/request/events.h"
#include "httpapi/watch/filters.h"
#include "httpapi/routes/routes.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
  WATCH_MS_DEFAULT = 30000,
  /* Default interval of progress events; some proxies close connections that are silent for 30 seconds. */
  PROGRESS_MS_DEFAULT = 15000,
  /* Deadlines are rounded up to a multiple of this time, so that connections are scanned less often. */
  DEADLINE_STEP_MS = 250,
  CHANGE_WORK_BYTES = 16 /* the cost of comparing a change with the filter, as a number of bytes written */
};

/* The number of changes for which one turn wakes the watchers. One command can have millions of changes. The number is
 * greater than what a turn can apply, so waking does not fall behind. */
#define WAKING_CHANGES_MAX (32 * threshold(THRESHOLD_PART_ITEMS))

/* The parameters of a watch, without the key or prefix. */
struct watch_params {
  bool is_prefix;
  bool is_stream;
  bool has_after;
  uint64_t after;
  uint64_t wait_ms; /* the longest time without an event */
};

/* The position in a record that is being written. */
struct place {
  size_t at;      /* offset of the current change */
  size_t written; /* number of changes that were written */
  bool in_value;  /* a part of the value of the current change was written */
  bool is_text;   /* the current value is written as text; false: in Base64 */
  size_t value_at;
};

struct watcher {
  struct list link;        /* link in httpapi.watchers; must be the first member */
  struct list filter_link; /* link in filter->waiting while the watcher waits */
  struct httpapi *api;
  struct http_exchange *exchange;
  struct filter *filter;
  struct watch_params params;
  struct access_pass pass;
  uint64_t seen;        /* log index up to which all changes were written */
  struct place place;   /* position in the next record */
  uint64_t events;      /* number of records that were written */
  uint64_t bytes;       /* size of the body so far */
  uint64_t deadline_ms; /* end of the wait; for a stream: time of the next progress event */
};

/* ---- writing ---- */

static void begin_event(struct watcher *watcher, uint64_t index, struct buffer *out) {
  if (watcher->params.is_stream)
    events_begin(out, &index, "change");
  else
    buffer_append_text(out, watcher->events == 0 ? "{\"ok\":true,\"events\":[" : ",");
  buffer_append_format(out, "{\"index\":%" PRIu64 ",\"changes\":[", index);
  watcher->events++;
  watcher->api->metrics.watch_events++;
}

/* Writes a change, or the next part of its value. Returns true when the change is complete. */
static bool write_change(struct watcher *watcher, uint64_t index, const struct change *change, struct buffer *out) {
  struct place *place = &watcher->place;
  void (*write_text)(struct buffer *, struct bytes) = watcher->params.is_stream ? events_write_text : json_write_text;
  if (!place->in_value) {
    if (place->written++ > 0) buffer_append_byte(out, ',');
    buffer_append_text(out, change->kind == CHANGE_PUT ? "{\"op\":\"put\",\"key\":" : "{\"op\":\"delete\",\"key\":");
    buffer_append_byte(out, '"');
    write_text(out, change->key);
    buffer_append_byte(out, '"');
    if (change->kind != CHANGE_PUT) {
      buffer_append_text(out, change->kind == CHANGE_EXPIRE ? ",\"reason\":\"expired\"}" : ",\"reason\":\"deleted\"}");
      return true;
    }
    place->in_value = true;
    place->is_text = utf8_valid(change->value);
    place->value_at = 0;
    buffer_append_text(out, place->is_text ? ",\"value\":\"" : ",\"value_base64\":\"");
  }
  struct bytes rest = bytes_make(change->value.data + place->value_at, change->value.len - place->value_at);
  struct bytes part = api_next_part(&rest);
  if (place->is_text) {
    if (rest.len > 0) part.len = utf8_valid_prefix(part); /* leaves an incomplete character for the next part */
    write_text(out, part);
  } else {
    base64_encode(part, out);
  }
  place->value_at += part.len;
  if (rest.len > 0) return false;
  place->in_value = false;
  buffer_append_format(out, "\",\"created\":%" PRIu64 ",\"modified\":%" PRIu64 "}", change->created, index);
  return true;
}

/* Writes the changes of a record that match the filter, until the piece is full. Returns true when the whole record
 * was written. */
static bool write_record(struct watcher *watcher, const struct history_record *record, size_t *work_bytes,
                         struct buffer *out) {
  struct place *place = &watcher->place;
  struct bytes changes = record->changes;
  struct change change;
  for (;;) {
    struct bytes rest = bytes_make(changes.data + place->at, changes.len - place->at);
    if (!change_next(&rest, &change)) break;
    if (out->len + *work_bytes >= API_STEP_BYTES) return false;
    *work_bytes += CHANGE_WORK_BYTES;
    if (filter_matches(watcher->filter, change.key)) {
      if (place->written == 0) begin_event(watcher, record->index, out);
      if (!write_change(watcher, record->index, &change, out)) continue; /* the next part of this change follows */
    }
    place->at = changes.len - rest.len;
  }
  if (place->written > 0) buffer_append_text(out, watcher->params.is_stream ? "]}\n\n" : "]}");
  *place = (struct place){0};
  watcher->seen = record->index;
  return true;
}

static enum http_next end_response(const struct watcher *watcher, struct buffer *out) {
  if (watcher->events == 0) buffer_append_text(out, "{\"ok\":true,\"events\":[");
  buffer_append_format(out, "],\"index\":%" PRIu64 "}", watcher->seen);
  return HTTP_NEXT_LAST;
}

/* Ends the response because the history does not have the next changes. */
static enum http_next end_compacted(const struct watcher *watcher, struct buffer *out) {
  const struct history *history = kvsm_history(watcher->api->dkv->sm);
  const char *why = watcher->seen > history_last(history)
                        ? "after: the cluster has not reached this index; read the keys again"
                        : "after: this node no longer has all changes since this index; read the keys again";
  if (watcher->place.written > 0) return HTTP_NEXT_FAILED;
  if (watcher->events > 0 && !watcher->params.is_stream) return end_response(watcher, out);
  if (watcher->bytes > 0)
    events_begin(out, NULL, err_code_name(ERR_COMPACTED));
  else
    http_exchange_change_head(watcher->exchange, api_http_status(ERR_COMPACTED), API_JSON);
  json_write_error(out, err_code_name(ERR_COMPACTED), why);
  buffer_append_format(out, ",\"first_index\":%" PRIu64 "}", history_start(history) + 1);
  if (watcher->bytes > 0) buffer_append_text(out, "\n\n");
  return HTTP_NEXT_LAST;
}

/* Ends the response because the node no longer learns of new writes. A stream gets the error as an event. A waiting
 * request returns without events, and the next request of its client gets the error. */
static enum http_next end_without_contact(const struct watcher *watcher, struct buffer *out) {
  if (!watcher->params.is_stream) return end_response(watcher, out);
  struct apply_result failure = dkv_write_failure(watcher->api->contact, false);
  if (failure.err_code == ERR_NO_LEADER) failure.err_msg = API_OLD_STATE;
  events_begin(out, &watcher->seen, err_code_name(failure.err_code));
  json_write_error(out, err_code_name(failure.err_code), failure.err_msg);
  buffer_append_text(out, "}\n\n");
  return HTTP_NEXT_LAST;
}

/* ---- waiting ---- */

/* Ends the wait of a watcher. The caller knows that no change up to the index `seen` matches its filter. */
static void end_wait(struct watcher *watcher, uint64_t seen) {
  if (watcher->seen < seen) watcher->place.at = 0;
  if (watcher->seen < seen) watcher->seen = seen;
  list_remove(&watcher->filter_link);
}

static void wake(struct watcher *watcher, uint64_t seen) {
  end_wait(watcher, seen);
  http_exchange_wake(watcher->exchange);
}

static void wake_filter(void *context, struct filter *filter) {
  const struct history_record *record = context;
  while (!list_empty(&filter->waiting))
    wake(CONTAINER_OF(filter->waiting.next, struct watcher, filter_link), record->index - 1);
}

static void wake_all(const struct httpapi *api) {
  for (struct list *link = api->watchers.next; link != &api->watchers; link = link->next)
    http_exchange_wake(((struct watcher *)link)->exchange);
}

/* Wakes the watchers of the next changes after api->watched_index. Returns true if there are more changes. */
static bool wake_for_changes(struct httpapi *api, const struct history *history) {
  struct history_record record;
  uint64_t count = 0;
  for (uint64_t number = history_find(history, api->watched_index); history_get(history, number, &record); number++) {
    struct bytes rest = bytes_make(record.changes.data + api->watched_bytes, record.changes.len - api->watched_bytes);
    for (struct change change; count < WAKING_CHANGES_MAX && change_next(&rest, &change); count++) {
      filters_match(api->filters, change.key, wake_filter, &record);
      machine_count_work(1, 0);
    }
    api->watched_bytes = rest.len > 0 ? record.changes.len - rest.len : 0;
    if (rest.len > 0) return true;
    api->watched_index = record.index;
  }
  return false;
}

bool httpapi_wake_watchers(struct httpapi *api) {
  uint64_t tokens = access_refresh(api);
  if (tokens != api->watched_tokens) wake_all(api); /* clients may have lost rights */
  api->watched_tokens = tokens;
  enum status contact = dkv_freshness(api->dkv).contact;
  if (contact != api->contact) wake_all(api);
  api->contact = contact;
  if (contact != STATUS_OK) trust_give_up(api);
  consul_turn(api);
  const struct history *history = kvsm_history(api->dkv->sm);
  uint64_t seen = api->watched_index;
  if (seen == history_last(history)) return false;
  if (seen < history_start(history)) { /* wakes all watchers, so that they detect the gap in the history */
    for (struct list *link = api->watchers.next; link != &api->watchers; link = link->next)
      if (!list_empty(&((struct watcher *)link)->filter_link)) wake((struct watcher *)link, seen);
  } else if (!list_empty(&api->watchers) && wake_for_changes(api, history)) {
    return true;
  }
  api->watched_index = history_last(history);
  api->watched_bytes = 0;
  return false;
}

void httpapi_set_stopping(struct httpapi *api) {
  api->stopping = true;
  wake_all(api);
}

static uint64_t deadline_after(const struct httpapi *api, uint64_t ms) {
  uint64_t at_ms = api->options.now_ms(api->options.context) + ms;
  if (ms == 0) return at_ms; /* does not wait */
  return (at_ms + DEADLINE_STEP_MS - 1) / DEADLINE_STEP_MS * DEADLINE_STEP_MS;
}

/* Ends the response, or waits for more changes. Call this when all changes were written, or when the client has lost
 * the right to read them. */
static enum http_next end_or_wait(struct watcher *watcher, uint64_t until_ms, struct buffer *out) {
  const struct httpapi *api = watcher->api;
  uint64_t now_ms = api->options.now_ms(api->options.context);
  bool is_due = now_ms >= watcher->deadline_ms;
  bool is_over = api->stopping || http_exchange_input_ended(watcher->exchange) || now_ms >= until_ms;
  if (api->contact != STATUS_OK) return end_without_contact(watcher, out);
  if (watcher->params.is_stream) {
    if (out->len == 0 && (is_due || is_over)) {
      events_begin(out, &watcher->seen, "progress");
      buffer_append_format(out, "{\"index\":%" PRIu64 "}\n\n", watcher->seen);
    }
    if (out->len > 0) watcher->deadline_ms = deadline_after(api, watcher->params.wait_ms);
    if (is_over) return HTTP_NEXT_LAST;
  } else if (watcher->events > 0 || is_due || is_over) {
    return end_response(watcher, out);
  }
  list_push_back(&watcher->filter->waiting, &watcher->filter_link);
  http_exchange_wake_at(watcher->exchange, watcher->deadline_ms < until_ms ? watcher->deadline_ms : until_ms);
  return HTTP_NEXT_LATER;
}

/* ---- the response ---- */

static enum http_next write_piece(struct watcher *watcher, struct buffer *out) {
  const struct history *history = kvsm_history(watcher->api->dkv->sm);
  uint64_t until_ms = access_allowed_until_ms(watcher->api, &watcher->pass, RIGHT_READ,
                                              bytes_make(watcher->filter->text, watcher->filter->text_bytes));
  struct history_record record;
  size_t work_bytes = 0;
  if (!list_empty(&watcher->filter_link)) end_wait(watcher, watcher->api->watched_index);
  if (watcher->seen < history_start(history) || watcher->seen > history_last(history))
    return end_compacted(watcher, out);
  for (uint64_t number = history_find(history, watcher->seen); history_get(history, number, &record); number++) {
    bool is_allowed = watcher->place.at > 0 || until_ms > watcher->api->options.now_ms(watcher->api->options.context);
    if (!is_allowed) return end_or_wait(watcher, until_ms, out);
    if (!write_record(watcher, &record, &work_bytes, out)) return HTTP_NEXT_MORE;
    if (!watcher->params.is_stream && watcher->bytes + out->len >= SCAN_BYTES_MAX) return end_response(watcher, out);
  }
  watcher->seen = history_last(history);
  return end_or_wait(watcher, until_ms, out);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct watcher *watcher = context;
  enum http_next next = write_piece(watcher, out);
  watcher->bytes += out->len;
  return next;
}

/* Adds a watcher for the exchange of a read. The caller sets its position and its deadline. */
static struct watcher *add_watcher(const struct call *call, struct bytes key, bool is_prefix) {
  struct httpapi *api = call->api;
  struct watcher *watcher = xmalloc(sizeof *watcher);
  *watcher = (struct watcher){.api = api,
                              .exchange = call->exchange,
                              .filter = filters_use(api->filters, key, is_prefix),
                              .pass = call->read.pass};
  list_push_back(&api->watchers, &watcher->link);
  list_init(&watcher->filter_link);
  api->metrics.watchers++;
  return watcher;
}

static void end(void *context) {
  watch_end(context);
}

void watch_end(struct watcher *watcher) {
  watcher->api->metrics.watchers--;
  list_remove(&watcher->link);
  list_remove(&watcher->filter_link);
  filters_release(watcher->api->filters, watcher->filter);
  free(watcher);
}

static const struct http_source source = {next_piece, end};

static void refuse_without_contact(struct call *call) {
  if (call->api->contact == STATUS_NO_LEADER)
    api_write_old_state(call->api, call->exchange);
  else
    api_write_status(call, call->api->contact, NULL);
}

static void finish_watch(struct call *call, struct kvsm *state) {
  struct httpapi *api = call->api;
  const struct watch_params *params = CALL_DATA(call, struct watch_params);
  if (api->stopping) {
    api_write_status(call, STATUS_CLOSED, NULL);
    return;
  }
  uint64_t last = history_last(kvsm_history(state));
  if (api->contact != STATUS_OK && (!params->has_after || params->after >= last)) {
    refuse_without_contact(call);
    return;
  }
  struct watcher *watcher = add_watcher(call, buffer_view(&call->kept), params->is_prefix);
  watcher->params = *params;
  watcher->seen = params->has_after ? params->after : last;
  watcher->deadline_ms = params->is_stream ? 0 : deadline_after(api, params->wait_ms);
  http_exchange_stream(call->exchange, 200, params->is_stream ? EVENTS_CONTENT_TYPE : API_JSON,
                       api_headers(api, 0, params->is_stream ? EVENTS_HEADERS : "Vary: Accept\r\n"),
                       HTTP_LENGTH_UNKNOWN, &source, watcher);
}

/* Handles GET /watch. A watch without `after` begins with the state that a read would see. A watch with `after` needs
 * only the history. But if this node has not applied the index `after` yet, the leader must confirm that the cluster
 * has reached it. */
void route_watch(struct request *request) {
  const struct params *params = &request->params;
  enum read_policy policy = params->policy;
  struct call *call = call_begin_read(request, finish_watch);
  struct watch_params *watch = CALL_DATA(call, struct watch_params);
  *watch = (struct watch_params){.is_prefix = (params->present & PARAM(WATCHED_PREFIX)) != 0,
                                 .is_stream = params->is_stream,
                                 .has_after = (params->present & PARAM(AFTER_INDEX)) != 0,
                                 .after = params->after_index,
                                 .wait_ms = params->is_stream ? PROGRESS_MS_DEFAULT : WATCH_MS_DEFAULT};
  if ((params->present & PARAM(WAIT)) != 0) watch->wait_ms = params->wait_ms;
  buffer_append_bytes(&call->kept, params->key);
  bool is_reached = watch->after <= history_last(kvsm_history(call->api->dkv->sm));
  if (watch->has_after) policy = is_reached ? READ_POLICY_STALE : READ_POLICY_READINDEX;
  if (policy == READ_POLICY_READINDEX && request->api->contact != STATUS_OK) { /* the read would only time out */
    refuse_without_contact(call);
    call_end(call);
    return;
  }
  call_read(call, policy);
}

/* ---- watchers of other responses (watch.h) ---- */

struct watcher *watch_begin(const struct call *call, struct bytes key, bool is_prefix, uint64_t after,
                            uint64_t wait_ms) {
  struct watcher *watcher = add_watcher(call, key, is_prefix);
  watcher->seen = after;
  watcher->deadline_ms = deadline_after(call->api, wait_ms);
  return watcher;
}

void watch_skip_history(struct watcher *watcher) {
  end_wait(watcher, history_last(kvsm_history(watcher->api->dkv->sm)));
}

bool watch_skip_until(struct watcher *watcher, uint64_t index) {
  end_wait(watcher, index);
  return dkv_now_ms(watcher->api->dkv) < watcher->deadline_ms;
}

enum watch_news watch_find_change(struct watcher *watcher) {
  const struct history *history = kvsm_history(watcher->api->dkv->sm);
  struct history_record record;
  size_t work_bytes = 0;
  if (!list_empty(&watcher->filter_link)) end_wait(watcher, watcher->api->watched_index);
  if (watcher->seen < history_start(history)) return WATCH_CHANGED;
  for (uint64_t number = history_find(history, watcher->seen); history_get(history, number, &record); number++) {
    struct place *place = &watcher->place;
    struct bytes rest = bytes_make(record.changes.data + place->at, record.changes.len - place->at);
    for (struct change change; change_next(&rest, &change); work_bytes += CHANGE_WORK_BYTES) {
      if (work_bytes >= API_STEP_BYTES) return WATCH_UNDECIDED;
      if (filter_matches(watcher->filter, change.key)) return WATCH_CHANGED;
      place->at = record.changes.len - rest.len;
    }
    place->at = 0;
    watcher->seen = record.index;
  }
  watch_skip_history(watcher);
  return WATCH_UNCHANGED;
}

bool watch_wait(struct watcher *watcher) {
  struct httpapi *api = watcher->api;
  uint64_t until_ms = access_valid_until_ms(api, &watcher->pass);
  if (api->stopping || http_exchange_input_ended(watcher->exchange) ||
      api->options.now_ms(api->options.context) >= watcher->deadline_ms)
    return false;
  list_remove(&watcher->filter_link);
  list_push_back(&watcher->filter->waiting, &watcher->filter_link);
  http_exchange_wake_at(watcher->exchange, watcher->deadline_ms < until_ms ? watcher->deadline_ms : until_ms);
  return true;
}
