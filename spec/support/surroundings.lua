--- Changes the environment of child processes: overrides host names, hides paths, and makes the disk hang. The library
-- surroundings.c makes these changes inside the processes.
--
--     local around <close> = surroundings.new { names = { kv1 = "127.0.1.1", kv2 = "" }, hide = "/proc" }
--     local node <close> = process.spawn { args = { process.self(), "--memory" }, env = around.env }
--     around:set_names { kv1 = "" }                  -- from now on, lookups of kv1 never return
local directory = require "spec.support.directory"
local uv = require "luv"

local M = {}

local Surroundings = {}
Surroundings.__index = Surroundings

--- Replaces the table of host names.
-- @tparam {[string]=string} names maps each name to its addresses, separated by spaces. If a name maps to "", lookups
-- of this name never return
function Surroundings:set_names(names)
  local lines <const> = {}
  for name, addresses in pairs(names) do lines[#lines + 1] = (name .. " " .. addresses):gsub(" $", "") .. "\n" end
  self.dir:write("names.new", table.concat(lines))
  assert(os.rename(self.dir.path .. "/names.new", self.dir.path .. "/names"))
end

function Surroundings:hang_disk()
  self.dir:write("hang", "")
end

--- Delays each sync.
-- @tparam integer ms 0 ends the delay
function Surroundings:slow_disk(ms)
  self.dir:write("slow", ("."):rep(ms))
end

--- Makes the disk full, or gives it free space again. Needs the option `copy_on_write`.
function Surroundings:fill_disk(full)
  if full then self.dir:write("full", "") else assert(os.remove(self.dir.path .. "/full")) end
end

--- Returns the calls of fsync and fdatasync that the child processes have made so far.
-- @treturn {string,...} one string per call, such as "fsync /tmp"
function Surroundings:syncs()
  local calls <const> = {}
  for line in self.dir:read("syncs"):gmatch "[^\n]+" do calls[#calls + 1] = line end
  return calls
end

--- Returns how often the child processes have opened an IPv4 port.
-- @treturn integer
function Surroundings:ports_opened()
  return #self.dir:read "ports"
end

--- Returns whether a thread has asked for another priority. Under `nice`, the priority itself might not show this.
-- @treturn boolean
function Surroundings:has_set_priority()
  return uv.fs_stat(self.env.SURROUNDINGS_NICE) ~= nil
end

function Surroundings:__close()
  self.dir:remove()
end

--- Creates an environment for child processes.
-- @tparam table options `names`: see set_names; `hide`: a path that does not exist for these processes;
-- `copy_on_write`: all file systems pretend to be btrfs; `still_clock`: the monotonic clock stands still; `no_ipv6`:
-- the kernel has no IPv6; `no_clone3`: a sandbox denies clone3; `threads`: a process can start only so many
-- @return a `<close>` value; its field `env` has the environment variables to pass to kvserver.process
function M.new(options)
  local dir <const> = directory.new()
  local self <const> = setmetatable({ dir = dir }, Surroundings)
  self:set_names(options.names or {})
  self.env = {
    LD_PRELOAD = assert(package.searchpath("surroundings", os.getenv "KVSERVER_SPEC_CPATH" or "build/spec/?.so")),
    ASAN_OPTIONS = "verify_asan_link_order=0", -- surroundings.so is loaded before the ASan runtime
    SURROUNDINGS_NAMES = dir.path .. "/names", SURROUNDINGS_HIDE = options.hide,
    SURROUNDINGS_HANG = dir.path .. "/hang", SURROUNDINGS_SYNCS = dir.path .. "/syncs",
    SURROUNDINGS_SLOW = dir.path .. "/slow", SURROUNDINGS_STILL = options.still_clock and "1" or nil,
    SURROUNDINGS_FULL = options.copy_on_write and dir.path .. "/full" or nil, SURROUNDINGS_NICE = dir.path .. "/nice",
    SURROUNDINGS_THREADS = options.threads and tostring(options.threads),
    SURROUNDINGS_NO_IPV6 = options.no_ipv6 and "1" or nil, SURROUNDINGS_PORTS = dir.path .. "/ports",
    SURROUNDINGS_NO_CLONE3 = options.no_clone3 and "1" or nil,
  }
  return self
end

return M
