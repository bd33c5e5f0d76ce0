/* The reads of Consul's API: GET /v1/kv/{key}, and the routes that show sessions.
 *
 * A response has two phases. A blocking read (with `index`) first waits until something has changed after this index,
 * or until its time is up. Then the response is built in pieces from one view of the state. If a slow client makes its
 * view keep too much memory, the connection is reset, so a listing is never cut silently.
 *
 * A read is held while the gate refuses it, or while its node has lost the leader and would hide changes. If this
 * lasts for the request timeout, the read fails.
 *
 * X-Consul-Index is the index of the last change of the subject: the greatest `modified` of its keys, or the index of a
 * later deletion. A MEASUREMENT finds it on a view, in steps. A blocking read measures before it waits, and whenever the
 * history of the state machine has a change, or is too short to rule one out.
 *
 * Below CHANGE_INDEX_LEVEL, deletions are not recorded. Then only an existing key has such an index. All other reads
 * get the applied index, and the history alone ends their wait.
 *
 * A measurement visits every key of a prefix, even if the response lists only a few folders. kvctl needs no index, so
 * it sends SKIP_INDEX_HEADER, and gets the applied index too. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/access/access.h"
#include "httpapi/calls/held_views.h"
#include "httpapi/consul/internal.h"
#include "httpapi/watch/watchers.h"
#include "types/json.h"

#include <stdlib.h>

#define SKIP_INDEX_HEADER "X-Skip-Index"

enum { ITEM_WORK_BYTES = 128 }; /* the cost of finding the next item, as a number of bytes written */

enum subject { READ_KEY, READ_RAW, READ_TREE, READ_NAMES, READ_SESSION, READ_SESSIONS, READ_SESSIONS_OF_NODE };

struct read_params {
  enum subject subject;
  uint64_t index; /* 0: the read does not block */
  uint64_t wait_ms;
  size_t key_bytes; /* the text of a read is its key, prefix or node, followed by the separator */
  struct session_id id;
  bool has_empty_segment;
  bool skips_index;
};

struct reader {
  struct httpapi *api;
  struct http_exchange *exchange;
  struct access_pass pass;
  const struct gate_permit *permit;
  struct gate_need need;
  struct read_params params;
  struct buffer text;
  struct bytes key; /* a view of `text` */

  struct watcher *watcher; /* set while the read blocks */
  bool has_waited;
  uint64_t unchanged_index; /* a measurement has found no change up to this index; 0: there was none */
  struct list session_link; /* link in consul.session_readers while a read of sessions blocks */

  struct list held_link;  /* link in consul.held_readers */
  uint64_t held_since_ms; /* when its wait for a leader began */
  uint64_t held_until_ms; /* when the read fails for want of a leader; 0: it does not wait for one */

  bool is_measuring;
  uint64_t index;        /* the result of the measurement so far */
  bool is_fresh;         /* the view was new enough for the read when it was taken */
  struct consul_age age; /* the age of the view at that time */

  bool has_begun;         /* the head of the response is decided */
  struct held_view shown; /* from the measurement on */
  size_t items;           /* number of items in the response so far */
  struct kvsm_scan scan;
  struct consul_entry entry; /* the entry that is being written */
  struct bytes value;        /* the part of its value that is not written yet */
};

static bool reads_sessions(enum subject subject) {
  return subject >= READ_SESSION;
}

static bool is_stale(struct gate_need need) {
  return need.age_ms_max > 0;
}

static bool reads_one_key(enum subject subject) {
  return subject == READ_KEY || subject == READ_RAW;
}

/* ---- the body ---- */

static void begin_item(struct reader *reader, struct buffer *out) {
  if (reader->items++ > 0) buffer_append_byte(out, ',');
}

static void write_value_part(struct reader *reader, struct buffer *out) {
  struct bytes part = api_next_part(&reader->value, http_exchange_piece_bytes(reader->exchange));
  if (reader->params.subject == READ_RAW) {
    buffer_append_bytes(out, part);
    return;
  }
  base64_encode(part, out);
  if (reader->value.len == 0) consul_end_entry(out, &reader->entry);
}

/* Writes a key up to the first separator after the prefix, and skips all other keys that begin with this text. */
static void write_name(struct reader *reader, struct bytes key, struct buffer *out) {
  size_t start = reader->key.len;
  struct bytes separator = bytes_make(reader->key.data + start, reader->text.len - start);
  const uint8_t *found =
      separator.len > 0 ? memmem(key.data + start, key.len - start, separator.data, separator.len) : NULL;
  if (found != NULL) key.len = (size_t)(found - key.data) + separator.len;
  json_write_key(out, key);
  if (found != NULL) kvsm_scan_skip(&reader->scan, key);
}

/* The two functions below write the next item, or its beginning. They return false after the last item. */

static bool next_key(struct reader *reader, struct buffer *out) {
  struct bytes key, value;
  struct key_versions versions;
  if (!kvsm_scan_next(&reader->scan, &key, &value, &versions)) return false;
  begin_item(reader, out);
  if (reader->params.subject == READ_NAMES) {
    write_name(reader, key, out);
    return true;
  }
  reader->entry =
      (struct consul_entry){key, value, versions.created, versions.modified, kvsm_view_marks(reader->shown.view, key)};
  reader->value = value;
  if (reader->params.subject != READ_RAW) consul_begin_entry(out, &reader->entry);
  write_value_part(reader, out);
  return true;
}

static bool find_session(const struct reader *reader, struct session *out) {
  return kvsm_view_session_from(reader->shown.view, reader->params.id, out) &&
         session_id_equal(out->id, reader->params.id);
}

/* A list has only the sessions that the client's token can use. params.id is the last session that was looked at. */
static bool next_session(struct reader *reader, struct buffer *out) {
  struct read_params *params = &reader->params;
  struct session session;
  if (params->subject == READ_SESSION) {
    if (reader->items > 0 || !find_session(reader, &session)) return false;
  } else {
    if (!session_id_next(&params->id) || !kvsm_view_session_from(reader->shown.view, params->id, &session))
      return false;
    params->id = session.id;
    if (params->subject == READ_SESSIONS_OF_NODE && !http_bytes_equal(session.node, reader->key)) return true;
    if (!access_allows_session(reader->api, &reader->pass, &session)) return true;
  }
  begin_item(reader, out);
  consul_append_session(out, &session);
  return true;
}

static enum http_next write_items(struct reader *reader, struct buffer *out) {
  enum subject subject = reader->params.subject;
  const size_t piece_bytes = http_exchange_piece_bytes(reader->exchange);
  for (size_t work_bytes = 0; out->len < piece_bytes && out->len + work_bytes < API_STEP_BYTES;
       work_bytes += ITEM_WORK_BYTES) {
    if (reader->value.len > 0) {
      write_value_part(reader, out);
    } else if (!(reads_sessions(subject) ? next_session(reader, out) : next_key(reader, out))) {
      if (subject != READ_RAW) buffer_append_byte(out, ']');
      return HTTP_NEXT_LAST;
    }
  }
  return HTTP_NEXT_MORE;
}

/* ---- the head ---- */

static enum http_next fail(const struct reader *reader, enum err_code code, const char *text, struct buffer *out) {
  return api_fail_piece(reader->api, reader->exchange, code, text, out);
}

struct consul_age consul_age(struct httpapi *api, struct gate_need need) {
  struct leader_hint leader;
  if (!is_stale(need)) return (struct consul_age){.knows_leader = true};
  struct raft_freshness freshness = dkv_freshness(api->dkv);
  dkv_leader_hint(api->dkv, &leader);
  return (struct consul_age){freshness.contact == STATUS_OK && leader.leader_id[0] != '\0', freshness.age_ms};
}

void consul_append_age(struct consul_age age, struct buffer *lines) {
  buffer_append_text(lines, age.knows_leader ? "X-Consul-KnownLeader: true\r\n" : "X-Consul-KnownLeader: false\r\n");
  buffer_append_text(lines, "X-Consul-LastContact: ");
  buffer_append_u64_decimal(lines, age.ms);
  buffer_append_text(lines, "\r\n");
}

static void add_headers(const struct reader *reader) {
  struct httpapi *api = reader->api;
  struct buffer *lines = &api->extra;
  api_headers(api, kvsm_view_index(reader->shown.view), "X-Consul-Index: ");
  buffer_append_u64_decimal(lines,
                            reader->index > 0 ? reader->index : 1); /* with index 0, the next read would not block */
  buffer_append_text(lines, "\r\n");
  consul_append_age(reader->age, lines);
  if (reader->params.subject == READ_RAW) buffer_append_text(lines, API_NOSNIFF);
  http_exchange_add_headers(reader->exchange, buffer_view(lines));
}

/* Begins a scan of the keys that a read selects. Returns whether there is such a key. */
static bool scan_keys(struct kvsm_scan *scan, const struct kvsm_view *view, enum subject subject, struct bytes key) {
  kvsm_scan_begin(scan, view, key, bytes_make(NULL, 0), reads_one_key(subject) ? 1 : SIZE_MAX, SIZE_MAX);
  return scan->more && (!reads_one_key(subject) || scan->key.len == key.len);
}

/* Decides the status and the headers, and writes the first piece. */
static enum http_next begin_response(struct reader *reader, struct buffer *out) {
  enum subject subject = reader->params.subject;
  struct session session;
  reader->has_begun = true;
  bool exists = reads_sessions(subject) || scan_keys(&reader->scan, reader->shown.view, subject, reader->key);
  if (subject == READ_NAMES && reader->key.len == 0) exists = true; /* Consul lists an empty store with 200 */
  if (subject == READ_SESSION && find_session(reader, &session) &&
      !access_allows_session(reader->api, &reader->pass, &session))
    return fail(reader, ERR_FORBIDDEN, SESSION_IS_FOREIGN, out);
  add_headers(reader);
  if (!exists) {
    http_exchange_change_head(reader->exchange, 404, NULL);
    return HTTP_NEXT_LAST;
  }
  if (subject != READ_RAW) buffer_append_byte(out, '[');
  return write_items(reader, out);
}

/* ---- blocking ---- */

/* Returns whether a subject whose last change has the index `changed` differs from what the client has seen. A key keeps
 * its index in a restore. So a later index from before the restore belongs to a change that was undone. */
static bool is_news(const struct reader *reader, const struct kvsm_view *view, uint64_t changed) {
  uint64_t seen = reader->params.index;
  return changed > seen || (changed < seen && seen < kvsm_view_changes_since(view));
}

static enum watch_news find_news(struct reader *reader, struct gate_state *state) {
  const struct read_params *params = &reader->params;
  if (reads_sessions(params->subject)) {
    uint64_t known = params->index > reader->unchanged_index ? params->index : reader->unchanged_index;
    return gate_sessions_index(reader->api->dkv) > known ? WATCH_CHANGED : WATCH_UNCHANGED;
  }
  struct kvsm_view *view = gate_take_view(state, reader->permit);
  struct key_versions versions;
  struct bytes value;
  bool exists = reads_one_key(params->subject) && kvsm_view_get(view, reader->key, &value, &versions);
  /* The index of a quiet subject is old, so a measurement costs less than a search of the history. */
  bool measures = reader->unchanged_index == 0 && kvsm_view_has_change_indices(view);
  bool has_news = exists ? is_news(reader, view, versions.modified) : measures;
  gate_release_view(reader->api->dkv, view);
  if (has_news) return WATCH_CHANGED;
  if (exists) watch_skip_history(reader->watcher);
  return watch_find_change(reader->watcher);
}

static void stop_blocking(struct reader *reader) {
  if (reader->watcher != NULL) watch_end(reader->watcher);
  reader->watcher = NULL;
  list_remove(&reader->session_link);
}

/* ---- holding ---- */

/* Pauses a response until release_held or `until_ms`. */
static enum http_next hold(struct reader *reader, uint64_t until_ms) {
  list_push_back(&consul_of(reader->api)->held_readers, &reader->held_link);
  http_exchange_wake_at(reader->exchange, until_ms);
  return HTTP_NEXT_LATER;
}

static bool can_wait(const struct reader *reader) {
  return !reader->api->stopping && !http_exchange_input_ended(reader->exchange);
}

/* Returns whether the node has heard from a leader, and applied its entries, within an election timeout. */
static bool follows_leader(const struct httpapi *api) {
  return api->contact == STATUS_OK && dkv_freshness(api->dkv).idle_ms < api->config->election_max_ms;
}

/* The wait for a leader counts from the moment at which the node has missed it, as for a read that came then. */
static enum http_next await_leader(struct reader *reader, struct buffer *out) {
  struct httpapi *api = reader->api;
  uint64_t now_ms = dkv_now_ms(api->dkv);
  if (reader->held_until_ms == 0) {
    uint64_t idle_ms = dkv_freshness(api->dkv).idle_ms, silence_ms = api->config->election_min_ms;
    uint64_t waited_ms = idle_ms > silence_ms ? idle_ms - silence_ms : 0;
    reader->held_since_ms = now_ms;
    reader->held_until_ms = now_ms - waited_ms + api->config->request_timeout_ms;
  }
  if (now_ms >= reader->held_until_ms || !can_wait(reader)) return fail(reader, ERR_NO_LEADER, API_OLD_STATE, out);
  return hold(reader, reader->held_until_ms);
}

/* Wakes the held reads that can go on. A node that has found a leader again first applies what it has missed. */
static void release_held(struct httpapi *api) {
  struct list *held = &consul_of(api)->held_readers;
  if (list_empty(held) || gate_enter(api->dkv, (struct gate_need){0}, NULL) != GATE_OPEN) return;
  uint64_t age_ms = dkv_freshness(api->dkv).age_ms, now_ms = dkv_now_ms(api->dkv);
  bool follows = follows_leader(api);
  if (!follows && !consul_of(api)->has_loading_readers) return;
  consul_of(api)->has_loading_readers = false;
  for (struct list *link = held->next, *next; link != held; link = next) {
    struct reader *reader = CONTAINER_OF(link, struct reader, held_link);
    next = link->next;
    bool has_caught_up = follows && age_ms < now_ms - reader->held_since_ms + api->config->election_max_ms;
    if (has_caught_up && gate_enter(api->dkv, reader->need, NULL) == GATE_OPEN) reader->held_until_ms = 0;
    if (reader->held_until_ms != 0) continue;
    list_remove(link);
    http_exchange_wake(reader->exchange);
  }
}

/* ---- measuring ---- */

static void begin_measuring(struct reader *reader, struct gate_state *state) {
  struct httpapi *api = reader->api;
  enum subject subject = reader->params.subject;
  struct session session;
  reader->is_fresh = gate_enter(api->dkv, reader->need, NULL) == GATE_OPEN;
  reader->age = consul_age(api, reader->need);
  held_view_keep(api, &reader->shown, gate_take_view(state, reader->permit));
  bool has_indices = kvsm_view_has_change_indices(reader->shown.view);
  if (reader->params.skips_index) {
    reader->index = kvsm_view_index(reader->shown.view);
  } else if (reads_sessions(subject)) {
    bool exists = has_indices && subject == READ_SESSION && find_session(reader, &session);
    reader->index = exists ? session.created : kvsm_view_sessions_index(reader->shown.view);
    if (reader->index < kvsm_view_changes_since(reader->shown.view))
      reader->index = kvsm_view_changes_since(reader->shown.view);
  } else if (scan_keys(&reader->scan, reader->shown.view, subject, reader->key) && reads_one_key(subject)) {
    reader->index = reader->scan.versions.modified;
  } else {
    reader->index = kvsm_view_deletion_index(reader->shown.view, reader->key, !reads_one_key(subject));
    reader->is_measuring = has_indices && !reads_one_key(subject);
  }
}

/* Continues the measurement. At its end, begins the response, or goes back to waiting. */
static enum http_next measure(struct reader *reader, struct buffer *out) {
  struct key_versions versions;
  struct bytes key, value;
  for (size_t work_bytes = 0; reader->is_measuring; work_bytes += ITEM_WORK_BYTES) {
    if (work_bytes >= API_STEP_BYTES) return HTTP_NEXT_MORE;
    reader->is_measuring = kvsm_scan_next(&reader->scan, &key, &value, &versions);
    if (reader->is_measuring && versions.modified > reader->index) reader->index = versions.modified;
  }
  if (reader->watcher != NULL && kvsm_view_has_change_indices(reader->shown.view) &&
      !is_news(reader, reader->shown.view, reader->index)) {
    reader->unchanged_index = kvsm_view_index(reader->shown.view);
    if (watch_skip_until(reader->watcher, reader->unchanged_index)) {
      held_view_release(reader->api, &reader->shown);
      return HTTP_NEXT_MORE;
    }
  }
  stop_blocking(reader);
  /* The age matters only now: a stale read may block at a node that is too old for a while. */
  if (reader->is_fresh) return begin_response(reader, out);
  held_view_release(reader->api, &reader->shown);
  return await_leader(reader, out);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct reader *reader = context;
  struct httpapi *api = reader->api;
  struct gate_state *state;
  if (reader->has_begun) return reader->shown.view != NULL ? write_items(reader, out) : HTTP_NEXT_FAILED;
  if (reader->is_measuring)
    return reader->shown.view != NULL ? measure(reader, out) : fail(reader, ERR_OVERLOADED, HELD_VIEW_LOST, out);
  list_remove(&reader->held_link);
  if (!access_is_valid(api, &reader->pass)) return fail(reader, ERR_UNAUTHORIZED, API_UNKNOWN_TOKEN, out);
  if (api->contact == STATUS_REMOVED && (reader->watcher != NULL || reader->held_until_ms != 0))
    return fail(reader, ERR_REMOVED, dkv_write_failure(api->contact, false).err_msg, out);
  if (reader->held_until_ms != 0) return await_leader(reader, out);
  /* A node that has lost its leader would hide changes. Only a stale read accepts that. */
  if (reader->watcher != NULL && api->contact != STATUS_OK && !is_stale(reader->need)) return await_leader(reader, out);
  if (gate_enter(api->dkv, (struct gate_need){0}, &state) != GATE_OPEN) {
    if (!can_wait(reader)) return fail(reader, ERR_NOT_READY, API_LOADING, out);
    consul_of(api)->has_loading_readers = true;
    return hold(reader, UINT64_MAX);
  }
  if (reader->watcher != NULL) {
    enum watch_news news = find_news(reader, state);
    if (news == WATCH_UNDECIDED) return HTTP_NEXT_MORE;
    /* A stopping node waits for nothing. Clients pause only after an error, so a normal response would make them spin. */
    if (news == WATCH_UNCHANGED && api->stopping && !reader->has_waited)
      return fail(reader, ERR_NOT_READY, "the node is stopping; try another node", out);
    if (news == WATCH_UNCHANGED) {
      reader->has_waited = true;
      if (watch_wait(reader->watcher)) return HTTP_NEXT_LATER;
      stop_blocking(reader);
      /* Only a leader can vouch that nothing has changed. */
      if (!is_stale(reader->need) && can_wait(reader) && !follows_leader(api)) return await_leader(reader, out);
    }
  }
  begin_measuring(reader, state);
  return measure(reader, out);
}

/* ---- readers ---- */

static void end_reader(void *context) {
  struct reader *reader = context;
  stop_blocking(reader);
  list_remove(&reader->held_link);
  held_view_release(reader->api, &reader->shown);
  buffer_deinit(&reader->text);
  free(reader);
}

static const struct http_source source = {next_piece, end_reader};

void consul_turn(struct httpapi *api) {
  struct consul *consul = consul_of(api);
  struct list *readers = &consul->session_readers;
  release_held(api);
  if (!list_empty(readers) && consul->sessions_index != gate_sessions_index(api->dkv)) {
    consul->sessions_index = gate_sessions_index(api->dkv);
    for (struct list *link = readers->next; link != readers; link = link->next)
      http_exchange_wake((CONTAINER_OF(link, struct reader, session_link))->exchange);
  }
}

/* ---- paths with empty segments ----
 *
 * Consul redirects /v1/kv//a//b to /v1/kv/a/b, and clients rely on that. But here the key "/a//b" can exist, too. So a
 * read takes the key as it was sent, unless only the other one exists, or was deleted later, or may be read. */

static struct bytes clean_key(struct bytes key, struct buffer *out) {
  buffer_clear(out);
  for (size_t i = 0; i < key.len; i++)
    if (key.data[i] != '/' || (i > 0 && key.data[i - 1] != '/')) buffer_append_byte(out, key.data[i]);
  return buffer_view(out);
}

static uint64_t last_present(const struct kvsm_view *view, enum subject subject, struct bytes key) {
  struct kvsm_scan scan;
  return scan_keys(&scan, view, subject, key) ? UINT64_MAX
                                              : kvsm_view_deletion_index(view, key, !reads_one_key(subject));
}

static struct bytes choose_key(const struct call *call, struct gate_state *state, enum subject subject,
                               struct bytes sent) {
  struct bytes clean = clean_key(sent, &call->api->value);
  const struct gate_permit *permit = gate_permit(access_token(call->api, &call->read.pass), clean);
  if (permit == NULL) return sent;
  struct kvsm_view *view = gate_take_view(state, permit);
  bool is_meant = last_present(view, subject, clean) > last_present(view, subject, sent);
  gate_release_view(call->api->dkv, view);
  return is_meant ? clean : sent;
}

static bool has_empty_segment(const struct request *request) {
  return memmem(request->http->path.data, request->http->path.len, "//", 2) != NULL;
}

/* ---- starting ---- */

static void finish_read(struct call *call, struct gate_state *state) {
  const struct bytes no_key = bytes_of(""); /* no key is empty, so no write wakes a read of sessions */
  struct httpapi *api = call->api;
  const struct read_params *params = CALL_DATA(call, struct read_params);
  struct reader *reader = xcalloc(1, sizeof *reader);
  struct bytes separator = buffer_view(&call->kept), key;
  CHECK(bytes_take(&separator, params->key_bytes, &key));
  if (params->has_empty_segment) key = choose_key(call, state, params->subject, key);
  reader->api = api;
  reader->exchange = call->exchange;
  reader->pass = call->read.pass;
  reader->permit = call->read.permit;
  reader->need = call->read.need;
  reader->params = *params;
  buffer_reserve(&reader->text, call->kept.len);
  buffer_append_bytes(&reader->text, key);
  buffer_append_bytes(&reader->text, separator);
  reader->key = bytes_make(reader->text.data, key.len);
  list_init(&reader->session_link);
  list_init(&reader->held_link);
  if (params->index > 0) {
    bool of_sessions = reads_sessions(params->subject);
    reader->watcher = watch_begin(call, of_sessions ? no_key : reader->key,
                                  !of_sessions && !reads_one_key(params->subject), params->index, params->wait_ms);
    if (of_sessions) list_push_back(&consul_of(api)->session_readers, &reader->session_link);
  }
  http_exchange_stream(call->exchange, 200, params->subject == READ_RAW ? CONSUL_TEXT : API_JSON, bytes_make(NULL, 0),
                       HTTP_LENGTH_UNKNOWN, &source, reader);
}

void consul_call_read(struct call *call, const struct consul_query *query) {
  call->read.need.age_ms_max = query->age_ms_max;
  call_read(call, is_stale(call->read.need) ? READ_POLICY_STALE : READ_POLICY_READINDEX);
}

/* Starts the read of request->params.key, or of the session `id`. */
static void start_read(const struct request *request, const struct consul_query *query, enum subject subject,
                       struct session_id id) {
  const struct gate_permit *permit =
      reads_sessions(subject) ? gate_permit_no_keys() : access_permit(request, request->params.key);
  if (permit == NULL) return;
  struct call *call = call_begin_read(request, permit, finish_read);
  struct bytes ignored;
  const bool skips_index =
      subject == READ_NAMES && query->index == 0 && http_header_find(request->http, SKIP_INDEX_HEADER, &ignored);
  *CALL_DATA(call, struct read_params) = (struct read_params){subject,
                                                              query->index,
                                                              query->wait_ms,
                                                              request->params.key.len,
                                                              id,
                                                              !reads_sessions(subject) && has_empty_segment(request),
                                                              skips_index};
  buffer_append_bytes(&call->kept, request->params.key);
  buffer_append_bytes(&call->kept, query->text);
  consul_call_read(call, query);
}

/* ---- routes ---- */

void route_consul_get(struct request *request) {
  struct consul_query query;
  enum subject subject = READ_KEY;
  if (!consul_read_query(request, QUERY_READS | QUERY(RECURSE) | QUERY(KEYS) | QUERY(RAW) | QUERY(SEPARATOR), &query))
    return;
  if ((query.present & QUERY(RAW)) != 0) subject = READ_RAW;
  if ((query.present & QUERY(RECURSE)) != 0) subject = READ_TREE;
  if ((query.present & QUERY(KEYS)) != 0) subject = READ_NAMES;
  if ((query.present & QUERY(RAW)) != 0 && subject != READ_RAW) input_ignore(request, bytes_of("raw"));
  if (query.text.len > 0 && subject != READ_NAMES) input_ignore(request, bytes_of("separator"));
  if (!consul_read_key(request, !reads_one_key(subject))) return;
  if (has_empty_segment(request) && request->token != NULL && gate_permit(request->token, request->params.key) == NULL)
    request->params.key = clean_key(request->params.key, &request->api->value);
  start_read(request, &query, subject, (struct session_id){{0}});
}

void route_consul_info(struct request *request) {
  struct consul_query query;
  struct session_id id;
  if (consul_read_query(request, QUERY_READS, &query) && consul_read_session_id(request, &id))
    start_read(request, &query, READ_SESSION, id);
}

void route_consul_list(struct request *request) {
  struct consul_query query;
  if (consul_read_query(request, QUERY_READS, &query))
    start_read(request, &query, READ_SESSIONS, (struct session_id){{0}});
}

void route_consul_node(struct request *request) {
  struct consul_query query;
  if (!consul_read_query(request, QUERY_READS, &query) || !consul_read_path(request)) return;
  if (request->params.key.len == 0)
    request_refuse(request, ERR_BAD_REQUEST, "Missing node name");
  else
    start_read(request, &query, READ_SESSIONS_OF_NODE, (struct session_id){{0}});
}
