-- Tests which events follow from the states of a node (lua/kvserver/node/hooks/events.lua).
local events = require "kvserver.node.hooks.events"

describe("the events of a node", function()
  local seen
  before_each(function() seen = events.new("n1", 600) end)

  local function look(role, term, leader_id, peers, code, now_ms)
    local status <const>, names = { role = role, term = term, leader_id = leader_id, not_ready_code = code }, {}
    for i, event in ipairs(seen:look(status, peers or {}, now_ms or 0)) do names[i] = event.name .. " " .. event.id end
    return table.concat(names, ", ")
  end

  it("alternate between follower and leader", function()
    assert.equal("", look("follower", 0, ""))
    assert.equal("follower n1", look("follower", 1, "n2"))
    assert.equal("", look("candidate", 2, "") .. look("follower", 2, "n3"))
    assert.equal("leader n1", look("leader", 3, "n1"))
    assert.equal("", look("leader", 3, "n1"))
    assert.equal("follower n1, leader n1", look("leader", 5, "n1"))
    assert.equal("follower n1", look("follower", 5, ""))
  end)

  it("report a silent member once per leadership, and its return", function()
    local function silent(ms) return { { id = "n2", last_contact_ms = 0 }, { id = "n3", last_contact_ms = ms } } end
    assert.equal("leader n1", look("leader", 1, "n1", silent(599)))
    assert.equal("member_down n3", look("leader", 1, "n1", silent(600)))
    assert.equal("", look("leader", 1, "n1", silent(9000)))
    assert.equal("member_up n3", look("leader", 1, "n1", silent(10)))
    assert.equal("member_down n3", look("leader", 1, "n1", silent(700)))
    assert.equal("follower n1, leader n1", look("leader", 2, "n1", silent(0)))
    assert.equal("member_down n3", look("leader", 2, "n1", silent(700)))
    assert.equal("", look("leader", 2, "n1", { { id = "n2", last_contact_ms = 0 } })) -- n3 was removed
  end)

  it("report a disk that the keys have filled, although the node stays ready", function()
    assert.same({}, seen:look({ role = "candidate", leader_id = "", store_full = "quota" }, {}, 0))
    assert.equal("disk_full", seen:look({ role = "candidate", leader_id = "", store_full = "disk" }, {}, 0)[1].name)
  end)

  it("report a full disk again only after it has had space for some time", function()
    local function disk(state, now_ms) return look("candidate", 1, "", nil, state, now_ms) end
    assert.equal("disk_full n1", disk("disk_full", 0))
    assert.equal("", disk("no_leader", 100) .. disk("disk_full", 9000) .. disk("disk_full", 18000))
    assert.equal("disk_full n1", disk("disk_full", 28000))
  end)
end)
