#include "httpapi/access/site.h"

#include "httpapi/request/host.h"

enum { NAME_SHOWN_BYTES_MAX = 256 }; /* maximum number of bytes of a header value in error messages */

struct authority {
  struct bytes host; /* without a final dot */
  struct bytes port;
};

static struct authority authority_of(struct bytes text) {
  struct authority out = {.host = text};
  const uint8_t *colon = text.len == 0 ? NULL : memrchr(text.data, ':', text.len);
  if (colon != NULL && memchr(colon, ']', (size_t)(text.data + text.len - colon)) == NULL) {
    out.host.len = (size_t)(colon - text.data);
    out.port = bytes_make(colon + 1, text.len - out.host.len - 1);
  }
  if (out.host.len > 1 && out.host.data[out.host.len - 1] == '.') out.host.len--;
  return out;
}

static bool is_in_host_names(const struct config *config, struct bytes host) {
  const char *name = config->host_names;
  while (*name != '\0') {
    size_t len = strcspn(name, ",");
    if (http_bytes_equal(host, authority_of(bytes_make(name, len)).host)) return true;
    name += len + (name[len] == ',');
  }
  return false;
}

static bool is_own_name(const struct config *config, const struct httpapi_options *server, struct bytes host) {
  if (http_bytes_equal(host, authority_of(bytes_of(config->listen_host)).host)) return true;
  if (http_bytes_equal(host, authority_of(bytes_of(config->self.host)).host)) return true;
  for (uint8_t i = 0; i < config->peers_count; i++)
    if (http_bytes_equal(host, authority_of(bytes_of(config->peers[i].host)).host)) return true;
  if (is_in_host_names(config, host)) return true;
  return server != NULL && server->certificate_lists != NULL && server->certificate_lists(server->context, host);
}

/* Returns whether `host` is an IP address, or a name without a dot, such as localhost. IPv6 addresses are in
 * brackets. The last part of an IPv4 address starts with a digit; no top-level domain does. */
static bool is_address_or_local(struct bytes host) {
  const uint8_t *dot = host.len == 0 ? NULL : memrchr(host.data, '.', host.len);
  if (dot == NULL || host.data[0] == '[') return true;
  return dot + 1 < host.data + host.len && dot[1] >= '0' && dot[1] <= '9';
}

static struct bytes default_port(struct bytes scheme) {
  return bytes_of(http_text_equal(scheme, "https") ? "443" : "80");
}

/* Returns whether `origin`, such as "https://kv.example.com:8443", names this node. One of these must be true:
 *   - The origin has the same host and port as the Host header (`own`).
 *   - The host of the origin is listed in --host-names.
 * Browsers send "null" for pages that hide their origin; this value never matches. */
static bool is_own_origin(const struct config *config, struct bytes origin, struct authority own) {
  const uint8_t *colon = memchr(origin.data, ':', origin.len);
  size_t scheme_bytes = colon == NULL ? 0 : (size_t)(colon - origin.data);
  if (colon == NULL || origin.len < scheme_bytes + 3 || memcmp(colon, "://", 3) != 0) return false;
  struct bytes scheme = bytes_make(origin.data, scheme_bytes);
  struct authority site = authority_of(bytes_make(colon + 3, origin.len - scheme_bytes - 3));
  if (is_in_host_names(config, site.host)) return true;
  if (site.port.len == 0) site.port = default_port(scheme);
  if (own.port.len == 0) own.port = default_port(scheme);
  return own.host.len > 0 && http_bytes_equal(site.host, own.host) && bytes_equal(site.port, own.port);
}

/* Returns whether the request opens the web page of this node. Other sites are allowed to link to this page. */
static bool is_link_to_page(const struct http_message *request) {
  static const char page[] = "/ui/";
  struct bytes path = request->path, mode;
  bool is_page = path.len >= sizeof page - 1 && memcmp(path.data, page, sizeof page - 1) == 0;
  bool redirects = bytes_equal(path, bytes_of("/")) || bytes_equal(path, bytes_of("/ui"));
  return (request->method == HTTP_METHOD_GET || request->method == HTTP_METHOD_HEAD) && (is_page || redirects) &&
         http_header_find(request, "Sec-Fetch-Mode", &mode) && http_text_equal(mode, "navigate");
}

static int shown(struct bytes text) {
  return text.len < NAME_SHOWN_BYTES_MAX ? (int)text.len : NAME_SHOWN_BYTES_MAX;
}

enum status site_check(const struct config *config, const struct httpapi_options *server,
                       const struct http_message *request, struct error *err) {
  struct authority own = authority_of(request->host);
  if (!is_address_or_local(own.host) && !is_own_name(config, server, own.host))
    return error_set(err, STATUS_INVALID,
                     "Host: %.*s is not a known name of this node; if clients use this name, add it to --host-names",
                     shown(own.host), (const char *)own.host.data);
  for (size_t i = 0; i < request->headers_count; i++) {
    struct bytes name = request->headers[i].name;
    struct bytes value = request->headers[i].value;
    if (http_text_equal(name, "Origin") && !is_own_origin(config, value, own))
      return error_set(
          err, STATUS_INVALID,
          "Origin: web pages from %.*s must not use this node; if that host is a name of this node, add the host "
          "(without scheme and port) to --host-names",
          shown(value), (const char *)value.data);
    if (http_text_equal(name, "Sec-Fetch-Site") && http_text_equal(value, "cross-site") && !is_link_to_page(request))
      return error_set(err, STATUS_INVALID, "Sec-Fetch-Site: a web page of another site must not use this node");
  }
  return STATUS_OK;
}
