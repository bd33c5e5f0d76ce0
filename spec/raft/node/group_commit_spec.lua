local nodes = require "spec.raft.node.nodes"

local PUT <const> = { op = "put", key = "k", value = "v" }

describe("a leader that is syncing a write", function()
  local n, first

  -- Runs a turn of the leader. Returns the number of entries in each of its messages with entries for node 2.
  local function batches()
    local counts = {}
    for _, message in ipairs(n:turn(1)) do
      if message.to == 2 and (message.entries_count or 0) > 0 then counts[#counts + 1] = message.entries_count end
    end
    return counts
  end

  local function begin_sync()
    n.hung[1] = true
    n[1]:propose(PUT)
    first = n:turn(1)
  end

  local function gather_two()
    begin_sync()
    for _ = 1, 2 do
      n[1]:propose(PUT)
      assert.same({}, batches())
    end
  end

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  it("sends the writes of several turns in one message when the sync ends", function()
    gather_two()
    n.hung[1] = nil
    assert.same({ 2 }, batches())
  end)

  it("sends them as soon as the followers have committed that write", function()
    gather_two()
    n:deliver(first)
    for follower = 2, 3 do n:deliver(n:turn(follower)) end
    assert.same({ 2 }, batches())
  end)

  it("sends them after 2 ms if the sync takes longer", function()
    gather_two()
    assert.equal(n.clock[1] + 2, n[1]:deadline())
    n:advance(1, 2)
    assert.same({ 2 }, batches())
  end)

  it("sends a large batch at once", function()
    gather_two()
    n[1]:propose { op = "put", key = "k", value = ("v"):rep(65536) }
    assert.is_true(#batches() > 0)
  end)

  it("appends a renewal before the entry that would end its lease", function()
    local grant <const> = n[1]:propose { op = "lease", ttl_ms = 1000 }
    n:settle()
    local lease <const> = select(2, n[1]:outcome(grant))
    n:run(1000)
    begin_sync()
    local renewal <const> = n[1]:propose { op = "renew", lease = lease }
    n:deliver(first)
    n:deliver(n:turn(1))
    n:advance(1, 1)
    n.hung[1] = nil
    n:settle()
    assert.is_true(select(3, n[1]:outcome(renewal)).ok)
  end)
end)
