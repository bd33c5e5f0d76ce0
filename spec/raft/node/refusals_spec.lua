-- Tests requests that a leader refuses because of a limit, or because of the version of a node.
local nodes = require "spec.raft.node.nodes"

local LEVEL <const> = require("kvserver.types").command_level

local function add(n, number)
  local request <const> = assert(n[1]:change("add", number, "reader"))
  n:wait(function() return n[1]:outcome(request) end)
  return select(3, n[1]:outcome(request))
end

describe("a leader", function()
  it("adds a node with an older command level only after this node is upgraded", function()
    local n <close> = nodes.new(2, { nodes = 1 }, { [2] = { joins = true, level = LEVEL - 1 } })
    n:elect(1)
    assert.equal("unsupported", add(n, 2).err_code)
    assert.is_nil(n[1]:members().n2)
    n.own[2].level = nil
    n:restart(2)
    assert.is_true(add(n, 2).ok)
  end)

  it("adds a 16th member, but not a 17th", function()
    local n <close> = nodes.new(16, { nodes = 15 }, { [16] = { joins = true } })
    n:elect(1)
    assert.is_true(add(n, 16).ok)
    assert.equal("too_large", add(n, 17).err_code)
    assert.is_true(add(n, 16).ok)
  end)

  it("refuses a membership change with a seq until all members can store the seq", function()
    for level, status in pairs { [2] = "unsupported", [3] = "ok" } do
      local n <close> = nodes.new(3, {}, { [2] = { level = level } })
      n:elect(1)
      local request <const> = n[1]:change("remove", 3, nil, nil, 1)
      n:run(500)
      assert.equal(status, (n[1]:outcome(request)))
      assert.equal(status == "ok", n[1]:members().n3 == nil)
    end
  end)

  it("changes neither the members nor the leader if it is the fixed leader", function()
    local n <close> = nodes.new(3, { fixed_leader = 1 })
    n:run(2000)
    for kind, number in pairs { add = 4, update = 2, remove = 2, lead = 2 } do
      assert.same({ nil, "bad_request" }, { n[1]:change(kind, number) })
    end
    assert.is_number((n[1]:change("lead", 1)))
  end)

  it("lets 65,536 reads wait, and takes more when it has answered them", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    local last
    for _ = 1, 65536 do last = n[1]:read() end
    assert.same({ nil, "overloaded" }, { n[1]:read() })
    n:wait(function() return n[1]:outcome(last) end)
    assert.equal("ok", (n[1]:outcome(last)))
    assert.is_number((n[1]:read()))
  end)
end)
