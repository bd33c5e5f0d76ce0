-- Tests that nodes notice when machines have gone back in time.
local machines = require "spec.raft.node.machines"
local nodes = require "spec.raft.node.nodes"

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

describe("a leader whose followers report entries that it lacks", function()
  local function run_with_followers_ahead(n, ahead)
    n:run(200, function(message)
      if message.type == "append_reply" and ahead[message.from] then message.received_index = 1000 end
    end)
  end

  it("stops as an older copy if they are a majority", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    run_with_followers_ahead(n, { [2] = true })
    n:run(100)
    run_with_followers_ahead(n, { [3] = true })
    assert.is_false(n[1]:failed())
    run_with_followers_ahead(n, { [2] = true, [3] = true })
    assert.matches("older copy", n[1]:refused())
  end)

  it("confirms no read with such a reply", function()
    local n <close> = nodes.new(2)
    n:elect(1)
    local read <const> = n[1]:read(n.clock[1] + 1000)
    run_with_followers_ahead(n, { [2] = true })
    assert.is_nil(n[1]:outcome(read))
    n:run(100)
    assert.equal("ok", (n[1]:outcome(read)))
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
      assert(leader.node:transfer(5 - leader.id))
      net:run(1000)
      assert_keeps_away(net, last_index)
    end)
  end

  it("notices a shorter log whose last term is also its own", function()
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
end)
