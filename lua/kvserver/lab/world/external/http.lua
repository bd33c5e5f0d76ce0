--- The channel on which the world "external" reaches a server with an HTTP API: the function `http` of a description.
-- kvserver.world.external.requests lists what a channel has.
local httpclient = require "kvserver.httpclient"
local json = require "kvserver.json"
local texts = require "kvserver.base.texts"

local M = {}

local Channel, Response = {}, {}
Channel.__index = Channel

local TIMEOUT_MS <const> = 2000
local JSON_BODY <const> = { ["Content-Type"] = "application/json" }

--- Creates the channel of a world.
-- @param world
-- @return the channel
function M.new(world)
  return setmetatable({ world = world, idle = {}, answered_ms = {}, asked = {}, timeout_ms = TIMEOUT_MS }, Channel)
end

local function without_nulls(value)
  if value == json.null then return nil end
  for name, item in pairs(type(value) == "table" and value or {}) do value[name] = without_nulls(item) end
  return value
end

-- Decodes the body when a description reads the field `json`.
function Response:__index(name)
  if name ~= "json" then return nil end
  local value <const>, why <const> = json.decode(self.body)
  if why then error("expected JSON", 0) end
  self.json = without_nulls(value)
  return rawget(self, "json")
end

function Channel:send(id, timeout_ms, method, path, body, headers)
  local node <const>, idle <const>, is_json <const> = self.world.nodes[id], self.idle[id] or {}, type(body) == "table"
  local connection <const> = table.remove(idle) or httpclient.open { host = node.host, port = node.port }
  local response, kind, why
  local _ <close> = setmetatable({}, { __close = function()
    if response and self.idle[id] == idle then table.insert(idle, connection) else connection:close() end
  end })
  local line <const> = method .. " " .. path
  self.idle[id] = idle
  response, kind, why = connection:request {
    method = method, target = path, headers = headers or is_json and JSON_BODY or nil,
    body = is_json and json.encode(body) or body, timeout_ms = timeout_ms,
  }
  if not response then
    self.asked[id] = ("%s (%s)"):format(line, why)
    return nil, { kind = kind, head = line .. " got no response", text = why }
  end
  self.answered_ms[id] = self.world:now()
  return setmetatable(response, Response), { head = ("%s got %d"):format(line, response.status), text = response.body }
end

function Channel.call(_, _, f, http, op)
  if not op then return f(http) end
  return f(http, op)
end

function Channel:never_answered(id)
  if self.answered_ms[id] or not self.asked[id] then return nil end
  return "command", ("%s has never sent an HTTP response at %s; it was asked %s"):format(id, self.world.addresses[id],
    texts.terminal(self.asked[id]))
end

function Channel:forget(id)
  for _, connection in ipairs(self.idle[id] or {}) do connection:close() end
  self.idle[id] = nil
end

return M
