#include "distributedkv/gate.h"

/* A node that has never seen a term cannot know of any key. */
static bool is_empty(struct distributedkv *dkv) {
  struct raft_status raft;
  struct kvsm_stats stats;
  dkv_status(dkv, &raft, &stats);
  return raft.last_applied == 0 && raft.term > 0;
}

static bool is_too_old(struct distributedkv *dkv, struct gate_need need) {
  if (need.age_ms_max > 0) return dkv_freshness(dkv).age_ms > need.age_ms_max;
  return need.is_of_keys && dkv_freshness(dkv).age_ms == RAFT_AGE_UNKNOWN && is_empty(dkv);
}

enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct kvsm **state) {
  if (is_too_old(dkv, need)) return GATE_TOO_OLD;
  if (kvsm_lacks_keys(dkv->sm)) return GATE_LOADING;
  if (need.is_copy && kvsm_is_applying(dkv->sm)) return GATE_APPLYING;
  if (state != NULL) *state = dkv->sm;
  return GATE_OPEN;
}
