#include "distributedkv/gate.h"

static bool is_too_old(struct distributedkv *dkv, struct gate_need need) {
  struct kvsm_stats stats;
  if (need.age_ms_max == 0 && !need.is_of_keys) return false;
  uint64_t age_ms = dkv_freshness(dkv).age_ms;
  if (need.age_ms_max > 0) return age_ms > need.age_ms_max;
  if (age_ms != RAFT_AGE_UNKNOWN) return false;
  kvsm_stats(dkv->sm, &stats);
  return stats.last_applied == 0;
}

enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct kvsm **state) {
  if (is_too_old(dkv, need)) return GATE_TOO_OLD;
  if (kvsm_lacks_keys(dkv->sm)) return GATE_LOADING;
  if (need.is_copy && kvsm_is_applying(dkv->sm)) return GATE_APPLYING;
  if (state != NULL) *state = dkv->sm;
  return GATE_OPEN;
}
