--- Measures the time from kill -9 of the leader to the next acknowledged write: first in an empty cluster, then with
-- many keys that each have a lease. The arguments, such as --election-ms, are passed to the nodes.
local cluster = require "kvserver.cluster"
local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local loop = require "kvserver.loop"
local task = require "kvserver.task"
local uv = require "luv"

local ROUNDS <const> = 10
local LEASES <const> = 1000000
local LEASE_ROUNDS <const> = 3
local LEASE_MS <const> = 3600000
local GOAL_MS <const> = 1000
local ATTEMPT_MS <const> = 1000
local PAUSE_MS <const> = 2 -- pause before a write is retried
local READY_MS <const> = 20000

local function acknowledged(client, key)
  local result = client:put(key, "v")
  return result and result.ok
end

-- Kills the leader, and sends a write to the other nodes in turn. Returns the time until a node acknowledges the write.
local function ms_to_next_write(nodes, leader, round)
  local clients = {}
  for _, id in ipairs(nodes.ids) do
    if id ~= leader then clients[#clients + 1] = nodes:client(id, { timeout_ms = ATTEMPT_MS }) end
  end
  nodes.processes[leader]:kill()
  local start_ns, attempt = uv.hrtime(), 0
  repeat
    attempt = attempt + 1
    local done = acknowledged(clients[attempt % #clients + 1], ("round-%d"):format(round))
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

-- Writes `leases` keys with a TTL, then measures `rounds` failovers. Returns the sorted failover times in ms.
local function measure(rounds, leases)
  local nodes <close> = cluster.start { options = table.move(arg, 1, #arg, 4, { "--memory", "--log-level", "error" }) }
  local times <const> = {}
  fill.run(nodes.addresses[nodes:wait_leader()], leases, function() return LEASE_MS end)
  for round = 1, rounds do
    local leader = nodes:wait_leader()
    local client <close> = nodes:client(leader)
    assert(acknowledged(client, "before"))
    times[round] = ms_to_next_write(nodes, leader, round)
    if round < rounds then rejoin(nodes, leader) end
  end
  table.sort(times)
  local texts = {}
  for i, ms in ipairs(times) do texts[i] = ("%.0f"):format(ms) end
  goals.note(("from kill -9 of the leader to the next write, %d leases"):format(leases),
    table.concat(texts, " ") .. " ms")
  return times
end

goals.at_most("median", goals.median(measure(ROUNDS, 0)), GOAL_MS, "%.0f ms")
goals.at_most("median", goals.median(measure(LEASE_ROUNDS, LEASES)), GOAL_MS, "%.0f ms")
os.exit(goals.all_met())
