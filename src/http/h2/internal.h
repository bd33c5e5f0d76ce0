/* The framing of HTTP/2 (RFC 9113). nghttp2 reads and writes the frames. Its callbacks only record what has happened,
 * and put the stream on the list `ready`. The handler runs when the stream is served, outside of nghttp2.
 *
 * Requests: a stream can send H2_WINDOW_BYTES unasked. For a larger body, its window opens when the memory for the whole
 * body was granted (http/quota/memory.h).
 *
 * Responses: a stream keeps its body in `unsent` until the client's window takes it, and makes the next piece when most
 * of that has gone. While all streams together keep too much, no large response or piece is made. So a client that never
 * reads costs bounded memory.
 *
 * session.c has the connection, requests.c and responses.c the two directions of a stream, deadlines.c its time limits. */
#ifndef KV_HTTP_H2_INTERNAL_H
#define KV_HTTP_H2_INTERNAL_H

#include <nghttp2/nghttp2.h>

#include "http/blocks.h"
#include "http/connection_internal.h"
#include "http/grpc.h"
#include "http/h2/flood.h"
#include "http/h2/head.h"
#include "http/h2/pings.h"

enum {
  H2_STREAMS_MAX = 2048, /* per connection; clients wait for a free one */
  H2_WINDOW_BYTES = 16384,
  H2_MESSAGE_BYTES_MAX = 3 << 16,       /* in a stream of requests; has room for two keys of KEY_BYTES_CAP */
  H2_OUTPUT_BYTES = 2 * HTTP_STEP_BYTES /* frames are written to `output` until it has this size */
};

#define H2_NO_MEMORY "the node has no memory for the body, see --connections-bytes; nothing was done, try again"

struct h2_stream {
  struct list link;         /* in h2.streams; must be the first member */
  struct list ready_link;   /* in h2.ready */
  struct list blocked_link; /* in h2.blocked */
  struct list claim_link;   /* in h2.claimants */
  struct http_connection *connection;
  int32_t id;
  bool is_closed;        /* nghttp2 no longer knows the stream */
  struct list exchanges; /* oldest first; several only with HTTP_INPUT_EACH */
  size_t exchanges_count;
  size_t urgent_count;   /* those with `is_urgent` */
  size_t messages_bytes; /* the memory of their messages */
  struct list steps;     /* those that were woken while they had a step */
  size_t counted_bytes;  /* its part of h2.bytes */
  size_t counted_unsent; /* its part of h2.unsent_memory */
  uint64_t begun_ms;
  uint64_t call_until_ms; /* the end of its grpc-timeout; 0: none */

  /* The request. */
  enum {
    REQUEST_IN_HEAD,
    REQUEST_NEW,      /* the head is complete */
    REQUEST_IN_BODY,  /* the handler gets it when it is whole */
    REQUEST_MESSAGES, /* see enum http_input */
    REQUEST_TAKEN     /* further bytes are dropped */
  } request;
  struct h2_head head;
  struct http_plan plan;
  struct buffer body;
  bool has_ended;      /* the client has sent END_STREAM */
  uint64_t bytes_max;  /* of the body */
  size_t wanted_bytes; /* the memory that the body needs; 0: it is small so far */
  size_t granted_bytes;
  uint64_t body_since_ms; /* the time limit of the request, or of its next message, runs from here; UINT64_MAX: none */
  bool has_dropped_body;  /* see h2_drop_body */
  bool was_handled;       /* the handler has seen the sender */
  uint64_t reset_at_ms;   /* for a request that is answered, but has not ended; otherwise 0 */

  /* The response. */
  enum { RESPONSE_NONE, RESPONSE_BEGUN, RESPONSE_COMPLETE /* its rest is in `unsent` */, RESPONSE_ENDED } response;
  struct buffer unsent;
  size_t unsent_at;
  bool exceeds_quota;     /* the status is 429 */
  bool is_deferred;       /* nghttp2 waits for more of the body */
  uint64_t moved_ms;      /* when `unsent` last got its first bytes, or lost some */
  uint64_t paced_ms;      /* like `moved_ms`, but it falls behind if the client reads slowly; see h2_note_reading */
  struct buffer trailers; /* lines; for gRPC, empty stands for success */
};

struct h2 {
  nghttp2_session *session;
  size_t session_bytes; /* its memory, without streams and tables of header fields */
  struct list streams;
  struct list ready;         /* streams that may have work */
  struct list blocked;       /* streams whose response needs space in the connection */
  struct list claimants;     /* streams whose body needs memory; connection->body_claim is for the first one */
  struct h2_stream *in_head; /* the stream whose head is arriving; NULL: none */
  size_t bytes;              /* the memory of all streams, without granted bodies and `unsent` */
  size_t unsent_memory;
  size_t granted_bytes;
  size_t unsent_bytes;         /* of all streams */
  size_t made_bytes;           /* of responses, since the frames were last written */
  uint64_t due_ms;             /* no stream has an earlier deadline */
  uint64_t active_ms;          /* when a stream last ended */
  uint64_t granted_ms;         /* when a body last had granted memory */
  uint64_t moved_ms, paced_ms; /* as in a stream, for all streams together */
  bool needs_writing;          /* nghttp2 may have frames */
  struct flood flood;
  struct pings pings;

  enum { GOAWAY_NONE, GOAWAY_FIRST_QUEUED, GOAWAY_FIRST_SENT, GOAWAY_PINGED, GOAWAY_CONFIRMED, GOAWAY_LAST } goaway;
  bool is_draining;        /* the connection closes, but still takes the requests that are on their way */
  uint64_t last_goaway_ms; /* when it stops waiting for them; UINT64_MAX: it does not wait */
};

static inline size_t h2_unsent(const struct h2_stream *stream) {
  return stream->unsent.len - stream->unsent_at;
}

/* ---- session.c ---- */

void h2_make_ready(struct h2_stream *stream);
/* Returns the response of a stream if it is paused; otherwise NULL. */
struct piecewise *h2_paused(const struct h2_stream *stream);
/* Like h2_make_ready, but also continues a paused response. */
void h2_wake(struct h2_stream *stream);
/* Counts the memory of a stream, and notes its deadline. Call this after it has changed. */
void h2_update(struct h2_stream *stream);

/* ---- deadlines.c ---- */

/* Lowers h2.due_ms to the next deadline of the stream. */
void h2_note_deadlines(struct h2_stream *stream);
void h2_tick_streams(struct http_connection *connection);
/* Postpones the deadlines for reading, because the client's window has taken these bytes. */
void h2_note_reading(struct h2_stream *stream, size_t bytes);

/* ---- requests.c ---- */

/* Passes the request, or its next messages, to the handler if that is possible now. */
void h2_take_input(struct h2_stream *stream);
/* Returns the request of an exchange; valid until the next call for its stream. */
const struct http_message *h2_request_of(const struct http_exchange *exchange);
void h2_refuse(struct h2_stream *stream, int status, const char *text);
void h2_claim_bodies(struct http_connection *connection);
void h2_on_body_granted(struct http_claim *claim);
/* Frees the body, and drops its further bytes. */
void h2_drop_body(struct h2_stream *stream);

/* ---- responses.c ---- */

/* The callback by which nghttp2 has a frame of a body written. */
int h2_write_data(nghttp2_session *session, nghttp2_frame *frame, const uint8_t *head, size_t bytes,
                  nghttp2_data_source *source, void *context);
void h2_reply(struct http_exchange *exchange, int status, const char *content_type, struct bytes extra,
              struct bytes body);
bool h2_wait_for_space(struct http_exchange *exchange);
/* Returns whether the streams of the connection keep too many bytes that the client has not read. */
bool h2_is_congested(const struct http_connection *connection);
bool h2_has_space(const struct http_connection *connection);
/* Runs the steps of the stream's exchanges, and makes the next part of its response. */
void h2_make_response(struct h2_stream *stream);
void h2_send_continue(struct h2_stream *stream);
/* Ends the response to a gRPC request after the messages that it has. */
void h2_end_call(struct h2_stream *stream, enum grpc_code code, const char *text);
/* Resets the stream, unless it is closed, and abandons its exchanges. Must not run in a call of the handler.
 * Never pass CANCEL or REFUSED_STREAM: clients repeat the request after them. */
void h2_reset(struct h2_stream *stream, uint32_t error);

#endif
