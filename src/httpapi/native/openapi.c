/* Writes the OpenAPI 3.1 document (GET /openapi.json) from the table of routes.
 *
 * The tables describe a JSON object as words that are separated by spaces. A word is the name of a field and its type:
 *   name          a string
 *   name#         a 64-bit integer
 *   name%         a number from 0 to 1
 *   name?         a boolean
 *   name=a,b      one of these strings
 *   name:Entry    an object that api_schemas describes
 * These marks can be added:
 *   name#[]       an array of the type
 *   name#{}       an object with any names, whose values have the type
 *   name#|        the type, or null
 *   ~name         the field can be absent
 * route.answer lists the fields besides `ok`. It can also be a media type, or a type without a name (":Status"). */
#include "httpapi/native/native.h"
#include "types/json_object.h"

#define COUNT(array) (sizeof(array) / sizeof *(array))
#define TEXT(bytes)  (int)(bytes).len, (const char *)(bytes).data

/* ---- words ---- */

/* Removes the next word from a list, and returns the word. At the end of the list, returns an empty word. */
static struct bytes next_word(const char **list) {
  *list += strspn(*list, " ");
  struct bytes word = bytes_make(*list, strcspn(*list, " "));
  *list += word.len;
  return word;
}

static bool has_word(const char *list, const char *wanted) {
  for (struct bytes word; list != NULL && (word = next_word(&list)).len > 0;)
    if (bytes_equal(word, bytes_of(wanted))) return true;
  return false;
}

static bool take_end(struct bytes *text, const char *end) {
  size_t len = strlen(end);
  if (text->len < len || memcmp(text->data + text->len - len, end, len) != 0) return false;
  text->len -= len;
  return true;
}

/* Every member of an object or array is written with a comma after it. This function replaces the last comma. */
static void close_with(struct buffer *out, const char *end) {
  if (out->data[out->len - 1] == ',') out->len--;
  buffer_append_text(out, end);
}

/* ---- schemas ---- */

static void write_type(struct bytes type, struct buffer *out) {
  bool is_nullable = take_end(&type, "|");
  bool is_array = take_end(&type, "[]"), is_map = !is_array && take_end(&type, "{}");
  int mark = is_array || is_map || type.len == 0 ? 0 : type.data[0];
  if (mark == ':') {
    if (is_nullable) buffer_append_text(out, "{\"anyOf\":[");
    buffer_append_format(out, "{\"$ref\":\"#/components/schemas/%.*s\"}", (int)type.len - 1, type.data + 1);
    if (is_nullable) buffer_append_text(out, ",{\"type\":\"null\"}]}");
    return;
  }
  const char *name = is_array      ? "array"
                     : is_map      ? "object"
                     : mark == '#' ? "integer"
                     : mark == '%' ? "number"
                                   : "string";
  buffer_append_format(out, is_nullable ? "{\"type\":[\"%s\",\"null\"]" : "{\"type\":\"%s\"",
                       mark == '?' ? "boolean" : name);
  if (is_array || is_map) {
    buffer_append_text(out, is_array ? ",\"items\":" : ",\"additionalProperties\":");
    write_type(type, out);
  } else if (mark == '#') {
    buffer_append_text(out, ",\"format\":\"int64\"");
  } else if (mark == '=') {
    buffer_append_text(out, ",\"enum\":[\"");
    for (size_t i = 1; i < type.len; i++)
      buffer_append_format(out, type.data[i] == ',' ? "\"%c\"" : "%c", type.data[i]);
    buffer_append_text(out, "\"]");
  }
  buffer_append_byte(out, '}');
}

/* Removes the name of a field from its word, so that the type remains. */
static struct bytes take_name(struct bytes *word) {
  struct bytes name = {0};
  bytes_take(word, word->data[0] == '~' ? 1 : 0, &name);
  bytes_take(word, http_prefix_bytes(*word, "_"), &name);
  return name;
}

static void write_object(const char *fields, bool has_ok, struct buffer *out) {
  const char *list = fields;
  buffer_append_format(out, "{\"type\":\"object\",\"properties\":{%s", has_ok ? "\"ok\":{\"type\":\"boolean\"}," : "");
  for (struct bytes word; (word = next_word(&list)).len > 0;) {
    struct bytes name = take_name(&word);
    buffer_append_format(out, "\"%.*s\":", TEXT(name));
    write_type(word, out);
    buffer_append_byte(out, ',');
  }
  close_with(out, has_ok ? "},\"required\":[\"ok\"," : "},\"required\":[");
  for (struct bytes word; (word = next_word(&fields)).len > 0;) {
    if (word.data[0] == '~') continue;
    struct bytes name = take_name(&word);
    buffer_append_format(out, "\"%.*s\",", TEXT(name));
  }
  close_with(out, "]}");
}

static void write_shape(const struct json_shape *shape, struct buffer *out);

static void write_field(const struct json_field *field, struct buffer *out) {
  if (field->inside != NULL) {
    if (field->kind == JSON_ARRAY) buffer_append_text(out, "{\"type\":\"array\",\"items\":");
    write_shape(field->inside, out);
    if (field->kind == JSON_ARRAY) buffer_append_byte(out, '}');
  } else if (field->kind == JSON_NUMBER && field->is_signed) {
    write_type(bytes_of("#"), out);
  } else if (field->kind == JSON_NUMBER) {
    buffer_append_text(out, "{\"type\":\"integer\",\"format\":\"int64\",\"minimum\":0}");
  } else {
    write_type(bytes_of(field->kind == JSON_ARRAY ? "[]" : field->kind == JSON_BOOLEAN ? "?" : ""), out);
  }
}

/* Appends the schema of an object in a request. A field that has a Base64 variant is not listed as required, because
 * the client can send the variant instead. */
static void write_shape(const struct json_shape *shape, struct buffer *out) {
  if (shape->fields[0].name == NULL) { /* any names */
    buffer_append_text(out, "{\"type\":\"object\",\"additionalProperties\":");
    write_field(&shape->fields[0], out);
    buffer_append_byte(out, '}');
    return;
  }
  buffer_append_text(out, "{\"type\":\"object\",\"properties\":{");
  for (size_t i = 0; i < shape->fields_count; i++) {
    const struct json_field *field = &shape->fields[i];
    if ((shape->ignored & JSON_BIT(i)) != 0) continue;
    buffer_append_format(out, "\"%s\":", field->name);
    write_field(field, out);
    buffer_append_byte(out, ',');
    if (field->base64_name != NULL)
      buffer_append_format(out, "\"%s\":{\"type\":\"string\",\"contentEncoding\":\"base64\"},", field->base64_name);
  }
  close_with(out, "},\"required\":[");
  for (size_t i = 0; i < shape->fields_count; i++)
    if ((shape->required & JSON_BIT(i)) != 0 && shape->fields[i].base64_name == NULL)
      buffer_append_format(out, "\"%s\",", shape->fields[i].name);
  close_with(out, "]}");
}

/* Appends a member of "content" for a body that is not JSON. */
static void write_media(struct bytes type, struct buffer *out) {
  buffer_append_format(out, "\"%.*s\":{\"schema\":{\"type\":\"string\"%s}},", TEXT(type),
                       memcmp(type.data, "text/", strlen("text/")) == 0 ? "" : ",\"format\":\"binary\"");
}

/* ---- requests ---- */

static void write_parameter(struct bytes name, const char *place, const struct param_row *row, struct buffer *out) {
  buffer_append_format(out, "{\"name\":\"%.*s\",\"in\":\"%s\",%s\"description\":\"%s\",\"schema\":", TEXT(name), place,
                       row->is_required ? "\"required\":true," : "", row->help);
  write_type(bytes_of(row->type), out);
  buffer_append_text(out, "},");
}

static void write_parameters(const struct route *route, struct buffer *out) {
  static const struct param_row cluster = {.type = "", .help = "The request fails if the node has another cluster"};
  static const struct param_row any_path = {.type = "", .help = "Its name", .is_required = true};
  buffer_append_text(out, "\"parameters\":[");
  if (route->has_parameter) { /* the rest of the path is, for example, "{lease}/renew" */
    const char *name = route->path + route->path_bytes + 1;
    uint64_t own = route->params & (PARAM(PATH_LEASE) | PARAM(PATH_KEY));
    write_parameter(bytes_make(name, strcspn(name, "}")), "path",
                    own != 0 ? &param_rows[__builtin_ctzll(own)] : &any_path, out);
  }
  write_parameter(bytes_of(CLUSTER_HEADER), "header", &cluster, out);
  for (int i = 0; i < PARAMS; i++) {
    const struct param_row *row = &param_rows[i];
    if ((route->params & PARAM_BIT(i)) == 0 || row->name == NULL) continue;
    write_parameter(bytes_of(row->name), (PARAMS_HEADERS & PARAM_BIT(i)) != 0 ? "header" : "query", row, out);
  }
  close_with(out, "],");
}

static void write_request_body(const struct route *route, struct buffer *out) {
  struct json_shape shape = body_shape(route);
  if (route->body == FORM_NONE) return;
  buffer_append_format(out, "\"requestBody\":{\"required\":%s,\"content\":{\"" API_JSON "\":{\"schema\":",
                       route->body == FORM_JSON || route->body == FORM_JSON_OR_RAW ? "true" : "false");
  write_shape(&shape, out);
  buffer_append_text(out, "},");
  if (route->body == FORM_JSON_OR_RAW) write_media(bytes_of(API_RAW), out);
  close_with(out, "}},");
}

/* ---- responses ---- */

#define EVERY_RESPONSE "X-Cluster X-Ignored Date Cache-Control Vary"

static const struct {
  const char *name;
  const char *type;
  const char *help;
} headers[] = {
    {"X-Cluster", "", "The id of the cluster"},
    {"X-Ignored", "", "The names in the request that had no effect, separated by commas"},
    {"Date", "", "The time of the response"},
    {"X-Clock-Ms", "#", "The wall clock of the node, in milliseconds since 1970"},
    {"Cache-Control", "", "Whether a cache may keep the response"},
    {"Vary", "", "The headers of the request that select the form of the response"},
    {"X-Raft-Index", "#", "The log index of the write, or the index up to which the read has seen all writes"},
    {"X-Replay", "=same,older",
     "This client has used the seq (same) or a higher one (older). A retry gets the stored response, and any other "
     "write "
     "the error seq_used. A transaction has its original results if the node's history can supply them, otherwise "
     "null"},
    {"X-Stale", "?", "The state may lack writes that other members have"},
    {"ETag", "", "The version of the key, for If-Match and If-None-Match; 0 if the key does not exist"},
    {"Location", "", "Where to continue"},
    {"Retry-After", "#", "The seconds to wait before a retry"},
    {"WWW-Authenticate", "", "How to send a token"},
    {"Accept-Encoding", "", "The encodings that a body may have"},
    {"Content-Disposition", "", "The name for the file"},
    {"Content-Encoding", "", "The compression of the body"},
    {"X-Accel-Buffering", "", "Tells nginx to pass each event on at once"},
    {"X-Content-Type-Options", "", "The browser must not guess the media type"},
    {"Referrer-Policy", "", "The browser must not tell other sites the address of the page"},
    {"Content-Security-Policy", "", "What the page may load"},
};

/* The properties of a route from which its statuses follow. */
enum {
  ANY = 1,
  HAS_TOKEN = 2,
  HAS_PATH = 4,
  HAS_BODY = 8,
  READS = 16,
  WRITES = 32,
  HAS_MODE = 64,
  HAS_ETAG = 128,
  IS_LINK = 256
};

static const struct {
  const char *status; /* the number, or "default"; a letter after the number distinguishes two rows */
  unsigned routes;    /* a route with one of these properties has the status; any route can name it in `sends` */
  const char *schema; /* NULL: no JSON body */
  const char *headers;
  const char *help;
} statuses[] = {
    {"202", HAS_MODE, ":Accepted", "Location", "The write is asynchronous; GET /ops/{op_id} returns its result"},
    {"304", 0, NULL, "X-Raft-Index ETag", "The version is one of those in If-None-Match"},
    {"307", WRITES, ":Error", "Location", "Send the request to the address in Location"},
    {"307p", IS_LINK, NULL, "Location", "The web page is at the address in Location"},
    {"400", ANY, ":Error", "X-Raft-Index", "The request is invalid"},
    {"401", HAS_TOKEN, ":Error", "WWW-Authenticate", "The request needs a valid token"},
    {"403", ANY, ":Error", "X-Raft-Index", "The request is not allowed, or the node was removed"},
    {"404", HAS_PATH | WRITES, ":Error", "X-Raft-Index ETag", "The key, lease, member, token or result does not exist"},
    {"408", ANY, ":Error", "", "The request did not arrive in time"},
    {"409", ANY, ":Error", "X-Raft-Index X-Replay", "The request conflicts with the state, or names another cluster"},
    {"410", 0, ":Error", "X-Accel-Buffering", "The index is outside of the history of the node"},
    {"412", HAS_ETAG, ":Error", "X-Raft-Index X-Replay", "The condition in If-Match or If-None-Match is false"},
    {"413", ANY, ":Error", "X-Raft-Index", "The request exceeds a limit"},
    {"415", HAS_BODY, ":Error", "Accept-Encoding", "The encoding or the charset of the body is not supported"},
    {"429", ANY, ":Error", "Retry-After", "The client has too many connections or requests; nothing was done"},
    {"431", ANY, ":Error", "", "The headers exceed a limit"},
    {"501", WRITES, ":Error", "", "Some members must be upgraded first"},
    {"503", ANY, ":Error", "Retry-After", "The node cannot serve the request now; nothing was done"},
    {"504", READS | WRITES, ":Error", "", "The request timed out; the outcome of a write is unknown"},
    {"507", WRITES, ":Error", "", "The disk is full; nothing was done"},
    {"default", ANY, ":Error", "", "err_code names the error; err_msg explains it"},
};

static unsigned properties_of(const struct route *route) {
  return ANY | (route->access != ACCESS_OPEN ? HAS_TOKEN : 0u) | (route->has_parameter ? HAS_PATH : 0u) |
         (route->body != FORM_NONE ? HAS_BODY : 0u) | ((route->params & PARAM(READ)) != 0 ? READS : 0u) |
         (route_writes(route) ? WRITES : 0u) | ((route->params & PARAM(MODE)) != 0 ? HAS_MODE : 0u) |
         ((route->params & PARAM(IF_MATCH)) != 0 ? HAS_ETAG : 0u) |
         (route->handle == route_ui && !route->has_parameter ? IS_LINK : 0u);
}

/* Appends the headers that every response has, and those that two lists name. */
static void write_headers(const char *list, const char *other_list, struct buffer *out) {
  buffer_append_text(out, "\"headers\":{");
  for (size_t i = 0; i < COUNT(headers); i++) {
    const char *name = headers[i].name;
    if (has_word(EVERY_RESPONSE, name) || has_word(list, name) || has_word(other_list, name))
      buffer_append_format(out, "\"%s\":{\"$ref\":\"#/components/headers/%s\"},", name, name);
  }
  close_with(out, "},");
}

static void write_success(const struct route *route, struct buffer *out) {
  const char *answer = route->answer != NULL ? route->answer : "", *sends = route->sends != NULL ? route->sends : "";
  const char *of_log = route_writes(route) ? "X-Raft-Index X-Replay" : "X-Raft-Index";
  buffer_append_text(out, "\"200\":{\"description\":\"Done\",");
  write_headers(sends, route->trusts != TRUSTS_ANY ? of_log : NULL, out);
  buffer_append_text(out, "\"content\":{");
  if (strchr(answer, '/') != NULL) {
    write_media(bytes_of(answer), out);
  } else {
    buffer_append_text(out, "\"" API_JSON "\":{\"schema\":");
    if (answer[0] == ':')
      write_type(bytes_of(answer), out);
    else
      write_object(answer, true, out);
    buffer_append_text(out, "},");
  }
  for (struct bytes word; (word = next_word(&sends)).len > 0;)
    if (memchr(word.data, '/', word.len) != NULL) write_media(word, out);
  close_with(out, "}},");
}

static void write_responses(const struct route *route, struct buffer *out) {
  buffer_append_text(out, "\"responses\":{");
  write_success(route, out);
  for (size_t i = 0; i < COUNT(statuses); i++) {
    const char *status = statuses[i].status;
    if ((statuses[i].routes & properties_of(route)) != 0 || has_word(route->sends, status))
      buffer_append_format(out, "\"%.*s\":{\"$ref\":\"#/components/responses/%s\"},", status[0] == 'd' ? 7 : 3, status,
                           status);
  }
  close_with(out, "},");
}

/* ---- the document ---- */

/* Appends the name of the route's function. If an earlier row has the same function, the path is added. */
static void write_operation_id(const struct httpapi *api, const struct route *route, struct buffer *out) {
  const struct route *first = api->routes;
  while (first->handle != route->handle)
    first++;
  buffer_append_format(out, "\"operationId\":\"%s", route->function_name + strlen("route_"));
  for (const char *at = route->path; first != route && *at != '\0'; at++)
    if (*at == '/' || (*at >= 'a' && *at <= 'z')) buffer_append_byte(out, *at == '/' ? '_' : (uint8_t)*at);
  buffer_append_text(out, "\",");
}

static void write_route(const struct httpapi *api, const struct route *route, struct buffer *out) {
  buffer_append_byte(out, '"');
  for (const char *at = route->method_name; *at != '\0'; at++)
    buffer_append_byte(out, (uint8_t)(*at | 0x20)); /* in lower case */
  buffer_append_format(out, "\":{\"summary\":\"%s\",", route->summary);
  write_operation_id(api, route, out);
  write_parameters(route, out);
  write_request_body(route, out);
  write_responses(route, out);
  if (route->access == ACCESS_OPEN) buffer_append_text(out, "\"security\":[],");
  close_with(out, "},");
}

static void write_paths(const struct httpapi *api, struct buffer *out) {
  const struct route *end = api->routes + api->routes_count;
  buffer_append_text(out, "\"paths\":{");
  for (const struct route *route = api->routes; route < end; route++) {
    const struct route *first = api->routes;
    while (strcmp(first->path, route->path) != 0)
      first++;
    if (first != route || route->dialect != &native_dialect) continue;
    buffer_append_format(out, "\"%s\":{", route->path);
    for (const struct route *other = route; other < end; other++)
      if (strcmp(other->path, route->path) == 0) write_route(api, other, out);
    close_with(out, "},");
  }
  close_with(out, "},");
}

static void write_components(struct buffer *out) {
  buffer_append_text(
      out,
      "\"components\":{\"securitySchemes\":{\"token\":{\"type\":\"apiKey\",\"in\":\"header\",\"name\":\"X-Token\"},"
      "\"bearer\":{\"type\":\"http\",\"scheme\":\"bearer\"}},\"schemas\":{");
  for (const struct api_schema *schema = api_schemas; schema->name != NULL; schema++) {
    buffer_append_format(out, "\"%s\":", schema->name);
    write_object(schema->fields, false, out);
    buffer_append_byte(out, ',');
  }
  close_with(out, "},\"headers\":{");
  for (size_t i = 0; i < COUNT(headers); i++) {
    buffer_append_format(out, "\"%s\":{\"description\":\"%s\",\"schema\":", headers[i].name, headers[i].help);
    write_type(bytes_of(headers[i].type), out);
    buffer_append_text(out, "},");
  }
  close_with(out, "},\"responses\":{");
  for (size_t i = 0; i < COUNT(statuses); i++) {
    buffer_append_format(out, "\"%s\":{\"description\":\"%s\",", statuses[i].status, statuses[i].help);
    write_headers(statuses[i].headers, NULL, out);
    if (statuses[i].schema != NULL) {
      buffer_append_text(out, "\"content\":{\"" API_JSON "\":{\"schema\":");
      write_type(bytes_of(statuses[i].schema), out);
      buffer_append_text(out, "}}");
    } else if (statuses[i].routes == IS_LINK) {
      buffer_append_text(out, "\"content\":{");
      write_media(bytes_of("text/html"), out);
      close_with(out, "}");
    }
    close_with(out, "},");
  }
  close_with(out, "}}");
}

void route_openapi(struct request *request) {
  struct httpapi *api = request->api;
  struct buffer *out = &native_of(api)->openapi;
  if (out->len == 0) {
    buffer_append_format(out,
                         "{\"openapi\":\"3.1.0\",\"info\":{\"title\":\"kvserver\",\"version\":\"%s\"},"
                         "\"security\":[{},{\"token\":[]},{\"bearer\":[]}],",
                         api->config->version);
    write_paths(api, out);
    write_components(out);
    buffer_append_byte(out, '}');
  }
  api_write_json(api, request->exchange, 200, 0, "", buffer_view(out));
}
