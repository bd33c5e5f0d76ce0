/* The routes that read keys: GET /kv/{key}, GET /kv and POST /kv/mget.
 *
 * A response of up to one piece is built at once. A larger one is built in pieces while the client reads it. All
 * pieces come from one view of the state, so the whole response shows the state at one moment.
 *
 * A response can lose its view (calls/held_views.h):
 *   - A listing ends early, and its `next` says where the client can continue.
 *   - A response with a single value continues from a copy of the value's remaining bytes.
 *   - An unfinished mget fails, and its connection is reset. So does a listing that promises all keys.
 *
 * A read with `at` is always sent in pieces. They are empty until the view is rewound (past.h), so the status can
 * still change. If the past of a listing of all keys needs much memory, it is rewound page by page. */
#include "base/check.h"
#include "base/encoding.h"
#include "httpapi/calls/held_views.h"
#include "httpapi/native/native.h"
#include "httpapi/native/past.h"
#include "types/json.h"

#include <inttypes.h>
#include <stdlib.h>

enum {
  KEY_WORK_BYTES = 128, /* the cost of looking up a key, as a number of bytes read */
  RUN_KEYS = 2048,      /* number of keys of an mget that are sorted at a time */
  UNCUT_OVERLAYS = 4,   /* this many listings of all keys can have overlays that are not cut into pages */
  RUNS_MAX = BATCH_ITEMS_MAX / RUN_KEYS + 1
};

/* What a client has asked for. The bytes are views of call.kept. */
struct read_call {
  struct key_range range; /* contains all requested keys */
  bool is_past;
  uint64_t at;
  struct bytes required; /* GET /kv/{key}: the ETags of If-Match */
  struct bytes known;    /* the ETags of If-None-Match */
  bool is_raw;           /* the body is the value itself, without JSON */
  struct page page;      /* GET /kv */
  bool wants_remaining;  /* GET /kv: entries of the past have expires_in_ms, too */
  bool wants_holders;    /* GET /kv: entries of the past have the field `session` */
  bool is_whole;         /* entries have all their details */
  bool lists_all;        /* GET /kv: the response does not end with the page */
};

/* A response that is built in pieces. */
struct pieces {
  struct httpapi *api;
  struct http_exchange *exchange;
  struct read_call read;
  struct held_view held; /* the state that the response shows */
  struct buffer text;    /* call.kept: the requested key, keys or prefix */
  const char *start;     /* the text at the beginning of the body; NULL after it was written */
  /* Appends the text before the next value and calls begin_value. After the last value, appends the end of the body
   * and returns HTTP_NEXT_LAST. Can append nothing if the next value was not found yet. */
  enum http_next (*next_item)(struct pieces *pieces, struct buffer *out);
  size_t written;    /* number of entries written so far, or of fields in the current JSON object */
  size_t work_bytes; /* the cost of this piece so far, as a number of bytes read */

  bool in_value;
  bool is_text;                 /* the current value is written as text; false: in Base64 */
  struct bytes value;           /* the part of the value that is not written yet */
  struct key_versions versions; /* versions of the key; they follow the value unless `created` is 0 */
  struct key_details details;
  struct buffer kept;  /* after lose_view: a copy of the bytes that `value` points to */
  struct buffer first; /* the first piece, if lose_view had to build it early */

  struct past *past; /* owned; NULL without `at`, and after lose_view */
  bool is_rewinding;
  struct buffer past_bound; /* where the range of `past` continues after the previous page; empty: it is the first */
  /* Optional. Runs when the view is rewound. Returns HTTP_NEXT_LAST if it has appended the whole body. */
  enum http_next (*on_rewound)(struct pieces *pieces, struct buffer *out);

  struct key_walk walk; /* GET /kv */
  struct buffer last_key;

  struct bytes items;          /* POST /kv/mget: encoded keys that are not sorted yet */
  struct buffer keys;          /* struct bytes: the sorted keys, in runs of RUN_KEYS */
  uint32_t run_next[RUNS_MAX]; /* for each run, the first key that was not looked up */
  struct bytes previous_key;
  struct buffer binary; /* struct bytes: keys whose values are not UTF-8 */
  bool in_binary;       /* the values of the keys in `binary` are being written */
};

static const struct overlay no_overlay;

/* ---- values ---- */

static bool find_entry(const struct pieces *pieces, struct bytes key, struct entry *out) {
  if (pieces->past != NULL) return overlay_get(&pieces->past->overlay, pieces->held.view, key, out);
  return kvsm_view_get(pieces->held.view, key, &out->value, &out->versions);
}

/* Like find_entry, but saves the search for the lease of a current key. */
static bool find_value(const struct pieces *pieces, struct bytes key, struct bytes *out) {
  struct entry entry;
  if (pieces->past == NULL) return kvsm_view_get(pieces->held.view, key, out, NULL);
  if (!find_entry(pieces, key, &entry)) return false;
  *out = entry.value;
  return true;
}

void entry_append_details(const struct key_details *details, bool is_whole, struct buffer *out) {
  if (details->holder.exists) {
    buffer_append_text(out, details->holder.deletes_keys ? ",\"session\":{\"behavior\":\"delete\",\"ttl_ms\":"
                                                         : ",\"session\":{\"behavior\":\"release\",\"ttl_ms\":");
    buffer_append_u64_decimal(out, details->holder.ttl_ms);
    buffer_append_byte(out, '}');
  }
  if (!is_whole) return;
  /* Flags are a string, because many JSON parsers round numbers above 2^53. */
  if (details->flags != 0) buffer_append_format(out, ",\"flags\":\"%" PRIu64 "\"", details->flags);
  if (details->ttl_ms != 0) buffer_append_format(out, ",\"ttl_ms\":%" PRIu64, details->ttl_ms);
  if (details->lease_role == LEASE_ROLE_OWNER) buffer_append_text(out, ",\"lease_role\":\"owner\"");
  if (details->lease_role == LEASE_ROLE_GUEST) buffer_append_text(out, ",\"lease_role\":\"guest\"");
  if (details->are_unknown) buffer_append_text(out, ",\"details_unknown\":true");
}

void entry_append_end(const struct key_versions *versions, bool omits_expiry, struct buffer *out) {
  buffer_append_text(out, ",\"created\":");
  buffer_append_u64_decimal(out, versions->created);
  buffer_append_text(out, ",\"modified\":");
  buffer_append_u64_decimal(out, versions->modified);
  if (versions->lease > 0) {
    buffer_append_text(out, ",\"lease\":");
    buffer_append_u64_decimal(out, versions->lease);
  }
  if (versions->lease > 0 && !omits_expiry) {
    buffer_append_text(out, ",\"expires_in_ms\":");
    buffer_append_u64_decimal(out, versions->expires_in_ms);
  }
  buffer_append_byte(out, '}');
}

static void end_entry(struct pieces *pieces, struct buffer *out) {
  const struct read_call *read = &pieces->read;
  if (read->wants_holders || read->is_whole) entry_append_details(&pieces->details, read->is_whole, out);
  entry_append_end(&pieces->versions, read->is_past && !read->wants_remaining, out);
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

static void write_value(struct pieces *pieces, size_t piece_bytes, struct buffer *out) {
  struct bytes part = api_next_part(&pieces->value, piece_bytes);
  if (pieces->read.is_raw)
    buffer_append_bytes(out, part);
  else if (pieces->is_text)
    json_write_text(out, part);
  else
    base64_encode(part, out);
  if (pieces->value.len > 0) return;
  pieces->in_value = false;
  if (pieces->read.is_raw) return;
  buffer_append_byte(out, '"');
  if (pieces->versions.created > 0) end_entry(pieces, out);
}

/* ---- pieces ---- */

/* Takes a view. */
static struct pieces pieces_of(struct call *call, struct gate_state *state, const char *start,
                               enum http_next (*next_item)(struct pieces *pieces, struct buffer *out)) {
  return (struct pieces){.api = call->api,
                         .exchange = call->exchange,
                         .read = *CALL_DATA(call, struct read_call),
                         .held.view = gate_take_view(state, call->read.permit),
                         .start = start,
                         .next_item = next_item};
}

static enum http_next make_piece(struct pieces *pieces, struct buffer *out) {
  enum http_next next = HTTP_NEXT_MORE;
  pieces->work_bytes = 0;
  if (pieces->start != NULL) buffer_append_text(out, pieces->start);
  pieces->start = NULL;
  const size_t piece_bytes = http_exchange_piece_bytes(pieces->exchange);
  while (next == HTTP_NEXT_MORE && out->len < piece_bytes && pieces->work_bytes < API_STEP_BYTES &&
         !pieces->is_rewinding) {
    if (pieces->in_value)
      write_value(pieces, piece_bytes, out);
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
  buffer_deinit(&pieces->past_bound);
  buffer_deinit(&pieces->keys);
  buffer_deinit(&pieces->binary);
}

static void sort_run(struct pieces *pieces);

/* Does one step towards the state at the index `at`. After the last step, makes the first piece. */
static enum http_next rewind_piece(struct pieces *pieces, struct buffer *out) {
  pieces->work_bytes = 0;
  if (pieces->items.len > 0) { /* an mget rewinds only its own keys, and must be able to search them */
    sort_run(pieces);
    const size_t count = pieces->keys.len / sizeof(struct bytes);
    if (count < RUN_KEYS && pieces->past != NULL) /* these are all keys */
      past_name_keys(pieces->past, (const void *)pieces->keys.data, count);
    return HTTP_NEXT_MORE;
  }
  const enum rewind_progress progress =
      pieces->past != NULL ? past_step(pieces->past, &pieces->work_bytes) : REWIND_NO_MEMORY;
  const bool has_begun = pieces->past_bound.len > 0;
  if (has_begun && progress != REWIND_MORE && progress != REWIND_DONE) return HTTP_NEXT_FAILED;
  switch (progress) {
  case REWIND_MORE:
    return HTTP_NEXT_MORE;
  case REWIND_COMPACTED:
    http_exchange_change_head(pieces->exchange, api_http_status(ERR_COMPACTED), API_JSON);
    past_append_compacted(pieces->past, out);
    return HTTP_NEXT_LAST;
  case REWIND_NO_MEMORY:
    http_exchange_add_headers(pieces->exchange, bytes_of(HTTP_RETRY_AFTER));
    return api_fail_piece(pieces->api, pieces->exchange, ERR_OVERLOADED,
                          "at: the memory for reads of the past is used up; try again, or read fewer keys", out);
  case REWIND_DONE:
    break;
  }
  pieces->is_rewinding = false;
  if (!has_begun) http_exchange_add_headers(pieces->exchange, api_headers(pieces->api, pieces->read.at, ""));
  if (pieces->on_rewound != NULL && pieces->on_rewound(pieces, out) == HTTP_NEXT_LAST) return HTTP_NEXT_LAST;
  return make_piece(pieces, out);
}

static enum http_next next_piece(void *context, struct buffer *out) {
  struct pieces *pieces = context;
  if (pieces->is_rewinding) return rewind_piece(pieces, out);
  if (pieces->first.len == 0) return make_piece(pieces, out);
  buffer_append_bytes(out, buffer_view(&pieces->first));
  buffer_deinit(&pieces->first);
  return HTTP_NEXT_MORE;
}

static void end_pieces(void *context) {
  struct pieces *pieces = context;
  held_view_release(pieces->api, &pieces->held);
  past_destroy(pieces->past);
  free_buffers(pieces);
  free(pieces);
}

static const struct http_source source_of_pieces = {next_piece, end_pieces};

/* Builds the first piece if it does not exist yet. Without this piece, a listing could end with no entries, and its
 * client could not continue from `next`. */
static void lose_view(struct held_view *held) {
  struct pieces *pieces = CONTAINER_OF(held, struct pieces, held);
  if (pieces->start != NULL && !pieces->is_rewinding) make_piece(pieces, &pieces->first);
  buffer_append_bytes(&pieces->kept, pieces->value);
  pieces->value = buffer_view(&pieces->kept);
  past_destroy(pieces->past);
  pieces->past = NULL;
}

/* Copies `pieces` to the heap. The copy takes ownership of call->kept. */
static struct pieces *keep_pieces(struct call *call, const struct pieces *pieces) {
  struct pieces *kept = xmalloc(sizeof *kept);
  *kept = *pieces;
  kept->text = call->kept;
  buffer_init(&call->kept);
  kept->held.on_loss = lose_view;
  held_view_keep(call->api, &kept->held, pieces->held.view);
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
    gate_release_view(api->dkv, pieces->held.view);
    http_exchange_reply(call->exchange, 200, API_JSON, headers, buffer_view(&api->reply));
    return;
  }
  http_exchange_stream(call->exchange, 200, API_JSON, headers, HTTP_LENGTH_UNKNOWN, &source_of_pieces,
                       keep_pieces(call, pieces)); /* the stream starts over with the first piece */
}

static void begin_rewinding(struct pieces *pieces, struct key_range range) {
  pieces->is_rewinding = true;
  pieces->past = past_create(pieces->api, pieces->held.view, pieces->read.at, range);
  pieces->past->page = pieces->read.page;
  /* Each further page reads the history again, and needs it for longer. So a small overlay covers the whole range. */
  if (pieces->read.lists_all) pieces->past->search_at_bytes = pieces->api->read_memory.share->max / UNCUT_OVERLAYS;
}

/* Like respond, for a read with `at`. `wants` is that of struct rewind, and gets the pieces. */
static void respond_from_past(struct call *call, const struct pieces *pieces, bool (*wants)(void *, struct bytes)) {
  struct pieces *kept = keep_pieces(call, pieces);
  begin_rewinding(kept, kept->read.range);
  kept->past->rewind.wants = wants;
  kept->past->rewind.context = kept;
  http_exchange_stream(call->exchange, 200, API_JSON, bytes_make(NULL, 0), HTTP_LENGTH_UNKNOWN, &source_of_pieces,
                       kept);
}

/* A node that has not caught up since its start would report old keys as missing, unless the read names an index. A
 * node that has not applied the index `at` may only be behind, so it asks the leader before it refuses the index. */
static void read_keys(struct call *call, const struct request *request) {
  const struct params *params = &request->params;
  struct read_call *read = CALL_DATA(call, struct read_call);
  read->is_past = (params->present & PARAM(AT)) != 0;
  read->at = params->at;
  read->is_whole = params->whole;
  if (params->min_index == 0 && !read->is_past) call->read.need.age_ms_max = GATE_ANY_AGE_MS;
  bool is_behind = read->is_past && read->at > history_last(gate_history(call->api->dkv));
  call_read(call, is_behind ? READ_POLICY_READINDEX : params->policy);
}

/* ---- GET /kv/{key} ---- */

#define KEY_HEADERS "Vary: Accept\r\n"
/* A missing key has a version, too, so that a condition made from any response stays a condition. */
#define MISSING_KEY_HEADERS KEY_HEADERS "ETag: " MISSING_KEY_ETAG "\r\n"

static enum http_next next_of_one(struct pieces *pieces, struct buffer *out) {
  struct entry entry;
  if (pieces->written++ > 0) return HTTP_NEXT_LAST;
  CHECK(find_entry(pieces, pieces->read.range.first, &entry));
  pieces->versions = entry.versions;
  if (pieces->read.is_raw)
    begin_value(pieces, entry.value, false);
  else
    begin_value_field(pieces, entry.value, out);
  return HTTP_NEXT_MORE;
}

/* Returns the status of the response, and appends the body of an error. `versions` is NULL if the key is missing. */
static int judge_get(struct httpapi *api, const struct read_call *get, const struct key_versions *versions,
                     struct buffer *out) {
  static const struct apply_result missing = {.err_code = ERR_NOT_FOUND, .err_msg = "key: does not exist"};
  if (versions == NULL) {
    api_append_result(api, &missing, out);
    return 404;
  }
  if (get->required.len > 0 && !etags_include(get->required, versions->modified, false)) {
    struct apply_result failure = {
        .err_code = ERR_CONDITION_FAILED,
        .err_msg = get->is_past ? "the condition is false; `modified` is the version at this index"
                                : "the condition is false; `modified` is the current version of the key",
        .modified = versions->modified};
    api_append_result(api, &failure, out);
    return 412;
  }
  return get->known.len > 0 && etags_include(get->known, versions->modified, true) ? 304 : 200;
}

static enum http_next begin_past_get(struct pieces *pieces, struct buffer *out) {
  struct httpapi *api = pieces->api;
  struct entry entry;
  bool exists = find_entry(pieces, pieces->read.range.first, &entry);
  int status = judge_get(api, &pieces->read, exists ? &entry.versions : NULL, out);
  const char *of_value = pieces->read.is_raw ? KEY_HEADERS API_NOSNIFF : KEY_HEADERS;
  struct bytes headers = api_headers(api, 0, exists ? of_value : MISSING_KEY_HEADERS);
  http_exchange_add_headers(pieces->exchange, status < 400 ? api_add_etag(api, entry.versions.modified) : headers);
  const char *type = status == 200 && pieces->read.is_raw ? API_RAW : API_JSON;
  http_exchange_change_head(pieces->exchange, status, status == 304 ? NULL : type);
  return status == 200 ? HTTP_NEXT_MORE : HTTP_NEXT_LAST;
}

static struct pieces pieces_of_one(struct call *call, struct gate_state *state) {
  return pieces_of(call, state, CALL_DATA(call, struct read_call)->is_raw ? "" : "{\"ok\":true,", next_of_one);
}

static void finish_get(struct call *call, struct gate_state *state) {
  struct httpapi *api = call->api;
  struct key_versions versions;
  const struct read_call *get = CALL_DATA(call, struct read_call);
  if (get->is_past) {
    struct pieces pieces = pieces_of_one(call, state);
    pieces.on_rewound = begin_past_get;
    respond_from_past(call, &pieces, NULL);
    return;
  }
  buffer_clear(&api->value);
  buffer_clear(&api->reply);
  bool exists = gate_get(state, call->read.permit, get->range.first, API_STEP_BYTES, &api->value, &versions);
  int status = judge_get(api, get, exists ? &versions : NULL, &api->reply);
  if (status >= 400) {
    api_write_json(api, call->exchange, status, call->request.index, exists ? KEY_HEADERS : MISSING_KEY_HEADERS,
                   buffer_view(&api->reply));
    return;
  }
  api_headers(api, call->request.index, get->is_raw ? KEY_HEADERS API_NOSNIFF : KEY_HEADERS);
  struct bytes headers = api_add_etag(api, versions.modified);
  struct bytes value = buffer_view(&api->value);
  if (status == 304) {
    http_exchange_reply(call->exchange, 304, NULL, headers, bytes_make(NULL, 0));
  } else if (value.len >= http_exchange_piece_bytes(call->exchange)) {
    struct pieces pieces = pieces_of_one(call, state);
    CHECK(find_value(&pieces, get->range.first, &value)); /* only its beginning was copied */
    http_exchange_stream(call->exchange, 200, get->is_raw ? API_RAW : API_JSON, headers,
                         get->is_raw ? value.len : HTTP_LENGTH_UNKNOWN, &source_of_pieces, keep_pieces(call, &pieces));
  } else if (get->is_raw) {
    http_exchange_reply(call->exchange, 200, API_RAW, headers, value);
  } else {
    buffer_append_text(&api->reply, "{\"ok\":true,");
    json_write_bytes_field(&api->reply, "value", value);
    entry_append_end(&versions, false, &api->reply);
    http_exchange_reply(call->exchange, 200, API_JSON, headers, buffer_view(&api->reply));
  }
}

void route_kv_get(struct request *request) {
  struct call *call = call_begin_read(request, request->permit, finish_get);
  struct buffer *kept = &call->kept;
  buffer_append_bytes(kept, request->params.key);
  size_t key_end = kept->len;
  params_etags(request->http, "If-Match", kept);
  size_t required_end = kept->len;
  params_etags(request->http, "If-None-Match", kept);
  call->read.need.key = bytes_make(kept->data, key_end);
  *CALL_DATA(call, struct read_call) =
      (struct read_call){.range = {.first = call->read.need.key},
                         .required = bytes_make(kept->data + key_end, required_end - key_end),
                         .known = bytes_make(kept->data + required_end, kept->len - required_end),
                         .is_raw = request->params.raw};
  read_keys(call, request);
}

/* ---- GET /kv ---- */

#define LIST_START "{\"ok\":true,\"entries\":["

/* Writes an entry of a list up to its value. */
static void begin_entry(struct pieces *pieces, const struct entry *entry, struct buffer *out) {
  buffer_append_text(out, pieces->written++ == 0 ? "{\"key\":" : ",{\"key\":");
  json_write_key(out, entry->key);
  pieces->versions = entry->versions;
  pieces->details = entry->details;
  if (pieces->read.wants_remaining && entry->versions.lease > 0 && entry->versions.expires_in_ms == 0)
    pieces->versions.expires_in_ms = kvsm_view_lease_rest_ms(pieces->held.view, entry->versions.lease); /* rewound */
  if (pieces->read.page.keys_only) {
    pieces->work_bytes += KEY_WORK_BYTES;
    end_entry(pieces, out);
  } else {
    buffer_append_byte(out, ',');
    begin_value_field(pieces, entry->value, out);
  }
}

/* Rewinds the keys behind the last one that was written. */
static void begin_next_page(struct pieces *pieces) {
  struct key_range rest = pieces->read.range;
  past_destroy(pieces->past);
  buffer_clear(&pieces->past_bound);
  buffer_append_bytes(&pieces->past_bound, buffer_view(&pieces->last_key));
  if (pieces->read.page.is_descending) {
    rest.end = buffer_view(&pieces->past_bound);
  } else {
    buffer_append_byte(&pieces->past_bound, '\0');
    rest.first = buffer_view(&pieces->past_bound);
  }
  pieces->read.page.count = pieces->read.page.bytes = 0;
  begin_rewinding(pieces, rest);
}

static enum http_next next_entry(struct pieces *pieces, struct buffer *out) {
  const bool lists_all = pieces->read.lists_all;
  struct entry entry;
  if (pieces->held.view == NULL && (lists_all || pieces->written == 0)) return HTTP_NEXT_FAILED; /* no key for `next` */
  enum key_walk_step step = pieces->held.view != NULL ? key_walk_next(&pieces->walk, &entry) : WALK_END;
  if (step == WALK_SKIPPED) {
    pieces->work_bytes += KEY_WORK_BYTES;
    return HTTP_NEXT_MORE;
  }
  const bool has_pages = !lists_all || (pieces->past != NULL && pieces->past->cut.len > 0);
  const bool is_full = step == WALK_FOUND && has_pages && !page_add(&pieces->read.page, &entry);
  if (is_full && lists_all) {
    begin_next_page(pieces);
    return HTTP_NEXT_MORE;
  }
  if (step == WALK_END || is_full) {
    bool more = pieces->held.view == NULL || is_full;
    buffer_append_text(out, "],\"next\":");
    json_write_key(out, more ? buffer_view(&pieces->last_key) : bytes_make(NULL, 0));
    buffer_append_byte(out, '}');
    return HTTP_NEXT_LAST;
  }
  begin_entry(pieces, &entry, out);
  buffer_clear(&pieces->last_key);
  buffer_append_bytes(&pieces->last_key, entry.key);
  return HTTP_NEXT_MORE;
}

static enum http_next begin_past_scan(struct pieces *pieces, struct buffer *out) {
  (void)out;
  key_walk_begin(&pieces->walk, pieces->held.view, &pieces->past->overlay, pieces->past->rewind.range,
                 pieces->read.page.is_descending);
  pieces->walk.reads_details = pieces->read.wants_holders || pieces->read.is_whole;
  return HTTP_NEXT_MORE;
}

static void finish_scan(struct call *call, struct gate_state *state) {
  struct pieces pieces = pieces_of(call, state, LIST_START, next_entry);
  if (pieces.read.is_past) {
    pieces.on_rewound = begin_past_scan;
    respond_from_past(call, &pieces, NULL);
  } else {
    key_walk_begin(&pieces.walk, pieces.held.view, &no_overlay, pieces.read.range, pieces.read.page.is_descending);
    pieces.walk.reads_details = pieces.read.is_whole;
    respond(call, &pieces, api_headers(call->api, kvsm_view_index(pieces.held.view), ""));
  }
}

void route_kv_scan(struct request *request) {
  const struct params *params = &request->params;
  struct call *call = call_begin_read(request, request->permit, finish_scan);
  struct key_range range = key_walk_range(params->key, params->after, params->before, &call->kept);
  const bool lists_all = params->whole && (params->present & PARAM(LIMIT)) == 0;
  *CALL_DATA(call, struct read_call) =
      (struct read_call){.range = range,
                         .lists_all = lists_all,
                         .wants_remaining = params->remaining,
                         .wants_holders = params->holders,
                         .page = {.limit = lists_all ? SCAN_LIMIT_MAX : (size_t)params->limit,
                                  .keys_only = params->keys_only,
                                  .is_descending = params->reverse}};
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
  json_write_key(out, key);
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
  if (pieces->held.view == NULL) return HTTP_NEXT_FAILED;
  CHECK(find_value(pieces, key, &value));
  write_found(pieces, key, value, out);
  return HTTP_NEXT_MORE;
}

static enum http_next begin_whole_entry(struct pieces *pieces, struct bytes key, struct buffer *out) {
  struct entry entry;
  if (overlay_get_whole(pieces->past != NULL ? &pieces->past->overlay : &no_overlay, pieces->held.view, key, &entry))
    begin_entry(pieces, &entry, out);
  return HTTP_NEXT_MORE;
}

static enum http_next next_found(struct pieces *pieces, struct buffer *out) {
  struct bytes key = {0}, value;
  if (pieces->in_binary) return next_binary(pieces, out);
  if (pieces->items.len > 0) {
    sort_run(pieces);
  } else if (!next_key(pieces, &key)) {
    if (pieces->read.is_whole) {
      buffer_append_text(out, "]}");
      return HTTP_NEXT_LAST;
    }
    buffer_append_text(out, pieces->binary.len == 0 ? "}}" : "},\"values_base64\":{");
    pieces->in_binary = true;
    pieces->written = 0;
    return pieces->binary.len == 0 ? HTTP_NEXT_LAST : HTTP_NEXT_MORE;
  } else if (!bytes_equal(key, pieces->previous_key)) { /* skips duplicates: JSON field names must be unique */
    pieces->previous_key = key;
    pieces->work_bytes += KEY_WORK_BYTES;
    if (pieces->held.view == NULL) return HTTP_NEXT_FAILED;
    if (pieces->read.is_whole) return begin_whole_entry(pieces, key, out);
    if (!find_value(pieces, key, &value)) return HTTP_NEXT_MORE;
    pieces->work_bytes += value.len;
    if (utf8_valid(value))
      write_found(pieces, key, value, out);
    else
      buffer_append(&pieces->binary, &key, sizeof key);
  }
  return HTTP_NEXT_MORE;
}

static bool is_requested(void *context, struct bytes key) {
  struct pieces *pieces = context;
  size_t count = pieces->keys.len / sizeof key;
  for (size_t first = 0; first < count; first += RUN_KEYS, pieces->work_bytes += KEY_WORK_BYTES) {
    size_t run_keys = count - first < RUN_KEYS ? count - first : RUN_KEYS;
    if (bsearch(&key, keys_of(&pieces->keys) + first, run_keys, sizeof key, order_of_keys) != NULL) return true;
  }
  return false;
}

static void finish_mget(struct call *call, struct gate_state *state) {
  const char *start = CALL_DATA(call, struct read_call)->is_whole ? LIST_START : "{\"ok\":true,\"values\":{";
  struct pieces pieces = pieces_of(call, state, start, next_found);
  pieces.items = buffer_view(&call->kept);
  if (pieces.read.is_past)
    respond_from_past(call, &pieces, is_requested);
  else
    respond(call, &pieces, api_headers(call->api, kvsm_view_index(pieces.held.view), ""));
}

void route_kv_mget(struct request *request) {
  struct call *call = call_begin_read(request, request->permit, finish_mget);
  struct buffer keys = request->body->items; /* swaps the buffers, because the keys can have many megabytes */
  request->body->items = call->kept;
  call->kept = keys;
  *CALL_DATA(call, struct read_call) = (struct read_call){.range = {bytes_of(""), KEY_RANGE_NO_END}};
  read_keys(call, request);
}
