-- Tests that nodes notice when machines have gone back in time.
local log = require "kvserver.log"
local machines = require "spec.raft.node.machines"
local nodes = require "spec.raft.node.nodes"

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

describe("a follower that is reverted with its memory", function()
  it("stops as an older copy, even if no connection breaks", function()
    local net <close> = machines.new()
    local image <const> = net:image(net[3])
    net:write "later"
    net:revert(net[3], image)
    net:run(200)
    assert.matches("older copy", net[3].refused or "it runs")
    net:write "without it"
  end)

  it("is not confused with a follower whose refusals arrive late, or twice", function()
    local net <close> = machines.new()
    local refusals = 0
    net.delays = function(_, _, message)
      if message.type ~= "append_reply" or message.success then return 0 end
      refusals = refusals + 1
      return 0, 200, 400, 600
    end
    net:isolate(net[3])
    net:write "lost"
    net.drops = function() return false end
    net:write "later"
    net:run(1000)
    assert.is_true(refusals > 0)
    assert.is_true(net:is_ready(net[3]))
  end)
end)

describe("a leader that is reverted with its memory", function()
  -- Two clusters run identically, so the leader of the idle one is the memory image of the other leader.
  local function revert_leader(net)
    local past <close> = machines.new()
    net:write("later", 3)
    net[1].node, past[1].node = past[1].node, net[1].node
    net[1].storage, past[1].storage = past[1].storage, net[1].storage
  end

  it("stops as an older copy if a majority has the entries that it lacks", function()
    local net <close> = machines.new()
    revert_leader(net)
    net:run(100)
    assert.matches("older copy", net[1].refused or "it runs")
    assert.equal("later", net:leader().node:get "k")
  end)

  it("confirms no read, and steps down, if only one follower tells it", function()
    local net <close> = machines.new()
    revert_leader(net)
    net:stop(net[3])
    local read <const> = net[1].node:read(net.now + 200)
    net:run(300)
    assert.equal("timeout", (net[1].node:outcome(read)))
    assert.equal(2, net:leader().id)
    net:run(100)
    assert.equal("later", net[1].node:get "k")
  end)

  it("commits nothing with the old acknowledgment of that follower", function()
    local net <close> = machines.new()
    revert_leader(net)
    net:stop(net[3])
    net:run(25)
    for _ = 1, 3 do net[1].node:propose({ op = "put", key = "k", value = "new" }, net.now + 1000) end
    net:run(100)
    assert.equal("first", net[1].node:get "k")
  end)
end)

describe("a node whose two peers were rolled back", function()
  -- The first machine stays isolated, with 20 writes that the others lack. They commit `count` other ones.
  local function roll_back(net, count, meanwhile)
    local images <const> = { [2] = net:image(net[2]), [3] = net:image(net[3]) }
    net:write("before", 20)
    if meanwhile then meanwhile() end
    for id = 2, 3 do net:stop(net[id]) end
    net:isolate(net[1])
    net:run(1000)
    for id = 2, 3 do
      net:revert(net[id], images[id])
      net:boot(net[id])
    end
    net:write("after", count)
  end

  local function assert_keeps_away(net, last_index)
    local status <const> = net[1].node:status()
    assert.matches("the leader lacks entries that this node has committed", status.not_ready or "it is ready")
    assert.same({ last_index, "before" }, { status.last_index, net[1].node:get "k" })
    assert.same({ nil, "no_leader" }, { net[1].node:read(net.now + 1000) })
    net:write("more" .. net.now)
  end

  for length, count in pairs { shorter = 5, longer = 40 } do
    it(("keeps its log, and follows none of their leaders, if their log is %s"):format(length), function()
      local net <close> = machines.new()
      roll_back(net, count)
      local leader <const>, last_index <const> = net:leader(), net[1].node:status().last_index
      leader.node:peer_down(1)
      net:heal()
      net:run(1000)
      assert_keeps_away(net, last_index)
      net.drops = function(_, to, message) -- an entry that both histories have proves nothing
        if to == net[1] and message.entries == "" then message.prev_index, message.prev_term = 1, 1 end
      end
      net:run(100)
      assert_keeps_away(net, last_index)
      net:heal()
      assert(leader.node:transfer(5 - leader.id))
      net:run(1000)
      assert_keeps_away(net, last_index)
    end)
  end

  it("neither follows nor replaces a shorter log whose last term is also its own", function()
    local net <close> = machines.new()
    roll_back(net, 30, function()
      assert(net[1].node:transfer(2))
      net:run(100)
      net:write("before", 40)
      net.leaders = {} -- the majority forgets this term, and uses its number again
    end)
    local status <const> = net[1].node:status()
    assert.equal(status.last_term, net:leader().node:status().term)
    net:leader().node:peer_down(1)
    net:heal()
    net:run(1000)
    assert_keeps_away(net, status.last_index)
    net.drops = function(from, _, message) return message.type == "vote" and from ~= net[1] end
    net:boot(net:leader()) -- it forgets its commit index, and would vote for the longer log
    net:run(2000)
    net:heal()
    net:run(2000)
    assert_keeps_away(net, status.last_index)
  end)

  for role, first_leader in pairs { leader = 1, follower = 3 } do
    it(("follows no second leader of the term in which it was a %s, although all terms match"):format(role), function()
      local net <close> = machines.new()
      assert(net[1].node:transfer(2))
      net:run(100)
      local images <const> = { [2] = net:image(net[2]), [3] = net:image(net[3]) }
      assert(net[2].node:transfer(first_leader))
      net:run(100)
      net:write("before", 5)
      for id = 2, 3 do net:stop(net[id]) end
      net:run(1000)
      local status <const> = net[1].node:status()
      net.leaders = {} -- the majority forgets this term, and uses its number again
      net.drops = function(from, to, message)
        return from == net[1] or to == net[1] or message.type == "vote" and from == net[3]
      end
      for id = 2, 3 do net:revert(net[id], images[id]) end
      net:run(2000)
      net:write("after", 20)
      assert.same({ 2, status.term }, { net:leader().id, net:leader().node:status().term })
      net:leader().node:peer_down(1)
      net:heal()
      net:run(1000)
      assert_keeps_away(net, status.last_index)
      assert(net[2].node:transfer(3))
      net:run(1000)
      assert_keeps_away(net, status.last_index)
    end)
  end

  it("does not disturb them if it was the leader of the term that they use again", function()
    local net <close> = machines.new()
    roll_back(net, 30)
    local leader <const> = net:leader()
    local follower <const>, status <const> = net[5 - leader.id], leader.node:status()
    for _ = 1, 2 do
      follower.node:receive { type = "append", from = 1, to = follower.id, start = net[1].starts << 32 | net[1].random,
        cluster = status.core.cluster, term = status.term, prev_index = 3, prev_term = status.term }
    end
    net:run(100)
    assert.is_true(net:is_ready(follower))
  end)

  it("serves no read if it has only got heartbeats that fit both histories", function()
    local net <close> = machines.new()
    roll_back(net, 5)
    net.drops = function(_, to, message) return to == net[1] and message.type == "append" and message.prev_index > 0 end
    net:run(100)
    local read <const> = assert(net[1].node:read(net.now + 500))
    net:run(1000)
    assert.equal("timeout", (net[1].node:outcome(read)))
  end)

  it("takes no snapshot of their history", function()
    local net <close> = machines.new()
    roll_back(net, 40)
    net:heal()
    net:run(1000)
    local leader <const> = net:leader()
    local status <const> = leader.node:status()
    net[1].node:receive({ type = "install", from = leader.id, to = 1, start = leader.starts << 32 | leader.random,
      cluster = status.core.cluster, term = status.term, index = status.commit_index, snapshot_term = status.term,
      entries = "piece" }, 1)
    assert.same({ { type = "nothing", token = 1 } }, net[1].node:sent())
  end)
end)

describe("a rolled-back majority that has heard the commit index of the lost history", function()
  it("becomes ready without reaching that index", function()
    local net <close> = machines.new()
    local images <const> = { [2] = net:image(net[2]), [3] = net:image(net[3]) }
    net:write("before", 20)
    net.drops = function(_, to) return to == net[1] end
    for id = 2, 3 do net:revert(net[id], images[id]) end
    assert.is_true(net:run(3000, function() return net:is_ready(net[2]) and net:is_ready(net[3]) end))
  end)
end)

describe("a follower that gets one message with a wrong term for a committed entry", function()
  it("follows its leader again after the next heartbeat", function()
    local net <close> = machines.new()
    net.drops = function(_, to, message)
      if to == net[3] and message.type == "append" then message.prev_term = 0 end
    end
    assert.is_true(net:run(100, function() return not net:is_ready(net[3]) end))
    net:heal()
    assert.is_true(net:run(75, function() return net:is_ready(net[3]) end))
  end)

  it("forgets the dispute when it has committed an entry as the leader", function()
    local net <close> = machines.new()
    net.drops = function(_, to, message)
      if to == net[3] and message.type == "append" then message.prev_term = 0 end
    end
    assert.is_true(net:run(100, function() return not net:is_ready(net[3]) end))
    net:stop(net[1])
    net.drops = function(from, _, message) return from == net[2] and message.type == "vote" end
    assert.equal(3, net:leader().id)
    net:stop(net[2])
    net:run(1000)
    assert.equal("no leader is known", net[3].node:status().not_ready)
  end)

  it("is not taken for an older copy when it refuses the next entries", function()
    local net <close> = machines.new { size = 5 }
    local function put(drops)
      net.drops = drops
      net[1].node:propose({ op = "put", key = "k", value = "v" }, net.now + 1000)
      net:run(25)
    end
    local wrong
    put(function(_, to, message) -- n3 acknowledges an entry that stays uncommitted
      if to == net[3] and message.type == "append" then wrong = message end
      return to.id ~= 1 and to.id ~= 3
    end)
    put(function() return true end)
    wrong.prev_term, wrong.entries, wrong.entries_count = 0, "", 0
    net[3].node:receive(wrong)
    net[1].node:read(net.now + 1000) -- begins a round
    put(function(_, _, message) return message.entries == "" end)
    net:heal()
    net:run(500)
    assert.is_true(net:is_ready(net[3]))
  end)
end)

describe("a follower without a leader that gets one heartbeat from a wrong leader of its term", function()
  local function send_wrong_heartbeat(net)
    local status <const> = net[3].node:status()
    net[3].node:receive { type = "append", from = 2, to = 3, start = net[2].starts << 32 | net[2].random,
      cluster = status.core.cluster, term = status.term, prev_index = 0, prev_term = 0 }
  end

  it("suspects no rollback, and follows its leader again after the next heartbeat", function()
    local net <close> = machines.new()
    net:isolate(net[3])
    net:run(1000)
    send_wrong_heartbeat(net)
    assert.equal("no leader is known", net[3].node:status().not_ready)
    net:heal()
    assert.is_true(net:run(75, function() return net:is_ready(net[3]) end))
  end)

  it("does not count a wrong heartbeat from before its leader's last message", function()
    local net <close> = machines.new()
    for _ = 1, 2 do
      net:isolate(net[3])
      net:run(1000)
      send_wrong_heartbeat(net)
      net:heal()
      assert.is_true(net:run(75, function() return net:is_ready(net[3]) end))
    end
  end)

  it("follows its real leader after an election timeout if it has just restarted", function()
    local net <close> = machines.new()
    net:isolate(net[3])
    net:boot(net[3])
    send_wrong_heartbeat(net)
    net:heal()
    net:run(1000)
    net:write "later"
    assert.equal("later", net[3].node:get "k")
  end)
end)

describe("a follower that has removed old entries from its log", function()
  local n
  after_each(function() n:__close() end)
  before_each(function()
    n = nodes.new(3, { snapshot_threshold = 10, snapshot_tail = 0 })
    n:elect(1)
    n:elect(2)
    for _ = 1, 20 do
      n[2]:propose { op = "put", key = "k", value = "v" }
      n:run(50)
      while n[3]:work() do end
    end
    assert.is_true(n[3]:status().first_index > 10)
  end)

  it("does not follow a leader that has a later term at one of them", function()
    n:elect(1)
    n:run(100, function(message)
      if message.type == "append" and message.to == 3 then message.prev_index, message.prev_term = 2, message.term end
    end)
    assert.matches("the leader lacks entries", n[3]:status().not_ready or "it is ready")
  end)

  it("accepts a late message that refers to one of them", function()
    n:run(100, function(message)
      if message.type == "append" then message.prev_index, message.prev_term = 2, 1 end
    end)
    assert.is_nil(n[3]:status().not_ready)
  end)
end)
