--- Interrupts a node at each of its disk calls in turn, and checks that no acknowledged write is lost.
--
--     local sweep = require "spec.torture.sweep"
--     print(sweep.run { first = 1, last = 100, names = true })
--
-- Disk calls are all changes and syncs of files and directories; reads do not count. For each call, these steps run
-- in a new directory:
--   1. The node starts and gets writes, one after the other, until it kills itself instead of making that call.
--   2. It starts again and gets more writes. Then it is killed and its power is cut.
--   3. It starts for the last time.
-- After each start, all acknowledged writes must be present. Segments and snapshots are small, so that many different
-- operations are interrupted.
--
-- There are three cases for the time between the first kill and the next start:
--   "cut"    the power is cut, too
--   "on"     the power stays on, so that the next start also finds unsynced writes
--   "twice"  the power stays on, the node kills itself again in the middle of its next start, and then the power is cut
--
-- With `reused`, the kills interrupt the renaming of a reused segment. The test causes the reuse as follows:
--   - Write 1 is made before a restart, so its segment is removed and not reused.
--   - Write 2 is large. Its segment is reused after the snapshot at write 20.
--   - Write 21 is also large, and fits only into the segment of write 2.
--   - The segment size grows with each start, up to the last interrupted start. So all other old segments are too small
--     to be reused.
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local own_address = require "spec.support.own_address"
local power_cut = require "kvserver.node.power_cut"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local START_MS <const> = 20000
local REQUEST_MS <const> = 10000
local END_MS <const> = 10000
local WRITES_MAX <const> = 150 -- maximum number of writes, in case the node never reaches the call
local WRITES_MANY <const> = 30 -- enough writes to cause a snapshot
local WRITES_FEW <const> = 5
local KEYS <const> = 5
local VALUE <const> = ("v"):rep(300)
local SEGMENT_BYTES <const> = 4096
local SNAPSHOT_WRITES <const> = 20 -- the test requests each snapshot, because only a threshold of 0 keeps no tail
local LARGE_VALUE <const> = ("v"):rep(12500) -- the value of a large write: more than 3 * SEGMENT_BYTES
local IS_LARGE <const> = { [2] = true, [SNAPSHOT_WRITES + 1] = true }
local LARGE_SEGMENT <const> = "/wal/0000000000000003.wal"

-- A starting node turns a spare segment into a new segment with the first three of these disk calls, or with all five
-- if it must make the spare. Only calls that change names or sync a directory are counted.
local START_CALLS <const> = { 8, 9, 10, 11, 12 }

local Case = {}
Case.__index = Case

local function data_of(self)
  return self.folder .. "/" .. self.name
end

-- With port 0, a new node does not listen for a cluster first, which would take most of the time of a case.
local function command_of(self)
  return {
    process.self(), "--id", "n1", "--listen", own_address.ANY_PORT,
    "--enable-faults", "--data", data_of(self), "--segment-bytes", tostring(self.segment_bytes),
    "--snapshot-threshold", "0", "--log-level", "warn",
  }
end

-- Starts the node. Returns false if it has killed itself before it was ready.
function Case:start(kill)
  local env <const> = kill and { KVSERVER_KILL_AT = tostring(kill), KVSERVER_KILL_NAMES = self.names and "1" or "0" }
  local child <const> = process.spawn { args = command_of(self), env = env }
  self.child = child
  local ok, found = pcall(child.wait_line, child, "ready on (http://%S+)\n", START_MS)
  if ok then
    self.client = client.connect(found, { client_id = "sweep", timeout_ms = REQUEST_MS })
    return true
  end
  if kill and child.exit_status and child.exit_status.signal == 9 then return false end
  error(found, 0)
end

function Case:stop()
  if self.client then self.client:close() end
  if self.child then self.child:destroy() end
  self.client, self.child = nil, nil
end

Case.__close = Case.stop

local function acknowledged(result)
  return result and result.ok
end

local function value_of(self)
  return self.seq .. (self.reused and IS_LARGE[self.seq] and LARGE_VALUE or VALUE)
end

-- Sends the next write, or retries the last one if it was not acknowledged. Returns whether this write is acknowledged.
function Case:write()
  if not self.pending then
    self.seq = self.seq + 1
    self.pending = { key = "key-" .. self.seq % KEYS, value = value_of(self), seq = self.seq }
  end
  local write <const> = self.pending
  if not acknowledged(self.client:put(write.key, write.value, { seq = write.seq })) then return false end
  self.expected[write.key] = write.value
  self.pending = nil
  if write.seq % SNAPSHOT_WRITES == 0 then self.client:http("POST", "/snapshot") end -- the node can die meanwhile
  return true
end

-- Waits until the segment with the first large write is reused, or the process has ended.
function Case:wait_reused()
  local child <const> = self.child
  local segment <const> = data_of(self) .. LARGE_SEGMENT
  local ok = task.wait_until(function() return child.exit_status or not uv.fs_stat(segment) end, END_MS)
  if not ok then error("the first segment with a large write is not reused", 0) end
end

function Case:write_until_it_dies()
  local child <const> = self.child
  for _ = 1, WRITES_MAX do
    if not self:write() then break end
    if self.reused and self.seq == SNAPSHOT_WRITES then self:wait_reused() end
  end
  -- If the last write was not acknowledged, the node must have killed itself.
  if self.pending then task.wait_until(function() return child.exit_status end, END_MS) end
  local status <const> = child.exit_status
  if self.pending and not (status and status.signal == 9) then error("a write was refused: " .. child.stderr, 0) end
end

-- Returns a value without its filler.
local function short(value)
  return value and value:match("^%d+") or "nothing"
end

function Case:check()
  for i = 0, KEYS - 1 do
    local key <const> = "key-" .. i
    local value <const> = assert(self.client:get(key)).value
    local pending <const> = self.pending and self.pending.key == key and self.pending.value
    if value ~= self.expected[key] and value ~= pending then
      error(("%s: expected the acknowledged write %s, got %s"):format(key, short(self.expected[key]), short(value)), 0)
    end
  end
end

function Case:go_on(writes)
  self:start()
  self:check()
  for _ = 1, writes do
    if not self:write() then error("a write was refused: " .. self.child.stderr, 0) end
  end
end

-- Starts the node, which kills itself at the disk call with the number `call`. If the node does not reach that call,
-- this function kills it after one write.
local function kill_a_start(self, call)
  if self.reused then self.segment_bytes = 3 * SEGMENT_BYTES end
  self.names = true
  if self:start(call) then self:write() end
  self:stop()
end

-- Creates the data directory and makes the first write.
local function make_first_start(self)
  self.segment_bytes = SEGMENT_BYTES
  self:start()
  self:write()
  self:stop()
  self.segment_bytes = 2 * SEGMENT_BYTES
end

-- Runs one case. Returns whether the node reached the call. In the case "twice", the node kills itself again at the
-- disk call `start_call` of its next start.
local function play(self, spec, call, power, start_call)
  self.name, self.names = ("%d-%s%s"):format(call, power, start_call or ""), spec.names
  self.seq, self.expected, self.pending = 0, {}, nil
  if self.reused then make_first_start(self) end
  if self:start(call) then self:write_until_it_dies() end
  local reached <const> = self.child.exit_status ~= nil
  self:stop()
  if start_call then kill_a_start(self, start_call) end
  if power ~= "on" then power_cut.undo(data_of(self)) end
  self:go_on((power ~= "on" or call % 2 == 0) and WRITES_MANY or WRITES_FEW)
  self:stop()
  power_cut.undo(data_of(self))
  self:start()
  self:check()
  self:stop()
  return reached
end

-- Runs one case, and names the case in any error message. Returns 1 if the node reached the call, otherwise 0.
local function count(self, spec, call, power, start_call)
  local ok, reached = pcall(play, self, spec, call, power, start_call)
  if ok then return reached and 1 or 0 end
  local which <const> = spec.names and "call that changes names" or "call"
  error(("%s %d, power %s%s: %s"):format(which, call, power, start_call and " at " .. start_call or "", reached), 0)
end

--- Runs all cases for a range of disk calls.
-- @tparam table spec `first`, `last`, `step`: the numbers of the disk calls (default step: 1); `names`: whether to
-- count only calls that change names or sync a directory; `reused`: see above; `folder`: the parent directory of the
-- data (default: $TMPDIR or /tmp)
-- @treturn integer the number of cases in which the node reached its call
function M.run(spec)
  local folder <close> = directory.new(spec.folder)
  local self <close> = setmetatable({
    folder = folder.path, reused = spec.reused, segment_bytes = SEGMENT_BYTES,
  }, Case)
  local killed = 0
  for call = spec.first, spec.last, spec.step or 1 do
    killed = killed + count(self, spec, call, "cut") + count(self, spec, call, "on")
    for _, start_call in ipairs(spec.names and START_CALLS or {}) do
      killed = killed + count(self, spec, call, "twice", start_call)
    end
  end
  return killed
end

return M
