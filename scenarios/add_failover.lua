-- 64 clients add 1 to the same key, again and again. Meanwhile, the current leader loses power three times, and the
-- clients retry the requests that got no response.
--
-- The scenario would fail if an addition were lost or applied twice, or if a retry returned another sum than the first
-- attempt: each number from 1 to the final sum must go to exactly one request.
--
--     kvserver --script scenarios/add_failover.lua [--world sim|inproc|child]
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local CLIENTS <const> = 64
local FAILOVERS <const> = 3
local ADDS_PER_ROUND <const> = 2 -- of each client

kv.scenario("the sum of all additions is exact", { nodes = 3, timeout = "5m" }, function(c)
  kv.always("raft safety", check.raft(c))
  local leader = c:wait_leader()
  local sums <const>, clients <const> = {}, {}
  for i = 1, CLIENTS do clients[i] = c:client { record = false, timeout = "60s" } end
  local function work(client)
    for _ = 1, ADDS_PER_ROUND do
      local added <const> = client:add "counter"
      assert(added.value, "exactly once: an add got no sum, but " .. (added.err_code or "another result"))
      sums[#sums + 1] = math.tointeger(added.value)
    end
  end

  for _ = 1, FAILOVERS do
    -- The followers get the entries, but their acknowledgements are held back. So no client gets a response. The next
    -- leader commits these entries, and must recognize their retries.
    local others <const>, workers <const> = c:others(leader), {}
    for _, other in ipairs(others) do c.net:hold { from = other, to = leader } end
    for i, client in ipairs(clients) do workers[i] = kv.spawn(function() work(client) end) end
    kv.sleep "100ms"
    leader:kill { lose_unsynced = true }
    c.net:release()
    c:wait_leader { among = others }
    leader:start()
    for _, worker in ipairs(workers) do worker:join() end
    c:wait_converged()
    leader = c:wait_leader()
  end

  table.sort(sums)
  for i, sum in ipairs(sums) do assert(sum == i, ("exactly once: expected the sum %d, got %d"):format(i, sum)) end
  assert.equal(tostring(#sums), c:client():get("counter").value)
  check.same_state(c)
end)
