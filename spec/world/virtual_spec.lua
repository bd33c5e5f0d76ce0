-- Tests tasks in virtual time: the order in which they run, their failures, and how the clock advances.
local virtual = require "kvserver.world.virtual"

-- Creates tasks with a simulated clock. `responses` maps the key of a request to the time of its response in ms.
local function new(responses)
  local now, last, log = 0, 0, {}
  local function next_response(limit)
    local at = limit
    for _, moment in pairs(responses or {}) do
      if moment > now and moment < at then at = moment end
    end
    return at
  end
  local tasks = virtual.new {
    now = function() return now end,
    advance = function(ms)
      now = next_response(now + ms)
      return true
    end,
    ended = function()
      local keys = {}
      for key, moment in pairs(responses or {}) do
        if moment > last and moment <= now then keys[#keys + 1] = key end
      end
      last = now
      table.sort(keys)
      return keys
    end,
  }
  local function note(text) log[#log + 1] = ("%d %s"):format(now, text) end
  local function sleep(ms) tasks:wait { at = now + ms } end
  return tasks, note, sleep, log
end

describe("virtual tasks", function()
  it("run in the order in which they became ready, and time advances when all of them wait", function()
    local tasks, note, sleep, log = new()
    local function walker(name, ms)
      return function()
        note(name .. " begins")
        sleep(ms)
        note(name .. " ends")
      end
    end
    tasks:run(function()
      local slow, quick = tasks:spawn(walker("slow", 20)), tasks:spawn(walker("quick", 5))
      note "main task"
      slow:join()
      quick:join()
    end)
    assert.same({
      "0 main task", "0 slow begins", "0 quick begins", "5 quick ends", "20 slow ends",
    }, log)
  end)

  it("advance the clock in a sleep for the rounding error that another clock has left until its deadline", function()
    local tasks = new()
    tasks:sleep(120000)
    tasks:sleep(0)
    assert.equal(120000, tasks.now())
    tasks:sleep(1e-12)
    assert.is_true(tasks.now() > 120000)
  end)

  it("that wake at the same time run in the order in which they began to wait", function()
    local tasks, note, sleep, log = new()
    tasks:run(function()
      local list = {}
      for i = 1, 4 do
        list[i] = tasks:spawn(function()
          sleep(10)
          note(tostring(i))
        end)
      end
      for _, one in ipairs(list) do one:join() end
    end)
    assert.same({ "10 1", "10 2", "10 3", "10 4" }, log)
  end)

  it("can wait for a response until a deadline", function()
    local tasks, note, _, log = new { [7] = 30 }
    tasks:run(function()
      note(tostring(tasks:wait { key = 7, at = 100 }))
      note(tostring(tasks:wait { key = 8, at = 100 }))
    end)
    assert.same({ "30 true", "100 nil" }, log)
  end)

  it("pass their return values and errors to the task that joins them", function()
    local tasks = new()
    local ok, why = tasks:run(function()
      local a, b = tasks:spawn(function(x) return x, x + 1 end, 41):join()
      assert.same({ 41, 42 }, { a, b })
      tasks:spawn(function() error({ code = 7 }, 0) end):join()
    end)
    assert.is_false(ok)
    assert.same({ code = 7 }, why)
  end)

  it("propagate their errors to the main task, which then ends", function()
    local tasks, note, sleep, log = new()
    local ok, why = tasks:run(function()
      tasks:spawn(function()
        sleep(10)
        error("broken", 0)
      end)
      sleep(1000)
      note "never"
    end)
    assert.same({ false, "broken" }, { ok, why })
    assert.same({}, log)
  end)

  it("close their `<close>` variables when they are cancelled, and do not continue", function()
    local tasks, note, sleep, log = new()
    tasks:run(function()
      local one = tasks:spawn(function()
        local _ <close> = setmetatable({}, { __close = function() note "closed" end })
        sleep(10)
        note "never"
      end)
      sleep(5)
      one:cancel()
      one:join()
      sleep(50)
    end)
    assert.same({ "5 closed" }, log)
  end)

  it("are cancelled if they still wait when the main task ends", function()
    local tasks, note, sleep, log = new()
    tasks:run(function()
      tasks:spawn(function()
        local _ <close> = setmetatable({}, { __close = function() note "closed" end })
        sleep(1000)
      end)
      sleep(5)
    end)
    assert.same({ "5 closed" }, log)
  end)

  it("can wait inside a coroutine that they have created", function()
    local tasks, note, sleep, log = new()
    tasks:run(function()
      tasks:spawn(function()
        sleep(3)
        note "other task"
      end)
      local step = coroutine.wrap(function()
        sleep(10)
        coroutine.yield "yielded"
      end)
      note(step())
    end)
    assert.same({ "3 other task", "10 yielded" }, log)
  end)

  it("also run while code outside of any task waits", function()
    local tasks, note, sleep, log = new()
    tasks:spawn(function()
      sleep(3)
      note "a task"
    end)
    sleep(10)
    note "outside"
    assert.same({ "3 a task", "10 outside" }, log)
  end)
end)
