#include "distributedkv/gate.h"

enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct kvsm **state) {
  if (need.age_ms_max > 0 && dkv_freshness(dkv).age_ms > need.age_ms_max) return GATE_TOO_OLD;
  if (kvsm_lacks_keys(dkv->sm)) return GATE_LOADING;
  if (need.is_copy && kvsm_is_applying(dkv->sm)) return GATE_APPLYING;
  if (state != NULL) *state = dkv->sm;
  return GATE_OPEN;
}
