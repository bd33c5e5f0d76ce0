--- The last release, which `make test-releases` has built in build/releases/.
--
--     release.check("options", function() release.run { release.KVSERVER, "--help" } end)
local differences = require "spec.releases.differences"
local directory = require "spec.support.directory"
local luassert = require "luassert"
local process = require "kvserver.process"
local uv = require "luv"

local M = {}

-- The Makefile reads the commit from this line.
M.COMMIT = "9b8e07f6"
M.VERSION = "0.11.0"

M.ROOT = ("%s/build/releases/%s"):format(uv.cwd(), M.COMMIT)
M.KVSERVER = M.ROOT .. "/build/kvserver"
M.KVCTL = M.ROOT .. "/build/kvctl"

--- The timeout of a program or a request.
M.TIMEOUT_MS = 600000

--- Runs a program that must succeed.
-- @tparam table command the program and its arguments; optionally `cwd` and `env`
-- @treturn string its standard output
function M.run(command)
  local result <const> = process.run {
    args = { table.unpack(command) }, cwd = command.cwd, env = command.env, timeout_ms = M.TIMEOUT_MS,
  }
  if result.code ~= 0 or result.signal ~= 0 then
    error(("%s: exit code %d, signal %d\n%s%s"):format(table.concat(command, " "), result.code, result.signal,
      result.stdout, result.stderr), 0)
  end
  return result.stdout
end

--- Runs a check, which must pass unless spec/releases/differences.lua lists it. A listed check must fail with the
-- listed error, and the changelog must have the listed heading.
-- @tparam string name the key in that file
-- @tparam function check raises an error if it fails
function M.check(name, check)
  local difference <const>, ok <const>, why <const> = differences[name], pcall(check)
  local message <const> = type(why) == "table" and why.message or tostring(why)
  if not difference then
    if not ok then error(name .. "\n" .. message, 0) end
    return
  end
  luassert(not ok, name .. " works; remove it from spec/releases/differences.lua")
  luassert.matches(difference.error, message, 1, true)
  local changelog <const> = directory.read_file "src/manual/changelog.md"
  luassert(changelog:find("# " .. difference.entry .. "\n", 1, true),
    ("%s: src/manual/changelog.md has no heading %q"):format(name, difference.entry))
  io.stderr:write(("DIFFERENCE %s\n  see %q in the changelog\n"):format(name, difference.entry))
end

return M
