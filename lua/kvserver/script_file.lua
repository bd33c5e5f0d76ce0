--- Loads Lua files, and the admin scripts that are part of the program (lua/admin).
--
--     local chunk <const>, why, is_own = script_file.load("lock.lua")
local uv = require "luv"

local M = {}

--- Loads a script without running it.
-- @tparam string name the path of a file, or "-" for standard input. If the file does not exist, the admin script with
-- this name is loaded
-- @tparam[opt] table environment the global variables of the script
-- @treturn ?function the script; nil after an error
-- @treturn ?string the error message
-- @treturn ?boolean true if the script is part of the program
function M.load(name, environment)
  environment = environment or _G
  if name == "-" then return loadfile(nil, "bt", environment) end
  local own <const> = not uv.fs_stat(name) and package.searchers[2]("admin." .. name:gsub("%.lua$", ""))
  if type(own) ~= "function" then return loadfile(name, "bt", environment) end
  debug.setupvalue(own, 1, environment)
  return own, nil, true
end

return M
