--- Bugs that let a read use a state that it must not use. ../list.lua describes the fields.

local GATE <const> = "src/distributedkv/gate.c"
local CALL <const> = "src/httpapi/calls/call.c"
local CONSUL <const> = "src/httpapi/consul/read.c"
local FRESHNESS <const> = "src/raft/health/freshness.c"
local AGE <const> = "age_ms > need.age_ms_max &&"

local function bug(name, text, detector, ...)
  return {
    name = name, seen = "this project", bug = text, campaign = "spec/suites/reads.lua", expect = { detector },
    edits = { ... },
  }
end

return {
  bug("gate-open-while-loading", "a read that has waited for space sees a state without its keys", "missing key",
    { GATE, "  if (kvsm_lacks_keys(dkv->state.sm)) return GATE_LOADING;\n", "" },
    { "src/kvsm/kvsm.c", "  CHECK(!state->lacks_keys);\n", "" },
    { "src/kvsm/kvsm.c", "  CHECK(!sm->state->lacks_keys);\n", "" },
    { "src/kvsm/kvsm.c", " && !sm->state->lacks_keys", "" },
    { "src/httpapi/watch/watchers.c", "!= GATE_OPEN)",
      "!= GATE_OPEN || kvsm_lacks_keys(*(struct kvsm **)(void *)state))" },
    { CONSUL, "if (gate_enter(api->dkv, (struct gate_need){0}, &state) != GATE_OPEN) {",
      "if (gate_enter(api->dkv, (struct gate_need){0}, &state) != GATE_OPEN || "
        .. "kvsm_lacks_keys(*(struct kvsm **)(void *)state)) {" }),
  bug("gate-stale-after-restart", "a stale read of Consul's API accepts a node that has not caught up", "missing key",
    { GATE, AGE, "age_ms > need.age_ms_max && need.age_ms_max != GATE_ANY_AGE_MS &&" }),
  bug("gate-stale-at-empty-node", "a node that has not caught up answers a stale read with 404", "missing key",
    { "src/httpapi/native/read.c", "params->min_index == 0", "params->min_index == UINT64_MAX" }),
  bug("gate-ignores-max-stale", "a read with max_stale gets an older state", "old state",
    { GATE, AGE, "age_ms == RAFT_AGE_UNKNOWN &&" }),
  bug("gate-age-of-heartbeat", "a follower with a full disk reports the age of its last heartbeat", "old state",
    { FRESHNESS, "context->now_ms - freshness->current_ms;", "context->now_ms - freshness->heard_ms;" }),
  bug("gate-age-of-late-message", "a message that has waited in the network makes a state look new", "old state",
    { FRESHNESS, "    if (at_ms < freshness->resumed_ms + options->heartbeat_ms) return;\n", "" }),
  bug("gate-index-before-wait", "a read that has waited for space reports the index from before the wait", "old state",
    { CALL, "  call->request.index = gate_last_applied(api->dkv);",
      "  if (call->request.index == 0) call->request.index = gate_last_applied(api->dkv);" },
    { CALL, "  if (status == STATUS_TIMEOUT && gate_enter",
      "request->index = gate_last_applied(call->api->dkv);\n  if (status == STATUS_TIMEOUT && gate_enter" }),
  {
    name = "gate-status-without-keys", seen = "this project", bug = "a node counts no keys while it loads a snapshot",
    spec = "spec/httpapi/gate_spec.lua", expect = { "counts the keys that it is loading" },
    edits = { { "src/kvsm/kvsm_state.c", "(state->entries) + state->skipped_keys;", "(state->entries);" } },
  },
  bug("gate-blocking-read-gives-up", "a blocking read fails as soon as its node has lost the leader", "liveness",
    { CONSUL, "now_ms - waited_ms + api->config->request_timeout_ms;", "now_ms - waited_ms;" }),
}
