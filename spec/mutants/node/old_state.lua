--- Bugs that let a node act on a state that is out of date. ../list.lua describes the fields.

local TRUST <const> = "src/httpapi/access/trust.c"
local API <const> = "src/httpapi/calls/call.c"
local FRESHNESS <const> = "src/raft/health/freshness.c"
local API_SPEC <const> = "spec/httpapi/old_state_spec.lua"
local NODE_SPEC <const> = "spec/raft/node/freshness_spec.lua"
local SEEN <const> = "this project"

return {
  {
    name = "old-tokens-accepted", seen = SEEN,
    bug = "a node without a leader accepts the tokens of its old state",
    expect = { "tokens" },
    edits = { { TRUST, "if (trust->confirmed_us == 0 || started_us >= trust->confirmed_us + TOKENS_US) return false;",
      "" } },
  },
  {
    name = "new-token-refused", seen = SEEN,
    bug = "a node answers 401 to a token that it has not applied yet",
    expect = { "tokens" },
    edits = { { TRUST, "!access_has_credentials(request) ||", "request->member != NULL ||" } },
  },
  {
    name = "removal-reported-early", seen = SEEN,
    bug = "the leader reports the removal of a token while followers still accept the token",
    expect = { "tokens" },
    edits = { { "src/httpapi/native/tokens.c", "TRUST_TOKENS_MS + TRUST_MARGIN_MS", "0" } },
  },
  {
    name = "write-after-token-removal", seen = SEEN, spec = API_SPEC,
    bug = "a write enters the log after the removal of its token, because the removal is not applied yet",
    expect = { "is refused, even if the removal was not applied" },
    edits = { { API, "  if (status == STATUS_OK && command->op == OP_TOKENS) dkv_fence(api->dkv);\n", "" } },
  },
  {
    name = "large-write-after-token-removal", seen = SEEN, spec = API_SPEC,
    bug = "a removal of the token that enters the log while a large body is decoded does not stop the write",
    expect = { "is not proposed if the removal enters the log" },
    edits = { { API, "!trust_admit_write(request) ||", "(token == NULL && !trust_admit_write(request)) ||" } },
  },
  {
    name = "admin-404-from-old-state", seen = SEEN, spec = API_SPEC,
    bug = "a node answers 404 to the removal of a token that it has not applied yet",
    expect = { "confirms its state before it answers 404" },
    edits = { { TRUST, "(index == 0 && trust_is_confirmed(api, exchange))", "index == 0" } },
  },
  {
    name = "membership-confirmed-by-old-leader", seen = SEEN, spec = "spec/sim/server_spec.lua",
    bug = "a leader that is cut off says that a node is a member",
    expect = { "sends its log to a new node, but does not confirm that a node is a member" },
    edits = { { "src/httpapi/native/cluster.c", "if (is_new || trust", "if (is_new || members != NULL || trust" } },
  },
  {
    name = "short-backup", seen = SEEN,
    bug = "a restarted node without a leader sends its last snapshot as a backup",
    spec = "spec/httpapi/old_state_spec.lua", expect = { "sends a stale backup without a leader" },
    edits = { { TRUST, "&policy) && dkv_freshness(api->dkv).is_whole)", "&policy))" } },
  },
  {
    name = "lease-404-from-old-state", seen = SEEN,
    bug = "a restarted node says that a lease does not exist before it has applied its log",
    expect = { "old state" },
    edits = { { "src/httpapi/native/table.c", "WHOLE, route_lease_get", "POLICY, route_lease_get" } },
  },
  {
    name = "heartbeats-count-as-following", seen = SEEN,
    bug = "a follower that gets heartbeats but no entries keeps its watches open",
    expect = { "liveness" },
    edits = { { FRESHNESS, "|| freshness_lag(freshness) == 0", "|| core->leader != RAFT_NONE" } },
  },
  {
    name = "old-commit-index-trusted", seen = "thesis 6.4", spec = NODE_SPEC,
    bug = "a node trusts the commit index of a leader that has not committed an entry of its term",
    expect = { "is not whole while the new leader" },
    edits = { { FRESHNESS, "&& term == context->core.hard_state.term", "&& term <= context->core.hard_state.term" } },
  },
  {
    name = "new-leader-checks-old-tokens", seen = SEEN, spec = NODE_SPEC,
    bug = "a new leader checks the tokens of writes before it has applied the entries of its predecessor",
    expect = { "has a pending index at a new leader" },
    edits = { { FRESHNESS, ": core->term_first_index;", ": 0;" } },
  },
  {
    name = "other-cluster-served", seen = SEEN,
    bug = "a node executes a request that is meant for another cluster",
    expect = { "answers" },
    edits = {
      { "src/httpapi/dispatch.c", "!http_bytes_equal(request->http->headers[i].value, own)", "own.len == 0" },
    },
  },
}
