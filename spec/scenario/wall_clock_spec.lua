-- Tests when the user's Lua makes a simulation follow the wall clock. A simulation that follows it by mistake would
-- sleep for an hour, so each scenario runs in a child process with a timeout.
local child = require "spec.support.child"

local SAYS <const> = "follows the wall clock"

-- Runs scenarios one after the other. Returns how often each has said that it follows the wall clock.
local function remarks_of(...)
  local source = [[local kv, process, task, uv = require "kvserver.scenario", require "kvserver.process",
    require "kvserver.task", require "luv"
  local function sleep_beside_timer()
    local timer = uv.new_timer()
    timer:start(600000, 0, function() end)
    kv.sleep "5ms"
    timer:close()
  end
  ]]
  for _, body in ipairs { ... } do
    source = source .. ([[kv.scenario("s", { nodes = 1, timeout = "2h" }, function(c)
      kv.mark "begins"
      %s
    end)
    ]]):format(body)
  end
  local ended <const>, counts <const> = child.run({ "--script", "-", "--seed", "1" }, source), {}
  assert.equal(0, ended.code, ended.stdout .. ended.stderr)
  for line in ended.stdout:gmatch "[^\n]+" do
    if line:find "begins$" then counts[#counts + 1] = 0 end
    if line:find(SAYS, 1, true) then counts[#counts] = counts[#counts] + 1 end
  end
  return counts
end

describe("a simulation with the user's Lua", function()
  it("returns to virtual time when a timer or a process has ended, and says once that it had left it #long", function()
    assert.same({ 1 }, remarks_of [[
      c:connect()
      for _ = 1, 2 do
        sleep_beside_timer()
        kv.sleep "10m"
        assert.equal(0, process.run({ args = { "true" } }).code)
        kv.sleep "10m"
      end]])
  end)

  it("does not inherit the wall clock from an earlier scenario", function()
    assert.same({ 1, 0 }, remarks_of("c:connect() sleep_beside_timer()", 'c:connect() kv.sleep "2m"'))
  end)

  it("stays in virtual time beside a process if the code only reads the clock", function()
    assert.same({ 0 }, remarks_of [[
      local _ <close> = process.spawn { args = { "sleep", "600" } }
      local before = task.now_ms()
      kv.sleep "2m"
      assert.near(120000, task.now_ms() - before, 1)]])
  end)

  it("shows the clock that the scenario has read to its own coroutines, too", function()
    assert.same({ 0 }, remarks_of [[
      local before = task.now_ms()
      kv.sleep "2s"
      assert.near(2000, coroutine.wrap(function() return task.now_ms() - before end)(), 1)
      assert.near(2000, coroutine.wrap(task.now_ms)() - before, 1)]])
  end)

  it("shows the real clock to such a coroutine if the scenario has read none", function()
    assert.same({ 0 }, remarks_of [[
      coroutine.wrap(function()
        local before = task.now_ms()
        uv.sleep(5)
        assert.is_true(task.now_ms() > before)
      end)()]])
  end)

  it("leaves the real clock to the code that has created a kv.cluster, although a task reads the other", function()
    local ended <const> = child.run_script [[
      local kv, task = require "kvserver.scenario", require "kvserver.task"
      local c <close> = kv.cluster { nodes = 1 }
      local before = task.now_ms()
      assert(kv.spawn(function() return (task.now_ms()) end):join() < before)
      assert(task.now_ms() >= before and coroutine.wrap(task.now_ms)() >= before)]]
    assert.equal(0, ended.code, ended.stderr)
  end)

  it("runs a task that such a coroutine starts after the code has read the clock", function()
    assert.same({ 0 }, remarks_of [[
      local before, seen = task.now_ms(), nil
      coroutine.wrap(function() task.spawn(function() seen = task.now_ms() end) end)()
      kv.sleep "2s"
      assert.near(before, seen, 1)]])
  end)

  it("gives a callback real time only during kv.eventually, if the code has read the clock", function()
    assert.same({ 1 }, remarks_of [[
      local _ <close> = process.spawn { args = { "sleep", "600" } }
      local before, timer, has_rung = task.now_ms(), uv.new_timer(), false
      kv.eventually("the timer rings", "60s", function()
        if has_rung or timer:is_active() then return has_rung end
        timer:start(100, 0, function() has_rung = true end)
        return false
      end)
      assert.is_true(task.now_ms() > before)
      kv.sleep "2m"]])
  end)

  it("lets this clock advance while the code waits for a process #long", function()
    assert.same({ 1 }, remarks_of [[
      local helper <close> = process.spawn { args = { "sleep", "600" } }
      local deadline = task.now_ms() + 20
      repeat helper:wait(5) until task.now_ms() > deadline]])
  end)

  it("says once that programs need the wall clock #long", function()
    assert.same({ 1 }, remarks_of [[for _ = 1, 2 do assert.equal(0, c:program { "true" }:wait()) end]])
  end)
end)
