/* Decides when a large write may enter a link that can be slow, and when it should be refused instead.
 *
 * Nothing can overtake the bytes that a link has accepted, and they are sent even if their writes have timed out. So
 * large writes wait in front of the link, where small writes can pass them, and where they can still be refused.
 *
 * The link has room while its backlog is at most what it has recently delivered. Like the slow start of TCP, this limit
 * nearly doubles with each round trip until the link is the bottleneck. It needs no configuration.
 *
 * While the link is saturated, the meter also measures its rate. That predicts whether a waiting write would be late.
 * Only one thread may use a meter. A zeroed struct is a meter of an idle link. */
#ifndef KV_BASE_LINK_METER_H
#define KV_BASE_LINK_METER_H

#include <stdbool.h>
#include <stdint.h>

#include "base/thresholds.h"

/* A link that was not saturated lately has room for a write while its backlog is at most this size. */
#define LINK_BACKLOG_BYTES threshold(THRESHOLD_LINK_BACKLOG_BYTES)

/* A write of at most this size never waits for a link. It fits a value of 1 KiB, with its key and in base64. */
enum { LINK_SMALL_WRITE_BYTES = 2048 };

struct link_meter {
  uint64_t updated_ms;
  uint64_t recent_bytes; /* the delivered bytes; they decay exponentially, within about link_sample.horizon_ms */
  uint64_t horizon_ms;
  uint64_t pause_us; /* the longest time between two deliveries of the saturated link; it decays in the same way */
  uint64_t measured_since_ms; /* when the measurement began */
  uint64_t saturated_ms;      /* when the link was last saturated */
  uint64_t delivered_ms; /* when the saturated link last delivered bytes; 0: it has not, since it became saturated */
  uint64_t measured_bytes, measured_ms; /* their ratio is the rate of the saturated link */
};

struct link_sample {
  uint64_t now_ms;
  uint64_t delivered_bytes; /* since the previous sample */
  uint64_t horizon_ms;      /* how long the link should need for its backlog; longer than a round trip */
  bool is_saturated;        /* the link has had more to carry than it could */
  bool is_blocked;          /* something else has kept the link idle, so this time says nothing about its speed */
};

/* A write that has waited, and whose turn it is. */
struct link_write {
  uint64_t ahead_bytes;  /* what the link must deliver until this write is complete, including the write */
  uint64_t behind_bytes; /* the other waiting writes */
  uint64_t waited_ms;
  uint64_t timeout_ms; /* from its arrival to its deadline */
};

void link_meter_update(struct link_meter *meter, struct link_sample sample);
bool link_meter_has_room(const struct link_meter *meter, uint64_t backlog_bytes);
/* Returns whether the rate is known well enough for writes with this timeout. */
bool link_meter_knows_rate(const struct link_meter *meter, uint64_t timeout_ms);
/* Returns how long the link needs for these bytes; 0 if it has no measured rate. */
uint64_t link_meter_duration_ms(const struct link_meter *meter, uint64_t bytes);
/* Returns whether a write should be refused, because it would only keep the link from writes that can succeed. */
bool link_meter_refuses(const struct link_meter *meter, struct link_write write);

#endif
