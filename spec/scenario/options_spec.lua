-- Tests that the options of nodes take effect in a scenario, and that a simulated node has HTTP and a log.
local effort = require "spec.support.effort"
local execution = require "kvserver.scenario.run.execution"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local worlds = require "kvserver.world"

local function run(options, f, world)
  local result <const> = execution.run("a scenario", options, f, { world = world or "sim", seed = 1 })
  if result.cluster then result.cluster:destroy() end
  assert.equal("pass", result.verdict, result.why)
end

local function put(node, key, value, headers)
  return node:http("PUT", "/kv/" .. key, { body = json.encode { value = value }, headers = headers })
end

describe("n:raft_log", function()
  it("begins at the first index that a snapshot has left", function()
    run({ nodes = 1, config = { snapshot_threshold = 10 } }, function(c)
      local node <const> = c:node(1)
      repeat c.kv.add "n" until node:status().first_index > 1
      c.kv.add "n"
      assert.equal(node:status().first_index, node:raft_log()[1].index)
    end)
  end)

  it("leaves no gap if a snapshot is taken between two pages", function()
    run({ nodes = 1 }, function(c)
      local pages <const> = { { { index = 1 } }, { { index = 5 } } }
      local world <const> = { raft_log = function() return table.remove(pages, 1) end, status = function() end }
      local node <const> = setmetatable({ id = "n1", cluster = c, world = world }, getmetatable(c:node(1)))
      assert.same({ { index = 5 } }, node:raft_log(1, 5))
    end)
  end)

  for _, world in ipairs { "inproc", "child" } do
    it("returns more than one page of entries in " .. world .. " #long", function()
      run({ nodes = 1 }, function(c)
        local last
        for _ = 1, 8 do last = c.kv.put("k", ("v"):rep(100000)).index end
        local entries <const> = c:node(1):raft_log()
        for i = 1, last do assert.equal(i, entries[i].index) end
        assert.equal(last - 2, #c:node(1):raft_log(2, last - 1))
      end, world)
    end)
  end
end)

describe("a node in the world sim", function()
  it("answers n:http, and redirects writes to the leader", function()
    run({}, function(c)
      local leader <const> = c:wait_leader()
      assert.equal(200, put(leader, "k", "v").status)
      local follower <const> = c:others(leader)[1]
      assert.equal("v", json.decode(follower:http("GET", "/kv/k").body).value)
      assert.equal(307, put(follower, "k", "w").status)
      assert.equal(200, follower:http("PUT", "/kv/k", { body = '{"value":"w"}', follow = true }).status)
      follower:kill()
      assert.equal("connect", (select(2, follower:http("GET", "/healthz"))))
    end)
  end)

  it("has its own log, which n:log searches, and which survives a restart", function()
    run({}, function(c)
      local leader <const> = c:wait_leader()
      c:wait_converged()
      leader:restart()
      assert.equal(1, #leader:log "leadership_handed_over")
      for _, other in ipairs(c:others(leader)) do assert.same({}, other:log "leadership_handed_over") end
    end)
  end)

  it("has the limits of its options", function()
    run({ nodes = 1, config = { max_key_bytes = 4, max_value_bytes = 8, max_body_bytes = 2000 } }, function(c)
      local node <const> = c:wait_leader()
      assert.equal(200, put(node, "four", "12345678").status)
      assert.matches("key", put(node, "five5", "v").body)
      assert.equal(413, put(node, "k", "123456789").status)
      assert.equal(413, node:http("PUT", "/kv/k", { body = '{"value":"v"}' .. (" "):rep(2000) }).status)
    end)
  end)

  it("has the read policy, the write mode and the forwarding of its options", function()
    run({ config = { read_policy = "stale", write_mode = "async", forward_writes = true } }, function(c)
      local follower <const> = c:others(c:wait_leader())[1]
      c:wait_converged()
      assert.equal(202, put(follower, "k", "v").status)
      kv.sleep "200ms"
      c.net:isolate(follower)
      assert.equal("v", json.decode(follower:http("GET", "/kv/k").body).value)
    end)
  end)

  it("rejects an invalid value of an option", function()
    assert.error_matches(function() kv.cluster { config = { max_key_bytes = "many" } } end, "max_key_bytes")
  end)
end)

describe("a scenario with the option `tokens`", function()
  for _, world in ipairs(worlds.names) do
    it("has clients with all rights, with the rights of a token, or with none, in " .. world, function()
      run({ nodes = 1, config = { tokens = true } }, function(c)
        local node <const> = c:wait_leader()
        assert.equal("ok", c:client():put("other", "v").outcome)
        assert.equal(401, put(node, "app/k", "v").status)
        assert.equal("unauthorized", c:client { token = false }:put("app/k", "v").err_code)
        local secret <const> = c:create_token { id = "app", grants = { ["app/"] = "rw" } }
        local app <const> = c:client { token = secret }
        assert.is_true(app:outcome(app:put("app/k", "v", { mode = "async" })).ok)
        assert.equal("forbidden", app:put("other", "w").err_code)
        assert.equal(200, put(node, "app/k", "w", { ["X-Token"] = secret }).status)
      end, world)
    end)
  end
end)

describe("one seed in the world sim", function()
  local function record(config, seed)
    local c <close> = kv.cluster { seed = seed, config = config, record = true }
    c:wait_leader()
    if config.tokens then
      local client <const> = c:client { token = c:create_token { id = "app", grants = { [""] = "rw" } } }
      assert.is_true(client:put("k", "v").ok)
    end
    c:load { clients = 4, watchers = 1, async = 0.2 }
    c:nemesis { mixed = { every = "400ms" } }
    kv.sleep "3s"
    assert.is_nil(c.world:violation())
    return { c.world:digest(), c.world:trace(), (c.world:recording()), c.world:log "n1" }
  end

  for name, config in pairs { ["default options"] = {}, ["tokens and forwarding"] = { tokens = true,
    forward_writes = true } } do
    it("gives the same digest, trace, recording and log twice, with " .. name .. effort.long_if(config.tokens),
      function()
      local first <const>, second <const>, other <const> = record(config, 1), record(config, 1), record(config, 2)
      for at, what in ipairs { "digest", "trace", "recording", "log" } do
        assert.is_true(first[at] == second[at], what)
        assert.is_false(first[at] == other[at], what)
      end
    end)
  end
end)
