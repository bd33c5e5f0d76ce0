/* Writes the OpenAPI document (GET /openapi.json) from the table of routes.
 *
 * The table lists the fields of a response as names separated by spaces. A suffix of the name gives the type:
 *   #     integer
 *   ?     boolean
 *   []    array
 *   {}    object
 *   none  string
 * A response need not contain every listed field. The field `ok` is not listed. */
#include "base/check.h"
#include "httpapi/api.h"

#include <stdio.h>

/* ---- parameters ---- */

enum { NAMES_CHARS = 256 }; /* space for the names of all parameters of a route */

static const struct parameter {
  const char *name;
  const char *schema;
  const char *help;
} parameters[] = {
    {"prefix", "string", "Selects the keys that begin with this text"},
    {"after", "string", "Continues after this key; for a watch, after this log index"},
    {"limit", "integer", "The maximum number of keys"},
    {"keys_only", "boolean", "Leaves out the values"},
    {"key", "string", "Watches only this key"},
    {"wait", "string", "How long to wait for a change, such as 30s"},
    {"read", "string", "readindex (linearizable) or stale"},
    {"min_index", "integer", "Waits until the node has applied this log index"},
    {"mode", "string", "sync or async; with async, the node responds before the write is durable"},
    {"forward", "boolean", "Forwards the request to the member that can answer it, instead of redirecting the client"},
    {"raw", "boolean", "The body is the value itself, without JSON"},
    {"ttl", "string", "Deletes the key after this time, such as 60s"},
    {"If-Match", "string", "The request fails if the key has a different version; see ETag"},
    {"If-None-Match", "string",
     "A read gets 304 if the key still has this version. A write accepts only *, and then fails if the key exists"},
    {"Last-Event-ID", "string", "For server-sent events: continues after this log index"},
    {"X-Client-Id", "string", "The client_id of a write, if the body has none"},
    {"X-Seq", "integer", "The sequence number (seq) of a write, if the body has none"},
    {"Idempotency-Key", "string", "A random string that identifies a write; send the same string with each retry"},
};

static const struct parameter *find_parameter(struct bytes name) {
  for (size_t i = 0; i < sizeof parameters / sizeof *parameters; i++)
    if (bytes_equal(name, bytes_of(parameters[i].name))) return &parameters[i];
  CHECK(!"a route has a parameter that the table does not describe");
}

/* Removes the next word from a list, and returns the word. At the end of the list, returns an empty word. */
static struct bytes next_word(const char **list) {
  *list += strspn(*list, " ");
  struct bytes word = bytes_make(*list, strcspn(*list, " "));
  *list += word.len;
  return word;
}

static void write_parameters(const struct route *route, struct buffer *out) {
  char names[NAMES_CHARS]; /* every write has the parameter `forward`, so the table of routes does not list it */
  CHECK(snprintf(names, sizeof names, "%s%s", route->parameters, route->effect == HTTP_EFFECT_WRITE ? " forward" : "") <
        NAMES_CHARS);
  const char *before = "", *list = names;
  buffer_append_text(out, ",\"parameters\":[");
  if (route->has_parameter) { /* the rest of the path is, for example, "{lease}/renew" */
    const char *name = route->path + route->path_bytes + 1;
    buffer_append_format(out, "{\"name\":\"%.*s\",\"in\":\"path\",\"required\":true,\"schema\":{\"type\":\"string\"}}",
                         (int)strcspn(name, "}"), name);
    before = ",";
  }
  for (struct bytes word; (word = next_word(&list)).len > 0; before = ",") {
    const struct parameter *parameter = find_parameter(word);
    bool is_header = word.data[0] < 'a';
    buffer_append_format(out, "%s{\"name\":\"%s\",\"in\":\"%s\",\"description\":\"%s\",\"schema\":{\"type\":\"%s\"}}",
                         before, parameter->name, is_header ? "header" : "query", parameter->help, parameter->schema);
  }
  buffer_append_byte(out, ']');
}

/* ---- responses ---- */

static const char *type_of(struct bytes *field) {
  static const struct {
    const char *mark;
    const char *type;
  } types[] = {{"#", "integer"}, {"?", "boolean"}, {"[]", "array"}, {"{}", "object"}};
  for (size_t i = 0; i < sizeof types / sizeof *types; i++) {
    size_t len = strlen(types[i].mark);
    if (field->len <= len || memcmp(field->data + field->len - len, types[i].mark, len) != 0) continue;
    field->len -= len;
    return types[i].type;
  }
  return "string";
}

static void write_response(const struct route *route, struct buffer *out) {
  const char *list = route->answer;
  if (strchr(list, '/') != NULL) {
    buffer_append_format(out, "\"200\":{\"description\":\"Done\",\"content\":{\"%s\":{}}}", list);
    return;
  }
  buffer_append_text(out, "\"200\":{\"description\":\"Done\",\"content\":{\"" API_JSON
                          "\":{\"schema\":{\"type\":\"object\",\"properties\":{\"ok\":{\"type\":\"boolean\"}");
  for (struct bytes word; (word = next_word(&list)).len > 0;) {
    const char *type = type_of(&word);
    buffer_append_format(out, ",\"%.*s\":{\"type\":\"%s\"}", (int)word.len, (const char *)word.data, type);
  }
  buffer_append_text(out, "}}}}}");
}

static void write_responses(const struct route *route, struct buffer *out) {
  buffer_append_text(out, ",\"responses\":{");
  write_response(route, out);
  if (strstr(route->parameters, "mode") != NULL)
    buffer_append_text(out,
                       ",\"202\":{\"description\":\"Accepted with mode=async; GET /ops/{op_id} returns the result\"}");
  if (route->effect == HTTP_EFFECT_WRITE)
    buffer_append_text(out, ",\"307\":{\"description\":\"Another member leads; see Location\"}");
  buffer_append_text(out, ",\"default\":{\"$ref\":\"#/components/responses/Error\"}}");
}

/* ---- routes ---- */

static void write_route(const struct route *route, struct buffer *out) {
  char method[16];
  snprintf(method, sizeof method, "%s", route->method_name);
  for (char *at = method; *at != '\0'; at++)
    *at = (char)(*at | 0x20); /* in lower case */
  buffer_append_format(out, "\"%s\":{\"summary\":\"%s\"", method, route->summary);
  write_parameters(route, out);
  if ((route->required | route->optional) != 0) {
    buffer_append_format(out, ",\"requestBody\":{\"required\":%s,\"content\":{\"" API_JSON "\":{\"schema\":",
                         route->required != 0 ? "true" : "false");
    body_write_schema(route->required, route->optional, out);
    buffer_append_text(out, "}}}");
  }
  write_responses(route, out);
  if (route->access == ACCESS_OPEN) buffer_append_text(out, ",\"security\":[]");
  buffer_append_byte(out, '}');
}

static bool is_first_of_path(const struct route *routes, size_t at) {
  for (size_t i = 0; i < at; i++)
    if (strcmp(routes[i].path, routes[at].path) == 0) return false;
  return true;
}

void openapi_write(const struct route *routes, size_t count, const char *version, struct buffer *out) {
  buffer_append_format(out,
                       "{\"openapi\":\"3.1.0\",\"info\":{\"title\":\"kvserver\",\"version\":\"%s\"},"
                       "\"security\":[{},{\"token\":[]},{\"bearer\":[]}],\"paths\":{",
                       version);
  for (size_t first = 0; first < count; first++) {
    if (!is_first_of_path(routes, first)) continue;
    buffer_append_format(out, "%s\"%s\":{", first > 0 ? "," : "", routes[first].path);
    const char *before = "";
    for (size_t i = first; i < count; i++) {
      if (strcmp(routes[i].path, routes[first].path) != 0) continue;
      buffer_append_text(out, before);
      write_route(&routes[i], out);
      before = ",";
    }
    buffer_append_byte(out, '}');
  }
  buffer_append_text(
      out,
      "},\"components\":{\"securitySchemes\":{\"token\":{\"type\":\"apiKey\",\"in\":\"header\",\"name\":\"X-Token\"},"
      "\"bearer\":{\"type\":\"http\",\"scheme\":\"bearer\"}},"
      "\"responses\":{\"Error\":{\"description\":\"err_code names the error; err_msg explains it\",\"content\":{"
      "\"" API_JSON "\":{\"schema\":{\"type\":\"object\",\"properties\":{\"ok\":{\"type\":\"boolean\"},"
      "\"err_code\":{\"type\":\"string\"},\"err_msg\":{\"type\":\"string\"}},"
      "\"required\":[\"ok\",\"err_code\",\"err_msg\"]}}}}}}}");
}
