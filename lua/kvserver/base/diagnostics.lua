--- Writes warnings and errors to stderr. If stderr is the journal of systemd, each line begins with its priority.
--
--     diagnostics.error("kvserver: " .. why)
--
-- These writes wait for the reader of stderr, so a running node uses kvserver.log instead.
local log = require "kvserver.log"

local M = {}

--- Returns a message in the form for stderr, with a final newline.
-- @tparam string level "warn" or "error"
-- @tparam string message one or more lines
-- @treturn string
function M.format(level, message)
  local prefix <const> = log.journal_prefix(level)
  return prefix .. message:gsub("\n", "\n" .. prefix) .. "\n"
end

--- Writes a warning.
-- @tparam string message
function M.warn(message)
  io.stderr:write(M.format("warn", message))
end

--- Writes an error.
-- @tparam string message
function M.error(message)
  io.stderr:write(M.format("error", message))
end

return M
