--- Compares the wall clocks of nodes by the header Date of their responses. Each node judges the expiry of tokens by
-- its own clock, so nodes whose clocks differ accept different secrets.
--
--     local problem <const> = clocks.compare { clocks.reading("n1", date, sent_ms, received_ms), ... }
--
-- A node reads its clock at some moment between the request and the response. So a reading is a range of offsets from
-- the caller's monotonic clock, and a slow node only has a wider range.
local times = require "kvserver.base.times"

local M = {}

local SECOND_MS <const> = 1000 -- Date is rounded down to this unit
local DIFFERENCE_MS_MAX <const> = 60 * SECOND_MS

--- Returns what a response shows about the clock of a node.
-- @tparam string name the name of the node for the message
-- @tparam ?string date the header Date
-- @tparam number sent_ms the monotonic time before the request
-- @tparam number received_ms the monotonic time after the response
-- @tparam[opt] string precise the header X-Clock-Ms, which replaces `date`
-- @treturn ?table the reading: `name`, `least_ms` and `most_ms`; nil without a valid date
function M.reading(name, date, sent_ms, received_ms, precise)
  local clock_ms <const> = precise and math.tointeger(precise:match "^%d+$")
  if clock_ms then return { name = name, least_ms = clock_ms - received_ms, most_ms = clock_ms + 1 - sent_ms } end
  local date_ms <const> = date and times.parse_http(date)
  if not date_ms then return nil end
  return { name = name, least_ms = date_ms - received_ms, most_ms = date_ms + SECOND_MS - sent_ms }
end

--- Checks whether two clocks certainly differ by over a minute.
-- @tparam {table,...} readings
-- @treturn ?string a warning that names the two nodes with the largest difference
function M.compare(readings)
  local ahead, behind = readings[1], readings[1]
  for _, reading in ipairs(readings) do
    if reading.least_ms > ahead.least_ms then ahead = reading end
    if reading.most_ms < behind.most_ms then behind = reading end
  end
  local difference_ms <const> = ahead and ahead.least_ms - behind.most_ms or 0
  if difference_ms <= DIFFERENCE_MS_MAX then return nil end
  return ("the clock of %s is at least %d s ahead of that of %s; synchronize the clocks, or tokens expire too early or "
    .. "too late"):format(ahead.name, difference_ms // SECOND_MS, behind.name)
end

return M
