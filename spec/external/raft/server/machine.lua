--- The state machine: the keys, and the last request of each client.
--
--     local machine = require("spec.external.raft.server.machine").new(on)
--     machine:apply { puts = { color = "red" }, client = "c1", seq = 1 }
--     machine.keys.color   --> "red"
local json = require "kvserver.json"

local M = {}

local Machine = {}
Machine.__index = Machine

--- Creates an empty state machine.
-- @tparam table on the switches
-- @return the state machine
function M.new(on)
  return setmetatable({ on = on, keys = {}, requests = {} }, Machine)
end

--- Applies a command, unless it repeats an earlier one.
-- @tparam table command `puts` (key -> value) or `deletes` (a list of keys); `client` and `seq` are optional
-- @tparam boolean is_leader
-- @treturn ?integer the number of deleted keys, if the command deletes
function Machine:apply(command, is_leader)
  local last <const> = self.requests[command.client]
  if last and command.seq <= last.seq then return last.deleted end
  local deleted = command.deletes and 0
  for key, value in pairs(command.puts or {}) do self.keys[key] = value end
  for _, key in ipairs(command.deletes or {}) do
    if self.keys[key] then deleted = deleted + 1 end
    self.keys[key] = nil
  end
  local forgets <const> = self.on.no_deduplication or self.on.only_leader_remembers and not is_leader
  if command.client and not forgets then self.requests[command.client] = { seq = command.seq, deleted = deleted } end
  return deleted
end

--- Returns the state for a snapshot.
-- @treturn string
function Machine:save()
  local state <const> = { keys = self.keys, requests = self.requests }
  if self.on.snapshot_lacks_keys then state.keys = {} end
  if self.on.snapshot_lacks_requests then state.requests = {} end
  return json.encode(state)
end

--- Replaces the state.
-- @tparam string saved the result of `save`
function Machine:restore(saved)
  local state <const> = json.decode(saved)
  if not self.on.snapshot_keeps_keys then self.keys = {} end
  for key, value in pairs(state.keys) do self.keys[key] = value end
  self.requests = state.requests
end

return M
