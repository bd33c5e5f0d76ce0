#include "http/grpc.h"

enum { TIMEOUT_DIGITS_MAX = 8 };

bool grpc_is_request(const struct http_message *request) {
  struct bytes type;
  return request->method == HTTP_METHOD_POST && http_header_find(request, "Content-Type", &type) &&
         (http_media_type_is(type, GRPC_TYPE) || http_media_type_is(type, GRPC_TYPE "+proto"));
}

size_t grpc_message_bytes(struct bytes body) {
  if (body.len < GRPC_PREFIX_BYTES) return 0;
  return GRPC_PREFIX_BYTES + (size_t)__builtin_bswap32((uint32_t)le_load(body.data + 1, 4));
}

bool grpc_take_message(struct bytes *body, struct bytes *message) {
  return body->len >= GRPC_PREFIX_BYTES && bytes_take(body, grpc_message_bytes(*body), message);
}

void grpc_store_prefix(uint8_t out[GRPC_PREFIX_BYTES], uint32_t len) {
  le_store(le_store(out, 0, 1), __builtin_bswap32(len), 4);
}

bool grpc_parse_timeout(struct bytes text, uint64_t *ms) {
  static const struct {
    uint8_t letter;
    uint64_t factor, divisor;
  } units[] = {{'H', 3600000, 1}, {'M', 60000, 1}, {'S', 1000, 1}, {'m', 1, 1}, {'u', 1, 1000}, {'n', 1, 1000000}};
  uint64_t number = 0;
  if (text.len < 2 || text.len > TIMEOUT_DIGITS_MAX + 1) return false;
  for (size_t i = 0; i + 1 < text.len; i++) {
    if (text.data[i] < '0' || text.data[i] > '9') return false;
    number = 10 * number + (uint64_t)(text.data[i] - '0');
  }
  for (size_t i = 0; i < sizeof units / sizeof *units; i++) {
    if (units[i].letter != text.data[text.len - 1]) continue;
    *ms = (number * units[i].factor + units[i].divisor - 1) / units[i].divisor;
    return true;
  }
  return false;
}

void grpc_append_line(struct buffer *lines, const char *before, struct bytes text) {
  buffer_append_text(lines, before);
  for (size_t i = 0; i < text.len; i++) {
    uint8_t byte = text.data[i];
    if (byte < ' ' || byte > '~' || byte == '%')
      buffer_append_format(lines, "%%%02X", byte);
    else
      buffer_append_byte(lines, byte);
  }
  buffer_append_text(lines, "\r\n");
}

void grpc_append_status(struct buffer *lines, enum grpc_code code, struct bytes text) {
  buffer_append_format(lines, "grpc-status: %d\r\n", code);
  grpc_append_line(lines, "grpc-message: ", text);
}

enum grpc_code grpc_code_of_status(int status) {
  if (status == 404 || status == 405) return GRPC_UNIMPLEMENTED;
  if (status == 401) return GRPC_UNAUTHENTICATED;
  if (status == 403) return GRPC_PERMISSION_DENIED;
  if (status == 431) return GRPC_RESOURCE_EXHAUSTED;
  if (status == 408 || status == 429 || (status >= 502 && status <= 504)) return GRPC_UNAVAILABLE;
  return status < 500 ? GRPC_INVALID_ARGUMENT : GRPC_INTERNAL;
}
