--- The clock of a saved log: the median of the wall clocks of this machine and of the members that respond. So one
-- wrong clock cannot give a state a wrong time.
--
--     local agreed <close> = clock.open(node)
--     local offset_ms <const> = agreed:offset(cluster, members_hash, clocks.reading("", date, sent_ms, received_ms))
--
-- Each clock is kept as its offset from the monotonic clock of this machine, so the members are asked only every few
-- seconds. These offsets become wrong if the monotonic clock stands still, as in a suspended machine. The header Date
-- of each poll reveals that, and the members are then asked again before the poll gets its time.
local arguments = require "kvserver.base.arguments"
local clocks = require "kvserver.admin.clocks"
local endpoint = require "kvserver.base.endpoint"
local json = require "kvserver.json"
local targets = require "kvserver.client.targets"
local task = require "kvserver.task"
local timeline = require "kvserver.admin.saved_log.timeline"
local times = require "kvserver.base.times"
local uv = require "luv"

local M = {}

local OK <const> = 200
local SURVEY_MS <const> = 2000 -- the time between two surveys of the members, and the timeout of their requests
local WAIT_MS <const> = 1000 -- a poll waits this long for a member
local ROUNDING_MS <const> = 2 -- of two clocks that are read in whole milliseconds

local Clock = {}
Clock.__index = Clock

--- Reads the monotonic clock.
-- @treturn integer milliseconds
function M.monotonic_ms()
  return uv.hrtime() // 1000000
end

--- Finds the offset on which most clocks agree. Of two middle ones, it takes the later, so that a state never seems
-- older than it is.
-- @tparam integer own_ms the offset of this machine's wall clock
-- @tparam {table,...} readings those of the members (kvserver.admin.clocks)
-- @treturn ?integer the median; nil unless a majority is within timeline.PRECISION_MS
function M.median(own_ms, readings)
  local offsets <const> = { own_ms }
  for i, reading in ipairs(readings) do
    -- A reading is a range. If it includes the own clock, that is the most precise value.
    local is_own <const> = reading.least_ms - ROUNDING_MS <= own_ms and own_ms <= reading.most_ms + ROUNDING_MS
    offsets[i + 1] = is_own and own_ms or reading.most_ms
  end
  table.sort(offsets)
  local majority <const> = #offsets // 2 + 1
  for first = 1, #offsets - majority + 1 do
    if offsets[first + majority - 1] - offsets[first] <= timeline.PRECISION_MS then return offsets[majority] end
  end
  return nil
end

--- Prepares to ask the endpoints of a connection, and the members of their cluster.
-- @param node the connection of a console (see kvserver.tools.session.node)
-- @return the clock, a `<close>` value
function M.open(node)
  return setmetatable({ node = node, clients = {}, requests = {}, readings = {}, surveyed_ms = 0 }, Clock)
end

-- Keeps a client for each endpoint and each member. An endpoint can be the only way to a member, as behind NAT.
local function connect_members(self, members_hash)
  local endpoints <const>, wanted <const> = targets.all(self.node:http()), {}
  local http <close> = targets.connect(endpoints, self.node.access)
  local reply <const> = http:cluster { timeout_ms = WAIT_MS, retry_ms = #endpoints * WAIT_MS }
  self.members_hash = reply and reply.ok and members_hash or nil -- after a failure, the next survey asks again
  for _, target in ipairs(endpoints) do wanted[targets.label(target)] = target end
  for _, member in ipairs(self.members_hash and reply.members or {}) do
    wanted[member.address] = wanted[member.address] or endpoint.parse(member.address)
  end
  for label, client in pairs(self.clients) do
    if self.members_hash and not wanted[label] then
      client:close()
      self.clients[label] = nil
    end
  end
  local options <const> = { token = false } -- /healthz needs none, and a member's address can lead elsewhere from here
  for name, value in pairs(self.node.access) do
    if name ~= "token" then options[name] = value end
  end
  for label, target in pairs(wanted) do
    self.clients[label] = self.clients[label] or targets.connect({ target }, options)
  end
end

-- Returns the reading of one node, named by its id; nil unless the node responds, and belongs to the cluster.
local function read_node(client, cluster)
  local sent_ms <const> = M.monotonic_ms()
  local response <const> = client:http("GET", "/healthz", { timeout_ms = SURVEY_MS })
  if not response or response.status ~= OK or response.headers["x-cluster"] ~= cluster then return nil end
  local about <const> = json.decode(response.body)
  if type(about) ~= "table" or not about.id then return nil end
  return clocks.reading(about.id, response.headers.date, sent_ms, M.monotonic_ms(), response.headers["x-clock-ms"])
end

local function cancel_requests(self)
  for _, request in ipairs(self.requests) do request:cancel() end
  self.requests = {}
end

-- Replaces the readings with those of the members that respond within a time. Each member counts once, even if it has
-- several addresses.
local function survey(self, cluster, members_hash, wait_ms)
  if self.members_hash ~= members_hash then connect_members(self, members_hash) end
  local readings <const>, seen <const>, done <const>, left = {}, {}, task.event(), 0
  for _, client in pairs(self.clients) do
    left = left + 1
    self.requests[left] = task.spawn(function()
      local reading <const> = read_node(client, cluster)
      if reading and not seen[reading.name] then readings[#readings + 1], seen[reading.name] = reading, true end
      left = left - 1
      if left == 0 then done:set() end
    end)
  end
  done:wait(wait_ms)
  cancel_requests(self)
  self.readings, self.surveyed_ms, self.surveyor = readings, M.monotonic_ms(), nil
end

local function stop_survey(self)
  if self.surveyor then self.surveyor:cancel() end
  self.surveyor = nil
  cancel_requests(self)
end

local function report(self, own_ms, readings, is_agreed)
  if is_agreed == (self.is_agreed ~= false) then return end
  self.is_agreed = is_agreed
  if is_agreed then return arguments.warn "the clocks agree again, so changes are saved with their times" end
  local parts <const> = {}
  for i, reading in ipairs(readings) do
    parts[i] = ("%s %+.0f s"):format(reading.name, (reading.most_ms - own_ms) / 1000)
  end
  table.sort(parts)
  arguments.warn(("no majority of the clocks agrees within %d s (compared with this machine: %s); until you correct "
    .. "them, changes are saved without times, and can be restored only by index")
    :format(timeline.PRECISION_MS // 1000, table.concat(parts, ", ")))
end

local function is_same_clock(a, b)
  return a.least_ms <= b.most_ms + ROUNDING_MS and b.least_ms <= a.most_ms + ROUNDING_MS
end

--- Returns the agreed time for a poll that has just ended. Tells the user when the clocks stop or begin to agree.
-- @tparam string cluster the id of the cluster
-- @tparam integer members_hash changes when the members do
-- @tparam ?table polled the reading of the response to this poll (kvserver.admin.clocks)
-- @treturn ?integer its offset from M.monotonic_ms; nil if no majority of the clocks agrees
-- @treturn integer the offset of the clock that is furthest behind
function Clock:offset(cluster, members_hash, polled)
  local previous <const> = self.polled
  self.polled = polled
  if polled and not (previous and is_same_clock(previous, polled)) then
    stop_survey(self)
    survey(self, cluster, members_hash, WAIT_MS)
  elseif not self.surveyor and M.monotonic_ms() - self.surveyed_ms >= SURVEY_MS then
    self.surveyor = task.spawn(survey, self, cluster, members_hash, SURVEY_MS)
  end
  local own_ms <const> = -M.monotonic_ms() + times.now() -- in this order, a delay between the two makes it later
  local readings <const> = self.readings[1] and self.readings or { polled } -- a proxy can pass only the polls
  local offset_ms <const> = M.median(own_ms, readings)
  report(self, own_ms, readings, offset_ms ~= nil)
  local earliest_ms = own_ms
  for _, reading in ipairs(readings) do earliest_ms = math.min(earliest_ms, reading.most_ms) end
  return offset_ms, earliest_ms
end

function Clock:__close()
  stop_survey(self)
  for _, client in pairs(self.clients) do client:close() end
end

return M
