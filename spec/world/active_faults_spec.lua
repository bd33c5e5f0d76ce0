-- Tests the commands that real nodes get for their faults. After a restart, a node gets its active faults again.
local active_faults = require "kvserver.world.active_faults"
local faults = require "kvserver.world.faults"
local json = require "kvserver.json"

-- Returns a world without nodes that has the functions for real nodes, and the list of the commands that it sends. The
-- field `down` has the nodes that are not running.
local function recorded()
  local sent <const>, world <const> = {}, { down = {}, destroy = function() end }
  for _, row in ipairs(faults.rows) do
    if row.real then world[row.name] = row.real end
  end
  world.active = active_faults.new(function(id, ...)
    if not world.down[id] then sent[#sent + 1] = { id, table.unpack(json.decode(json.encode { ... })) } end
    return not world.down[id]
  end)
  return world, sent
end

local function last(list)
  return list[#list]
end

describe("a fault of a link", function()
  it("is sent only to the node that sends messages over this link", function()
    local f <const>, sent = recorded()
    f:cut("n1", "n2")
    assert.same({ { "n1", "link", "n2", { cut = true } } }, sent)
  end)

  it("can combine a cut with other options; the cut and the options change independently", function()
    local f <const>, sent = recorded()
    f:link("n1", "n2", { delay = 1.5, drop = 0.5 })
    f:cut("n1", "n2")
    assert.same({ "n1", "link", "n2", { cut = true, delay_ms = 2, drop = 0.5 } }, last(sent))
    f:reconnect("n1", "n2")
    assert.same({ "n1", "link", "n2", { cut = false, delay_ms = 2, drop = 0.5 } }, last(sent))
    f:cut("n1", "n2")
    f:link("n1", "n2", nil)
    assert.same({ "n1", "link", "n2", { cut = true } }, last(sent))
  end)

  it("is not sent when `reconnect` is called for a link that is not cut", function()
    local f <const>, sent = recorded()
    f:reconnect("n1", "n2")
    assert.same({}, sent)
  end)
end)

describe("a node that starts", function()
  it("gets its own current faults, but no ended faults and no faults of other nodes", function()
    local f <const>, sent = recorded()
    f:cut("n1", "n2")
    f:hold("n1", "n3")
    f:disk("n1", { slow_ms = 0.5 })
    f:cut("n2", "n1")
    f:hold("n2", "n1")
    f:release("n2", "n1")
    f:disk("n2", { full = true })
    f:disk("n2", {})
    local before <const> = #sent
    f.active:apply "n2"
    assert.same({ { "n2", "link", "n1", { cut = true } } }, table.move(sent, before + 1, #sent, 1, {}))
    local again <const> = #sent
    f.active:apply "n1"
    local of_first = table.move(sent, again + 1, #sent, 1, {})
    table.sort(of_first, function(a, b) return a[2] .. tostring(a[3]) < b[2] .. tostring(b[3]) end)
    assert.same({
      { "n1", "disk", { slow_ms = 1 } }, { "n1", "hold", "n3" }, { "n1", "link", "n2", { cut = true } },
    }, of_first)
  end)

  it("gets a `drop_next` command that it has missed, but does not get it again at later starts", function()
    local f <const>, sent = recorded()
    f:drop_next("n1", "n2", "vote")
    assert.same({ { "n1", "drop_next", "n2", "vote", 1, { add = true } } }, sent)
    f.down.n1 = true
    f:drop_next("n1", "n2")
    assert.equal(1, #sent)
    f.down.n1 = false
    f.active:apply "n1"
    assert.same({ "n1", "drop_next", "n2", "any", 1, { add = true } }, last(sent))
    f.active:apply "n1"
    assert.equal(2, #sent)
  end)

  it("gets no command for a torn write that has already happened", function()
    local f <const>, sent = recorded()
    f:disk("n1", { torn_next = true, slow_ms = 5 })
    f:kill("n1", { lose_unsynced = true })
    f:kill("n2", { lose_unsynced = true })
    f.active:apply "n1"
    assert.same({ "n1", "disk", { slow_ms = 5 } }, last(sent))
  end)
end)
