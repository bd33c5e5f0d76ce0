-- Tests kvserver.observer, which provides conditions for kv.sometimes. Once a condition is true, it stays true.
local observer = require "kvserver.observer"

local LOOK_MS <const> = 30

-- Returns the status of a node. The values in `fields` override the defaults.
local function status_with(fields)
  local status = { role = "follower", term = 1, starts = 1, first_index = 1, last_index = 10, last_term = 1 }
  for name, value in pairs(fields) do status[name] = value end
  return status
end

-- Returns the names of the conditions that are true after these polls. A poll contains the status of each node:
-- { n1 = fields, ... }. `log` maps an index to the term of the entry at that index.
local function seen(polls, log)
  local now, current = 0, {}
  local cluster = { world = { now = function() return now end } }
  function cluster.world.snapshots_installed(_, id) return current[id].installed or 0 end
  function cluster.status()
    local all = {}
    for id, fields in pairs(current) do all[id] = status_with(fields) end
    return all
  end
  function cluster.node(_, id)
    return {
      raft_log = function(_, from) return { log and { index = from, term = log[from] } } end,
      status = function() return status_with(current[id].later or current[id]) end,
    }
  end
  local conditions <const>, list = observer.watch(cluster), {}
  for _, one in ipairs(polls) do
    current, now = one, now + LOOK_MS
    for _, condition in pairs(conditions) do condition() end
  end
  for name, condition in pairs(conditions) do
    if condition() then list[#list + 1] = name end
  end
  table.sort(list)
  return list
end

describe("kvserver.observer", function()
  it("detects nothing in a healthy cluster", function()
    local calm <const> = { n1 = { role = "leader" }, n2 = {}, n3 = {} }
    local grown <const> = { n1 = { role = "leader", last_index = 20 }, n2 = { last_index = 20 }, n3 = {} }
    assert.same({}, seen { calm, grown, grown })
  end)

  -- Returns the conditions for a cluster whose watcher is the caller. `status` returns the fields of n1.
  local function watch_one(status)
    local cluster <const> = {
      world = { now = function() return 0 end, snapshots_installed = function() return 0 end },
      run = { watch = function() end, watcher_thread = coroutine.running() },
      status = function() return { n1 = status_with(status()) } end,
    }
    return observer.watch(cluster)
  end

  it("reads the status for each question of the scenario, but not for each check of kv.sometimes", function()
    local fields = {}
    local conditions <const> = watch_one(function() return fields end)
    fields = { last_index = 5 }
    assert.is_false(conditions.log_truncated())
    assert.is_true(coroutine.wrap(conditions.log_truncated)())
  end)

  it("repeats a read that another task has overtaken", function()
    local index, is_slow = 10, false
    local conditions <const> = watch_one(function()
      local fields <const> = { last_index = index }
      if is_slow then coroutine.yield "waits" end
      return fields
    end)
    local slow <const> = coroutine.wrap(conditions.log_truncated)
    is_slow = true
    assert.equal("waits", slow())
    index, is_slow = 20, false
    assert.is_false(coroutine.wrap(conditions.log_truncated)())
    assert.is_false(slow())
  end)

  it("gets the same values from the positions of a simulated world as from the status of its nodes", function()
    local world <close> = require("kvserver.world").open("sim", { nodes = 3, seed = 1, config = {
      snapshot_threshold = 2, segment_bytes = 4096,
    } })
    for round = 1, 100 do
      if round == 50 then world:kill("n3", {}) end
      world:sleep(LOOK_MS)
      world:operate(world:leader() or "n1", { op = "put", key = "k", value = ("v"):rep(round * 10) }, 100)
      local expected <const> = {}
      for _, id in ipairs(world.ids) do
        local status <const> = world:status(id)
        expected[id] = status and status_with {}
        for name in pairs(expected[id] or {}) do expected[id][name] = status[name] end
      end
      assert.same(expected, world:positions())
    end
    assert.is_true(world:positions().n1.last_index > 10)
  end)

  it("detects that a snapshot has replaced the log of a node", function()
    assert.same({ "snapshot_installed" }, seen { { n2 = {} }, { n2 = { first_index = 9, installed = 1 } } })
  end)

  it("does not take a node's own snapshot for one of the leader", function()
    assert.same({}, seen { { n2 = {} }, { n2 = { first_index = 12, last_index = 30 } } })
  end)

  it("detects that a node has truncated its log", function()
    assert.same({ "log_truncated" }, seen { { n2 = {} }, { n2 = { last_index = 8 } } })
    assert.same({}, seen { { n2 = {} }, { n2 = { last_index = 8, starts = 2 } } })
  end)

  it("detects that a node has truncated its log, even if the log is longer afterwards", function()
    local later <const> = { { n2 = {} }, { n2 = { last_index = 12, last_term = 2 } } }
    assert.same({ "log_truncated" }, seen(later, { [10] = 2 }))
    assert.same({}, seen(later, { [10] = 1 }))
  end)

  it("detects two leaders at the same time", function()
    assert.same({ "two_leaders" }, seen { { n1 = { role = "leader" }, n2 = { role = "leader", term = 2 } } })
    assert.same({}, seen { { n1 = { role = "leader" } }, { n2 = { role = "leader", term = 2 } } })
    assert.same({}, seen { { n1 = { role = "leader", later = {} }, n2 = { role = "leader", term = 2 } } })
  end)

  it("detects an election while a node lacks entries that the leader has compacted", function()
    local lagging <const> = { n1 = { role = "leader", first_index = 12, last_index = 20 }, n3 = {} }
    local function then_leads(term)
      return { n2 = { role = "leader", term = term, first_index = 12, last_index = 20 }, n3 = {} }
    end
    assert.same({ "election_while_one_lags" }, seen { lagging, then_leads(2) })
    assert.same({}, seen { lagging, then_leads(1) })
  end)

  it("detects that an operation was retried", function()
    assert.is_false(observer.retried { { attempts = { {} } }, {} })
    assert.is_false(observer.retried { { attempts = { { response = "not_leader" }, { response = "ok" } } } })
    assert.is_true(observer.retried { { attempts = { {} } }, { attempts = { {}, {} } } })
  end)

  it("reports which outcomes occurred among the asynchronous writes", function()
    assert.same({ ok = false, fail = false, unknown = false }, observer.outcomes { { outcome = "ok" } })
    assert.is_false(observer.outcomes { { outcome = "unknown", op_id = "x", is_pending = true } }.unknown)
    local taken <const>, other <const> = { { outcome = "fail", op_id = "x" }, { outcome = "ok", op_id = "y" } }, {}
    assert.same({ ok = true, fail = true, unknown = false }, observer.outcomes { taken[1], taken[2], other })
  end)
end)
