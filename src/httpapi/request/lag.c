#include "httpapi/request/lag.h"

#include "base/log.h"

static uint64_t max_u64(uint64_t a, uint64_t b) {
  return a > b ? a : b;
}

/* Returns the last entry that a read can see. */
static uint64_t readable_index(const struct lag *lag) {
  return gate_enter(lag->dkv, (struct gate_need){0}, NULL) == GATE_OPEN ? gate_last_applied(lag->dkv) : 0;
}

/* Call this before committed_index changes, so that the time for which the process was paused does not count. */
static void take_samples(struct lag *lag, uint64_t now_ms) {
  const uint64_t due = now_ms / (LAG_LEFT_BEHIND_MS / LAG_SAMPLES);
  if (due > lag->samples_count + LAG_SAMPLES) lag->samples_count = due - LAG_SAMPLES - 1;
  for (; lag->samples_count < due; lag->samples_count++) {
    uint64_t *oldest = &lag->samples[lag->samples_count % LAG_SAMPLES];
    lag->old_index = *oldest;
    *oldest = lag->committed_index;
  }
}

/* A slow disk catches up many times per second, and an election takes the leader away for a moment. An operator should
 * see one stretch in spite of both. */
static void review_stretch(struct lag *lag, const struct raft_freshness *freshness, uint64_t now_ms) {
  const bool continues = lag->is_in_stretch && freshness->contact != STATUS_REMOVED && !dkv_is_leader(lag->dkv);
  if (!lag->is_in_stretch) lag->stretch_since_ms = now_ms;
  lag->is_in_stretch = (lag->reaches_leader || continues) && lag_is_suspected(lag);
  const uint64_t ms = now_ms - lag->stretch_since_ms;
  const bool is_long = lag->is_in_stretch && ms >= LAG_LOGGED_MS;
  if (is_long && !lag->is_stretch_logged)
    LOG_WARN("http", "behind", LOG_U64("ms", ms), LOG_U64("applied", gate_last_applied(lag->dkv)),
             LOG_U64("committed", lag->committed_index),
             LOG_STR("action", "check the disk of this node, and the link from its leader"));
  if (!is_long && lag->is_stretch_logged) LOG_INFO("http", "no_longer_behind", LOG_U64("ms", ms));
  lag->is_stretch_logged = is_long;
}

uint64_t lag_update(struct lag *lag, const struct raft_freshness *freshness) {
  uint64_t now_ms = dkv_now_ms(lag->dkv), readable = readable_index(lag);
  take_samples(lag, now_ms);
  lag->is_left_behind = freshness->reaches_leader && freshness->taken_index < lag->old_index;
  lag->committed_index = freshness->committed_index;
  lag->reaches_leader = freshness->reaches_leader;
  if (lag->reaches_leader) lag->reached_ms = now_ms;
  lag->patience_ms = LAG_PATIENCE_MS + 2 * freshness->round_trip_ms;
  if (readable >= lag->timed_index) {
    lag->timed_index = lag->committed_index;
    lag->timed_since_ms = now_ms;
  }
  uint64_t due_ms = readable < lag->timed_index ? lag->timed_since_ms + lag->patience_ms : UINT64_MAX;
  if (now_ms >= due_ms) lag->overdue_index = max_u64(lag->overdue_index, lag->timed_index);
  const bool is_overdue = readable < lag->overdue_index;
  if (is_overdue) lag->suspected_until_ms = now_ms + LAG_SUSPICION_MS;
  review_stretch(lag, freshness, now_ms);
  return is_overdue ? UINT64_MAX : due_ms;
}

void lag_note_overdue(struct lag *lag, uint64_t index) {
  lag->overdue_index = max_u64(lag->overdue_index, index);
}

void lag_note_answer(struct lag *lag, uint64_t index, uint64_t revision) {
  lag->answered_index = max_u64(lag->answered_index, max_u64(index, revision));
  lag->answered_revision = max_u64(lag->answered_revision, revision);
}

bool lag_is_suspected(const struct lag *lag) {
  return dkv_now_ms(lag->dkv) < lag->suspected_until_ms || gate_last_applied(lag->dkv) < lag->overdue_index;
}

bool lag_is_behind(const struct lag *lag) {
  if (!lag->reaches_leader || !lag_is_suspected(lag)) return false;
  return readable_index(lag) < max_u64(lag->committed_index, lag->answered_index);
}

uint64_t lag_shown_revision(const struct lag *lag) {
  return max_u64(gate_revisions(lag->dkv).last_change, lag->answered_revision);
}
