-- A follower must redirect writes to the leader. A node that knows no leader must return an error instead. The scenario
-- would fail if a follower accepted a write itself, or redirected a client to another follower.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

-- Returns a string that lists each attempt of a request: the node that the client tried, and that node's response.
local function way(response)
  local steps = {}
  for i, attempt in ipairs(response.attempts) do steps[i] = attempt.node .. " " .. attempt.response end
  return table.concat(steps, ", ")
end

local options <const> = { nodes = 3, timeout = "60s", needs = { "kvserver" } }

kv.scenario("a follower redirects writes to the leader", options, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const> = c:wait_leader()
  local follower <const>, other <const> = table.unpack(c:followers())
  local client = c:client { via = follower }
  local patient = c:client { via = other }

  kv.mark "a follower redirects a write, but answers a read"
  assert.equal(("%s not_leader, %s ok"):format(follower, leader), way(client:put("k", "first")))
  assert.equal(follower.id .. " ok", way(client:get "k"))
  if c:can "http" then
    local response <const> = assert(follower:http("PUT", "/kv/k?here=1", { body = '{"value":"second"}' }))
    assert.equal(307, response.status)
    assert.matches("^http://.*/kv/k%?here=1$", response.headers.location)
  end

  kv.mark "a node that knows no leader does not redirect"
  c.net:isolate(follower)
  kv.eventually(follower.id .. " knows no leader", "5s", function()
    return follower:status().leader_hint.leader_id == ""
  end)
  local lonely = c:client { via = follower, retry = "none" }
  local response <const> = lonely:put("k", "nowhere")
  assert.equal("no_leader", response.err_code)
  assert.equal("fail", response.outcome)
  c.net:heal()
  c:wait_converged()

  kv.mark "a client finds the new leader, although followers still redirect to the old leader"
  local old <const> = c:wait_leader()
  old:kill()
  local sender <const> = old == other and client or patient
  local last <const> = sender:put("k", "last")
  assert.equal("ok", last.outcome)
  assert.not_equal(old.id, last.node)
  old:start()
  c:wait_converged()

  check.linearizable(c.history)
  check.same_state(c)
end)
