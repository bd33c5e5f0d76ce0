/* The header X-Ignored, which lists the names in a request that had no effect. */
#include "httpapi/input/input.h"

#include <stdio.h>

#define IGNORED_HEADER "X-Ignored: "
#define IGNORED_CUT    ", ...\r\n"

enum { IGNORED_BYTES_MAX = 1024 }; /* proxies refuse a response with a large head */

void input_show(struct bytes name, char out[INPUT_SHOWN_BYTES]) {
  struct buffer text = {0};
  http_percent_encode(bytes_make(name.data, name.len < NAME_BYTES_MAX ? name.len : NAME_BYTES_MAX), &text);
  buffer_append_byte(&text, '\0');
  snprintf(out, INPUT_SHOWN_BYTES, "%s", name.len > 0 ? (const char *)text.data : "\"\"");
  buffer_deinit(&text);
}

void input_forget_ignored(const struct request *request) {
  buffer_clear(http_exchange_headers(request->exchange));
}

void input_ignore(const struct request *request, struct bytes name) {
  struct buffer *line = http_exchange_headers(request->exchange);
  char shown[INPUT_SHOWN_BYTES];
  if (line->len > IGNORED_BYTES_MAX + INPUT_SHOWN_BYTES) return;
  input_show(name, shown);
  size_t len = strlen(shown);
  for (size_t at = strlen(IGNORED_HEADER); at + len < line->len; at++) {
    const uint8_t *listed = line->data + at;
    if (listed[-1] == ' ' && (listed[len] == ',' || listed[len] == '\r') && memcmp(listed, shown, len) == 0) return;
  }
  if (line->len == 0) {
    buffer_append_format(line, IGNORED_HEADER "%s\r\n", shown);
    return;
  }
  line->len -= strlen("\r\n");
  buffer_append_format(line, ", %s", shown);
  buffer_append_text(line, line->len + strlen("\r\n") > IGNORED_BYTES_MAX + INPUT_SHOWN_BYTES ? IGNORED_CUT : "\r\n");
}
