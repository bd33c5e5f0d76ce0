-- Tests one run of a scenario: its verdict, the conditions that must hold during the run, and the cleanup.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local execution = require "kvserver.scenario.run.execution"

local function run(f, options, how)
  local settings = { world = "sim", seed = 1 }
  for name, value in pairs(how or {}) do settings[name] = value end
  local result = execution.run("a scenario", options or {}, f, settings)
  if result.cluster then result.cluster:destroy() end
  return result
end

describe("a scenario", function()
  it("passes when its function returns", function()
    local result = run(function(c) c:wait_leader() end)
    assert.same({ "pass", nil }, { result.verdict, result.why })
    assert.is_true(result.ms > 0)
    assert.is_true(result.events > 0)
  end)

  it("fails when an assertion fails, and names the line", function()
    local result = run(function() assert.equal(1, 2) end)
    assert.equal("fail", result.verdict)
    assert.matches("execution_spec.lua:%d+: Expected objects to be equal", result.why)
  end)

  it("fails when a wait times out, and reports the state of the nodes", function()
    local result = run(function(c)
      c:node(1):kill()
      c:wait_leader { among = { c:node(1) }, within = "50ms" }
    end)
    assert.matches("^no leader %(n1 down; n2 %l+, term %d+, applied %d+; .*%) within 50ms$", result.why)
  end)

  it("fails when kv.eventually times out, and names the condition", function()
    local result = run(function() kv.eventually("the list is empty", "50ms", function() return false end) end)
    assert.equal("the list is empty: this did not happen within 50ms", result.why)
  end)

  it("gets the return value of a kv.eventually condition, even if the condition itself waits", function()
    local result = run(function(c)
      local client = c:client()
      local answer = kv.eventually("a put succeeds", "5s", function()
        local put = client:put("k", "v")
        return put.outcome == "ok" and put
      end)
      assert.equal("ok", answer.outcome)
    end)
    assert.equal("pass", result.verdict, result.why)
  end)

  it("fails when it takes longer than its timeout", function()
    local result = run(function() kv.sleep "1m" end, { timeout = "2s" })
    assert.equal("fail", result.verdict)
    assert.matches("^timeout: the scenario is still running after 2%.", result.why)
  end)

  it("gets a longer timeout with --for", function()
    local how <const> = { for_time = "10s" }
    local function long() kv.sleep(kv.duration "1s") end
    local result = run(long, { timeout = "2s" }, how)
    assert.equal("pass", result.verdict, result.why)
    assert.is_true(result.ms >= 10000)
    assert.is_true(run(long, { timeout = "2s" }).ms < 2000)
  end)

  it("is skipped if its world lacks a feature that the scenario uses or declares in `needs`", function()
    local begun = false
    local result = run(function() begun = true end, { needs = { "net.cut", "swap_disk" } })
    assert.same({ "skipped", "the world sim does not support swap_disk: each simulation has one cluster" },
      { result.verdict, result.why })
    assert.is_false(begun)
    assert.equal("skipped", run(function(c) c:node(1):swap_disk(c:node(1)) end).verdict)
  end)

  it("can ask which features its world has", function()
    run(function(c)
      assert.is_true(c:can "net.cut")
      assert.same({ false, "each simulation has one cluster" }, { c:can "swap_disk" })
    end)
  end)

  it("fails when a spawned task fails", function()
    local result = run(function()
      kv.spawn(function() error { failed = "failed on purpose" } end)
      kv.sleep "10s"
    end)
    assert.same({ "fail", "failed on purpose" }, { result.verdict, result.why })
  end)

  it("can wait for a spawned task, and gets the return values of the task", function()
    local result = run(function()
      local both = kv.spawn(function(a) return a, kv.now() end, "a")
      local a, at = both:join()
      assert.equal("a", a)
      assert.is_number(at)
    end)
    assert.equal("pass", result.verdict, result.why)
  end)

  it("fails when a node exits by itself, unless the scenario expects this", function()
    local function break_disk(c)
      c:node(1).disk:fail_fsync()
      c:node(1).may_die = nil
      c:client({ timeout = "10s" }):put("k", "v")
      c:wait_applied { index = 100, within = "2s" }
    end
    assert.matches("^n1 ended by itself: ", run(break_disk).why)
    local meant = run(function(c)
      c:node(1).disk:fail_fsync()
      c:client():put("k", "v")
      assert.is_string(c:node(1):wait_death())
    end)
    assert.equal("pass", meant.verdict, meant.why)
  end)

  it("undoes its faults at the end", function()
    local node, world
    execution.run("a scenario", {}, function(c)
      node, world = c:node(1), c.world
      c:node(2):pause()
      c.net:isolate(node)
      node.disk:slow "50ms"
    end, { world = "sim", seed = 1 })
    assert.equal("up", (world:state "n2"))
    assert.is_nil(next(node.disk.state))
    assert.same({}, node.cluster.net.cuts)
    world:close()
  end)

  it("reports events with the time of its world", function()
    local heard = {}
    local result = run(function(c)
      kv.sleep "100ms"
      kv.mark "a mark"
      c:node(1):kill()
    end, {}, { listener = function(line) heard[#heard + 1] = line.text end })
    assert.same({ "a mark", "n1 is killed" }, { heard[#heard - 1], heard[#heard] })
    assert.is_true(result.lines[#result.lines].at >= 100)
  end)

  it("fails if a task fails that it has started just before its end", function()
    assert.matches("too late", run(function() kv.spawn(function() error "too late" end) end).why)
  end)

  it("fails if a task of its second cluster fails, and destroys this cluster", function()
    local second
    local result <const> = run(function()
      second = kv.cluster { nodes = 1 }
      second:load { mix = { broken = function() error "in the second cluster" end } }
    end)
    assert.matches("in the second cluster", result.why)
    assert.is_true(second.is_gone)
  end)

  it("gets its verdict after c:destroy, which ends its nodes, tasks and conditions", function()
    local result <const> = run(function(c)
      kv.always("a node is up", function() return c:node(1):state() == "up" end)
      c:load()
      kv.sleep "50ms"
      c:destroy()
      local count <const> = #c.history
      kv.sleep "10s"
      assert.same({ count, "down" }, { #c.history, (c:node(1):state()) })
    end)
    assert.equal("pass", result.verdict, result.why)
  end)

  it("runs its last steps only if there was no error, and always cleans up", function()
    for ending, expected in pairs { [function() end] = "f step cleanup", [function() error "x" end] = "f cleanup" } do
      local calls <const> = {}
      run(function(c)
        c:at_end(function()
          kv.sleep "1s"
          calls[#calls + 1] = "step"
        end)
        c:on_destroy(function() calls[#calls + 1] = "cleanup" end)
        calls[1] = "f"
        ending()
      end)
      assert.equal(expected, table.concat(calls, " "))
    end
  end)

  it("skips its last steps if it destroys its cluster", function()
    local result <const> = run(function(c)
      c:at_end(function() error "a last step has run" end)
      c:destroy()
    end)
    assert.equal("pass", result.verdict, result.why)
  end)

  it("cannot run inside another scenario", function()
    run(function()
      assert.error_matches(function() run(function() end) end, "a scenario cannot run inside another scenario")
    end)
    assert.error_matches(function() kv.mark "outside" end, "this function works only inside a scenario")
  end)
end)

describe("kv.always", function()
  it("fails when its condition is false at any moment, even if it holds at the end", function()
    local result = run(function()
      local from <const> = kv.now()
      kv.always("in range", function()
        local passed <const> = kv.now() - from
        return passed < 100 or passed > 150, "an overflow"
      end)
      kv.sleep "1s"
    end)
    assert.same({ "fail", "in range: an overflow" }, { result.verdict, result.why })
    assert.is_true(result.ms < 1000)
  end)

  it("passes when its condition always holds, and fails when the condition raises an error", function()
    assert.equal("pass", run(function()
      kv.always("in range", function() return true end)
      kv.sleep "1s"
    end).verdict)
    assert.matches("in range: .*no such thing", run(function()
      kv.always("in range", function() error "no such thing" end)
      kv.sleep "1s"
    end).why)
  end)

  it("checks a condition at once that is declared in the middle of the scenario", function()
    local result <const> = run(function()
      kv.sleep "1ms"
      local from <const> = kv.now()
      kv.always("late", function() return kv.now() - from > 50 end)
      kv.sleep "1s"
    end)
    assert.equal("late: does not hold", result.why)
  end)

  it("checks its condition once more at the end of the scenario", function()
    assert.equal("fail", run(function() kv.always("in range", function() return false end) end).verdict)
  end)
end)

describe("kv.never", function()
  it("fails when its condition becomes true", function()
    local result = run(function()
      local from <const> = kv.now()
      kv.never("an overflow", function() return kv.now() - from > 100 end)
      kv.sleep "1s"
    end)
    assert.same({ "fail", "an overflow happened" }, { result.verdict, result.why })
    assert.equal("pass", run(function() kv.never("an overflow", function() return false end) end).verdict)
  end)
end)

describe("kv.sometimes", function()
  it("reports whether its condition was ever true, and does not affect the verdict", function()
    local result = run(function()
      local from <const> = kv.now()
      kv.sometimes("for 50 ms", function() return kv.now() - from > 100 and kv.now() - from < 150 end)
      kv.sometimes("never", function() return false end)
      kv.sleep "1s"
      kv.sometimes("at the end", function() return true end)
    end)
    assert.equal("pass", result.verdict)
    assert.same({ ["for 50 ms"] = true, ["never"] = false, ["at the end"] = true }, result.happened)
  end)
end)

describe("check.same_state", function()
  it("passes when all running nodes reach the same state", function()
    local result = run(function(c)
      c:client():put("k", "v")
      c:node(3):kill()
      check.same_state(c)
    end)
    assert.equal("pass", result.verdict, result.why)
    assert.matches("^check: 2 nodes are in the same state, at index %d+$", result.lines[#result.lines].text)
  end)

  it("fails when a node does not reach the state of the others", function()
    local result = run(function(c)
      c.net:isolate(c:followers()[1])
      c:client({ timeout = "10s" }):put("k", "v")
      check.same_state(c, { within = "1s" })
    end)
    assert.equal("the nodes have not reached the same index within 1s", result.why)
  end)
end)

describe("a cluster outside of a scenario", function()
  it("has the same functions as in a scenario, and runs in virtual time", function()
    local c <close> = kv.cluster { seed = 3 }
    c:start()
    local leader = c:wait_leader()
    assert.equal("ok", c:client():put("k", "v").outcome)
    local before <const> = kv.now()
    kv.sleep "10s"
    assert.is_near(before + 10000, kv.now(), 1e-6) -- the clock has whole microseconds, which floats round
    assert.equal(leader, c:wait_leader())
  end)
end)
