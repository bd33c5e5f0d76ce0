-- The members compare digests of their states. In most of these specs, a forged snapshot changes the state of one
-- member.

local kvsm = require "native.kvsm"
local raft = require "native.raft"
local nodes = require "spec.raft.node.nodes"

local INTERVAL <const> = 64 -- the number of entries between two comparisons

-- Writes `count` new keys. In each cluster, the keys are numbered from `k1`.
local function write(n, count)
  for _ = 1, count do
    n.keys = (n.keys or 0) + 1
    assert(n[1]:propose { op = "put", key = "k" .. n.keys, value = "v" })
  end
  n:settle()
  for _ = 1, 3 do n:heartbeat(1) end -- the followers commit, report their digests, and learn the result
end

-- Restarts a node with a forged snapshot, in which the key `k1` has a different value.
local function forge_state(n, number)
  local last <const>, storage <const> = n[number]:status().last_applied, n.storage[number]
  local state <close> = kvsm.new()
  for index, entry in ipairs(storage:read(1, last)) do
    local encoded <const> = string.pack("<I8I4", entry.term, #entry.command) .. entry.command
    local command <const> = raft.decode_entries(encoded)[1].command
    if not command then
      state:apply_noop(index)
    else
      if command.key == "k1" then command.value = "forged" end
      state:apply(index, command)
    end
  end
  assert(storage:save_snapshot(last, storage:term_at(last), state:snapshot()))
  n:restart(number)
  assert.equal("forged", n[number]:get "k1")
end

describe("the comparison of the members' states", function()
  it("stops a member whose state differs from the majority's state, while the other members keep running", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 10)
    forge_state(n, 3)
    assert.is_false(n[3]:failed())
    write(n, INTERVAL)
    assert.is_true(n[3]:failed())
    assert.matches("state of this node differs", n[3]:refused())
    assert.matches("both sides may have unique writes, so save both: .*%-%-restore.* other members$", n[3]:refused())
    write(n, 5)
    assert.same({ false, false }, { n[1]:failed(), n[2]:failed() })
  end)

  it("also stops the leader if its state differs from the majority's state", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    write(n, 10)
    forge_state(n, 1)
    n:elect(1)
    write(n, INTERVAL)
    assert.same({ true, false, false }, { n[1]:failed(), n[2]:failed(), n[3]:failed() })
  end)

  for _, case in ipairs { { 0, true }, { 1 << 56, false } } do
    local other_version <const>, stops <const> = case[1], case[2]
    it(stops and "stops a member that reports a different digest" or "ignores digests of other versions", function()
      local n <close> = nodes.new(3)
      local forged = 0
      local function forge(message)
        if message.type ~= "append_reply" or n:node_of(message.from) ~= 3 or message.digest_index == 0 then return end
        message.digest = message.digest ~ (other_version | 1)
        forged = forged + 1
      end
      n:elect(1)
      for i = 1, INTERVAL do n[1]:propose { op = "put", key = "k" .. i, value = "v" } end
      for _ = 1, 4 do
        n:settle(forge)
        n:advance(1, 50)
      end
      n:settle(forge)
      assert.is_true(forged > 0)
      assert.same({ false, false, stops }, { n[1]:failed(), n[2]:failed(), n[3]:failed() })
    end)
  end

  it("stops neither of two members whose states differ, because the correct state is unknown", function()
    local n <close> = nodes.new(2)
    n:elect(1)
    write(n, 10)
    forge_state(n, 2)
    write(n, INTERVAL)
    assert.same({ false, false }, { n[1]:failed(), n[2]:failed() })
  end)
end)
