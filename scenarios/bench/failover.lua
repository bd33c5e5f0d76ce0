--- Measures the time from kill -9 of the leader to the next acknowledged write: first in an empty cluster, then with
-- many keys that each have a lease.
local fill = require "scenarios.bench.fill"
local loop = require "kvserver.loop"
local peers = require "scenarios.bench.peers"
local results = require "scenarios.bench.results"
local task = require "kvserver.task"
local uv = require "luv"

local LEASE_MS <const> = 3600000
local GOAL_MS <const> = 1000
local ATTEMPT_MS <const> = 1000
local PAUSE_MS <const> = 2 -- pause before a write is retried
local READY_MS <const> = 60000

local function acknowledged(client, key)
  local result = client:put(key, "v")
  return result and result.ok
end

-- Kills the leader, and sends a write to the other nodes in turn. Returns the time until a node acknowledges the write.
local function ms_to_next_write(nodes, leader)
  local clients = {}
  for _, id in ipairs(nodes.ids) do
    if id ~= leader then clients[#clients + 1] = nodes:client(id, { timeout_ms = ATTEMPT_MS }) end
  end
  nodes.processes[leader]:kill()
  local start_ns, attempt = uv.hrtime(), 0
  repeat
    attempt = attempt + 1
    local done = acknowledged(clients[attempt % #clients + 1], "after")
    assert(uv.hrtime() - start_ns < READY_MS * 1e6, "no write was acknowledged after the failover")
    if not done then loop.sleep(PAUSE_MS) end
  until done
  local ms = (uv.hrtime() - start_ns) / 1e6
  for _, client in ipairs(clients) do client:close() end
  nodes:kill(leader)
  return ms
end

-- Starts the old leader again. This must not cause an election.
local function rejoin(nodes, old_leader)
  local leader, term = nodes:wait_leader()
  nodes:restart(old_leader)
  local client <close> = nodes:client(old_leader)
  assert(task.wait_until(function() return client:readyz().ok end, READY_MS),
    "the old leader did not become ready after its restart")
  local leader_now, term_now = nodes:wait_leader()
  assert(leader_now == leader and term_now == term, "the restart of the old leader caused an election")
end

local function failover(b)
  for _, leases in ipairs { 0, b:keys(1000000) } do
    local nodes <close>, killed = peers.kvserver {}, nil
    fill.run(nodes.address, leases, { ttl_ms = function() return LEASE_MS end })
    nodes:check()
    local got <const> = b:rounds { { "own", run = function()
      if killed then rejoin(nodes.cluster, killed) end
      killed = nodes.cluster:wait_leader()
      local client <close> = nodes.cluster:client(killed)
      assert(acknowledged(client, "before"), "the leader has refused a write")
      return { ms = ms_to_next_write(nodes.cluster, killed) }
    end } }.own
    local with <const> = leases > 0 and (", with %s leases"):format(results.number(leases)) or ""
    b:row { "from kill -9 of the leader to the next write" .. with, "ms", got.ms, at_most = GOAL_MS }
  end
end

return { { "failover", failover } }
