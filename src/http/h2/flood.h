/* Recognizes a client that floods its connection with resets, refused requests, or frames that lead to nothing.
 *
 * A rate cannot tell a flood from a backlog: after a pause of the node or the link, the cancellations of many seconds
 * arrive at once. If they were read slowly, the calls behind them would be cancelled, too, and so on for ever. So a
 * connection saves up allowances, from the passing time and from useful traffic. It is throttled only when it has
 * spent one of them. Only the loop thread may use this module. */
#ifndef KV_HTTP_H2_FLOOD_H
#define KV_HTTP_H2_FLOOD_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

enum flood_event {
  FLOOD_FRAME,      /* any received frame */
  FLOOD_HEAD_KIB,   /* of a decompressed head */
  FLOOD_RESET,      /* of an open stream, by either side */
  FLOOD_LATE_RESET, /* a cancellation after the end of the response */
  FLOOD_REFUSAL,    /* a response with the status 429 */
  FLOOD_BODY_BYTE,  /* of a request */
  FLOOD_MESSAGE,    /* in a stream of requests */
  FLOOD_SENT_FRAME, /* of a response */
  FLOOD_RESPONSE,   /* its end was sent */
  FLOOD_MILLISECOND
};

enum flood_allowance { ALLOWED_RESETS, ALLOWED_REFUSALS, ALLOWED_FRAMES, ALLOWANCES };

struct flood {
  int64_t left[ALLOWANCES]; /* in thousandths */
  uint64_t judged_ms;
  uint64_t since_ms, until_ms; /* the latest period of throttling */
};

void flood_init(struct flood *flood, uint64_t now_ms);
void flood_count(struct flood *flood, enum flood_event event, size_t count);
/* Begins or prolongs the throttling if an allowance is spent. Call this after each read. Returns true if the flood has
 * gone on through a whole second of throttling. */
bool flood_judge(struct flood *flood, uint64_t now_ms);

#endif
