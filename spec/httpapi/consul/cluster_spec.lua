-- Tests how Consul's API uses a cluster: forwarding, elections, upgrades and tokens.
local consul = require "spec.support.consul"

describe("a follower", function()
  it("forwards writes without --forward-writes, also those that wait for 100 Continue", function()
    local c <close> = consul.cluster { nodes = 3 }
    local response <const> = c:ask("PUT /v1/kv/a?colour=red", "1", { node = c.follower })
    assert.same({ 200, true, "colour" }, { response.status, response.json, response.headers["x-ignored"] })
    local stream <close> = c.world:connect(c.follower)
    stream:write "PUT /v1/kv/a HTTP/1.1\r\nHost: kv\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n"
    c:run(50)
    assert.matches("^HTTP/1.1 100", (stream:read()))
    stream:write "2GET /v1/kv/a?raw HTTP/1.1\r\nHost: kv\r\n\r\n"
    c:run(200)
    assert.matches("\r\n\r\ntrueHTTP/1.1 200 .*\r\n\r\n2$", (stream:read()))
  end)

  it("holds reads and writes until a new leader is elected", function()
    local c <close> = consul.cluster { nodes = 3 }
    local id <const>, outcomes <const> = c:session(), {}
    c.world:kill(c.leader)
    for _ = 1, 20 do -- before, during and after the election, at the next leader and at its follower
      for node = 1, 3 do
        if node ~= c.leader then
          outcomes[#outcomes + 1] = c:send(("PUT /v1/kv/k%d?cas=0"):format(#outcomes), "1", { node = node })
          outcomes[#outcomes + 1] = c:send("PUT /v1/session/renew/" .. id, nil, { node = node })
          outcomes[#outcomes + 1] = c:send("GET /v1/session/info/" .. id, nil, { node = node })
        end
      end
      c:run(40)
    end
    for _, outcome in ipairs(outcomes) do
      assert.equal(200, c:await(outcome).status, outcome().body)
      assert.is_truthy(outcome().json)
    end
  end)

  it("holds writes while the leadership is transferred", function()
    local c <close> = consul.cluster { nodes = 3 }
    local outcomes <const> = {}
    assert(c.world:transfer(c.leader, c.follower))
    for i = 1, 30 do
      outcomes[i] = c:send(("PUT /v1/kv/k%d?cas=0"):format(i), "1", { node = i % 3 + 1 })
      c:run(i % 3 == 0 and 1 or 0)
    end
    for _, outcome in ipairs(outcomes) do assert.equal("true", c:await(outcome).body) end
  end)

  it("responds with 500 if there is no leader until the request timeout, but still serves stale reads", function()
    local c <close> = consul.cluster { nodes = 3, options = { request_timeout_ms = 2000 } }
    c:ask("PUT /v1/kv/a", "1")
    c:run(200)
    for node = 1, 3 do
      if node ~= c.follower then c.world:kill(node) end
    end
    local leaving <close> = c.world:connect(c.follower)
    leaving:write "DELETE /v1/kv/a HTTP/1.1\r\nHost: kv\r\n\r\n"
    c:run(100)
    leaving:control "reset"
    for _, line in ipairs { "PUT /v1/kv/a", "GET /v1/kv/a" } do
      local response <const>, waited_ms <const> = c:ask(line, nil, { node = c.follower })
      assert.matches("^No cluster leader", response.body)
      assert.equal(500, response.status)
      assert.near(2025, waited_ms, 30)
    end
    assert.equal("200 1", c:said("GET /v1/kv/a?raw&stale", nil, { node = c.follower }))
  end)

  it("does not repeat a write whose outcome is unknown", function()
    local c <close> = consul.cluster { nodes = 3 }
    c.world:pause(c.leader)
    local outcome <const> = c:send("PUT /v1/kv/a", "1", { node = c.follower })
    c:run(50)
    c.world:kill(c.leader)
    assert.matches("the outcome is unknown$", c:await(outcome).body)
    assert.equal(500, outcome().status)
    assert.is_nil(c:entry("a", { node = c.follower }))
  end)

  it("completes a forwarded write whose client has left", function()
    local c <close> = consul.cluster { nodes = 3 }
    local stream <close> = c.world:connect(c.follower)
    c.world:pause(c.leader)
    stream:write "PUT /v1/kv/a HTTP/1.1\r\nHost: kv\r\nContent-Length: 1\r\n\r\n1"
    c:run(20)
    stream:control "reset"
    c:run(20)
    c.world:resume(c.leader)
    c:run(100)
    assert.equal("MQ==", c:entry("a", { node = c.follower }).Value)
  end)
end)

describe("a cluster that is upgraded member by member", function()
  it("serves reads at once, and writes when the last member is new", function()
    local c <close> = consul.cluster { nodes = 3, command_level = 4 }
    c:ask("PUT /kv/a?raw", "1")
    for node = 1, 3 do
      for at = 1, 3 do
        assert.matches("^501 .*upgrade them.*n3", c:said("PUT /v1/kv/a", "2", { node = at }))
        assert.matches("^501 ", c:said("PUT /v1/session/create", '{"TTL":"10s"}', { node = at }))
        assert.equal("200 1", c:said("GET /v1/kv/a?raw", nil, { node = at }))
      end
      c.world:kill(node)
      assert(c.world:restart(node))
      c:run(2000)
    end
    assert.equal("200 true", c:said("PUT /v1/kv/a?acquire=" .. c:session(), "2", { node = c.follower }))
  end)
end)

describe("a cluster with members of level 5", function()
  it("refuses what these would not understand, until the last one is upgraded", function()
    local c <close> = consul.cluster { nodes = 3, command_level = 5 }
    local function set(count) return "[" .. ('{"KV":{"Verb":"set","Key":"a"}}'):rep(count, ",") .. "]" end
    for node = 1, 3 do
      assert.same({ 200, 501, 501 }, { c:ask("PUT /v1/txn", set(64)).status, c:ask("PUT /v1/txn", set(65)).status,
        c:ask("PUT /v1/session/create").status })
      c.world:kill(node)
      assert(c.world:restart(node))
      c:run(2000)
    end
    assert.same({ 200, 413, 200 }, { c:ask("PUT /v1/txn", set(128)).status, c:ask("PUT /v1/txn", set(129)).status,
      c:ask("PUT /v1/session/create").status })
  end)
end)

describe("with --tokens, Consul's API", function()
  local c, app, other, at
  local function token(id, fields)
    return c:ask("POST /tokens", ('{"id":"%s",%s}'):format(id, fields)).json.secret
  end
  before_each(function()
    c = consul.cluster { nodes = 3, options = { tokens = true } }
    app, other = token("app", '"grants":{"app/":"rw"}'), token("other", '"grants":{"app/b":"rw","app/a":"r"}')
    at = function(secret) return { node = c.follower, token = secret } end
  end)
  after_each(function() c:__close() end)

  it("takes the token from X-Consul-Token, Authorization or the query", function()
    assert.equal("200 true", c:said("PUT /v1/kv/app/a", "1", at(app)))
    assert.equal("200 true", c:said("PUT /v1/kv/app/a?token=" .. app, "1", at(false)))
    assert.equal("200 true", c:said("PUT /v1/kv/app/a", "1",
      { node = c.follower, token = "", headers = { Authorization = "Bearer " .. app } }))
    assert.matches("^403 ACL not found", c:said("PUT /v1/kv/app/a", "1", at(false)))
    assert.matches("^403 ACL not found", c:said("GET /v1/kv/app/a", nil, at(("x"):rep(#app))))
    assert.equal(401, c:ask("GET /kv/app/a?token=" .. app, nil, at(false)).status)
  end)

  it("refuses a prefix that is wider than the grant, and logs the refusal", function()
    for _, line in ipairs { "GET /v1/kv/app?recurse", "GET /v1/kv/?keys", "DELETE /v1/kv/ap?recurse" } do
      assert.matches("^403 Permission denied", c:said(line, nil, at(app)))
    end
    assert.matches("^403 ", c:said("PUT /v1/txn",
      '[{"KV":{"Verb":"set","Key":"app/a"}},{"KV":{"Verb":"get-tree","Key":""}}]', at(app)))
    assert.is_nil(c:entry "app/a")
    assert.matches("forbidden[^\n]*app[^\n]*/v1/txn", c.world:log(c.leader))
    assert.matches('route="/v1/txn"[^\n]*403[^\n]* 1\n', c:ask("GET /metrics").body)
  end)

  it("returns no results for keys that the token may only write", function()
    assert.equal('200 {"Results":[],"Errors":null}',
      c:said("PUT /v1/txn", '[{"KV":{"Verb":"set","Key":"a"}}]', at(token("writer", '"grants":{"":"w"}'))))
    assert.equal("a", c:entry("a").Key)
  end)

  it("refuses a session to a token that may not write its keys", function()
    local id <const> = c:session(nil, at(app))
    assert.equal("200 true", c:said("PUT /v1/kv/app/a?acquire=" .. id, "1", at(app)))
    for _, line in ipairs {
      "PUT /v1/session/destroy/", "PUT /v1/session/renew/", "GET /v1/session/info/", "PUT /v1/kv/app/b?acquire=",
    } do
      assert.matches("^403 Permission denied: session: was not created", c:said(line .. id, nil, at(other)))
    end
    assert.equal(403, c:ask("PUT /v1/txn", ('[{"KV":{"Verb":"lock","Key":"app/b","Session":"%s"}}]'):format(id),
      at(other)).status)
    assert.same({ 0, 1 }, { #c:ask("GET /v1/session/list", nil, at(other)).json,
      #c:ask("GET /v1/session/list", nil, at(app)).json })
    assert.equal(id, c:entry("app/a").Session)
    assert.equal("200 true", c:said("PUT /v1/session/destroy/" .. id, nil, at(token("root", '"admin":true'))))
    assert.is_nil(c:entry("app/a").Session)
  end)

  it("ends a blocking read when its token is removed or expires", function()
    local removed <const> = c:send("GET /v1/kv/app/a?index=1000", nil, at(app))
    local brief <const> = token("brief", '"grants":{"":"r"},"expires_in_ms":5000')
    local expired <const> = c:send("GET /v1/session/list?index=1000", nil, at(brief))
    c:run(500)
    c:ask "DELETE /tokens/app"
    assert.equal(403, removed().status)
    assert.is_nil(expired())
    local response <const>, waited_ms <const> = c:await(expired)
    assert.same({ 403, true }, { response.status, waited_ms < 5000 })
  end)

  it("does not accept a removed token at a node that is cut off, even for a stale read", function()
    assert.equal(404, c:ask("GET /v1/kv/app/a?stale", nil, at(app)).status)
    for node = 1, 3 do
      c.world:cut(node, c.follower)
      c.world:cut(c.follower, node)
    end
    c:ask "DELETE /tokens/app"
    assert.matches("^500 No cluster leader", c:said("GET /v1/kv/app/a?stale", nil, at(app)))
  end)
end)
