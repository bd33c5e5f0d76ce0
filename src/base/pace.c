#include "base/pace.h"

bool pace_pauses(struct pace *pace, uint64_t now_ms, struct pace_progress progress) {
  /* The first call cannot know whether clients write. One pause shows it. */
  if (pace->last_index != progress.last_index)
    pace->active_until_ms = now_ms + (pace->last_index == 0 ? PACE_PAUSE_MS : PACE_ACTIVE_MS);
  pace->last_index = progress.last_index;
  if (pace->doublings < PACE_DOUBLINGS_MAX) pace->doublings++;
  if (now_ms >= pace->active_until_ms || progress.growth_bytes >= progress.growth_bytes_max) return false;
  double used = (double)progress.growth_bytes / (double)progress.growth_bytes_max;
  if (2 * used * (double)progress.total_bytes >= (double)progress.done_bytes) return false;
  pace->resume_ms = now_ms + PACE_PAUSE_MS;
  pace->doublings = 0;
  return true;
}

void stride_begin(struct stride *stride) {
  stride->begin_us = stride_now_us(stride);
}

void stride_end(struct stride *stride) {
  uint64_t took_us = stride_now_us(stride) - stride->begin_us;
  if (stride->doublings == 0 || took_us < stride->latency_us) stride->latency_us = took_us;
  if (took_us < STRIDE_SLOW_US || took_us > 3 * stride->latency_us) {
    if (stride->doublings > 0) stride->doublings--;
  } else if (2 * took_us <= 3 * stride->latency_us && stride->doublings < STRIDE_DOUBLINGS_MAX) {
    stride->doublings++;
  }
}
