-- Tests sessions of the laboratory, without a browser: moving in time, manual actions, and saved scenarios.
local effort = require "spec.support.effort"
local saved_scenario = require "spec.support.saved_scenario"
local session = require "kvserver.scenario.lab.session"
local sim = require "kvserver.sim"
local task = require "kvserver.task"

local CLUSTER <const> = [[
local kv = require "kvserver.scenario"
kv.scenario("by hand", { nodes = 3, at_once = true, timeout = "24h" }, function() kv.wait_by_hand() end)
]]

local function open(options)
  options = options or {}
  return assert(session.open { text = options.text or CLUSTER, name = "mine.lua", seed = options.seed or 3 })
end

-- Returns a list of four values: the digest of the run so far, the newest events, the event count, and the time.
local function history_of(world)
  return { world:digest(), world:trace(), world:events(), world:now() }
end

-- Runs for the whole virtual time. A single call of Session:run_for returns earlier on a slow machine.
local function run_for(s, ms)
  local aim <const> = s.at + ms
  repeat until not s:run_for(aim - s.at) or s.at >= aim
end

describe("a session of the laboratory", function()
  it("begins before the first event, and runs single events", function()
    local s <close> = open()
    assert.same({ 0, 0 }, { s.event, s.at })
    assert.is_true(s:step())
    assert.equal(1, s.event)
    assert.is_true(s:step(40))
    assert.equal(41, s.event)
  end)

  it("goes back to an earlier event, and replays the later events exactly", function()
    local s <close> = open()
    s:step(300)
    local before <const> = history_of(s.cluster.world)
    assert.is_true(s:go(299))
    assert.equal(299, s.event)
    s:go(17)
    s:step(283)
    assert.same(before, history_of(s.cluster.world))
  end)

  it("has a preview that ends after the first commit", function()
    local one <close> = open()
    assert.is_true(one:preview())
    local stats <const> = one.cluster.world.inner:stats()
    assert.same({ 1, true }, { stats.elections, stats.commits > 0 })
  end)

  it("has a preview that does not solve the task of a lesson", function()
    local one <close> = assert(session.open(require("kvserver.scenario.lab").lesson "election"))
    assert.is_true(one:preview())
    assert.equal(0, one.cluster.world.inner:stats().elections)
    one:step()
    assert.equal(1, one.cluster.world.inner:stats().elections)
  end)

  it("jumps to the next election, and to the next commit", function()
    local s <close> = open()
    assert.is_true(s:jump "election")
    assert.is_string(s.cluster.world:leader())
    assert.is_true(s:jump "commit")
    assert.equal(2, s.cluster.world.inner:stats().commits)
  end)
end)

describe("a manual action", function()
  it("is refused if the state of the node does not allow it", function()
    local s <close> = open()
    s:jump "election"
    local leader <const> = s.cluster.world:leader()
    assert.same({ nil, leader .. " already leads." }, { s:act { act = "campaign", node = leader } })
    assert.same({ nil, leader .. " is already running." }, { s:act { act = "start", node = leader } })
    assert.same({ nil, "node: expected the id of a node" }, { s:act { act = "kill", node = "n9" } })
    assert.same({}, s.actions)
  end)

  it("is replayed when the user goes back and continues, unless the user takes a different action first", function()
    local s <close> = open()
    s:step(50)
    s:act { act = "kill", node = "n1" }
    s:go(40)
    assert.equal("up", s.cluster:node(1):state())
    s:go(60)
    assert.equal("down", s.cluster:node(1):state())
    s:go(40)
    s:act { act = "kill", node = "n2" }
    s:go(60)
    assert.same({ "up", "down" }, { s.cluster:node(1):state(), (s.cluster:node(2):state()) })
  end)

  for name, move in pairs { step = function(s) s:step(500) end, run_for = function(s) run_for(s, 5000) end } do
    it(("ends %s, and not the scenario, if it is replayed and leaves no node running"):format(name), function()
      local s <close> = open()
      s:step(50)
      for node = 1, 3 do s:act { act = "pause", node = "n" .. node } end
      local event <const>, at <const> = s.event, s.at
      s:go(40)
      move(s)
      assert.same({ event, at, false }, { s.event, s.at, s:is_over() })
      assert.is_true(s:act { act = "resume", node = "n1" })
      assert.is_true(s:step())
    end)
  end

  it("can be undone", function()
    local s <close> = open()
    s:step(50)
    s:act { act = "kill", node = "n1" }
    run_for(s, 500)
    assert.is_true(s:undo())
    assert.same({ 50, 0, "up" }, { s.event, #s.actions, (s.cluster:node(1):state()) })
    assert.same({ nil, "There is no action to undo." }, { s:undo() })
  end)
end)

describe("a saved session", function()
  it("has exactly the same events when it runs again with --script", function()
    local s <close> = open()
    s:jump "election"
    local leader <const> = s.cluster.world:leader()
    assert.is_true(s:act { act = "put", node = leader, key = "a", value = "1\n\"2\"" })
    run_for(s, 20)
    assert.is_true(s:act { act = "power_cut", node = leader })
    run_for(s, 1500)
    assert.is_true(s:act { act = "start", node = leader })
    run_for(s, 200)
    local text <const>, before <const> = s:save(), history_of(s.cluster.world)
    s:close()
    local result <const> = saved_scenario.run(text)
    assert.equal("pass", result.verdict, result.why)
    assert.same(before, history_of(result.cluster.world))
    result.cluster:destroy()
  end)

  it("can be opened again, and continues with the same actions", function()
    local s <close> = open()
    s:step(50)
    s:act { act = "kill", node = "n1" }
    s:step(30)
    local text <const> = s:save()
    s:close()
    local again <close> = open { text = text }
    again:go(80)
    assert.same({ 3, "down" }, { again.seed, (again.cluster:node(1):state()) })
    assert.equal(text, again:save())
  end)

  it("has exactly the same events when it runs again, even after many random actions and jumps back #long", function()
    local names <const> = {
      "kill", "power_cut", "start", "start", "restart", "pause", "resume", "resume", "wipe", "campaign", "isolate",
      "transfer", "cut", "cut_both", "heal", "drop", "delay", "get", "put", "put", "cas", "delete", "put_many",
    }
    for seed = 1, effort.choose(4, 25) do
      local random <const>, s <close> = sim.prng(seed), open { seed = seed }
      for _ = 1, 30 do
        local from <const> = random(3)
        s:act {
          act = names[random(#names)], node = "n" .. from, from = "n" .. from, to = "n" .. from % 3 + 1,
          key = "k" .. random(4), value = "v" .. random(9), expected = "", ms = random(300), count = 5,
        }
        if random(6) == 1 then s:go(math.max(0, s.event - random(60))) end
        if random(3) > 1 then run_for(s, random(400)) else s:step(random(20)) end
      end
      local text <const>, before <const> = s:save(), history_of(s.cluster.world)
      s:close()
      local result <const> = saved_scenario.run(text)
      assert.same({ seed, "pass" }, { seed, result.verdict }, result.why)
      assert.same(before, history_of(result.cluster.world))
      result.cluster:destroy()
      task.yield()
    end
  end)
end)
