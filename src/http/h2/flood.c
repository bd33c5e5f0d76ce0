#include "http/h2/flood.h"

enum {
  ONE = 1000,
  INITIAL_MS = 1000,    /* a new connection has the allowances of this time */
  SAVED_MS_MAX = 60000, /* no connection has more than those of this time */
  THROTTLE_MS = 1000,
  THROTTLED_DIVISOR = 8 /* time earns less while a flood is read slowly, because the flood also spends less */
};

static const struct flood_allowance earnings[] = {
    [FLOOD_FRAME] = {.frames = -ONE},
    [FLOOD_HEAD_KIB] = {.frames = -ONE},
    [FLOOD_RESET] = {.resets = -ONE},
    [FLOOD_LATE_RESET] = {.resets = -ONE - ONE}, /* takes back what the response has earned */
    [FLOOD_BODY_BYTE] = {.resets = ONE / 125, .frames = ONE / 40},
    [FLOOD_MESSAGE] = {.frames = ONE + ONE}, /* its prefix can have a frame of its own */
    [FLOOD_SENT_FRAME] = {.frames = (int64_t)4 * ONE},
    [FLOOD_RESPONSE] = {.resets = ONE},
    [FLOOD_MILLISECOND] = {.resets = 2048, .frames = 8192},
};

static int64_t add_up_to(int64_t left, int64_t earned, int64_t max) {
  return left + earned < max ? left + earned : max;
}

void flood_count(struct flood *flood, enum flood_event event, size_t count) {
  const struct flood_allowance *each = &earnings[event], *per_ms = &earnings[FLOOD_MILLISECOND];
  flood->left.resets = add_up_to(flood->left.resets, each->resets * (int64_t)count, per_ms->resets * SAVED_MS_MAX);
  flood->left.frames = add_up_to(flood->left.frames, each->frames * (int64_t)count, per_ms->frames * SAVED_MS_MAX);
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
  if (flood->left.resets >= 0 && flood->left.frames >= 0) return false;
  if (flood->left.resets < 0) flood->left.resets = 0;
  if (flood->left.frames < 0) flood->left.frames = 0;
  if (!is_throttled) flood->since_ms = now_ms;
  flood->until_ms = now_ms + THROTTLE_MS;
  return now_ms >= flood->since_ms + THROTTLE_MS;
}
