-- Tests how nodes and scripts react to SIGHUP, SIGUSR1 and SIGUSR2, to a closed pipe, and to a closed terminal.

local child = require "spec.support.child"
local client = require "kvserver.client"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local own_address = require "spec.support.own_address"
local process = require "kvserver.process"
local task = require "kvserver.task"
local terminal = require "spec.support.terminal"
local uv = require "luv"

local WAIT_MS <const> = 20000
local READY <const> = "ready on http://(%S+)\n"
local SIGUSR1_BIT <const> = 1 << (uv.constants.SIGUSR1 - 1)

local function caught_signals(pid)
  local file <close> = io.open(("/proc/%d/status"):format(pid))
  return file and tonumber(file:read("a"):match "SigCgt:%s*(%x+)", 16) or 0
end

-- Waits until the node has installed its signal handlers. An earlier signal would end the process.
local function wait_for_signal_handlers(node)
  assert(task.wait_until(function() return caught_signals(node.pid) & SIGUSR1_BIT ~= 0 end, WAIT_MS))
end

-- Sends SIGHUP, SIGUSR1 and SIGUSR2 to the node repeatedly, until the returned value is closed.
local function storm(node)
  local sender <const> = task.spawn(function()
    while true do
      for _, name in ipairs { "sighup", "sigusr1", "sigusr2" } do node:kill(name) end
      task.sleep(1)
    end
  end)
  return setmetatable({}, { __close = function() sender:cancel() end })
end

describe("SIGHUP, SIGUSR1 and SIGUSR2", function()
  it("do not end a node while it starts, serves, restarts or stops", function()
    local dir <close> = directory.new()
    local node <close> = process.spawn { args = {
      process.self(), "--listen", own_address.ANY_PORT, "--data", dir.path .. "/data", "--log-level", "error",
    } }
    wait_for_signal_handlers(node)
    local _ <close> = storm(node)
    local address = node:wait_line(READY, WAIT_MS)
    local c <close> = client.connect("http://" .. address)
    assert.is_true(c:put("k", "v").ok)
    local operator <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    operator:run "node.restart()"
    address = node:wait_line(READY .. ".*" .. READY, WAIT_MS) and node.stdout:match(READY .. "$")
    local again <close> = client.connect("http://" .. address)
    assert.equal("v", again:get("k").value)
    node:kill "sigterm"
    local result <const> = assert(node:wait(WAIT_MS))
    assert.same({ 0, 0, "" }, { result.code, result.signal, result.stderr })
  end)

  it("do not end a script, except for SIGHUP if the script was started without nohup", function()
    local source <const> = "print 'up' io.stdout:flush() require('kvserver.task').sleep(60000)"
    local file <close> = child.file(source)
    for _, case in ipairs { { "exec", 1 }, { "exec nohup", 15 } } do
      local how <const>, ending <const> = table.unpack(case)
      local script <close> = process.spawn {
        args = { "/bin/sh", "-c", how .. ' "$0" "$1"', process.self(), file.path },
      }
      script:wait_line("up", WAIT_MS)
      for _, name in ipairs { "sigusr1", "sigusr2", "sighup" } do script:kill(name) end
      if ending == uv.constants.SIGTERM then script:kill "sigterm" end -- it could overtake a SIGHUP that is pending
      assert.equal(ending, assert(script:wait(WAIT_MS)).signal, how)
    end
  end)
end)

describe("a closed pipe or socket", function()
  it("ends a script if it is the script's stdout; writes to any other closed pipe or socket return an error", function()
    local file <close> = child.file [[
      local uv, task = require "luv", require "kvserver.task"
      local near <const>, far <const> = uv.new_pipe(false), uv.new_pipe(false)
      local fds <const> = uv.socketpair(nil, nil, { nonblock = true }, { nonblock = true })
      near:open(fds[1])
      far:open(fds[2])
      far:close()
      local broken <const> = task.event()
      near:write("x", function(why) broken:set(why) end)
      while true do print(select(2, broken:wait())) end
    ]]
    local result <const> = process.run {
      args = { "/bin/sh", "-c", '"$0" "$1" | head -n 1', process.self(), file.path }, timeout_ms = WAIT_MS,
    }
    assert.same({ code = 0, signal = 0, stdout = "EPIPE\n", stderr = "" }, result)
  end)
end)

describe("closing a terminal", function()
  it("does not end a node that was started from that terminal", function()
    local t <close> = terminal.start { process.self(), "--memory", "--listen", "127.0.0.1:0" }
    t:expect "ready on http://"
    t:expect "\n"
    local address <const> = t.raw:match "http://(%S+)"
    t:hang_up()
    local c <close> = client.connect("http://" .. address)
    assert.is_true(c:put("k", "v").ok)
    uv.kill(t.pid, "sigterm")
    assert.equal(0, t:wait())
  end)
end)
