#include "base/link_meter.h"

#include "base/time_units.h"

enum {
  MEASURED_MS_MAX = 4000, /* at this duration, the measurement is halved, so that older deliveries count less */
  MEASURED_DIVISOR = 4,   /* a rate is known after this fraction of a timeout; TCP is slower at first */
  SATURATED_DIVISOR = 8,  /* of LINK_BACKLOG_BYTES, for which a very slow link would need seconds */
  MARGIN_DIVISOR = 8,     /* a prediction can be too short by this fraction */
  RESERVE_DIVISOR = 32 /* this fraction of a timeout is left for the disks, and for acknowledgements that come late */
};

/* The first delivery only starts the clock, because nobody knows when the link began to carry those bytes. */
static void measure_rate(struct link_meter *meter, struct link_sample sample) {
  if (!sample.is_saturated) {
    meter->delivered_ms = 0;
    if (sample.now_ms - meter->saturated_ms >= sample.horizon_ms) meter->measured_bytes = meter->measured_ms = 0;
    return;
  }
  meter->saturated_ms = sample.now_ms;
  if (meter->measured_bytes == 0) meter->measured_since_ms = sample.now_ms;
  if (sample.delivered_bytes == 0) return;
  if (meter->measured_ms >= MEASURED_MS_MAX) {
    meter->measured_bytes /= 2;
    meter->measured_ms /= 2;
  }
  if (meter->delivered_ms != 0) {
    const uint64_t pause_ms = sample.now_ms - meter->delivered_ms;
    meter->measured_bytes += sample.delivered_bytes;
    meter->measured_ms += pause_ms;
    if (pause_ms * US_PER_MS > meter->pause_us) meter->pause_us = pause_ms * US_PER_MS;
  }
  meter->delivered_ms = sample.now_ms;
}

static uint64_t decayed(uint64_t value, uint64_t passed_ms, uint64_t horizon_ms) {
  return passed_ms >= horizon_ms ? 0 : value - value * passed_ms / horizon_ms;
}

void link_meter_update(struct link_meter *meter, struct link_sample sample) {
  const uint64_t passed_ms = sample.is_blocked ? 0 : sample.now_ms - meter->updated_ms;
  meter->recent_bytes = decayed(meter->recent_bytes, passed_ms, sample.horizon_ms) + sample.delivered_bytes;
  meter->pause_us = decayed(meter->pause_us, passed_ms, sample.horizon_ms);
  meter->horizon_ms = sample.horizon_ms;
  meter->updated_ms = sample.now_ms;
  measure_rate(meter, sample);
}

bool link_meter_has_room(const struct link_meter *meter, uint64_t backlog_bytes) {
  const uint64_t least_bytes = LINK_BACKLOG_BYTES / (meter->measured_bytes > 0 ? SATURATED_DIVISOR : 1);
  return backlog_bytes <= least_bytes || backlog_bytes <= meter->recent_bytes;
}

bool link_meter_knows_rate(const struct link_meter *meter, uint64_t timeout_ms) {
  return meter->measured_bytes > 0 &&
         (meter->measured_ms >= timeout_ms / MEASURED_DIVISOR || meter->measured_ms >= MEASURED_MS_MAX / 2);
}

/* While TCP speeds up, the average rate is far too low. The recent bytes give a lower bound for the present rate: they
 * have arrived within about a horizon and a pause. */
uint64_t link_meter_duration_ms(const struct link_meter *meter, uint64_t bytes) {
  if (meter->measured_bytes == 0) return 0;
  const uint64_t average_ms = bytes * meter->measured_ms / meter->measured_bytes;
  if (meter->recent_bytes == 0) return average_ms;
  const uint64_t recent_ms = bytes * (meter->horizon_ms + meter->pause_us / US_PER_MS) / meter->recent_bytes;
  return recent_ms < average_ms ? recent_ms : average_ms;
}

/* If the waiting writes need far more than a timeout, many must be refused. Serving each at its last moment would make
 * all of them slow, and some late. So a write then gets only half of its timeout. But a burst is not judged by
 * its first rate: TCP can need seconds to reach the speed of a link. */
bool link_meter_refuses(const struct link_meter *meter, struct link_write write) {
  if (!link_meter_knows_rate(meter, write.timeout_ms)) return false;
  const uint64_t own_ms = link_meter_duration_ms(meter, write.ahead_bytes);
  const uint64_t all_ms = link_meter_duration_ms(meter, write.ahead_bytes + write.behind_bytes);
  const bool has_lasted = meter->updated_ms - meter->measured_since_ms >= write.timeout_ms;
  const uint64_t allowed_ms = has_lasted && all_ms > write.timeout_ms * 3 / 2 ? write.timeout_ms / 2 : write.timeout_ms;
  return write.waited_ms + own_ms + own_ms / MARGIN_DIVISOR + write.timeout_ms / RESERVE_DIVISOR > allowed_ms;
}
