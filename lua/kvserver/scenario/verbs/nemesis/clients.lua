--- The faults of a nemesis that hit the user's own code: its workers, and its requests.
--
-- A worker spends nearly all its time in sleeps, and most of its steps in its busiest loop. But a crash does harm
-- between two particular steps. So a fault draws one of the points that workers have passed
-- (kvserver.scenario.verbs.worker), and waits until a worker reaches it again.
local request_faults = require "kvserver.scenario.verbs.fault"
local shared = require "kvserver.scenario.verbs.nemesis.shared"
local texts = require "kvserver.base.texts"
local workers = require "kvserver.scenario.verbs.worker"

local M = {}

local BLIND_ODDS <const> = 8      -- one fault in this many hits any worker at once, because some waits are no steps
local NEW_POINT_ODDS <const> = 6  -- code that runs only once must be hit at its first visit
local PATIENCE <const> = 2        -- a fault waits for its point or request for this many times `every`
local LEASE_MS_MAX <const> = 30000
local LATE_MS <const> = 10000     -- a late request that has not arrived after this time is lost

--- Maps the kinds of faults that scenarios can choose to names in `faults`.
M.KINDS = {
  workers = { "kill_worker", "pause_worker" }, requests = { "lose_request", "lose_response", "late", "cut_off" },
}

--- The faults by name (see kvserver.scenario.verbs.nemesis).
M.faults = {}

local function remove(list, item)
  for i, other in ipairs(list) do
    if other == item then return table.remove(list, i) end
  end
end

local function wait_for_hit(self, options)
  shared.wait(self, PATIENCE * texts.ms(options.every, shared.EVERY))
end

-- ---- workers ----

-- Returns `preferred` if this worker is up, or else any worker that is up.
local function draw_worker(self, preferred)
  local list <const> = {}
  for _, worker in ipairs(self.cluster.workers) do
    if worker:state() == "up" and not worker.group.is_held then
      if worker == preferred then return worker end
      list[#list + 1] = worker
    end
  end
  return shared.draw(self, list)
end

-- Reservoir sampling: a fault usually keeps its point if --shrink removes faults that have led to further points.
local function draw_point(self)
  local chosen
  for i, point in ipairs(self.cluster.points) do
    if self.random(i) == 1 then chosen = point end
  end
  return chosen
end

-- Holds the first worker that reaches a point, and returns it with its position. Returns nil if none comes in time.
local function catch(self, options, target)
  local caught, position, life
  local function trap(point, is_new, where)
    local is_chosen <const> = point == target or is_new and self.random(NEW_POINT_ODDS) == 1
    if caught or not is_chosen then return end
    caught, position, life = point.worker, where, point.worker.task
    caught.group:hold(true)
    shared.wake(self)
  end
  table.insert(self.cluster.traps, trap)
  wait_for_hit(self, options)
  remove(self.cluster.traps, trap)
  if not caught or life.is_killed then return nil end
  return caught, position
end

local function hit(self, worker, how, position)
  local text <const> = worker and workers.hit(worker, how, position)
  if not text then return nil end
  self.describe("%s", text)
  return worker
end

-- Hits a worker, and returns it. Also returns the point of the fault if no worker has reached it.
local function hit_any(self, options, how)
  local is_blind <const>, target <const> = self.random(BLIND_ODDS) == 1, draw_point(self)
  local any <const> = draw_worker(self)
  if is_blind or not any then return hit(self, any, how) end
  local caught <const>, position <const> = catch(self, options, target)
  if caught or self.stopped then return hit(self, caught, how, position) end
  return hit(self, draw_worker(self, target and target.worker), how), target
end

local function restart(worker)
  if worker:state() == "down" then worker:start() end
end

-- A point that no worker has reached may be part of the startup, so it gets a second chance after the restart.
function M.faults.kill_worker(self, options)
  local worker <const>, missed <const> = hit_any(self, options, "killed")
  return worker and function()
    restart(worker)
    if not missed then return end
    local caught <const>, position <const> = catch(self, options, missed)
    if not hit(self, caught, "killed", position) then return end
    shared.wait(self, self.lasts_ms)
    restart(caught)
  end
end

-- A pause does the most harm if a lease expires meanwhile.
function M.faults.pause_worker(self, options)
  local worker <const>, lease_ms = hit_any(self, options, "paused"), 0
  if not worker then return nil end
  for _, ms in next, worker.leases do
    if ms <= LEASE_MS_MAX then lease_ms = math.max(lease_ms, ms) end
  end
  if not options.lasts and self.random(2) == 1 then shared.wait(self, lease_ms) end
  return function() worker:resume() end
end

-- ---- requests ----

-- Most faults wait for a write, because a client can simply repeat a read.
local function hit_request(self, options, kind)
  local list <const> = request_faults.of(self.cluster).list
  local fault <const> = {
    kind = kind, seen = 0, times = 1, count = self.random(1 << self.random(0, 3)), needs_write = self.random(4) > 1,
    after = self.random(self.random(3)), lasts = self.lasts_ms .. "ms",
  }
  function fault.on_hit(text)
    self.describe("%s", text)
    if not fault.is_stopped then shared.wake(self) end
  end
  table.insert(list, fault)
  wait_for_hit(self, options)
  fault.is_stopped = true
  return function()
    if fault.is_pending then shared.wait(self, LATE_MS) end
    fault.has_ended = true
    request_faults.of(self.cluster):remove(fault)
  end
end

for _, kind in ipairs(M.KINDS.requests) do
  M.faults[kind] = function(self, options) return hit_request(self, options, kind) end
end

return M
