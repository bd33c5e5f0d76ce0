-- Tests that background work pauses while clients write, and that it still ends (src/base/pace.h).
local nodes = require "spec.raft.node.nodes"

local PIECE_BYTES <const> = 1000
local PAUSE_MS <const> = 8
local KEYS <const> = 100 -- each key fills about one piece

local function put(key, bytes)
  return { op = "put", key = key, value = ("v"):rep(bytes) }
end

-- Returns three members with KEYS keys, and a fourth node that waits to be added.
local function cluster()
  local n <const> = nodes.new(4, { nodes = 3, install_bytes = PIECE_BYTES, message_bytes_max = 4 * PIECE_BYTES },
    { [4] = { joins = true } })
  n:elect(1)
  for number = 1, KEYS do n[1]:propose(put("k" .. number, PIECE_BYTES)) end
  n:settle()
  n:heartbeat(1)
  return n
end

-- Returns the milliseconds until `is_done`. In each millisecond, the leader runs one background job. Every 4 ms, a
-- client writes `write_bytes`, unless that is nil.
local function duration(n, write_bytes, is_done)
  for ms = 1, 3 * KEYS * PAUSE_MS do
    if write_bytes and ms % 4 == 1 then n[1]:propose(put("k", write_bytes)) end
    n[1]:work()
    for number = 1, 4 do n:advance(number, 1) end
    n:settle()
    if is_done() then return ms end
  end
  error("the work did not end", 2)
end

describe("a snapshot that is being taken", function()
  local function take(write_bytes)
    local n <close> = cluster()
    assert.is_true(n[1]:create_snapshot())
    return duration(n, write_bytes, function() return n[1]:counts().taken == 1 end)
  end

  it("does not pause on an idle node", function()
    assert.is_true(take(nil) < PAUSE_MS)
  end)

  it("pauses after each piece while clients write", function()
    local ms <const> = take(1)
    assert.is_true(ms > KEYS * PAUSE_MS / 3 and ms < KEYS * (PAUSE_MS + 1), ms .. " ms")
  end)

  it("ends before the log has grown by a quarter of its size", function()
    local written_bytes <const> = take(PIECE_BYTES) / 4 * PIECE_BYTES
    assert.is_true(written_bytes < KEYS * PIECE_BYTES / 4, written_bytes .. " bytes")
  end)

  it("continues after a pause without a further event", function()
    local n <close> = nodes.new(1, { install_bytes = PIECE_BYTES })
    n:wait(function() return n:leader() end)
    for number = 1, KEYS do n[1]:propose(put("k" .. number, PIECE_BYTES)) end
    n:settle()
    assert.is_true(n[1]:create_snapshot())
    n[1]:propose(put("k", 1))
    n:settle()
    assert.is_true(n[1]:work())
    n:settle()
    assert.same({ 0, n.clock[1] + PAUSE_MS }, { n[1]:jobs_count(), n[1]:deadline() })
    n:advance(1, PAUSE_MS)
    n:settle()
    assert.equal(1, n[1]:jobs_count())
  end)
end)

describe("old entries", function()
  local function join(write_bytes)
    local n <close> = cluster()
    n[1]:change("add", 4, "voter")
    return duration(n, write_bytes, function() return n[4]:get("k" .. KEYS) ~= nil end)
  end

  it("reach a learner without pauses if no client writes", function()
    local ms <const> = join(nil)
    assert.is_true(ms < 100, ms .. " ms")
  end)

  it("reach a learner in pieces with pauses while clients write", function()
    local ms <const> = join(1)
    assert.is_true(ms > KEYS * PAUSE_MS / 3 and ms < KEYS * (PAUSE_MS + 2), ms .. " ms")
  end)

  it("continue after a pause without a further event", function()
    local n <close> = cluster()
    n[1]:change("add", 4, "voter")
    duration(n, 1, function() return n[4]:get "k1" ~= nil end)
    assert.is_nil(n[4]:get("k" .. KEYS))
    assert.is_true(n[1]:deadline() <= n.clock[1] + PAUSE_MS)
  end)

  it("reach a learner although clients write faster than the paced pieces", function()
    local ms <const> = join(PIECE_BYTES)
    assert.is_true(ms < 150, ms .. " ms")
  end)

  it("reach a voter without pauses while clients write", function()
    local n <close> = cluster()
    n.down[3] = true
    for number = 1, KEYS do n[1]:propose(put("new" .. number, PIECE_BYTES)) end
    n:settle()
    n.down[3] = nil
    n[1]:peer_down(3)
    assert.is_true(duration(n, 1, function() return n[3]:get("new" .. KEYS) ~= nil end) < PAUSE_MS)
  end)
end)
