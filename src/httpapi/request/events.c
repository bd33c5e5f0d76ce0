#include "httpapi/request/events.h"

#include "http/negotiation.h"
#include "httpapi/request/reply.h"
#include "types/json.h"

#include <inttypes.h>

bool events_are_preferred(const struct http_message *request) {
  return http_prefers(request, "Accept", EVENTS_TYPE, API_JSON);
}

void events_note_client(const struct http_message *request, struct http_exchange *exchange) {
  struct http_event_client *client = http_exchange_event_client(exchange);
  struct bytes id;
  client->wants_events = events_are_preferred(request);
  client->has_last_id =
      http_header_find(request, "Last-Event-ID", &id) && json_number_u64(id, UINT64_MAX, &client->last_id);
}

bool events_reply_error(struct http_exchange *exchange, int status, const char *name, struct bytes error) {
  const struct http_event_client *client = http_exchange_event_client(exchange);
  if (!client->wants_events || (status != 503 && status != 504)) return false;
  struct buffer body = {0};
  /* The event repeats the client's id, because the standard lets a stream without any id reset it. */
  events_begin(&body, client->has_last_id ? &client->last_id : NULL, name);
  buffer_append_bytes(&body, error);
  buffer_append_text(&body, "\n\n");
  http_exchange_reply(exchange, 200, EVENTS_CONTENT_TYPE, bytes_of(EVENTS_HEADERS HTTP_RETRY_AFTER),
                      buffer_view(&body));
  buffer_deinit(&body);
  return true;
}

void events_begin(struct buffer *out, const uint64_t *id, const char *name) {
  if (id != NULL) buffer_append_format(out, "id: %" PRIu64 "\n", *id);
  buffer_append_format(out, "event: %s\ndata: ", name);
}

void events_write_text(struct buffer *out, struct bytes text) {
  static const char *const separators[][2] = {
      {"\xC2\x85", "\\u0085"}, {"\xE2\x80\xA8", "\\u2028"}, {"\xE2\x80\xA9", "\\u2029"}};
  size_t written = 0;
  for (size_t at = 0; at < text.len; at++) {
    if (text.data[at] != 0xC2 && text.data[at] != 0xE2) continue;
    for (size_t i = 0; i < sizeof separators / sizeof *separators; i++) {
      struct bytes separator = bytes_of(separators[i][0]);
      if (text.len - at < separator.len || memcmp(text.data + at, separator.data, separator.len) != 0) continue;
      json_write_text(out, bytes_make(text.data + written, at - written));
      buffer_append_text(out, separators[i][1]);
      written = at + separator.len;
    }
  }
  if (written < text.len) json_write_text(out, bytes_make(text.data + written, text.len - written));
}
