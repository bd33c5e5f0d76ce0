#include "http/h2/flood.h"

enum {
  ONE = 1000,
  REWARD = 8 * ONE,     /* for a response; it is taken back if the response was useless */
  INITIAL_MS = 1000,    /* a new connection has the allowances of this time */
  SAVED_MS_MAX = 60000, /* no connection has more than those of this time */
  THROTTLE_MS = 1000,
  THROTTLED_DIVISOR = 8 /* time earns less while a flood is read slowly, because the flood also spends less */
};

static const int32_t earnings[][ALLOWANCES] = {
    [FLOOD_FRAME] = {[ALLOWED_FRAMES] = -ONE},
    [FLOOD_HEAD_KIB] = {[ALLOWED_FRAMES] = -ONE},
    [FLOOD_RESET] = {[ALLOWED_RESETS] = -ONE},
    [FLOOD_LATE_RESET] = {[ALLOWED_RESETS] = -ONE - REWARD},
    [FLOOD_REFUSAL] = {[ALLOWED_REFUSALS] = -ONE - REWARD},
    [FLOOD_BODY_BYTE] = {[ALLOWED_RESETS] = ONE / 125, [ALLOWED_FRAMES] = ONE / 40},
    [FLOOD_MESSAGE] = {[ALLOWED_FRAMES] = 2 * ONE}, /* its prefix can have a frame of its own */
    [FLOOD_SENT_FRAME] = {[ALLOWED_FRAMES] = 4 * ONE},
    [FLOOD_RESPONSE] = {REWARD, REWARD, 2 * REWARD},
    [FLOOD_MILLISECOND] = {2048, 2048, 8192},
};

void flood_count(struct flood *flood, enum flood_event event, size_t count) {
  for (size_t i = 0; i < ALLOWANCES; i++)
    flood->left[i] += earnings[event][i] * (int64_t)count;
}

void flood_init(struct flood *flood, uint64_t now_ms) {
  *flood = (struct flood){.judged_ms = now_ms};
  flood_count(flood, FLOOD_MILLISECOND, INITIAL_MS);
}

bool flood_judge(struct flood *flood, uint64_t now_ms) {
  bool is_throttled = now_ms < flood->until_ms;
  uint64_t divisor = is_throttled ? THROTTLED_DIVISOR : 1, earned_ms = now_ms / divisor - flood->judged_ms / divisor;
  flood_count(flood, FLOOD_MILLISECOND, earned_ms < SAVED_MS_MAX ? earned_ms : SAVED_MS_MAX);
  flood->judged_ms = now_ms;
  bool is_spent = false;
  for (size_t i = 0; i < ALLOWANCES; i++) {
    int64_t max = (int64_t)earnings[FLOOD_MILLISECOND][i] * SAVED_MS_MAX;
    is_spent = is_spent || flood->left[i] < 0;
    if (flood->left[i] < 0) flood->left[i] = 0;
    if (flood->left[i] > max) flood->left[i] = max;
  }
  if (!is_spent) return false;
  if (!is_throttled) flood->since_ms = now_ms;
  flood->until_ms = now_ms + THROTTLE_MS;
  return now_ms >= flood->since_ms + THROTTLE_MS;
}
