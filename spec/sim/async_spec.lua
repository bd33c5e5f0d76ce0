-- Tests asynchronous writes in a simulated world: their results, how long results are kept, and the effects of faults.
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"
local task = require "kvserver.task"

local TTL_S <const> = 3
local DEADLINE_MS <const> = 30000 -- how long a node waits for the outcome of an asynchronous write

-- Returns a world and its leader. All three nodes are up to date.
local function make_world()
  local world = sim.world { nodes = 3, seed = 1, options = { async_result_ttl = TTL_S } }
  return world, sim_worlds.await_start(world)
end

local isolate <const>, other_than <const> = sim_worlds.isolate, sim_worlds.other_than

local submit <const> = sim_worlds.ask

local function put(value, seq)
  return { op = "put", key = "k", value = value, client_id = seq and "c", seq = seq, mode = "async" }
end

-- Submits an asynchronous write, which must be accepted, and returns its id.
local function take(world, node, request)
  local response <const> = submit(world, node, request)
  assert.is_true(response.ok)
  assert.equal(202, response.status)
  return assert(response.op_id)
end

local function ask(world, node, op_id)
  return submit(world, node, { op = "operation", op_id = op_id })
end

-- Waits for the result of a write, and returns this result.
local function outcome(world, node, op_id)
  local deadline <const> = world:now() + 2 * DEADLINE_MS
  local status
  repeat
    assert(world:now() < deadline, "the write has no result after twice its deadline")
    if status then assert(world:run(10)) end
    status = ask(world, node, op_id)
  until status.ready ~= false
  return status
end

local function await_other_leader(world, old)
  assert(world:run(5000, function()
    local leader = world:leader()
    return leader ~= nil and leader ~= old
  end), "no other node leads after 5 s")
  return world:leader()
end

before_each(function() task.yield() end)

describe("an asynchronous write in a simulated world", function()
  it("is pending until it is applied, then has a result and an index", function()
    local world <close>, leader = make_world()
    local id = take(world, leader, put "1")
    assert.is_false(ask(world, leader, id).ready)
    local status = outcome(world, leader, id)
    assert.is_true(status.result.ok)
    assert.is_true(status.index > 0)
    local read = submit(world, other_than(world, leader), { op = "get", key = "k", min_index = status.index })
    assert.equal("1", read.value)
  end)

  it("keeps its result for the configured time", function()
    local world <close>, leader = make_world()
    local id = take(world, leader, put "1")
    outcome(world, leader, id)
    assert(world:run(TTL_S * 1000 - 20))
    assert.is_true(ask(world, leader, id).ready)
    assert(world:run(40))
    assert.equal("not_found", ask(world, leader, id).err_code)
  end)

  it("has its result only at the node that accepted it", function()
    local world <close>, leader = make_world()
    local id = take(world, leader, put "1")
    outcome(world, leader, id)
    assert.equal("not_owner", ask(world, other_than(world, leader), id).err_code)
  end)

  it("is marked as a replay in its result if the client has already used the seq", function()
    local world <close>, leader = make_world()
    outcome(world, leader, take(world, leader, put("1", 1)))
    local status = outcome(world, leader, take(world, leader, put("2", 1)))
    assert.same({ "seq_used", "same" }, { status.result.err_code, status.replay })
    assert.equal("1", submit(world, leader, { op = "get", key = "k" }).value)
  end)

  it("is refused by a follower, and gets no id", function()
    local world <close>, leader = make_world()
    local response = submit(world, other_than(world, leader), put "1")
    assert.equal("not_leader", response.err_code)
    assert.equal("n" .. leader, response.leader_hint.leader_id)
    assert.is_nil(response.op_id)
  end)

  it("fails when a different entry was applied at its index", function()
    local world <close>, leader = make_world()
    isolate(world, leader)
    local id = take(world, leader, put "lost")
    local new_leader = await_other_leader(world, leader)
    assert.is_true(submit(world, new_leader, { op = "put", key = "k", value = "kept" }).ok)
    assert.is_false(ask(world, leader, id).ready)
    world:heal()
    local status = outcome(world, leader, id)
    assert.same({ false, "not_leader" }, { status.result.ok, status.result.err_code })
    assert.equal("kept", submit(world, new_leader, { op = "get", key = "k" }).value)
  end)

  it("succeeds when the next leader has its entry", function()
    local world <close>, leader = make_world()
    for other = 1, 3 do -- the followers get the entry, but cannot acknowledge it
      if other ~= leader then world:cut(other, leader) end
    end
    local id = take(world, leader, put "1")
    local new_leader = await_other_leader(world, leader)
    world:heal()
    local status = outcome(world, leader, id)
    assert.is_true(status.result.ok)
    assert.equal("1", submit(world, new_leader, { op = "get", key = "k" }).value)
  end)

  it("has an unknown outcome after its deadline", function()
    local world <close>, leader = make_world()
    isolate(world, leader)
    local id = take(world, leader, put "1")
    local status = outcome(world, leader, id)
    assert.equal("timeout", status.result.err_code)
  end)

  it("has no result after its node has restarted, and its id is not used again", function()
    local world <close> = sim.world { nodes = 1, seed = 1 }
    local function await_leader()
      assert(world:run(5000, function() return world:leader() == 1 end), "the node did not become leader")
    end
    await_leader()
    local id = take(world, 1, put "1")
    outcome(world, 1, id)
    world:crash(1)
    world:restart(1)
    await_leader()
    assert.equal("not_found", ask(world, 1, id).err_code)
    local other = take(world, 1, { op = "delete", key = "none", mode = "async" })
    assert.equal(0, outcome(world, 1, other).result.deleted)
    assert.not_equal(id, other)
    assert.equal("not_found", ask(world, 1, id).err_code)
  end)
end)
