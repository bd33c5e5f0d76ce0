-- Tests when a node reports that it is ready to serve clients.
local nodes = require "spec.raft.node.nodes"

local LAG_MAX <const> = 4096 -- maximum lag of a ready node, in entries (NODE_READY_LAG_MAX in src/raft/base/context.h)

local function put(key, value)
  return { op = "put", key = key, value = value }
end

local function write(n, count)
  for i = 1, count do n[1]:propose(put("k" .. i, "v")) end
  n:settle()
end

-- Returns a filter for `settle` that drops all messages to node 3, except for one heartbeat.
local function one_heartbeat()
  local passed = false
  return function(message)
    if message.to ~= 3 or message.type ~= "append" or passed then return message.to == 3 end
    passed, message.entries, message.entries_count = true, "", 0
  end
end

local function ready(n)
  local status = n[3]:status()
  return status.not_ready, status.lag
end

describe("a node", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("is ready if it is the leader or an up-to-date follower", function()
    assert.is_nil(n[1]:status().not_ready)
    assert.same({ nil, 0 }, { ready(n) })
  end)

  it("is not ready without a leader", function()
    n:advance(3, 5000)
    n.down[1], n.down[2] = true, true
    n:settle()
    assert.equal("no leader is known", (ready(n)))
  end)

  it("is not ready before the cluster is founded", function()
    local m <close> = nodes.new(3)
    m.down[3] = true
    for _ = 1, 3 do
      m:advance(1, 1000)
      m:settle()
    end
    assert.equal("the node is new, and belongs to no cluster yet", m[1]:status().not_ready)
    m.down[3] = nil
    m:elect(1)
    assert.is_nil(m[1]:status().not_ready)
  end)

  it("is not ready after a restart until it has applied the entries that were committed while it was down", function()
    n.down[3] = true
    write(n, 20)
    local committed <const> = n[1]:status().commit_index
    n:restart(3)
    n:advance(1, 50)
    n:settle(one_heartbeat())
    local why, lag = ready(n)
    assert.equal("the node is catching up", why)
    assert.equal(committed - n[3]:status().last_applied, lag)
    assert.is_true(lag >= 20)
    n:heartbeat(1)
    n:heartbeat(1)
    assert.same({ nil, 0 }, { ready(n) })
    assert.equal(n[1]:status().last_applied, n[3]:status().last_applied)
  end)

  it("is not ready after a restart until it has applied its log, if it is the only member", function()
    local alone <close> = nodes.new(1)
    alone:elect(1)
    for i = 1, 5 do alone[1]:propose(put("k" .. i, "v")) end
    alone:settle()
    alone:restart(1)
    assert.is_truthy(alone[1]:status().not_ready)
    alone:elect(1)
    assert.is_nil(alone[1]:status().not_ready)
    assert.equal(9, alone[1]:status().last_applied)
  end)

  it("stays ready until it lags by more than 4096 entries", function()
    for i = 1, 10 do n[1]:propose(put("k" .. i, "v")) end
    n:settle(one_heartbeat())
    n:advance(1, 50)
    n:settle(one_heartbeat())
    assert.is_nil((ready(n)))
    for i = 1, LAG_MAX do n[1]:propose(put("k" .. i, "v")) end
    n:settle(one_heartbeat())
    n:advance(1, 50)
    n:settle(one_heartbeat())
    local why, lag = ready(n)
    assert.equal("the node is catching up", why)
    assert.equal(LAG_MAX + 10, lag)
  end)
end)
