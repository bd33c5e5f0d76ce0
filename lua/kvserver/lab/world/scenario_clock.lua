--- The clock of a scenario's own waits and time limits. It stands still while a nemesis stalls a worker
-- (kvserver.scenario.verbs.nemesis.stall), so that the scenario continues afterwards as if no time had passed.
--
--     local clock = scenario_clock.of(world)
--     clock:sleep(1000)   -- one second, plus the length of the stalls meanwhile
--
-- A clock can replace its world in code that only waits: it has `now`, `sleep` and `wait_until`.
local M = {}

local RESOLUTION_MS <const> = 0.001

local clocks <const> = setmetatable({}, { __mode = "k" }) -- a world -> its clock

local function now(self)
  return (self.stopped_at or self.world:now()) - self.stopped_ms
end

local function sleep(self, ms)
  local world <const>, stopped_ms <const> = self.world, self.stopped_ms
  local end_ms <const> = now(self) + ms
  world:sleep(ms)
  if not self.stopped_at and self.stopped_ms == stopped_ms then return end
  while self.stopped_at do
    local wait <const> = {}
    table.insert(self.waits, wait)
    world.tasks:wait(wait)
  end
  if end_ms - now(self) >= RESOLUTION_MS then return sleep(self, end_ms - now(self)) end
end

--- Returns the clock of a world.
-- @param world
-- @return the clock. Its field `stops` lists the times at which it has stood still, as {from=, to=} on the world's
-- clock; `to` is infinite during a stop
function M.of(world)
  clocks[world] = clocks[world] or setmetatable({
    world = world, now = now, sleep = sleep, stops = {}, stopped_at = false, stopped_ms = 0,
    stops_count = 0, -- those that have not ended
    waits = {}, -- of the tasks whose sleep has ended during the current stop
  }, { __index = world })
  return clocks[world]
end

--- Stops the clock of a simulated world. Stops can overlap.
-- @param world
-- @return a `<close>` value that ends this stop
function M.stop(world)
  local self <const> = M.of(world)
  if not self.stopped_at then
    self.stopped_at = world:now()
    table.insert(self.stops, { from = self.stopped_at, to = math.huge })
  end
  self.stops_count = self.stops_count + 1
  return setmetatable({}, { __close = function()
    self.stops_count = self.stops_count - 1
    if self.stops_count > 0 then return end
    self.stops[#self.stops].to = world:now()
    self.stopped_at, self.stopped_ms = false, self.stopped_ms + world:now() - self.stopped_at
    for _, wait in ipairs(self.waits) do world.tasks:settle(wait) end
    self.waits = {}
  end })
end

return M
