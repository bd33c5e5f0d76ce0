-- Tests the diagnosis of a cluster whose voters have lost their data (src/raft/members/empty_voters.h).
local log = require "kvserver.log"
local nodes = require "spec.raft.node.nodes"

local WAIT_MS <const> = 3000

local function is_diagnosed(node)
  return (node:status().not_ready or ""):find "new, empty data directories" ~= nil
end

local function assert_no_diagnosis(n, number, drops)
  for _ = 1, WAIT_MS // 100 do
    n:run(100, drops)
    assert.is_false(is_diagnosed(n[number]))
  end
end

local function with_wiped(count, ...)
  local n <const> = nodes.new(count)
  n:elect(1)
  for _, number in ipairs { ... } do n:wipe(number) end
  return n
end

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

describe("a node that has kept its data", function()
  for name, row in pairs {
    ["both of its followers are"] = { 3, 2, 3, survivor = 1 },
    ["its leader and the other follower are"] = { 3, 1, 2, survivor = 3 },
    ["the leader of two voters is"] = { 2, 1, survivor = 2 },
    ["three of five voters are"] = { 5, 1, 2, 3, survivor = 5 },
  } do
    it(("reports that %s empty"):format(name), function()
      local n <close> = with_wiped(table.unpack(row))
      n:run(WAIT_MS)
      assert.is_true(is_diagnosed(n[row.survivor]))
    end)
  end

  it("reports a voter whose replacement it has taken back", function()
    local n <close> = nodes.new(3, { fixed_leader = 1 })
    n:wait(function() return not n[1]:status().not_ready end)
    n:run(500)
    for number = 2, 3 do n:wipe(number) end
    n.hung[1] = true -- delays the reversal until n2 has received entries
    n:wait(function() return n[2]:status().core.cluster ~= 0 end)
    n.hung[1] = false
    n:run(WAIT_MS)
    assert.is_true(is_diagnosed(n[1]))
    n:restart(1)
    n:run(WAIT_MS)
    assert.is_true(is_diagnosed(n[1]))
  end)

  it("reports it as a fixed leader that has restarted", function()
    local n <close> = nodes.new(3, { fixed_leader = 1 })
    n:wait(function() return not n[1]:status().not_ready end)
    for number = 2, 3 do n:wipe(number) end
    n:restart(1)
    n:run(WAIT_MS)
    assert.is_true(is_diagnosed(n[1]))
  end)

  it("reports nothing if its readers are empty, and the voters are down", function()
    local n <close> = with_wiped(4)
    for number = 3, 4 do
      n[1]:change("update", number, "reader")
      n:run(200)
    end
    n.down[1] = true
    for number = 3, 4 do n:wipe(number) end
    assert_no_diagnosis(n, 2)
  end)

  it("withdraws the report when the empty nodes stop", function()
    local n <close> = with_wiped(3, 1, 2)
    n:wait(function() return is_diagnosed(n[3]) end)
    n.down[1], n.down[2] = true, true
    n:run(WAIT_MS)
    assert.is_false(is_diagnosed(n[3]))
  end)

  it("reports nothing if one voter is empty, and the other one is down", function()
    local n <close> = with_wiped(3, 1)
    n.down[2] = true
    assert_no_diagnosis(n, 3)
  end)

  it("reports nothing while it rebuilds its only follower", function()
    local n <close> = with_wiped(2, 2)
    assert_no_diagnosis(n, 1)
    assert.is_nil(n[2]:status().not_ready)
  end)

  it("reports nothing if it has missed the replacement of most voters", function()
    local n <close> = with_wiped(5)
    n.down[5] = true
    for number = 2, 4 do
      n:wipe(number)
      n:wait(function() return not n[number]:status().not_ready end)
    end
    n:restart(5)
    assert_no_diagnosis(n, 5, function(message) return message.type == "append" and message.to == 5 end)
    assert.equal("no leader is known", n[5]:status().not_ready)
  end)
end)
