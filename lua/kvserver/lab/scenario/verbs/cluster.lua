--- The cluster of a scenario: its nodes, its network, and functions that wait for a state of the cluster.
local effects = require "kvserver.scenario.verbs.effects"
local failure = require "kvserver.world.failure"
local groups = require "kvserver.world.group"
local history = require "kvserver.scenario.history"
local keys = require "kvserver.scenario.verbs.keys"
local mistake = require "kvserver.base.mistake"
local net = require "kvserver.scenario.verbs.net"
local node = require "kvserver.scenario.verbs.node"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"
local worlds = require "kvserver.world"

local M = {}

local next <const> = next -- the sandbox has a slower one

local Cluster = {}
M.Cluster = Cluster
Cluster.__index = Cluster

local LEADER_WITHIN <const> = "10s"
local CONVERGED_WITHIN <const> = "30s"

-- ---- creating a cluster ----

--- Creates a cluster. In sim, the initial members start at once. In other worlds, `start` starts them.
-- @tparam table spec the arguments of kvserver.world.open, world (its name; default: "sim"), and log (a function that
-- prints a line; it takes the same arguments as string.format)
-- @return the cluster
function M.new(spec)
  if spec.founders and spec.founders > (spec.nodes or 3) then
    mistake.raise(("founders: expected at most the %d nodes, got %d"):format(spec.nodes or 3, spec.founders))
  end
  local name <const> = spec.world or "sim"
  local world = worlds.open(name, {
    nodes = spec.nodes or 3, founders = spec.founders, first_program = spec.first_program,
    seed = spec.seed or 1, config = spec.config, record = spec.record, sim = spec.sim, server = spec.server,
    directory = name ~= "sim" and spec.directory, -- in sim, only the programs of the cluster write files
  })
  local self = setmetatable({
    world = world, by_id = {}, list = {}, counts = {}, slack_ms = 0, log = spec.log or function() end,
    logged = {}, elections = {}, -- when a leader was first seen that has replaced another one
    acknowledged_index = 0, -- the highest log index of a write that a client has got confirmed
    disk_refusals = 0, -- how often a client has got the error disk_full
    polls_count = 0, -- how often kv.eventually has evaluated a condition
    kv_answered_ms = setmetatable({}, { __mode = "k" }), -- a coroutine -> when c.kv has last returned to it
    last_steps = {}, doubts = {}, effects = {}, cleanups = {}, config = spec.config or {}, directory = spec.directory,
  }, Cluster)
  self.history, self.failure_kinds = history.new(self), failure.kinds()
  function world.log_once(text) self:log_once(text) end
  self.is_other_server = not world:can "kvserver"
  if world.doubt then self:add_doubt(function() return world:doubt() end) end
  for i, id in ipairs(world.ids) do
    local new <const>, is_founder <const> = node.new(self, id, i), i <= (spec.founders or #world.ids)
    -- A spare is a non-founder that has not been started, or a removed node. With config.down, none begins as a spare.
    new.is_member, new.is_voter, new.is_spare = is_founder, is_founder, not is_founder and not world.config.down
    self.list[i], self.by_id[id] = new, new
  end
  self.net, self.kv = net.new(self), keys.new(self)
  for _, key in ipairs(world.unused_options or {}) do
    self.log("config.%s has no effect, because sim has no real processes, addresses, files or TLS", key)
  end
  return self
end

--- Sets the time that is added to each wait for the cluster. The description of another server can add more.
-- @tparam number ms
function Cluster:set_slack(ms)
  local own <const> = self.world.server and self.world.server.slack
  self.slack_ms = ms + texts.ms(own, "0s")
  if own then self.log("each time limit gets %s more, the `slack` of the server's description", own) end
end

--- Returns whether this world has a feature, such as "pause" or "net.cut". The verb of a fault names its feature.
-- @verb c:can(feature)
-- @treturn boolean
-- @treturn ?string the reason if the feature is missing
function Cluster:can(feature)
  return self.world:can(feature)
end

--- Ends the scenario with the result SKIPPED if this world lacks a feature. A test of busted becomes pending.
-- @verb c:need(feature)
function Cluster:need(feature)
  self.world:need(feature)
end

local function fail(text, ...)
  failure.raise { failed = text:format(...) }
end

local function describe(self)
  local parts = {}
  for i, member in ipairs(self.list) do
    local status <const> = self.world:status(member.id) or {}
    local term <const>, applied <const> = rawget(status, "term"), rawget(status, "last_applied")
    parts[i] = ("%s %s%s%s"):format(member.id, rawget(status, "role") or member:state(),
      term and ", term " .. term or "", applied and ", applied " .. applied or "")
  end
  return table.concat(parts, "; ")
end

-- ---- nodes ----

--- Returns the nodes that are members now, and updates the fields `is_member` and `is_voter` of all nodes. Programs and
-- raw requests can change the members, too, so this function asks the cluster. Without a leader, the fields stay.
-- @param[opt] leader the leader, if the caller knows it
-- @treturn {node,...}
function Cluster:member_nodes(leader)
  local needs_leader <const>, members <const> = not (self.is_other_server or self.world.virtual), {}
  if needs_leader and not leader and self.has_started then leader = self:leader() end
  local roles <const> = (leader or not needs_leader) and self.world:members(leader and leader.id)
  local is_known <const> = roles and next(roles) ~= nil
  for _, member in ipairs(self.list) do
    local role <const> = is_known and roles[member.id]
    if is_known then member.is_member, member.is_voter = role ~= nil, role == "voter" or role == "lost" end
    members[#members + 1] = member.is_member and member or nil
  end
  return members
end

--- Starts all members that are down, and waits until all members are ready, as c:wait_ready does.
-- @verb c:start{within="10s", wait=true}
-- @tparam[opt] table options wait (false: do not wait)
function Cluster:start(options)
  for _, member in ipairs(self:member_nodes()) do
    if member:state() == "down" then member:start() end
  end
  if not options or options.wait ~= false then self:wait_ready { within = options and options.within } end
end

--- Stops all running nodes cleanly. With a c:invariant, the leader stops last, because it knows all committed states.
-- @verb c:stop()
function Cluster:stop()
  local feeds <const> = self.run and self.run:feeds() or {}
  for _, feed in ipairs(feeds) do feed:catch_up "stop" end
  local last <const> = feeds[1] and self:leader()
  for _, member in ipairs(self.list) do
    if member ~= last and member:state() ~= "down" then member:stop() end
  end
  if not last then return end
  for _, feed in ipairs(feeds) do feed:drain(last) end
  if last:state() ~= "down" then last:stop() end
end

--- Adds a last step to the scenario or spec. The step runs once, unless there was an error before. Steps run in the
-- order in which they were added.
-- @tparam function f may wait, and may raise an error, which fails the scenario or spec
function Cluster:at_end(f)
  table.insert(self.last_steps, f)
end

--- Adds a function that is called when the cluster ends without a failure. If it returns a reason, the run is
-- undecided. Loads and faults use this to report that they have had no effect.
-- @tparam function f returns nil, or the arguments of `undecided` in kvserver.scenario.run.execution
-- @tparam[opt] function find_failure is called before f; returns nil, or an error with which the run fails
function Cluster:add_doubt(f, find_failure)
  table.insert(self.doubts, { f = f, find_failure = find_failure, owner = self.run and self.run:current_owner() })
end

--- Records an injected fault, so that the run can report if it had no effect. See `expect` in verbs/effects.lua.
Cluster.expect_effect = effects.expect

--- The same for `expect_sync`.
Cluster.expect_sync = effects.expect_sync

--- Prints a line, unless this function has printed it before.
-- @tparam string text
function Cluster:log_once(text)
  if not self.logged[text] then self.log("%s", text) end
  self.logged[text] = true
end

--- Runs the functions of `at_end`.
function Cluster:run_last_steps()
  while self.last_steps[1] do table.remove(self.last_steps, 1)() end
end

--- Adds a function that always runs when the cluster is destroyed, before its world closes. The function that was
-- added last runs first.
-- @tparam function f must not wait
function Cluster:on_destroy(f)
  table.insert(self.cleanups, f)
end

-- Runs the functions of `on_destroy`. If one of them raises an error, the others still run.
local function clean_up(self)
  local f <const> = table.remove(self.cleanups)
  if not f then return end
  local _ <close> = setmetatable({}, { __close = function() clean_up(self) end })
  f()
end

--- Destroys the cluster without a verdict.
function Cluster:discard()
  if self.is_gone then return end
  local _ <close> = setmetatable({}, { __close = function()
    self.is_gone = true
    self.world:close()
  end })
  clean_up(self)
end

-- Destroys the cluster, and judges its run (kvserver.scenario.run.execution) unless the run has failed before. A task
-- that is being cancelled cannot wait for a verdict.
local function close(self, ending)
  local run <const> = self.run
  if run and run.scenario == run then -- the scenario still needs the world for its verdict and its report
    run:dismantle()
    return clean_up(self)
  end
  local _ <close> = setmetatable({}, { __close = function(_, why)
    if run then run.error = run.error or why end
    self:discard()
  end })
  if not run or self.is_gone or not coroutine.isyieldable() then return end
  if run.error then run:conclude_world() else run:conclude(ending) end
end

--- Ends all nodes, tasks and conditions at once, and removes the processes and temporary files. Raises the error
-- of a condition or task that has failed.
-- @verb c:destroy()
function Cluster:destroy()
  close(self, "destroy")
end

function Cluster:__close(why)
  if self.run then self.run.error = self.run.error or why end
  close(self, "close")
end

--- Returns the node with this id ("n2") or number (2).
-- @verb c:node(id)
function Cluster:node(id)
  return self.by_id[id] or self.list[id]
    or mistake.raise("c:node: expected the id or the number of a node, got " .. tostring(id))
end

--- Returns a list of all nodes, sorted by number. The list includes the nodes that have left or have not joined.
-- @verb c:nodes()
function Cluster:nodes()
  return table.move(self.list, 1, #self.list, 1, {})
end

--- Returns a list of all nodes except the given ones.
-- @verb c:others(node, ...)
-- @treturn {node,...}
function Cluster:others(...)
  local left_out, rest = {}, {}
  for _, member in ipairs(net.without_terms("c:others", { ... })) do
    local id <const> = type(member) == "table" and member.id or member
    if not self.by_id[id] then mistake.raise("c:others: expected nodes or their ids, got " .. values.quote(member)) end
    left_out[id] = true
  end
  for _, member in ipairs(self.list) do
    if not left_out[member.id] then rest[#rest + 1] = member end
  end
  return rest
end

--- Creates an access token, in a cluster with the option `tokens`.
-- @verb c:create_token{id=, grants=, admin=, expires_in_ms=}
-- @tparam table token the body of `POST /tokens`
-- @treturn string the secret, for c:client or for the header X-Token
function Cluster:create_token(token)
  local request <const> = { op = "create_token", body = token }
  local response <const>, why = self.world:operate(self:wait_leader().id, request, texts.ms(LEADER_WITHIN))
  return response and response.secret or fail("the token was not created: %s", response and response.err_msg or why)
end

--- Returns the role of each member: "voter", "reader" (never votes), "learner" (becomes a voter when it has caught
-- up) or, only in sim, "lost" (a member whose disk was lost).
-- @verb c:members()
-- @treturn ?table id -> role; nil if no leader responds
function Cluster:members()
  return self.world:members()
end

--- Returns the status of each node.
-- @verb c:status()
-- @treturn table id -> the response to `GET /status`; nil for a node that does not respond
function Cluster:status()
  local all = {}
  for _, member in ipairs(self.list) do all[member.id] = member:status() end
  return all
end

-- Remembers the term, so that a verb can tell it from the number of a node (net.without_terms).
local function noted(leader, term)
  if leader then leader.leader_term = term end
  return leader, term
end

--- Returns what c:leader does. If another server has no status, this can be the leader before the last fault.
-- @return the leader and its term
-- @treturn ?boolean true in that case
function Cluster:known_leader()
  if self.world.leader then
    local id <const>, term <const>, is_outdated <const> = self.world:leader()
    return noted(self.by_id[id], term), term, is_outdated
  end
  local leader, term = nil, -1
  for _, member in ipairs(self.list) do
    local status = self.world:status(member.id)
    if status and status.role == "leader" and status.term > term then leader, term = member, status.term end
  end
  return noted(leader, leader and term)
end

--- Returns the leader and its term, or nil if no node leads. If several nodes lead, returns the one with the highest
-- term.
-- @verb c:leader()
function Cluster:leader()
  local leader <const>, term <const>, is_outdated <const> = self:known_leader()
  if is_outdated then self.world:skip "without a status, the leader is known only after c:wait_leader or a write" end
  return leader, term
end

--- Increases a counter, which the summary of the run shows.
-- @tparam string name
-- @tparam[opt] integer times
function Cluster:count(name, times)
  self.counts[name] = (self.counts[name] or 0) + (times or 1)
end

--- Prints the leader if it has changed since the last call.
function Cluster:log_leader()
  local leader <const>, term <const> = self:known_leader()
  if not leader or leader == self.last_leader and term == self.last_term then return end
  if self.last_leader then table.insert(self.elections, self.world:now()) end
  self.last_leader, self.last_term = leader, term
  self:count "leader"
  self.log("%s leads%s", leader.id, term and " in term " .. term or "")
end

--- Prints the expected deaths of nodes since the last call.
function Cluster:log_deaths()
  for _, member in ipairs(self.list) do
    if member.may_die and not member.is_end_logged then
      local state <const>, why = self.world:state(member.id)
      member.is_end_logged = state == "dead"
      if member.is_end_logged then self.log("%s has ended: %s", member.id, why) end
    end
  end
end

--- Returns a list of all running members except the leader.
-- @verb c:followers()
function Cluster:followers()
  local leader <const>, rest = self:leader(), {}
  for _, member in ipairs(self:member_nodes(leader)) do
    if member ~= leader and member:state() == "up" then rest[#rest + 1] = member end
  end
  return rest
end

-- ---- waiting ----

--- Fails the scenario if a node has ended by itself, unless the scenario expects that.
function Cluster:check_deaths()
  if self.world.virtual and not self.world:has_dead_node() then return end -- waits call this every millisecond
  for _, member in ipairs(self.list) do member:check_alive() end
end

-- Waits until a condition holds. Fails the scenario after a timeout, or if a node ends by itself. `failure_text`
-- returns the error message for a timeout, and optionally details. The optional `has_advanced` is called at each
-- timeout; if it returns true, the time begins again.
function Cluster:await(within, failure_text, condition, has_advanced)
  local ms <const> = texts.ms(within) + self.slack_ms
  local function check()
    self:check_deaths()
    return condition()
  end
  repeat
    local result <const> = groups.clock(self.world):wait_until(check, ms)
    if result then return result end
  until not (has_advanced and has_advanced())
  local at_ms <const> = self.world:now()
  local text <const>, detail <const> = failure_text()
  local message <const> = ("%s within %s%s"):format(text, within, detail and ": " .. detail or "")
  failure.raise { failed = self.failure_kinds:mark(message, "late"), kind = "late", at_ms = at_ms }
end

--- Returns the leader and its term if it can commit: it does not hand over, and a majority of the voters are in its
-- term and in contact with it. A leader notices a cut only after an election timeout, so its role proves nothing.
-- @tparam[opt] {node,...} among the only nodes of interest
function Cluster:working_leader(among)
  if self.world.working_leader then
    local ids <const> = {}
    for i, member in ipairs(among or self.list) do ids[i] = member.id end
    local id <const>, term <const> = self.world:working_leader(ids)
    return noted(self.by_id[id], term)
  end
  local leader <const>, term <const> = self:leader()
  local now <const>, own <const> = self.world:now(), leader and self.world:status(leader.id)
  if not own or own.role ~= "leader" then return nil end
  if leader.transfer_term == term and now < leader.transfer_end_ms then return nil end
  local followers, voters = 0, 0
  for _, member in ipairs(self:member_nodes(leader)) do
    local status <const> = member.is_voter and (member == leader and own or self.world:status(member.id))
    local is_in_contact <const> = status and (member == leader or self.net:has_contact(leader, member, own, now))
    if is_in_contact and status.term == term then followers = followers + 1 end
    if member.is_voter then voters = voters + 1 end
  end
  if followers > voters // 2 then return leader, term end
  return nil
end

--- Waits until there is a leader that can commit: a majority of the voters are in its term, and in contact with it.
-- @verb c:wait_leader{among=, within="10s"}
-- @tparam[opt] table options among (a list of nodes, one of which must lead), within
-- @return the leader
function Cluster:wait_leader(options)
  options = options or {}
  local among <const> = options.among and net.without_terms("c:wait_leader: among", options.among)
  local found <const> = self:await(options.within or LEADER_WITHIN,
    function() return "no leader (" .. describe(self) .. ")" end,
    function()
      local leader <const> = self:working_leader(among)
      return leader and (not among or values.has(among, leader)) and leader
    end)
  self:log_leader()
  return found
end

--- Waits until each running member is ready: it has caught up, knows a leader, and is a voter or a reader.
-- @verb c:wait_ready{within="10s"}
function Cluster:wait_ready(options)
  local missing <const> = "not every node is ready" .. (self.is_other_server and ", or there is no leader" or "")
  self:await(options and options.within or LEADER_WITHIN,
    function() return ("%s (%s)"):format(missing, describe(self)) end,
    function()
      local is_any_ready = false
      for _, member in ipairs(self:member_nodes()) do
        local is_running <const> = self.world:state(member.id) ~= "down"
        if is_running and not self.world:ready(member.id) then return false end
        is_any_ready = is_any_ready or is_running
      end
      return is_any_ready and (not (self.is_other_server or self.net.changed_ms) or self:working_leader())
    end)
end

--- Waits until no node is leader.
-- @verb c:wait_no_leader{within="10s"}
function Cluster:wait_no_leader(options)
  local within <const> = options and options.within or LEADER_WITHIN
  self:await(within, function() return "there is still a leader (" .. describe(self) .. ")" end,
    function() return not self:leader() end)
end

--- Waits until nodes have applied a log index.
-- @verb c:wait_applied{index=, on=, within="30s"}
-- @tparam table options index (default: the highest index that any node has applied at the time of the call), on (a
-- list of nodes; default: all running members), within
function Cluster:wait_applied(options)
  options = options or {}
  local index, on <const> = options.index or 0, options.on and net.without_terms("c:wait_applied: on", options.on)
  if not options.index then
    for _, status in pairs(self:status()) do index = math.max(index, status.last_applied) end
  end
  self:await(options.within or CONVERGED_WITHIN,
    function() return ("index %d is not applied (%s)"):format(index, describe(self)) end,
    function()
      local members <const>, has_any = self:member_nodes(), false
      for _, member in ipairs(on or members) do
        if member.is_member and (on or member:state() == "up") then
          local status <const> = self.world:status(member.id)
          if not status or status.last_applied < index then return false end
          has_any = true
        end
      end
      return has_any
    end)
end

local function have_applied(self, leader, term, index)
  for _, member in ipairs(self:member_nodes(leader)) do
    local status <const> = self.world:status(member.id)
    local there <const> = status and status.term == term and status.last_applied >= index
    if member:state() == "up" and not there then return false end
  end
  return true
end

--- Waits until there is a leader, and all running members have applied the leader's log.
-- @verb c:wait_converged{within="30s"}
function Cluster:wait_converged(options)
  local within <const> = options and options.within or CONVERGED_WITHIN
  local term, index
  self:await(within, function() return "the nodes have not reached the same index (" .. describe(self) .. ")" end,
    function()
      local leader, now = self:working_leader()
      local status <const> = leader and (now ~= term or not index) and leader:status()
      if status and status.role == "leader" then term, index = status.term, status.last_index end
      return leader ~= nil and now == term and have_applied(self, leader, term, index)
    end)
  self.log("all running nodes have applied index %d", index)
end

return M
