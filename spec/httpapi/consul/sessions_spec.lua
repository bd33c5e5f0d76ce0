-- Tests /v1/session and locks, in virtual time.
local consul = require "spec.support.consul"

local UNKNOWN <const> = "11111111-2222-3333-4444-555555555555"

local function acquire(c, session, key)
  return c:ask(("PUT /v1/kv/%s?acquire=%s"):format(key or "lock", session), "v").body
end

describe("a session", function()
  it("takes field names in any letter case, and durations in any form", function()
    local c <close> = consul.cluster()
    for body, delay_ns in pairs {
      ['{"ttl":"10.0s","lockdelay":"5000ms","NAME":"x"}'] = 5e9, ['{"TTL":"10.0s","Name":"x","Checks":null}'] = 15e9,
      ['{"TTL":"10.0s","Name":"x","LockDelay":1000000,"Checks":["serfHealth"]}'] = 1e6,
      ['{"TTL":"10.0s","Name":"x","LockDelay":2}'] = 2e9,
      ['{"TTL":"10.0s","Name":"x","LockDelay":"1.9714298248291016s"}'] = 1972e6,
    } do
      local id <const> = c:session(body)
      local info <const> = c:ask("GET /v1/session/info/" .. id:upper()).json[1]
      assert.same({ id, "x", "n1", "10.0s", "release", delay_ns },
        { info.ID, info.Name, info.Node, info.TTL, info.Behavior, info.LockDelay })
      assert.same({ info }, c:ask("PUT /v1/session/renew/" .. id).json)
    end
    assert.equal(5, #c:ask("GET /v1/session/list").json)
    assert.equal("Colour", c:ask("PUT /v1/session/create", '{"TTL":"10s","Colour":{"TTL":1}}').headers["x-ignored"])
  end)

  it("is refused with a reason if kvserver cannot give its guarantees", function()
    local c <close> = consul.cluster()
    for body, expected in pairs {
      ['{"TTL":"9.9s"}'] = "^500 Invalid Session TTL", ['{"TTL":"24h1s"}'] = "^500 Invalid Session TTL",
      ['{"TTL":"1d"}'] = "^500 Session TTL '1d' invalid",
      ['{"TTL":"x"}'] = "^500 Session TTL 'x' invalid", ['{"TTL":10}'] = "^400 .*TTL: expected a string",
      ['{"TTL":"10s","Checks":["web"]}'] = "^400 Checks: kvserver has no health checks",
      ['{"TTL":"10s","ServiceChecks":[{"ID":"web"}]}'] = "^400 Checks",
      ['{"TTL":"10s","Behavior":"keep"}'] = "^500 Invalid Behavior", ['{"TTL":"10s","Node":"x"}'] = "^500 Missing node",
      ['{"TTL":"10s","Behaviour":"delete"}'] = "^400 .*did you mean Behavior", ["[]"] = "^400 Request decode failed",
      ['{"TTL":"10s","LockDelay":"-1s"}'] = "^400 .*LockDelay: expected",
      ['{"TTL":"10s","Name":"' .. ("n"):rep(16385) .. '"}'] = "^400 Name: expected at most 16384 bytes",
    } do
      assert.matches(expected, c:said("PUT /v1/session/create", body))
    end
    assert.equal("200 []", c:said "GET /v1/session/list")
  end)

  it("without a TTL lives until it is destroyed, also across a restart from a snapshot", function()
    local c <close> = consul.cluster()
    local ids <const> = { c:session "", c:session '{"TTL":"0s","LockDelay":"0s"}' }
    assert.equal("true", acquire(c, ids[2]))
    c:ask "POST /snapshot"
    c:run(1000)
    c.world:crash(1)
    assert(c.world:restart(1))
    c:run(1000)
    local index <const> = c:ask("GET /status").json.last_index
    c:run(200000)
    assert.equal(index, c:ask("GET /status").json.last_index) -- no entries count the time for it
    assert.equal("", c:ask("PUT /v1/session/renew/" .. ids[1]).json[1].TTL)
    assert.equal(ids[2], c:entry("lock").Session)
    c:ask("PUT /v1/session/destroy/" .. ids[2])
    assert.equal("true", acquire(c, ids[1]))
  end)

  it("gets Consul's responses when it does not exist", function()
    local c <close> = consul.cluster()
    assert.equal(("404 Session id '%s' not found"):format(UNKNOWN), c:said("PUT /v1/session/renew/" .. UNKNOWN))
    assert.equal("200 true", c:said("PUT /v1/session/destroy/" .. UNKNOWN))
    assert.equal("200 []", c:said("GET /v1/session/info/" .. UNKNOWN))
    assert.equal(('500 invalid session "%s"'):format(UNKNOWN), c:said("PUT /v1/kv/a?acquire=" .. UNKNOWN))
    assert.equal("200 false", c:said("PUT /v1/kv/a?release=" .. UNKNOWN))
  end)

  it("lives for twice its TTL after its last renewal, and then releases its keys", function()
    local c <close> = consul.cluster()
    local id <const> = c:session '{"TTL":"10s"}'
    assert.equal("true", acquire(c, id))
    c:run(19000)
    local renewed <const> = c.world:now()
    assert.equal(200, c:ask("PUT /v1/session/renew/" .. id).status)
    local held <const> = c:ask "GET /v1/kv/lock"
    local released <const> = c:ask("GET /v1/kv/lock?index=" .. held.index).json[1]
    assert.near(20025, c.world:now() - renewed, 25)
    assert.same({ "dg==", 1 }, { released.Value, released.LockIndex })
    assert.is_nil(released.Session)
    assert.matches("\nkvserver_sessions 0\n.*\nkvserver_sessions_expired_total 1\n.*\nkvserver_lock_delays 1\n",
      c:ask("GET /metrics").body)
  end)

  it("deletes its keys with the behaviour `delete`, which a native watch reports as an expiry", function()
    local c <close> = consul.cluster()
    acquire(c, c:session '{"TTL":"10s","Behavior":"delete"}')
    assert.same({ { op = "delete", key = "lock", reason = "expired" } },
      c:ask("GET /watch?key=lock").json.events[1].changes)
  end)

  it("keeps others from its keys for the lock delay after it is destroyed, but not after a release", function()
    local c <close> = consul.cluster()
    local first <const>, second <const> = c:session '{"TTL":"1h"}', c:session()
    assert.same({ "true", "true", "false" }, { acquire(c, first), acquire(c, first, "other"), acquire(c, second) })
    assert.equal("200 true", c:said("PUT /v1/kv/other?release=" .. first))
    c:run(400) -- the cluster time is behind the clock until the next command needs it
    c:ask("PUT /v1/session/destroy/" .. first)
    assert.equal("true", acquire(c, second, "other"))
    c:run(14950)
    assert.equal("false", acquire(c, second))
    c:run(100)
    assert.equal("true", acquire(c, second))
    assert.same({ second, 2 }, { c:entry("lock").Session, c:entry("lock").LockIndex })
  end)

  it("has a lock delay that ends although no other session or lease exists", function()
    local c <close> = consul.cluster()
    local first <const> = c:session '{"TTL":"1h","LockDelay":"3s"}'
    acquire(c, first)
    c:ask("PUT /v1/session/destroy/" .. first)
    c:run(3100)
    assert.equal("true", acquire(c, c:session()))
  end)

  it("survives the loss of the leader and a restart from a snapshot, and does not end early", function()
    local c <close> = consul.cluster { nodes = 3, snapshot_threshold = 5, snapshot_tail = 1 }
    local created <const>, at <const> = c.world:now(), { node = c.follower }
    local id <const> = c:session('{"TTL":"10s"}', at)
    acquire(c, id)
    c:run(5000)
    for node = 1, 3 do c.world:crash(node) end
    for node = 1, 3 do c.world:restart(node) end
    c:run(1000)
    local held <const> = c:ask("GET /v1/kv/lock", nil, at)
    assert.equal(id, held.json[1].Session)
    assert.equal("n" .. c.follower, c:ask("GET /v1/session/node/n" .. c.follower, nil, at).json[1].Node)
    assert.is_nil(c:ask("GET /v1/kv/lock?index=" .. held.index, nil, at).json[1].Session)
    assert.near(21000, c.world:now() - created, 1000)
  end)
end)
