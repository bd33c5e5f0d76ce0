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

  it("spreads its read rounds over the round trip once 32 have no reply", function()
    local c <const> = cluster.new()
    c:elect(1)
    c:read(1)
    c:deliver { to = 2 }
    c:step(1, { type = "message", message = c:take { from = 2 }[1], round_trip_ms = 320 })
    for _ = 1, 40 do c:read(1) end
    assert.equal(32, #c:take { to = 2 })
    c:advance(10)
    c:flush(1)
    assert.same({}, c:take { to = 2 })
    c:advance(1)
    c:flush(1)
    c:deliver { to = 2 }
    c:deliver { from = 2 }
    assert.equal(41, c:state(1).confirmed_round)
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
