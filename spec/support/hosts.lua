--- Test hosts: network namespaces with real TCP between them, and with no route to any other host.
--
--     local net <close> = assert(hosts.open(2))
--     net:link(1, 2, { round_trip_ms = 60, mbit = 5 })
--     local node = net:spawn(1, { args = { process.self(), "--memory", "--insecure", "--listen", "10.77.0.1:7000" } })
--     node:wait_line "ready on"
--     net:run(2, { args = { "curl", hosts.ip(1) .. ":7000/livez" } })
--     print(net:bytes(1, 2))
--
-- Each host has its own loopback device and ports. All hosts share the files and the clock of this machine. The calling
-- process cannot connect to a host, so clients must run on a host, too. wire.c carries the packets.
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local M = {}

local TIMEOUT_MS <const> = 60000
local QUEUE_MS <const> = 100
local NEEDS <const> = "test hosts need the right to create user and network namespaces, read and write access to "
  .. "/dev/net/tun, and the programs cc, ip, unshare, nsenter and setpriv; run as root, or in a container with "
  .. "--privileged"
-- The route names the congestion control, so that results do not depend on the default of the machine.
local SETUP <const> = [[
link set lo up
link set wire0 txqueuelen 20000 up
address add %s/32 dev wire0
route add 10.77.0.0/24 dev wire0 congctl cubic
]]

local Hosts = {}
Hosts.__index = Hosts

--- Returns the IP address of a host.
-- @tparam integer host its number, from 1
-- @treturn string
function M.ip(host)
  return "10.77.0." .. host
end

local function expect_success(result)
  if result.code ~= 0 or result.signal ~= 0 then error(result.stderr, 0) end
end

local function create(self, count)
  local dir <close> = directory.new()
  local program <const> = dir.path .. "/wire"
  expect_success(process.run {
    args = { "cc", "-O2", "-D_GNU_SOURCE", "-o", program, "spec/support/wire.c" }, timeout_ms = TIMEOUT_MS,
  })
  self.wire = process.spawn { args = { "unshare", "--map-root-user", program, count }, keeps_stdin = true }
  local is_running <const>, line <const> = pcall(self.wire.wait_line, self.wire, "^(.-)\n", TIMEOUT_MS)
  if not is_running then error(self.wire.stderr, 0) end
  for descriptor in line:gmatch "%d+" do
    table.insert(self.namespaces, ("/proc/%d/fd/%s"):format(self.wire.pid, descriptor))
  end
  for host = 1, count do
    expect_success(self:run(host, {
      args = { "ip", "-batch", "-" }, stdin = SETUP:format(M.ip(host)), timeout_ms = TIMEOUT_MS,
      env = { PATH = os.getenv "PATH" .. ":/usr/sbin:/sbin" },
    }))
  end
end

--- Creates hosts. At first, their links have no delay, no loss and no limit.
-- @tparam integer count from 1 to 16
-- @return the hosts, a `<close>` value; or nil and a message that says what has failed, and what is needed
function M.open(count)
  local self <const> = setmetatable({ namespaces = {}, children = {}, commands = 0 }, Hosts)
  local ok <const>, why <const> = pcall(create, self, count)
  if ok then return self end
  self:close()
  return nil, ("cannot create test hosts (%s): %s"):format(tostring(why):match "[^\n]*", NEEDS)
end

-- Returns the options of kvserver.process that start a program on a host. Both wrappers keep the process id.
local function on_host(self, host, spec)
  local namespace <const> = self.namespaces[host] or error("there is no host " .. tostring(host), 3)
  local wrapped <const> = {}
  for name, value in pairs(spec) do wrapped[name] = value end
  wrapped.env = { no_proxy = "*", NO_PROXY = "*" }
  for name, value in pairs(spec.env or {}) do wrapped.env[name] = value end
  local args <const> = {
    "nsenter", "--preserve-credentials", ("--user=/proc/%d/ns/user"):format(self.wire.pid), "--net=" .. namespace,
    "setpriv", "--pdeathsig", "KILL",
  }
  wrapped.args = table.move(spec.args, 1, #spec.args, #args + 1, args)
  return wrapped
end

--- Starts a program on a host. It is killed when the hosts are closed, or when this process exits; its children are
-- not. The program sees itself as root, but has only the file permissions of the current user.
-- @tparam integer host
-- @tparam table spec the options of kvserver.process.spawn
-- @return the handle of the process
function Hosts:spawn(host, spec)
  local child <const> = process.spawn(on_host(self, host, spec))
  table.insert(self.children, child)
  return child
end

--- Runs a program on a host, and waits until it exits.
-- @tparam integer host
-- @tparam table spec the options of kvserver.process.run
-- @treturn table code, signal, stdout, stderr
function Hosts:run(host, spec)
  return process.run(on_host(self, host, spec))
end

-- Sends a line to wire.c, and returns the byte count of its reply.
local function command(self, ...)
  self.commands = self.commands + 1
  self.wire:write(table.concat({ ... }, " ") .. "\n")
  return math.tointeger(self.wire:wait_line(("\n%d (%%d+)\n"):format(self.commands), TIMEOUT_MS))
end

--- Replaces the settings of the link between two hosts. Each direction has its own rate and queue.
-- @tparam integer a
-- @tparam integer b
-- @tparam table settings
-- @tparam[opt=0] number settings.round_trip_ms
-- @tparam[opt=0] number settings.loss the probability that a packet is lost; 1 cuts the link
-- @tparam[opt] number settings.mbit the rate in Mbit/s, including IP and TCP headers (default: unlimited)
-- @tparam[opt=100] number settings.queue_ms with `mbit`: a packet that would wait longer for its turn is dropped
function Hosts:link(a, b, settings)
  local delay_ms <const> = (settings.round_trip_ms or 0) / 2
  for from, to in pairs { [a] = b, [b] = a } do
    command(self, from, to, delay_ms, settings.loss or 0, settings.mbit or 0, settings.queue_ms or QUEUE_MS)
  end
end

--- Returns the bytes that one direction of a link has delivered so far, including IP and TCP headers.
-- @tparam integer from
-- @tparam integer to
-- @treturn integer
function Hosts:bytes(from, to)
  return command(self, from, to)
end

--- Kills the programs that `spawn` has started, and removes the hosts.
function Hosts:close()
  for _, child in ipairs(self.children) do child:destroy() end
  if self.wire then self.wire:destroy() end
end

Hosts.__close = Hosts.close

return M
