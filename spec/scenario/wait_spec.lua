-- Tests the results and timeout messages of the functions that wait for nodes. The specs use the simulated world.
local kv = require "kvserver.scenario"
local execution = require "kvserver.scenario.run.execution"

local function run(f, options)
  local result = execution.run("a scenario", options or {}, f, { world = "sim", seed = 1 })
  if result.cluster then result.cluster:destroy() end
  return result
end

local function passes(f, options)
  local result = run(f, options)
  assert.equal("pass", result.verdict, result.why)
end

local function fails(pattern, f, options)
  local result = run(f, options)
  assert.equal("fail", result.verdict)
  assert.matches(pattern, result.why)
end

describe("c:wait_leader", function()
  it("returns the leader if it is among the given nodes", function()
    passes(function(c)
      local old = c:wait_leader()
      assert.equal("leader", old:status().role)
      old:kill()
      local new = c:wait_leader { among = c:others(old) }
      assert.not_equal(old, new)
      assert.is_true(new:status().term > old.last_status.term)
    end)
  end)

  it("ignores a leader that is not among the given nodes", function()
    fails("^no leader %(.*leader.*%) within 1s$",
      function(c) c:wait_leader { among = c:followers(), within = "1s" } end)
  end)

  it("ignores a leader that no other node follows", function()
    fails("^no leader %(", function(c)
      local leader = c:wait_leader()
      c.net:isolate(leader)
      for _, other in ipairs(c:others(leader)) do other:kill() end
      c:wait_leader { within = "2s" }
    end)
  end)
end)

describe("c:wait_no_leader", function()
  it("waits until all leaders have stepped down", function()
    passes(function(c)
      for _, follower in ipairs(c:followers()) do follower:kill() end
      c:wait_no_leader()
      assert.is_nil(c:leader())
    end)
  end)

  it("names the remaining leader in its timeout message", function()
    fails("^there is still a leader %(.*n%d leader, term 1.*%) within 1s$", function(c)
      c:wait_no_leader { within = "1s" }
    end)
  end)
end)

describe("c:wait_applied", function()
  it("waits for the given nodes, or for all running nodes", function()
    passes(function(c)
      local away = c:followers()[1]
      c.net:isolate(away)
      c:client():put("k", "v")
      local index <const> = c:leader():status().last_applied
      c:wait_applied { on = c:others(away) }
      assert.is_true(away:status().last_applied < index)
      c.net:heal()
      c:wait_applied { index = index }
      assert.equal(index, away:status().last_applied)
    end)
  end)

  it("reports the state of the nodes on a timeout", function()
    fails("^index 99 is not applied %(n1 .*; n2 .*; n3 .*%) within 1s$",
      function(c) c:wait_applied { index = 99, within = "1s" } end)
  end)
end)

describe("c:wait_converged", function()
  it("waits for all running nodes, but not for stopped nodes", function()
    passes(function(c)
      local away, down = table.unpack(c:followers())
      c.net:isolate(away)
      c:client():put("k", "v")
      c.net:heal()
      down:kill()
      c:wait_converged()
      assert.equal(c:leader():status().last_applied, away:status().last_applied)
    end)
  end)

  it("continues to wait when the leader does not answer", function()
    passes(function(c)
      local leader, asked = c:wait_leader(), 0
      function leader.status()
        asked = asked + 1
        return asked > 1 and getmetatable(leader).status(leader) or nil
      end
      c:wait_converged()
      assert.is_true(asked > 1)
    end)
  end)

  it("reports the state of the nodes on a timeout", function()
    fails("^the nodes have not reached the same index %(.*%) within 1s$", function(c)
      c.net:isolate(c:followers()[1])
      c:client():put("k", "v")
      c:wait_converged { within = "1s" }
    end)
  end)
end)

describe("n:wait_role", function()
  it("waits until the node has the role, and fails on a timeout", function()
    passes(function(c)
      local leader, other = c:wait_leader(), c:followers()[1]
      leader:transfer(other)
      other:wait_role "leader"
      leader:wait_role "follower"
    end)
    fails("^n%d has not become candidate within 1s$", function(c)
      c:followers()[1]:wait_role("candidate", { within = "1s" })
    end)
  end)
end)

describe("n:wait_snapshot", function()
  local OFTEN <const> = { config = { snapshot_threshold = 5 } }

  it("returns the index of a snapshot that is newer than the given index", function()
    passes(function(c)
      local load, node = c:load { clients = 2 }, c:node(1)
      local first = node:wait_snapshot()
      assert.is_true(node:wait_snapshot { after = first } > first)
      load:stop()
    end, OFTEN)
  end)

  it("includes the given index in its timeout message", function()
    fails("^n2 has no snapshot after index 3 within 1s$",
      function(c) c:node(2):wait_snapshot { after = 3, within = "1s" } end)
  end)
end)

describe("a function that waits for nodes", function()
  it("fails when a node exits by itself, unless the scenario expects the exit", function()
    local function wait_after_fault(c)
      c:node(1).disk:fail_fsync()
      c:node(1).may_die = nil
      kv.spawn(function() c:client():put("k", "v") end)
      c:wait_applied { index = 99, within = "60s" }
    end
    local result = run(wait_after_fault)
    assert.matches("^n1 ended by itself: ", result.why)
    assert.is_true(result.ms < 20000)
    fails("^index 99 is not applied", function(c)
      c:node(1).disk:fail_fsync()
      c:node(1):expect_death()
      kv.spawn(function() c:client():put("k", "v") end)
      c:wait_applied { index = 99, within = "10s" }
    end)
  end)
end)

describe("n:try_start", function()
  it("returns an error message if a node does not start, whereas n:start makes the scenario fail", function()
    local function rot(c)
      local node, load = c:node(1), c:load { clients = 2 }
      kv.sleep "1s"
      load:stop()
      node:kill()
      for _ = 1, 50 do node.disk:flip { file = "^wal/%d" } end -- a single flip can hit an unused byte
      return node
    end
    passes(function(c)
      local started, why = rot(c):try_start()
      assert.is_false(started)
      assert.is_string(why)
    end)
    fails("^n1 does not start: ", function(c) rot(c):start() end)
  end)
end)

describe("n.clock", function()
  -- Returns the time in ms that three nodes with this clock rate need to replace a crashed leader.
  local function failover_ms(rate)
    local ms
    passes(function(c)
      local leader = c:wait_leader()
      for _, node in ipairs(c:nodes()) do node.clock:rate(rate) end
      local from <const> = kv.now()
      leader:kill()
      c:wait_leader { among = c:others(leader) }
      ms = kv.now() - from
    end)
    return ms
  end

  it("runs at the given rate", function()
    assert.is_true(failover_ms(0.5) > 1.5 * failover_ms(2))
  end)

  it("can drift by a given number of parts per million", function()
    local rates = {}
    passes(function(c)
      local world <const> = c.world
      function world.clock(_, id, rate) rates[#rates + 1] = { id, rate } end
      c:node(2).clock:drift(100)
    end)
    assert.same({ { "n2", 1.0001 } }, rates)
  end)
end)
