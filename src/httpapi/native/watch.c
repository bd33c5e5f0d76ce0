/* GET /watch: the changes of a key, or of all keys with a prefix.
 *
 * A watcher (watch/watchers.h) finds the changes. The response is sent in pieces, in one of two forms:
 *   - one response with the next changes. If there are none, the response waits for them.
 *   - an endless stream of server-sent events. The id of each event is an index from which the client can continue.
 *
 * If a watcher may have missed a change that the history no longer has, its client must read the keys again. The
 * client learns this in one of these ways:
 *   - It gets a 410 if nothing was sent yet.
 *   - It gets an event if its stream has begun.
 *   - Its connection is reset if an event was sent only in part.
 *
 * A watch ends when its token expires, is removed, or loses the right to read the keys. It also ends when the node no
 * longer learns of new writes (api->contact), so that the client continues at another node. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/native/native.h"
#include "httpapi/request/events.h"
#include "httpapi/watch/watchers.h"
#include "types/json.h"
#include "types/key.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
  WATCH_MS_DEFAULT = 30000,
  /* Default interval of progress events; some proxies close connections that are silent for 30 seconds. */
  PROGRESS_MS_DEFAULT = 15000
};

/* The parameters of a watch, without the key or prefix. */
struct watch_params {
  bool is_prefix;
  bool is_stream;
  bool has_after;
  bool wants_previous;
  bool is_whole; /* the previous entries have all details */
  uint64_t after;
  uint64_t wait_ms; /* the longest time without an event */
};

/* The position in a record that is being written. */
struct place {
  size_t written;   /* number of changes that were written */
  bool in_previous; /* the current change was written up to the value of its previous entry */
  bool in_value;    /* a part of the current value was written */
  bool is_text;     /* the current value is written as text; false: in Base64 */
  size_t value_at;
};

struct watch {
  struct httpapi *api;
  struct watcher *watcher; /* owned; for a stream, its deadline is the time of the next progress event */
  struct watch_params params;
  struct place place;  /* position in the next record */
  uint64_t events;     /* number of records that were written */
  uint64_t bytes;      /* size of the body so far */
  bool lacks_previous; /* the history no longer has the previous entries of the next event */
};

/* ---- writing ---- */

static void begin_event(struct watch *watch, uint64_t index, struct buffer *out) {
  if (watch->params.is_stream)
    events_begin(out, &index, "change");
  else
    buffer_append_text(out, watch->events == 0 ? "{\"ok\":true,\"events\":[" : ",");
  buffer_append_text(out, "{\"index\":");
  buffer_append_u64_decimal(out, index);
  buffer_append_text(out, ",\"changes\":[");
  watch->events++;
  watch->api->metrics.watch_events++;
}

static void write_text(const struct watch *watch, struct bytes text, struct buffer *out) {
  (watch->params.is_stream ? events_write_text : json_write_text)(out, text);
}

static void write_key(const struct watch *watch, const char *before, struct bytes key, struct buffer *out) {
  struct buffer scratch = {0};
  buffer_append_text(out, before);
  buffer_append_text(out, "\"key\":\"");
  write_text(watch, key_spell(key, &scratch), out);
  buffer_append_byte(out, '"');
  buffer_deinit(&scratch);
}

/* Writes the next part of the field with a value. Returns true when the field is complete. */
static bool write_value(struct watch *watch, struct bytes value, struct buffer *out) {
  struct place *place = &watch->place;
  if (!place->in_value) {
    place->is_text = utf8_valid(value);
    place->value_at = 0;
    buffer_append_text(out, place->is_text ? ",\"value\":\"" : ",\"value_base64\":\"");
  }
  struct bytes rest = bytes_make(value.data + place->value_at, value.len - place->value_at);
  struct bytes part = api_next_part(&rest, http_exchange_piece_bytes(watch->watcher->exchange));
  if (place->is_text) {
    if (rest.len > 0) part.len = utf8_valid_prefix(part); /* leaves an incomplete character for the next part */
    write_text(watch, part, out);
  } else {
    base64_encode(part, out);
  }
  place->value_at += part.len;
  place->in_value = rest.len > 0;
  if (!place->in_value) buffer_append_byte(out, '"');
  return !place->in_value;
}

/* Like write_value, for the field `previous`. */
static bool write_previous(struct watch *watch, uint64_t index, const struct change *change, struct buffer *out) {
  struct entry previous;
  CHECK(history_previous(gate_history(watch->api->dkv), index, change, &previous));
  if (previous.versions.modified == 0) {
    buffer_append_text(out, ",\"previous\":null");
    return true;
  }
  if (!watch->place.in_previous) write_key(watch, ",\"previous\":{", change->key, out);
  watch->place.in_previous = !write_value(watch, previous.value, out);
  if (watch->place.in_previous) return false;
  entry_append_details(&previous.details, watch->params.is_whole, out);
  entry_append_end(&previous.versions, true, out);
  return true;
}

/* Writes a change, or its next part. Returns true when the change is complete. */
static bool write_change(struct watch *watch, uint64_t index, const struct change *change, struct buffer *out) {
  struct place *place = &watch->place;
  bool is_put = change->kind == CHANGE_PUT;
  if (!place->in_value) {
    if (place->written++ > 0) buffer_append_byte(out, ',');
    write_key(watch, is_put ? "{\"op\":\"put\"," : "{\"op\":\"delete\",", change->key, out);
    if (!is_put)
      buffer_append_text(out, change->kind == CHANGE_EXPIRE ? ",\"reason\":\"expired\"" : ",\"reason\":\"deleted\"");
  }
  if (is_put && !place->in_previous) {
    if (!write_value(watch, change->value, out)) return false;
    buffer_append_text(out, ",\"created\":");
    buffer_append_u64_decimal(out, change->created);
    buffer_append_text(out, ",\"modified\":");
    buffer_append_u64_decimal(out, index);
  }
  if (watch->params.wants_previous && !write_previous(watch, index, change, out)) return false;
  buffer_append_byte(out, '}');
  return true;
}

/* Writes the matching changes of the current record, until the piece is full. Returns true when the whole record was
 * written. */
static bool write_record(struct watch *watch, struct watch_walk *walk, struct buffer *out) {
  struct change change;
  enum watch_news news;
  while ((news = watch_walk_find(walk, out->len, &change)) == WATCH_CHANGED) {
    /* This is decided for the whole record, because an event that has begun cannot become an error. */
    watch->lacks_previous = watch->params.wants_previous && walk->record.index <= history_past_start(walk->history);
    if (watch->lacks_previous) return false;
    if (watch->place.written == 0) begin_event(watch, walk->record.index, out);
    if (write_change(watch, walk->record.index, &change, out)) watch_walk_pass(walk);
  }
  if (news == WATCH_UNDECIDED) return false;
  if (watch->place.written > 0) buffer_append_text(out, watch->params.is_stream ? "]}\n\n" : "]}");
  watch->place = (struct place){0};
  return true;
}

static enum http_next end_response(const struct watch *watch, struct buffer *out) {
  if (watch->events == 0) buffer_append_text(out, "{\"ok\":true,\"events\":[");
  buffer_append_format(out, "],\"index\":%" PRIu64 "}", watch->watcher->seen);
  return HTTP_NEXT_LAST;
}

/* Ends the response because the history does not have the next changes. */
static enum http_next end_compacted(const struct watch *watch, struct buffer *out) {
  const struct history *history = gate_history(watch->api->dkv);
  const char *why = watch->watcher->seen > history_last(history)
                        ? "after: the cluster has not reached this index; read the keys again"
                        : "after: this node no longer has all changes since this index; read the keys again";
  if (watch->lacks_previous) why = "after: this node no longer has all previous entries since this index";
  uint64_t start = watch->params.wants_previous ? history_past_start(history) : history_start(history);
  if (watch->place.written > 0) return HTTP_NEXT_FAILED;
  if (watch->events > 0 && !watch->params.is_stream) return end_response(watch, out);
  if (watch->bytes > 0)
    events_begin(out, NULL, err_code_name(ERR_COMPACTED));
  else
    http_exchange_change_head(watch->watcher->exchange, api_http_status(ERR_COMPACTED), API_JSON);
  json_write_error(out, err_code_name(ERR_COMPACTED), why);
  buffer_append_format(out, ",\"first_index\":%" PRIu64 "}", start + 1);
  if (watch->bytes > 0) buffer_append_text(out, "\n\n");
  return HTTP_NEXT_LAST;
}

/* Ends the response because the node no longer learns of new writes. A stream gets the error as an event. A waiting
 * request returns without events, and the next request of its client gets the error. */
static enum http_next end_without_contact(const struct watch *watch, struct buffer *out) {
  if (!watch->params.is_stream) return end_response(watch, out);
  struct apply_result failure = dkv_write_failure(watch->api->contact, false);
  if (failure.err_code == ERR_NO_LEADER) failure.err_msg = API_OLD_STATE;
  events_begin(out, &watch->watcher->seen, err_code_name(failure.err_code));
  json_write_error(out, err_code_name(failure.err_code), failure.err_msg);
  buffer_append_text(out, "}\n\n");
  return HTTP_NEXT_LAST;
}

/* ---- the response ---- */

/* Ends the response, or waits for more changes. Call this when all changes were written, when the client has lost
 * the right to read them, or while a snapshot is being loaded. */
static enum http_next end_or_wait(struct watch *watch, uint64_t until_ms, struct buffer *out) {
  struct watcher *watcher = watch->watcher;
  uint64_t now_ms = dkv_now_ms(watch->api->dkv);
  bool is_due = now_ms >= watcher->deadline_ms;
  bool is_over = !watch_can_wait(watcher) || now_ms >= until_ms;
  if (watch->api->contact != STATUS_OK) return end_without_contact(watch, out);
  if (watch->params.is_stream) {
    if (out->len == 0 && (is_due || is_over)) {
      events_begin(out, &watcher->seen, "progress");
      buffer_append_format(out, "{\"index\":%" PRIu64 "}\n\n", watcher->seen);
    }
    if (out->len > 0) watch_set_deadline(watcher, watch->params.wait_ms);
    if (is_over) return HTTP_NEXT_LAST;
  } else if (watch->events > 0 || is_due || is_over) {
    return end_response(watch, out);
  }
  watch_pause(watcher, until_ms);
  return HTTP_NEXT_LATER;
}

static enum http_next write_piece(struct watch *watch, struct buffer *out) {
  struct watcher *watcher = watch->watcher;
  uint64_t until_ms = access_valid_until_ms(watch->api, &watcher->pass);
  struct watch_walk walk;
  if (!watch->lacks_previous && watch->place.written == 0 && watch_has_gap(watcher)) {
    enum gap_verdict verdict;
    /* A snapshot can load for long. The next request waits for it with a timeout, like any read. */
    if (!watch_pass_gap(watcher, NULL, &(size_t){0}, &verdict, NULL))
      return watch->params.is_stream ? end_or_wait(watch, until_ms, out) : end_response(watch, out);
    if (verdict != GAP_CHANGED && watch_has_gap(watcher)) return HTTP_NEXT_MORE;
  }
  if (watch->lacks_previous || !watch_walk_begin(&walk, watcher) || watcher->seen > history_last(walk.history))
    return end_compacted(watch, out);
  while (watch_walk_next_record(&walk)) {
    bool is_allowed = watch->place.written > 0 || until_ms > dkv_now_ms(watch->api->dkv);
    if (!is_allowed) break;
    if (!write_record(watch, &walk, out)) return HTTP_NEXT_MORE;
    if (!watch->params.is_stream && watch->bytes + out->len >= SCAN_BYTES_MAX) return end_response(watch, out);
  }
  return end_or_wait(watch, until_ms, out);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct watch *watch = context;
  enum http_next next = write_piece(watch, out);
  watch->bytes += out->len;
  return next;
}

static void end(void *context) {
  struct watch *watch = context;
  watch_end(watch->watcher);
  free(watch);
}

static const struct http_source source = {next_piece, end};

static void refuse_without_contact(struct call *call) {
  if (call->api->contact == STATUS_NO_LEADER)
    api_write_old_state(call->api, call->exchange);
  else
    api_write_status(call, call->api->contact, NULL);
}

static void finish_watch(struct call *call, struct gate_state *state) {
  struct httpapi *api = call->api;
  const struct watch_params *params = CALL_DATA(call, struct watch_params);
  (void)state;
  if (api->stopping) {
    api_write_status(call, STATUS_CLOSED, NULL);
    return;
  }
  uint64_t last = history_last(gate_history(api->dkv));
  if (api->contact != STATUS_OK && (!params->has_after || params->after >= last)) {
    refuse_without_contact(call);
    return;
  }
  struct watch *watch = xmalloc(sizeof *watch);
  *watch = (struct watch){.api = api, .params = *params};
  watch->watcher = watch_begin(call, buffer_view(&call->kept), params->is_prefix,
                               params->has_after ? params->after : last, params->is_stream ? 0 : params->wait_ms);
  http_exchange_stream(call->exchange, 200, params->is_stream ? EVENTS_CONTENT_TYPE : API_JSON,
                       api_headers(api, 0, params->is_stream ? EVENTS_HEADERS : "Vary: Accept\r\n"),
                       HTTP_LENGTH_UNKNOWN, &source, watch);
}

/* Handles GET /watch. A watch without `after` begins with the state that a read would see. A watch with `after` needs
 * only the history. But if this node has not applied the index `after` yet, the leader must confirm that the cluster
 * has reached it. */
void route_watch(struct request *request) {
  const struct params *params = &request->params;
  enum read_policy policy = params->policy;
  if (params->whole && !params->previous) {
    request_refuse(request, ERR_BAD_REQUEST, "whole: applies only to the previous entries; add previous=true");
    return;
  }
  struct call *call = call_begin_read(request, request->permit, finish_watch);
  struct watch_params *watch = CALL_DATA(call, struct watch_params);
  *watch = (struct watch_params){.is_prefix = (params->present & PARAM(WATCHED_PREFIX)) != 0,
                                 .is_stream = params->is_stream,
                                 .has_after = (params->present & PARAM(AFTER_INDEX)) != 0,
                                 .wants_previous = params->previous,
                                 .is_whole = params->whole,
                                 .after = params->after_index,
                                 .wait_ms = params->is_stream ? PROGRESS_MS_DEFAULT : WATCH_MS_DEFAULT};
  if ((params->present & PARAM(WAIT)) != 0) watch->wait_ms = params->wait_ms;
  buffer_append_bytes(&call->kept, params->key);
  bool is_reached = watch->after <= history_last(gate_history(call->api->dkv));
  if (watch->has_after) policy = is_reached ? READ_POLICY_STALE : READ_POLICY_READINDEX;
  if (policy == READ_POLICY_READINDEX && request->api->contact != STATUS_OK) { /* the read would only time out */
    refuse_without_contact(call);
    call_end(call);
    return;
  }
  call_read(call, policy);
}
