--- Gives each task a client with a client_id of its own. A write needs a client_id to be retried during an election,
-- and a client_id allows one write at a time. A task takes over the client of one that has ended, because the cluster
-- keeps a record for each client_id.
--
--     local clients <const> = task_clients.new("n1:7000,n2:7000", { ca = "ca.pem" }, 10000)
--     clients:own():put("a", "1")
local client = require "kvserver.client"
local targets = require "kvserver.client.targets"

local M = {}

local Clients = {}
Clients.__index = Clients

-- A finished task keeps its results on its stack, so its coroutine counts as suspended. But it has no active function.
local function has_ended(thread)
  return coroutine.status(thread) == "dead" or not debug.getinfo(thread, 0, "")
end

local function take(self, caller)
  local http
  for _, one in ipairs(self.all) do
    local owner <const> = self.owners[one]
    if not owner or has_ended(owner) then
      http = one
      break
    end
  end
  if not http then
    http = client.connect(self.endpoints, self.options)
    table.insert(self.all, http)
  end
  if self.last then -- the task must not wait for an endpoint that another has already left
    http.targets = self.last.targets
    targets.select(http, self.last.at)
  end
  self.owners[http] = caller
  return http
end

--- Returns the client of the calling task.
-- @return a kvserver.client
function Clients:own()
  local caller <const> = coroutine.running()
  local http = self.by_caller[caller]
  if self.owners[http] ~= caller then http = take(self, caller) end
  self.by_caller[caller], self.last = http, http
  return http
end

--- Closes the connections of all clients.
function Clients:close()
  for _, http in ipairs(self.all) do http:close() end
end

--- Creates a set of clients, which is empty at first.
-- @tparam string endpoints
-- @tparam table access the options of kvserver.client.connect
-- @tparam number retry_ms for how long the clients retry a request
-- @return an object with `own()` and `close()`
function M.new(endpoints, access, retry_ms)
  local options <const> = {}
  for name, value in pairs(access) do options[name] = value end
  options.client_id, options.retry_ms = true, retry_ms
  return setmetatable({
    endpoints = endpoints, options = options, all = {},
    by_caller = setmetatable({}, { __mode = "k" }), owners = setmetatable({}, { __mode = "v" }),
  }, Clients)
end

return M
