/* Decodes the input outside of the body: the query, the headers, and the parameter in the path. */
#include "base/words.h"
#include "http/negotiation.h"
#include "httpapi/input/input.h"
#include "httpapi/request/events.h"
#include "types/json.h"
#include "types/key.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* ---- types ---- */

/* Finds the value of a query parameter. */
static bool find(struct request *request, enum param param, struct bytes *raw) {
  struct bytes query = request->http->query;
  if (query.len == 0 || !http_query_find(query, param_rows[param].name, raw)) return false;
  request->params.present |= PARAM_BIT(param);
  return true;
}

static bool expected(const struct request *request, enum param param, const char *what) {
  return request_refuse(request, ERR_BAD_REQUEST, "%s: expected %s", param_rows[param].name, what);
}

/* The functions for the types leave `value` unchanged if the parameter is absent. */

static bool read_bool(struct request *request, enum param param, bool *value) {
  struct bytes raw;
  if (!find(request, param, &raw)) return true;
  return boolean_parse(raw, value) || expected(request, param, "true or false");
}

static bool parse_number(const struct request *request, enum param param, struct bytes raw, uint64_t min, uint64_t max,
                         uint64_t *value) {
  return (json_number_u64(raw, max, value) && *value >= min) ||
         request_refuse(request, ERR_BAD_REQUEST, "%s: expected an integer from %" PRIu64 " to %" PRIu64,
                        param_rows[param].name, min, max);
}

static bool read_number(struct request *request, enum param param, uint64_t min, uint64_t max, uint64_t *value) {
  struct bytes raw;
  return !find(request, param, &raw) || parse_number(request, param, raw, min, max, value);
}

bool params_unspell_key(const struct request *request, const char *name, struct buffer *text, struct bytes *key) {
  const char *fault = key_unspell(text, 0);
  *key = buffer_view(text);
  return fault == NULL || request_refuse(request, ERR_BAD_REQUEST, "%s: %s", name, fault);
}

/* Decodes a key or a prefix into `out`, and makes `value` a view of it. */
static bool read_key(struct request *request, enum param param, struct buffer *out, struct bytes *value) {
  struct bytes raw;
  if (!find(request, param, &raw)) return true;
  buffer_clear(out);
  if (!http_query_decode(raw, out))
    return request_refuse(request, ERR_BAD_REQUEST, "%s: malformed percent-encoding, expected %% and two hex digits",
                          param_rows[param].name);
  return params_unspell_key(request, param_rows[param].name, out, value);
}

/* A duration can be percent-encoded, because of the unit µs. */
static bool parse_duration(const struct request *request, struct bytes raw, uint64_t max_ms, uint64_t *ms) {
  struct buffer *text = &request->api->value;
  buffer_clear(text);
  return http_query_decode(raw, text) && duration_parse_ms(buffer_view(text), max_ms, ms);
}

/* Finds a header that must not occur twice. Leaves `value` unchanged if the header is absent. */
static bool find_single(const struct request *request, const char *name, struct bytes *value, bool *found) {
  size_t count = http_header_count(request->http, name, value);
  *found = count > 0;
  return count <= 1 || request_refuse(request, ERR_BAD_REQUEST, "%s: was sent %zu times, expected once", name, count);
}

/* ---- keys and leases ---- */

static bool check_key(const struct request *request) {
  const char *message = key_validate(request->params.key, true);
  return message == NULL || request_refuse(request, ERR_BAD_REQUEST, "%s", message);
}

static bool check_key_size(const struct request *request, const char *name) {
  uint64_t max = request->api->config->key_bytes_max;
  size_t bytes = request->params.key.len;
  return bytes <= max ||
         request_refuse(request, ERR_TOO_LARGE, "%s: %zu bytes exceed the limit of %" PRIu64 " (--max-key-bytes)", name,
                        bytes, max);
}

/* DistributedKV validates the key of a write, but not the key of a read. */
static bool read_path_key(struct request *request) {
  struct buffer *key = &request->api->key;
  buffer_clear(key);
  if (!http_percent_decode(request->params.path, key))
    return request_refuse(request, ERR_BAD_REQUEST, "key: malformed percent-encoding, expected %% and two hex digits");
  if (!params_unspell_key(request, "key", key, &request->params.key)) return false;
  return check_key_size(request, "key") && (route_writes(request->route) || check_key(request));
}

static bool read_path_lease(struct request *request) {
  struct params *params = &request->params;
  return (json_number_u64(params->path, INT64_MAX, &params->lease) && params->lease > 0) ||
         request_refuse(request, ERR_LEASE_NOT_FOUND, API_NO_LEASE);
}

static bool read_prefix(struct request *request) {
  return read_key(request, PARAM_PREFIX, &request->api->key, &request->params.key);
}

/* An empty prefix is usually a variable that was not set, so deleting all keys needs a word that says so. */
static bool read_deleted_prefix(struct request *request) {
  struct bytes raw;
  bool all = false;
  if (!read_prefix(request)) return false;
  if (find(request, PARAM_ALL, &raw) &&
      (raw.len == 0 || !boolean_parse(raw, &all))) /* it can be such a variable, too */
    return expected(request, PARAM_ALL, "true or false");
  return request->params.key.len > 0 || all ||
         request_refuse(request, ERR_BAD_REQUEST,
                        "prefix: %s, so nothing was deleted; to delete all keys, add all=true",
                        (request->params.present & PARAM(PREFIX)) != 0 ? "empty" : "missing");
}

/* ---- reads and watches ---- */

enum { WATCH_MS_MAX = 600000 };

static bool read_after(struct request *request) {
  return read_key(request, PARAM_AFTER, &request->api->after, &request->params.after);
}

static bool read_before(struct request *request) {
  return read_key(request, PARAM_BEFORE, &request->api->before, &request->params.before);
}

static bool read_reverse(struct request *request) {
  return read_bool(request, PARAM_REVERSE, &request->params.reverse);
}

static bool read_limit(struct request *request) {
  request->params.limit = route_writes(request->route) ? SCAN_LIMIT_MAX : SCAN_LIMIT_DEFAULT;
  return read_number(request, PARAM_LIMIT, 1, SCAN_LIMIT_MAX, &request->params.limit);
}

static bool read_keys_only(struct request *request) {
  return read_bool(request, PARAM_KEYS_ONLY, &request->params.keys_only);
}

static bool read_policy(struct request *request) {
  struct bytes raw;
  request->params.policy = request->api->config->read_policy;
  return !find(request, PARAM_READ, &raw) || read_policy_parse(raw, &request->params.policy) ||
         expected(request, PARAM_READ, "\"readindex\" or \"stale\"");
}

static bool read_min_index(struct request *request) {
  return read_number(request, PARAM_MIN_INDEX, 0, UINT64_MAX, &request->params.min_index);
}

static bool read_at(struct request *request) {
  return read_number(request, PARAM_AT, 0, UINT64_MAX, &request->params.at);
}

static bool read_remaining(struct request *request) {
  return read_bool(request, PARAM_REMAINING, &request->params.remaining);
}

static bool read_holders(struct request *request) {
  return read_bool(request, PARAM_HOLDERS, &request->params.holders);
}

static bool read_whole(struct request *request) {
  return read_bool(request, PARAM_WHOLE, &request->params.whole);
}

static bool read_previous(struct request *request) {
  return read_bool(request, PARAM_PREVIOUS, &request->params.previous);
}

static bool read_raw(struct request *request) {
  if (route_writes(request->route)) return true;
  request->params.raw = http_prefers(request->http, "Accept", API_RAW, API_JSON);
  return read_bool(request, PARAM_RAW, &request->params.raw);
}

static bool read_watched(struct request *request) {
  struct bytes raw;
  bool is_prefix = find(request, PARAM_WATCHED_PREFIX, &raw);
  enum param param = is_prefix ? PARAM_WATCHED_PREFIX : PARAM_WATCHED_KEY;
  if (is_prefix == find(request, PARAM_WATCHED_KEY, &raw))
    return expected(request, PARAM_WATCHED_KEY, "either key= or prefix= (an empty prefix= means all keys)");
  return read_key(request, param, &request->api->key, &request->params.key) && (is_prefix || check_key(request)) &&
         check_key_size(request, param_rows[param].name);
}

static bool read_after_index(struct request *request) {
  struct params *params = &request->params;
  struct bytes raw;
  params->is_stream = events_are_preferred(request->http);
  bool has_header;
  if (!find_single(request, "Last-Event-ID", &raw, &has_header)) return false;
  has_header = has_header && raw.len > 0; /* in server-sent events, an empty id means that there is none */
  /* An EventSource that reconnects keeps its first URL, so the header has priority. */
  if (!params->is_stream || !has_header) {
    if (has_header) input_ignore(request, bytes_of("Last-Event-ID"));
    return read_number(request, PARAM_AFTER_INDEX, 0, UINT64_MAX, &params->after_index);
  }
  params->present |= PARAM(AFTER_INDEX);
  return parse_number(request, PARAM_AFTER_INDEX, raw, 0, UINT64_MAX, &params->after_index);
}

static bool read_wait(struct request *request) {
  struct bytes raw;
  return !find(request, PARAM_WAIT, &raw) || parse_duration(request, raw, WATCH_MS_MAX, &request->params.wait_ms) ||
         expected(request, PARAM_WAIT, "a time such as 500ms, 30s or 2m, at most 10m");
}

/* ---- writes ---- */

static bool read_forward(struct request *request) {
  bool *forwards = &request->params.forwards;
  *forwards = request->api->config->forward_writes;
  if (!read_bool(request, PARAM_FORWARD, forwards)) return false;
  /* A node that joins is redirected, because the leader needs to see its certificate. */
  if (request->api->access != NULL && !request->has_secret && request->named_token == 0 && request->token == NULL)
    *forwards = false;
  return true;
}

static bool read_mode(struct request *request) {
  struct bytes raw;
  request->params.mode = request->api->config->write_mode;
  return !find(request, PARAM_MODE, &raw) || write_mode_parse(raw, &request->params.mode) ||
         expected(request, PARAM_MODE, "\"sync\" or \"async\"");
}

/* Reads `ttl`, `ttl_ms` and `lease` into the body, where a raw value has no room for them. */
static bool read_expiry(struct request *request) {
  struct body *body = request->body;
  struct bytes raw;
  for (enum param param = PARAM_TTL; param <= PARAM_LEASE; param++) {
    if ((request->route->params & PARAM_BIT(param)) == 0 || !find(request, param, &raw)) continue;
    if ((body->present & BODY_EXPIRY) != 0)
      return request_refuse(request, ERR_BAD_REQUEST, "%s: the %s also has a ttl_ms or lease; send only one of them",
                            param_rows[param].name,
                            (request->params.present & (PARAM_BIT(param) - PARAM(TTL))) != 0 ? "URL" : "body");
    body->present |= BODY_BIT(param == PARAM_LEASE ? BODY_LEASE : BODY_TTL_MS);
    if (param != PARAM_TTL) {
      if (!parse_number(request, param, raw, 0, INT64_MAX, param == PARAM_LEASE ? &body->lease : &body->ttl_ms))
        return false;
    } else if (!parse_duration(request, raw, INT64_MAX, &body->ttl_ms)) {
      return expected(request, param, "a time such as 500ms, 30s or 2m");
    }
  }
  return true;
}

bool params_body_is_raw(struct request *request, bool *raw) {
  struct bytes type;
  bool has_type;
  if (!find_single(request, "Content-Type", &type, &has_type)) return false;
  bool has_raw_type = has_type && http_media_type_is(type, API_RAW);
  *raw = has_raw_type;
  if (!read_bool(request, PARAM_RAW, raw)) return false;
  return *raw || !has_raw_type ||
         request_refuse(request, ERR_BAD_REQUEST, "raw: false contradicts the Content-Type " API_RAW);
}

/* Idempotency-Key serves as a client_id for a single request. */
static bool read_client(struct request *request) {
  struct body *body = request->body;
  struct bytes client_id = {0};
  struct bytes text;
  bool has_client_id;
  bool has_seq;
  bool has_key;
  if (!find_single(request, "X-Client-Id", &client_id, &has_client_id) ||
      !find_single(request, "X-Seq", &text, &has_seq) || !find_single(request, "Idempotency-Key", &client_id, &has_key))
    return false;
  if (!has_client_id && !has_seq && !has_key) return true;
  if ((body->present & BODY_CLIENT) != 0 || (has_key && (has_client_id || has_seq)))
    return request_refuse(request, ERR_BAD_REQUEST,
                          "%s: client_id and seq were sent in several ways; "
                          "use only one: the body, X-Client-Id with X-Seq, or Idempotency-Key",
                          has_key         ? "Idempotency-Key"
                          : has_client_id ? "X-Client-Id"
                                          : "X-Seq");
  if (has_key && client_id.len == 0)
    return request_refuse(request, ERR_BAD_REQUEST, "Idempotency-Key: empty, expected a random string");
  body->client_id = client_id;
  if (has_key) body->seq = 1;
  return !has_seq || parse_number(request, PARAM_SEQ, text, 0, INT64_MAX, &body->seq);
}

struct fingerprint params_fingerprint(const struct request *request, const struct command *command) {
  const struct body *body = request->body;
  struct bytes key;
  if (body->client_id.len == 0 || body->seq == 0) return (struct fingerprint){0};
  return (struct fingerprint){command_hash(command),
                              body->seq == 1 && http_header_find(request->http, "Idempotency-Key", &key)};
}

static struct bytes text_field(const struct body *body, enum body_field field, struct bytes text) {
  return (body->present & BODY_BIT(field)) != 0 ? text : bytes_make(NULL, 0);
}

struct grant {
  uint8_t rights;
  struct bytes prefix;
};

static int compare_grants(const void *left, const void *right) {
  const struct grant *a = left, *b = right;
  const int order = bytes_compare(a->prefix, b->prefix);
  return order != 0 ? order : a->rights - b->rights;
}

/* The grants are the fields of a JSON object, so a retry can send them in another order. */
static void append_sorted_grants(struct bytes encoded, struct buffer *out) {
  struct grant grants[TOKEN_GRANTS_MAX];
  size_t count = 0;
  while (count < TOKEN_GRANTS_MAX && token_next_grant(&encoded, &grants[count].rights, &grants[count].prefix))
    count++;
  qsort(grants, count, sizeof *grants, compare_grants);
  for (size_t i = 0; i < count; i++)
    token_append_grant(out, grants[i].rights, grants[i].prefix);
}

struct fingerprint params_admin_fingerprint(const struct request *request) {
  const struct body *body = request->body;
  struct buffer grants = {0};
  append_sorted_grants(buffer_view(&body->grants), &grants);
  const struct bytes texts[] = {request->http->path, text_field(body, BODY_ID, body->id),
                                text_field(body, BODY_ADDRESS, body->address), text_field(body, BODY_ROLE, body->role),
                                buffer_view(&grants)};
  struct buffer encoded = {0};
  buffer_append_byte(&encoded, request->http->method == HTTP_METHOD_DELETE);
  buffer_append_byte(&encoded, body->admin);
  buffer_append_byte(&encoded, body->remove_others);
  buffer_append_le(&encoded, body->expires_in_ms, 8);
  for (size_t i = 0; i < sizeof texts / sizeof *texts; i++) {
    buffer_append_le(&encoded, texts[i].len, 4);
    buffer_append_bytes(&encoded, texts[i]);
  }
  struct fingerprint fingerprint = params_fingerprint(request, &(struct command){.value = buffer_view(&encoded)});
  buffer_deinit(&encoded);
  buffer_deinit(&grants);
  return fingerprint;
}

/* ---- ETags ---- */

enum { ETAG_CHARS_MAX = 24 }; /* size of a buffer for an ETag, which is a log index in quotes */

void params_etags(const struct http_message *request, const char *name, struct buffer *out) {
  for (size_t i = 0; i < request->headers_count; i++) {
    if (!http_text_equal(request->headers[i].name, name)) continue;
    buffer_append_bytes(out, request->headers[i].value);
    buffer_append_byte(out, ',');
  }
}

/* Reads one ETag. "0" is the version of a missing key. If no version of a key can have this ETag (such as "x" or
 * W/"17"), the condition is never true. */
static bool read_etag(struct bytes text, struct condition *out) {
  bool is_weak = text.len > 2 && memcmp(text.data, "W/", 2) == 0;
  if (is_weak) text = bytes_make(text.data + 2, text.len - 2);
  if (text.len < 2 || text.data[0] != '"' || memchr(text.data + 1, '"', text.len - 1) != text.data + text.len - 1)
    return false;
  struct bytes version = bytes_make(text.data + 1, text.len - 2);
  *out = (struct condition){CONDITION_MODIFIED, 0};
  if (is_weak || !json_number_u64(version, INT64_MAX, &out->index)) out->index = INT64_MAX;
  return true;
}

bool etags_include(struct bytes etags, uint64_t modified, bool accepts_weak) {
  char own[ETAG_CHARS_MAX];
  size_t own_len = (size_t)snprintf(own, sizeof own, "\"%" PRIu64 "\"", modified);
  if (bytes_equal(etags, bytes_of("*,"))) return true;
  const uint8_t *end = etags.data + etags.len;
  const uint8_t *open = etags.len > 0 ? memchr(etags.data, '"', etags.len) : NULL;
  while (open != NULL) { /* an ETag can contain commas, but no quotes */
    const uint8_t *close = memchr(open + 1, '"', (size_t)(end - open - 1));
    if (close == NULL) return false;
    bool is_own = bytes_equal(bytes_make(open, (size_t)(close + 1 - open)), bytes_make(own, own_len));
    bool is_weak = open > etags.data && open[-1] == '/';
    if (is_own && (accepts_weak || !is_weak)) return true;
    open = memchr(close + 1, '"', (size_t)(end - close - 1));
  }
  return false;
}

/* A read compares its lists of ETags itself, when it knows the version of the key. */
static bool read_condition(struct request *request) {
  struct bytes match, none_match;
  bool has_match, has_none_match;
  struct condition *condition = &request->params.condition;
  if (!route_writes(request->route)) return true;
  if (!find_single(request, "If-Match", &match, &has_match) ||
      !find_single(request, "If-None-Match", &none_match, &has_none_match))
    return false;
  if (has_match && has_none_match && !bytes_equal(match, bytes_of(MISSING_KEY_ETAG))) /* "0" agrees with * */
    return request_refuse(request, ERR_BAD_REQUEST, "If-None-Match: If-Match and If-None-Match are mutually exclusive");
  if (has_none_match) {
    condition->type = CONDITION_MODIFIED; /* with `index` 0, this requires that the key does not exist */
    return bytes_equal(none_match, bytes_of("*")) ||
           request_refuse(request, ERR_BAD_REQUEST,
                          "If-None-Match: a write accepts only *, which requires that the key does not exist");
  }
  if (has_match && bytes_equal(match, bytes_of("*"))) condition->type = CONDITION_EXISTS;
  return !has_match || condition->type == CONDITION_EXISTS || read_etag(match, condition) ||
         request_refuse(request, ERR_BAD_REQUEST,
                        "If-Match: a write accepts * or one ETag in quotes, such as \"17\", but not a list");
}

/* ---- the table ---- */

const struct param_row param_rows[PARAMS] = {
    [PARAM_PATH_LEASE] = {NULL, "#", read_path_lease, .help = "The number of the lease", .is_required = true},
    [PARAM_TTL] = {"ttl", "", read_expiry, .help = "The time to live, such as 60s or 24h"},
    [PARAM_TTL_MS] = {"ttl_ms", "#", NULL, .help = "The time to live, in milliseconds"},
    [PARAM_LEASE] = {"lease", "#", NULL, .help = "Attaches the key to this lease"},
    [PARAM_PATH_KEY] = {NULL, "", read_path_key, .help = "The key", .is_required = true},
    [PARAM_WATCHED_KEY] = {"key", "", read_watched, .help = "Watches only this key"},
    [PARAM_WATCHED_PREFIX] = {"prefix", "", NULL, .help = "Selects the keys that begin with this text"},
    [PARAM_DELETED_PREFIX] = {"prefix", "", read_deleted_prefix, .help = "Selects the keys that begin with this text"},
    [PARAM_ALL] = {"all", "?", NULL, .help = "Allows an empty or missing prefix, which deletes all keys"},
    [PARAM_PREFIX] = {"prefix", "", read_prefix, .help = "Selects the keys that begin with this text"},
    [PARAM_AFTER] = {"after", "", read_after, .help = "Continues after this key"},
    [PARAM_BEFORE] = {"before", "", read_before, .help = "Lists only keys below this key; empty means no bound"},
    [PARAM_REVERSE] =
        {"reverse", "?", read_reverse,
         .help = "Lists in descending order. Pass next as before for the next page; after remains the lower bound"},
    [PARAM_LIMIT] = {"limit", "#", read_limit, .help = "The maximum number of keys"},
    [PARAM_KEYS_ONLY] = {"keys_only", "?", read_keys_only, .help = "Leaves out the values"},
    [PARAM_AFTER_INDEX] = {"after", "#", read_after_index, .help = "Continues after this log index"},
    [PARAM_LAST_EVENT_ID] = {"Last-Event-ID", "", NULL,
                             .help = "For server-sent events: continues after this log index"},
    [PARAM_WAIT] = {"wait", "", read_wait, .help = "How long to wait for a change, such as 30s"},
    [PARAM_PREVIOUS] = {"previous", "?", read_previous, .help = "Adds the entry that each change has replaced"},
    [PARAM_MODE] = {"mode", "=sync,async", read_mode,
                    .help = "sync or async; with async, the node responds before the write is durable"},
    [PARAM_CLIENT_ID] = {"X-Client-Id", "", read_client, .help = "The client_id of a write, if the body has none"},
    [PARAM_SEQ] = {"X-Seq", "#", NULL, .help = "The sequence number (seq) of a write, if the body has none"},
    [PARAM_IDEMPOTENCY_KEY] = {"Idempotency-Key", "", NULL,
                               .help = "A random string that identifies a write; send the same string with each retry"},
    [PARAM_IF_MATCH] =
        {"If-Match", "", read_condition,
         .help = "The request fails if the key has a different version; see ETag. A missing key has the version 0"},
    [PARAM_IF_NONE_MATCH] = {"If-None-Match", "", NULL,
                             .help = "A read gets 304 if the key still has this version. A write accepts only *, and "
                                     "then fails if the key exists"},
    [PARAM_READ] = {"read", "=readindex,stale", read_policy, .help = "readindex (linearizable) or stale"},
    [PARAM_MIN_INDEX] = {"min_index", "#", read_min_index, .help = "Waits until the node has applied this log index"},
    [PARAM_AT] = {"at", "#", read_at, .help = "Reads the state as it was at this log index"},
    [PARAM_REMAINING] = {"remaining", "?", read_remaining,
                         .help = "With at: adds the time that the lease of each entry has left now, as expires_in_ms"},
    [PARAM_HOLDERS] = {"holders", "?", read_holders, .help = "With at: adds the session that held each entry"},
    [PARAM_WHOLE] = {"whole", "?", read_whole,
                     .help = "Adds the flags, the TTL and the session of each entry. A listing without limit then has "
                             "all keys in one response"},
    [PARAM_RAW] = {"raw", "?", read_raw, .help = "The body is the value itself, without JSON"},
    [PARAM_REDIRECTED] = {"redirected", "?", NULL, .help = "Another member has redirected the request"},
    [PARAM_FORWARD] = {"forward", "?", read_forward,
                       .help =
                           "Forwards the request to the member that can answer it, instead of redirecting the client"},
};

bool params_read_rows(struct request *request, uint64_t rows) {
  for (; rows != 0; rows &= rows - 1) {
    const struct param_row *row = &param_rows[__builtin_ctzll(rows)];
    if (row->read != NULL && !row->read(request)) return false;
  }
  return true;
}
