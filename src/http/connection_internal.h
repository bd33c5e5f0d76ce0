/* The state of a connection. connection.c reads the requests, and responses.c writes the responses. No other file may
 * include this header. */
#ifndef KV_HTTP_CONNECTION_INTERNAL_H
#define KV_HTTP_CONNECTION_INTERNAL_H

#include "base/list.h"
#include "http/connection.h"

struct http_exchange {
  struct list link;                   /* element of connection->exchanges; must be the first member */
  struct http_connection *connection; /* the connection of the request; NULL: the connection is closed */
  enum http_effect effect;
  uint32_t route;
  struct http_account account;
  uint64_t started_us; /* time at which the handler was called, from http_handler.clock_us */
  bool answered;
  bool head_only;
  bool close; /* the connection closes after this response */
  bool http_1_0;
  struct http_event_client event_client;
  struct buffer headers;         /* see http_exchange_headers */
  struct buffer held;            /* the complete response, kept until all earlier responses are complete */
  struct list space_link;        /* element of connection->space_queue */
  void (*answer)(void *context); /* must reply; runs once, when `output` has space or the connection closes */
  void *answer_context;
  struct stream *stream; /* state of a response in pieces, owned; NULL: the response is sent as a whole */
  http_step *step;       /* reads the next part of the request; see http_exchange_yield */
  void *step_context;
  bool is_held;                   /* `step` waits for http_exchange_continue */
  bool lacks_body;                /* the handler was called before the body was read */
  const struct http_notes *notes; /* callbacks and size of `note`; NULL: the request has no note */
  max_align_t note[];
};

/* What the client must send next. The deadline of the connection depends on it. */
enum awaited {
  AWAIT_NOTHING,
  AWAIT_REST,   /* the rest of an incomplete request */
  AWAIT_REQUEST /* the next request, while no request is in flight */
};

struct http_connection {
  uint64_t number; /* see http_exchange_connection; 0: not drawn yet */
  const struct http_handler *handler;
  const struct http_limits *limits;
  const struct http_limits *request_limits;   /* the limits of the current or last request */
  struct http_common_headers *common_headers; /* NULL: responses have only the headers of the handler */
  struct bytes address;
  struct http_connection_usage usage;
  const char *member; /* id of the cluster member at the other end; see http_exchange_member */
  bool encrypted;
  int refusal;      /* HTTP status for refusing requests from non-members; 0: such requests are accepted */
  bool must_refuse; /* `refusal` is set, and the current request does not come from a member */
  struct http_parser *parser;

  struct list exchanges; /* exchanges whose responses are not in `output` yet, oldest first */
  size_t exchanges_count;
  size_t inflight[HTTP_EFFECTS_COUNT]; /* numbers of unanswered reads and writes; at most one of them is above 0 */
  size_t held_bytes;                   /* bytes in http_exchange.held of all exchanges */
  struct list space_queue;             /* exchanges whose response needs space in `output`, oldest first */

  struct http_memory *memory;       /* the shared memory budget, request_limits->memory; NULL: no limit */
  struct http_share memory_share;   /* the bytes that `memory` counts for this connection */
  struct http_claim body_claim;     /* memory for the current body; while the claim waits, nothing is parsed */
  struct http_claim response_claim; /* claim of HTTP_STEP_BYTES for responses; no response is made while it waits */
  bool response_granted;

  struct buffer output;
  size_t output_sent;
  struct buffer backlog; /* input that cannot be parsed yet */

  struct http_exchange *yielded; /* the exchange whose request is read in steps; NULL: none */
  bool has_pending_request;      /* the parser holds a complete request that the handler has not received yet */
  struct http_plan plan;         /* the plan for the request in the parser */
  bool has_head;                 /* the request in the parser is incomplete, but its head is valid */
  bool has_early_plan;           /* `plan` was made before the body of this request was read */
  bool owes_continue;            /* a 100 Continue must be sent after all earlier responses */
  bool closing;                  /* no more requests are parsed; the pending ones are still answered */
  bool failed;                   /* the rest of a partly sent response cannot be produced */
  bool input_ended;              /* the client has sent its FIN */
  bool entered;                  /* a call from the owner is in progress, so `ready` must not be called */

  enum awaited awaited;
  uint64_t awaited_since_ms;
  uint64_t received_ms;
  uint64_t entered_ms; /* the time of the last call from the owner */

  void (*ready)(void *context);
  void *ready_context;
};

static inline size_t unsent_bytes(const struct http_connection *connection) {
  return connection->output.len - connection->output_sent;
}

/* Tells the owner that there is new output or work. Does nothing while a call from the owner is in progress. */
static inline void wake_owner(const struct http_connection *connection) {
  if (!connection->entered && connection->ready != NULL) connection->ready(connection->ready_context);
}

/* ---- responses.c ---- */

void http_responses_init(struct http_connection *connection);
/* Adds the exchange for a new request. The reply frees it. */
struct http_exchange *http_responses_add(struct http_connection *connection, enum http_effect effect);
/* Sends the 100 Continue that the connection owes, if all earlier responses are complete and the body has memory. */
void http_responses_send_continue(struct http_connection *connection);
/* Returns whether http_responses_make has work. */
bool http_responses_can_make(const struct http_connection *connection);
/* Makes about HTTP_STEP_BYTES of the responses that have waited for space, or that are sent in pieces. */
void http_responses_make(struct http_connection *connection);
/* Returns the loop time at which the paused response continues; UINT64_MAX if there is no such time. */
uint64_t http_responses_wake_at_ms(const struct http_connection *connection);
/* Continues the oldest response, if it is paused. */
void http_responses_wake(struct http_connection *connection);
/* Detaches all exchanges from a connection that is being destroyed. The handler must still reply to them. */
void http_responses_abandon(struct http_connection *connection);

#endif
