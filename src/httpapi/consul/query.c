/* Decodes the query and the path of Consul's routes. */
#include "base/encoding.h"
#include "base/words.h"
#include "httpapi/consul/internal.h"
#include "types/json.h"

#include <inttypes.h>

#define ONLY_DEFAULT "default; there are no namespaces or partitions"

enum { WAIT_MS_DEFAULT = 300000, WAIT_MS_MAX = 600000 };
enum { QUERY_ALWAYS = QUERY(DC) | QUERY(NS) | QUERY(PARTITION) | QUERY(TOKEN) };

static const char *const names[CONSUL_PARAMS] = {[QUERY_CAS] = "cas",
                                                 [QUERY_ACQUIRE] = "acquire",
                                                 [QUERY_RELEASE] = "release",
                                                 [QUERY_FLAGS] = "flags",
                                                 [QUERY_RECURSE] = "recurse",
                                                 [QUERY_KEYS] = "keys",
                                                 [QUERY_RAW] = "raw",
                                                 [QUERY_SEPARATOR] = "separator",
                                                 [QUERY_INDEX] = "index",
                                                 [QUERY_WAIT] = "wait",
                                                 [QUERY_STALE] = "stale",
                                                 [QUERY_MAX_STALE] = "max_stale",
                                                 [QUERY_CONSISTENT] = "consistent",
                                                 [QUERY_DC] = "dc",
                                                 [QUERY_NS] = "ns",
                                                 [QUERY_PARTITION] = "partition",
                                                 [QUERY_TOKEN] = "token"};

/* ---- the query ---- */

bool consul_is_default(struct bytes name) {
  return name.len == 0 || bytes_equal(name, bytes_of("default"));
}

static bool expected(const struct request *request, enum consul_param param, const char *what) {
  return request_refuse(request, ERR_BAD_REQUEST, "%s: expected %s", names[param], what);
}

/* `value` is decoded, and is a view of httpapi.value. */
static bool read_value(const struct request *request, enum consul_param param, struct bytes value,
                       struct consul_query *query) {
  struct buffer *text = &request->api->after;
  bool is_true = true;
  switch (param) {
  case QUERY_CAS:
  case QUERY_FLAGS:
    if (!json_number_u64(value, UINT64_MAX, param == QUERY_CAS ? &query->cas : &query->flags))
      return expected(request, param, "an integer from 0 to 18446744073709551615");
    break;
  case QUERY_INDEX:
    if (value.len > 0 && !json_number_u64(value, UINT64_MAX, &query->index))
      return request_refuse(request, ERR_BAD_REQUEST, "Invalid index");
    break;
  case QUERY_WAIT:
    if (value.len > 0 && !duration_parse_ms(value, UINT64_MAX, &query->wait_ms))
      return request_refuse(request, ERR_BAD_REQUEST, "Invalid wait time");
    break;
  case QUERY_MAX_STALE:
    if (value.len > 0 && !duration_parse_ms(value, GATE_ANY_AGE_MS, &query->age_ms_max))
      return request_refuse(request, ERR_BAD_REQUEST, "Invalid max_stale value: expected a duration such as 5s");
    break;
  case QUERY_ACQUIRE:
  case QUERY_RELEASE:
  case QUERY_SEPARATOR:
    if (!utf8_valid(value)) return expected(request, param, "UTF-8");
    buffer_clear(text);
    buffer_append_bytes(text, value);
    query->text = buffer_view(text);
    break;
  case QUERY_RECURSE:
  case QUERY_KEYS:
  case QUERY_RAW:
  case QUERY_STALE:
  case QUERY_CONSISTENT:
    /* Consul ignores the value, so clients send anything. But `recurse=no` must not delete a tree. */
    if (!boolean_parse(value, &is_true) && request->http->method == HTTP_METHOD_DELETE &&
        !bytes_equal(value, bytes_of("None")))
      return expected(request, param, "no value, true or false");
    break;
  case QUERY_DC:
    if (value.len > 0 && !http_text_equal(value, consul_datacenter(request->api)))
      return request_refuse(request, ERR_INTERNAL, "No path to datacenter: the only one is %s (--datacenter)",
                            consul_datacenter(request->api));
    break;
  case QUERY_NS:
  case QUERY_PARTITION:
    if (!consul_is_default(value)) return expected(request, param, ONLY_DEFAULT);
    break;
  case QUERY_TOKEN: /* access_identify has read it */
  case CONSUL_PARAMS:
    break;
  }
  if (is_true) query->present |= 1u << param;
  return true;
}

/* Decides on a parameter that the route does not take. `param` is CONSUL_PARAMS for an unknown name. Clients add some
 * of Consul's parameters to all their requests, so only those that would guard or limit a write are refused. */
static bool judge(const struct request *request, enum consul_param param, struct bytes name) {
  char shown[INPUT_SHOWN_BYTES];
  struct error why;
  input_show(name, shown);
  for (int guard = 0; guard <= QUERY_RECURSE && route_writes(request->route); guard++) {
    if (guard == (int)param) return request_refuse(request, ERR_BAD_REQUEST, "%s: not supported here", shown);
    if (name_distance(name, bytes_of(names[guard])) <= 1)
      return request_refuse(request, ERR_BAD_REQUEST, "%s: unknown parameter (did you mean %s?)", shown, names[guard]);
  }
  if (param != CONSUL_PARAMS)
    input_ignore(request, name);
  else if (!input_judge(request, NULL, name, &why))
    return request_refuse(request, ERR_BAD_REQUEST, "%s: not supported by Consul's API; see consul.md in the manual",
                          shown);
  return true;
}

/* Removes the text up to the first `separator` from `rest`, and returns this text. The separator is dropped. */
static struct bytes take_until(struct bytes *rest, char separator) {
  const uint8_t *end = rest->len > 0 ? memchr(rest->data, separator, rest->len) : NULL;
  struct bytes text = bytes_make(rest->data, end != NULL ? (size_t)(end - rest->data) : rest->len);
  *rest = end != NULL ? bytes_make(end + 1, rest->len - text.len - 1) : bytes_make(NULL, 0);
  return text;
}

/* Consul also takes the namespace and the partition from headers. */
static bool check_headers(const struct request *request) {
  static const char *const headers[] = {"X-Consul-Namespace", "X-Consul-Partition"};
  struct bytes value;
  for (size_t i = 0; i < sizeof headers / sizeof *headers; i++)
    if (http_header_find(request->http, headers[i], &value) && !consul_is_default(value))
      return request_refuse(request, ERR_BAD_REQUEST, "%s: expected " ONLY_DEFAULT, headers[i]);
  return true;
}

bool consul_read_query(const struct request *request, uint32_t taken, struct consul_query *out) {
  struct buffer *decoded = &request->api->value;
  struct bytes values[CONSUL_PARAMS];
  uint32_t seen = 0;
  *out = (struct consul_query){0};
  if (!check_headers(request)) return false;
  for (struct bytes rest = request->http->query; rest.len > 0;) {
    struct bytes value = take_until(&rest, '&');
    if (value.len == 0) continue;
    struct bytes name = take_until(&value, '=');
    if (bytes_equal(name, bytes_of("seperator"))) name = bytes_of(names[QUERY_SEPARATOR]); /* Consul takes both */
    enum consul_param param = QUERY_CAS;
    while (param < CONSUL_PARAMS && !bytes_equal(name, bytes_of(names[param])))
      param++;
    buffer_clear(decoded);
    if (((taken | QUERY_ALWAYS) & 1u << param) == 0) {
      if (!judge(request, param, http_query_decode(name, decoded) ? buffer_view(decoded) : name)) return false;
      continue;
    }
    if ((seen & 1u << param) != 0 && !bytes_equal(values[param], value))
      return expected(request, param, "one value, but it was sent twice");
    seen |= 1u << param;
    values[param] = value;
    if (!http_query_decode(value, decoded)) return expected(request, param, "% and two hex digits in each escape");
    if (!read_value(request, param, buffer_view(decoded), out)) return false;
  }
  if (out->wait_ms == 0) out->wait_ms = WAIT_MS_DEFAULT;
  if (out->wait_ms > WAIT_MS_MAX) out->wait_ms = WAIT_MS_MAX;
  if ((out->present & QUERY(STALE)) != 0 && out->age_ms_max == 0) out->age_ms_max = GATE_ANY_AGE_MS;
  return out->age_ms_max == 0 || (out->present & QUERY(CONSISTENT)) == 0 ||
         request_refuse(request, ERR_BAD_REQUEST, "Cannot specify ?stale with ?consistent, conflicting semantics.");
}

bool consul_is_linearizable(const struct request *request) {
  struct bytes query = request->http->query, stale;
  bool is_stale = true; /* an encoded value counts as stale, which is the safe side */
  if (http_query_find(query, names[QUERY_MAX_STALE], &stale)) return false;
  return !http_query_find(query, names[QUERY_STALE], &stale) || (boolean_parse(stale, &is_stale) && !is_stale);
}

enum read_kind consul_classify_read(const struct request *request) {
  struct bytes query = request->http->query, value;
  bool blocks = http_query_find(query, names[QUERY_INDEX], &value) && value.len > 0 && !http_text_equal(value, "0");
  if (blocks || !consul_is_linearizable(request)) return READ_LOCAL;
  bool lists =
      http_query_find(query, names[QUERY_RECURSE], &value) || http_query_find(query, names[QUERY_KEYS], &value);
  return request->route->handle == route_consul_get && !lists ? READ_SHORT : READ_LONG;
}

/* ---- keys, values and sessions ---- */

bool consul_read_path(struct request *request) {
  struct buffer *text = &request->api->key;
  buffer_clear(text);
  if (!http_percent_decode(request->params.path, text))
    return request_refuse(request, ERR_BAD_REQUEST, "path: malformed percent-encoding, expected %% and two hex digits");
  request->params.key = buffer_view(text);
  return true;
}

bool consul_check_key_size(const struct request *request, struct bytes key) {
  uint64_t max = request->api->config->key_bytes_max;
  return key.len <= max ||
         request_refuse(request, ERR_TOO_LARGE,
                        "The key is too large: %zu bytes exceed the limit of %" PRIu64 " (--max-key-bytes)", key.len,
                        max);
}

/* Vault looks for "Value exceeds", and OpenTofu for "too large". */
bool consul_check_value_size(const struct request *request, size_t bytes) {
  uint64_t max = request->api->config->value_bytes_max;
  return bytes <= max ||
         request_refuse(request, ERR_TOO_LARGE,
                        "Value exceeds %" PRIu64 " byte limit (--max-value-bytes): %zu bytes are too large", max,
                        bytes);
}

bool consul_read_key(struct request *request, bool is_prefix) {
  struct bytes *key = &request->params.key;
  if (!consul_read_path(request)) return false;
  /* A write takes only a text key, which DistributedKV validates. */
  if (!route_writes(request->route) && !params_unspell_key(request, "key", &request->api->key, key)) return false;
  if (key->len == 0) return is_prefix || request_refuse(request, ERR_BAD_REQUEST, "Missing key name");
  return consul_check_key_size(request, *key);
}

bool consul_read_session_id(struct request *request, struct session_id *out) {
  if (!consul_read_path(request)) return false;
  if (request->params.key.len == 0) return request_refuse(request, ERR_BAD_REQUEST, "Missing session");
  return session_id_parse(request->params.key, out) || request_refuse(request, ERR_INTERNAL, CONSUL_MALFORMED_SESSION);
}
