--- Lets 100,000 keys expire in the same second. Measures how late they are deleted, and how much their expiry slows
-- down writes. Then deletes 1,000,000 keys by prefix, which must not cause an election.
local cluster = require "kvserver.cluster"
local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local task = require "kvserver.task"
local wrk = require "scenarios.bench.wrk"

local ROUNDS <const> = 5
local EXPIRING <const> = 100000
-- Time until the keys expire. It must be long enough to write the keys and then to measure PUTs.
local EXPIRE_IN_MS <const> = 20000
local PREFIXED <const> = 1000000
local LATE_MS <const> = 5000
local READY_MS <const> = 30000

local function load(url)
  return wrk.run(url, { method = "PUT", connections = 64, seconds = 5, keys = 10000 })
end

-- Runs one round on a new cluster. Returns the results of wrk without and with expiry, the time from the deadline to
-- the last deletion, and the longest delay that /status has reported.
local function expire_together()
  local nodes <close> = cluster.start { options = { "--memory", "--log-level", "error" } }
  local leader <const> = nodes:wait_leader()
  local url <const> = "http://" .. nodes.addresses[leader]
  local client <close> = nodes:client(leader)
  local start_ms <const> = task.now_ms()
  fill.run(nodes.addresses[leader], EXPIRING, function() return start_ms + EXPIRE_IN_MS - task.now_ms() end)
  load(url) -- warm-up: the first run is slower
  local before <const> = load(url)
  task.sleep(math.max(0, start_ms + EXPIRE_IN_MS - 1000 - task.now_ms()))
  local late_ms, gone_ms = 0, nil
  task.spawn(function()
    repeat
      local status <const> = client:status()
      late_ms = math.max(late_ms, status.leases_late_ms)
      if status.leases == 0 then gone_ms = task.now_ms() - start_ms - EXPIRE_IN_MS end
      task.sleep(50)
    until gone_ms
  end)
  local during <const> = load(url)
  assert(task.wait_until(function() return gone_ms end, READY_MS), "some keys did not expire in time")
  return before, during, gone_ms, late_ms
end

local function delete_by_prefix()
  local nodes <close> = cluster.start { options = { "--memory", "--log-level", "error" } }
  local leader <const>, term <const> = nodes:wait_leader()
  local client <close> = nodes:client(leader)
  fill.run(nodes.addresses[leader], PREFIXED)
  local start_ms <const>, deleted = task.now_ms(), 0
  repeat
    local result <const> = assert(client:delete_prefix "key-")
    deleted = deleted + result.deleted
  until not result.more
  assert(deleted == PREFIXED, "some keys were not deleted")
  goals.note(("time to delete %d keys by prefix"):format(PREFIXED), ("%.0f ms"):format(task.now_ms() - start_ms))
  goals.at_most("new terms", select(2, nodes:wait_leader()) - term, 0, "%d")
end

local without <const>, with <const>, last_ms, latest_ms = {}, {}, 0, 0
for round = 1, ROUNDS do
  local gone_ms, late_ms
  without[round], with[round], gone_ms, late_ms = expire_together()
  last_ms, latest_ms = math.max(last_ms, gone_ms), math.max(latest_ms, late_ms)
end
wrk.show("PUT, while no key expires", without)
wrk.show(("PUT, while %d keys expire in one second"):format(EXPIRING), with)
goals.at_most("p99 of PUT, ratio with/without expiry", wrk.ratio(with, without, "p99_us"), 2, "%.2fx")
goals.at_most("time from the deadline to the last deletion", last_ms, LATE_MS, "%.0f ms")
goals.note("longest delay of an expiry, from /status", ("%.0f ms"):format(latest_ms))
delete_by_prefix()
os.exit(goals.all_met())
