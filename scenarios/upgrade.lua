-- Three nodes of an older version are upgraded one after the other, while clients read and write. Until all nodes are
-- upgraded, the cluster must refuse requests that only the new version understands. The scenario would fail if a
-- cluster with mixed versions lost a write or stopped working.
--
--     kvserver --script scenarios/upgrade.lua [--world sim|inproc|child]
--     kvserver --script scenarios/upgrade.lua OLD --world child
--
-- OLD is the path of an older kvserver. Without OLD, each node behaves like an older version until its restart.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local old <const> = arg[1] and not arg[1]:find "^%-" and table.remove(arg, 1) or nil
local options <const> = { nodes = 3, timeout = "60s", first_program = old, config = { election_ms = "1000-2000" } }
if not old then options.config.command_level = 1 end

-- Creates a key only if it does not exist. The older version does not support this condition. Returns the HTTP status.
local function create(node, key)
  return node:http("PUT", "/kv/" .. key, { headers = { ["If-None-Match"] = "*" }, body = '{"value":"v"}' }).status
end

kv.scenario("a cluster is upgraded node by node", options, function(c)
  kv.always("raft safety", check.raft(c))
  local first <const> = c:wait_leader()
  local load = c:load { clients = 8, keys = 16, retry = "same_seq" }
  kv.sleep "300ms"

  for _, node in ipairs { c:others(first)[1], c:others(first)[2], first } do
    if c:can "http" and not old then assert.equal(501, create(c:wait_leader(), "new")) end
    node:restart()
    c:wait_ready { within = "10s" }
    kv.sleep "300ms"
  end
  if c:can "http" then
    local function works() return create(c:wait_leader(), "new") == 200 end
    kv.eventually("the cluster uses the new commands", "10s", works)
    assert.equal(412, create(c:wait_leader(), "new"))
  end
  load:stop()

  check.availability(load.history, { max_gap = "900ms" })
  check.linearizable(load.history)
  check.exactly_once(load.history)
  check.no_acked_write_lost(load.history)
  check.same_state(c)
end)
