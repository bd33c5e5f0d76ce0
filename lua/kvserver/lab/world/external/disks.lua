--- The disks of the world "external". With the field `power_cuts` of a description, each start of a node gets a watch
-- of its syncs (src/lab/power/power.h), which can delay them, and can take what was not synced.
--
--     local socket = disks:open("n1", true) -- for kvserver.world.processes
--     disks:cut_power("n1", function() processes:destroy() end)
--     disks:close "n1"
local power = require "kvserver.power"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local Disks = {}
Disks.__index = Disks

local READY_POLL_MS <const> = 100
local EXCESS_MS_MAX <const> = 500
local LOGGED_MAX <const>, LISTED_MAX <const> = 3, 20
local ONLY_A_KILL <const> = "a power cut is a kill here, so the node keeps what it has not synced"
local SIDE_EFFECTS <const> = "\nwith `power_cuts`, a node has no io_uring, Linux AIO, openat2 or setuid, and a signal "
  .. "handler without SA_RESTART can make a sync fail with EINTR"
local INTERRUPTED <const> = "%s has ended after an interrupted system call. With `power_cuts`, a signal can interrupt "
  .. "a sync; give the handler SA_RESTART, or repeat the sync after EINTR"

local function why_not(server)
  if server.memory then return "its description has `memory = true`" end
  if not server.power_cuts then return "its description lacks `power_cuts = true`" end
  local _, obstacle <const> = power.can_watch_syncs()
  return obstacle and "kvserver cannot watch syncs here: " .. obstacle, obstacle ~= nil
end

--- Creates the disks of a world.
-- @param world
-- @return the disks. `why_not` says why they are not watched, `lost_track` why a power cut has failed, and
-- `interruption` how the watching may have ended a node
function M.new(world)
  local self <const> = setmetatable({ world = world, by_id = {}, changes = {} }, Disks)
  self.why_not, self.is_forbidden = why_not(world.server)
  for _, id in ipairs(world.ids) do self.by_id[id] = { syncs_count = 0 } end
  return self
end

--- Begins to watch a node that is about to start. All that its folder has now is durable.
-- @tparam string id
-- @tparam boolean is_new whether this is its first start with this disk
-- @treturn ?integer the option `syncs` of kvserver.world.processes
function Disks:open(id, is_new)
  if self.is_forbidden then self.world.log_once(self.why_not) end
  if self.why_not then return nil end
  local disk <const> = self.by_id[id]
  self:close(id)
  disk.is_new = disk.is_new or is_new
  local watch <const>, socket <const> = assert(power.watch_syncs(self.world:data_of(id)))
  disk.watch = watch
  return socket
end

--- Ends the watch of a node whose processes have ended.
-- @tparam string id
function Disks:close(id)
  local disk <const> = self.by_id[id]
  local watch <const> = disk.watch
  if not watch then return end
  local state <const> = watch:state()
  disk.watch, disk.syncs_count = nil, disk.syncs_count + state.syncs_count
  disk.was_slowed = disk.was_slowed or state.excess_ms > EXCESS_MS_MAX
  disk.has_synced_inside = disk.has_synced_inside or state.has_synced_inside
  watch:close()
end

--- Notes that a node is ready. Servers write their identity and the like without a sync, and a real machine has run
-- for long enough since then. So what a new node has written up to now is durable.
-- @tparam string id
function Disks:note_ready(id)
  local disk <const> = self.by_id[id]
  if not (disk.is_new and disk.watch) then return end
  disk.is_new = false
  disk.watch:write_back()
end

--- Polls a new node in the background until it is ready, so that note_ready runs even if the scenario never asks.
-- @tparam string id
function Disks:await_ready(id)
  local world <const>, disk <const> = self.world, self.by_id[id]
  local watch <const> = disk.watch
  if not disk.is_new then return end
  world:spawn(function()
    repeat world:sleep(READY_POLL_MS) until not disk.is_new or disk.watch ~= watch or world:ready(id)
  end)
end

--- Delays the syncs of a node, if it is watched.
-- @tparam string id
-- @tparam ?integer ms
function Disks:set_delay(id, ms)
  local watch <const> = self.by_id[id].watch
  if watch then watch:set_delay(ms or 0) end
end

--- Returns how many syncs a node has begun in all its starts.
-- @tparam string id
-- @treturn integer
function Disks:syncs_count(id)
  local disk <const> = self.by_id[id]
  return disk.syncs_count + (disk.watch and disk.watch:state().syncs_count or 0)
end

-- ---- power cuts ----

local function sentence_of(change)
  local path <const> = texts.terminal(change.path)
  if change.kind == "removed" then return path .. " is gone, because its folder was not synced" end
  if change.kind == "returned" then
    return path .. " is back as it was before a rename or a deletion, because its folder was not synced"
  end
  if change.after >= change.before then return path .. " has lost the writes since its last sync" end
  return ("%s has lost the writes since its last sync, and has %d of its %d bytes"):format(path, change.after,
    change.before)
end

local function shorten(sentences, count_max, separator)
  local text <const> = table.concat(sentences, separator, 1, math.min(#sentences, count_max))
  return #sentences > count_max and ("%s%sand %d more"):format(text, separator, #sentences - count_max) or text
end

local function note_changes(self, id, changes)
  local sentences <const> = {}
  for i, change in ipairs(changes) do
    sentences[i] = sentence_of(change)
    self.changes[(change.kind == "content" and "1" or "2") .. change.path] = sentences[i] -- lost writes come first
  end
  if not sentences[1] then return end
  self.world.log_once(("the power cut of %s: %s"):format(id, shorten(sentences, LOGGED_MAX, "; ")))
end

--- Returns whether a power cut can be more than a kill. If not, the run gets a note.
-- @treturn boolean
function Disks:can_cut_power()
  if not self.why_not then return true end
  local note <const> = self.is_forbidden and ONLY_A_KILL .. "; " .. self.why_not or ONLY_A_KILL
  self.world.log_once(note)
  self.world.caveats = { note }
  return false
end

--- Stops the disk of a node, kills the node, and leaves only the durable data in its folder.
-- @tparam string id
-- @tparam function kill returns when the processes of the node have ended
function Disks:cut_power(id, kill)
  local disk <const> = self.by_id[id]
  local watch <const> = disk.watch
  watch:stop()
  kill()
  if disk.is_new then watch:write_back() end
  local changes <const> = watch:restore()
  local state <const> = watch:state()
  disk.has_lost_power, disk.has_files = true, disk.has_files or state.has_files
  disk.has_synced_outside = disk.has_synced_outside or state.has_synced_outside
  disk.was_ready_at_cut = disk.was_ready_at_cut or not disk.is_new
  disk.has_lost_data = disk.has_lost_data or changes[1] ~= nil
  note_changes(self, id, changes)
  if not state.problem then return end
  local text <const> = ("kvserver has lost track of the files of %s, so it could not cut its power: %s"):format(id,
    texts.terminal(state.problem))
  self.lost_track = self.lost_track or text
  self.world.log_once(text)
end

-- ---- what the verdict depends on: each function returns a text, or nil ----

local function why_idle(self, id)
  local disk <const> = self.by_id[id]
  if not disk.was_ready_at_cut then return "it was never ready before, and what a new node writes is durable" end
  if disk.has_synced_inside or disk.watch and disk.watch:state().has_synced_inside then return nil end
  if disk.has_synced_outside then return "it has synced only files outside node.data; keep its data in that folder" end
  if not disk.has_files then return "it has no file in node.data; keep its data in that folder" end
  if disk.has_lost_data or self:syncs_count(id) > 0 or not self.world.has_acknowledged then return nil end
  return "it has neither changed nor synced a file in node.data; keep its data in that folder"
end

--- Names a node from which no power cut could take anything.
-- @treturn ?string
function Disks:idle_cut()
  for _, id in ipairs(self.world.ids) do
    local why <const> = self.by_id[id].has_lost_power and why_idle(self, id)
    if why then return ("the power cut of %s could take nothing, because %s"):format(id, why) end
  end
  return nil
end

--- Names a node that the copies of its files have slowed down.
-- @treturn ?string
function Disks:slow_copies()
  for _, id in ipairs(self.world.ids) do
    local disk <const> = self.by_id[id]
    if disk.was_slowed or disk.watch and disk.watch:state().excess_ms > EXCESS_MS_MAX then
      return ("kvserver has delayed the syncs of %s, to copy its files for `power_cuts`; use fewer or smaller files, "
        .. "or a less busy machine"):format(id)
    end
  end
  return nil
end

--- Lists the files that the power cuts have changed.
-- @treturn ?string
function Disks:losses()
  local sentences <const> = {}
  for i, key in ipairs(values.sorted_keys(self.changes)) do sentences[i] = self.changes[key] end
  return sentences[1] and "the power cuts have taken what was not synced:\n  " .. shorten(sentences, LISTED_MAX, "\n  ")
end

--- Appends a note on the side effects of the sync watch to the output of a node that has exited or failed to start.
-- Also looks for an interrupted sync in the output: if a signal interrupts a sync, the watch never sees that call.
-- @tparam string id
-- @tparam string output
-- @treturn string
function Disks:explain_end(id, output)
  if self.why_not then return output end
  if output:find "[Ii]nterrupted system call" or output:find "EINTR" then
    self.interruption = self.interruption or INTERRUPTED:format(id)
  end
  return output .. SIDE_EFFECTS
end

return M
