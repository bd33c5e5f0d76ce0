-- Tests when a node with --join asks to be added. The node and the member are fakes.
local addresses = require "kvserver.node.addresses"
local closed_port = require "spec.support.closed_port"
local configuration = require "kvserver.node.config"
local httpserver = require "kvserver.httpserver"
local join = require "kvserver.node.join"
local json = require "kvserver.json"
local program = require "kvserver.program"
local task = require "kvserver.task"

local TIMEOUT_MS <const> = 20000
local LEADER <const> = { number = "01", role = "voter" }
local OK <const> = { 200, '{"ok":true}' }

local function failure(status, code)
  return { status, ('{"ok":false,"err_code":"%s","err_msg":"%s"}'):format(code, code) }
end

-- Starts a member that sends the responses in order, and then refuses every request. Returns a `<close>` value with
-- its `address`, and the number of requests in `asked`.
local function fake_member(responses)
  local listener <const> = assert(httpserver.open { port = 0 })
  local self <const> = { address = "127.0.0.1:" .. listener:port(), asked = 0 }
  local serving <const> = task.spawn(function()
    while true do
      local request <const> = listener:accept()
      self.asked = self.asked + 1
      local response <const> = responses[self.asked] or failure(409, "foreign")
      request.exchange:reply(response[1], "application/json", response[2])
    end
  end)
  return setmetatable(self, { __close = function()
    serving:cancel()
    listener:close()
  end })
end

local function fake_node(members)
  return {
    members = function() return members and { members = members } end,
    standing = function() return { number = "02" } end,
    port = function() return closed_port.PORT end,
  }
end

-- Runs the join of a node whose configuration has `members`. Returns the number of requests, and the results.
local function run(members, responses, before, listen)
  local member <close> = fake_member(responses)
  local joined <const>, why = join.run(fake_node(members), {
    id = "n2", listen = listen or closed_port.ADDRESS, election_ms = "30000-60000",
    join = (before and before .. "," or "") .. member.address,
  })
  return member.asked, joined, why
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

  it("asks itself if its list has no other address, so that it can report the mistake", function()
    local own <close> = fake_member { failure(401, "unauthorized") }
    local config <const> = { id = "n2", listen = own.address, join = own.address, election_ms = "30000-60000" }
    local joining <const> = task.spawn(join.run, fake_node(), config)
    finally(function() joining:cancel() end)
    assert.truthy(task.wait_until(function() return own.asked > 0 end, TIMEOUT_MS))
  end)

  it("retries a temporary error", function()
    assert.same({ 2, true }, { run(nil, { failure(429, "too_many_requests"), OK }) })
  end)

  it("stops after a refusal only if it has no data, which could make it a member", function()
    assert.matches("refuses this node: unauthorized", select(3, run(nil, { failure(401, "unauthorized") })))
    assert.same({ 2, true }, { run({ LEADER }, { failure(401, "unauthorized"), OK }) })
  end)
end)

describe("a node with --join and without --listen", function()
  local HEALTHY <const> = { 200, '{"ok":true,"id":"n1"}' }
  local HERE <const> = { id = "n1", address = closed_port.ADDRESS }
  local ELSEWHERE <const> = { id = "n3", address = "203.0.113.3:7000" }
  local NEEDS_LISTEN <const> = "^%-%-listen: required with %-%-join, because the member 203.0.113.3:7000 "

  local function listing(...)
    return { 200, json.encode { ok = true, members = { ... } } }
  end

  local function config_of(list)
    return assert(configuration.complete { id = "n2", join = list, election_ms = "30000-60000" })
  end

  -- Returns the results of join.run.
  local function run_with_default(members, responses)
    local member <close> = fake_member(responses)
    return join.run(fake_node(members), config_of(member.address))
  end

  it("ignores the address that the cluster stores for its own id", function()
    assert.is_true(run_with_default(nil, { HEALTHY, listing(HERE, { id = "n2", address = "203.0.113.2:7000" }), OK }))
  end)

  it("does not ask to be added while the member cannot list the cluster #long", function()
    for _, unknown in ipairs { failure(504, "timeout"), { 200, '{"ok":true,"members":[]}' } } do
      local _, why <const> = run_with_default(nil, { HEALTHY, unknown, HEALTHY, listing(HERE, ELSEWHERE) })
      assert.matches(NEEDS_LISTEN, why)
    end
  end)

  it("judges by the address that it asks if the member lists the cluster only for a token", function()
    local is_local <const> = stub(addresses, "is_local", false)
    finally(function() is_local:revert() end)
    assert.equal("usage", select(3, run_with_default(nil, { HEALTHY, failure(401, "unauthorized"), OK })))
  end)

  it("joins a cluster on its own machine although the name of a member cannot be resolved", function()
    local lookup <const> = stub(program, "look_up")
    finally(function() lookup:revert() end)
    assert.is_true(run_with_default(nil, { HEALTHY, listing(HERE, { id = "n3", address = "kv3:7000" }), OK }))
  end)

  it("judges by the addresses in --join if the name of a member cannot be resolved", function()
    local is_local <const> = stub(addresses, "is_local", function(address)
      if address ~= "kv3:7000" then return false end
    end)
    finally(function() is_local:revert() end)
    local _, why <const> = run_with_default(nil, { HEALTHY, listing { id = "n3", address = "kv3:7000" }, OK })
    assert.matches("the member 127.0.0.1:%d+ is on another machine", why)
  end)

  it("reports a usage error if it is alone, and the cluster is on other machines", function()
    local alone <const> = { { number = "02", role = "voter" } }
    assert.equal("usage", select(3, run_with_default(alone, { HEALTHY, listing(HERE, ELSEWHERE) })))
  end)

  it("asks the next member before its first start if one is down", function()
    local member <close> = fake_member { HEALTHY, listing(HERE, ELSEWHERE) }
    assert.matches(NEEDS_LISTEN, join.check_address(config_of(closed_port.ADDRESS .. "," .. member.address)))
  end)
end)
