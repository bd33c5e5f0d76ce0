#include "server/uploads.h"

#include "base/check.h"

enum {
  HORIZON_DIVISOR = 4, /* the backlog may need this fraction of the timeout */
  /* Each connection has its own slow start and its own losses, so uploads are often faster side by side. Until the link
   * has shown that it is slow, the backlog may be this many times LINK_BACKLOG_BYTES. */
  UNMEASURED_FACTOR = 64
};

void uploads_init(struct uploads *uploads, uint64_t timeout_ms) {
  *uploads = (struct uploads){.timeout_ms = timeout_ms};
  list_init(&uploads->waiting);
}

/* A very slow link needs seconds for the end of its backlog, and must not forget its rate meanwhile. */
static bool is_saturated(const struct uploads *uploads) {
  if (uploads->backlog_bytes > LINK_BACKLOG_BYTES) return true;
  return link_meter_duration_ms(&uploads->meter, uploads->backlog_bytes) > uploads->timeout_ms / HORIZON_DIVISOR / 2;
}

void uploads_update(struct uploads *uploads, uint64_t now_ms, uint64_t delivered_bytes) {
  link_meter_update(&uploads->meter, (struct link_sample){.now_ms = now_ms,
                                                          .delivered_bytes = delivered_bytes,
                                                          .horizon_ms = uploads->timeout_ms / HORIZON_DIVISOR,
                                                          .is_saturated = is_saturated(uploads)});
}

static bool has_room(const struct uploads *uploads) {
  if (link_meter_has_room(&uploads->meter, uploads->backlog_bytes)) return true;
  return !link_meter_knows_rate(&uploads->meter, uploads->timeout_ms) &&
         uploads->backlog_bytes <= UNMEASURED_FACTOR * LINK_BACKLOG_BYTES;
}

bool uploads_are_congested(const struct uploads *uploads) {
  return !list_empty(&uploads->waiting) || !has_room(uploads);
}

static struct bytes copy_to(uint8_t **at, struct bytes bytes) {
  const struct bytes copy = bytes_make(*at, bytes.len);
  if (bytes.len > 0) memcpy(*at, bytes.data, bytes.len);
  *at += bytes.len;
  return copy;
}

void uploads_add(struct uploads *uploads, const struct forward_request *request, struct forward_receiver *receiver,
                 uint64_t now_ms) {
  struct upload *upload = xmalloc(sizeof *upload + request->target.len + request->headers.len + request->body.len);
  *upload = (struct upload){.receiver = receiver, .since_ms = now_ms, .request = *request};
  uint8_t *at = upload->data;
  upload->request.target = copy_to(&at, request->target);
  upload->request.headers = copy_to(&at, request->headers);
  upload->request.body = copy_to(&at, request->body);
  if (request->to != NULL) upload->request.to = "";
  list_push_back(&uploads->waiting, &upload->item);
  uploads->waiting_bytes += request->body.len;
}

enum upload_turn uploads_next(const struct uploads *uploads, uint64_t now_ms) {
  if (list_empty(&uploads->waiting)) return UPLOAD_WAITS;
  const struct upload *first = (const struct upload *)uploads->waiting.next;
  const uint64_t bytes = first->request.body.len, waited_ms = now_ms - first->since_ms;
  if (!upload_is_large(&first->request)) return UPLOAD_STARTS; /* it has only waited for its own connection */
  if (!has_room(uploads)) return waited_ms >= uploads->timeout_ms ? UPLOAD_IS_LATE : UPLOAD_WAITS;
  /* If the link can carry all large writes within a timeout, each is answered in time, however long it has waited. */
  const uint64_t all_bytes = uploads->started_bytes + uploads->waiting_bytes;
  if (link_meter_duration_ms(&uploads->meter, all_bytes) <= uploads->timeout_ms) return UPLOAD_STARTS;
  /* Later uploads take their share of the link, and the leader must send the write on. So the bytes count twice. */
  const struct link_write write = {.ahead_bytes = 2 * (uploads->backlog_bytes + bytes),
                                   .behind_bytes = uploads->waiting_bytes - bytes,
                                   .waited_ms = waited_ms,
                                   .timeout_ms = uploads->timeout_ms};
  return link_meter_refuses(&uploads->meter, write) ? UPLOAD_IS_LATE : UPLOAD_STARTS;
}

struct upload *uploads_take(struct uploads *uploads) {
  struct upload *upload = (struct upload *)list_pop_front(&uploads->waiting);
  if (upload != NULL) uploads->waiting_bytes -= upload->request.body.len;
  return upload;
}
