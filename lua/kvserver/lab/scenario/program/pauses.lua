--- Pauses a client until its leases have ended, for the faults of kvserver.scenario.program.fault_kinds.
--
--     local pause <close> = pauses.new(faults, request)
--     pause:hold(request.lease_ms)
--     pause:await_others()
--
-- A program can contain the holder of a lock and its waiters, as processes or as threads. If the waiters lost their
-- leases together with the holder, nobody would take the lock. So a pause at a request of the holder spares them:
--
--   * If the simulation can skip the time, the whole program is stopped, and a stand-in renews the waiters' leases.
--   * Otherwise the program keeps running, and only the requests that use its other leases are held back.
local program = require "kvserver.program"
local spelling = require "kvserver.base.spelling"
local traffic = require "kvserver.scenario.history.traffic"
local upstream = require "kvserver.scenario.program.upstream"
local uv = require "luv"

local M = {}

local Pause = {}
Pause.__index = Pause

local LEASE_STEP_MS <const>, LEASE_MARGIN_MS <const> = 100, 500
local RENEWALS_PER_TTL <const> = 4
local SKIPPED_MS_MIN <const> = 100 -- a simulation that follows the wall clock can catch up by this much
local QUIET_MS <const> = 300
local WORK_MS_MAX <const> = 4000 -- for the next holder to notice its turn, and to write

--- How long other clients get for their turn if nothing is known about them.
M.OTHERS_MS_MAX = 1500

--- How long a waiter gets to take a free lock. After a lock delay, Consul's clients try again every 5 s.
M.TAKEOVER_MS_MAX = 6000

--- Waits until leases of this length have ended. A new leader starts their time again.
-- @param cluster
-- @tparam number ms
-- @tparam[opt] function has_ended ends the wait earlier by returning true
function M.await_expiry(cluster, ms, has_ended)
  local left, last_term
  repeat
    local _, term <const> = cluster:leader()
    left = term and term == last_term and left - LEASE_STEP_MS or ms + LEASE_MARGIN_MS
    last_term = term
    cluster.world:sleep(LEASE_STEP_MS)
  until left <= 0 or has_ended and has_ended()
end

local function has_put(request, key)
  for _, op in ipairs(request.operations) do
    local is_applied <const> = op.outcome == "ok" and op.saw ~= false and not op.skipped
    if op.kind == "put" and op.key == key and is_applied then return true end
  end
  return false
end

-- Notes when another client gets a lock that was held when the pause began, and when it gives the lock up.
local function follow_locks(self)
  local holders <const>, waiters <const> = self.faults.locks:holders()
  self.is_wanted = next(self.held) ~= nil and next(waiters) ~= nil
  for name, claim in pairs(self.held) do
    self.is_wanted = self.is_wanted or claim.is_wanted
    if not self.successor and holders[name] and holders[name] ~= claim then
      self.successor = { name = name, claim = holders[name], at = self.world:now() }
    end
  end
  self.is_released = self.successor and holders[self.successor.name] ~= self.successor.claim
end

-- Returns whether the simulation runs at full speed while a sender is paused.
local function can_skip(faults, sender)
  if not sender.pause or not faults.world.virtual or faults.pauses_in_real_time then return false end
  for _, other in ipairs(faults.cluster.programs.list) do
    if other ~= sender and other:is_running() and other.pauses == 0 then return false end
  end
  return true
end

--- Prepares a pause at a request.
-- @tparam table faults of kvserver.scenario.verbs.fault
-- @tparam table request
-- @return the pause, a `<close>` value. `victim` says in words what it hits
function M.new(faults, request)
  local held <const>, waiters <const> = faults.locks:roles(request.sender)
  local self <const> = setmetatable({
    faults = faults, world = faults.world, request = request, sender = request.sender, held = held, waiters = waiters,
    is_of_holder = next(held) ~= nil and faults.locks:is_of_holder(request, held),
  }, Pause)
  local has_waiters <const> = self.is_of_holder and next(waiters) ~= nil
  self.keeps_running = has_waiters and not can_skip(faults, request.sender)
  self.victim = self.keeps_running and "the renewal of the lock" or has_waiters and "the holder of the lock"
    or self.sender.name
  table.insert(faults.observers, function(other)
    if self.is_over or not next(held) then return true end
    follow_locks(self)
    for _, key in ipairs(self.successor and self.is_of_holder and other ~= request and request.meaning.keys or {}) do
      if has_put(other, key) and not faults.locks.claims[spelling.bytes(key)] then self.contested_key = key end
    end
  end)
  return self
end

function Pause:__close()
  self.is_over = true
end

-- Sends a renewal in place of the program, with the credentials of the paused request.
local function renew(self, path)
  local cluster <const>, stand_in <const> = self.faults.cluster, self.faults.stand_in
  local session <const> = path:match "^/v1/session/info/(.*)"
  stand_in.requests_count = stand_in.requests_count + 1
  local request <const> = {
    client = stand_in.name, number = stand_in.requests_count, node = (cluster:leader() or cluster.list[1]).id,
    method = session and "PUT" or "POST", target = session and "/v1/session/renew/" .. session or path .. "/renew",
    headers = { ["content-length"] = "0" }, header_lines = traffic.credential_lines(self.request.headers), body = "",
    meaning = {},
  }
  local entry <const> = traffic.of(cluster):begin(request)
  self.world:spawn(function()
    local response <const>, why = upstream.send(self.world, request):response()
    entry:finish(response or why)
  end)
end

-- Renews the leases of the waiters that were last used before this share of their TTL. A lease counts from the moment
-- at which it is known, because its request may have been under way when the pause began.
local function renew_waiters(self, share)
  for lease in pairs(select(2, self.faults.locks:roles(self.sender))) do self.waiters[lease] = true end
  for lease in pairs(self.waiters) do
    if self.world:now() - lease.used_at >= share * (lease.lasts_ms - lease.delay_ms) then
      lease.used_at = self.world:now()
      renew(self, lease.path)
    end
  end
end

local function stop_program(self, wait)
  local faults <const>, sender <const>, world <const> = self.faults, self.sender, self.world
  local lead_ms <const> = world:now() - uv.hrtime() / 1e6
  sender.is_held, sender.keeps_time = true, faults.pauses_in_real_time
  if sender.pause then sender:pause() end
  local stand_in <const> = self.is_of_holder and sender.pause and world:spawn(function()
    while true do
      renew_waiters(self, 1 / RENEWALS_PER_TTL)
      world:sleep(LEASE_STEP_MS)
    end
  end)
  wait()
  if stand_in then
    stand_in:cancel()
    renew_waiters(self, 0) -- by its own clock, a waiter has renewed its lease a moment ago
  end
  if sender.resume then sender:resume() end
  sender.is_held, sender.keeps_time = false, nil
  if world:now() - uv.hrtime() / 1e6 > lead_ms + SKIPPED_MS_MIN then faults.has_skipped_time = true end
end

local function hold_leases(self, wait)
  local paths <const> = {}
  for path, lease in pairs(self.faults.locks.leases) do
    paths[path] = lease.sender == self.sender and not self.waiters[lease] or nil
  end
  local function covers(other) return other.meaning and paths[other.meaning.uses_lease] end
  self.sender.cuts[covers] = self.world.poll_ms
  wait()
  self.sender.cuts[covers] = nil
end

--- Pauses the client, and returns when it runs again.
-- @tparam ?number lease_ms how long the sender's leases last
-- @tparam ?number lasts_ms a fixed time instead
-- @tparam[opt] function has_ended ends the wait for the leases earlier by returning true
function Pause:hold(lease_ms, lasts_ms, has_ended)
  local function wait()
    if lasts_ms then self.world:sleep(lasts_ms) else M.await_expiry(self.faults.cluster, lease_ms, has_ended) end
  end
  if self.keeps_running then hold_leases(self, wait) else stop_program(self, wait) end
end

-- Returns whether an update without fencing can have a rival that has sent no request yet: its program has processes
-- other than the sender and its ancestors.
local function may_have_late_rival(self)
  local request <const> = self.request
  if not (request.updates and request.meaning.overwrites and request.process and self.sender.processes) then
    return false
  end
  return #program.descendants(self.sender.processes.pid) > 1 + #request.process.ancestors
end

--- Waits until other clients have had their turn, because they can be threads of the same program. The next holder of a
-- lock has had it when it has written a key of the request, or has given the lock up.
function Pause:await_others()
  local faults <const>, world <const> = self.faults, self.world
  local began <const>, writes_count <const> = world:now(), faults.writes_count
  local expects_rival <const> = may_have_late_rival(self)
  follow_locks(self)
  world:wait_until(function()
    local now <const> = world:now()
    if self.is_of_holder and self.successor then
      local work_ms <const> = self.request.meaning.keys[1] and WORK_MS_MAX or M.OTHERS_MS_MAX
      return self.contested_key or self.is_released or now >= math.max(began, self.successor.at) + work_ms
    end
    if self.is_of_holder and (self.is_wanted or expects_rival) then return now >= began + M.TAKEOVER_MS_MAX end
    return faults.writes_count > writes_count and now - faults.answered_at >= QUIET_MS or now >= began + M.OTHERS_MS_MAX
  end, math.huge)
end

--- Returns whether the request, which has been delivered after the pause, has overwritten what the next holder wrote.
-- @treturn boolean
function Pause:has_overwritten()
  return self.contested_key ~= nil and self.request.meaning.overwrites and has_put(self.request, self.contested_key)
end

return M
