-- Tests reads at a node whose state is old, in virtual time. spec/suites/reads.lua does so with random faults.
local consul = require "spec.support.consul"
local sim_worlds = require "spec.support.sim_worlds"

local TIMEOUT_MS <const> = 5000 -- the default of --request-timeout-ms

local function age_of(response)
  return tonumber(response.headers["x-consul-lastcontact"])
end

describe("a node whose state is old", function()
  local c, at

  before_each(function()
    c = consul.cluster { nodes = 3 }
    at = { node = c.follower }
    c:ask("PUT /v1/kv/a", "1")
    c:run(200)
  end)
  after_each(function() c:__close() end)

  local function for_others(action)
    for node = 1, 3 do
      if node ~= c.follower then c.world[action](c.world, node) end
    end
  end

  local function restart_alone()
    for_others "kill"
    c.world:kill(c.follower)
    c.world:restart(c.follower)
    c:run(1000)
  end

  it("answers no stale read after a restart without a leader", function()
    restart_alone()
    for _, target in ipairs { "a?stale", "?keys&stale", "a?max_stale=1h", "a?stale&index=1" } do
      local response <const>, waited_ms <const> = c:ask("GET /v1/kv/" .. target, nil, at)
      assert.matches("^No cluster leader", response.body)
      assert.near(TIMEOUT_MS, waited_ms, 100)
    end
    for _, target in ipairs { "/kv/a?read=stale", "/kv?read=stale" } do
      assert.equal("no_leader", c:ask("GET " .. target, nil, at).json.err_code)
    end
  end)

  local function assert_refuses_native_reads(key)
    for _, request in ipairs {
      { ("GET /kv/%s?read=stale"):format(key) }, { "GET /kv?read=stale" },
      { "POST /kv/mget?read=stale", ('{"keys":["%s"]}'):format(key) },
    } do
      assert.equal("no_leader", c:ask(request[1], request[2], at).json.err_code, request[1])
    end
  end

  it("shows the keys of its snapshot after a restart, but reports no later key as missing", function()
    c:ask("POST /snapshot", nil, at)
    c:run(200)
    c:ask("PUT /v1/kv/b", "2")
    c:run(200)
    restart_alone()
    assert.equal("1", c:ask("GET /kv/a?read=stale", nil, at).json.value)
    assert_refuses_native_reads "b"
    assert.equal(1, #c:ask("GET /kv?read=stale&min_index=1", nil, at).json.entries)
  end)

  it("reports no key as missing after it has lost its disk", function()
    c.world:kill(c.follower)
    assert(c.world:wipe(c.follower, "always"))
    restart_alone()
    assert_refuses_native_reads "a"
  end)

  it("answers a stale read after a restart as soon as it has caught up", function()
    restart_alone()
    local outcome <const> = c:send("GET /v1/kv/a?raw&stale", nil, at)
    c:run(500)
    for_others "restart"
    assert.equal("1", c:await(outcome).body)
  end)

  for _, role in ipairs { "follower", "leader" } do
    it(("reports the time since it was cut off as a %s"):format(role), function()
      local options <const> = { node = c[role] }
      assert.is_true(age_of(c:ask("GET /v1/kv/a?stale", nil, options)) <= (role == "leader" and 0 or 60))
      sim_worlds.isolate(c.world, c[role])
      c:run(10000)
      local response <const> = c:ask("GET /v1/kv/a?raw&stale", nil, options)
      assert.same({ "1", "false" }, { response.body, response.headers["x-consul-knownleader"] })
      assert.near(10030, age_of(response), 40)
    end)
  end

  it("answers a read with max_stale only within this age", function()
    sim_worlds.isolate(c.world, c.follower)
    local index <const> = c:ask("GET /v1/kv/a").index
    local blocking <const> = c:send("GET /v1/kv/a?max_stale=1s&wait=2s&index=" .. index, nil, at)
    c:run(2000)
    assert.equal("200 1", c:said("GET /v1/kv/a?raw&max_stale=3s", nil, at))
    assert.matches("^500 No cluster leader", c:said("GET /v1/kv/a?raw&max_stale=1s", nil, at))
    assert.matches("^No cluster leader", c:await(blocking).body)
  end)

  it("applies max_stale at a leader that was just cut off, because it may have a successor", function()
    local options <const> = { node = c.leader }
    assert.equal("200 1", c:said("GET /v1/kv/a?raw&max_stale=1ms", nil, options))
    sim_worlds.isolate(c.world, c.leader)
    c:run(150)
    assert.matches("^500", c:said("GET /v1/kv/a?raw&max_stale=100ms", nil, options))
  end)

  it("refuses a malformed or contradictory max_stale", function()
    assert.matches("^400 Invalid max_stale", c:said "GET /v1/kv/a?max_stale=soon")
    assert.matches("^400 Cannot specify", c:said "GET /v1/kv/a?max_stale=1s&consistent")
    assert.equal("200 1", c:said "GET /v1/kv/a?raw&max_stale=0s&consistent")
  end)

  local function block_without_leader(wait)
    local index <const> = c:ask("GET /v1/kv/a").index
    local outcome <const> = c:send(("GET /v1/kv/a?raw&wait=%s&index=%d"):format(wait, index), nil, at)
    c:run(100)
    for_others "kill"
    return outcome
  end

  it("keeps a blocking read until a leader is elected, and then until a change", function()
    local outcome <const> = block_without_leader "1m"
    c:run(3000)
    for_others "restart"
    c:run(10000)
    assert.is_nil(outcome())
    c:ask("PUT /v1/kv/a", "2", at)
    assert.equal("2", c:await(outcome).body)
  end)

  for _, wait in ipairs { "1s", "3s" } do -- ends before and after the node gives up its watches
    it(("ends a blocking read of %s only when a leader vouches for the state"):format(wait), function()
      local outcome <const> = block_without_leader(wait)
      c:run(3500)
      assert.is_nil(outcome())
      for_others "restart"
      assert.equal("1", c:await(outcome).body)
    end)
  end

  it("fails a blocking read when it has had no leader for the request timeout", function()
    local response <const>, waited_ms <const> = c:await(block_without_leader "1m")
    assert.matches("^No cluster leader", response.body)
    assert.near(TIMEOUT_MS + 200, waited_ms, 200)
  end)
end)
