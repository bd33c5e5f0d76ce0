--- Stores the active faults of real nodes, and sends them to the nodes. When a node restarts, its faults are sent to it
-- again.
--
--     active:begin("n1", "hold n2", { "hold", "n2" })
--     active:finish("n1", "hold n2", { "release", "n2" })
--
-- A command is a list of a name and arguments. It stands for the method `fault_NAME` of kvserver.server, and for the
-- admin command `fault.NAME`.
local values = require "kvserver.base.values"

local M = {}

local Active = {}
Active.__index = Active

--- Creates a set of active faults, which is empty at first.
-- @tparam function send (id, name, ...) sends a command to a node; returns false if the node is not running
-- @return the set
function M.new(send)
  return setmetatable({ send = send, lasting = {}, missed = {} }, Active)
end

local function of_node(by_id, id)
  by_id[id] = by_id[id] or {}
  return by_id[id]
end

--- Sends the command of a lasting fault to a node, now and after each of its starts.
-- @tparam string id
-- @tparam string key names the fault; the command replaces an earlier one with this key
-- @tparam table command
function Active:begin(id, key, command)
  of_node(self.lasting, id)[key] = command
  self.send(id, table.unpack(command))
end

--- Ends a lasting fault.
-- @tparam string id
-- @tparam string key
-- @tparam table command ends the fault at a running node
function Active:finish(id, key, command)
  of_node(self.lasting, id)[key] = nil
  self.send(id, table.unpack(command))
end

--- Returns the command of a lasting fault, or nil if the fault is not active.
-- @tparam string id
-- @tparam string key
-- @treturn ?table
function Active:command(id, key)
  return of_node(self.lasting, id)[key]
end

--- Sends a command once: now, or after the next start of a node that is down.
-- @tparam string id
-- @tparam table command
function Active:once(id, command)
  if not self.send(id, table.unpack(command)) then table.insert(of_node(self.missed, id), command) end
end

--- Returns whether a command of `once` still waits for the start of a node.
-- @tparam string id
-- @treturn boolean
function Active:has_missed(id)
  return of_node(self.missed, id)[1] ~= nil
end

--- Sends all active faults to a node that has just started.
-- @tparam string id
function Active:apply(id)
  local lasting <const>, missed <const> = of_node(self.lasting, id), of_node(self.missed, id)
  self.missed[id] = nil
  for _, key in ipairs(values.sorted_keys(lasting)) do self.send(id, table.unpack(lasting[key])) end
  for _, command in ipairs(missed) do self.send(id, table.unpack(command)) end
end

return M
