/* The durations of about the last minute, so that a fault of this moment is not lost among those since the start. One
 * thread at a time may use a record. All zeros are an empty one. Times must not decrease. */
#ifndef KV_METRICS_RECENT_H
#define KV_METRICS_RECENT_H

#include "metrics/histogram.h"

enum { RECENT_PERIODS = 4, RECENT_PERIOD_MS = 15000 };

struct recent_durations {
  struct recent_period {
    uint64_t number; /* its time, divided by RECENT_PERIOD_MS */
    struct histogram durations;
  } periods[RECENT_PERIODS];
};

void recent_add(struct recent_durations *recent, uint64_t now_ms, uint64_t us);
/* Like histogram_quantile_us, for the current period and the ones before it. */
uint64_t recent_quantile_us(const struct recent_durations *recent, uint64_t now_ms, uint32_t permille);

#endif
