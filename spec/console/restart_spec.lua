-- Tests node.restart and node.stop in the console of a node that runs as a separate process.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local console = require "spec.support.console"
local datagrams = require "native.datagram"
local directory = require "spec.support.directory"
local httpclient = require "kvserver.httpclient"
local process = require "kvserver.process"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local WAIT_MS <const> = 60000
local READY <const> = "ready on http://[%d.]+:(%d+)\n"

local function start(dir, ...)
  local node <const> = process.spawn {
    args = { process.self(), "--data", "data", "--listen", cluster.own_host() .. ":7001", ... }, cwd = dir.path,
    env = { NOTIFY_SOCKET = dir.path .. "/notify", KEPT = "unchanged" },
  }
  node:wait_line(READY, WAIT_MS)
  return node, node.stdout:match("http://(%S+)")
end

-- Starts a node from a copy of the program, so that specs can replace or delete the file. Returns the process and the
-- path of the copy.
local function start_copy(dir)
  local path <const> = dir.path .. "/program"
  assert(uv.fs_copyfile(process.self(), path))
  local node <const> = process.spawn { args = { path, "--data", "data", "--listen", "127.0.0.1:0" }, cwd = dir.path }
  node:wait_line(READY, WAIT_MS)
  return node, path
end

-- Starts a read that waits for an index that is never reached. This read delays a stop of the node until the end of
-- the grace period.
local function start_endless_read(address)
  local host <const>, port = address:match "^(.+):(%d+)$"
  local reader <const> = httpclient.open { host = host, port = tonumber(port) }
  reader:start { target = "/kv/k?min_index=1000000" }
  local other <close> = client.connect(address)
  assert.is_true(other:healthz().ok)
  return reader
end

local function descriptors(pid)
  local kinds <const> = {}
  for name in uv.fs_scandir_next, assert(uv.fs_scandir(("/proc/%d/fd"):format(pid))) do
    local target <const> = uv.fs_readlink(("/proc/%d/fd/%s"):format(pid, name)) or "?"
    local kind <const> = target:gsub("%d+", "")
    kinds[#kinds + 1] = kind
  end
  table.sort(kinds)
  return kinds
end

local function datagram(socket)
  local text
  wait_until(function()
    text = socket:receive()
    return text
  end)
  return text
end

describe("node.restart", function()
  it("restarts the node in the same process, with the same data, arguments and environment", function()
    local dir <close> = directory.new()
    local manager <close> = datagrams.bind(dir.path .. "/notify")
    local node <close>, address = start(dir, "--log-level", "warn")
    assert.equal("READY=1", datagram(manager))
    local socket <const>, about = dir.path .. "/data/admin.sock", ("/proc/%d/"):format(node.pid)
    local c <close> = console.attach(socket, { rw = true })
    c:run "kv.put('a', '1')"
    local read <const> = directory.read_file
    local before <const> = { descriptors(node.pid), read(about .. "cmdline"), read(about .. "environ") }
    assert.is_true(c:run "node.restart()")
    wait_until(function() return c.node:why_closed() end)
    assert.equal("the node restarts", c.node:why_closed())
    wait_until(function() return select(2, node.stdout:gsub(READY, "")) == 2 end)
    assert.matches("^RELOADING=1\nMONOTONIC_USEC=%d+$", datagram(manager))
    assert.equal("READY=1", datagram(manager))
    local asker <close> = client.connect("http://" .. address)
    assert.equal("1", asker:get("a").value)
    asker:close()
    local again <close> = console.attach(socket)
    assert.equal(node.pid, again.node.about.pid)
    wait_until(function() return #descriptors(node.pid) <= #before[1] end)
    assert.same(before[2], read(about .. "cmdline"))
    -- The program removes this variable when it starts.
    local environment <const> = before[3]:gsub("KVSERVER_PARENT_PID=[%d.]+%z", "")
    assert.is_true(environment == read(about .. "environ"))
    node:kill("sigterm")
    assert.equal(0, assert(node:wait(WAIT_MS)).code)
    assert.equal("STOPPING=1", datagram(manager))
  end)

  it("follows a link that was switched to a new release, also through the working directory", function()
    for _, how in ipairs { { cwd = "", path = "current/kvserver" }, { cwd = "/current", path = "./kvserver" } } do
      local dir <close> = directory.new()
      for _, name in ipairs { "/old", "/new" } do assert(uv.fs_mkdir(dir.path .. name, tonumber("700", 8))) end
      assert(uv.fs_symlink(process.self(), dir.path .. "/old/kvserver"))
      dir:write("new/kvserver", "#!/bin/sh\necho the new release\n")
      assert(uv.fs_chmod(dir.path .. "/new/kvserver", tonumber("700", 8)))
      assert(uv.fs_symlink("old", dir.path .. "/current"))
      local node <close> = process.spawn {
        args = { how.path, "--memory", "--listen", "127.0.0.1:0", "--admin-socket", dir.path .. "/admin.sock" },
        cwd = dir.path .. how.cwd, env = { PWD = dir.path .. how.cwd },
      }
      node:wait_line(READY, WAIT_MS)
      assert(uv.fs_unlink(dir.path .. "/current"))
      assert(uv.fs_symlink("new", dir.path .. "/current"))
      local c <close> = console.attach(dir.path .. "/admin.sock", { rw = true })
      assert.is_true(c:run "node.restart()")
      assert.matches("\nthe new release\n$", assert(node:wait(WAIT_MS)).stdout)
    end
  end)

  it("is refused if the program file is missing, and exits with 1 if the file cannot be executed", function()
    local dir <close> = directory.new()
    local node <close>, path = start_copy(dir)
    local c <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    assert(uv.fs_rename(path, path .. ".away"))
    assert.matches(path .. ": this program file no longer exists", c:fail "node.restart()", 1, true)
    dir:write("program", "#!/no/such/interpreter\n")
    assert(uv.fs_chmod(path, tonumber("700", 8)))
    assert.is_true(c:run "node.restart()")
    local result <const> = assert(node:wait(WAIT_MS))
    assert.equal(1, result.code)
    assert.matches("kvserver: cannot restart: " .. path .. ": No such file or directory", result.stderr, 1, true)
  end)

  it("is cancelled by a signal that arrives while the node stops: the process exits and does not restart", function()
    local dir <close> = directory.new()
    local manager <close> = datagrams.bind(dir.path .. "/notify")
    local node <close>, address = start(dir)
    assert.equal("READY=1", datagram(manager))
    local c <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    local _ <close> = start_endless_read(address)
    manager:terminate_on_arrival(node.pid) -- the node sends RELOADING=1 when it begins to stop
    c:run "node.restart()"
    assert.equal(0, assert(node:wait(WAIT_MS)).code)
    assert.matches("^RELOADING=1", datagram(manager))
    assert.equal(1, select(2, node.stdout:gsub(READY, "")))
  end)

  it("is not cancelled by a SIGHUP that arrives after the hooks have ended", function()
    local dir <close> = directory.new()
    dir:write("hooks.lua", "")
    local manager <close> = datagrams.bind(dir.path .. "/notify")
    local node <close>, address = start(dir, "--hooks", "hooks.lua")
    assert.equal("READY=1", datagram(manager))
    local c <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    local _ <close> = start_endless_read(address)
    c:run "node.restart()"
    assert.matches("^RELOADING=1", datagram(manager))
    node:kill "sighup"
    node:wait_line(READY .. ".*" .. READY, WAIT_MS)
  end)

  it("starts the new program if the program file was replaced", function()
    local dir <close> = directory.new()
    local node <close>, path = start_copy(dir)
    local c <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    assert(uv.fs_unlink(path))
    dir:write("program", "#!/bin/sh\necho new program: $*\n")
    assert(uv.fs_chmod(path, tonumber("700", 8)))
    c:run "node.restart()"
    assert.equal(0, assert(node:wait(WAIT_MS)).code)
    assert.matches("new program: %-%-data data %-%-listen 127.0.0.1:0\n$", node.stdout)
  end)
end)

describe("node.stop", function()
  it("stops the node cleanly, like SIGTERM", function()
    local dir <close> = directory.new()
    local node <close> = start(dir)
    local c <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    assert.is_true(c:run "node.stop()")
    assert.equal(0, assert(node:wait(WAIT_MS)).code)
    assert.equal("the node stops", c.node:why_closed())
  end)
end)

describe("the admin socket of a node", function()
  it("is bound by its absolute path, so that /proc/net/unix shows where it is", function()
    local dir <close> = directory.new()
    local node <close> = start(dir)
    local real <const> = assert(uv.fs_realpath(dir.path))
    assert.matches(real .. "/data/admin.sock\n", directory.read_file("/proc/net/unix"), 1, true)
    node:kill()
  end)
end)
