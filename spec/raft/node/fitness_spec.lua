-- Tests that the leadership goes to a member that can serve clients, and that slow disks still complete an election.
local nodes = require "spec.raft.node.nodes"

local PUT <const> = { op = "put", key = "k", value = "v" }

local function write_keys(n, count)
  for number = 1, count do n[1]:propose { op = "put", key = "k" .. number, value = "v" } end
  n:run(100)
end

-- Each function makes node 2 unfit for some seconds, although it has the whole log.
local TROUBLES <const> = {
  ["is stopping"] = function(n) n[2]:leave() end,
  ["is far behind in applying"] = function(n)
    n.own[2] = { work_us = 5000 } -- one entry per turn
    write_keys(n, 2000)
    n:restart(2)
    n:run(500)
  end,
  ["is loading a snapshot"] = function(n)
    write_keys(n, 20)
    n.down[2] = true
    n:run(700)
    write_keys(n, 20)
    assert(n[1]:create_snapshot())
    while n[1]:work() do n:settle() end
    n.down[2] = nil
    n[1]:peer_down(2)
    repeat
      if not (n[1]:work() or n[2]:work()) then n:run(50) end
      n:settle()
    until n[2]:counts().installed == 1
  end,
}

local function cluster_with(trouble, own)
  local n <const> = nodes.new(3, { install_bytes = 100, install_window = 300 }, own)
  n:elect(1)
  n:run(500)
  TROUBLES[trouble](n)
  n:run(100)
  return n
end

local function only_campaigns_of(number)
  return function(message) return message.type == "vote" and message.from ~= number end
end

for _, trouble in ipairs { "is stopping", "is far behind in applying", "is loading a snapshot" } do
  describe("a member that " .. trouble, function()
    it("is not the successor of a leader that is removed", function()
      local n <close> = cluster_with(trouble)
      n[1]:change("remove", 1)
      n:settle()
      assert.equal(3, n:leader())
    end)

    it("is not the successor of a leader whose disk hangs", function()
      local n <close> = cluster_with(trouble)
      local term <const> = n[1]:status().term
      n.hung[1] = true
      n[1]:propose(PUT)
      n:run(3500)
      assert.same({ 3, term + 1 }, { n:leader(), n[3]:status().term })
    end)

    it("does not become the leader at the request of a client", function()
      local n <close> = cluster_with(trouble)
      local change <const> = n[1]:change("lead", 2)
      n:run(1500)
      assert.equal("unreachable", select(3, n[1]:outcome(change)).err_code)
      assert.equal(1, n:leader())
    end)

    it("lets the other voter campaign first", function()
      local n <close> = cluster_with(trouble)
      n.down[1] = true
      n:run(850, only_campaigns_of(2))
      assert.equal("follower", n[2]:status().role)
    end)

    it("wins an election if no other voter can, and then hands over", function()
      local n <close> = cluster_with(trouble)
      n.down[1] = true
      n:wait(function() return n:leader() == 2 end, only_campaigns_of(2))
      n:run(300)
      assert.equal(3, n:leader())
    end)

    it("keeps the leadership if no other voter can serve", function()
      local n <close> = cluster_with(trouble)
      n[3]:leave()
      n.down[1] = true
      n:wait(function() return n:leader() == 2 end, only_campaigns_of(2))
      local term <const> = n[2]:status().term
      n:run(2000)
      assert.same({ 2, term, nil }, { n:leader(), n[2]:status().term, n[2]:status().core.transfer_to })
    end)
  end)
end

describe("an unfit member", function()
  local function reports(n)
    local unfit = false
    n:run(100, function(message) unfit = unfit or message.unfit == true end)
    return unfit
  end

  it("is fit again when it has caught up", function()
    local n <close> = cluster_with "is far behind in applying"
    assert.is_true(reports(n))
    for _ = 1, 2000 do n:settle() end
    assert.is_false(reports(n))
  end)

  it("reports a disk that hangs", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n.hung[2] = true
    n[1]:propose(PUT)
    n:run(2500)
    assert.is_false(reports(n))
    n:run(500)
    assert.is_true(reports(n))
  end)

  it("ignores the request to take over if it is stopping, and the leader accepts writes again", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n:run(500)
    local term <const> = n[1]:status().term
    n[2]:leave()
    assert(n[1]:transfer(2))
    n:run(100)
    assert.same({ 1, term }, { n:leader(), n[1]:status().term }) -- a later term: n2 has led, and handed back
    assert.is_truthy(n[1]:propose(PUT))
  end)
end)

describe("a leader that falls behind with its own entries", function()
  it("stays, because another leader would get the same load", function()
    local n <close> = nodes.new(3, nil, { { work_us = 5000 } })
    n:elect(1)
    write_keys(n, 2000)
    n:run(3000)
    assert.is_true(n[1]:status().last_applied < 1000)
    assert.equal(1, n:leader())
  end)
end)

describe("an election whose votes need longer than the election timeout to be stored", function()
  -- Runs the nodes for 3 syncs. The nodes in `slow` complete their syncs only once per second.
  local function run_slowly(n, slow, drops)
    for _, number in ipairs(slow) do n.hung[number] = true end
    for _ = 1, 3 do
      n:run(1000, drops)
      for _, number in ipairs(slow) do
        repeat until not n[number]:synced()
      end
    end
    n:settle(drops)
  end

  it("has a winner if all disks are slow", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    local term <const> = n[1]:status().term
    n.down[1] = true
    run_slowly(n, { 2, 3 }, only_campaigns_of(2))
    assert.same({ 2, term + 1 }, { n:leader(), n[2]:status().term })
  end)

  it("has a winner if only the disk of the voter is slow", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n.down[1] = true
    run_slowly(n, { 3 }, only_campaigns_of(2))
    assert.equal(2, n:leader())
  end)
end)
