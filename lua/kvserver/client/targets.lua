--- Turns a name with several addresses into one target for each of them. A connection to such a name goes to the first
-- address that accepts it, so a client would never get past a node that runs but cannot serve.
--
--     local http <close> = targets.connect(targets.resolve(endpoint.parse_list "kv:7000"), { retry_ms = 10000 })
--
-- A target is an endpoint (see kvserver.base.endpoint) that can have the field `ip`: the address that its connections
-- try first. They still look up the name, so a long-running client follows a change of the addresses. TLS and the Host
-- header use the name, too.
local client = require "kvserver.client"
local program = require "kvserver.program"
local task = require "kvserver.task"

local M = {}

local LOOKUP_MS <const> = 500

local function with_ip(endpoint, ip)
  local copy <const> = { ip = ip }
  for name, value in pairs(endpoint) do copy[name] = value end
  return copy
end

--- Looks up the IP addresses of a host.
-- @tparam string host
-- @treturn ?{string,...} nil if the name server has none, or does not respond in time
function M.look_up(host)
  local done <const> = task.event()
  local asking <const> = task.spawn(function() done:set((program.look_up(host))) end)
  local _ <close> = setmetatable({}, { __close = function() asking:cancel() end })
  local is_done <const>, found = done:wait(LOOKUP_MS)
  return is_done and found or nil
end

--- Replaces each endpoint that has several addresses with its targets. Keeps all other items. Each endpoint gets a
-- turn before any gets its next one, because all addresses of a name can lead to the same silent node.
-- @tparam {table,...} list endpoints or targets
-- @treturn {table,...} the targets
function M.resolve(list)
  local lookups <const>, all <const> = {}, {}
  for i, one in ipairs(list) do lookups[i] = task.spawn(M.look_up, one.ip or one.host) end
  local found <const>, turns = {}, 1
  for i, one in ipairs(list) do
    found[i] = lookups[i]:join() or {}
    all[i] = #found[i] > 1 and with_ip(one, found[i][1]) or one
    turns = math.max(turns, #found[i])
  end
  for turn = 2, turns do
    for i, one in ipairs(list) do
      if found[i][turn] then all[#all + 1] = with_ip(one, found[i][turn]) end
    end
  end
  return all
end

--- Returns the text that identifies a target in messages.
-- @tparam table target
-- @treturn string such as "kv:7000" or "kv:7000 at 10.0.0.1"
function M.label(target)
  return target.ip and ("%s at %s"):format(target.address, target.ip) or target.address
end

--- Directs the next request of a client to one of its targets.
-- @param http a kvserver.client
-- @tparam integer at the position of the target
function M.select(http, at)
  local target <const> = http.targets[at]
  http.at, http.host, http.ip, http.port = at, target.host, target.ip, target.port
end

--- Creates a client that tries the targets in turn.
-- @tparam {table,...} list
-- @tparam table options those of kvserver.client.connect
-- @return the client, a `<close>` value
function M.connect(list, options)
  local http <const> = client.connect(list[1].address, options)
  http.targets = list
  M.select(http, 1)
  return http
end

--- Gives a new client a target for each address of its endpoints. Waits only for the name of the first endpoint, which
-- is usually the only one in use. The other names are looked up in the background. Targets are only appended, so
-- their positions stay valid.
-- @param http a kvserver.client
function M.expand(http)
  local list <const> = http.targets
  http.lookups = {}
  for i = 1, #list do
    http.lookups[i] = task.spawn(function()
      local found <const> = M.resolve { list[i] }
      list[i] = found[1]
      table.move(found, 2, #found, #list + 1, list)
    end)
  end
  http.lookups[1]:join()
  M.select(http, 1)
end

--- Returns all targets of a client. Waits for the lookups of M.expand.
-- @param http a kvserver.client
-- @treturn {table,...}
function M.all(http)
  for _, lookup in ipairs(http.lookups or {}) do lookup:join() end
  return http.targets
end

return M
