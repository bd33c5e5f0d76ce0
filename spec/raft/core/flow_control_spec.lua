-- Tests the windows of a leader, and which failures make it send entries again.

local cluster = require "spec.support.raft_cluster"

local function count_entries(messages)
  local count = 0
  for _, message in ipairs(messages) do count = count + #message.terms end
  return count
end

describe("a leader", function()
  it("limits the bytes in flight, besides the oldest message, and continues after an acknowledgement", function()
    local c <const> = cluster.new { inflight_max = 8, message_bytes_max = 10, entry_bytes = 40 }
    c:elect(1)
    c:propose(1, 10)
    c:flush(1)
    local messages <const> = c:take { to = 2 }
    assert.equal(3, count_entries(messages))
    c:give(messages[1])
    c:deliver { from = 2 }
    assert.equal(1, count_entries(c:take { to = 2 }))
  end)

  it("sends a peer at most 1024 read rounds without a reply, and the newest one after a reply", function()
    local c <const> = cluster.new()
    c:elect(1)
    local rounds <const> = {}
    for _ = 1, 1030 do
      c:read(1)
      c:drop { to = 3 }
      for _, message in ipairs(c:take { to = 2 }) do rounds[#rounds + 1] = message end
    end
    assert.equal(1024, #rounds)
    c:give(rounds[1])
    c:deliver()
    assert.equal(1030, c:state(1).confirmed_round)
  end)

  it("sends no new entries to a peer whose heartbeats have failed, until the peer replies", function()
    local c <const> = cluster.new()
    c:elect(1)
    c:step(1, { type = "peer_down", peer = 2, lane = "control" })
    c:propose(1, 3)
    local messages <const> = c:take { to = 2 }
    assert.equal(0, count_entries(messages))
    c:give(messages[1])
    c:deliver()
    assert.same(c:log(1), c:log(2))
  end)

  for lane, resent in pairs { control = 0, snapshot = 0, entries = 3 } do
    it(("resends %d of 3 entries in flight if the lane `%s` fails"):format(resent, lane), function()
      local c <const> = cluster.new()
      c:elect(1)
      c:propose(1, 3)
      assert.equal(3, count_entries(c:take { to = 2 }))
      c:step(1, { type = "peer_down", peer = 2, lane = lane })
      c:flush(1)
      assert.is_not_nil(c:deliver_one { to = 2 }) -- a heartbeat shows at once that the leader is alive
      c:deliver { from = 2 }
      assert.equal(resent, count_entries(c:take { to = 2 }))
    end)
  end
end)
