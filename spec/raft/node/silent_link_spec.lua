-- Tests links that pass heartbeats, but lose other messages.
local nodes = require "spec.raft.node.nodes"

local LINK_TIMEOUT_MS <const> = 3000

local function entries_of_1(message)
  return message.type == "append" and message.from == 1 and message.entries_count > 0
end

-- Returns a filter that drops all that node 1 sends on its connections for entries to the given nodes.
local function lane_to(targets)
  return function(message)
    return targets[message.to] and (entries_of_1(message) or message.from == 1 and message.after_entries)
  end
end

local BOTH <const> = lane_to { [2] = true, [3] = true }

local function cut_from_3(message)
  return message.from == 1 and message.to == 3 or message.from == 3 and message.to == 1
end

local function start(count)
  local n <const> = nodes.new(count)
  n:elect(1)
  n[1]:propose { op = "put", key = "k", value = "v" }
  return n
end

-- Lets the connections of node 1 time out several times.
local function time_out(n, times, drops)
  for _ = 1, times do
    n:run(LINK_TIMEOUT_MS, drops)
    for peer = 2, n.count do n[1]:peer_down(peer) end
  end
  n:run(100, drops)
end

describe("a leader that commits nothing", function()
  it("steps down when the second connection loses its entries, and lets the others campaign first", function()
    local n <close> = start(3)
    time_out(n, 1, BOTH)
    assert.equal(1, n:leader())
    time_out(n, 1, BOTH)
    assert.is_nil(n:leader())
    n:run(1500, function(message) return message.type == "vote" end)
    assert.equal("follower", n[1]:status().role)
    n:run(1500, BOTH)
    assert.is_true(n:leader() > 1)
    assert.is_nil(n[1]:status().not_ready)
    n:run(700, function() return true end) -- the delay has ended with the commit of the new leader
    assert.equal("candidate", n[1]:status().role)
  end)

  it("keeps serving reads if no other voter can win, and makes way when one can", function()
    local n <close> = start(3)
    n.down[3] = true
    time_out(n, 4, BOTH)
    assert.equal(1, n:leader())
    local read <const> = n[1]:read()
    n:run(100, BOTH)
    assert.equal("ok", (n[1]:outcome(read)))
    n.down[3] = nil
    time_out(n, 10, function(message) return BOTH(message) or cut_from_3(message) end)
    assert.is_true(n:leader() > 1)
    assert.equal(n:leader() == 2 and "follower" or "candidate", n[1]:status().role) -- it cannot hear node 3
  end)

  it("makes way at once if the voter that it cannot reach is running", function()
    local n <close> = start(3)
    time_out(n, 3, function(message) return BOTH(message) or cut_from_3(message) end)
    assert.equal("follower", n[1]:status().role)
    assert.is_true(n:leader() > 1)
  end)

  it("leads again if no other voter wins", function()
    local n <close> = start(3)
    time_out(n, 2, BOTH)
    assert.is_nil(n:leader())
    n.down[3] = true
    n:run(5000)
    assert.equal(1, n:leader())
  end)

  it("stays while its entries are on a slow link", function()
    local n <close> = start(3)
    n:run(10 * LINK_TIMEOUT_MS, BOTH)
    assert.equal(1, n:leader())
  end)

  it("stays if slow disks cause the timeouts", function()
    local n <close> = start(3)
    n.hung[2], n.hung[3] = true, true
    time_out(n, 4)
    assert.equal(1, n:leader())
  end)

  it("stays if entries arrive between the losses", function()
    local n <close> = start(3)
    for _ = 1, 3 do
      time_out(n, 1, BOTH)
      assert.equal(1, n:leader())
      n:run(1000)
      n[1]:propose { op = "put", key = "k", value = "v" }
    end
  end)

  it("stays if it is one of two voters", function()
    local n <close> = start(2)
    time_out(n, 2, BOTH)
    assert.equal(1, n:leader())
  end)
end)

describe("a follower that gets heartbeats", function()
  it("is not ready while a committed entry does not arrive", function()
    local n <close> = start(3)
    time_out(n, 2, lane_to { [3] = true })
    assert.equal(1, n:leader())
    assert.matches("not the committed entries", n[3]:status().not_ready)
    n:run(1000)
    assert.is_nil(n[3]:status().not_ready)
  end)

  it("is not ready while its requests do not reach the leader, even without clients", function()
    local n <close> = start(3)
    local function requests(message) return message.type == "read" and message.from == 3 end
    n:run(2500, requests)
    assert.is_nil(n[3]:status().not_ready)
    n:run(1000, requests)
    assert.matches("no replies to its own requests", n[3]:status().not_ready)
    assert.is_nil(n[2]:status().not_ready)
    n:run(700)
    assert.is_nil(n[3]:status().not_ready)
  end)
end)

describe("a leader whose followers cannot open new connections to it", function()
  --- Gives both followers the result of their checks, and returns the leader two seconds later.
  local function leader_after(n, could_replace, valid_ms)
    for follower = 2, 3 do n[follower]:set_reachability(false, could_replace, n.clock[follower] + valid_ms) end
    n:run(2000)
    return n:leader()
  end

  it("hands over only while they offer to replace it", function()
    local n <close> = start(3)
    assert.equal(1, leader_after(n, false, 4500))
    assert.equal(1, leader_after(n, true, 0))
    assert.is_true(leader_after(n, true, 4500) > 1)
  end)
end)
