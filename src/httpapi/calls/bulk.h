/* Makes a response that reads all data yield to other clients. Only the loop thread may use this module.
 *
 * The loop thread makes the pieces of such a response. At full speed, it would delay each step of a write or a read,
 * and other threads would wait for the processor that the loop occupies. So while clients are active, the response makes
 * only a few pieces per millisecond. */
#ifndef KV_HTTPAPI_CALLS_BULK_H
#define KV_HTTPAPI_CALLS_BULK_H

#include "httpapi/request/api.h"

/* A member of a response. It must not move between bulk_begin and bulk_end. */
struct bulk {
  struct list link; /* link in httpapi.paused_bulks while the response is paused */
  struct http_exchange *exchange;
  uint64_t piece_ms;        /* the time of the last piece */
  uint32_t pieces;          /* the number of pieces that were made at `piece_ms` */
  uint64_t active_until_ms; /* until when clients count as active */
};

void bulk_begin(struct bulk *bulk, struct http_exchange *exchange);
void bulk_end(struct bulk *bulk);
/* Call this before each piece. If the result is true, return HTTP_NEXT_LATER. */
bool bulk_pauses(struct httpapi *api, struct bulk *bulk);
/* Wakes the responses whose pause is over. Call this once per turn. */
void bulk_continue_all(struct httpapi *api);

#endif
