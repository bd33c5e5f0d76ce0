-- Tests requests that a script submits in a simulated world: request types, results, and runs that wait for a response.
local sim = require "kvserver.sim"
local sanitizer = require "spec.support.sanitizer"
local sim_worlds = require "spec.support.sim_worlds"
local task = require "kvserver.task"
local uv = require "luv"

local DEADLINE_MS <const> = 5000

-- Returns a world and its leader. All nodes are up to date.
local function make_world(config)
  local world = sim.world(config or { nodes = 3, seed = 1 })
  return world, sim_worlds.await_start(world)
end

local isolate <const>, other_than <const> = sim_worlds.isolate, sim_worlds.other_than

local function end_of(world, number)
  while not world:outcome(number) do
    assert.is_true(world:run(2 * DEADLINE_MS, "response"))
  end
  return world:outcome(number, true)
end

local function ask(world, node, request)
  return end_of(world, world:submit(node, request))
end

local function put(key, value, seq)
  return { op = "put", key = key, value = value, client_id = seq and "c" or nil, seq = seq }
end

-- Lets the event loop and the other tasks run before each test, because they cannot run during world:run.
before_each(function() task.yield() end)

describe("a run of a simulated world that waits for a response", function()
  it("stops at the event that ends a request", function()
    local world <close>, leader = make_world()
    local number <const> = world:submit(leader, put("a", "1"))
    assert.is_nil(world:outcome(number))
    assert.is_true(world:run(DEADLINE_MS, "response"))
    assert.equal("ok", world:outcome(number).status)
    local stepped <close> = make_world()
    stepped:submit(leader, put("a", "1"))
    while not stepped:outcome(number) do stepped:step() end
    assert.same({ stepped:now(), stepped:stats().events }, { world:now(), world:stats().events })
  end)

  it("lasts its full time when no request ends", function()
    local world <close> = make_world()
    local began <const> = world:now()
    assert.is_false((world:run(100, "response")))
    assert.equal(began + 100, world:now())
  end)

  it("also reports a request that ends at the last moment of the run", function()
    local world <close>, leader = make_world()
    world:pause(leader)
    local number <const> = world:submit(leader, put("a", "1"), 100)
    assert.is_true(world:run(100, "response"))
    assert.equal("timeout", world:outcome(number).failure)
  end)

  it("returns at once if a request has ended since the last run", function()
    local world <close>, leader = make_world()
    world:pause(leader)
    local number <const> = world:submit(leader, put("a", "1"))
    world:run(10)
    local began <const> = world:now()
    world:crash(leader)
    assert.equal("closed", world:outcome(number).failure)
    assert.is_true(world:run(100, "response"))
    assert.equal(began, world:now())
    assert.is_false((world:run(100, "response")))
    assert.equal(began + 100, world:now())
  end)

  it("ignores forgotten requests, and requests that ended in an earlier run", function()
    local world <close>, leader = make_world()
    world:submit(leader, put("a", "1"))
    world:run(100)
    assert.is_false((world:run(100, "response")))
    world:forget(world:submit(leader, put("a", "2")))
    assert.is_false((world:run(100, "response")))
    assert.equal("2", ask(world, leader, { op = "get", key = "a" }).value)
  end)

  it("rejects any string other than `response` as its stop condition", function()
    local world <close> = make_world()
    assert.error_matches(function() world:run(1, "responses") end, "expected a function or \"response\"")
  end)
end)

describe("ended requests of a simulated world", function()
  it("are listed once, in the order in which they ended", function()
    local world <close>, leader = make_world()
    local slow <const> = world:submit(leader, put("a", "1"))
    local refused <const> = world:submit(other_than(world, leader), put("a", "2"))
    assert.is_true(world:run(DEADLINE_MS, "response"))
    assert.same({ refused }, world:ended())
    assert.is_true(world:run(DEADLINE_MS, "response"))
    assert.same({ slow }, world:ended())
    assert.same({}, world:ended())
  end)

  it("are not listed after world:forget", function()
    local world <close>, leader = make_world()
    local first <const> = world:submit(leader, put("a", "1"))
    local second <const> = world:submit(leader, put("a", "2"))
    world:forget(first)
    world:run(100)
    assert.same({ second }, world:ended())
    assert.is_nil(world:outcome(first))
    assert.equal("ok", world:outcome(second, true).status)
    assert.is_nil(world:outcome(second))
    world:forget(second)
  end)

  it("use no memory after their outcome was fetched", function()
    local world <close>, leader = make_world()
    world:crash(leader)
    local before <const> = uv.resident_set_memory()
    for _ = 1, 50000 do
      local number <const> = world:submit(leader, put("a", ("x"):rep(200)), 0)
      world:run(0)
      assert(world:outcome(number, true).failure == "connect")
    end
    assert.is_true(sanitizer.name() ~= nil or uv.resident_set_memory() - before < 5 << 20)
  end)

  it("have numbers; a call with the number of an unknown request or node raises an error", function()
    local world <close> = make_world()
    assert.error_matches(function() world:outcome(1) end, "no request has this number")
    assert.error_matches(function() world:forget(0) end, "no request has this number")
    assert.error_matches(function() world:submit(4, put("a", "1")) end, "expected the number of a node")
  end)
end)

describe("a request without a response in a simulated world", function()
  it("cannot connect to a node that is down", function()
    local world <close>, leader = make_world()
    world:kill(leader)
    local number <const> = world:submit(leader, put("a", "1"))
    world:run(0)
    assert.same({ status = "closed", failure = "connect", index = 0 }, world:outcome(number))
  end)

  it("ends when its node goes down", function()
    local world <close>, leader = make_world()
    isolate(world, leader)
    local number <const> = world:submit(leader, put("a", "1"))
    world:run(10)
    assert.is_nil(world:outcome(number))
    world:crash(leader)
    assert.equal("closed", world:outcome(number).failure)
  end)

  it("ends at its deadline, whether the node is paused before or after the request arrives", function()
    local world <close>, leader = make_world()
    isolate(world, leader)
    local before <const> = world:submit(leader, put("a", "1"), 100)
    world:pause(leader)
    local later <const> = world:submit(leader, put("b", "1"), 200)
    local began <const> = world:now()
    for at, number in ipairs { before, later } do
      assert.is_true(world:run(DEADLINE_MS, "response"))
      assert.same({ number }, world:ended())
      assert.same({ status = "timeout", failure = "timeout", index = 0 }, world:outcome(number))
      assert.equal(began + 100 * at, world:now())
    end
  end)

  it("can take effect after its deadline, when a paused node resumes", function()
    local world <close>, leader = make_world { nodes = 1, seed = 1 }
    for _, forget in ipairs { false, true } do
      local key <const> = forget and "forgotten" or "kept"
      world:pause(leader)
      local number <const> = world:submit(leader, put(key, "1"), 100)
      world:run(200)
      assert.equal("timeout", world:outcome(number, forget).failure)
      world:resume(leader)
      world:run(1000)
      assert.equal("1", ask(world, leader, { op = "get", key = key }).value)
      assert.equal(not forget and "timeout" or nil, (world:outcome(number) or {}).failure)
    end
  end)

  it("is lost when a paused node crashes, and does not reach the restarted node", function()
    local world <close>, leader = make_world()
    world:pause(leader)
    local parked <const> = world:submit(leader, put("a", "1"))
    world:run(10)
    world:crash(leader)
    assert.equal("closed", world:outcome(parked).failure)
    world:restart(leader)
    world:run(2000)
    world:pause(leader)
    local on_its_way <const> = world:submit(leader, { op = "get", key = "a", policy = "stale" })
    world:crash(leader)
    world:restart(leader)
    assert.is_true(world:run(DEADLINE_MS, "response"))
    assert.equal("closed", world:outcome(on_its_way).failure)
  end)
end)

describe("the response to a request in a simulated world", function()
  it("contains the result of a write", function()
    local world <close>, leader = make_world()
    local function write(request)
      local outcome = ask(world, leader, request)
      assert.is_true(outcome.index > 0)
      local index <const> = outcome.index
      outcome.index = nil
      return outcome, index
    end
    local done <const> = { status = "ok", ok = true }
    local first <const>, index = write(put("a", "1", 1))
    assert.same({ status = "ok", ok = true, modified = index }, first)
    assert.same({ status = "ok", ok = true, modified = index, replay = "same" }, write(put("a", "2", 1)))
    assert.is_true(write({ op = "cas", key = "a", expected = "1", value = "2", client_id = "c", seq = 2 }).ok)
    assert.same({ status = "ok", ok = true, replay = "older" }, write(put("a", "2", 1)))
    local failed <const> = write { op = "cas", key = "a", expected = "1", value = "3" }
    assert.is_string(failed.err_msg)
    assert.same({ status = "ok", ok = false, err_code = "cas_failed", err_msg = failed.err_msg }, failed)
    local older <const> = write { op = "put", key = "a", value = "3", if_modified = index }
    assert.same({ "condition_failed", index + 2 }, { older.err_code, older.modified })
    assert.same(done, write { op = "mput", entries = { { key = "b", value = "" }, { key = "c", value = "\0\xff" } } })
    assert.same({ status = "ok", ok = true, deleted = 1 }, write { op = "delete", key = "a" })
    assert.same({ status = "ok", ok = true, deleted = 2 }, write { op = "mdelete", keys = { "a", "b", "c" } })
  end)

  it("is `unsupported` for a conditional write until every node has restarted with the current version", function()
    local world <close>, leader = make_world { nodes = 3, seed = 1, command_level = 1 }
    local create <const> = { op = "put", key = "a", value = "1", if_modified = 0 }
    for node = 1, 3 do
      assert.equal("unsupported", ask(world, leader, create).err_code)
      world:kill(node)
      assert.is_true(world:restart(node))
      assert.is_true(world:run(10000, function() return world:leader() and world:status(node).votes end))
      leader = world:leader()
    end
    assert.is_true(world:run(10000, function() return ask(world, leader, create).ok end))
  end)

  it("contains the values of a read, from any node", function()
    local world <close>, leader = make_world()
    local entries <const> = { { key = "a", value = "1" }, { key = "ab", value = "" }, { key = "b", value = "\0" } }
    local index <const> = ask(world, leader, { op = "mput", entries = entries }).index
    for node = 1, 3 do
      local function read(request)
        local outcome = ask(world, node, request)
        assert.is_true(outcome.index >= index)
        outcome.index = nil
        return outcome
      end
      assert.same({ status = "ok", ok = true, value = "", created = index, modified = index },
        read { op = "get", key = "ab" })
      assert.same({ status = "ok", ok = false, err_code = "not_found" }, read { op = "get", key = "c" })
      assert.same({ status = "ok", ok = true, values = { "\0", false, "1", "\0" } },
        read { op = "mget", keys = { "b", "c", "a", "b" } })
      assert.same({ status = "ok", ok = true, entries = entries, next = "" }, read { op = "scan" })
      assert.same({ status = "ok", ok = true, entries = { entries[1] }, next = "a" }, read { op = "scan", limit = 1 })
      assert.same({ status = "ok", ok = true, entries = { entries[2] }, next = "" },
        read { op = "scan", prefix = "a", after = "a" })
    end
  end)

  it("contains the changes of the keys that a client watches", function()
    local world <close>, leader = make_world()
    local first <const> = ask(world, leader, { op = "watch", prefix = "" }).index
    local index <const> = ask(world, leader, { op = "put", key = "a", value = "\0", ttl_ms = 500 }).index
    ask(world, leader, { op = "mput", entries = { { key = "b", value = "1" }, { key = "ab", value = "2" } } })
    local function watch(node, filter)
      filter.op, filter.after = "watch", filter.after or first
      return ask(world, node, filter)
    end
    assert.same({ { index = index, changes = { { op = "put", key = "a", value = "\0", created = index,
      modified = index } } } }, watch(leader, { key = "a" }).events)
    assert.equal("b", watch(leader, { prefix = "b" }).events[1].changes[1].key)
    assert.is_true(world:run(5000, function() return #watch(leader, { key = "a" }).events == 2 end))
    local events <const> = watch(leader, { prefix = "a" }).events
    assert.same({ index, index + 1 }, { events[1].index, events[2].index })
    assert.same({ { op = "delete", key = "a", reason = "expired" } }, events[3].changes)
    assert.same({}, watch(leader, { prefix = "", after = events[3].index }).events)
    assert.equal("compacted", watch(leader, { prefix = "", after = events[3].index + 1000 }).err_code)
  end)

  it("contains the granted lease, the renewed lease, or the lease of the key", function()
    local world <close>, leader = make_world()
    local lease <const> = ask(world, leader, { op = "lease", ttl_ms = 1000 })
    assert.same({ lease.index, 1000 }, { lease.lease, lease.ttl_ms })
    assert.equal(lease.lease, ask(world, leader, { op = "put", key = "a", value = "1", lease = lease.lease }).lease)
    assert.same({ lease.lease, 1000 }, { ask(world, leader, { op = "get", key = "a" }).lease,
      ask(world, leader, { op = "renew", lease = lease.lease }).ttl_ms })
    assert.equal(1, ask(world, leader, { op = "release", lease = lease.lease }).deleted)
    assert.equal("lease_not_found", ask(world, leader, { op = "renew", lease = lease.lease }).err_code)
  end)

  it("comes from a state that includes the entry at min_index", function()
    local world <close>, leader = make_world()
    local lagging <const> = other_than(world, leader)
    world:cut(leader, lagging)
    local index <const> = ask(world, leader, put("a", "1")).index
    local function stale(min_index)
      return { op = "get", key = "a", policy = "stale", min_index = min_index }
    end
    assert.same({ status = "ok", ok = false, err_code = "not_found", index = index - 1 },
      ask(world, lagging, stale()))
    local number <const> = world:submit(lagging, stale(index))
    assert.is_false((world:run(200, "response")))
    world:reconnect(leader, lagging)
    assert.same({ status = "ok", ok = true, value = "1", created = index, modified = index, index = index },
      end_of(world, number))
    assert.equal("timeout", ask(world, lagging, stale(index + 1000)).status)
  end)

  it("names the leader when the node is a follower", function()
    local world <close>, leader = make_world()
    local follower <const> = other_than(world, leader)
    local outcome <const> = ask(world, follower, put("a", "1"))
    local hint <const> = { leader_id = "n" .. leader, leader_addr = "sim:" .. leader }
    assert.same({ status = "not_leader", ok = false, err_code = "not_leader", index = 0, leader_hint = hint }, outcome)
    assert.same(hint, world:status(follower).leader_hint)
  end)

  it("names no leader when there is none", function()
    local world <close>, leader = make_world()
    isolate(world, leader)
    world:run(2000)
    for _, request in ipairs { put("a", "1"), { op = "get", key = "a" } } do
      assert.same({ status = "no_leader", ok = false, err_code = "no_leader", index = 0,
        leader_hint = { leader_id = "", leader_addr = "" } }, ask(world, leader, request))
    end
  end)

  it("contains an error message if the request is invalid", function()
    local world <close>, leader = make_world()
    local wrong <const> = {
      ["key: must not be empty"] = put("", "1"), ["prefix, after: expected UTF-8 without NUL"] = {
        op = "scan", prefix = "\xff" },
    }
    for err_msg, request in pairs(wrong) do
      assert.same({ status = "invalid", ok = false, err_code = "bad_request", err_msg = err_msg, index = 0 },
        ask(world, leader, request))
    end
    assert.equal("bad_request", ask(world, leader, { op = "get", key = "\0" }).err_code)
    assert.equal("bad_request", ask(world, leader, { op = "mget", keys = { "a", "" } }).err_code)
  end)

  it("is a Lua error if the request table is not valid", function()
    local world <close>, leader = make_world()
    for why, request in pairs {
      ["key: expected a string, got nil"] = { op = "get" }, ["keys: expected a table"] = { op = "mget" },
      ["keys: expected 1 to 100000"] = { op = "mget", keys = {} },
      ["op: expected the name of a command"] = { op = "take", key = "a" },
      ["limit: expected an integer from 1 to 10000"] = { op = "scan", limit = 0 },
      ["min_index: expected an integer from 0"] = { op = "get", key = "a", min_index = -1 },
      ["policy: expected readindex or stale"] = { op = "get", key = "a", policy = "fresh" },
    } do
      assert.error_matches(function() world:submit(leader, request) end, why)
    end
    assert.error_matches(function() world:submit(leader, put("a", "1"), -1) end, "expected a number of milliseconds")
  end)
end)

describe("the status of a simulated node", function()
  it("contains the key count, the client count, the snapshot, the leader and the peers", function()
    local world <close>, leader = make_world { nodes = 3, seed = 1, snapshot_threshold = 10, snapshot_tail = 2 }
    for seq = 1, 20 do ask(world, leader, put("k" .. seq, "1", seq)) end
    world:run(500)
    local status <const> = world:status(leader)
    assert.same({ 20, 1 }, { status.keys, status.clients })
    assert.is_true(status.snapshot_index >= 10 and status.snapshot_term == 1)
    assert.same({ leader_id = "n" .. leader, leader_addr = "sim:" .. leader }, status.leader_hint)
    local follower <const> = other_than(world, leader)
    local peer <const> = status.peers["n" .. follower]
    assert.same({ status.last_index, status.last_index + 1, 0 }, { peer.match_index, peer.next_index, peer.inflight })
    assert.is_true(peer.last_contact_ms < 100)
    assert.is_nil(status.peers["n" .. leader])
    assert.same({}, world:status(follower).peers)
  end)
end)
