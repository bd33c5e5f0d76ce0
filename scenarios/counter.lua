-- Ten clients increment one counter. Each client writes the next number with If-Match, so the write only succeeds if
-- nobody else has changed the counter. Meanwhile, the current leader loses power three times.
--
-- The scenario would fail if an increment were lost or applied twice, because the final value of the counter must equal
-- the number of increments. INCREMENTS is the number of increments per client.
--
--     INCREMENTS=10000 kvserver --script scenarios/counter.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local CLIENTS <const> = 10
local FAILOVERS <const> = 3
local INCREMENTS <const> = tonumber(os.getenv "INCREMENTS" or 50) -- per client

-- Increments the counter once. `known` has the version and the value that this client saw last.
local function increment(client, known)
  while true do
    local condition <const> = known.version and { if_match = known.version } or { if_none_match = "*" }
    local written <const> = client:put("counter", tostring(known.value + 1), condition)
    if written.ok then
      known.version, known.value = written.modified, known.value + 1
      return
    end
    assert.equal("condition_failed", written.err_code)
    kv.sleep(math.random(20) .. "ms") -- lets other clients increment the counter
    local now <const> = client:get "counter"
    known.version, known.value = now.modified, tonumber(now.value)
  end
end

kv.scenario("no increment of a counter is lost or applied twice", { nodes = 3, timeout = "30m" }, function(c)
  kv.always("raft safety", check.raft(c))
  local leader = c:wait_leader()
  local total <const>, increments, workers = CLIENTS * INCREMENTS, 0, {}
  for i = 1, CLIENTS do
    workers[i] = kv.spawn(function()
      local client <const>, known = c:client { record = false, timeout = "30s" }, { value = 0 }
      for _ = 1, INCREMENTS do
        increment(client, known)
        increments = increments + 1
      end
    end)
  end
  for i = 1, FAILOVERS do
    kv.eventually("the clients continue", "10m", function() return increments >= total * i // (FAILOVERS + 1) end)
    leader:kill { lose_unsynced = true }
    local new_leader <const> = c:wait_leader { among = c:others(leader) }
    leader:start()
    c:wait_converged()
    leader = new_leader
  end
  for _, worker in ipairs(workers) do worker:join() end
  assert.equal(tostring(total), c:client():get("counter").value)
  kv.mark(("the counter is %d"):format(total))
  check.same_state(c)
end)
