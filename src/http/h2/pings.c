#include "http/h2/pings.h"

#include <string.h>

enum {
  PROBE_WAIT_MS = 100,
  PROBE_BYTES = 32768 /* the client enlarges its window of 64 KiB if two thirds of it arrive during a probe */
};

static const uint8_t probe[] = {2, 4, 16, 16, 9, 14, 7, 7};

static bool answer_probe(struct pings *pings) {
  if (pings->probe_due_ms == UINT64_MAX) return false;
  pings->probe_due_ms = UINT64_MAX;
  pings->sent_bytes = 0;
  nghttp2_submit_ping(pings->session, NGHTTP2_FLAG_ACK, probe);
  return true;
}

void pings_init(struct pings *pings, nghttp2_session *session) {
  *pings = (struct pings){.session = session, .probe_due_ms = UINT64_MAX};
}

bool pings_receive(struct pings *pings, const nghttp2_ping *ping, uint64_t now_ms) {
  bool had_probe = answer_probe(pings); /* the answers keep their order */
  if (had_probe || memcmp(ping->opaque_data, probe, sizeof probe) != 0)
    return nghttp2_submit_ping(pings->session, NGHTTP2_FLAG_ACK, ping->opaque_data) == 0;
  pings->probe_due_ms = now_ms + PROBE_WAIT_MS;
  if (pings->sent_bytes >= PROBE_BYTES) answer_probe(pings);
  return true;
}

void pings_count_data(struct pings *pings, size_t bytes) {
  pings->sent_bytes += bytes;
  if (pings->sent_bytes >= PROBE_BYTES) answer_probe(pings);
}

bool pings_tick(struct pings *pings, uint64_t now_ms) {
  return pings->probe_due_ms <= now_ms && answer_probe(pings);
}
