--- A node of a scenario's cluster, with its disk and its clock. The verbs of their faults are in
-- kvserver.world.faults.
local failure = require "kvserver.world.failure"
local results = require "kvserver.scenario.verbs.results"
local signature = require "kvserver.base.signature"
local traffic = require "kvserver.scenario.history.traffic"
local verbs = require "kvserver.scenario.verbs.signatures"

local M = {}

local Node, Disk, Clock = {}, {}, {}
Node.__index, Disk.__index, Clock.__index = Node, Disk, Clock

local ROLE_WITHIN <const> = "10s"
local SNAPSHOT_WITHIN <const> = "30s"
local JOIN_WITHIN <const> = "30s"
local CHANGE_MS <const> = 2000
local HTTP_ERROR_MIN <const> = 400
local GUESSED_FIELDS <const> = {
  leader = "leader_hint.leader_id", leader_id = "leader_hint.leader_id", is_leader = 'role == "leader"', state = "role",
  commit = "commit_index", applied = "last_applied", applied_index = "last_applied", index = "last_index",
}

local set_guard <const> = setmetatable -- the function of the sandbox is slower

function Node:__tostring()
  return self.id
end

-- A guessed field is nil, which an assertion would take for the state of the node.
local function status_guard(cluster)
  return { __index = function(_, name)
    if not GUESSED_FIELDS[name] then return nil end
    local text <const> = ("a status has no field %s; use %s"):format(name, GUESSED_FIELDS[name])
    if not cluster.logged[text] then cluster:add_doubt(function() return text end) end
    cluster:log_once(text)
  end }
end

function M.new(cluster, id, number)
  local self = setmetatable({ cluster = cluster, world = cluster.world, id = id, number = number }, Node)
  self.status_guard = status_guard(cluster)
  self.disk = setmetatable({ cluster = cluster, world = cluster.world, node = self, state = {}, calls = {} }, Disk)
  self.clock = setmetatable({ cluster = cluster, world = cluster.world, node = self }, Clock)
  return self
end

-- ---- starting and stopping ----

--- Returns "up", "paused", "down" or "dead" (the node ended by itself). With "dead", also returns the reason.
-- @verb n:state()
function Node:state()
  return self.world:state(self.id)
end

--- Fails the scenario if the node has ended by itself, unless the scenario expects that.
function Node:check_alive()
  local state <const>, why = self.world:state(self.id)
  if state == "dead" and not self.may_die then
    failure.raise { failed = ("%s ended by itself: %s"):format(self.id, why), kind = "proven" }
  end
end

--- Does the same before a verb would hide the end of a real node. A simulated node ends only because of an injected
-- fault.
function Node:check_crash()
  if not self.world.virtual then self:check_alive() end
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
  local state <const> = self:state()
  if state == "up" or state == "paused" then
    self.cluster.log("%s does not start again, because it is %s", self.id, state)
    return true
  end
  self:check_crash()
  self.may_die, self.is_end_logged, self.is_spare, self.cluster.has_started = nil, false, false, true
  local ok, why = self.world:start(self.id)
  self.cluster.log(ok and "%s starts" or "%s refuses to start: %s", self.id, why)
  return ok, why
end

--- Stops the node cleanly and starts it again.
-- @verb n:restart()
function Node:restart()
  self:stop()
  self:start()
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
--   * false, to wait until the node has caught up
--   * nil, if the change is complete
local function change_members(self, within, what, next_request, has_advanced)
  self.cluster:need "kvserver"
  local cluster <const>, why = self.cluster, "no leader"
  local function failure_text() return ("%s has not %s (%s)"):format(self.id, what, why) end
  cluster:await(within or JOIN_WITHIN, failure_text, function()
    local leader <const>, members <const> = cluster:leader(), cluster:members()
    if not leader or not members then
      why = "no leader"
      return false
    end
    local request <const> = next_request(members)
    if not request then
      why = "it has not caught up"
      return request == nil
    end
    request.node = self.id
    local response <const>, why_not = self.world:operate(leader.id, request, CHANGE_MS)
    why = response and (response.err_msg or response.err_code) or why_not or why
    return false
  end, has_advanced)
end

--- Implements n:join.
-- @tparam table self the node
-- @tparam string role
-- @tparam ?string within
-- @tparam[opt] function has_advanced see Cluster:await
function M.join(self, role, within, has_advanced)
  local is_new = false
  if self:state() == "down" then self:start() end
  change_members(self, within, "joined", function(members)
    local now <const> = members[self.id]
    if now == role and self.world:ready(self.id) then return nil end
    is_new = is_new or not now
    if not now then return { op = "add", role = role } end
    return now ~= role and (now == "reader" or role == "reader") and { op = "update", role = role }
  end, has_advanced)
  self.is_member, self.is_voter = true, role == "voter"
  self.cluster.log(is_new and "%s has joined as a %s" or "%s was a member already, and is a %s", self.id, role)
end

--- Starts the node if it is down, and adds it to the cluster. Waits until the node has caught up and has the requested
-- role.
-- @verb n:join{role="voter", within="30s"}
-- @tparam[opt] table options role ("voter", or "reader": a member that never votes), within
function Node:join(options)
  M.join(self, options and options.role or "voter", options and options.within)
end

--- Removes the node from the cluster, and then stops the node. A leader first transfers its leadership.
-- @verb n:leave{within="30s"}
function Node:leave(options)
  local was_member = false
  change_members(self, options and options.within, "left", function(members)
    was_member = was_member or members[self.id] ~= nil
    return members[self.id] and { op = "remove" } or nil
  end)
  self.is_member, self.is_voter, self.is_spare = false, false, true
  self.cluster.log(was_member and "%s has left" or "%s does not leave, because it is no member", self.id)
  if self:state() ~= "down" then self:stop() end
end

-- ---- views ----

--- Returns the node's status, or nil if the node does not respond.
-- @verb n:status()
-- @treturn ?table the response to `GET /status`
function Node:status()
  local status <const> = self.world:full_status(self.id)
  if not status or getmetatable(status) then return status end
  return set_guard(status, self.status_guard)
end

--- Sends an HTTP request to the node, and returns the response. A request that reads or writes keys, in any API, enters
-- the history.
-- @verb n:http(method, path, options)
-- @tparam string method
-- @tparam string path the path with the query
-- @tparam[opt] table options headers, body, timeout_ms
-- @treturn ?table status, headers, body; or nil, an error kind and a message
function Node:http(method, path, options)
  self.cluster:need "http"
  local headers <const>, body <const> = {}, options and options.body
  for name, value in pairs(options and options.headers or {}) do headers[tostring(name):lower()] = tostring(value) end
  local entry <const> = traffic.of(self.cluster):begin {
    client = "n:http", node = self.id, method = method, target = path, headers = headers,
    body = body and tostring(body), only_keys = true,
  }
  local response <const>, kind, text = self.world:http(self.id, method, path, options)
  -- The recorder knows what the responses of kvserver mean, but not those of another server.
  if entry then entry:finish(response and (self.cluster.is_other_server and "closed" or response) or kind) end
  if not response then return nil, kind, text end
  if response.status < HTTP_ERROR_MIN then return response end
  return results.watch(self.cluster, response, ("%s %s: the result is %d"):format(method, path, response.status))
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
  local entries, why = self.world:raft_log(self.id, from, to)
  if not entries then return nil, why end
  if self.world.virtual or #entries == 0 or entries[#entries].index == to then return entries end
  local status <const> = self.world:status(self.id) -- fixes the end, because the log can grow with each page
  to = math.min(to or math.maxinteger, status and status.last_index or math.maxinteger)
  while entries[#entries].index < to do -- a real node returns one page at a time
    local first <const> = entries[#entries].index + 1
    local page <const>, problem <const> = self.world:raft_log(self.id, first, to)
    if not page then return nil, problem end
    if #page == 0 then break end
    if page[1].index > first then entries = {} end -- a snapshot has replaced the earlier entries
    table.move(page, 1, #page, #entries + 1, entries)
  end
  return entries
end

-- ---- waiting ----

--- Waits until the node has this role: "leader" (as for c:wait_leader), "follower" or "candidate".
-- @verb n:wait_role(role, {within="10s"})
function Node:wait_role(role, options)
  local within <const> = options and options.within or ROLE_WITHIN
  self.cluster:await(within, function() return ("%s has not become %s"):format(self.id, role) end, function()
    if role == "leader" then return self.cluster:working_leader { self } == self end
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
  self.cluster:log_deaths()
  return why
end

-- ---- the clock ----

--- Makes the node's clock run faster by this many parts per million, or slower if the number is negative.
-- @verb n.clock:drift(ppm)
function Clock:drift(ppm)
  self:rate(1 + ppm / 1e6)
end

signature.methods(Node, "n:", verbs.node)
signature.methods(Clock, "n.clock:", verbs.clock)
verbs.add_faults(Node, "n:")
verbs.add_faults(Disk, "n.disk:")
verbs.add_faults(Clock, "n.clock:")

return M
