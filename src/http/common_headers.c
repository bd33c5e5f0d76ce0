#include "http/common_headers.h"

#include "base/date.h"
#include "base/machine.h"
#include "base/time_units.h"

void http_common_headers_deinit(struct http_common_headers *headers) {
  buffer_deinit(&headers->lines);
}

struct bytes http_common_headers_with(struct http_common_headers *headers, struct bytes own) {
  struct buffer *lines = &headers->lines;
  uint64_t seconds = machine_wall_ms() / MS_PER_SECOND;
  if (headers->standard_bytes == 0 || seconds != headers->date_seconds) {
    buffer_clear(lines);
    buffer_append_text(lines, "Date: ");
    date_append_http(lines, seconds);
    buffer_append_text(lines, "\r\nCache-Control: no-store\r\n");
    headers->standard_bytes = lines->len;
    headers->date_seconds = seconds;
  }
  lines->len = headers->standard_bytes;
  buffer_append_bytes(lines, own);
  return buffer_view(lines);
}
