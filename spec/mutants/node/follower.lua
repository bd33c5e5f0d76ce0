--- Bugs that let a client notice that its node is a follower. ../list.lua describes the fields.

local FORWARDER <const> = "src/server/forwarder.c"
local LEADER <const> = "src/httpapi/calls/leader.c"

local function by_spec(name, text, title, ...)
  return {
    name = name, seen = "this project", bug = text, spec = "spec/server/follower_spec.lua", expect = { title },
    edits = { ... },
  }
end

return {
  by_spec("follower-waits-for-old-leader", "a renewal waits for a frozen leader until its lease has ended",
    "sends renewals and reads to the new leader",
    { FORWARDER, "strcmp(leader, target->at.id) != 0;", "false;" }),
  by_spec("follower-repeats-lost-write", "a follower sends a write again whose response was lost",
    "soon reports the outcome of a write as unknown",
    { LEADER, "to == NULL && forward_is_repeatable(request)", "to == NULL" }),
  by_spec("follower-outruns-its-client", "a follower takes large responses faster than its client reads them",
    "answers every call of a client that reads",
    { FORWARDER, "if (!forwarder_is_congested(forwarder) ||", "if (quarter > 0 ||" }),
  by_spec("follower-link-waits-for-ever", "a client that does not read blocks the writes of others on its link",
    "serves others before it disconnects",
    { FORWARDER, "return waited_ms <", "return quarter > 0 || waited_ms <" }),
  by_spec("follower-link-closes-silently", "a write that crosses the closing of a link has an unknown outcome",
    "ends an idle link with a 307",
    { "src/http/h1/responses.c", "== HTTP_SENDER_FORWARDER)", "== HTTP_SENDER_FORWARDER && none.len > 0)" }),
}
