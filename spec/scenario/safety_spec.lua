-- Tests check.raft outside of the simulator, where the check polls the status of the nodes and compares the responses.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local expect = require("spec.support.verdicts").expect

-- Returns the status of a healthy node. The values in `fields` override the defaults.
local function status_with(fields)
  local status = {
    role = "follower", term = 2, starts = 1, commit_index = 7, last_applied = 7, snapshot_index = 0,
    state_digest = "d7",
  }
  for name, value in pairs(fields or {}) do status[name] = value end
  return status
end

-- Runs the check once per step, until the check fails. A step contains the status of each node: { n1 = fields, ... }.
-- A node without a status does not answer. Returns true; or false, the violation, and the number of the failed step.
local function run_steps(steps, between)
  local now, nodes = {}, {}
  for i, id in ipairs { "n1", "n2", "n3" } do
    nodes[i] = { id = id, status = function() return now[id] and status_with(now[id]) end }
  end
  local watch = check.raft { world = {}, nodes = function() return nodes end }
  local ok, why
  for number, step in ipairs(steps) do
    now = step
    if between then between(number, nodes) end
    ok, why = watch()
    if not ok then return ok, why, number end
  end
  return ok, why
end

local function finds(expected, steps, between)
  local ok, why, number = run_steps(steps, between)
  assert.same({ false, expected, #steps }, { ok, why, number })
end

describe("check.raft outside of the simulator", function()
  it("passes when terms and indices never decrease, even if some nodes do not answer", function()
    assert.is_true(run_steps {
      { n1 = { role = "leader" }, n2 = {}, n3 = { last_applied = 6, state_digest = "d6" } },
      { n1 = { role = "leader" }, n3 = {} },
      { n2 = { role = "leader", term = 3, last_applied = 8, state_digest = "d8" }, n3 = { term = 3 } },
    })
  end)

  it("reports two leaders of one term, even at different times", function()
    finds("n1 and n2 both lead in term 2", { { n1 = { role = "leader" } }, {}, { n2 = { role = "leader" } } })
  end)

  it("allows different leaders in different terms", function()
    assert.is_true(run_steps {
      { n1 = { role = "leader" } }, { n1 = { role = "leader" } }, { n2 = { role = "leader", term = 3 } },
    })
  end)

  it("reports two nodes with different states after they applied the same entries", function()
    finds("n1 and n3 have applied the same 7 entries, but are in different states",
      { { n1 = {} }, { n2 = {}, n3 = { state_digest = "another" } } })
  end)

  it("reports a term that decreased, even after a restart", function()
    finds("n2 went back from term 2 to 1", { { n2 = {} }, { n2 = { term = 1, starts = 2 } } })
  end)

  it("lets a restart lose the terms that were not synced, and no other term", function()
    local function restarted_in(term)
      return { { n2 = {} }, { n2 = { term = 3, term_unsynced = true } }, { n2 = { term = 4, term_unsynced = true } },
        { n2 = { term = term, starts = 2, term_unsynced = true } } }
    end
    assert.is_true(run_steps(restarted_in(2)))
    finds("n2 went back from term 2 to 1", restarted_in(1))
  end)

  it("reports a term that decreased without a restart, even if it was not synced", function()
    finds("n2 went back from term 3 to 2", { { n2 = { term = 3, term_unsynced = true } }, { n2 = {} } })
  end)

  it("reports an index that decreased without a restart", function()
    for name, text in pairs {
      commit_index = "the commit_index of n1 went back from 7 to 6",
      last_applied = "the last_applied of n1 went back from 7 to 6",
    } do
      finds(text, { { n1 = {} }, { n1 = { [name] = 6, state_digest = name == "last_applied" and "d6" or "d7" } } })
    end
    finds("the snapshot_index of n1 went back from 5 to 3",
      { { n1 = { snapshot_index = 5 } }, { n1 = { snapshot_index = 3 } } })
  end)

  it("allows a restarted node to apply its log again", function()
    local restarted <const> = { starts = 2, commit_index = 0, last_applied = 0, state_digest = "d0" }
    assert.is_true(run_steps { { n1 = {} }, { n1 = restarted } })
  end)

  it("allows the term of a node to decrease after its disk was wiped, but only once", function()
    local function wipe_before_second(number, nodes)
      if number == 2 then nodes[1].wiped = 1 end
    end
    local restarted <const> = { starts = 2, term = 0, commit_index = 0, last_applied = 0, state_digest = "d0" }
    local function after(fields)
      local status = {}
      for name, value in pairs(restarted) do status[name] = value end
      for name, value in pairs(fields) do status[name] = value end
      return status
    end
    assert.is_true(run_steps({ { n1 = {} }, { n1 = restarted } }, wipe_before_second))
    finds("n1 went back from term 3 to 1",
      { { n1 = {} }, { n1 = restarted }, { n1 = after { term = 3 } }, { n1 = after { term = 1 } } }, wipe_before_second)
  end)

  it("uses the world's own safety checks if the world has any", function()
    local watch = check.raft { world = { violation = function() return "two leaders" end } }
    assert.same({ false, "two leaders" }, { watch() })
    assert.is_true(check.raft { world = { violation = function() end } }())
  end)
end)

describe("check.raft with real nodes #long", function()
  -- Restarts a node while the others are down, so that they cannot tell it the term again.
  local function expect_lost_term(c, node, how, while_down)
    local condition <const> = check.raft(c)
    assert(condition())
    for _, other in ipairs(c:others(node)) do other:kill() end
    node:kill(how)
    if while_down then while_down() end
    node:start()
    assert.is_true(node:status().term < node.last_status.term)
    assert(condition())
  end

  for name, how in pairs { ["a kill"] = {}, ["a power cut"] = { lose_unsynced = true } } do
    it("lets a node with a slow disk lose its newest term in " .. name, function()
      expect("pass", nil, function(c)
        c:wait_ready()
        local node <const> = c:followers()[1]
        local others <const> = c:others(node)
        node.disk:slow "60s"
        c.kv.put("a", "1") -- the next term waits in memory behind the sync of this entry
        c:wait_applied()
        local term <const> = node:status().term
        for _, other in ipairs(others) do other:kill() end
        for _, other in ipairs(others) do other:start() end
        kv.eventually("the node has a new term", "10s", function() return node:status().term > term end)
        expect_lost_term(c, node, how, function() node.disk:restore() end)
      end, nil, "inproc")
    end)
  end

  it("lets a node with the option `memory` lose its term in a restart", function()
    expect("pass", nil, function(c)
      c:wait_ready()
      expect_lost_term(c, c:node(1))
    end, { nodes = 3, config = { memory = true } }, "inproc")
  end)

  it("lets such nodes found a new cluster, which has other entries at the same indices", function()
    expect("pass", nil, function(c)
      local condition <const> = check.raft(c)
      for _, value in ipairs { "old", "new" } do
        c:node(1):restart()
        c:wait_ready()
        c.kv.put("a", value)
        assert(condition())
      end
    end, { nodes = 1, config = { memory = true } }, "inproc")
  end)
end)
