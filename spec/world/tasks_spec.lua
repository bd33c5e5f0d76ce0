-- Tests tasks in real time: how the main task of a scenario waits, and how it ends.
local task = require "kvserver.task"
local tasks = require "kvserver.world.tasks"
local World = require("kvserver.world").World

local LONG_MS <const> = 60000

-- Returns a world without nodes.
local function world_of(own)
  return setmetatable({ tasks = own, poll_ms = 1 }, { __index = World })
end

-- Reports a failure while the main task waits. Checks that the main task then ends soon, with this failure.
local function fail_while(wait)
  local own <const> = tasks.new()
  own:spawn(function()
    own:sleep(10)
    own:fail { failed = "why" }
  end)
  local ok, why = own:run(function() wait(own) end)
  assert.is_false(ok)
  assert.same({ failed = "why" }, why)
  assert.is_true(own:now() < LONG_MS)
end

describe("a failure in a scenario", function()
  it("ends the main task during a sleep", function()
    fail_while(function(own) own:sleep(LONG_MS) end)
  end)

  it("ends the main task during a wait for a condition", function()
    fail_while(function(own) world_of(own):wait_until(function() return false end, LONG_MS) end)
  end)

  it("ends the main task during a wait for another task", function()
    fail_while(function(own) own:spawn(own.sleep, own, LONG_MS):join() end)
  end)

  it("ends the main task during a wait in another module", function()
    fail_while(function() task.sleep(LONG_MS) end)
  end)

  it("ends the main task during a wait inside a coroutine", function()
    fail_while(function(own) coroutine.wrap(function() own:sleep(LONG_MS) end)() end)
  end)

  it("ends the main task during a wait inside a pcall", function()
    fail_while(function(own)
      repeat until pcall(own.sleep, own, LONG_MS)
    end)
  end)

  it("closes the `<close>` variables of the main task", function()
    local closed = false
    fail_while(function(own)
      local _ <close> = setmetatable({}, { __close = function() closed = true end })
      repeat task.sleep(LONG_MS) until own == nil
    end)
    assert.is_true(closed)
  end)

  it("is ignored if another failure was reported before", function()
    local own <const> = tasks.new()
    local _, why = own:run(function()
      own:fail "first"
      own:fail "second"
      own:sleep(LONG_MS)
    end)
    assert.equal("first", why)
  end)

  it("is still the first one when code outside the tasks waits", function()
    local own <const> = tasks.new()
    own:fail "first"
    own:fail "second"
    assert.has_error(function() own:sleep(LONG_MS) end, "first")
  end)

  it("ends no wait after `recover`, but the next failure does", function()
    local own <const> = tasks.new()
    own:fail "first"
    own:recover()
    assert.is_true((pcall(own.sleep, own, 1)))
    own:fail "second"
    assert.has_error(function() own:sleep(LONG_MS) end, "second")
  end)

  it("contains the position of the error if a task raised an error", function()
    local own <const> = tasks.new()
    own:spawn(function() error "an error" end)
    local ok, why, trace = own:run(function() own:sleep(LONG_MS) end)
    assert.is_false(ok)
    assert.matches("tasks_spec.lua:%d+: an error$", why)
    assert.equal("spec/world/tasks_spec.lua", trace[1].file)
  end)

  it("can also be an error that the main task itself raises", function()
    local own <const> = tasks.new()
    local ok <const>, why <const>, trace <const> = own:run(function() error({ failed = "x" }, 0) end)
    assert.same({ false, { failed = "x" }, "spec/world/tasks_spec.lua" }, { ok, why, trace[1].file })
  end)
end)

describe("a main task that returns", function()
  it("ends the other tasks", function()
    local own <const>, ended = tasks.new(), false
    local ok <const> = own:run(function()
      own:spawn(function()
        local _ <close> = setmetatable({}, { __close = function() ended = true end })
        own:sleep(LONG_MS)
      end)
      own:sleep(1)
    end)
    assert.is_true(ok)
    assert.is_true(ended)
  end)

  it("can be followed by another main task", function()
    local own <const> = tasks.new()
    assert.is_true((own:run(function() own:sleep(1) end)))
    assert.is_true((own:run(function() own:sleep(1) end)))
  end)
end)

describe("a task in real time", function()
  it("passes its results or its error to `join`; a cancelled task passes no values", function()
    local own <const> = tasks.new()
    assert.same({ 1, nil, 3, n = 3 }, table.pack(own:spawn(function(...) return ... end, 1, nil, 3):join()))
    local cancelled <const> = own:spawn(own.sleep, own, LONG_MS)
    cancelled:cancel()
    assert.equal(0, select("#", cancelled:join()))
    local failing <const> = own:spawn(error, { failed = "x" }, 0)
    assert.same({ false, { failed = "x" } }, { pcall(failing.join, failing) })
  end)
end)

describe("the time of tasks", function()
  it("is measured in fractions of milliseconds, and a sleep is never too short", function()
    local own <const> = tasks.new()
    own:sleep(3)
    assert.is_true(own:now() >= 3 and own:now() < LONG_MS)
    assert.equal("float", math.type(own:now()))
    own:sleep(-1)
  end)

  it("limits a wait for a condition that never becomes true", function()
    local now, looks = 0, {}
    local world <const> = world_of { now = function() return now end, sleep = function(_, ms) now = now + ms end }
    assert.is_nil(world:wait_until(function() looks[#looks + 1] = now end, 2.5))
    assert.same({ 0, 1, 2, 2.5 }, looks)
    assert.is_nil(world:wait_until(function() return false end, -1))
    assert.equal(2.5, now)
  end)

  it("advances while a task polls a condition, even if the condition itself waits", function()
    local own <const>, looks = tasks.new(), 0
    assert.equal("there", world_of(own):wait_until(function()
      task.sleep(1)
      looks = looks + 1
      return looks == 3 and "there"
    end, LONG_MS))
  end)
end)

describe("a task of a scenario", function()
  it("counts as running until it ends or is cancelled, also while it waits", function()
    local own <const>, done <const> = tasks.new(), task.event()
    local ending <const>, cancelled <const> = own:spawn(done.wait, done), own:spawn(done.wait, done)
    task.yield()
    cancelled:cancel()
    local before <const> = { ending:is_running(), cancelled:is_running() }
    done:set()
    ending:join()
    assert.same({ true, false }, before)
    assert.is_false(ending:is_running())
  end)
end)
