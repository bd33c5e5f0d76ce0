#include "http/h2/head.h"

#include "http/blocks.h"
#include "http/grpc.h"
#include "http/parser.h"
#include "types/limits.h"

enum { PSEUDO_FIELDS = 4, LENGTH_DIGITS_MAX = 18, TEXT_INITIAL_BYTES = 256, HEADERS_INITIAL = 12 };

static void fail(struct h2_head *head, int status, const char *text) {
  if (head->fail_status != 0) return;
  head->fail_status = status;
  head->fail_text = text;
}

static inline bool is(struct bytes text, const char *wanted) {
  return bytes_equal(text, bytes_of(wanted));
}

static bool is_name(struct bytes name) {
  for (size_t i = 0; i < name.len; i++) {
    uint8_t byte = name.data[i];
    if ((byte >= 'a' && byte <= 'z') || byte == '-' || (byte >= '0' && byte <= '9')) continue;
    if (byte == '\0' || strchr(HTTP_TOKEN, byte) == NULL) return false;
  }
  return name.len > 0;
}

void h2_head_add(struct h2_head *head, struct bytes name, struct bytes value) {
  struct http_header lengths = {{.len = name.len}, {.len = value.len}};
  if (head->text.len + name.len + value.len > HTTP_HEAD_BYTES_MAX ||
      head->headers.len / sizeof lengths == HTTP_HEADERS_MAX + PSEUDO_FIELDS) {
    fail(head, 431, "the head exceeds 32768 bytes, or 100 header fields");
    return;
  }
  if (head->headers.data == NULL) {
    http_block_reserve(&head->text, TEXT_INITIAL_BYTES);
    http_block_reserve(&head->headers, HEADERS_INITIAL * sizeof lengths);
  }
  buffer_append_bytes(&head->text, name);
  buffer_append_bytes(&head->text, value);
  buffer_append(&head->headers, &lengths, sizeof lengths);
}

static void read_length(struct h2_head *head, struct bytes text) {
  bool is_valid = head->length == UINT64_MAX && text.len > 0 && text.len <= LENGTH_DIGITS_MAX;
  head->length = 0;
  for (size_t i = 0; is_valid && i < text.len; i++) {
    is_valid = text.data[i] >= '0' && text.data[i] <= '9';
    head->length = 10 * head->length + (uint8_t)(text.data[i] - '0');
  }
  if (!is_valid) fail(head, 400, "content-length: expected only one such header, with a number");
}

static void read_header(struct h2_head *head, struct http_header *header) {
  struct bytes name = header->name, value = header->value = http_trim(header->value);
  if (!is_name(name))
    fail(head, 400, "header: expected a name in lower case, and pseudo-headers only at the beginning");
  if (is(name, "connection") || is(name, "keep-alive") || is(name, "proxy-connection") ||
      is(name, "transfer-encoding") || is(name, "upgrade") || (is(name, "te") && !http_text_equal(value, "trailers")))
    fail(head, 400, "header: connection-specific headers are not allowed in HTTP/2");
  if (is(name, "content-length")) read_length(head, value);
  if (is(name, "host") && head->message.host.len == 0) head->message.host = value;
  if (is(name, "grpc-timeout") && !grpc_parse_timeout(value, &head->timeout_ms))
    fail(head, 400, "grpc-timeout: expected up to 8 digits and a unit");
  if (is(name, "expect") && !(head->expects_continue = http_text_equal(value, "100-continue")))
    fail(head, 417, "Expect: only 100-continue is supported");
}

static void read_target(struct h2_head *head, struct bytes target) {
  struct http_message *message = &head->message;
  if (target.len == 0 || (target.data[0] != '/' && !is(target, "*")) || memchr(target.data, ' ', target.len) != NULL ||
      memchr(target.data, '\t', target.len) != NULL || memchr(target.data, '#', target.len) != NULL) {
    fail(head, 400, ":path: expected a path without spaces");
    return;
  }
  const uint8_t *mark = memchr(target.data, '?', target.len);
  message->path = bytes_make(target.data, mark != NULL ? (size_t)(mark - target.data) : target.len);
  if (mark != NULL) message->query = bytes_make(mark + 1, target.len - message->path.len - 1);
}

void h2_head_finish(struct h2_head *head) {
  struct http_message *message = &head->message;
  struct http_header *headers = (struct http_header *)(void *)head->headers.data;
  struct bytes text = buffer_view(&head->text), target = {0}, scheme = {0}, found;
  head->length = head->timeout_ms = UINT64_MAX;
  message->keep_alive = true;
  if (http_has_control(text)) fail(head, 400, "header: contains a control character");
  for (size_t i = 0; i < head->headers.len / sizeof *headers; i++) {
    bytes_take(&text, headers[i].name.len, &headers[i].name);
    bytes_take(&text, headers[i].value.len, &headers[i].value);
    struct bytes name = headers[i].name, *pseudo = NULL;
    if (is(name, ":method")) pseudo = &message->method_name;
    if (is(name, ":path")) pseudo = &target;
    if (is(name, ":scheme")) pseudo = &scheme;
    if (is(name, ":authority")) pseudo = &message->host;
    if (pseudo != NULL && pseudo->data == NULL && message->headers_count == 0) {
      *pseudo = headers[i].value;
      continue;
    }
    if (message->headers_count++ == 0) message->headers = &headers[i];
    read_header(head, &headers[i]);
  }
  struct bytes method = message->method_name;
  if (scheme.len == 0 || method.len == 0 || http_prefix_bytes(method, HTTP_TOKEN) != method.len)
    fail(head, 400, "the head: expected :method, :scheme and :path");
  message->method = http_method_parse(method);
  read_target(head, target);
  head->is_grpc = grpc_is_request(message);
  /* The host protects against web pages, whose POST has an Origin. Clients of gRPC name any text as the host. */
  if (head->is_grpc && http_header_find(message, "te", &found) && !http_header_find(message, "origin", &found))
    message->host.len = 0;
  if (http_prefix_bytes(message->host, HTTP_HOST) != message->host.len)
    fail(head, 400, ":authority: expected HOST or HOST:PORT");
}

void h2_head_deinit(struct h2_head *head) {
  http_block_release(&head->text);
  http_block_release(&head->headers);
}
