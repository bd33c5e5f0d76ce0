--- Reads and writes moments of the wall clock, as milliseconds since 1970.
--
--     times.parse "2026-03-02 10:15+01:00"   --> 1772442900000
--     times.text(1772442900000)              --> "2026-03-02T09:15:00.000Z"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

local MINUTE_MS <const> = 60 * 1000
local MONTHS <const> = "JanFebMarAprMayJunJulAugSepOctNovDec"
local EXAMPLES <const> = '2026-03-02T09:15:00Z, "2026-03-02 10:15+01:00" or "90m ago"'

--- The length of a day.
M.DAY_MS = 24 * 60 * MINUTE_MS

--- Reads the wall clock.
-- @treturn integer the time, rounded down
function M.now()
  local seconds <const>, microseconds <const> = uv.gettimeofday()
  return seconds * 1000 + microseconds // 1000
end

--- Returns a time in UTC, in the form of RFC 3339.
-- @tparam integer ms
-- @treturn string
function M.text(ms)
  return ("%s.%03dZ"):format(os.date("!%Y-%m-%dT%H:%M:%S", ms // 1000), ms % 1000)
end

-- Returns the start of a day in UTC; nil if there is no such day. os.time would use the local zone.
local function start_of_day(year, month, day)
  local years <const> = month <= 2 and year - 1 or year -- these years begin in March, so a leap day is their last day
  local days <const> = 365 * years + years // 4 - years // 100 + years // 400 + (153 * ((month + 9) % 12) + 2) // 5
  local ms <const> = (days + day - 719469) * M.DAY_MS
  local found <const> = os.date("!*t", ms // 1000)
  if found.month ~= month or found.day ~= day then return nil end
  return ms
end

-- Returns how far a zone is ahead of UTC; nil if the text is no zone.
local function offset_of(zone)
  if zone == "Z" or zone == "z" or zone == "UTC" then return 0 end
  local sign <const>, hours <const>, minutes <const> = (zone:gsub("^[+-]%d%d$", "%0:00")):match "^([+-])(%d%d):?(%d%d)$"
  if not sign or tonumber(hours) > 23 or tonumber(minutes) > 59 then return nil end
  return (sign == "-" and -1 or 1) * (tonumber(hours) * 60 + tonumber(minutes)) * MINUTE_MS
end

local function parse_ago(duration)
  local ms <const> = types.duration_ms(duration)
  if not ms then return nil, 'a duration before "ago", such as "90m ago" or "2d12h ago"' end
  return M.now() - math.ceil(ms)
end

--- Parses a time: RFC 3339, also with a space for the T and without seconds, or a duration followed by "ago".
-- @tparam string text
-- @treturn ?integer the time; nil if the text is invalid
-- @treturn ?string what was expected
function M.parse(text)
  local duration <const> = text:match "^(.-) *ago$"
  if duration then return parse_ago(duration) end
  local year, month, day, hour, minute, rest = text:match "^(%d%d%d%d)%-(%d%d)%-(%d%d)[Tt ](%d%d):(%d%d)(.*)$"
  if not year then return nil, "a log index, or a time such as " .. EXAMPLES end
  local seconds, fraction, zone = rest:match "^:(%d%d)[.,](%d+) ?(.*)$"
  if not seconds then seconds, zone = rest:match "^:(%d%d) ?(.*)$" end
  local offset_ms <const> = offset_of(zone or rest:match "^ ?(.*)$")
  if not offset_ms then return nil, "a time with a zone, such as " .. EXAMPLES end
  local day_ms <const> = start_of_day(tonumber(year), tonumber(month), tonumber(day))
  hour, minute, seconds = tonumber(hour), tonumber(minute), tonumber(seconds or 0)
  if not day_ms or hour > 23 or minute > 59 or seconds > 60 then return nil, "a date and a time that exist" end
  local fraction_ms <const> = tonumber(((fraction or "") .. "000"):sub(1, 3))
  return day_ms + (hour * 60 + minute) * MINUTE_MS + seconds * 1000 + fraction_ms - offset_ms
end

--- Parses the header Date of HTTP.
-- @tparam string text such as "Mon, 02 Mar 2026 09:15:00 GMT"
-- @treturn ?integer the time; nil if the text is invalid
function M.parse_http(text)
  local day <const>, name, year, time = text:match "^%a+, (%d%d) (%u%l%l) (%d+) (%S+) GMT$"
  local at <const> = name and MONTHS:find(name, 1, true)
  return at and M.parse(("%s-%02d-%sT%sZ"):format(year, (at + 2) // 3, day, time))
end

--- Parses a point in the history of a cluster.
-- @tparam integer|string value a log index, also as digits; or a time
-- @treturn ?table `index` or `time_ms`; nil if the value is invalid
-- @treturn ?string what was expected
function M.point(value)
  if type(value) == "number" or value:find "^%d+$" then
    return { index = math.tointeger(tonumber(value)) or math.maxinteger }
  end
  local ms <const>, expected <const> = M.parse(value)
  if not ms then return nil, expected end
  return { time_ms = ms }
end

return M
