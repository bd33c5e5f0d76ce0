-- Tests faults that are injected into the messages between the nodes of a cluster.
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local nodes = require "spec.support.nodes"
local server = require "kvserver.server"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

-- Maximum number of delayed or held messages per direction, as in src/faults/transport.h.
local WAITING_MAX <const> = 1024

local function faulty_cluster(options)
  local all = { enable_faults = true }
  for name, value in pairs(options or {}) do all[name] = value end
  local c = nodes.cluster(all)
  local leader, followers = c:wait_leader()
  return c, leader, followers
end

-- Sets the faults for messages from `from` to each node in `others`. Without `state`, removes the faults.
local function link(c, from, others, state)
  for _, to in ipairs(others) do c.servers[from]:fault_link(to, state) end
end

local function counts(c, id)
  return c.servers[id]:faults().counts
end

local function wait_other_leader(c, ids, term)
  return wait_until(function()
    for _, id in ipairs(ids) do
      local status = c.servers[id]:status()
      if status.role == "leader" and status.term > term then return id end
    end
  end)
end

describe("a leader whose links are cut", function()
  it("is replaced, does not acknowledge writes, and catches up once the links work again", function()
    local c <close>, leader, followers = faulty_cluster()
    local term = c.servers[leader]:status().term
    link(c, leader, followers, { cut = true })
    for _, id in ipairs(followers) do link(c, id, { leader }, { cut = true }) end
    assert.is_nil((c:client(leader):put("k", "lost", { timeout_ms = 300 })))
    local other = wait_other_leader(c, followers, term)
    local kept = c:client(other):put("k", "kept")
    assert.is_true(kept.ok)
    assert.is_true(c.servers[leader]:status().last_applied < kept.index)
    link(c, leader, followers)
    for _, id in ipairs(followers) do link(c, id, { leader }) end
    c:wait_applied(leader, kept.index)
    assert.equal("kept", c:client(leader):get("k").value)
  end)

  it("is replaced even if only its outgoing links are cut, and then follows the new leader", function()
    local c <close>, leader, followers = faulty_cluster()
    local term = c.servers[leader]:status().term
    link(c, leader, followers, { cut = true })
    local other = wait_other_leader(c, followers, term)
    -- The old leader still receives messages, so it can follow. Its replies are held back until the links work again.
    c:wait_applied(leader, c:client(other):put("k", "v").index)
    assert.is_true(wait_until(function() return c.servers[leader]:faults().links[other].withheld > 0 end))
    link(c, leader, followers)
    assert.equal(0, c.servers[leader]:faults().links[other].withheld)
    assert.is_true(c:client(other):put("k", "w").ok)
  end)
end)

describe("a follower whose outgoing links are cut", function()
  it("does not count towards the majority until the cut is removed", function()
    local c <close>, leader, followers = faulty_cluster()
    local silent, other = followers[1], followers[2]
    link(c, silent, { leader, other }, { cut = true })
    local client = c:client(leader)
    assert.is_true(client:put("k", "1").ok)
    wait_until(function() return c.servers[silent]:faults().links[leader].withheld > 0 end)
    -- Now the leader needs the acknowledgement of `silent` for a majority, but does not get it.
    link(c, other, { leader }, { cut = true })
    assert.is_nil((client:put("k", "2", { timeout_ms = 300 })))
    link(c, silent, { leader, other })
    link(c, other, { leader })
    local now_leads = c:wait_leader()
    c:wait_applied(silent, c:client(now_leads):put("k", "3").index)
  end)
end)

describe("messages", function()
  local c, leader, followers

  setup(function() c, leader, followers = faulty_cluster() end)
  after_each(function()
    for _, id in ipairs { "n1", "n2", "n3" } do
      for _, to in ipairs { "n1", "n2", "n3" } do
        if to ~= id then c.servers[id]:fault_link(to) end
      end
    end
    leader, followers = c:wait_leader()
  end)
  teardown(function() c:__close() end)

  it("are delayed by the given time", function()
    link(c, leader, followers, { delay_ms = 120 })
    local start_ms <const> = task.now_ms()
    assert.is_true(c:client(leader):put("k", "v").ok)
    assert.is_true(task.now_ms() - start_ms >= 120)
    assert.is_true(counts(c, leader).delayed > 0)
  end)

  it("show their delay in the round trip of their member, in either direction #long", function()
    link(c, leader, { followers[1] }, { delay_ms = 60 })
    link(c, followers[1], { leader }, { delay_ms = 60 })
    local function round_trip_ms(id)
      for _, peer in ipairs(c.servers[leader]:raft().peers) do
        if peer.id == id then return peer.round_trip_ms or 0 end
      end
    end
    wait_until(function() return round_trip_ms(followers[1]) > 110 and round_trip_ms(followers[2]) < 60 end)
    link(c, leader, { followers[1] })
    wait_until(function() return round_trip_ms(followers[1]) < 110 end)
  end)

  it("are delayed by the given time even if they are replies", function()
    for _, id in ipairs(followers) do link(c, id, { leader }, { delay_ms = 120 }) end
    local start_ms <const> = task.now_ms()
    assert.is_true(c:client(leader):put("k", "v").ok)
    assert.is_true(task.now_ms() - start_ms >= 120)
  end)

  it("are sent at once when their delay is removed", function()
    link(c, leader, followers, { delay_ms = 60000 })
    wait_until(function() return c.servers[leader]:faults().links[followers[1]].waiting > 0 end)
    link(c, leader, followers)
    assert.equal(0, c.servers[leader]:faults().links[followers[1]].waiting)
  end)

  it("are lost if the link is cut while they are delayed", function()
    local to <const> = followers[1]
    link(c, leader, { to }, { delay_ms = 60000 })
    local waiting = wait_until(function()
      local count = c.servers[leader]:faults().links[to].waiting
      return count > 0 and count
    end)
    local before = counts(c, leader).dropped
    link(c, leader, { to }, { cut = true })
    assert.is_true(counts(c, leader).dropped >= before + waiting)
  end)

  it("are sent again after fault_drop_next has dropped them", function()
    local before = counts(c, leader).dropped
    for _, id in ipairs(followers) do c.servers[leader]:fault_drop_next(id, "append", 2) end
    assert.same({ append = 2 }, c.servers[leader]:faults().links[followers[1]].drop_next)
    local index = c:client(leader):put("k", "v").index
    for _, id in ipairs(followers) do c:wait_applied(id, index) end
    assert.equal(before + 4, counts(c, leader).dropped)
    assert.same({}, c.servers[leader]:faults().links[followers[1]].drop_next)
  end)

  it("are delivered if fault_drop_next drops only another type of message", function()
    local before = counts(c, leader).dropped
    for _, id in ipairs(followers) do c.servers[leader]:fault_drop_next(id, "timeout_now") end
    assert.is_true(c:client(leader):put("k", "v").ok)
    assert.equal(before, counts(c, leader).dropped)
  end)

  it("are dropped as often as the last fault_drop_next says, unless it has the option `add`", function()
    local function count_after(count, options)
      c.servers[leader]:fault_drop_next(followers[1], "timeout_now", count, options)
      return c.servers[leader]:faults().links[followers[1]].drop_next.timeout_now
    end
    assert.same({ 5, 2, 1 }, { count_after(5), count_after(2), count_after(1, { add = false }) })
    assert.equal(4, count_after(3, { add = true }))
    assert.equal(0xffffffff, count_after(0xffffffff, { add = true }))
    assert.is_nil(count_after(0))
  end)

  it("can be dropped without breaking the link, even if they are replies", function()
    local id <const> = followers[1]
    c.servers[id]:fault_drop_next(leader, "append_reply", 3)
    c.servers[followers[2]]:fault_link(leader, { cut = true }) -- now the leader needs the reply of the other follower
    assert.is_true(c:client(leader):put("k", "v").ok)
    assert.same({}, c.servers[id]:faults().links[leader].drop_next)
    assert.equal(0, c.servers[id]:faults().links[leader].withheld)
  end)

  it("are sent again after they were dropped at random", function()
    local before = counts(c, leader).dropped
    link(c, leader, followers, { drop = 0.5 })
    for i = 1, 10 do assert.is_true(c:client(leader):put("k", tostring(i)).ok) end
    wait_until(function() return counts(c, leader).dropped > before end)
  end)

  it("take effect only once, even if they are duplicated", function()
    link(c, leader, followers, { dup = 1 })
    local client = c:client(leader)
    local index
    for i = 1, 10 do index = client:put("k" .. i, "v").index end
    assert.is_true(counts(c, leader).duplicated >= 10)
    for _, id in ipairs(followers) do
      c:wait_applied(id, index)
      assert.equal(c.servers[leader]:stats().digest, c.servers[id]:stats().digest)
    end
  end)

  it("are sent twice if `dup` is 1", function()
    local node <const>, to <const> = c.servers[leader], followers[1]
    -- A reply would be held, but not doubled. So no request of the follower may arrive, or be on its way.
    link(c, to, { leader }, { cut = true })
    wait_until(function() return c.servers[to]:faults().links[leader].withheld > 1 end)
    local before <const> = node:faults().counts.duplicated
    node:fault_hold(to)
    node:fault_link(to, { dup = 1 })
    wait_until(function() return node:faults().links[to].waiting >= 2 end)
    local faults <const> = node:faults()
    assert.equal(2 * (faults.counts.duplicated - before), faults.links[to].waiting)
  end)

  it("keep their order under jitter, unless `reorder` is set", function()
    local client = c:client(leader)
    link(c, leader, followers, { jitter_ms = 60 })
    local before = counts(c, leader).overtaking
    for i = 1, 5 do client:put("k", tostring(i)) end
    assert.equal(before, counts(c, leader).overtaking)
    link(c, leader, followers, { jitter_ms = 60, reorder = 1 })
    wait_until(function()
      return client:put("k", "v").ok and counts(c, leader).overtaking > before
    end)
  end)

  it("are held back by fault_hold until fault_release", function()
    local to <const> = followers[1]
    c.servers[leader]:fault_hold(to)
    local index = c:client(leader):put("k", "v").index
    c:wait_applied(followers[2], index)
    wait_until(function() return c.servers[leader]:faults().links[to].waiting > 1 end)
    c.servers[leader]:fault_link(followers[2]) -- a change to another link does not release the messages
    assert.is_true(c.servers[leader]:faults().links[to].held)
    assert.is_true(c.servers[leader]:faults().links[to].waiting > 1)
    assert.is_true(c.servers[to]:status().last_applied < index)
    c.servers[leader]:fault_release(to)
    c:wait_applied(to, index)
  end)
end)

describe("the queue of messages that are held back", function()
  it("keeps at most 1024 messages #long", function()
    local c <close>, leader, followers = faulty_cluster { heartbeat_ms = 1, fixed_leader = "n1" }
    local node <const>, to <const> = c.servers[leader], followers[1]
    node:fault_hold(to)
    assert(task.wait_until(function() return node:faults().counts.dropped > 0 end, 60000))
    assert.equal(WAITING_MAX, node:faults().links[to].waiting)
    node:fault_release(to)
    c:wait_applied(to, c:client(leader):put("k", "v").index)
  end)
end)

describe("the faults for a member that has left the cluster", function()
  it("can still be ended #long", function()
    local c <close>, leader <const>, followers <const> = faulty_cluster()
    local node <const>, gone <const> = c.servers[leader], followers[1]
    node:fault_link(gone, { delay_ms = 1 })
    assert.is_true(c:client(leader):remove_member(gone).ok)
    node:fault_link(gone)
    node:fault_drop_next(gone, "any", 0)
    node:fault_release(gone)
    assert.error_matches(function() node:fault_link("n9") end, "expected another member")
  end)
end)

describe("a node that is closed", function()
  it("frees all replies that are delayed or held back", function()
    local c <close>, leader, followers = faulty_cluster()
    local owing <const>, holding <const> = c.servers[followers[1]], c.servers[followers[2]]
    owing:fault_link(leader, { cut = true })
    holding:fault_hold(leader)
    wait_until(function()
      return owing:faults().links[leader].withheld > 0 and holding:faults().links[leader].waiting > 0
    end)
    for _, to in ipairs(followers) do c.servers[leader]:fault_link(to, { delay_ms = 60000 }) end
    wait_until(function() return c.servers[leader]:faults().links[followers[1]].waiting > 0 end)
    for _, id in ipairs { "n1", "n2", "n3" } do c:crash(id) end -- a leaked reply would fail a check
  end)
end)

describe("a node without enable_faults", function()
  it("refuses to inject faults", function()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    assert.has_error(function() node:fault_link("n2", { cut = true }) end,
      "faults are not enabled: the node was started without enable_faults")
    assert.has_error(function() node:faults() end,
      "faults are not enabled: the node was started without enable_faults")
  end)
end)

describe("fault injection", function()
  local node

  setup(function()
    local address <const> = cluster.own_host() .. ":7001"
    node = assert(server.start { listen = address, enable_faults = true,
      peers = { n1 = address, n2 = closed_port.ADDRESS } })
  end)
  teardown(function() node:close() end)

  local cases <const> = {
    { "a link to an unknown node", "fault_link", { "n9" }, 'expected another member of the cluster, got "n9"' },
    { "a link from a node to itself", "fault_hold", { "n1" }, 'expected another member of the cluster, got "n1"' },
    { "an unknown type of fault", "fault_link", { "n2", { delay = 1 } },
      "delay: unknown option (did you mean delay_ms?)" },
    { "a list instead of named fields", "fault_link", { "n2", { true } }, "a value without a name" },
    { "a delay of more than 60 s", "fault_link", { "n2", { delay_ms = 60001 } },
      "delay_ms: expected an integer from 0 to 60000" },
    { "a delay that is not a number", "fault_link", { "n2", { jitter_ms = {} } }, "jitter_ms: expected an integer" },
    { "a probability above 1", "fault_link", { "n2", { drop = 1.5 } }, "drop: expected a number from 0 to 1" },
    { "a probability that is NaN", "fault_link", { "n2", { dup = 0 / 0 } }, "dup: expected a number from 0 to 1" },
    { "a cut that is not a boolean", "fault_link", { "n2", { cut = "yes" } }, "cut: expected true or false" },
    { "an unknown type of message", "fault_drop_next", { "n2", "gossip" },
      'expected "any" or a message type such as "append", got "gossip"' },
    { "a negative count", "fault_drop_next", { "n2", "append", -1 }, "expected 0 or more" },
    { "an unknown option of a drop", "fault_drop_next", { "n2", "append", 1, { ad = true } }, "ad: unknown option" },
  }
  for _, case in ipairs(cases) do
    local name <const>, method <const>, arguments <const>, message <const> = table.unpack(case)
    it("refuses " .. name, function()
      local ok, why = pcall(node[method], node, table.unpack(arguments))
      assert.is_false(ok)
      assert.matches(message, why, 1, true)
      local view <const> = node:faults().links.n2
      assert.same({ cut = false, delay_ms = 0, jitter_ms = 0, drop = 0, dup = 0, reorder = 0, held = false, waiting = 0,
        withheld = 0, drop_next = {}, sent = view.sent }, view)
    end)
  end
end)
