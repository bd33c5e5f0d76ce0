/* The large writes that wait for a slow link before a follower forwards them (base/link_meter.h). Without this queue,
 * many uploads would share the link until all of them time out. The backlog of the link is the bytes of large writes
 * that the other member's machine has not acknowledged. Only the loop thread may use this module. */
#ifndef KV_SERVER_UPLOADS_H
#define KV_SERVER_UPLOADS_H

#include "base/link_meter.h"
#include "httpapi/httpapi.h"

struct upload {
  struct list item; /* link in uploads.waiting; must be the first member */
  struct forward_receiver *receiver;
  uint64_t since_ms;
  struct forward_request request; /* its views point into `data`; `to` is only NULL or not */
  uint8_t data[];
};

struct uploads {
  uint64_t timeout_ms;    /* of a forwarded write */
  uint64_t backlog_bytes; /* the owner keeps this up to date */
  uint64_t started_bytes; /* the same for the size of the large writes that have started, and have no response */
  struct list waiting;    /* struct upload, oldest first, owned */
  uint64_t waiting_bytes;
  struct link_meter meter;
};

void uploads_init(struct uploads *uploads, uint64_t timeout_ms);
/* Notes that `delivered_bytes` have left the backlog since the last call. */
void uploads_update(struct uploads *uploads, uint64_t now_ms, uint64_t delivered_bytes);
/* Returns whether a new large write must wait. */
bool uploads_are_congested(const struct uploads *uploads);
/* Lets a write wait. Copies `request`, and keeps `receiver`. */
void uploads_add(struct uploads *uploads, const struct forward_request *request, struct forward_receiver *receiver,
                 uint64_t now_ms);

enum upload_turn { UPLOAD_WAITS, UPLOAD_STARTS, UPLOAD_IS_LATE };
/* Returns what the oldest waiting write should do; UPLOAD_WAITS if there is none. */
enum upload_turn uploads_next(const struct uploads *uploads, uint64_t now_ms);
/* Removes the oldest waiting write. Returns owned, for free(); NULL if there is none. */
struct upload *uploads_take(struct uploads *uploads);

static inline bool upload_is_large(const struct forward_request *request) {
  return request->kind == FORWARD_WRITE && request->body.len > LINK_SMALL_WRITE_BYTES;
}

#endif
