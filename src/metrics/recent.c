#include "metrics/recent.h"

#include <stddef.h>

void recent_add(struct recent_durations *recent, uint64_t now_ms, uint64_t us) {
  const uint64_t number = now_ms / RECENT_PERIOD_MS;
  struct recent_period *period = &recent->periods[number % RECENT_PERIODS];
  if (period->number != number) *period = (struct recent_period){.number = number};
  histogram_add(&period->durations, us);
}

uint64_t recent_quantile_us(const struct recent_durations *recent, uint64_t now_ms, uint32_t permille) {
  struct histogram all = {0};
  for (size_t i = 0; i < RECENT_PERIODS; i++) {
    const struct histogram *durations = &recent->periods[i].durations;
    if (recent->periods[i].number + RECENT_PERIODS <= now_ms / RECENT_PERIOD_MS) continue;
    for (size_t bucket = 0; bucket <= HISTOGRAM_BOUNDS_COUNT; bucket++)
      all.buckets[bucket] += durations->buckets[bucket];
    all.count += durations->count;
    if (durations->max_us > all.max_us) all.max_us = durations->max_us;
  }
  return histogram_quantile_us(&all, permille);
}
