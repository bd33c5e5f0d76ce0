/* Server-sent events (HTML standard, section 9.2), in the form that proxies, browsers and line readers need. Only the
 * loop thread may use this module.
 *
 * An EventSource connects again when its stream ends, but gives up for good at any status other than 200. So a node
 * that is unavailable for a while sends its error as a stream with one event. */
#ifndef KV_HTTPAPI_EVENTS_H
#define KV_HTTPAPI_EVENTS_H

#include "http/connection.h"

#define EVENTS_TYPE "text/event-stream"
/* Without the charset, Python's requests decodes the stream as ISO 8859-1. */
#define EVENTS_CONTENT_TYPE EVENTS_TYPE "; charset=utf-8"
/* Without X-Accel-Buffering, nginx holds the events back until its buffer is full. */
#define EVENTS_HEADERS "Vary: Accept\r\nX-Accel-Buffering: no\r\n"

/* Returns whether the header Accept prefers events to JSON. */
bool events_are_preferred(const struct http_message *request);
/* Records in the exchange whether the client wants events. Call this before a request can be refused with 503. */
void events_note_client(const struct http_message *request, struct http_exchange *exchange);
/* Responds with an event of this name if the client wants events and the status is 503 or 504. Otherwise returns false,
 * and the caller must respond. Borrows `error`, which is the JSON of the error. */
bool events_reply_error(struct http_exchange *exchange, int status, const char *name, struct bytes error);

/* Appends an event up to its data. The caller appends one line of data and "\n\n". `id` can be NULL. */
void events_begin(struct buffer *out, const uint64_t *id, const char *name);
/* Like json_write_text, for whole characters. Also escapes U+0085, U+2028 and U+2029, which Python and other line
 * readers take for the end of a line. */
void events_write_text(struct buffer *out, struct bytes text);

#endif
