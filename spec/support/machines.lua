--- Test machines: Debian containers with a real systemd and sshd, one on each test host (spec.support.hosts).
--
--     local site <close> = machines.open(3, "build/debian-machine")
--     print(site:run(1, "systemctl is-system-running").stdout)
--     site:power_off(2)
--
-- Each machine starts from the same root directory, and keeps its changes in memory. root can log in from every machine
-- to every other one. The machines have no route to anything else. This module needs root and systemd-nspawn.
local hosts = require "spec.support.hosts"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local BOOT_MS <const>, COMMAND_MS <const> = 120000, 300000
local PATH <const> = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

local Machines = {}
Machines.__index = Machines

--- Starts machines, and waits until they have booted.
-- @tparam integer count
-- @tparam string root the result of spec/support/machine.sh make
-- @return the machines, a `<close>` value; the field `net` has their hosts
function M.open(count, root)
  local self <const> = setmetatable({ net = assert(hosts.open(count)), containers = {}, pids = {} }, Machines)
  self.subnet = 0
  local is_open = false
  local _ <close> = setmetatable({}, { __close = function() return is_open or self:close() end })
  for host = 1, count do
    self.containers[host] = process.spawn {
      args = { "spec/support/machine.sh", "boot", root, self.net.namespaces[host], "host" .. host }, keeps_stdin = true,
    }
  end
  for host, container in ipairs(self.containers) do
    local has_started <const>, pid = pcall(container.wait_line, container, "systemd has the pid (%d+)\n", BOOT_MS)
    self.pids[host] = has_started and pid or error("a machine does not start: " .. container.stderr, 0)
    assert(task.wait_until(function() return self:run(host, "systemctl is-active ssh").code == 0 end, BOOT_MS),
      "a machine does not boot: " .. container.stderr)
  end
  is_open = true
  return self
end

--- Returns the arguments of a program that runs shell commands as root on a machine, in /root. The shell exits at the
-- first command that fails.
-- @tparam integer host
-- @tparam string commands
-- @treturn {string,...}
function Machines:shell(host, commands)
  local root <const> = uv.fs_stat(("/proc/%s/root"):format(self.pids[host]))
  assert(root and root.dev ~= uv.fs_stat("/").dev, "the machine is off") -- its pid can belong to another process now
  return {
    "nsenter", "--target", self.pids[host], "--all", "env", "-i", "-C", "/root", PATH, "HOME=/root", "LANG=C.UTF-8",
    "DEBIAN_FRONTEND=noninteractive", "bash", "-e", "-o", "pipefail", "-c", commands,
  }
end

--- Runs shell commands on a machine.
-- @tparam integer host
-- @tparam string commands
-- @tparam[opt] string stdin
-- @treturn table the result of kvserver.process.run
function Machines:run(host, commands, stdin)
  return process.run { args = self:shell(host, commands), stdin = stdin, timeout_ms = COMMAND_MS }
end

--- Returns the current IP address of a machine.
-- @tparam integer host
-- @treturn string
function Machines:ip(host)
  return ("10.77.%d.%d"):format(self.subnet, host)
end

--- Makes n1.DOMAIN, n2.DOMAIN, ... the only names of the machines. As after Debian's installer, each machine resolves
-- its own name to a loopback address.
-- @tparam string domain
function Machines:name(domain)
  for host, container in ipairs(self.containers) do
    local lines <const> = { "127.0.0.1 localhost\n" }
    for other in ipairs(self.containers) do
      lines[#lines + 1] = ("%s n%d.%s\n"):format(other == host and "127.0.1.1" or self:ip(other), other, domain)
    end
    if not container:wait(0) then assert(self:run(host, "cat >/etc/hosts", table.concat(lines)).code == 0) end
  end
end

--- Moves all machines to the next subnet. Their old addresses stop working; call `name` to publish the new ones.
function Machines:renumber()
  self.subnet = self.subnet + 1
  for host in ipairs(self.containers) do
    local result <const> = self.net:run(host, {
      args = { "ip", "-batch", "-" }, timeout_ms = COMMAND_MS,
      stdin = ("address flush dev wire0\naddress add %s/24 dev wire0\n"):format(self:ip(host)),
    })
    assert(result.code == 0, result.stderr)
  end
end

--- Kills all processes of a machine, and discards its files.
-- @tparam integer host
function Machines:power_off(host)
  local container <const> = self.containers[host]
  if container:wait(0) then return end
  container:write "off\n"
  container:wait(BOOT_MS)
end

--- Powers all machines off, and removes the hosts.
function Machines:close()
  for host in ipairs(self.containers) do self:power_off(host) end
  self.net:close()
end

Machines.__close = Machines.close

return M
