#include "distributedkv/gate.h"

static bool has_key(struct kvsm *sm, struct bytes key) {
  struct bytes value;
  struct key_versions versions;
  if (key.len == 0 || kvsm_lacks_keys(sm)) return false;
  struct kvsm_view *view = kvsm_view_take(sm);
  bool exists = kvsm_view_get(view, key, &value, &versions);
  kvsm_view_release(sm, view);
  return exists;
}

static bool is_too_old(struct distributedkv *dkv, struct gate_need need) {
  return need.age_ms_max > 0 && dkv_freshness(dkv).age_ms > need.age_ms_max && !has_key(dkv->sm, need.key);
}

enum gate_verdict gate_enter(struct distributedkv *dkv, struct gate_need need, struct kvsm **state) {
  if (is_too_old(dkv, need)) return GATE_TOO_OLD;
  if (kvsm_lacks_keys(dkv->sm)) return GATE_LOADING;
  if (need.is_copy && kvsm_is_applying(dkv->sm)) return GATE_APPLYING;
  if (state != NULL) *state = dkv->sm;
  return GATE_OPEN;
}
