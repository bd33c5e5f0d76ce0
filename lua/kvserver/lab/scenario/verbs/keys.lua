--- `c.kv`: the commands of kvserver.keys in a scenario. A client of the scenario sends the requests, so they are
-- retried and enter the history.
--
--     c.kv.put("greeting", "hello")
--     assert.equal("hello", c.kv.get "greeting")
local clients = require "kvserver.scenario.verbs.client"
local groups = require "kvserver.world.group"
local keys = require "kvserver.keys"

local M = {}

--- Creates the functions for a cluster.
-- @tparam table cluster
-- @treturn {[string]=function,...}
function M.new(cluster)
  local idle <const> = {} -- a client_id allows one write at a time, so each concurrent call takes its own client
  return keys.bind("c.kv.", function(row, ...)
    local client <const> = table.remove(idle) or clients.for_commands(cluster)
    local results <const> = table.pack(pcall(row.in_console, { http = function() return client end }, ...))
    table.insert(idle, client)
    if results[1] then
      cluster.kv_answered_ms[coroutine.running()] = groups.clock(cluster.world):now()
      if row.writes and type(results[2]) == "table" then cluster.world:guard(results[2]) end
    end
    return table.unpack(results, 1, results.n)
  end)
end

return M
