--- Asks the nodes of the world "external" for their status, and remembers when that has failed.
local roles = require "kvserver.servers.roles"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local Statuses = {}
Statuses.__index = Statuses

local RECENT_MS <const> = 1000

--- Creates the reader of a world's statuses.
-- @param world
-- @return the reader. `are_missing` tells that the server has no status
function M.new(world)
  local has_none <const> = not world.server.status
  return setmetatable({ world = world, are_missing = has_none, is_final = has_none, misses = {} }, Statuses)
end

--- Returns the status of a node that is up.
-- @tparam string id
-- @treturn ?table nil if the node has not sent one; empty if the server has none
function Statuses:get(id)
  if self.is_final then return {} end
  local world <const> = self.world
  local asked_ms <const>, changes_count <const> = world:now(), world.changes_count[id]
  local results <const>, silence <const> = world.requests_of_server:call(id, "status")
  local status <const> = results and results[1]
  if status == false and not self.has_any then -- a function that returns `text and { ... }` may do better next time
    self.are_missing, self.is_final = true, results[2] == "never"
  end
  if not status and self.are_missing then return {} end
  if not status then
    local miss <const> = { from_ms = asked_ms, to_ms = world:now(), changes_count = changes_count }
    self.misses[id] = silence ~= "connect" and miss or nil
    return nil
  end
  if self.misses[id] then self.misses[id].is_over = true end
  if type(status) ~= "table" or type(status.role) ~= "string" or math.type(status.term or 0) ~= "integer" then
    world:refuse_description(id, "status",
      "the function `status` must return a table with a role; a term is an integer")
  end
  local role <const> = roles.of(status.role)
  if not role then self.unknown_role = status.role end
  self.has_any, self.are_missing, self.has_leader = true, false, self.has_leader or role == "leader"
  local copy <const> = {} -- the world adds to it, and the description may return its table again
  for name, value in pairs(status) do copy[name] = value end
  copy.role = role or texts.terminal(status.role)
  return copy
end

-- A node that has started, ended or paused since the request had a reason to be silent.
local function has_missed(self, id, at_ms)
  local miss <const> = self.misses[id]
  if not miss or miss.changes_count ~= self.world.changes_count[id] then return false end
  return not miss.is_over or at_ms and miss.to_ms > at_ms - RECENT_MS
end

--- Sends a read to each node whose status has been missing, so that `hidden_at` knows whether the node serves.
function Statuses:conclude()
  local world <const>, askers <const> = self.world, {}
  for _, id in ipairs(world.ids) do
    for _, ask in ipairs(has_missed(self, id) and world:state(id) == "up" and { world.ready, world.answers } or {}) do
      askers[#askers + 1] = task.spawn(pcall, ask, world, id)
    end
  end
  for _, asker in ipairs(askers) do asker:join() end
end

--- Returns a node whose status is missing, although the node has answered other requests. A node that answers
-- nothing at all is a failure of the server.
-- @tparam[opt] number at_ms the end of a wait; a status that was missing just then counts, too
-- @treturn ?string its id
function Statuses:hidden_at(at_ms)
  local answered_ms <const> = self.world.requests_of_server.channel.answered_ms
  for _, id in ipairs(self.world.ids) do
    if has_missed(self, id, at_ms) and (answered_ms[id] or -1) >= self.misses[id].from_ms then return id end
  end
  return nil
end

--- Returns a role that may be the server's own word for its leader, in quotes; or nil.
-- @treturn ?string
function Statuses:strange_role()
  return not self.has_leader and self.unknown_role and texts.terminal(values.quote(self.unknown_role)) or nil
end

return M
