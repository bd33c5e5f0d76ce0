local child = require "spec.support.child"
local children = require "kvserver.scenario.run.children"
local task = require "kvserver.task"

local TIMEOUT_MS <const> = 60000

local function run(code, spec)
  local script <close> = child.file('local children = require "kvserver.scenario.run.children"\n' .. code)
  spec = spec or {}
  spec.arguments, spec.timeout_ms = { "--script", script.path }, spec.timeout_ms or TIMEOUT_MS
  return children.run(spec)
end

describe("a run in a child process", function()
  it("delivers the messages from before a crash, and tells how the child has ended", function()
    local ended <const> = run [[
      print "hello"
      children.send("seed", { seed = 4 })
      local uv = require "luv"
      uv.kill(uv.os_getpid(), "sigkill")
    ]]
    assert.same({ { event = "seed", value = { seed = 4 } } }, ended.messages)
    assert.same({ false, false }, { ended.has_succeeded, ended.has_timed_out })
    assert.equal("the program ended with exit code 0, signal 9\nhello\n", ended.why)
  end)

  it("ends after its timeout", function()
    local ended <const> = run('require("kvserver.task").sleep(3600000)', { timeout_ms = 10 })
    assert.same({ false, true }, { ended.has_succeeded, ended.has_timed_out })
  end)

  it("has no result if it is cancelled", function()
    assert.is_nil(run('require("kvserver.task").sleep(3600000)', { is_cancelled = function() return true end }))
  end)
end)

describe("parallel runs", function()
  it("end with the task that waits for them", function()
    local active = 0
    local parent <const> = task.spawn(children.in_parallel, 3, function()
      active = active + 1
      local _ <close> = setmetatable({}, { __close = function() active = active - 1 end })
      task.event():wait()
    end)
    assert.is_true(task.wait_until(function() return active == 3 end, TIMEOUT_MS))
    parent:cancel()
    assert.is_true(task.wait_until(function() return active == 0 end, TIMEOUT_MS))
  end)
end)
