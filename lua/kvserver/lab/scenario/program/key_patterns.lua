--- The patterns with which a fault names a key. A pattern is a percent-encoded key, in which `*` can stand for a whole
-- part between slashes. So a fault finds a key that has another random id in each run.
--
--     key_patterns.of "users/5f0c9a7e-03b1-4c52-9d1e-7a6b8c2f4e10/full name"   --> "users/*/full%20name"
local traffic_http = require "kvserver.scenario.history.traffic.http"

local M = {}

local UUID <const> = ("%x"):rep(8) .. ("%-%x%x%x%x"):rep(4)
local TIMESTAMP <const> = ("%d"):rep(10)
local ID_BYTES_MIN <const> = 16
local HEX_BYTES_MIN <const> = 4

--- Percent-encodes the characters that are special in a pattern, in a path or in a shell.
-- @tparam string text
-- @treturn string
function M.encode(text)
  return (text:gsub("[^%w/._-]", function(byte) return ("%%%02X"):format(byte:byte()) end))
end

--- Returns whether a part of a key or of a path seems to differ from run to run.
-- @tparam string part
-- @tparam[opt] table ids a set of words that are known to differ, such as the ids of leases and processes
-- @treturn boolean
function M.has_id(part, ids)
  if part:find(UUID) or part:find(TIMESTAMP) then return true end
  for word in part:gmatch "%w+" do
    if #word >= ID_BYTES_MIN and word:find "%d" or ids and ids[word:lower():match "^0*(.*)"] then return true end
  end
  return false
end

--- Returns the pattern that has `*` for each id in a key.
-- @tparam string key
-- @tparam[opt] table ids see M.has_id
-- @treturn string
function M.of(key, ids)
  return (key:gsub("[^/]+", function(part) return M.has_id(part, ids) and "*" or M.encode(part) end))
end

--- Returns a text with 0 in place of each number and id, such as "job-0/v0" for "job-3fa9c1/v2".
-- @tparam string text
-- @treturn string
function M.without_numbers(text)
  return (text:gsub(UUID .. "%x*", "0"):gsub("%w+", function(word)
    local is_hex <const> = #word >= HEX_BYTES_MIN and word:find "^%x+$" and word:find "%d"
    if is_hex or M.has_id(word) then return "0" end
    return (word:gsub("%d+", "0"))
  end))
end

--- Returns a pattern that also has `*` for each part with a digit; without such a part, for its last part.
-- @tparam string pattern
-- @treturn string
function M.loosened(pattern)
  local loose <const> = pattern:gsub("[^/]+", function(part) return part:gsub("%%%x%x", ""):find "%d" and "*" end)
  return loose ~= pattern and loose or (pattern:gsub("[^/]+$", "*"))
end

--- Returns the pattern for a key that has `*` in the same places as another pattern.
-- @tparam string key
-- @tparam string model
-- @treturn string
function M.like(key, model)
  local next_part <const> = model:gmatch "[^/]+"
  return (key:gsub("[^/]+", function(part) return next_part() == "*" and "*" or M.encode(part) end))
end

--- Returns whether a key matches a pattern. The pattern need not encode characters other than `*` and `%`.
-- @tparam string key
-- @tparam string pattern
-- @treturn boolean
function M.matches(key, pattern)
  return M.like(key, pattern)
    == pattern:gsub("[^/]+", function(part) return part ~= "*" and M.encode(traffic_http.unescape(part)) end)
end

return M
