--- Makes a simulation follow the wall clock, so that real programs can take part in it.
--
-- The simulation is never ahead of the wall clock. What a libuv callback reports enters the simulation at the moment at
-- which it happened, after all earlier events. So a lease lasts at least as long on a program's clock as on the node's.
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local Clock = {}
Clock.__index = Clock

local NS_PER_MS <const> = 1e6
local BEHIND_MS_MAX <const> = 100 -- a simulation that is further behind skips the rest instead of catching up
local NAP_MS_MAX <const>, NAP_SHARE <const> = 20, 0.25 -- of the time since the last post
local TURN_MS <const> = 2 -- how long a simulation may catch up without a turn of the event loop

--- Creates the clock of a simulation. At first, it runs as fast as it can.
-- @param inner a world of kvserver.sim
-- @return the clock. Its field `followed_ms` is the simulated time during which it has followed the wall clock
function M.new(inner)
  return setmetatable({ inner = inner, posted = {}, posted_ms = 0, turned_ms = 0, followed_ms = 0 }, Clock)
end

--- Sets whether the simulation follows the wall clock.
-- @tparam boolean follows
function Clock:follow(follows)
  self.origin_ms = follows and (self.origin_ms or uv.hrtime() / NS_PER_MS - self.inner:now()) or nil
end

--- Lets time pass at once in the simulation, which does not wait for the wall clock to catch up.
-- @tparam integer ms
function Clock:skip(ms)
  self.inner:skip(ms)
  self.origin_ms = self.origin_ms and self.origin_ms - ms
end

-- Returns the simulated time that corresponds to this moment.
local function wall_ms(self)
  local latest <const>, real <const> = self.inner:now() + BEHIND_MS_MAX, uv.hrtime() / NS_PER_MS
  self.origin_ms = math.max(self.origin_ms, real - latest)
  return real - self.origin_ms
end

--- Calls a function as soon as the simulation has reached this moment. A libuv callback may call `post`.
-- @tparam function f must not wait
function Clock:post(f)
  self.posted_ms = uv.hrtime() / NS_PER_MS
  table.insert(self.posted, { real_ms = self.posted_ms, f = f })
  if self.news then self.news:set() end
end

-- Calls the functions that were posted up to this time. Returns whether there were any.
local function call_posted(self, until_ms)
  local posted <const>, count = self.posted, 0
  while posted[1] and posted[1].real_ms - (self.origin_ms or math.huge) <= until_ms do
    table.remove(posted, 1).f()
    count = count + 1
  end
  return count > 0
end

-- Lets the event loop run until the simulation has something to do, or until `end_ms`. Waking up for each heartbeat
-- and each poll would cost more than simulating them. So while the programs are quiet, the wait lasts a little longer,
-- and the simulation then catches up.
local function await_work(self, end_ms)
  if self.posted[1] then return end
  local real_ms <const> = uv.hrtime() / NS_PER_MS
  local wait_ms <const> = math.min(end_ms, self.inner:next_event()) - wall_ms(self)
  if wait_ms <= 0 and real_ms - self.turned_ms < TURN_MS then return end
  local nap_ms <const> = math.min(NAP_MS_MAX, NAP_SHARE * (real_ms - self.posted_ms))
  self.news = task.event()
  self.news:wait(wait_ms > 0 and math.ceil(math.max(wait_ms, nap_ms)) or 0)
  self.news, self.turned_ms = nil, uv.hrtime() / NS_PER_MS
end

--- Runs the simulation for at most this time, or until a request ends or something is posted.
-- @tparam number ms
-- @return the results of `run` in kvserver.sim
function Clock:advance(ms)
  local inner <const> = self.inner
  if not self.origin_ms then
    if self.posted[1] and call_posted(self, math.huge) then return true end
    return inner:run(ms, "response")
  end
  local start_ms <const>, end_ms <const> = inner:now(), inner:now() + ms
  await_work(self, end_ms)
  local until_ms <const> = math.min(end_ms, wall_ms(self), self.posted[1] and self.posted[1].real_ms - self.origin_ms
    or math.huge)
  local has_news <const>, why <const> = inner:run(math.max(0, until_ms - inner:now()), "response")
  self.followed_ms = self.followed_ms + inner:now() - start_ms
  if has_news ~= false or why then return has_news, why end
  return call_posted(self, until_ms)
end

return M
