/* The routes that read keys: GET /kv/{key}, GET /kv and POST /kv/mget.
 *
 * A response of up to API_STEP_BYTES is built at once. A larger one is built in pieces while the client reads it. All
 * pieces come from one view of the state, so the whole response shows the state at one moment.
 *
 * A view keeps overwritten values in memory. When all views together keep more than API_VIEW_BYTES_MAX, the oldest
 * responses lose their view:
 *   - A listing ends early, and its `next` says where the client can continue.
 *   - A response with a single value continues from a copy of the value's remaining bytes.
 *   - An unfinished mget fails, and its connection is reset. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/routes/routes.h"
#include "types/json.h"

#include <stdlib.h>

enum {
  VIEWS_RELEASED_MAX = 16, /* maximum number of views that are released in one turn of the loop */
  KEY_WORK_BYTES = 128,    /* the cost of looking up a key, as a number of bytes read */
  RUN_KEYS = 2048,         /* number of keys of an mget that are sorted at a time */
  RUNS_MAX = BATCH_ITEMS_MAX / RUN_KEYS + 1
};

/* A response that is built in pieces. */
struct pieces {
  struct list link; /* link in native.pieces while `view` is set; must be the first member */
  struct httpapi *api;
  struct kvsm_view *view; /* the state that the response shows; NULL after lose_view */
  struct buffer text;     /* call.kept: the requested key, keys or prefix */
  const char *start;      /* the text at the beginning of the body; NULL after it was written */
  /* Appends the text before the next value and calls begin_value. After the last value, appends the end of the body
   * and returns HTTP_NEXT_LAST. Can append nothing if the next value was not found yet. */
  enum http_next (*next_item)(struct pieces *pieces, struct buffer *out);
  size_t written;    /* number of entries written so far, or of fields in the current JSON object */
  size_t work_bytes; /* the cost of this piece so far, as a number of bytes read */

  bool in_value;
  bool is_text;                 /* the current value is written as text; false: in Base64 */
  struct bytes value;           /* the part of the value that is not written yet */
  struct key_versions versions; /* versions of the key; they follow the value unless `created` is 0 */
  struct buffer kept;           /* after lose_view: a copy of the bytes that `value` points to */
  struct buffer first;          /* the first piece, if lose_view had to build it early */

  struct bytes key; /* GET /kv/{key} */
  bool is_raw;      /* the body is the value itself, without JSON */

  struct kvsm_scan scan; /* GET /kv */
  struct buffer last_key;

  struct bytes items;          /* POST /kv/mget: encoded keys that are not sorted yet */
  struct buffer keys;          /* struct bytes: the sorted keys, in runs of RUN_KEYS */
  uint32_t run_next[RUNS_MAX]; /* for each run, the first key that was not looked up */
  struct bytes previous_key;
  struct buffer binary; /* struct bytes: keys whose values are not UTF-8 */
  bool in_binary;       /* the values of the keys in `binary` are being written */
};

/* ---- values ---- */

static void end_entry(struct key_versions versions, struct buffer *out) {
  buffer_append_text(out, ",\"created\":");
  buffer_append_u64_decimal(out, versions.created);
  buffer_append_text(out, ",\"modified\":");
  buffer_append_u64_decimal(out, versions.modified);
  if (versions.lease > 0) {
    buffer_append_text(out, ",\"lease\":");
    buffer_append_u64_decimal(out, versions.lease);
    buffer_append_text(out, ",\"expires_in_ms\":");
    buffer_append_u64_decimal(out, versions.expires_in_ms);
  }
  buffer_append_byte(out, '}');
}

static void begin_value(struct pieces *pieces, struct bytes value, bool is_text) {
  pieces->in_value = true;
  pieces->is_text = is_text;
  pieces->value = value;
}

/* Writes the beginning of a value field, as json_write_bytes_field does. The value follows in steps. */
static void begin_value_field(struct pieces *pieces, struct bytes value, struct buffer *out) {
  bool is_text = utf8_valid(value);
  buffer_append_text(out, is_text ? "\"value\":\"" : "\"value_base64\":\"");
  pieces->work_bytes += value.len;
  begin_value(pieces, value, is_text);
}

static void write_value(struct pieces *pieces, struct buffer *out) {
  struct bytes part = api_next_part(&pieces->value);
  if (pieces->is_raw)
    buffer_append_bytes(out, part);
  else if (pieces->is_text)
    json_write_text(out, part);
  else
    base64_encode(part, out);
  if (pieces->value.len > 0) return;
  pieces->in_value = false;
  if (pieces->is_raw) return;
  buffer_append_byte(out, '"');
  if (pieces->versions.created > 0) end_entry(pieces->versions, out);
}

/* ---- pieces ---- */

static enum http_next make_piece(struct pieces *pieces, struct buffer *out) {
  enum http_next next = HTTP_NEXT_MORE;
  pieces->work_bytes = 0;
  if (pieces->start != NULL) buffer_append_text(out, pieces->start);
  pieces->start = NULL;
  while (next == HTTP_NEXT_MORE && out->len < API_STEP_BYTES && pieces->work_bytes < API_STEP_BYTES) {
    if (pieces->in_value)
      write_value(pieces, out);
    else
      next = pieces->next_item(pieces, out);
  }
  return next;
}

static void free_buffers(struct pieces *pieces) {
  buffer_deinit(&pieces->text);
  buffer_deinit(&pieces->kept);
  buffer_deinit(&pieces->first);
  buffer_deinit(&pieces->last_key);
  buffer_deinit(&pieces->keys);
  buffer_deinit(&pieces->binary);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct pieces *pieces = context;
  if (pieces->first.len == 0) return make_piece(pieces, out);
  buffer_append_bytes(out, buffer_view(&pieces->first));
  buffer_deinit(&pieces->first);
  return HTTP_NEXT_MORE;
}

static void end_pieces(void *context) {
  struct pieces *pieces = context;
  if (pieces->view != NULL) gate_release_view(pieces->api->dkv, pieces->view);
  list_remove(&pieces->link);
  free_buffers(pieces);
  free(pieces);
}

static const struct http_source source_of_pieces = {next_piece, end_pieces};

/* Copies `pieces` to the heap. The copy takes ownership of call->kept. */
static struct pieces *keep_pieces(struct call *call, const struct pieces *pieces) {
  struct pieces *kept = xmalloc(sizeof *kept);
  *kept = *pieces;
  kept->text = call->kept;
  buffer_init(&call->kept);
  list_push_back(&native_of(call->api)->pieces, &kept->link);
  return kept;
}

/* Sends the response at once if its body fits into one piece, otherwise in pieces. Takes ownership of the view. The
 * buffers in `pieces` must be empty. `headers` come from api_headers. */
static void respond(struct call *call, const struct pieces *pieces, struct bytes headers) {
  struct httpapi *api = call->api;
  struct pieces whole = *pieces;
  buffer_clear(&api->reply);
  bool fits = make_piece(&whole, &api->reply) == HTTP_NEXT_LAST;
  free_buffers(&whole);
  if (fits) {
    gate_release_view(api->dkv, pieces->view);
    http_exchange_reply(call->exchange, 200, API_JSON, headers, buffer_view(&api->reply));
    return;
  }
  http_exchange_stream(call->exchange, 200, API_JSON, headers, HTTP_LENGTH_UNKNOWN, &source_of_pieces,
                       keep_pieces(call, pieces)); /* the stream starts over with the first piece */
}

/* Releases the view of a response. Before that, builds the first piece if it does not exist yet. Without this piece, a
 * listing could end with no entries, and its client could not continue from `next`. */
static void lose_view(struct pieces *pieces) {
  if (pieces->start != NULL) make_piece(pieces, &pieces->first);
  buffer_append_bytes(&pieces->kept, pieces->value);
  pieces->value = buffer_view(&pieces->kept);
  gate_release_view(pieces->api->dkv, pieces->view);
  pieces->view = NULL;
  list_remove(&pieces->link);
}

void pieces_trim(struct httpapi *api) {
  struct list *all = &native_of(api)->pieces;
  for (int released = 0; released < VIEWS_RELEASED_MAX && !list_empty(all); released++) {
    struct pieces *oldest = (struct pieces *)all->next;
    if (gate_view_bytes(api->dkv, oldest->view) <= API_VIEW_BYTES_MAX) return;
    lose_view(oldest);
  }
}

/* A node that has not caught up since its start would report old keys as missing, unless the read has a min_index. */
static void read_keys(struct call *call, const struct request *request) {
  if (request->params.min_index == 0) call->read.need.age_ms_max = GATE_ANY_AGE_MS;
  call_read(call, request->params.policy);
}

/* ---- GET /kv/{key} ---- */

#define KEY_HEADERS "Vary: Accept\r\n"

static enum http_next next_of_one(struct pieces *pieces, struct buffer *out) {
  struct bytes value;
  if (pieces->written++ > 0) return HTTP_NEXT_LAST;
  CHECK(kvsm_view_get(pieces->view, pieces->key, &value, &pieces->versions));
  if (pieces->is_raw)
    begin_value(pieces, value, false);
  else
    begin_value_field(pieces, value, out);
  return HTTP_NEXT_MORE;
}

struct get_call {
  struct bytes key;
  struct bytes required; /* the ETags of If-Match */
  struct bytes known;    /* the ETags of If-None-Match */
  bool raw;
};

static void finish_get(struct call *call, struct gate_state *state) {
  static const struct apply_result missing = {.err_code = ERR_NOT_FOUND, .err_msg = "key: does not exist"};
  struct httpapi *api = call->api;
  struct key_versions versions;
  const struct get_call *get = CALL_DATA(call, struct get_call);
  struct bytes key = get->key, required = get->required, known = get->known;
  buffer_clear(&api->value);
  buffer_clear(&api->reply);
  if (!gate_get(state, key, &api->value, &versions)) {
    api_append_result(api, &missing, &api->reply);
    api_write_json(api, call->exchange, 404, call->request.index, KEY_HEADERS, buffer_view(&api->reply));
    return;
  }
  if (required.len > 0 && !etags_include(required, versions.modified, false)) {
    struct apply_result failure = {.err_code = ERR_CONDITION_FAILED,
                                   .err_msg = "the condition is false; `modified` is the current version of the key",
                                   .modified = versions.modified};
    api_append_result(api, &failure, &api->reply);
    api_write_json(api, call->exchange, 412, call->request.index, KEY_HEADERS, buffer_view(&api->reply));
    return;
  }
  api_headers(api, call->request.index, KEY_HEADERS);
  struct bytes headers = api_add_etag(api, versions.modified);
  struct bytes value = buffer_view(&api->value);
  if (known.len > 0 && etags_include(known, versions.modified, true)) {
    http_exchange_reply(call->exchange, 304, NULL, headers, bytes_make(NULL, 0));
  } else if (value.len >= API_STEP_BYTES) {
    struct pieces pieces = {.api = api,
                            .view = gate_take_view(state),
                            .start = get->raw ? "" : "{\"ok\":true,",
                            .next_item = next_of_one,
                            .key = key,
                            .is_raw = get->raw};
    http_exchange_stream(call->exchange, 200, get->raw ? API_RAW : API_JSON, headers,
                         get->raw ? value.len : HTTP_LENGTH_UNKNOWN, &source_of_pieces, keep_pieces(call, &pieces));
  } else if (get->raw) {
    http_exchange_reply(call->exchange, 200, API_RAW, headers, value);
  } else {
    buffer_append_text(&api->reply, "{\"ok\":true,");
    json_write_bytes_field(&api->reply, "value", value);
    end_entry(versions, &api->reply);
    http_exchange_reply(call->exchange, 200, API_JSON, headers, buffer_view(&api->reply));
  }
}

void route_kv_get(struct request *request) {
  struct call *call = call_begin_read(request, finish_get);
  struct buffer *kept = &call->kept;
  buffer_append_bytes(kept, request->params.key);
  size_t key_end = kept->len;
  params_etags(request->http, "If-Match", kept);
  size_t required_end = kept->len;
  params_etags(request->http, "If-None-Match", kept);
  *CALL_DATA(call, struct get_call) =
      (struct get_call){bytes_make(kept->data, key_end), bytes_make(kept->data + key_end, required_end - key_end),
                        bytes_make(kept->data + required_end, kept->len - required_end), request->params.raw};
  call->read.need.key = CALL_DATA(call, struct get_call)->key;
  read_keys(call, request);
}

/* ---- GET /kv ---- */

static enum http_next next_entry(struct pieces *pieces, struct buffer *out) {
  struct bytes key, value;
  if (pieces->view == NULL || !kvsm_scan_next(&pieces->scan, &key, &value, &pieces->versions)) {
    bool more = pieces->view == NULL || pieces->scan.more;
    buffer_append_text(out, "],\"next\":");
    json_write_string(out, more ? buffer_view(&pieces->last_key) : bytes_make(NULL, 0));
    buffer_append_byte(out, '}');
    return HTTP_NEXT_LAST;
  }
  buffer_append_text(out, pieces->written++ == 0 ? "{\"key\":" : ",{\"key\":");
  json_write_string(out, key);
  if (pieces->scan.keys_only) {
    pieces->work_bytes += KEY_WORK_BYTES;
    end_entry(pieces->versions, out);
  } else {
    buffer_append_byte(out, ',');
    begin_value_field(pieces, value, out);
  }
  buffer_clear(&pieces->last_key);
  buffer_append_bytes(&pieces->last_key, key);
  return HTTP_NEXT_MORE;
}

struct scan_call {
  struct bytes prefix;
  struct bytes after;
  size_t limit;
  bool keys_only;
};

static void finish_scan(struct call *call, struct gate_state *state) {
  struct httpapi *api = call->api;
  const struct scan_call *scan = CALL_DATA(call, struct scan_call);
  struct pieces pieces = {
      .api = api, .view = gate_take_view(state), .start = "{\"ok\":true,\"entries\":[", .next_item = next_entry};
  kvsm_scan_begin(&pieces.scan, pieces.view, scan->prefix, scan->after, scan->limit, SCAN_BYTES_MAX);
  pieces.scan.keys_only = scan->keys_only;
  respond(call, &pieces, api_headers(api, kvsm_view_index(pieces.view), ""));
}

void route_kv_scan(struct request *request) {
  const struct params *params = &request->params;
  struct call *call = call_begin_read(request, finish_scan);
  buffer_append_bytes(&call->kept, params->key);
  buffer_append_bytes(&call->kept, params->after);
  *CALL_DATA(call, struct scan_call) = (struct scan_call){
      bytes_make(call->kept.data, params->key.len), bytes_make(call->kept.data + params->key.len, params->after.len),
      (size_t)params->limit, params->keys_only};
  read_keys(call, request);
}

/* ---- POST /kv/mget ---- */

static int order_of_keys(const void *a, const void *b) {
  return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static const struct bytes *keys_of(const struct buffer *keys) {
  return (const struct bytes *)(const void *)keys->data;
}

static void sort_run(struct pieces *pieces) {
  struct bytes key, value;
  size_t before = pieces->keys.len;
  size_t count = 0;
  for (; count < RUN_KEYS && command_next_item(OP_BATCH_DELETE, &pieces->items, &key, &value); count++)
    buffer_append(&pieces->keys, &key, sizeof key);
  qsort(pieces->keys.data + before, count, sizeof key, order_of_keys);
  pieces->work_bytes += count * KEY_WORK_BYTES;
}

/* Finds the next key in byte order. Each run is sorted, so this is the smallest of the next keys of all runs. Returns
 * false if there is none. */
static bool next_key(struct pieces *pieces, struct bytes *out) {
  const struct bytes *keys = keys_of(&pieces->keys);
  size_t count = pieces->keys.len / sizeof *keys;
  size_t least = RUNS_MAX;
  for (size_t run = 0; run * RUN_KEYS < count; run++) {
    size_t at = run * RUN_KEYS + pieces->run_next[run];
    if (pieces->run_next[run] == RUN_KEYS || at == count) continue;
    if (least < RUNS_MAX && bytes_compare(*out, keys[at]) <= 0) continue;
    least = run;
    *out = keys[at];
  }
  if (least == RUNS_MAX) return false;
  pieces->run_next[least]++;
  return true;
}

static void write_found(struct pieces *pieces, struct bytes key, struct bytes value, struct buffer *out) {
  if (pieces->written++ > 0) buffer_append_byte(out, ',');
  json_write_string(out, key);
  buffer_append_text(out, ":\"");
  begin_value(pieces, value, !pieces->in_binary);
}

static enum http_next next_binary(struct pieces *pieces, struct buffer *out) {
  struct bytes value;
  if (pieces->written * sizeof value == pieces->binary.len) {
    buffer_append_text(out, "}}");
    return HTTP_NEXT_LAST;
  }
  struct bytes key = keys_of(&pieces->binary)[pieces->written];
  if (pieces->view == NULL) return HTTP_NEXT_FAILED;
  CHECK(kvsm_view_get(pieces->view, key, &value, NULL));
  write_found(pieces, key, value, out);
  return HTTP_NEXT_MORE;
}

static enum http_next next_found(struct pieces *pieces, struct buffer *out) {
  struct bytes key, value;
  if (pieces->in_binary) return next_binary(pieces, out);
  if (pieces->items.len > 0) {
    sort_run(pieces);
  } else if (!next_key(pieces, &key)) {
    buffer_append_text(out, pieces->binary.len == 0 ? "}}" : "},\"values_base64\":{");
    pieces->in_binary = true;
    pieces->written = 0;
    return pieces->binary.len == 0 ? HTTP_NEXT_LAST : HTTP_NEXT_MORE;
  } else if (!bytes_equal(key, pieces->previous_key)) { /* skips duplicates: JSON field names must be unique */
    pieces->previous_key = key;
    pieces->work_bytes += KEY_WORK_BYTES;
    if (pieces->view == NULL) return HTTP_NEXT_FAILED;
    if (!kvsm_view_get(pieces->view, key, &value, NULL)) return HTTP_NEXT_MORE;
    pieces->work_bytes += value.len;
    if (utf8_valid(value))
      write_found(pieces, key, value, out);
    else
      buffer_append(&pieces->binary, &key, sizeof key);
  }
  return HTTP_NEXT_MORE;
}

static void finish_mget(struct call *call, struct gate_state *state) {
  struct httpapi *api = call->api;
  struct pieces pieces = {.api = api,
                          .view = gate_take_view(state),
                          .start = "{\"ok\":true,\"values\":{",
                          .next_item = next_found,
                          .items = buffer_view(&call->kept)};
  respond(call, &pieces, api_headers(api, kvsm_view_index(pieces.view), ""));
}

void route_kv_mget(struct request *request) {
  struct call *call = call_begin_read(request, finish_mget);
  struct buffer keys = request->body->items; /* swaps the buffers, because the keys can have many megabytes */
  request->body->items = call->kept;
  call->kept = keys;
  read_keys(call, request);
}
