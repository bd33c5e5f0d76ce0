-- Tests the blocking reads of Consul's API, in virtual time.
local consul = require "spec.support.consul"

-- Reads a target, and starts a blocking read with the index of the response.
local function block(c, target, options)
  local index <const> = c:ask("GET " .. target, nil, options).index
  local line <const> = ("GET %s%sindex=%d"):format(target, target:find "?" and "&" or "?", index)
  local outcome <const> = c:send(line, nil, options)
  c:run(100)
  return outcome, index
end

describe("a blocking read", function()
  for _, case in ipairs {
    { "a key", "/v1/kv/a/1", "PUT /v1/kv/a/1", 200 },
    { "a key that is deleted", "/v1/kv/a/1", "DELETE /kv/a/1", 404 },
    { "a missing key", "/v1/kv/a/2", "PUT /kv/a/2?raw", 200 },
    { "a prefix", "/v1/kv/a/?recurse", "PUT /v1/kv/a/2", 200 },
    { "names", "/v1/kv/a/?keys", "DELETE /v1/kv/a/?recurse", 404 },
    { "sessions", "/v1/session/list", "PUT /v1/session/create", 200, '{"TTL":"10s"}' },
  } do
    it(("of %s ends with a change, and not with other writes"):format(case[1]), function()
      local c <close> = consul.cluster { nodes = 3 }
      c:ask("PUT /v1/kv/a/1", "1")
      local outcome <const>, index <const> = block(c, case[2], { node = c.follower })
      c:ask("PUT /v1/kv/a/1", "1") -- identical
      c:ask("PUT /v1/kv/a", "1")
      c:run(1000)
      assert.is_nil(outcome())
      c:ask(case[3], case[5])
      local response <const>, waited_ms <const> = c:await(outcome)
      assert.same({ case[4], true, true }, { response.status, response.index > index, waited_ms < 100 })
      assert.equal(0, c:ask("GET /status", nil, { node = c.follower }).json.watchers)
    end)
  end

  it("ends at once if the change came before the request", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/a", "1")
    local index <const> = c:ask("GET /v1/kv/a").index
    c:fill("other/", 5000) -- takes more than one step to search
    c:ask "DELETE /v1/kv/a"
    for _, target in ipairs { "a?", "a?recurse&" } do
      local response <const>, waited_ms <const> = c:ask(("GET /v1/kv/%sindex=%d"):format(target, index))
      assert.same({ 404, true }, { response.status, waited_ms < 100 })
    end
  end)

  it("returns the unchanged key after `wait`, which is 5 minutes by default and at most 10", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/a", "1")
    local before <const> = c:ask "GET /v1/kv/a"
    for wait, ms in pairs { ["&wait=1.9714298248291016s"] = 1972, [""] = 300000, ["&wait=1h"] = 600000 } do
      local response <const>, waited_ms <const> = c:ask("GET /v1/kv/a?index=" .. before.index .. wait)
      assert.same({ before.body, before.index }, { response.body, response.index })
      assert.near(ms + 150, waited_ms, 150)
    end
  end)

  for level = 5, 6 do
    it(("does not spin if the history is too short, or the index is in the future (level %d)"):format(level), function()
      local c <close> = consul.cluster { command_level = level, options = { watch_history_bytes = 65536 } }
      c:ask("PUT /v1/kv/a", "1")
      local old <const> = c:ask("GET /v1/kv/a").index
      for _ = 1, 10 do c:fill("other/", 10, ("v"):rep(1000)) end
      local function wait(target, index)
        local response <const>, waited_ms <const> = c:ask(("GET /v1/kv/%swait=1s&index=%d"):format(target, index))
        return waited_ms > 999, response.index
      end
      assert.is_true((wait("a?", old)))
      assert.is_true((wait("a?", old + 1000)))
      for _, target in ipairs { "a?recurse&", "b?" } do
        local has_waited <const>, index <const> = wait(target, old)
        assert.same({ level == 6, level < 6, true }, { has_waited, index > old, (wait(target, index)) })
      end
    end)
  end

  it("fails at a node that has lost its leader, unless it is stale", function()
    local c <close> = consul.cluster { nodes = 3 }
    local at <const> = { node = c.follower }
    local fresh <const>, stale <const> = block(c, "/v1/kv/a", at), block(c, "/v1/kv/a?stale&wait=20s", at)
    for node = 1, 3 do
      if node ~= c.follower then c.world:kill(node) end
    end
    assert.matches("^No cluster leader", c:await(fresh).body)
    assert.equal(500, fresh().status)
    assert.is_nil(stale())
    assert.same({ 404, "false" }, { c:await(stale).status, stale().headers["x-consul-knownleader"] })
  end)

  it("does not see the empty state of a node that is loading a large snapshot #long", function()
    local c <close> = consul.cluster { nodes = 3, snapshot_threshold = 10, snapshot_tail = 1, install_window = 1000 }
    c:fill("a/", 100)
    c:run(200)
    local outcome <const> = block(c, "/v1/kv/a/?keys&stale", { node = c.follower })
    c.world:net({ loss = 1 }, c.leader, c.follower)
    for i = 1, 300 do c:ask("PUT /v1/kv/other", tostring(i)) end
    c.world:net({ loss = 0 }, c.leader, c.follower)
    assert.equal(200, c:await(outcome).status)
    assert.equal(100, #outcome().json)
    assert.matches("snapshot_installed", c.world:log(c.follower))
  end)

  it("ends when its client leaves, or its node stops", function()
    local c <close> = consul.cluster()
    local stream <close> = c.world:connect(1)
    stream:write "GET /v1/session/list?index=1000 HTTP/1.1\r\nHost: kv\r\n\r\n"
    local outcome <const> = block(c, "/v1/kv/a")
    assert.equal(2, c:ask("GET /status").json.watchers)
    stream:control "close"
    c:run(100)
    assert.equal(1, c:ask("GET /status").json.watchers)
    c.world:stop(1)
    assert.equal(404, c:await(outcome).status)
  end)

  it("gets an error from a node that is already stopping, so that its client does not spin", function()
    local c <close> = consul.cluster { nodes = 3 }
    local index <const> = c:ask("GET /v1/kv/a").index
    for node = 1, 3 do c.world:hold(c.leader, node, "timeout_now") end -- prolongs the transfer of the leadership
    c.world:stop(c.leader)
    assert.equal("500 the node is stopping; try another node", c:said("GET /v1/kv/a?stale&index=" .. index))
    assert.equal("404 ", c:said "GET /v1/kv/a?stale")
  end)
end)
