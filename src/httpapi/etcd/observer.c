/* Election.Leader and Election.Observe. Both search the queue (queue.h) for its first key, and send this entry. Observe
 * then follows the key in the history, so that it sends each proclaimed value. When the key is deleted, or the history
 * has a gap, it searches again. So, as in etcd, it can skip a leader, but always sends the latest one. */
#include "base/check.h"
#include "httpapi/etcd/queue.h"
#include "httpapi/watch/watchers.h"

#include <stdlib.h>

struct observer {
  struct httpapi *api;
  struct http_exchange *exchange;
  struct access_pass pass;
  bool needs_leader;
  struct etcd_output output; /* is_stream: the call is Observe */
  struct watcher *watcher;   /* owned; watches the prefix */

  bool is_following; /* `search` has the first key at the position of the watcher */
  struct queue_search search;
  uint64_t search_index; /* the applied index when the search began */

  struct key_versions sent; /* of the last entry, whose key is search.found while it is being sent */
  struct buffer value;      /* a copy, because a slow client can outlast the history */
  size_t value_at;
  uint64_t held_bytes; /* the share of `value` in the read memory */
};

static enum http_next fail(struct observer *observer, enum err_code code, const char *text, struct buffer *out) {
  if (observer->output.is_stream) return etcd_fail_stream(observer->exchange, code, text, out);
  return api_fail_piece(observer->api, observer->exchange, code, text, out);
}

/* ---- sending an entry ---- */

static struct entry entry_of(const struct observer *observer) {
  return (struct entry){
      .key = buffer_view(&observer->search.found), .value = buffer_view(&observer->value), .versions = observer->sent};
}

static enum http_next continue_entry(struct observer *observer, struct buffer *out) {
  struct buffer *part = etcd_scratch(observer->api);
  struct entry entry = entry_of(observer);
  bool is_complete = etcd_append_entry(part, F_ELECTION_REPLY_KV, &entry, &observer->value_at,
                                       http_exchange_piece_bytes(observer->watcher->exchange));
  etcd_output_write(&observer->output, buffer_view(part), out);
  if (!is_complete) return HTTP_NEXT_MORE;
  read_memory_release(&observer->api->read_memory, &observer->held_bytes);
  buffer_deinit(&observer->value);
  return observer->output.is_stream ? HTTP_NEXT_MORE : HTTP_NEXT_LAST;
}

static enum http_next begin_entry(struct observer *observer, uint64_t revision, struct buffer *out) {
  struct buffer *header = etcd_scratch(observer->api);
  struct entry entry = entry_of(observer);
  if (!read_memory_take(&observer->api->read_memory, &observer->held_bytes, entry.value.len))
    return fail(observer, ERR_OVERLOADED, ETCD_NO_MEMORY, out);
  etcd_append_header(observer->api, revision, header);
  etcd_output_begin(&observer->output, header->len + etcd_entry_bytes(&entry), out);
  etcd_output_write(&observer->output, buffer_view(header), out);
  return continue_entry(observer, out);
}

/* ---- finding the next entry ---- */

static enum http_next search_queue(struct observer *observer, struct buffer *out) {
  struct httpapi *api = observer->api;
  struct queue_search *search = &observer->search;
  const struct gate_permit *permit = observer->watcher->permit;
  struct gate_state *state;
  if (gate_enter(api->dkv, (struct gate_need){0}, &state) != GATE_OPEN) {
    http_exchange_wake_at(observer->exchange, dkv_now_ms(api->dkv) + QUEUE_RETRY_MS);
    return HTTP_NEXT_LATER;
  }
  if (!search->is_running) observer->search_index = gate_last_applied(api->dkv);
  if (!queue_search_step(search, api, state, permit, watch_key(observer->watcher), QUEUE_FIRST)) return HTTP_NEXT_MORE;
  if (search->created == 0 && !observer->output.is_stream)
    return fail(observer, ERR_OF_QUEUE, "election: no leader", out);

  /* Only a key that has existed during the whole search is sure to be the first one. */
  struct key_versions versions = {0};
  if (search->created != 0) versions = queue_versions(api, state, permit, buffer_view(&search->found));
  if (versions.created != search->created || versions.created > observer->search_index) return HTTP_NEXT_MORE;
  observer->is_following = true;
  watch_skip_history(observer->watcher);
  if (versions.created == 0 || versions.modified == observer->sent.modified) return HTTP_NEXT_MORE;
  gate_get(state, permit, buffer_view(&search->found), SIZE_MAX, &observer->value, &observer->sent);
  return begin_entry(observer, gate_revisions(api->dkv).last_change, out);
}

static enum http_next take_change(struct observer *observer, const struct change *change, uint64_t index,
                                  struct buffer *out) {
  struct queue_search *search = &observer->search;
  if (change->kind != CHANGE_PUT) {
    observer->is_following = false;
    observer->sent = (struct key_versions){0};
    return HTTP_NEXT_MORE;
  }
  search->created = change->created;
  buffer_clear(&search->found);
  buffer_append_bytes(&search->found, change->key);
  buffer_append_bytes(&observer->value, change->value);
  observer->sent = (struct key_versions){
      .created = change->created, .modified = index, .writes = change->writes, .lease = change->lease};
  return begin_entry(observer, index, out);
}

static enum http_next follow_history(struct observer *observer, struct buffer *out) {
  const struct queue_search *search = &observer->search;
  struct watch_walk walk;
  struct change change;
  observer->is_following = watch_walk_begin(&walk, observer->watcher);
  if (!observer->is_following) return HTTP_NEXT_MORE;
  while (watch_walk_next_record(&walk)) {
    for (enum watch_news news; (news = watch_walk_find(&walk, 0, &change)) != WATCH_UNCHANGED;) {
      if (news == WATCH_UNDECIDED) return HTTP_NEXT_MORE;
      watch_walk_pass(&walk);
      if (search->created == 0 || bytes_equal(change.key, buffer_view(&search->found)))
        return take_change(observer, &change, walk.record.index, out);
    }
  }
  if (http_exchange_input_ended(observer->exchange)) return HTTP_NEXT_LAST;
  watch_pause(observer->watcher, access_valid_until_ms(observer->api, &observer->pass));
  return HTTP_NEXT_LATER;
}

/* ---- the response ---- */

static enum http_next next_piece(void *context, struct buffer *out) {
  struct observer *observer = context;
  if (observer->output.left > 0) return continue_entry(observer, out);
  struct api_error error = queue_check_wait(observer->api, &observer->pass);
  if (error.code != ERR_NONE) return fail(observer, error.code, error.text, out);
  if (observer->needs_leader && observer->api->contact != STATUS_OK)
    return fail(observer, ERR_NO_LEADER, ETCD_TEXT "no leader", out);
  return observer->is_following ? follow_history(observer, out) : search_queue(observer, out);
}

static void end_response(void *context) {
  struct observer *observer = context;
  read_memory_release(&observer->api->read_memory, &observer->held_bytes);
  buffer_deinit(&observer->value);
  queue_search_deinit(&observer->search);
  watch_end(observer->watcher);
  free(observer);
}

struct observer_call {
  bool is_stream, needs_leader;
};

static void begin_response(struct call *call, struct gate_state *state) {
  static const struct http_source source = {next_piece, end_response};
  const struct observer_call *asked = CALL_DATA(call, struct observer_call);
  struct observer *observer = xmalloc(sizeof *observer);
  (void)state; /* each step of the search passes the gate */
  *observer = (struct observer){
      .api = call->api, .exchange = call->exchange, .pass = call->read.pass, .needs_leader = asked->needs_leader};
  observer->watcher =
      watch_open(call->api, call->exchange, call->read.permit, buffer_view(&call->kept), true, call->request.index);
  etcd_output_init(&observer->output, call->api, call->exchange);
  observer->output.is_stream = asked->is_stream;
  http_exchange_stream(call->exchange, 200, observer->output.content_type, bytes_of("X-Accel-Buffering: no\r\n"),
                       HTTP_LENGTH_UNKNOWN, &source, observer);
}

static void read_queue(const struct request *request, bool is_stream) {
  struct buffer *prefix = etcd_scratch(request->api);
  queue_append_prefix(request, prefix);
  if (prefix->len > request->api->config->key_bytes_max) {
    request_refuse(request, ERR_TOO_LARGE, "name: longer than --max-key-bytes");
    return;
  }
  const struct gate_permit *permit = access_permit(request, buffer_view(prefix));
  if (permit == NULL) return;
  struct call *call = call_begin_read(request, permit, begin_response);
  *CALL_DATA(call, struct observer_call) = (struct observer_call){is_stream, etcd_needs_leader(request->http)};
  buffer_append_bytes(&call->kept, buffer_view(prefix));
  call_read(call, READ_POLICY_READINDEX);
}

void route_etcd_leader(struct request *request) {
  read_queue(request, false);
}

void route_etcd_observe(struct request *request) {
  read_queue(request, true);
}
