/* The state of a connection in HTTP/1.1. requests.c reads the requests, and responses.c writes the responses. */
#ifndef KV_HTTP_H1_INTERNAL_H
#define KV_HTTP_H1_INTERNAL_H

#include "http/connection_internal.h"

/* What the client must send next. The deadline of the connection depends on it. */
enum awaited {
  AWAIT_NOTHING,
  AWAIT_REST,   /* the rest of an incomplete request */
  AWAIT_REQUEST /* the next request, while no request is in flight */
};

struct h1 {
  bool must_refuse; /* `refusal` is set, and the current request is neither a probe nor from a member */
  struct http_parser *parser;
  struct list exchanges; /* exchanges whose responses are not in `output` yet, oldest first */
  size_t exchanges_count;
  size_t urgent_count;           /* those with `is_urgent` */
  size_t held_bytes;             /* bytes in http_exchange.held of all exchanges */
  struct list space_queue;       /* exchanges whose response needs space in `output`, oldest first */
  struct buffer backlog;         /* input that cannot be parsed yet */
  struct http_exchange *yielded; /* the exchange whose request is read in steps; NULL: none */
  bool has_pending_request;      /* the parser holds a complete request that the handler has not received yet */
  bool has_handled_request;      /* the parser still holds the complete request of the last exchange */
  struct http_plan plan;         /* the plan for the request in the parser */
  bool has_head;                 /* the request in the parser is incomplete, but its head is valid */
  bool has_early_plan;           /* `plan` was made before the body of this request was read */
  bool owes_continue;            /* a 100 Continue must be sent after all earlier responses */
  bool owes_farewell;            /* see http_responses_send_farewell */
  enum awaited awaited;
  uint64_t awaited_since_ms;
};

/* ---- responses.c ---- */

/* Adds the exchange for a new request. The reply frees it. */
struct http_exchange *http_responses_add(struct http_connection *connection, enum http_effect effect);
/* Sends the 100 Continue that the connection owes, if all earlier responses are complete and the body has memory. */
void http_responses_send_continue(struct http_connection *connection);
/* Tells a forwarding member that the connection closes, if no response has said so and all are complete. Otherwise the
 * member could not know that a write which crosses the FIN was not handled. */
void http_responses_send_farewell(struct http_connection *connection);
/* Returns whether http_responses_make has work. */
bool http_responses_can_make(const struct http_connection *connection);
/* Makes about HTTP_STEP_BYTES of the responses that have waited for space, or that are sent in pieces. */
void http_responses_make(struct http_connection *connection);
/* Returns the loop time at which the paused response continues; UINT64_MAX if there is no such time. */
uint64_t http_responses_wake_at_ms(const struct http_connection *connection);
/* Continues the oldest response, if it is paused. */
void http_responses_wake(struct http_connection *connection);
/* See struct http_framing. */
void http_responses_reply(struct http_exchange *exchange, int status, const char *content_type, struct bytes extra,
                          struct bytes body);
bool http_responses_wait_for_space(struct http_exchange *exchange);

#endif
