/* Writes the OpenAPI document (GET /openapi.json) from the table of routes.
 *
 * The table lists the fields of a response as names separated by spaces. A suffix of the name gives the type:
 *   #     integer
 *   ?     boolean
 *   []    array
 *   {}    object
 *   none  string
 * A response need not contain every listed field. The field `ok` is not listed. */
#include "httpapi/routes/routes.h"

#include <stdio.h>

/* ---- parameters ---- */

/* Removes the next word from a list, and returns the word. At the end of the list, returns an empty word. */
static struct bytes next_word(const char **list) {
  *list += strspn(*list, " ");
  struct bytes word = bytes_make(*list, strcspn(*list, " "));
  *list += word.len;
  return word;
}

static void write_parameters(const struct route *route, struct buffer *out) {
  const char *before = "";
  buffer_append_text(out, ",\"parameters\":[");
  if (route->has_parameter) { /* the rest of the path is, for example, "{lease}/renew" */
    const char *name = route->path + route->path_bytes + 1;
    buffer_append_format(out, "{\"name\":\"%.*s\",\"in\":\"path\",\"required\":true,\"schema\":{\"type\":\"string\"}}",
                         (int)strcspn(name, "}"), name);
    before = ",";
  }
  for (int i = 0; i < PARAMS; i++) {
    const struct param_row *parameter = &param_rows[i];
    if ((route->params & 1u << i) == 0 || parameter->name == NULL) continue;
    bool is_header = parameter->name[0] < 'a';
    buffer_append_format(out, "%s{\"name\":\"%s\",\"in\":\"%s\",\"description\":\"%s\",\"schema\":{\"type\":\"%s\"}}",
                         before, parameter->name, is_header ? "header" : "query", parameter->help, parameter->type);
    before = ",";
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
  const char *list = route->answer != NULL ? route->answer : "";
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
  if ((route->params & PARAM(MODE)) != 0)
    buffer_append_text(out,
                       ",\"202\":{\"description\":\"Accepted with mode=async; GET /ops/{op_id} returns the result\"}");
  if (route_writes(route)) buffer_append_text(out, ",\"307\":{\"description\":\"Another member leads; see Location\"}");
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

static void write_document(const struct route *routes, size_t count, const char *version, struct buffer *out) {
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

void route_openapi(struct request *request) {
  struct httpapi *api = request->api;
  buffer_clear(&api->reply);
  write_document(api_routes, api_routes_count, api->config->version, &api->reply);
  api_write_json(api, request->exchange, 200, 0, "", buffer_view(&api->reply));
}
