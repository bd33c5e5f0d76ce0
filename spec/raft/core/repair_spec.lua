-- Tests how a leader brings followers up to date (thesis 3.5, 10.2.1): conflicts between logs, several messages in
-- flight, and lost messages.

local cluster = require "spec.support.raft_cluster"

local function refusals(c)
  local count = 0
  for _, line in ipairs(c.trace) do
    if line:find("append_reply", 1, true) and line:find("refused", 1, true) and line:find("arrives", 1, true) then
      count = count + 1
    end
  end
  return count
end

local function peer(c, number) return c:state(1).peers[number] end

describe("a leader", function()
  -- The logs are those of figure 3.6 of the thesis (figure 7 of the paper). Node 1 is the leader of term 8.
  it("backtracks until each follower's log equals its own [TestRaft_M3_LeaderBacktracksNextIndexAndRepairsFollower]",
    function()
      local c = cluster.new { nodes = 7, message_bytes_max = 2, logs = {
        { 1, 1, 1, 4, 4, 5, 5, 6, 6, 6 },
        { 1, 1, 1, 4, 4, 5, 5, 6, 6 },
        { 1, 1, 1, 4 },
        { 1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6 },
        { 1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7 },
        { 1, 1, 1, 4, 4, 4, 4 },
        { 1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3 },
      }, hard_states = { { term = 7 } } }
      c:crash(5) -- node 5 has a more up-to-date log, so it would not vote for node 1
      assert.equal(8, c:elect(1))
      c:restart(5)
      c:heartbeat(1)
      c:heartbeat(1)
      c:run(300)
      for number = 2, 7 do
        assert.same({ 1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8 }, c:log(number))
        assert.equal(11, c:state(number).commit_index)
      end
    end)

  it("needs one round trip per conflicting term, not per entry", function()
    local mine, theirs = { 1 }, { 1 }
    for _ = 1, 50 do table.insert(mine, 5) end
    for term = 2, 4 do
      for _ = 1, 40 do table.insert(theirs, term) end
    end
    local c = cluster.new { logs = { mine, theirs, mine } }
    c:elect(1)
    c:deliver()
    assert.same(c:log(1), c:log(2))
    assert.is_true(refusals(c) <= 3, c:text())
  end)

  it("needs one round trip to skip a term that only the follower has", function()
    local theirs = { 1 }
    for _ = 1, 100 do table.insert(theirs, 2) end
    local c = cluster.new { logs = { { 1, 3, 3 }, theirs, { 1, 3, 3 } } }
    c:elect(1)
    assert.same({ 1, 3, 3, 4 }, c:log(2))
    assert.equal(1, refusals(c))
  end)

  it("finds the end of a short log in one round trip", function()
    local mine = {}
    for _ = 1, 100 do table.insert(mine, 1) end
    local c = cluster.new { logs = { mine, {}, mine }, message_bytes_max = 1000 }
    c:elect(1)
    assert.same(c:log(1), c:log(2))
    assert.equal(1, refusals(c))
  end)

  it("ignores duplicated refusals, and refusals from before the repair", function()
    local c = cluster.new { logs = { { 1, 1, 1 }, { 1 }, { 1, 1, 1 } } }
    c:take_office(1)
    c:deliver_one { to = 2 }
    local refusal = c:take({ from = 2 })[1]
    c:give(refusal)
    local next_index = peer(c, 2).next_index
    c:give(refusal)
    assert.equal(next_index, peer(c, 2).next_index)
    c:deliver()
    assert.equal(4, peer(c, 2).match_index)
    c:give(refusal)
    assert.equal("replicate", peer(c, 2).state)
    assert.equal(5, peer(c, 2).next_index)
  end)

  describe("with several messages in flight", function()
    local c

    before_each(function()
      c = cluster.new { inflight_max = 3, message_bytes_max = 2 }
      c:elect(1)
      c:isolate(3)
    end)

    it("sends further entries without waiting for acknowledgements", function()
      c:propose(1)
      c:propose(1)
      assert.equal(2, #c:take { to = 2, type = "append" })
      assert.equal(2, peer(c, 2).inflight)
    end)

    it("puts as many entries into a message as the message size limit allows", function()
      c:propose(1, 5)
      local sizes = {}
      for _, message in ipairs(c:take { to = 2 }) do table.insert(sizes, #message.terms) end
      assert.same({ 2, 2, 1 }, sizes)
    end)

    it("stops sending when its window is full, and continues after an acknowledgement", function()
      c:propose(1, 20)
      assert.equal(3, peer(c, 2).inflight)
      c:flush(1)
      assert.equal(3, #c.network)
      c:deliver_one { to = 2 }
      c:deliver_one { from = 2 }
      assert.equal(3, peer(c, 2).inflight)
      c:deliver()
      assert.same(c:log(1), c:log(2))
    end)

    it("has nothing in flight once everything is acknowledged", function()
      c:propose(1, 20)
      c:deliver()
      assert.equal(0, peer(c, 2).inflight)
    end)

    it("sends heartbeats even if the window is full", function()
      c:propose(1, 20)
      c:drop { to = 2 }
      c:timeout(1)
      assert.equal(1, #c:take { to = 2 })
    end)

    it("resends a lost message when the next message is refused", function()
      c:propose(1)
      c:drop { to = 2 }
      c:propose(1)
      c:deliver()
      assert.same(c:log(1), c:log(2))
      assert.equal(3, c:state(1).commit_index)
    end)

    it("resends a whole lost window within two heartbeats", function()
      c:propose(1, 20)
      c:drop { to = 2 }
      c:heartbeat(1)
      c:heartbeat(1)
      assert.same(c:log(1), c:log(2))
      assert.equal(0, peer(c, 2).inflight)
    end)

    it("resends nothing after a lost acknowledgement, because a later one covers the same entries", function()
      c:propose(1)
      c:deliver { to = 2 }
      c:drop { from = 2 }
      c:propose(1)
      c:deliver()
      assert.equal(3, c:state(1).commit_index)
      assert.equal(0, peer(c, 2).inflight)
    end)

    it("replicates all entries even if messages are reordered", function()
      c:propose(1)
      c:propose(1)
      c:propose(1)
      local messages = c:take { to = 2 }
      for position = #messages, 1, -1 do c:give(messages[position]) end
      c:deliver()
      assert.same(c:log(1), c:log(2))
      assert.equal(4, c:state(1).commit_index)
    end)

    -- Runs the leader for `heartbeats` heartbeat intervals. Returns how many messages of each kind it sends to node 2.
    -- Node 2 receives only the heartbeats.
    local function sent_with(heartbeats)
      local sent = { heartbeats = 0, entries = 0, after_entries = 0 }
      for _ = 1, heartbeats do
        c:timeout(1)
        for _, message in ipairs(c:take { to = 2 }) do
          local kind = #message.terms > 0 and "entries" or message.after_entries and "after_entries" or "heartbeats"
          sent[kind] = sent[kind] + 1
          if kind == "heartbeats" then c:give(message) end
        end
        c:deliver { from = 2 }
      end
      return sent
    end

    it("resends a lost message only once, even if several messages after it are refused", function()
      c:propose(1, 5)
      local messages = c:take { to = 2 }
      for position = 2, 3 do c:give(messages[position]) end
      local replies = c:take { from = 2 }
      assert.equal(2, #replies)
      c:give(replies[1])
      local again = c:take { to = 2 }
      c:give(replies[2])
      assert.same({}, c:take { to = 2 })
      for _, message in ipairs(again) do c:give(message) end
      c:deliver()
      assert.same(c:log(1), c:log(2))
    end)

    it("allows only one message in flight after a loss, and then more with each acknowledgement", function()
      c:propose(1, 40)
      c:drop { to = 2 }
      c:heartbeat(1)
      c:timeout(1)
      c:deliver_one { to = 2, after_entries = true }
      c:deliver_one { from = 2, success = false }
      local inflight = {}
      for _ = 1, 4 do
        inflight[#inflight + 1] = peer(c, 2).inflight
        for _, message in ipairs(c:take { to = 2 }) do c:give(message) end
        c:deliver { from = 2 }
      end
      assert.same({ 1, 2, 3, 3 }, inflight)
    end)

    it("does not resend entries while the disk of a follower is slow", function()
      c:slow_disk(2)
      c:propose(1, 5)
      c:deliver()
      assert.same({ heartbeats = 40, entries = 0, after_entries = 0 }, sent_with(40))
      assert.equal(1, c:state(1).commit_index)
      c:sync(2)
      c:deliver()
      assert.equal(3, peer(c, 2).match_index) -- one sync covers one message, with entries 2 and 3
    end)

    it("does not resend entries while a link is slow, and asks at growing intervals whether they arrived", function()
      c:propose(1, 5)
      local entries = c:take { to = 2 }
      local sent = sent_with(40)
      assert.equal(0, sent.entries)
      assert.is_true(sent.after_entries > 0 and sent.after_entries < 8, sent.after_entries)
      for _, message in ipairs(entries) do c:give(message) end
      c:deliver()
      assert.same(c:log(1), c:log(2))
      assert.equal(6, c:state(1).commit_index)
    end)

    it("commits entries that the peer acknowledges in reply to a heartbeat", function()
      c:propose(1)
      c:deliver { to = 2 }
      c:drop { from = 2 }
      c:heartbeat(1)
      assert.equal(2, c:state(1).commit_index)
    end)

    it("does not resend received entries if the link breaks before they are acknowledged", function()
      c:slow_disk(2)
      c:propose(1, 2)
      c:deliver()
      c:heartbeat(1)
      c:step(1, { type = "peer_down", peer = 2 })
      c:propose(1)
      c:deliver { type = "append_reply" }
      local first
      for _ = 1, 3 do
        for _, message in ipairs(c:take { to = 2 }) do
          if #message.terms > 0 then first = first or message.prev_index + 1 end
          c:give(message)
        end
        c:deliver { from = 2 }
      end
      assert.equal(4, first)
    end)

    it("resends the missing entries after the link has broken", function()
      c:propose(1, 6)
      c:drop { to = 2 }
      c:step(1, { type = "peer_down", peer = 2 })
      assert.equal(0, peer(c, 2).inflight)
      assert.equal("probe", peer(c, 2).state)
      c:flush(1)
      c:deliver()
      assert.same(c:log(1), c:log(2))
    end)

    it("sends no entries to a peer whose link has broken, until the peer replies", function()
      c:step(1, { type = "peer_down", peer = 2 })
      c:propose(1, 20)
      c:propose(1)
      local messages = c:take { to = 2 }
      assert.equal(1, #messages)
      assert.same({}, messages[1].terms)
      c:give(messages[1])
      c:deliver()
      assert.same(c:log(1), c:log(2))
    end)
  end)

  it("sends only the missing entries to a peer that was down during the election", function()
    local c = cluster.new { logs = { { 1, 1, 1 }, { 1, 1, 1 }, { 1, 1, 1 } } }
    c:crash(2)
    c:elect(1)
    c:step(1, { type = "peer_down", peer = 2 })
    c:restart(2)
    c:flush(1)
    local sent = 0
    for _ = 1, 3 do
      for _, message in ipairs(c:take { to = 2 }) do
        sent = sent + #message.terms
        c:give(message)
      end
      c:deliver { from = 2 }
    end
    assert.same(c:log(1), c:log(2))
    assert.equal(1, sent)
  end)

  it("repeats a lost probe at once, and sends nothing to the other peers", function()
    local c = cluster.new { logs = { { 1, 1, 1 }, { 1, 1 }, { 1, 1, 1 } } }
    c:crash(2)
    c:elect(1)
    c:step(1, { type = "peer_down", peer = 2 })
    c:flush(1)
    c:deliver()
    c:step(1, { type = "peer_down", peer = 2, lane = "control" })
    c:restart(2)
    c:flush(1)
    assert.same({}, c:take { to = 3 })
    c:deliver()
    assert.same(c:log(1), c:log(2))
  end)

  it("resends entries that a peer had received, but lost in a restart", function()
    local c = cluster.new { inflight_max = 1 }
    c:elect(1)
    c:slow_disk(2)
    c:propose(1)
    c:deliver()
    c:heartbeat(1) -- the reply says that the peer has the entry in memory
    c:crash(2)
    c:restart(2)
    for _ = 1, 4 do c:heartbeat(1) end
    assert.same(c:log(1), c:log(2))
  end)

  it("sends an entry that is larger than the size limit of a message", function()
    local c = cluster.new { message_bytes_max = 10, entry_bytes = 100 }
    c:elect(1)
    c:propose(1, 3)
    c:deliver()
    assert.same({ 1, 1, 1, 1 }, c:log(2))
  end)

  it("sends messages to all peers in the same turn, even if all of them need many entries", function()
    local c = cluster.new { nodes = 16, inflight_max = 64, message_bytes_max = 1 }
    c:elect(1)
    c:propose(1, 100)
    local reached = {}
    for _, message in ipairs(c:take { type = "append" }) do reached[message.to] = true end
    for number = 2, 16 do assert.is_true(reached[number]) end
  end)
end)
