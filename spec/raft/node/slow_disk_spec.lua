-- Tests which replies of a follower wait for its disk.
local raft = require "native.raft"
local nodes = require "spec.raft.node.nodes"

describe("a follower whose disk is busy", function()
  local n, follower, cluster, start

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
    n:heartbeat(1)
    follower = n[2]
    follower:sent()
    n:advance(1, 50)
    local heartbeat <const> = n:turn(1)[1]
    cluster, start = heartbeat.cluster, heartbeat.start
  end)
  after_each(function() n:__close() end)

  local function receive(fields, token)
    local message = { type = "append", from = 1, to = 2, cluster = cluster, start = start,
      term = follower:status().term, prev_index = 2, prev_term = 1, commit_index = 2 }
    for field, value in pairs(fields) do message[field] = value end
    follower:receive(message, token)
  end

  local function answered()
    local tokens = {}
    for _, message in ipairs(follower:sent()) do tokens[#tokens + 1] = message.token end
    return tokens
  end

  it("answers heartbeats immediately, but acknowledges entries only when they are on disk", function()
    local entries <const> = raft.encode_entries { { term = 1, command = { op = "put", key = "k", value = "v" } } }
    receive({ entries = entries }, 1)
    follower:turn(n.clock[2])
    receive({}, 2)
    assert.same({ 2 }, answered())
    follower:synced()
    assert.same({ 1 }, answered())
  end)

  it("answers a heartbeat of a new term once the term is on disk, without waiting for later entries", function()
    receive({ term = 2 }, 1) -- the first sync covers the term
    follower:turn(n.clock[2])
    receive({ term = 2, entries = raft.encode_entries { { term = 2 } } }, 2)
    follower:turn(n.clock[2])
    receive({ term = 2 }, 3)
    assert.same({}, answered())
    follower:synced()
    assert.same({ 1, 3 }, answered())
    follower:synced()
    assert.same({ 2 }, answered())
  end)
end)
