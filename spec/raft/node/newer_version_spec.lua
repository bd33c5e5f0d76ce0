-- Tests how a node handles a command from a newer version of the program. The command is either in a message or in the
-- node's own log.

local members = require "native.members"
local raft = require "native.raft"
local nodes = require "spec.raft.node.nodes"

local LEVEL <const> = require("kvserver.types").command_level
local UNKNOWN <const> = ("<BBI2i8"):pack(1, 99, 0, 0) .. "operands"

describe("a command of a newer version", function()
  it("is refused by a follower, which still accepts other entries", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n[1]:propose { op = "put", key = "k", value = "v" }
    local last <const>, forged = n[2]:status().last_index, 0
    n:settle(function(message)
      if message.type ~= "append" or n:node_of(message.to) ~= 2 or message.entries == "" then return end
      message.entries = raft.encode_entries { { term = message.term, command = UNKNOWN } }
      forged = forged + 1
    end)
    assert.is_true(forged > 0)
    assert.same({ last, false }, { n[2]:status().last_index, n[2]:failed() })
    for _ = 1, 5 do n:heartbeat(1) end
    assert.equal("v", n[2]:get "k")
  end)

  for name, case in pairs {
    ["an unknown operation"] = { UNKNOWN, "unknown operation 99, but this version supports at most level " .. LEVEL },
    ["a higher level"] = { members.level_command(LEVEL + 1),
      ("level %d, but this version supports at most"):format(LEVEL + 1) },
  } do
    it(("stops a node whose own log contains %s"):format(name), function()
      local n <close> = nodes.new(1)
      n:elect(1)
      local status <const>, storage <const> = n[1]:status(), n.storage[1]
      assert(storage:append { { index = status.last_index + 1, term = status.term, command = case[1] } })
      storage:sync(1000)
      repeat until not storage:complete()
      n:restart(1)
      n:advance(1, 2000)
      n:settle()
      assert.is_true(n[1]:failed())
      assert.matches(case[2], n[1]:refused(), 1, true)
      assert.equal(status.last_index, n[1]:status().last_applied)
    end)
  end
end)
