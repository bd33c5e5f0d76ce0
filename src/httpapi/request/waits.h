/* Names what a request waits for, so that an operator can tell why it is slow. The log (`slow_request`), the metrics and
 * the table in src/manual/reference/metrics.md use these names. Only the loop thread may use this module.
 *
 * Code that makes a request wait calls wait_begin first; spec/lint/waits.lua checks this. Waits with the same remedy
 * share a name. A response that waits for a change, such as a watch, is no such wait. */
#ifndef KV_HTTPAPI_REQUEST_WAITS_H
#define KV_HTTPAPI_REQUEST_WAITS_H

#include <stdint.h>

struct http_exchange;
struct httpapi;
struct retry;

enum wait_name {
  WAIT_NONE,
  WAIT_START,         /* the end of the node's start */
  WAIT_ELECTION,      /* the next attempt to reach a leader */
  WAIT_FORWARDING,    /* the response of another member, also on a link that pauses */
  WAIT_READ_INDEX,    /* the index for a linearizable read or for a confirmation of the state, and its entry */
  WAIT_APPLYING,      /* a known entry: that of a relayed response, or `min_index` */
  WAIT_BACKLOG,       /* a place in the log, for a write that the leader holds back */
  WAIT_COMMIT,        /* the commit and the result of a write, or of a change of members */
  WAIT_CLIENT,        /* space in the output of the connection */
  WAIT_TOKEN_REMOVAL, /* the time after which no member accepts a removed token */
};
enum { WAITS = WAIT_TOKEN_REMOVAL + 1 };

/* The waits of one request. The note of each exchange begins with this struct, which is zeroed at first. */
struct waits {
  enum wait_name current;
  uint32_t total_ms[WAITS]; /* of those that have ended; a request can have the same wait many times */
  uint64_t since_ms;
  uint64_t handover_until_ms; /* the end of its wait for a handover; 0: it has met none */
  struct retry *retry;        /* of request/retries.c; NULL: none */
};

const char *wait_text(enum wait_name name);
/* Notes that a request waits. This ends its previous wait. Does nothing if `exchange` is NULL. */
void wait_begin(struct httpapi *api, struct http_exchange *exchange, enum wait_name name);
static inline void wait_end(struct httpapi *api, struct http_exchange *exchange) {
  wait_begin(api, exchange, WAIT_NONE);
}
/* Call this once, at the end of a request. Returns its longest wait, and sets *ms; WAIT_NONE if none took any time. */
enum wait_name waits_finish(struct httpapi *api, const struct waits *waits, uint64_t *ms);

#endif
