/* Sends a request to another member with the rights of a client, and reports the outcome as a value. The request is the
 * client's own (calls/leader.h), or one that a route has made. Only the loop thread may use this module.
 *
 * A member that answers that it cannot lead counts as one that was not reached: the outcome is ERR_NO_LEADER. Any other
 * response has passed dialect.adopt_response. */
#ifndef KV_HTTPAPI_CALLS_FORWARD_H
#define KV_HTTPAPI_CALLS_FORWARD_H

#include "httpapi/request/api.h"

#define FORWARD_NO_LEADER "the leader is not known, or has just changed; nothing was done, try again"

/* A request in flight. The caller sets `done`, and keeps the struct until `done` has run. That happens exactly once,
 * possibly during the call that sends the request, and always before httpapi_destroy. */
struct forward_call {
  struct forward_receiver receiver; /* must be the first member */
  void (*done)(struct forward_call *call, const struct forward_outcome *outcome);
  struct httpapi *api;
  const struct dialect *dialect;
  bool is_read, is_repeatable;
  uint64_t sent_ms;
};

/* Returns until when a response that has just arrived may wait for its forward_outcome.due_index. */
uint64_t forward_wait_until_ms(const struct forward_call *call);
/* Appends the header lines of a member's response that are meant for the client. */
void forward_append_headers(const struct http_message *head, struct buffer *out);

/* ---- the client's own request ---- */

/* Returns whether a request can be sent again although it may have arrived. */
bool forward_is_repeatable(const struct request *request);
/* Sends a request to the member `to` (NULL: the leader). A large response comes with a spool. Returns false, and `done`
 * does not run, if no such other member is known, or if a member has already forwarded the request. */
bool forward_pass(const struct request *request, const char *to, struct forward_call *call);
/* Like forward_pass, for a read that the leader answers in place of this node, whatever its route. */
bool forward_read(const struct request *request, struct forward_call *call);
/* Returns "http" or "https", as the client uses it, even if another member has passed its read on. */
const char *forward_client_scheme(const struct request *request);

/* ---- writes that a route makes ---- */

/* The identity of a client. It can outlive the request and the connection. */
struct forward_client {
  struct httpapi *api;
  const struct dialect *dialect;
  struct forward_origin origin;
  struct buffer headers; /* complete lines */
  size_t headers_count;
};
void forward_client_init(struct forward_client *client, const struct request *request);
void forward_client_deinit(struct forward_client *client);

struct forward_write {
  const char *path; /* of a route of the client's dialect with the method POST */
  const char *content_type;
  struct bytes body;
  bool is_repeatable; /* see struct forward_request */
};
/* Sends a write to the leader. Borrows `client` and `write`. The outcome has the whole body. It is ERR_NO_LEADER if this
 * node leads. */
void forward_write(const struct forward_client *client, const struct forward_write *write, struct forward_call *call);

#endif
