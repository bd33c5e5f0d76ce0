-- Tests kvserver.world.active_faults, which sends faults to real nodes. After a restart, a node gets its active faults again.
local faults = require "kvserver.world.active_faults"

-- Returns an object that manages faults, and the list of the commands that it sends to nodes.
local function recorded()
  local sent = {}
  return faults.new(function(...) sent[#sent + 1] = { ... } end), sent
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
    f:apply "n2"
    assert.same({ { "n2", "link", "n1", { cut = true } } }, table.move(sent, before + 1, #sent, 1, {}))
    local again <const> = #sent
    f:apply "n1"
    local of_first = table.move(sent, again + 1, #sent, 1, {})
    table.sort(of_first, function(a, b) return a[2] .. tostring(a[3]) < b[2] .. tostring(b[3]) end)
    assert.same({
      { "n1", "disk", { slow_ms = 1 } }, { "n1", "hold", "n3" }, { "n1", "link", "n2", { cut = true } },
      { "n1", "link", "n3", { cut = false } },
    }, of_first)
  end)

  it("gets a `drop_next` command that it has missed, but does not get it again at later starts", function()
    local f <const>, sent = recorded()
    f:drop_next("n1", "n2", "vote", true)
    assert.same({ { "n1", "drop_next", "n2", "vote", 1 } }, sent)
    f:drop_next("n1", "n2", nil, false)
    assert.equal(1, #sent)
    f:apply "n1"
    assert.same({ "n1", "drop_next", "n2", "any", 1 }, last(sent))
    f:apply "n1"
    assert.same({ "n1", "link", "n2", { cut = false } }, last(sent))
  end)

  it("gets no command for a torn write that has already happened", function()
    local f <const>, sent = recorded()
    f:disk("n1", { torn_next = true, slow_ms = 5 })
    f:torn "n1"
    f:torn "n2"
    f:apply "n1"
    assert.same({ "n1", "disk", { slow_ms = 5 } }, last(sent))
  end)
end)
