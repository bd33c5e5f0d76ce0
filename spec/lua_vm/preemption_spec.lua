-- Tests where a task can be preempted. Code that changes shared state relies on these rules (src/script/vm/task.h).
local task = require "kvserver.task"

local SLICES <const> = 12
local UPDATE <const> = [[
  local state = ...
  state.is_torn = true
  for _ = 1, 500 do pcall(math.abs, 1) end
  state.is_torn = false
]]

local function built_in(code)
  return assert(load(code, "@lua/kvserver/example.lua"))
end

-- Repeats step(state) in a task. Returns how often another task sees the middle of an update.
local function torn_count(step)
  local state, count = {}, 0
  local worker <const> = task.spawn(function() while true do step(state) end end)
  for _ = 1, SLICES do
    task.yield()
    if state.is_torn then count = count + 1 end
  end
  assert.equal("ready", worker:status())
  worker:cancel()
  return count
end

describe("a task", function()
  it("is not preempted in a short call of a built-in module", function()
    assert.equal(0, torn_count(built_in(UPDATE)))
  end)

  for name, pause in pairs { yield = task.yield, wait = function() task.spawn(function() end):join() end } do
    it(("is not preempted soon after a %s, even if a slow C function has used up its slice"):format(name), function()
      local update <const>, text <const>, state <const> = assert(load(UPDATE)), ("a"):rep(1500), {}
      local worker <const> = task.spawn(function()
        for _ = 1, 6 do -- together, the updates have more than 10,000 instructions
          text:find ".-b" -- takes quadratic time
          update(state)
          pause()
        end
      end)
      repeat
        task.yield()
        assert.is_falsy(state.is_torn)
      until worker:status() == "done" or worker:status() == "failed"
      worker:join()
    end)
  end

  it("is preempted in an endless loop of a built-in module", function()
    assert.is_true(torn_count(built_in "(...).is_torn = true while true do pcall(math.abs, 1) end") > 0)
  end)

  it("is preempted while a built-in module starts coroutines, and these are not", function()
    assert.equal(0, torn_count(built_in [[
      local state = ...
      while true do
        coroutine.wrap(function()
          state.is_torn = true
          for _ = 1, 50 do end
          state.is_torn = false
        end)()
      end
    ]]))
  end)
end)
