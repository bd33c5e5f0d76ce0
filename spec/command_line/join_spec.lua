-- Tests when a node with --join asks to be added. The node and the member are fakes.
local closed_port = require "spec.support.closed_port"
local httpserver = require "kvserver.httpserver"
local join = require "kvserver.node.join"
local task = require "kvserver.task"

local LEADER <const> = { number = "01", role = "voter" }
local OK <const> = { 200, '{"ok":true}' }

local function failure(status, code)
  return { status, ('{"ok":false,"err_code":"%s","err_msg":"%s"}'):format(code, code) }
end

-- Runs the join of a node whose configuration has `members`. Returns the number of requests, and the results.
local function run(members, responses, before, listen)
  local member <close>, asked = assert(httpserver.open { port = 0 }), 0
  local serving <const> = task.spawn(function()
    while true do
      local request <const> = member:accept()
      asked = asked + 1
      request.exchange:reply(responses[asked][1], "application/json", responses[asked][2])
    end
  end)
  local node <const> = {
    members = function() return members and { members = members } end,
    standing = function() return { number = "02" } end,
    port = function() return closed_port.PORT end,
  }
  local joined <const>, why = join.run(node, {
    id = "n2", listen = listen or closed_port.ADDRESS, election_ms = "30000-60000",
    join = (before and before .. "," or "") .. "127.0.0.1:" .. member:port(),
  })
  serving:cancel()
  return asked, joined, why
end

describe("a node with --join", function()
  it("asks until a member confirms, although it has entries of the cluster", function()
    assert.same({ 1, true }, { run({ LEADER }, { OK }) })
    assert.same({ 2, true }, { run({ LEADER, { number = "02", role = "learner" } }, { failure(504, "timeout"), OK }) })
  end)

  it("does not ask if it is a voter or a reader, so that it does not undo its removal", function()
    for _, role in ipairs { "voter", "reader" } do
      assert.same({ 0, true }, { run({ LEADER, { number = "02", role = role } }, {}) })
    end
  end)

  it("does not wait for a silent member if it is alone, because it will serve soon", function()
    local silent <close> = assert(httpserver.open { port = 0 })
    local _, joined, why = run({ { number = "02", role = "voter" } }, { failure(409, "foreign") },
      "127.0.0.1:" .. silent:port())
    assert.is_nil(joined)
    assert.matches("this node has run alone", why)
  end)

  it("does not ask itself, so that all nodes can have the same list", function()
    local own <close> = assert(httpserver.open { port = 0 }) -- it never answers
    local address <const> = "127.0.0.1:" .. own:port()
    local asked = false
    local listening <const> = task.spawn(function() asked = own:accept() ~= nil end)
    assert.same({ 1, true }, { run(nil, { OK }, address, address) })
    listening:cancel()
    assert.is_false(asked)
  end)

  it("retries a temporary error", function()
    assert.same({ 2, true }, { run(nil, { failure(429, "too_many_requests"), OK }) })
  end)

  it("stops after a refusal only if it has no data, which could make it a member", function()
    assert.matches("refuses this node: unauthorized", select(3, run(nil, { failure(401, "unauthorized") })))
    assert.same({ 2, true }, { run({ LEADER }, { failure(401, "unauthorized"), OK }) })
  end)
end)
