-- A node ignores messages whose term is more than 2^32 above its own term. Otherwise, one message with the largest
-- possible term would prevent all later elections.

local cluster = require "spec.support.raft_cluster"

local JUMP_MAX <const> = 1 << 32

local function leader_after(c, ms)
  c.random = function(number) return number * 40 end
  c:run(ms)
  for number = 1, 3 do
    if c:state(number).role == "leader" then return number end
  end
end

describe("a message whose term is far above the receiver's", function()
  it("is ignored regardless of its type, and the cluster keeps its leader", function()
    local c = cluster.new()
    local term = c:elect(1)
    for _, far in ipairs { math.maxinteger, math.maxinteger - 1, term + JUMP_MAX + 1, -1 } do
      for _, kind in ipairs { "vote", "vote_reply", "append", "append_reply", "timeout_now" } do
        local output = c:give { type = kind, from = 3, to = 2, term = far, transfer = true }
        assert.equal(0, #output.messages)
      end
      local output = c:give { type = "vote", from = 3, to = 2, term = far, pre = true }
      assert.equal(0, #output.messages)
    end
    assert.equal(term, c:state(2).term)
    assert.equal(1, leader_after(c, 2000))
    assert.equal(term, c:state(1).term)
  end)

  it("is accepted if the terms differ by at most 2^32, and the cluster elects a leader in a higher term", function()
    local c = cluster.new()
    local term = c:elect(1)
    c:give { type = "vote", from = 3, to = 2, term = term + JUMP_MAX, transfer = true }
    assert.equal(term + JUMP_MAX, c:state(2).term)
    c:deliver()
    assert.is_not_nil(leader_after(c, 5000))
  end)
end)

describe("a new node", function()
  it("joins a cluster whose term is almost 2^32", function()
    local c = cluster.new { hard_states = { { term = JUMP_MAX - 9 },
      { term = JUMP_MAX - 9 }, { term = 0 } } }
    c:elect(1)
    c:heartbeat(1)
    assert.equal(c:state(1).term, c:state(3).term)
    assert.same(c:log(1), c:log(3))
  end)
end)
