-- Tests etcd's API with --tokens. ../tokens_spec.lua checks the right that each call needs for a single key.
local etcd = require "spec.support.etcd"
local sim_worlds = require "spec.support.sim_worlds"

local prefix <const> = etcd.prefix
local DENIED <const> = "7 etcdserver: permission denied"

describe("with --tokens, etcd's API", function()
  local c, app
  -- Returns the options for a call with a new token at a follower.
  local function token(id, fields)
    return { node = c.follower, token = c:ask("POST /tokens", ('{"id":"%s",%s}'):format(id, fields)).json.secret }
  end
  before_each(function()
    c = etcd.cluster { nodes = 3, options = { tokens = true } }
    app = token("app", '"grants":{"app/":"rw","drop/":"w"}')
  end)
  after_each(function() c:__close() end)

  it("logs a user in with the name and the secret of one token, even if an old token is sent", function()
    local old <const>, other <const> = { node = c.follower, token = ("x"):rep(43) }, token("other", '"admin":true')
    assert.equal(app.token, c:call("auth/authenticate", { name = "app", password = app.token }, old).token)
    for _, wrong in ipairs { { "app", other.token }, { "app", old.token }, { "app", "" }, { "", app.token } } do
      assert.equal("3 etcdserver: authentication failed, invalid user ID or password",
        c:try("auth/authenticate", { name = wrong[1], password = wrong[2] }, old))
    end
    assert.matches("audit[^\n]*/v3/auth/authenticate", c.world:log(c.follower))
    assert.is_nil((c.world:log(c.follower):find(other.token, 1, true)))
    for _, path in ipairs { "kv/range", "kv/put", "watch" } do
      assert.equal("16 etcdserver: invalid auth token", c:try(path, { key = "app/a" }, old))
      assert.equal("3 etcdserver: user name is empty", c:try(path, { key = "app/a" }, { token = false }))
    end
  end)

  it("takes the token from each header that etcd's gateway takes it from, also for a forwarded write", function()
    for _, name in ipairs { "Authorization", "Token", "Grpc-Metadata-Token", "grpc-metadata-authorization" } do
      local function try(key, secret)
        return (c:try("kv/put", { key = key }, { node = c.follower, token = false, headers = { [name] = secret } }))
      end
      assert.same({ "ok", DENIED, "16 etcdserver: invalid auth token" },
        { try("app/a", app.token), try("other", app.token), try("app/a", ("x"):rep(43)) }, name)
    end
  end)

  it("tells a token that a chosen lease id is in use by another one, and gives a free one to this token", function()
    local other <const> = token("other", '"grants":{"other/":"rw"}')
    local id <const> = c:call("lease/grant", { TTL = 60 }, app).ID
    assert.equal("9 etcdserver: lease already exists", c:try("lease/grant", { TTL = 60, ID = id }, other))
    c:call("lease/revoke", { ID = id }, app)
    assert.equal(DENIED, c:try("lease/grant", { TTL = 60, ID = id }, token("reader", '"grants":{"app/":"r"}')))
    c:call("lease/grant", { TTL = 60, ID = id }, other)
    assert.same({ DENIED, "ok" },
      { (c:try("lease/revoke", { ID = id }, app)), (c:try("lease/revoke", { ID = id }, other)) })
  end)

  it("allows an interval only if a granted prefix contains all of it, and logs a refusal", function()
    c:put("app0", "1")
    for _, case in ipairs {
      { "app/", "app0", true }, { "app/a\0", "app0", true }, { "app/a", "app/c", true }, { "app/\xFF", "app0", true },
      { "app/", "app0\0" }, { "app", "app0" }, { "app/", "\0" }, { "app/", "app1" }, { "\0", "\0" },
    } do
      local range <const>, expected <const> = { key = case[1], range_end = case[2] }, case[3] and "ok" or DENIED
      assert.equal(expected, c:try("kv/range", range, app))
      assert.equal(expected, c:try("kv/deleterange", range, app))
      assert.equal(expected, c:try("kv/txn", { failure = { { request_range = range } } }, app))
      assert.equal(expected, c:try("kv/txn", { compare = { range } }, app))
      assert.equal(not case[3] and "rpc error: code = PermissionDenied desc = etcdserver: permission denied" or nil,
        c:stream("watch", { { create_request = range } }, app):read()[1].cancel_reason)
    end
    assert.equal("app0=1", c:list())
    assert.matches("forbidden[^\n]*app[^\n]*/v3/kv/range", c.world:log(c.follower))
  end)

  it("logs a refused watch while its stream stays open", function()
    c:stream("watch", { { create_request = prefix "app/" }, { create_request = prefix "drop/" } }, app):read()
    assert.matches("forbidden[^\n]*app[^\n]*/v3/watch", c.world:log(c.follower))
  end)

  it("shows nothing of a key that the token may only write", function()
    local write <const> = { request_put = { key = "app/a" } }
    c:put("drop/a", "1", app)
    for _, txn in ipairs {
      { success = { write, { request_put = { key = "drop/a", prev_kv = true } } } },
      { success = { write, { request_delete_range = prefix("drop/", { prev_kv = true }) } } },
      { success = { write, { request_range = prefix("drop/", { count_only = true }) } } },
      { compare = { { key = "drop/a" } }, failure = { write } },
    } do
      assert.equal(DENIED, c:try("kv/txn", txn, app))
    end
    assert.equal("drop/a=1", c:list())
  end)

  it("keeps a lease from a token that may not write its keys, and its keys from one that may not read them", function()
    local other <const>, writer <const> = token("other", '"grants":{"b":"rw"}'), token("writer", '"grants":{"":"w"}')
    local id <const> = c:call("lease/grant", { TTL = 60 }, app).ID
    c:call("kv/put", { key = "app/a", lease = id }, app)
    for _, path in ipairs { "lease/revoke", "lease/keepalive", "lease/timetolive" } do
      assert.equal(DENIED, c:try(path, { ID = id }, other))
    end
    assert.equal(DENIED, c:try("kv/put", { key = "b", lease = id }, other))
    assert.is_nil(c:call("lease/leases", {}, other).leases)
    assert.equal(DENIED, c:try("lease/timetolive", { ID = id, keys = true }, writer))
    assert.same({ "app/a" }, c:call("lease/timetolive", { ID = id, keys = true }, app).keys)
  end)

  it("needs the right to use a lease only in the branch that runs", function()
    local foreign <const> = c:call("lease/grant", { TTL = 60 }, token("other", '"grants":{"b":"rw"}')).ID
    local attach <const> = { request_put = { key = "app/a", lease = foreign } }
    assert.is_true(c:call("kv/txn", { failure = { attach } }, app).succeeded)
    assert.equal(DENIED, c:try("kv/txn", { success = { attach } }, app))
  end)

  it("ends a watch when its token is removed or expires", function()
    local removed <const> = c:watch(prefix "app/", app)
    local valid_until_ms <const> = c.world:now() + 1999
    local expired <const> = c:watch(prefix "app/", token("brief", '"grants":{"":"r"},"expires_in_ms":2000'))
    c:ask "DELETE /tokens/app"
    assert.same({ 16, "ended" }, { removed:read()[1].error.grpc_code, removed.state })
    assert.same({}, expired:read(math.floor(valid_until_ms - c.world:now())))
    assert.same({ 16, "ended" }, { expired:read(500)[1].error.grpc_code, expired.state })
  end)

  it("does not accept a removed token at a node that is cut off", function()
    local range <const> = { key = "app/a", serializable = true }
    c:call("kv/range", range, app)
    sim_worlds.isolate(c.world, c.follower)
    c:ask "DELETE /tokens/app"
    c:run(5000)
    for path, message in pairs {
      ["kv/range"] = range, ["kv/txn"] = { success = { { request_range = range } } }, ["lease/leases"] = {},
      ["maintenance/status"] = {}, ["auth/authenticate"] = { name = "app", password = app.token },
    } do
      assert.equal("14 etcdserver: no leader", c:try(path, message, app), path)
    end
    assert.matches("^14 the state of this node may be old", (c:try("watch", {}, app)))
  end)
end)

describe("without --tokens, a login", function()
  it("gets the error after which clients continue without a token", function()
    local c <close> = etcd.cluster()
    assert.equal("9 etcdserver: authentication is not enabled", c:try("auth/authenticate", { name = "root" }))
  end)
end)
