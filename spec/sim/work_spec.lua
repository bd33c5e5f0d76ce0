-- Tests the thresholds of simulated nodes, the time that their work takes, and the checks of this work.
local etcd = require "spec.support.etcd"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local KEYS <const> = 400

-- Returns a node that has KEYS keys with the prefix "k".
local function filled(config)
  config.nodes, config.seed, config.byte_ns = 1, 1, 0
  local world <const>, entries = sim.world(config), {}
  sim_worlds.await_start(world)
  for i = 1, KEYS do
    entries[#entries + 1] = { key = "k" .. i, value = "v" }
    if i % 20 == 0 then
      assert.is_true(sim_worlds.ask(world, 1, { op = "mput", entries = entries }).ok)
      entries = {}
    end
  end
  return world
end

-- Deletes all keys with one command. Returns how many milliseconds this has taken.
local function delete_all(world)
  local start_ms <const> = world:now()
  world:send({ method = "DELETE", target = "/kv?prefix=k", timeout_ms = 5000 }, 1)
  world:run(5000, "response")
  return world:now() - start_ms
end

describe("the thresholds of a simulation", function()
  it("are drawn as powers of two from their whole ranges", function()
    local seen <const> = {}
    for seed = 1, 200 do
      for name, value in pairs(sim.draw_thresholds(sim.prng(seed), {})) do
        assert.equal(0, value & (value - 1), name)
        seen[name] = seen[name] or { least = value, most = value }
        seen[name] = { least = math.min(seen[name].least, value), most = math.max(seen[name].most, value) }
      end
    end
    for _, row in ipairs(sim.thresholds()) do assert.same({ least = row.least, most = row.most }, seen[row.name]) end
  end)

  it("refuse a value with which a node cannot work", function()
    assert.error_matches(function() sim.world { part_items = 1 } end, "part_items: expected 8 to")
  end)
end)

describe("the work of a simulated node", function()
  it("takes no time by default, and the given time for each key otherwise", function()
    local free <close> = filled {}
    local slow <close> = filled { key_ns = 100000 }
    assert.is_true(delete_all(free) < 10)
    assert.is_true(delete_all(slow) > KEYS * 0.1)
  end)

  it("stays within the limit of a turn if a command has small parts", function()
    local world <close> = filled { key_ns = 20000, part_items = 8, turn_work_ms = 10 }
    delete_all(world)
    assert.is_nil(world:violation())
    assert.equal(0, world:status(1).keys)
  end)

  it("is a violation if one part exceeds the limit of a turn", function()
    local world <close> = filled { key_ns = 20000, turn_work_ms = 10 }
    delete_all(world)
    assert.matches("work: one turn visits %d+ keys", world:violation())
  end)

  it("is a violation if the leader needs too long for what it has committed", function()
    local world <close> = filled { key_ns = 20000, part_items = 8, backlog_ms = 10 }
    delete_all(world)
    assert.matches("backlog: since the leader committed index", world:violation())
  end)
end)

describe("the memory of a simulated node", function()
  it("follows its keys, and its peak is kept", function()
    local world <close> = filled { deletions_max = 16 }
    local full <const> = world:status(1).memory_bytes
    delete_all(world)
    world:run(100)
    assert.is_true(full > KEYS * 20)
    assert.is_true(world:status(1).memory_bytes < full / 4)
    assert.is_true(world:status(1).memory_bytes_peak >= full)
  end)

  it("does not grow by a copy of the leases for each member that gets a snapshot", function()
    local c <close> = etcd.cluster { nodes = 5, snapshot_threshold = 10, snapshot_tail = 0, install_bytes = 2048 }
    local away <const> = { c.leader % 5 + 1, (c.leader + 1) % 5 + 1 }
    for _, node in ipairs(away) do c.world:kill(node) end
    c:run(1000)
    for i = 1, KEYS do
      assert.equal(200, c:ask(("PUT /kv/k%d"):format(i), '{"value":"v","ttl_ms":600000}', { node = c.leader }).status)
    end
    local before <const> = c.world:status(c.leader).memory_bytes_peak
    for _, node in ipairs(away) do c.world:restart(node) end
    c:run(2000)
    assert.equal(#away, c.world:stats().snapshots.installed)
    assert.near(before, c.world:status(c.leader).memory_bytes_peak, before // 5)
  end)

  it("leaves out the writes that the leader holds back, which are no data yet", function()
    local world <close> = filled { pending_work_max = 32 }
    local before <const> = world:status(1).memory_bytes
    world:hang_disk(1, true)
    local stream <close> = world:connect(1)
    stream:write(("DELETE /kv?prefix=k HTTP/1.1\r\nHost: kv\r\n\r\n"):rep(20))
    assert(world:run(100))
    assert.equal(before, world:status(1).memory_bytes)
  end)
end)

describe("a committed deletion that takes longer than the request timeout", function()
  it("gets its result, and so does a committed write behind it", function()
    local c <close> = etcd.cluster {
      nodes = 3, key_ns = 500000, part_items = 8, pending_work_max = 64, options = { request_timeout_ms = 300 },
    }
    for i = 1, 40 do c:fill("tree/" .. i .. "/", 50) end
    local start_ms <const>, deletion <const> = c.world:now(), c:send "DELETE /v1/kv/tree/?recurse"
    c:run(50)
    local put <const> = c:send("PUT /v1/kv/a", "1")
    assert.same({ "true", "true" }, { c:await(deletion).body, c:await(put).body })
    assert.is_true(c.world:now() - start_ms > 600)
  end)
end)
