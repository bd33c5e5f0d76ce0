local child_support = require "spec.support.child"
local clock = require "native.clock"
local directory = require "spec.support.directory"
local is_alive = require "spec.support.is_alive"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local function sh(script, more)
  local spec = { args = { "/bin/sh", "-c", script }, timeout_ms = 20000 }
  for key, value in pairs(more or {}) do spec[key] = value end
  return spec
end

describe("process.run", function()
  it("returns the exit code, stdout and stderr", function()
    assert.are.same({ code = 3, signal = 0, stdout = "out", stderr = "err" },
      process.run(sh("printf out; printf err >&2; exit 3")))
  end)

  it("writes the given text to stdin, and then closes stdin", function()
    assert.are.equal("text", process.run(sh("cat", { stdin = "text" })).stdout)
    assert.are.equal("", process.run(sh("cat")).stdout)
  end)

  it("keeps stdin open for later input if asked to", function()
    local child <close> = process.spawn(sh("read a; echo got $a; head -n1", { stdin = "1\n", keeps_stdin = true }))
    child:wait_line "got 1"
    child:write "2\n"
    assert.are.equal("got 1\n2\n", child:wait().stdout)
  end)

  it("accepts a child that does not read its stdin", function()
    assert.are.equal(0, process.run(sh("exit 0", { stdin = ("x"):rep(1000000) })).code)
  end)

  it("returns output that is larger than the buffer of a pipe", function()
    assert.are.equal(1000000, #process.run(sh("yes | head -c 1000000")).stdout)
  end)

  it("returns the signal that ended the child", function()
    local result = process.run(sh("kill -TERM $$"))
    assert.are.same({ 0, 15 }, { result.code, result.signal })
  end)

  it("can add variables to the environment of the child, and remove variables from this environment", function()
    local result = process.run(sh("echo $KV_ADDED $HOME", { env = { KV_ADDED = "yes", HOME = false } }))
    assert.are.equal("yes\n", result.stdout)
  end)

  it("kills the child after the timeout, and raises an error that contains the child's output", function()
    local _ <close> = virtual_time.start()
    local dir <close> = directory.new()
    local expire <const> = task.spawn(function()
      wait_until(function() return uv.fs_stat(dir.path .. "/printed") end)
      clock.advance(60000)
    end)
    local script <const> = "echo partial; echo $$ >&2; : >printed; exec sleep 600"
    local ok, why = pcall(process.run, sh(script, { cwd = dir.path, timeout_ms = 60000 }))
    expire:join()
    assert.is_false(ok)
    assert.matches("timeout\nstdout: partial\n", why, 1, true)
    local pid = tonumber(why:match("stderr: (%d+)"))
    wait_until(function() return not is_alive(pid) end)
  end)

  it("raises an error if the program does not exist", function()
    assert.error_matches(function() process.run { args = { "/nowhere/program" } } end, "/nowhere/program: ENOENT")
  end)
end)

describe("the handle of a child process", function()
  it("waits until the child prints a matching line, and returns the captures of the pattern", function()
    local child <close> = process.spawn(sh("echo ready on 4711; exec sleep 120"))
    -- The child and the timeout outlast wait_until, so only the line can end the wait.
    local waiter <const> = task.spawn(child.wait_line, child, "ready on (%d+)", 120000)
    wait_until(function() return waiter:status() == "done" end)
    assert.are.equal("4711", waiter:join())
  end)

  it("raises an error that contains the output if the child ends without printing the line", function()
    local child <close> = process.spawn(sh("echo something else"))
    local ok, why = pcall(child.wait_line, child, "ready", 10000)
    assert.is_false(ok)
    assert.matches("did not print \"ready\" before it ended\nstdout: something else", why, 1, true)
  end)

  it("kills the child when the handle is closed", function()
    local pid
    do
      local child <close> = process.spawn(sh("exec sleep 60"))
      pid = child.pid
      assert.is_true(is_alive(pid))
    end
    wait_until(function() return not is_alive(pid) end)
  end)

  it("can append the child's stderr to a file", function()
    local file <close> = child_support.file "before\n"
    for i = 1, 2 do
      local child <close> = process.spawn(sh("echo out; echo err " .. i .. " >&2", { stderr = { path = file.path } }))
      assert.are.same({ code = 0, signal = 0, stdout = "out\n", stderr = "" }, child:wait(10000))
    end
    local log <close> = io.open(file.path)
    assert.are.equal("before\nerr 1\nerr 2\n", log:read "a")
    assert.error_matches(function() process.spawn(sh("true", { stderr = { path = "/nowhere/log" } })) end, "ENOENT")
  end)

  it("has a destroy method that kills even a child that SIGSTOP has paused, and waits until the child exits", function()
    local child <close> = process.spawn(sh("exec sleep 60"))
    child:kill("sigstop")
    child:destroy()
    assert.is_false(is_alive(child.pid))
    child:destroy()
    assert.are.equal(9, child:wait(10000).signal)
    child:destroy()
  end)

  it("sends signals, but not to a child that has ended", function()
    local child <close> = process.spawn(sh("exec sleep 60"))
    child:kill("sigterm")
    assert.are.equal(15, child:wait(10000).signal)
    child:kill("sigterm")
  end)

  it("returns nil and 'timeout' if the child is still running after the timeout of wait", function()
    local child <close> = process.spawn(sh("exec sleep 60"))
    assert.are.same({ nil, "timeout" }, { child:wait(10) })
  end)

  it("makes a kvserver child end with its parent, even if the parent is killed", function()
    local parent <close> = process.spawn {
      args = { process.self(), "-" },
      stdin = [[
        local process = require "kvserver.process"
        local child = process.spawn { args = { process.self(), "-" },
          stdin = "print 'up' io.stdout:flush() require('kvserver.task').sleep(60000)" }
        child:wait_line("up")
        print("child " .. child.pid)
        io.stdout:flush()
        require("kvserver.task").sleep(60000)
      ]],
    }
    local grandchild = tonumber(parent:wait_line("child (%d+)", 20000))
    assert.is_true(is_alive(grandchild))
    parent:kill("sigkill")
    wait_until(function() return not is_alive(grandchild) end)
  end)
end)
