--- Keeps os.exit from reporting success while scenarios have no verdict, or while their verdicts are not yet summed up.
local diagnostics = require "kvserver.base.diagnostics"
local EXIT = require "kvserver.base.exit_codes"

local M = {}

local original -- os.exit before `hold`
local is_held = false
local conclude -- see M.before_success

local function exit(code, ...)
  if code ~= nil and code ~= true and code ~= 0 then return original(code, ...) end
  if is_held then
    diagnostics.error "kvserver: os.exit: expected no exit with success before all scenarios have run"
    return original(EXIT.FAILED, ...)
  end
  local f <const> = conclude
  conclude = nil
  return original(f and f() or 0, ...)
end

local function install()
  if not original then original, os.exit = os.exit, exit end -- luacheck: ignore 122
end

--- Sets a function that os.exit calls before it reports success.
-- @tparam ?function f can return another exit code; nil removes the function
function M.before_success(f)
  if f then install() end
  conclude = f
end

--- From now on, os.exit turns success into a failure with a message.
function M.hold()
  install()
  is_held = true
end

--- Ends the effect of `hold`.
function M.release()
  is_held = false
end

return M
