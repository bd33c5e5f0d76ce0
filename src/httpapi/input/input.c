/* Decides what happens with input that a route does not take, so that no part of a request is lost without a word.
 *
 * The row of a route declares its parameters and fields. A native route refuses any other name, because the client may
 * rely on it, or may have forgotten to escape a "&" or a "?" in a key. The only exceptions are the few names that a
 * client can send with all of its requests; the header X-Ignored of the response lists those.
 *
 * The other dialects imitate servers that ignore unknown names, and clients depend on this. So their routes refuse only
 * a name of the native API that is not harmless, or a near miss of a name that guards or limits a write.
 *
 * Headers that would change the meaning of the body are refused here, too. */
#include "httpapi/input/input.h"
#include "base/words.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))

/* Removes the text up to the first `separator` from `rest`, and returns this text. The separator is dropped. */
static struct bytes take_until(struct bytes *rest, char separator) {
  const uint8_t *end = rest->len > 0 ? memchr(rest->data, separator, rest->len) : NULL;
  struct bytes text = bytes_make(rest->data, end != NULL ? (size_t)(end - rest->data) : rest->len);
  *rest = end != NULL ? bytes_make(end + 1, rest->len - text.len - 1) : bytes_make(NULL, 0);
  return text;
}

/* ---- spellings ---- */

/* A name without its spelling: only letters in lower case, and digits. So ttl_ms, ttlMs and TTL-MS have one stem. */
struct stem {
  char text[NAME_BYTES_MAX + 1];
  size_t len;
};

static char lower(uint8_t character) {
  return (char)(character >= 'A' && character <= 'Z' ? character - 'A' + 'a' : character);
}

static bool has_x(struct bytes name) {
  return name.len > 2 && lower(name.data[0]) == 'x' && name.data[1] == '-';
}

/* The prefix "X-" of a header does not count. */
static void set_stem(struct stem *stem, struct bytes name) {
  stem->len = 0;
  for (size_t i = has_x(name) ? 2 : 0; i < name.len && stem->len < NAME_BYTES_MAX; i++) {
    char character = lower(name.data[i]);
    bool is_kept = (character >= 'a' && character <= 'z') || (character >= '0' && character <= '9');
    if (is_kept || name.data[i] >= 0x80) stem->text[stem->len++] = character;
  }
  stem->text[stem->len] = '\0';
}

/* Returns whether a name of the tables has this stem. `name` can be NULL. */
static bool has_stem(const char *name, const struct stem *stem) {
  const char *at = stem->text;
  if (name == NULL) return false;
  for (name += name[0] == 'X' ? 2 : 0; *name != '\0'; name++)
    if (*name != '_' && *name != '-' && lower((uint8_t)*name) != *at++) return false;
  return *at == '\0';
}

static bool is_header(const char *name) {
  return name[0] < 'a';
}

/* Returns the name of a parameter among `params` that has this stem; NULL if there is none. */
static const char *find_param(uint64_t params, const struct stem *stem) {
  for (params &= PARAM_BIT(PARAMS) - 1; params != 0; params &= params - 1)
    if (has_stem(param_rows[__builtin_ctzll(params)].name, stem)) return param_rows[__builtin_ctzll(params)].name;
  return NULL;
}

/* Like find_param, for the fields of an object. With `is_deep`, also searches the objects inside. */
static const char *find_field(const struct json_shape *shape, bool is_deep, const struct stem *stem) {
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct json_field *field = &shape->fields[i];
    if ((shape->ignored & JSON_BIT(i)) != 0) continue;
    if (has_stem(field->name, stem)) return field->name;
    if (has_stem(field->base64_name, stem)) return field->base64_name;
    const char *inner = is_deep && field->inside != NULL ? find_field(field->inside, true, stem) : NULL;
    if (inner != NULL) return inner;
  }
  return NULL;
}

/* ---- names that guard or limit a write ---- */

#define USE_CONDITION "a condition needs the header If-Match or If-None-Match on one key, POST /kv/cas, or POST /txn"

enum guard_reach {
  GUARD_LOCAL, /* like GUARD_OWN; and the same holds for the synonyms */
  GUARD_OWN,   /* a near miss counts only on a route that takes the name, because it resembles common words */
  GUARD_WRITE, /* a near miss counts on every write */
  GUARD_HEADER /* like GUARD_WRITE; and a header with this stem is refused, too */
};

static const struct guard {
  const char *name;
  enum guard_reach reach;
  const char *synonyms; /* the stems that other systems use, each between spaces; "*" stands for any rest */
  const char *advice;   /* for a route that does not take the name; NULL: none */
} guards[] = {
    {"if", GUARD_OWN, " iff ifs compare* cond condition conditions precondition* when where unless ", USE_CONDITION},
    {"If-Match", GUARD_HEADER, " cas etag previndex modrevision ifversion ifmodified ifindex ifexists ", USE_CONDITION},
    {"If-None-Match", GUARD_HEADER, " nx ifnot* ifabsent ifmissing prevexist createonly ", USE_CONDITION},
    {"expected", GUARD_HEADER, " expected* prevvalue oldvalue ifvalue ", USE_CONDITION},
    {"modified", GUARD_WRITE, "", USE_CONDITION},
    {"exists", GUARD_WRITE, "", USE_CONDITION},
    {"then", GUARD_OWN, "", NULL},
    {"else", GUARD_OWN, "", NULL},
    {"ttl", GUARD_HEADER, "", NULL},
    {"expires_in_ms", GUARD_OWN, "", NULL},
    {"ttl_ms", GUARD_HEADER, " ttl* expir* ex px timetolive ", NULL},
    {"lease", GUARD_HEADER, " leaseid ", NULL},
    {"dry_run", GUARD_HEADER, "", "the request would be executed"},
    {"client_id", GUARD_WRITE, "", NULL},
    {"seq", GUARD_WRITE, "", NULL},
    {"Idempotency-Key", GUARD_HEADER, "", NULL},
    {CLUSTER_HEADER, GUARD_OWN, "", "send the header " CLUSTER_HEADER},
    {"prefix", GUARD_OWN, "", NULL},
    {"limit", GUARD_OWN, "", NULL},
    {"after", GUARD_WRITE, "", NULL},
    {"by", GUARD_LOCAL, " amount delta incr* decr* inc step count n ", NULL},
    {"min", GUARD_LOCAL, " minimum minvalue lower* floor ", NULL},
    {"max", GUARD_LOCAL, " maximum maxvalue upper* ceiling cap ", NULL},
    {"role", GUARD_OWN, "", NULL},
    {"address", GUARD_OWN, "", NULL},
    {"grants", GUARD_OWN, "", NULL},
    {"remove_others", GUARD_OWN, "", NULL},
};

static const struct guard *find_guard(const struct stem *stem) {
  for (size_t i = 0; i < COUNT(guards); i++)
    if (has_stem(guards[i].name, stem)) return &guards[i];
  return NULL;
}

static const struct dialect_guard *find_dialect_guard(const struct httpapi *api, const struct stem *stem) {
  for (const struct dialect *const *dialect = api->dialects; *dialect != NULL; dialect++)
    for (const struct dialect_guard *guard = (*dialect)->guards; guard != NULL && guard->name != NULL; guard++)
      if (has_stem(guard->name, stem)) return guard;
  return NULL;
}

static bool is_synonym(const char *synonyms, const struct stem *stem) {
  for (const char *at = synonyms; (at = strchr(at, stem->text[0])) != NULL; at++) {
    if (at[-1] != ' ') continue;
    size_t len = strcspn(at, " *");
    if (strncmp(at, stem->text, len) == 0 && (at[len] == '*' || len == stem->len)) return true;
  }
  return false;
}

/* Returns whether the route takes a name in any place. */
static bool takes(const struct route *route, const struct stem *stem) {
  struct json_shape shape = body_shape(route);
  return find_param(route->params, stem) != NULL || find_field(&shape, true, stem) != NULL;
}

static bool is_near(const struct route *route, const struct guard *guard, const struct stem *stem) {
  struct stem own;
  if (guard->reach > GUARD_OWN && lower((uint8_t)guard->name[0]) != stem->text[0]) return false;
  set_stem(&own, bytes_of(guard->name));
  if (guard->reach == GUARD_LOCAL && is_synonym(guard->synonyms, stem)) return takes(route, &own);
  size_t errors_max = own.len < 7 ? 1 : 2;
  if (stem->len + errors_max < own.len || stem->len > own.len + errors_max) return false;
  return name_distance(bytes_make(stem->text, stem->len), bytes_make(own.text, own.len)) <= errors_max &&
         (guard->reach > GUARD_OWN || takes(route, &own));
}

/* These names mean nothing outside of their own routes. */
#define LOCAL_PARAMS                                                                                                   \
  (PARAM(REDIRECTED) | PARAM(BEFORE) | PARAM(REVERSE) | PARAM(ALL) | PARAM(REMAINING) | PARAM(HOLDERS) | PARAM(WHOLE))

/* Returns the name of this API that the client probably means; NULL if there is none. */
static const char *find_meant(const struct request *request, const struct stem *stem) {
  static const char *const branches[][2] = {{"success", "then"}, {"failure", "else"}, {"otherwise", "else"}};
  const struct route *route = request->route;
  if (stem->len == 0) return NULL;
  const struct dialect_guard *of_dialect = find_dialect_guard(request->api, stem);
  if (of_dialect != NULL) return of_dialect->name;
  const struct guard *guard = find_guard(stem);
  const char *name = guard != NULL ? guard->name : find_field(&body_all_fields, true, stem);
  if (name == NULL) name = find_param(~LOCAL_PARAMS | route->params, stem);
  if (name != NULL || !route_writes(route)) return name;
  for (size_t i = 0; i < COUNT(branches) && (route->optional & BODY_BIT(BODY_THEN)) != 0; i++)
    if (has_stem(branches[i][0], stem)) return branches[i][1];
  for (size_t i = 0; i < COUNT(guards); i++)
    if ((guards[i].reach != GUARD_LOCAL && is_synonym(guards[i].synonyms, stem)) || is_near(route, &guards[i], stem))
      return guards[i].name;
  return NULL;
}

/* Returns whether a route that does not take a name gives the client what it asks for, or more. For example, a read is
 * safe to retry, and is never redirected. So a client can send such a name with all of its requests. */
static bool is_harmless(const struct route *route, struct bytes name) {
  static const char *const names[] = {"mode", "read",        "forward", "client_id",
                                      "seq",  "X-Client-Id", "X-Seq",   "Idempotency-Key"};
  if (bytes_equal(name, bytes_of("_"))) return route->method == HTTP_METHOD_GET; /* jQuery's cache buster */
  if (bytes_equal(name, bytes_of("raw"))) return route->body == FORM_DELETION;   /* one URL for GET, PUT and DELETE */
  for (size_t i = 0; i < COUNT(names); i++) {
    if (!http_text_equal(name, names[i])) continue;
    struct stem stem;
    set_stem(&stem, name);
    return !takes(route, &stem);
  }
  return false;
}

/* ---- the fate of a name ---- */

#define SEE_OPENAPI "GET /openapi.json lists what each request takes"

/* Returns what a client can do instead of sending a name that the route does not take; NULL: there is no advice. */
static const char *advice_for(const struct request *request, const struct stem *meant) {
  const struct route *route = request->route;
  const struct dialect_guard *of_dialect = find_dialect_guard(request->api, meant);
  const struct guard *guard = find_guard(meant);
  bool is_expiry = has_stem("ttl", meant) || has_stem("ttl_ms", meant) || has_stem("expires_in_ms", meant);
  if ((is_expiry || has_stem("lease", meant)) && route->instead_of_ttl != NULL) return route->instead_of_ttl;
  if (is_expiry && (route->optional & BODY_BIT(BODY_TTL_MS)) != 0) return "use ttl_ms";
  if (!route_writes(route)) return NULL;
  if (guard != NULL && guard->advice != NULL) return guard->advice;
  return of_dialect != NULL ? of_dialect->advice : route->instead_of_unknown;
}

/* Explains why a name is refused, and how the route takes what the client means. `shape` is as in input_judge. */
static void explain(const struct request *request, const struct json_shape *shape, struct bytes name, const char *meant,
                    struct error *why) {
  const struct route *route = request->route;
  struct json_shape body = body_shape(route);
  struct stem stem;
  set_stem(&stem, bytes_of(meant));
  const char *beside = shape != NULL ? find_field(shape, false, &stem) : NULL;
  const char *param = find_param(route->params, &stem), *field = find_field(&body, false, &stem);
  const char *advice = advice_for(request, &stem);
  bool is_exact = bytes_equal(name, bytes_of(meant));
  if (beside != NULL)
    error_set(why, STATUS_INVALID, "unknown field (did you mean %s?)", beside);
  else if (field != NULL && (param == NULL || is_header(param)))
    error_set(why, STATUS_INVALID, "not supported here (did you mean the field %s of the body?)", field);
  else if (param != NULL)
    error_set(why, STATUS_INVALID, "not supported here (did you mean %s%s%s?)", is_header(param) ? "the header " : "",
              param, is_header(param) ? "" : "= in the URL");
  else
    error_set(why, STATUS_INVALID, "%s%s%snot supported here; %s", is_exact ? "" : "unknown (did you mean ",
              is_exact ? "" : meant, is_exact ? "" : "?), and ", advice != NULL ? advice : SEE_OPENAPI);
}

/* Explains the refusal of a name that the API does not have. `shape` is as in input_judge. */
static void explain_unknown(const struct route *route, const struct json_shape *shape, struct bytes name,
                            struct error *why) {
  const char *known[(size_t)PARAMS + BODY_FIELDS] = {NULL};
  for (size_t i = 0; shape != NULL && i < shape->fields_count; i++)
    if ((shape->ignored & JSON_BIT(i)) == 0) known[i] = shape->fields[i].name;
  for (size_t i = 0; shape == NULL && i < PARAMS; i++)
    if ((route->params & ~PARAMS_HEADERS & PARAM_BIT(i)) != 0) known[i] = param_rows[i].name;
  const char *near = name_nearest(name, known, COUNT(known));
  const char *advice = route->instead_of_unknown != NULL ? route->instead_of_unknown : SEE_OPENAPI;
  if (near != NULL)
    error_set(why, STATUS_INVALID, "unknown %s (did you mean %s?)", shape != NULL ? "field" : "parameter", near);
  else if (shape != NULL)
    error_set(why, STATUS_INVALID, "unknown field; %s", advice);
  else
    error_set(why, STATUS_INVALID, "unknown parameter; in a key or prefix, write ? as %%3F and & as %%26; %s", advice);
}

bool input_judge(const struct request *request, const struct json_shape *shape, struct bytes name, struct error *why) {
  const struct route *route = request->route;
  const bool is_in_item = shape != NULL && shape->fields != body_all_fields.fields;
  if (route->takes_any_input || (!is_in_item && is_harmless(route, name))) {
    input_ignore(request, name);
    return true;
  }
  struct stem stem;
  set_stem(&stem, name);
  const char *meant = find_meant(request, &stem);
  if (meant != NULL && (route->dialect->refuses_unknown_names || !is_harmless(route, bytes_of(meant)))) {
    explain(request, shape, name, meant, why);
    return false;
  }
  if (route->dialect->refuses_unknown_names) {
    explain_unknown(route, shape, name, why);
    return false;
  }
  input_ignore(request, name);
  return true;
}

static bool refuse_name(const struct request *request, struct bytes name, const char *why) {
  char shown[INPUT_SHOWN_BYTES];
  input_show(name, shown);
  return request_refuse(request, ERR_BAD_REQUEST, "%s: %s", shown, why);
}

static bool check_name(const struct request *request, struct bytes name) {
  struct error why;
  return input_judge(request, NULL, name, &why) || refuse_name(request, name, why.text);
}

/* ---- the query ---- */

/* Returns the query parameter of the route that has exactly this name; PARAMS if there is none. */
static int find_taken(const struct route *route, struct bytes name) {
  for (uint64_t rest = (route->params | route->unlisted) & ~PARAMS_HEADERS; rest != 0; rest &= rest - 1) {
    const char *own = param_rows[__builtin_ctzll(rest)].name;
    if (own != NULL && bytes_equal(name, bytes_of(own))) return __builtin_ctzll(rest);
  }
  return PARAMS;
}

static bool check_unknown_param(const struct request *request, struct bytes name) {
  struct buffer *decoded = &request->api->value;
  buffer_clear(decoded);
  return check_name(request, http_query_decode(name, decoded) ? buffer_view(decoded) : name);
}

bool input_check_query(const struct request *request) {
  struct bytes values[PARAMS];
  uint64_t seen = 0;
  for (struct bytes rest = request->http->query; rest.len > 0;) {
    struct bytes value = take_until(&rest, '&');
    if (value.len == 0) continue;
    struct bytes name = take_until(&value, '=');
    int param = find_taken(request->route, name);
    if (param == PARAMS) {
      if (!check_unknown_param(request, name)) return false;
    } else if ((seen & PARAM_BIT(param)) != 0 && !bytes_equal(value, values[param])) {
      return refuse_name(request, name, "was sent twice with different values, expected once");
    } else {
      seen |= PARAM_BIT(param);
      values[param] = value;
    }
  }
  return true;
}

/* ---- headers ---- */

static bool refuse_media(const struct request *request, const char *extra, const char *text) {
  struct buffer *out = &request->api->reply;
  buffer_clear(out);
  json_write_error(out, err_code_name(ERR_BAD_REQUEST), text);
  buffer_append_byte(out, '}');
  api_write_json(request->api, request->exchange, 415, 0, extra, buffer_view(out));
  return false;
}

static bool begins_with(struct bytes text, const char *start) {
  return text.len >= strlen(start) && http_text_equal(bytes_make(text.data, strlen(start)), start);
}

static bool is_ascii(struct bytes text) {
  uint64_t bits = 0;
  size_t at = 0;
  for (; at + 8 <= text.len; at += 8)
    bits |= le_load(text.data + at, 8);
  for (; at < text.len; at++)
    bits |= text.data[at];
  return (bits & 0x8080808080808080) == 0;
}

/* Some libraries label every text as ISO-8859-1. That is harmless while the body has only ASCII characters. */
bool input_check_charset(const struct request *request) {
  struct bytes rest;
  if (!http_header_find(request->http, "Content-Type", &rest)) return true;
  for (take_until(&rest, ';'); rest.len > 0;) {
    struct bytes value = take_until(&rest, ';');
    struct stem name, stem;
    set_stem(&name, take_until(&value, '='));
    set_stem(&stem, value);
    if (has_stem("charset", &name) && !has_stem("utf8", &stem) && !is_ascii(request->http->body))
      return refuse_media(request, "", "Content-Type: this charset is not supported; send JSON as UTF-8");
  }
  return true;
}

/* Checks a header whose name begins with "Content-". */
static bool check_content(const struct request *request, const struct http_header *header) {
  struct bytes name = header->name, value = header->value;
  if (http_text_equal(name, "Content-Range"))
    return refuse_name(request, name, "a body cannot be sent in parts; send all of it");
  if (request->http->body.len == 0) return true;
  if (http_text_equal(name, "Content-Type") && begins_with(value, "multipart/"))
    return refuse_media(request, "", "Content-Type: a multipart form is not supported; send only the data (curl -T)");
  if (http_text_equal(name, "Content-Encoding") && value.len > 0 && !http_text_equal(value, "identity"))
    return refuse_media(request, "Accept-Encoding: identity\r\n",
                        "Content-Encoding: not supported; send the body uncompressed, or leave out the header to store "
                        "the compressed bytes as a raw value");
  if (http_text_equal(name, "Content-Transfer-Encoding") &&
      (http_text_equal(value, "base64") || http_text_equal(value, "quoted-printable")))
    return refuse_media(request, "", "Content-Transfer-Encoding: not supported; send the bytes, or use value_base64");
  return true;
}

/* Proxies and libraries add many headers, so an unknown header is not listed as ignored. */
static bool check_header(const struct request *request, const struct http_header *header) {
  const struct route *route = request->route;
  struct bytes name = header->name;
  struct stem stem;
  if (begins_with(name, "Content-")) return route->body == FORM_NONE || check_content(request, header);
  for (uint64_t rest = PARAMS_HEADERS; rest != 0; rest &= rest - 1) {
    int param = __builtin_ctzll(rest);
    if (!http_text_equal(name, param_rows[param].name)) continue;
    if (((route->params | route->unlisted) & PARAM_BIT(param)) != 0) return true;
    if (param != PARAM_IF_NONE_MATCH || route->method != HTTP_METHOD_GET) return check_name(request, name);
    input_ignore(request, name); /* the whole response is always a valid answer to a cache */
    return true;
  }
  if (!route_writes(route)) return true;
  set_stem(&stem, name);
  if (has_stem("If-Unmodified-Since", &stem))
    return refuse_name(request, name, "a key has no date; use If-Match with its ETag");
  for (size_t i = 0; i < COUNT(guards); i++)
    if (guards[i].reach == GUARD_HEADER && has_stem(guards[i].name, &stem)) return check_name(request, name);
  if (route->dialect->refuses_unknown_names && begins_with(name, "If-"))
    return refuse_name(request, name, "unknown condition; a write takes only If-Match or If-None-Match");
  return true;
}

/* Rules out the headers of almost every request by their first letters: no guard begins like them. Of the headers
 * that begin with C, only those with "Content-" matter, except Content-Length. */
static bool is_usual(struct bytes name) {
  if (name.len < 3) return true;
  if (has_x(name)) return strchr("cdeilst", lower(name.data[2])) == NULL || http_text_equal(name, "X-Token");
  if (lower(name.data[0]) == 'c') return name.len < 9 || name.data[7] != '-' || lower(name.data[8]) == 'l';
  return strchr("deilt", lower(name.data[0])) == NULL;
}

bool input_check_headers(const struct request *request) {
  const struct http_message *http = request->http;
  buffer_clear(http_exchange_headers(request->exchange)); /* a held request is checked again */
  for (size_t i = 0; i < http->headers_count; i++)
    if (!is_usual(http->headers[i].name) && !check_header(request, &http->headers[i])) return false;
  return true;
}
