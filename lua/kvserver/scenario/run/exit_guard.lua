--- Keeps os.exit from reporting success while scenarios have no verdict, or while their verdicts are not yet summed up.
local diagnostics = require "kvserver.base.diagnostics"
local EXIT = require "kvserver.base.exit_codes"

local M = {}

local original -- os.exit before `hold`
local is_held = false

local function exit(code, ...)
  if not is_held or code ~= nil and code ~= true and code ~= 0 then return original(code, ...) end
  diagnostics.error "kvserver: os.exit: expected no exit with success before all scenarios have run"
  return original(EXIT.FAILED, ...)
end

--- From now on, os.exit turns success into a failure with a message.
function M.hold()
  if not original then original, os.exit = os.exit, exit end -- luacheck: ignore 122
  is_held = true
end

--- Ends the effect of `hold`.
function M.release()
  is_held = false
end

return M
