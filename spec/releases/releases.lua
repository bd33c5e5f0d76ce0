--- The released commits, which `make test-releases` has built in build/releases/.
--
--     for _, release in ipairs(releases.list) do releases.run { release.kvserver, "--version" } end
local exceptions = require "spec.releases.exceptions"
local luassert = require "luassert"
local process = require "kvserver.process"
local uv = require "luv"

local M = {}

--- The timeout of a program or a request.
M.TIMEOUT_MS = 600000

--- The releases, oldest first: `commit`, the `format` of its data, and the paths `root`, `kvserver` and, if the release
-- has this program, `kvctl`. The Makefile reads the commits from these lines.
M.list = {
  { commit = "9aadc17", format = 1 },
  { commit = "c98920ce", format = 2 },
  { commit = "5b8ac32b", format = 2, has_kvctl = true },
  { commit = "e426a17d", format = 2, has_kvctl = true },
  { commit = "27483207", format = 2, has_kvctl = true },
  { commit = "bf8b7234", format = 2, has_kvctl = true },
  { commit = "bbd9bfc3", format = 2, has_kvctl = true },
  { commit = "34f608cb", format = 2, has_kvctl = true },
  { commit = "068a9846", format = 2, has_kvctl = true },
  { commit = "d9835891", format = 2, has_kvctl = true },
  { commit = "70da479a", format = 2, has_kvctl = true },
  { commit = "a7da2170", format = 2, has_kvctl = true },
  { commit = "9b8e07f6", format = 2, has_kvctl = true },
}
for _, release in ipairs(M.list) do
  release.root = ("%s/build/releases/%s"):format(uv.cwd(), release.commit)
  release.kvserver = release.root .. "/build/kvserver"
  release.kvctl = release.has_kvctl and release.root .. "/build/kvctl"
end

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

--- Runs a check. If spec/releases/exceptions.lua lists it, it must end as listed, and the reason is printed.
-- @tparam table release
-- @tparam string name the key in that file
-- @tparam function check gets the `correction` of the exception; raises an error if it fails
function M.check(release, name, check)
  local exception <const> = exceptions[release.commit][name] or {}
  local where <const>, ok <const>, why <const> = release.commit .. ": " .. name, pcall(check, exception.correction)
  local message <const> = type(why) == "table" and why.message or tostring(why)
  if exception.error then
    luassert(not ok, where .. " works; remove it from spec/releases/exceptions.lua")
    luassert.matches(exception.error, message, 1, true)
  elseif not ok then
    error(where .. "\n" .. message, 0)
  end
  if exception.reason then io.stderr:write(("EXCEPTION %s\n  %s\n"):format(where, exception.reason)) end
end

return M
