--- The clients that work during all steps of `make soak`. Each stands for a program that must not notice the others.
--
--     local steady <close> = clients.start(cluster)
--     steady:finish()
local nodes = require "spec.soak.nodes"
local task = require "kvserver.task"

local M = {}

local COUNTERS <const> = 4
local COUNT_PAUSE_MS <const> = 10
local LOCK_TTL_MS <const> = 3000
local RENEW_MS <const> = 300

local Steady = {}
Steady.__index = Steady

-- Increments a counter, and reads it at the nodes in turn. A lost, doubled or invisible write gives a wrong number.
local function count(self, number)
  local connection <close>, key <const>, seq = self.cluster:connect(), "steady/count" .. number, 0
  while not self.is_over do
    seq = seq + 1
    connection:write("POST", "/kv/add", ('{"key":"%s","client_id":"counter%d","seq":%d}'):format(key, number, seq))
    local ids <const> = self.cluster:serving()
    local id <const> = ids[1 + seq % #ids]
    local entry <const> = connection:read(id, "/kv/" .. key)
    if entry and entry.value ~= tostring(seq) then
      nodes.fail("%s: %s is %s after %d writes", id, key, entry.value, seq)
    end
    task.sleep(COUNT_PAUSE_MS)
  end
end

-- Holds a lock with a short TTL. If the lease ends, the next renewal is refused.
local function hold_lock(self)
  local connection <close>, body <const> = self.cluster:connect(), ('{"value":"","ttl_ms":%d}'):format(LOCK_TTL_MS)
  local lease <const> = connection:write("PUT", "/kv/steady/lock", body).lease
  while not self.is_over do
    connection:write("POST", ("/leases/%d/renew"):format(lease))
    task.sleep(RENEW_MS)
  end
  connection:write("DELETE", "/kv/steady/lock")
end

--- Starts the clients.
-- @param cluster a cluster of spec.soak.nodes
-- @return a `<close>` value
function M.start(cluster)
  local self <const> = setmetatable({ cluster = cluster }, Steady)
  self.tasks = { cluster:spawn(function() hold_lock(self) end) }
  for number = 1, COUNTERS do self.tasks[1 + number] = cluster:spawn(function() count(self, number) end) end
  return self
end

--- Lets the clients complete their requests, and waits for their end.
function Steady:finish()
  self.is_over = true
  for _, one in ipairs(self.tasks) do one:join() end
end

function Steady:__close()
  self.is_over = true
end

return M
