local native_loop = require "native.loop"
local uv = require "luv"

describe("loop", function()
  it("runs the hooks in the order in which they were added, at the end of a turn after the callbacks", function()
    local loop <close> = native_loop.create()
    local trace = {}
    local first <close> = loop:hook(function() trace[#trace + 1] = "first" end)
    local second <close> = loop:hook(function() trace[#trace + 1] = "second" end)
    local timer <close> = loop:timer(function() trace[#trace + 1] = "timer" end)
    timer:arm(1)
    loop:turn(true)
    assert.same({ "timer", "first", "second" }, trace)
    assert.is_not_nil(first)
    assert.is_not_nil(second)
  end)

  it("allows a hook to remove itself or another hook, and to add a hook that still runs in the same turn", function()
    local loop <close> = native_loop.create()
    local trace, first, second, late = {}, nil, nil, nil
    first = loop:hook(function()
      trace[#trace + 1] = "first"
      first:remove()
      second:remove()
      late = loop:hook(function() trace[#trace + 1] = "late" end)
    end)
    second = loop:hook(function() trace[#trace + 1] = "second" end)
    local third <close> = loop:hook(function() trace[#trace + 1] = "third" end)
    loop:turn()
    loop:turn()
    assert.same({ "first", "third", "late", "third", "late" }, trace)
    assert.is_not_nil(third)
    late:remove()
  end)

  it("does not block in the first turn after a call of wake", function()
    local loop <close> = native_loop.create()
    local fired = 0
    local timer <close> = loop:timer(function() fired = fired + 1 end)
    timer:arm(60000)
    loop:wake()
    assert.is_true(loop:turn(true))
    assert.equal(0, fired) -- the turn did not wait for the timer
    assert.is_false(loop:blocked())
    timer:arm(1)
    loop:turn(true)
    assert.same({ true, 1 }, { loop:blocked(), fired })
  end)

  it("ignores a call of wake in a callback: the next turn still blocks", function()
    local loop <close> = native_loop.create()
    local fired = {}
    local first <close> = loop:timer(function()
      loop:wake()
      fired[#fired + 1] = "first"
    end)
    local second <close> = loop:timer(function() fired[#fired + 1] = "second" end)
    first:arm(1)
    loop:turn(true)
    second:arm(1)
    loop:turn(true)
    assert.is_true(loop:blocked())
    assert.same({ "first", "second" }, fired)
  end)

  it("needs another turn for a due hook only if the hook has already run in this turn", function()
    local loop <close> = native_loop.create()
    local due
    local earlier <close> = loop:hook(function() end)
    local middle <close> = loop:hook(function() if due then due:make_due() end end)
    local later <close> = loop:hook(function() end)
    due = later
    assert.is_false(loop:turn())
    due = earlier
    assert.is_true(loop:turn())
    due = nil
    local timer <close> = loop:timer(function() due = middle end)
    timer:arm(60000)
    loop:turn(true)
    assert.is_nil(due) -- the turn did not wait for the timer
    timer:disarm()
    assert.is_false(loop:turn())
  end)

  it("reports after a turn whether there is still an event to wait for", function()
    local loop <close> = native_loop.create()
    local timer <close> = loop:timer(function() end)
    assert.is_false(loop:turn())
    timer:arm(60000)
    assert.is_true(loop:turn())
    timer:disarm()
    assert.is_false(loop:turn(true)) -- without an event to wait for, the turn does not block
  end)

  it("fires a timer once, after the delay that was set last", function()
    local loop <close> = native_loop.create()
    local fired_ms
    local timer <close> = loop:timer(function() fired_ms = loop:now_ms() end)
    timer:arm(1)
    local start_ms = loop:now_ms()
    timer:arm(30)
    while loop:turn(true) do end -- libuv ends a turn early if its wait is interrupted twice
    assert.is_true(fired_ms - start_ms >= 29, "after " .. fired_ms - start_ms)
    fired_ms = nil
    loop:turn()
    assert.is_nil(fired_ms)
  end)

  it("does not wait for later timers in a turn in which a timer was already due", function()
    local loop <close> = native_loop.create()
    local fired = {}
    local due <close> = loop:timer(function() fired[#fired + 1] = "due" end)
    local later <close> = loop:timer(function() fired[#fired + 1] = "later" end)
    due:arm(0)
    later:arm(10000)
    loop:turn(true)
    assert.same({ "due" }, fired)
  end)

  it("counts the delay of a timer from the call of arm, not from the last turn", function()
    local loop <close> = native_loop.create()
    loop:turn()
    local busy_until = os.clock() + 0.05
    repeat until os.clock() > busy_until -- time passes between turns
    local fired = false
    local timer <close> = loop:timer(function() fired = true end)
    local armed_ns = uv.hrtime() -- loop:now_ms() would update the clock of the loop
    timer:arm(30)
    loop:turn()
    assert.is_true(not fired or uv.hrtime() - armed_ns >= 25e6)
  end)

  it("keeps its clock constant during a turn, and updates it between turns", function()
    local loop <close> = native_loop.create()
    local before_ms, after_ms, inside
    local hook <close> = loop:hook(function()
      before_ms = loop:now_ms()
      local busy_until = os.clock() + 0.01
      repeat until os.clock() > busy_until
      after_ms = loop:now_ms()
      inside = loop:in_turn()
    end)
    loop:turn()
    assert.is_not_nil(hook)
    assert.is_true(inside)
    assert.is_false(loop:in_turn())
    assert.equal(before_ms, after_ms)
    assert.is_true(loop:now_ms() > after_ms)
  end)
end)
