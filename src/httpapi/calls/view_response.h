/* Answers a transaction that only reads. The response is made in pieces from one view of the state, so it needs no log
 * entry, and takes a bounded time in each turn. Only the loop thread may use this module.
 *
 * The view is taken when all earlier responses of the connection are complete, and later writes of the connection wait
 * for the response. So the transaction keeps its place among the requests of its connection. A response that loses its
 * view (held_views.h) becomes an error, or is reset if a part of it was sent. */
#ifndef KV_HTTPAPI_VIEW_RESPONSE_H
#define KV_HTTPAPI_VIEW_RESPONSE_H

#include "httpapi/calls/call.h"
#include "httpapi/calls/held_views.h"

enum { VIEW_KEY_WORK_BYTES = 128 }; /* the cost of finding a key, as a number of bytes written */

/* The first member of a route's own struct. The route sets the first four members, and this module sets the rest. */
struct view_response {
  enum http_next (*write)(struct view_response *response, struct buffer *out); /* appends the next piece */
  void (*release)(struct view_response *response); /* optional; frees what the route owns, when the view goes */
  /* Optional, for a response that need not show one moment. Runs when it loses its view; the next piece then gets a new
   * one, and `release` runs only at the end. */
  void (*leave_view)(struct view_response *response);
  const char *content_type; /* NULL: JSON */
  struct httpapi *api;
  struct http_exchange *exchange;
  struct access_pass pass;
  const struct gate_permit *permit;
  struct gate_need need;
  struct buffer input;   /* the former call.kept */
  struct buffer scratch; /* for `write` */
  bool is_written;       /* it answers a write that was applied */
  bool has_begun;        /* it has taken its view */
  bool has_sent;
  struct held_view held;
};

/* Does the checks of a read for a request that has come by the route of a write. Returns a call for call_read, or NULL
 * if the request was refused or is held. */
struct call *view_response_admit(const struct request *request, const struct command *command, call_reader *finish);
/* Starts the response, in the `finish` of such a call. Takes `response`, which must come from the heap. */
void view_response_send(struct call *call, struct view_response *response);
/* The same in the `finish` of a write, for a view that the route has taken. Takes `view`. */
void view_response_send_written(struct call *call, struct view_response *response, struct kvsm_view *view);

#endif
