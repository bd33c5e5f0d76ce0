--- A node of a scenario's cluster, with its disk and its clock.
local failure = require "kvserver.world.failure"
local mistake = require "kvserver.base.mistake"
local signature = require "kvserver.base.signature"
local texts = require "kvserver.base.texts"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local Node = {}
Node.__index = Node

local ROLE_WITHIN <const> = "10s"
local SNAPSHOT_WITHIN <const> = "30s"
local JOIN_WITHIN <const> = "30s"
local CHANGE_MS <const> = 2000
local CLOCK_RATE_MIN <const>, CLOCK_RATE_MAX <const> = 0.5, 2

function Node:__tostring()
  return self.id
end

function M.new(cluster, id, number)
  local self = setmetatable({ cluster = cluster, world = cluster.world, id = id, number = number }, Node)
  self.disk = setmetatable({ node = self, state = {} }, M.Disk)
  self.clock = setmetatable({ node = self }, M.Clock)
  return self
end

-- ---- starting and stopping ----

--- Returns "up", "paused", "down" or "dead" (the node ended by itself). With "dead", also returns the reason.
-- @verb n:state()
function Node:state()
  return self.world:state(self.id)
end

--- Starts the node and waits until it accepts requests. If the node does not start, the scenario fails.
-- @verb n:start()
function Node:start()
  local ok, why = self:try_start()
  if not ok then failure.raise { failed = ("%s does not start: %s"):format(self.id, why) } end
end

--- Tries to start the node.
-- @verb n:try_start()
-- @treturn boolean whether the node has started and accepts requests
-- @treturn ?string the error message
function Node:try_start()
  self.may_die = nil
  local ok, why = self.world:start(self.id)
  self.cluster.log(ok and "%s starts" or "%s refuses to start: %s", self.id, why)
  return ok, why
end

--- Stops the node cleanly. A leader first transfers its leadership.
-- @verb n:stop()
function Node:stop()
  self.last_status = self:status()
  self.cluster.log("%s stops", self.id)
  self.world:stop(self.id)
end

--- Stops the node cleanly and starts it again.
-- @verb n:restart()
function Node:restart()
  self:stop()
  self:start()
end

--- Kills the node. `n.last_status` keeps the last status of the node before the kill.
-- @verb n:kill{lose_unsynced=false}
-- @tparam[opt] table options lose_unsynced (true: as in a power cut, data that was not synced to disk is lost)
function Node:kill(options)
  options = options or {}
  if options.lose_unsynced then self.cluster:need "lose_unsynced" end
  self.last_status = self:status() or self.last_status
  self.cluster.log(options.lose_unsynced and "%s loses power" or "%s is killed", self.id)
  self.world:kill(self.id, options)
end

--- Suspends the node, as SIGSTOP does, until n:resume().
-- @verb n:pause()
function Node:pause()
  self.cluster:need "pause"
  self.last_status = self:status() or self.last_status
  self.cluster.log("%s is paused", self.id)
  self.world:pause(self.id)
end

--- Resumes a paused node.
-- @verb n:resume()
function Node:resume()
  self.cluster.log("%s resumes", self.id)
  self.world:resume(self.id)
end

-- Returns whether the cluster's data survives the loss of this node's disk. If the node is a voter, a majority of the
-- voters must be ready, not counting this node.
local function survives_loss(self)
  local members, voters, ready = self.cluster:members(), 0, 0
  if not members or members[self.id] ~= "voter" then return members ~= nil end
  for id, role in pairs(members) do
    voters = voters + (role == "voter" and 1 or 0)
    if role == "voter" and id ~= self.id and self.world:ready(id) then ready = ready + 1 end
  end
  return ready > voters // 2
end

--- Deletes the data of a node that is down, as if its disk were lost. If the node is a voter, a majority of the voters
-- must be ready, not counting this node. After its next start, the node gets all data from the other nodes.
-- @verb n:wipe()
function Node:wipe()
  self.cluster:need "wipe"
  if self:state() ~= "down" then mistake.raise(self.id .. ":wipe(): expected a node that is down") end
  if not survives_loss(self) or self.world:wipe(self.id) == false then
    mistake.raise(self.id .. ":wipe(): expected a majority of the voters to be ready without this node")
  end
  self.wiped = (self.wiped or 0) + 1
  self.cluster.log("the data of %s is deleted", self.id)
end

--- Exchanges the disks of two nodes that are down, even if they belong to different clusters (not in sim).
-- @verb n:swap_disk(other)
function Node:swap_disk(other)
  self.cluster:need "swap_disk"
  for _, node in ipairs { self, other } do
    if node:state() ~= "down" then mistake.raise(node.id .. ":swap_disk(): expected a node that is down") end
    node.wiped = (node.wiped or 0) + 1
  end
  self.world:swap_disk(self.id, other.world, other.id)
  self.cluster.log("%s exchanges its disk with %s", self.id, other.id)
end

--- Allows the node to end by itself until its next start. Without this call, the scenario fails if a node ends by
-- itself.
-- @verb n:expect_death()
function Node:expect_death()
  self.may_die = true
end

-- ---- membership ----

-- Changes the membership of the cluster. `next_request(members)` returns one of:
--   * the next request for the leader
--   * false, to wait
--   * nil, if the change is complete
local function change_members(self, within, what, next_request)
  local cluster <const>, why = self.cluster, "no leader"
  local function failure_text() return ("%s has not %s (%s)"):format(self.id, what, why) end
  cluster:await(within or JOIN_WITHIN, failure_text, function()
    local leader <const>, members <const> = cluster:leader(), cluster:members()
    if not leader or not members then return false end
    local request <const> = next_request(members)
    if not request then return request == nil end
    request.node = self.id
    local response <const>, why_not = self.world:operate(leader.id, request, CHANGE_MS)
    why = response and (response.err_msg or response.err_code) or why_not or why
    return false
  end)
end

--- Starts the node if it is down, and adds it to the cluster. Waits until the node has caught up and has the requested
-- role.
-- @verb n:join{role="voter", within="30s"}
-- @tparam[opt] table options role ("voter", or "reader": a member that never votes), within
function Node:join(options)
  local role <const>, within <const>, is_new = options and options.role or "voter", options and options.within, false
  if self:state() == "down" then self:start() end
  change_members(self, within, "joined", function(members)
    local now <const> = members[self.id]
    if now == role and self.world:ready(self.id) then return nil end
    is_new = is_new or not now
    if not now then return { op = "add", role = role } end
    return now ~= role and (now == "reader" or role == "reader") and { op = "update", role = role }
  end)
  self.is_member = true
  if is_new then self.cluster.log("%s has joined as a %s", self.id, role) end
end

--- Removes the node from the cluster, and then stops the node. A leader first transfers its leadership.
-- @verb n:leave{within="30s"}
function Node:leave(options)
  change_members(self, options and options.within, "left", function(members)
    return members[self.id] and { op = "remove" } or nil
  end)
  self.is_member = false
  self.cluster.log("%s has left", self.id)
  if self:state() ~= "down" then self:stop() end
end

-- ---- views ----

--- Returns the node's status, or nil if the node does not respond.
-- @verb n:status()
-- @treturn ?table the response to `GET /status`
function Node:status()
  return self.world:status(self.id)
end

--- Sends an HTTP request to the node, and returns the response.
-- @verb n:http(method, path, options)
-- @tparam string method
-- @tparam string path the path with the query
-- @tparam[opt] table options headers, body, timeout_ms
-- @treturn ?table status, headers, body; or nil, an error kind and a message
function Node:http(method, path, options)
  self.cluster:need "http"
  return self.world:http(self.id, method, path, options)
end

--- Returns the lines of the node's log that match a Lua pattern (not in inproc).
-- @verb n:log(pattern)
-- @treturn {string,...}
function Node:log(pattern)
  self.cluster:need "log"
  local lines = {}
  for line in self.world:log(self.id):gmatch("[^\n]+") do
    if line:find(pattern) then lines[#lines + 1] = line end
  end
  return lines
end

--- Returns entries of the node's Raft log.
-- @verb n:raft_log(from, to)
-- @tparam[opt] integer from the first index (default: the first entry)
-- @tparam[opt] integer to the last index (default: the last entry)
-- @treturn table {{index=, term=, op=, key=, ...}, ...}
function Node:raft_log(from, to)
  self.cluster:need "raft_log"
  return self.world:raft_log(self.id, from, to)
end

-- ---- waiting ----

--- Waits until the node has this role: "leader", "follower" or "candidate".
-- @verb n:wait_role(role, {within="10s"})
function Node:wait_role(role, options)
  local within <const> = options and options.within or ROLE_WITHIN
  self.cluster:await(within, function() return ("%s has not become %s"):format(self.id, role) end, function()
    local status <const> = self:status()
    return status and status.role == role
  end)
end

--- Waits until the node has a snapshot whose last index is above `after`.
-- @verb n:wait_snapshot{after=0, within="30s"}
-- @treturn integer the last index that the snapshot covers
function Node:wait_snapshot(options)
  options = options or {}
  local after <const> = options.after or 0
  local index
  self.cluster:await(options.within or SNAPSHOT_WITHIN,
    function() return ("%s has no snapshot after index %d"):format(self.id, after) end, function()
      local status <const> = self:status()
      index = status and status.snapshot_index
      return index and index > after
    end)
  self.cluster.log("%s has a snapshot of index %d", self.id, index)
  return index
end

--- Waits until the node has ended by itself.
-- @verb n:wait_death{within="10s"}
-- @treturn string why the node ended
function Node:wait_death(options)
  self.may_die = true
  local within <const> = options and options.within or ROLE_WITHIN
  local why
  self.cluster:await(within, function() return self.id .. " has not ended" end, function()
    local state
    state, why = self:state()
    return state == "dead"
  end)
  self.cluster.log("%s has ended: %s", self.id, why)
  return why
end

--- Asks the node, which must be the leader, to transfer its leadership to another node.
-- @verb n:transfer(to)
function Node:transfer(to)
  self.cluster:need "transfer"
  self.cluster.log("%s is asked to transfer its leadership to %s", self.id, to.id)
  return self.world:transfer(self.id, to.id)
end

--- Makes the election timeout of the node expire now (only in sim). The node then asks the other nodes for their votes.
-- They refuse as long as they receive messages from a leader.
-- @verb n:campaign()
-- @treturn boolean false if the node leads, or is not running
function Node:campaign()
  self.cluster:need "campaign"
  self.cluster.log("the election timeout of %s expires", self.id)
  return self.world:campaign(self.id)
end

-- ---- disk faults ----

local Disk = {}
Disk.__index = Disk
M.Disk = Disk

local function change(self, feature, name, value, text, ...)
  self.node.cluster:need(feature)
  self.state[name] = value
  self.node.cluster.log(text, self.node.id, ...)
  self.node.world:disk(self.node.id, self.state)
end

--- Simulates a full disk.
-- @verb n.disk:full()
function Disk:full()
  change(self, "disk.full", "full", true, "the disk of %s is full")
end

--- Delays every sync by up to the given duration.
-- @verb n.disk:slow("80ms")
function Disk:slow(by)
  change(self, "disk.slow", "slow_ms", texts.ms(by), "the disk of %s delays each sync by up to %s", by)
end

--- Makes every sync fail. The node must then end by itself.
-- @verb n.disk:fail_fsync()
function Disk:fail_fsync()
  self.node.may_die = true
  change(self, "disk.fail_fsync", "fail_sync", true, "the syncs of %s fail")
end

--- Makes the next power cut interrupt a write: only a part of the written data is on the disk.
-- @verb n.disk:torn_next()
function Disk:torn_next()
  change(self, "disk.torn_next", "torn_next", true, "the next power cut will tear the last write of %s")
end

--- Flips one bit in a file of a node that is down.
-- @verb n.disk:flip{file=}
-- @tparam[opt] table options file (a Lua pattern that matches the name of the file; default: any file)
-- @treturn string the name of the file
function Disk:flip(options)
  self.node.cluster:need "disk.flip"
  local pattern <const> = options and options.file
  local name = self.node.world:flip(self.node.id, pattern)
  if not name then
    failure.raise { failed = ("expected %s to be down and to have a file that matches %s"):format(self.node.id,
      pattern or "any name") }
  end
  self.node.cluster.log("one bit is flipped in %s on the disk of %s", name, self.node.id)
  return name
end

--- Ends all faults of the disk. A flipped bit stays flipped.
-- @verb n.disk:restore()
function Disk:restore()
  if not next(self.state) then return end
  self.state = {}
  self.node.cluster.log("the disk of %s works again", self.node.id)
  self.node.world:disk(self.node.id, self.state)
end

-- ---- the clock ----

local Clock = {}
Clock.__index = Clock
M.Clock = Clock

--- Makes the node's clock run faster or slower.
-- @verb n.clock:rate(0.5)
-- @tparam number rate the speed of the clock, from 0.5 (half the speed) to 2; 1 is the normal speed
function Clock:rate(rate)
  if not (rate >= CLOCK_RATE_MIN and rate <= CLOCK_RATE_MAX) then
    mistake.raise(("n.clock: expected a rate from %g to %g, got %g"):format(CLOCK_RATE_MIN, CLOCK_RATE_MAX, rate))
  end
  self.node.cluster:need "clock"
  self.node.cluster.log("the clock of %s runs at %g times the normal speed", self.node.id, rate)
  self.node.world:clock(self.node.id, rate)
end

--- Makes the node's clock run faster by this many parts per million, or slower if the number is negative.
-- @verb n.clock:drift(ppm)
function Clock:drift(ppm)
  self:rate(1 + ppm / 1e6)
end

signature.methods(Node, "n:", verbs.node)
signature.methods(Disk, "n.disk:", verbs.disk)
signature.methods(Clock, "n.clock:", verbs.clock)

return M
