--- Mutants that let clients notice a follower that is behind. ../list.lua describes the fields.

local API <const> = "src/httpapi/"

-- Returns a mutant that the invariant of spec/suites/sick_member.lua must find.
local function noticed(name, text, detector, file, old, new)
  return {
    name = "behind-" .. name, seen = "this project", bug = text, campaign = "spec/suites/sick_member.lua",
    expect = { detector }, edits = { { API .. file, old, new } },
  }
end

local function of_spec(name, text, title, edit)
  return {
    name = "behind-" .. name, seen = "this project", bug = text, spec = "spec/httpapi/lag_spec.lua", expect = { title },
    edits = { edit },
  }
end

return {
  noticed("keeps-reads", "a follower that is behind lets its reads wait", "answers", "request/lag.c",
    "!lag->reaches_leader || !lag_is_suspected(lag)", "true"),
  noticed("judges-tokens", "a follower that is behind waits until it can confirm its tokens", "answers",
    "access/trust.c", "route->access == ACCESS_OPEN || route->trusts == TRUSTS_ANY", "true"),
  noticed("own-revision", "a read that the leader has answered gets the follower's revision", "old revision",
    "calls/forward.c", " && !call->is_read && !lag_is_suspected(lag)", ""),
  noticed("serializable-is-old", "a serializable read misses a write that its node has answered", "old revision",
    "etcd/keys.c", "applied < api->lag.answered_index", "false"),
  of_spec("forgets-waiting-reads", "only new reads go to the leader", "passes on the reads that wait already",
    { API .. "httpapi.c", "  read_copies_pass(api);\n", "" }),
  of_spec("shares-links", "small reads wait behind long ones", "lets no small read wait",
    { API .. "calls/forward.c", "is_short ? FORWARD_SHORT_READ : FORWARD_LONG_READ", "FORWARD_LONG_READ" }),
  of_spec("waits-for-lost-leader", "a serializable read waits for a silent leader", "answers a serializable read from",
    { "src/server/forwarder.c", "if (!reaches_leader) end_optional(target);", "" }),
  of_spec("always", "a healthy follower relays a response before it has applied its revision", "that is 80 ms away",
    { API .. "calls/leader.c", "relay->request == HELD && !api->stopping", "relay->request == HELD && false" }),
  of_spec("by-distance", "a distant follower counts as behind", "that is 80 ms away",
    { API .. "request/lag.c", " + 2 * freshness->round_trip_ms", "" }),
}
