/* Answers the pings of a client (RFC 9113, section 6.7).
 *
 * Go's gRPC client measures the bandwidth-delay product with a ping behind each response, unless its last such probe is
 * still unanswered. For small calls, this doubles the packets and system calls of both sides, and only shows that the
 * window is large enough. So the answer to a probe waits until enough data has followed for the window to matter, or for
 * a short time. All other pings, such as keepalives, are answered at once. Only the loop thread may use this module. */
#ifndef KV_HTTP_H2_PINGS_H
#define KV_HTTP_H2_PINGS_H

#include <nghttp2/nghttp2.h>
#include <stdbool.h>

struct pings {
  nghttp2_session *session;
  uint64_t probe_due_ms; /* when the waiting probe gets its answer; UINT64_MAX: none waits */
  size_t sent_bytes;     /* of DATA frames, since the last answer to a probe */
};

/* Keeps `session`, which must not answer pings by itself. */
void pings_init(struct pings *pings, nghttp2_session *session);
/* Returns false if the client has left too many answers unread. */
bool pings_receive(struct pings *pings, const nghttp2_ping *ping, uint64_t now_ms);
void pings_count_data(struct pings *pings, size_t bytes);
/* Answers the waiting probe if it is due. Returns whether it was. */
bool pings_tick(struct pings *pings, uint64_t now_ms);

#endif
