-- Tests what a node knows about the age of its state (raft/health/freshness.h).
local nodes = require "spec.raft.node.nodes"

local LIMIT_MS <const> = 4 * 600 -- LEADERLESS_TIMEOUTS election timeouts

local function put(key)
  return { op = "put", key = key, value = "v" }
end

local function has_entries(message)
  return message.type == "append" and message.entries_count > 0
end

describe("the freshness of a node", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  local function write(key)
    n[1]:propose(put(key))
    n:settle()
    n:heartbeat(1)
  end

  it("stays good in an idle cluster", function()
    n:run(2 * LIMIT_MS)
    for number = 1, 3 do assert.same({ contact = "ok", is_whole = true, pending_index = 0 }, n[number]:freshness()) end
  end)

  it("reports no contact at a follower that gets heartbeats but no entries, until it follows again", function()
    n.storage[3]:set_space(0, true)
    n:settle()
    write "k"
    assert.same({ contact = "ok", is_whole = false, pending_index = 0 }, n[3]:freshness())
    n:run(LIMIT_MS)
    assert.same({ "n1", "no_leader" }, { n[3]:status().leader_id, n[3]:freshness().contact })
    n.storage[3]:set_space(1 << 30, false)
    n:run(200)
    assert.same({ contact = "ok", is_whole = true, pending_index = 0 }, n[3]:freshness())
  end)

  it("reports no contact in time at a follower that gets a snapshot, but no later entries", function()
    n:__close()
    n = nodes.new(3, { snapshot_tail = 0, catch_up_bytes = 0 })
    n:elect(1)
    local function run(ms, gets_snapshots)
      for _ = 1, ms // 50 do
        n:run(50, function(message)
          return message.to == 3 and (has_entries(message) or message.type == "install" and not gets_snapshots)
        end)
        while n[1]:work() or not n.down[3] and n[3]:work() do end
      end
    end
    n.down[3] = true
    write "covered"
    run(1000)
    assert(n[1]:create_snapshot())
    run(100)
    write "later"
    n.down[3] = nil
    run(LIMIT_MS // 2)
    run(LIMIT_MS // 2 + 200, true)
    assert.same({ "v", nil, "no_leader" }, { n[3]:get "covered", n[3]:get "later", n[3]:freshness().contact })
    n:run(1000)
    assert.equal("ok", n[3]:freshness().contact)
  end)

  it("keeps the contact of a follower with a full disk while nothing is written", function()
    n.storage[3]:set_space(0, true)
    n:run(2 * LIMIT_MS)
    assert.equal("ok", n[3]:freshness().contact)
  end)

  it("reports no contact without a leader, although the state lacks nothing that the node knows of", function()
    write "k"
    n.down[1], n.down[2] = true, true
    n:run(LIMIT_MS + 50)
    assert.same({ contact = "no_leader", is_whole = true, pending_index = 0 }, n[3]:freshness())
  end)

  it("is not whole after a restart, until the node has applied its log again", function()
    write "k"
    n:restart(3)
    n:turn(3)
    assert.is_false(n[3]:freshness().is_whole)
    n:run(200)
    assert.same({ "v", true }, { n[3]:get "k", n[3]:freshness().is_whole })
  end)

  it("is not whole while the new leader of a restarted cluster has committed nothing", function()
    for number = 1, 3 do
      assert(n[number]:create_snapshot())
      while n[number]:work() do n:settle() end
    end
    write "k"
    for number = 1, 3 do n:restart(number) end
    n:run(1500, function(message) return message.type == "append_reply" and message.success end)
    for number = 1, 3 do
      assert.is_nil(n[number]:get "k")
      assert.is_false(n[number]:freshness().is_whole)
    end
  end)

  it("has a pending index at a new leader, until it has applied the entries of its predecessor", function()
    write "k"
    n.down[1] = true
    repeat n:run(50, has_entries) until n:leader()
    local leader <const> = n[n:leader()]
    assert.equal(leader:status().last_index, leader:freshness().pending_index)
    n:run(1000)
    assert.equal(0, n[n:leader()]:freshness().pending_index)
  end)

  it("has a pending index until the writes before a fence are applied, even if they have timed out", function()
    local wait <const> = n[1]:propose(put "k", n.clock[1] + 50)
    n[1]:fence()
    assert.is_true(n[1]:freshness().pending_index > 0)
    n:run(150, has_entries)
    assert.equal("timeout", (n[1]:outcome(wait)))
    assert.equal(n[1]:status().last_index, n[1]:freshness().pending_index)
    n:run(1000)
    assert.same({ "v", 0 }, { n[1]:get "k", n[1]:freshness().pending_index })
  end)
end)
