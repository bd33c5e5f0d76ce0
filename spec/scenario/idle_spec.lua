-- A scenario does not pass if one of its loads, faults or conditions has done nothing.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local observer = require "kvserver.observer"
local expect = require("spec.support.verdicts").expect

local OFTEN <const> = { every = "200ms", lasts = "100ms" }

local function with_nemesis(spec, time)
  return function(c)
    c:nemesis(spec)
    kv.sleep(time or "2s")
  end
end

describe("a nemesis", function()
  it("is undecided if a kind of fault is impossible with these members", function()
    expect("undecided", "could not cause the fault kill: without one more node",
      with_nemesis { kill = OFTEN, partition = OFTEN }, { nodes = 2 })
    expect("undecided", "only one member", with_nemesis { partition = OFTEN }, { nodes = 1 })
  end)

  it("is undecided if the time is too short for a kind of fault, or if it has no kinds", function()
    expect("undecided", "fault kill: it ran for only 2", with_nemesis { kill = { every = "1h" }, partition = OFTEN })
    expect("undecided", "kinds is empty", with_nemesis { kill = OFTEN, partition = { kinds = {} } })
    expect("undecided", "no kind of fault", with_nemesis {})
    expect("undecided", "no kind of fault", with_nemesis({ pause = OFTEN }, "1ms"), { nodes = 1 }, "inproc")
  end)

  it("is undecided by chance if this seed has drawn no fault", function()
    assert.is_true(expect("undecided", "has caused no fault", with_nemesis { mixed = { every = "1h" } }).is_chance)
    assert.is_nil(expect("undecided", "no read", function(c)
      c:nemesis { mixed = { every = "1h" } }:stop()
      c:client():put("k", "v")
      check.linearizable(c.history)
    end).is_chance)
  end)

  it("is also judged if the scenario destroys the cluster", function()
    expect("undecided", "could not cause the fault kill", function(c)
      c:nemesis { kill = OFTEN }
      c:destroy()
    end)
  end)

  it("passes if its other faults have left no room for one kind, and shows the 0", function()
    expect("pass", "all faults have ended (kill: 1, pause: 0)", function(c)
      local nemesis <const> = c:nemesis { kill = { every = "10ms", lasts = "1m" }, pause = OFTEN }
      kv.sleep "2s"
      nemesis:stop()
    end)
  end)

  it("counts a mixed fault only if it has happened, and prints it", function()
    local result <const> = expect("pass", nil, function(c)
      local nemesis <const> = c:nemesis { mixed = { every = "200ms" } }
      kv.sleep "20s"
      nemesis:stop()
    end, { nodes = 1 })
    assert.is_nil(result.counts.isolate or result.counts.oneway_link or result.counts.link_down)
    assert.equal(result.counts.storm, select(2, result.output:gsub("all links are slow and unreliable", "")))
  end)
end)

describe("a load", function()
  it("is undecided if it has completed no operation", function()
    expect("undecided", "completed no operation", function(c) c:load() end)
    expect("undecided", "completed no operation", function(c) c:load():stop() end)
    expect("undecided", "no clients", function(c) c:load { clients = 0 } end)
  end)

  it("is undecided if it has never run an operation of the user", function()
    expect("undecided", "never completed its operation audit", function(c)
      c:load { mix = { put = 1000000, audit = error } }
      kv.sleep "100ms"
    end)
  end)

  it("is undecided if all its operations fail, unless the scenario looks at that", function()
    local function fail_all(c)
      c:stop()
      local load <const> = c:load { timeout = "100ms" }
      kv.sleep "1s"
      load:stop()
      return load
    end
    expect("undecided", "no request of the load got a response", fail_all)
    expect("pass", "0 answered", function(c) assert.equal(0, fail_all(c):stats().ok) end)
  end)

  it("is undecided if only another client has got a response", function()
    expect("undecided", "no request of the load got a response", function(c)
      assert.is_true(c:client():put("k", "v").ok)
      c:stop()
      c:load { clients = 1, timeout = "100ms" }
      kv.sleep "300ms"
    end, { nodes = 1 })
  end)
end)

describe("a fault that lasts", function()
  local function fill(size)
    return function(c)
      c:node(1).disk:full()
      for _ = 1, 10 do
        kv.mark(c:client { retry = "none", timeout = "1m" }:put("k", ("v"):rep(size)).outcome)
      end
      c:node(1).disk:restore()
    end
  end

  for _, world in ipairs { "sim", "inproc", "child" } do
    it("is undecided if a full disk has refused nothing, in " .. world, function()
      expect("undecided", "the log of n2 had space left", function(c) c:node(2).disk:full() end,
        { nodes = 2, founders = 1 }, world)
      expect("pass", nil, fill(20000), { nodes = 1, config = { segment_bytes = 4096 } }, world)
    end)

    it("passes if a message was held back, in " .. world, function()
      expect("pass", nil, function(c)
        local leader <const>, follower <const> = c:wait_leader(), c:followers()[1]
        c.net:hold { from = leader, to = follower }
        assert.equal("ok", c:client { timeout = "60s" }:put("k", "v").outcome)
        c.net:release()
      end, nil, world)
    end)
  end

  it("passes if c.world:release has ended the holds of the leader's links", function()
    expect("pass", nil, function(c)
      local leader <const> = c:wait_leader()
      for _, other in ipairs(c:others(leader)) do c.net:hold { from = leader, to = other, type = "append" } end
      kv.sleep "100ms"
      for _, other in ipairs(c:others(leader)) do c.world:release(leader.id, other.id) end
      c:wait_leader { within = "3s" }
    end)
  end)

  it("passes if a full disk has refused a write, although its node is ready again", function()
    expect("pass", nil, function(c)
      c:node(1).disk:full()
      assert.equal("disk_full", c:client { retry = "none" }:put("k", ("v"):rep(200000)).err_code)
      c:wait_ready()
    end, { nodes = 1, config = { segment_bytes = 4096 } })
  end)

  it("is undecided if the log has room for all writes on its full disk", function()
    expect("undecided", "the log of n1 had space left", fill(1), { nodes = 1 })
    expect("pass", "the log of n1 has had space left all the time", function(c)
      fill(1)(c)
      c:node(1):kill()
    end, { nodes = 1 })
  end)

  it("is undecided if no message is held back, or nothing is synced", function()
    for _, releases in ipairs { true, false } do
      expect("undecided", "hold had no effect, because n1 sent no install to n2", function(c)
        c.net:hold { from = c:node(1), to = c:node(2), type = "install" }
        kv.sleep "1s"
        if releases then c.net:release() end
      end)
    end
    expect("undecided", "n1 has not synced its disk", function(c)
      kv.sleep "1s"
      c:node(1).disk:fail_fsync()
    end)
  end)

  it("is undecided if it only hits a node that does not run", function()
    local options <const> = { nodes = 4, founders = 3 }
    expect("undecided", "kill had no effect, because n4 was not running", function(c) c:node(4):kill() end, options)
    expect("undecided", "pause had no effect", function(c) c:node(4):pause() end, options)
    expect("undecided", "partition had no effect", function(c) c.net:isolate(c:node(4)) end, options)
    expect("pass", nil, function(c)
      for _, node in ipairs(c:nodes()) do node:kill() end
    end, options)
  end)
end)

describe("a fault of a single message or write", function()
  for _, world in ipairs { "sim", "inproc", "child" } do
    it("is undecided if no such message is sent, in " .. world, function()
      expect("undecided", "drop_next had no effect, because n1 sent no install to n2", function(c)
        c.net:drop_next { from = c:node(1), to = c:node(2), type = "install" }
      end, { nodes = 2 }, world)
    end)
  end

  it("is undecided if nothing is delayed, or no power cut follows", function()
    expect("undecided", "delay_next had no effect", function(c)
      c.net:delay_next { from = c:node(1), to = c:node(2), type = "install", by = "1s" }
    end)
    expect("undecided", "torn_next had no effect", function(c)
      c:node(1).disk:torn_next()
      c:node(1):kill()
    end)
  end)

  it("passes if it has happened at least once", function()
    expect("pass", nil, function(c)
      local leader <const>, follower <const> = c:wait_leader(), c:followers()[1]
      for _ = 1, 1000 do c.net:drop_next { from = leader, to = follower } end
      c.net:delay_next { from = leader, to = c:followers()[2], by = "1ms" }
      kv.sleep "200ms"
      follower.disk:torn_next()
      follower:kill { lose_unsynced = true }
    end)
  end)
end)

describe("a condition", function()
  it("must not return a function, which would count as true", function()
    expect("fail", "returned a function", function(c) kv.always("raft", function() return check.raft(c) end) end)
    expect("fail", "returned a function", function(c)
      kv.eventually("two", "1s", function() return observer.watch(c).two_leaders end)
    end)
  end)

  it("is not proven by the assertions of another task", function()
    expect("fail", "has reached no assertion", function(c)
      kv.spawn(function()
        while kv.sleep "5ms" do assert.is_table(c) end
      end)
      kv.eventually("n1 is down", "100ms", function()
        kv.sleep "20ms"
        if c:node(1):state() == "down" then assert.is_nil(c:leader()) end
      end)
    end, { nodes = 1 })
  end)

  it("is not proven by an assertion that has failed in an earlier evaluation", function()
    expect("fail", "has reached no assertion", function()
      local is_first = true
      kv.eventually("it holds", "100ms", function()
        if is_first then
          is_first = false
          assert.equal(1, 2)
        end
      end)
    end, { nodes = 1 })
  end)

  it("stays undecided after a failed read has made it false, even if later failed reads do not", function()
    expect("undecided", "has read its `value`", function(c)
      local client <const>, is_needed = c:client { timeout = "50ms" }, true
      assert.is_true(client:put("k", "v").ok)
      kv.always("k exists while it is needed", function() return client:get("k").value == "v" or not is_needed end)
      kv.sleep "50ms"
      c:stop()
      kv.sleep "200ms"
      is_needed = false
      kv.sleep "200ms"
    end, { nodes = 1 })
  end)

  it("of observer.watch has watched the cluster, even if it is first called at the end", function()
    expect("pass", nil, function(c)
      local seen <const>, old <const> = observer.watch(c), c:wait_leader()
      old.clock:rate(0.5)
      c.net:isolate(old)
      kv.sleep "3s"
      assert.is_true(seen.two_leaders())
    end)
  end)
end)

describe("a wait", function()
  it("does not end because the nodes that it is about are down", function()
    expect("fail", "is not applied", function(c)
      local follower <const> = c:followers()[1]
      follower:kill()
      c:client():put("k", "v")
      c:wait_applied { on = { follower }, within = "1s" }
    end)
    for _, verb in ipairs { "wait_ready", "wait_applied" } do
      expect("fail", "n3 down) within 1s", function(c)
        c:stop()
        c[verb](c, { within = "1s" })
      end)
    end
  end)
end)

describe("the crash of a real node", function()
  for _, verb in ipairs { "start", "stop", "kill" } do
    it("is not hidden by n:" .. verb, function()
      expect("fail", "n1 ended by itself", function(c)
        require("luv").kill(c.world.cluster.processes.n1.pid, "sigkill")
        assert(c.world:wait_until(function() return c:node(1):state() == "dead" end, 60000))
        c:node(1)[verb](c:node(1))
      end, { nodes = 1 }, "child")
    end)
  end
end)

describe("the end of a scenario", function()
  it("fails if a node has ended by itself after the last wait", function()
    expect("fail", "n1 ended by itself", function(c)
      c.world.inner:fail_disk(1)
      c:client():put("k", "v")
      kv.sleep "1s"
    end)
  end)

  it("is undecided if it kills a program that has sent no request", function()
    expect("undecided", "had neither sent a request nor ended", function(c) c:program { "sleep", "100" } end)
    expect("pass", nil, function(c) c:program { "true" }:wait() end)
  end)

  it("says how many tasks it cancels", function()
    expect("pass", "cancelled before their end: 1\n", function()
      local _ <const> = { kv.spawn(kv.sleep, "1h"), kv.spawn(kv.sleep, "1ms") }
      kv.spawn(kv.sleep, "1h"):cancel()
      kv.sleep "2ms"
    end)
  end)
end)
