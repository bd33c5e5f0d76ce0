-- Each version of the program understands the commands up to a certain command level. A leader writes only commands
-- that all members understand.
local nodes = require "spec.raft.node.nodes"
local raft = require "native.raft"

local LEVEL <const> = require("kvserver.types").command_level
local CONDITIONAL <const> = { op = "put", key = "k", value = "v", if_modified = 0 }

local function levels(n)
  local found <const> = {}
  for number = 1, n.count do found[number] = n[number]:status().level end
  return found
end

-- Starts `count` nodes. The last node understands only level 1.
local function mixed(count)
  return nodes.new(count, {}, { [count] = { level = 1 } })
end

local function upgrade(n, number)
  n.own[number] = {}
  n:restart(number)
end

describe("the level of commands", function()
  it("must be 5 for an add, also in a transaction", function()
    local n <close> = nodes.new(3, {}, { [3] = { level = 4 } })
    n:elect(1)
    n:run(100)
    for _, command in ipairs {
      { op = "add", key = "k" }, { op = "txn", ["else"] = { { add = "k" } } },
      { op = "txn", ["then"] = { { add = "k" } }, client_id = "c", seq = 1, fingerprint = 1 },
    } do
      assert.same({ nil, "unsupported" }, { n[1]:propose(command) })
    end
  end)

  it("is the newest level in a new cluster, even before the first write", function()
    for count = 1, 3 do
      local n <close> = nodes.new(count)
      n:elect(1)
      local written <const> = n[1]:propose(CONDITIONAL)
      n:settle()
      n:heartbeat(1)
      assert.same({ "ok", 3 }, { table.unpack({ n[1]:outcome(written) }, 1, 2) })
      assert.equal("v", n[count]:get "k")
      for _, level in ipairs(levels(n)) do assert.equal(LEVEL, level) end
    end
  end)

  it("is no reason for a final refusal while a new leader has not applied the entries of earlier terms", function()
    local n <close> = mixed(3)
    n:elect(1)
    n:run(100)
    for number = 1, 3 do n:restart(number) end
    n:wait(function() return n:leader() end, function() return n:leader() end)
    local leader <const> = n[n:leader()]
    assert.same({ nil, "no_leader" }, { leader:propose(CONDITIONAL) })
    n:run(200)
    assert.same({ nil, "unsupported" }, { leader:propose(CONDITIONAL) })
  end)

  it("stays 1 while one member understands only level 1, and the leader refuses conditional writes", function()
    for leader = 1, 3 do
      local n <close> = mixed(3)
      n:elect(leader)
      n:run(3000)
      local last <const> = n[leader]:status().last_index
      assert.same({ nil, "unsupported" }, { n[leader]:propose(CONDITIONAL) })
      assert.equal(last, n[leader]:status().last_index)
      n[leader]:propose { op = "put", key = "k", value = "plain" }
      n:settle()
      n:heartbeat(leader)
      assert.same({ 1, 1, 1 }, levels(n))
      for number = 1, 3 do assert.equal("plain", n[number]:get "k") end
    end
  end)

  it("stays 2 while one member understands only level 2, and the leader refuses the commands of level 3", function()
    local n <close> = nodes.new(3, {}, { [3] = { level = 2 } })
    n:elect(1)
    n:run(100)
    for _, command in ipairs {
      { op = "delete_prefix", prefix = "k", limit = 1 },
      { op = "mput_leased", entries = { { key = "k", value = "v", ttl_ms = 500 } } },
      { op = "txn", ["then"] = { { put = "k", value = "v", ttl_ms = 500 } } },
      { op = "txn", ["then"] = { { put = "k", value = "v", lease = 1 } } },
    } do
      assert.same({ nil, "unsupported" }, { n[1]:propose(command) })
    end
    assert(n[1]:propose { op = "mput_leased", entries = { { key = "k", value = "v", lease = 1 } } })
    assert(n[1]:propose { op = "txn", ["then"] = { { put = "k", value = "v" } } })
    n:run(100)
    assert.same({ 2, 2, 2 }, levels(n))
    assert.equal("v", n[3]:get "k")
  end)

  it("stays 3 while one member understands only level 3, and the leader refuses fingerprints", function()
    local n <close> = nodes.new(3, {}, { [3] = { level = 3 } })
    n:elect(1)
    n:run(100)
    local command <const> = { op = "delete", key = "k", client_id = "c", seq = 1, fingerprint = 1 }
    assert.same({ nil, "unsupported" }, { n[1]:propose(command) })
    assert.same({ 3, 3, 3 }, levels(n))
  end)

  it("rises automatically after the last old member has been upgraded", function()
    for _, leader in ipairs { 1, 3 } do
      local n <close> = mixed(3)
      n:elect(leader)
      n:run(1000)
      upgrade(n, 3)
      n:run(3000)
      assert.same({ LEVEL, LEVEL, LEVEL }, levels(n))
      local new_leader <const> = n:leader()
      local written <const> = n[new_leader]:propose(CONDITIONAL)
      n:settle()
      assert.equal("ok", (n[new_leader]:outcome(written)))
    end
  end)

  it("admits no new kind of command that could overtake a held write from before its rise", function()
    local n <close> = nodes.new(3, {}, { [3] = { level = 8 } })
    local binary <const> = { op = "put", key = "\xff", value = "v", binary_keys = true }
    local entries <const>, last = {}, nil
    for i = 1, 10000 do entries[i] = { key = "k" .. i, value = "" } end
    n:elect(1)
    n:run(1000)
    local upgraded_at <const> = n[1]:status().last_index + 1
    upgrade(n, 3)
    local refusal = "unsupported"
    n:wait(function() return refusal ~= "unsupported" end, function()
      if not last and n[1]:status().last_index == upgraded_at then -- the configuration that has the new version
        for _ = 1, 6 do last = assert(n[1]:propose { op = "mput", entries = entries }) end
      end
      if refusal ~= "unsupported" then return end
      refusal = select(2, n[1]:propose(binary))
      if refusal == "overloaded" then assert(n[1]:propose(CONDITIONAL)) end
    end)
    assert.equal("overloaded", refusal)
    n:run(1000)
    assert.equal("ok", (n[1]:outcome(last)))
    assert(n[1]:propose(binary))
  end)

  it("is known to a new leader that has not applied its log yet", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n:heartbeat(1)
    for number = 1, 3 do n:restart(number) end
    local written
    n:run(3000, function()
      local leader <const> = n:leader()
      if not leader or written then return end
      assert.equal(1, n[leader]:status().level)
      written = { leader, n[leader]:propose(CONDITIONAL) }
    end)
    assert.equal("ok", (n[written[1]]:outcome(written[2])))
  end)

  it("is at most the leader's own level, even if the other members believe that the leader is newer", function()
    local n <close> = mixed(3)
    n:elect(1)
    n:run(1000)
    upgrade(n, 3)
    n:run(2000, function(message) -- drops the entry that would raise the level
      for _, entry in ipairs(message.entries and raft.decode_entries(message.entries) or {}) do
        if entry.command and entry.command.op == "level" then return true end
      end
    end)
    assert.same({ 1, 1, 1 }, levels(n))
    n.down[1] = true
    n.own[2] = { level = 1 }
    n:restart(2)
    n:elect(2)
    n:run(1000)
    assert.same({ false, 1, 1 }, { n[2]:failed(), n[2]:status().level, n[3]:status().level })
    upgrade(n, 2)
    n:run(3000)
    assert.same({ LEVEL, LEVEL }, { n[2]:status().level, n[3]:status().level })
  end)
end)
