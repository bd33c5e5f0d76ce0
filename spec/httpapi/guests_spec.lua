-- Tests that no write loses a guest, which is a key on the lease of another key (src/kvsm/guests.h).
local etcd = require "spec.support.etcd"
local json = require "cjson"
local seeded = require "spec.support.seeded"

local LINK_DELAY_MS <const> = 50

-- Returns a cluster. Its field `app` has the options for requests with a token that may read and write t/.
local function start(config)
  config = config or {}
  config.options = { tokens = true }
  local c <const> = etcd.cluster(config)
  c.app = { token = c:ask("POST /tokens", '{"id":"app","grants":{"t/":"rw"}}').json.secret }
  return c
end

-- Writes a key with a TTL, lets an admin attach the guests, and returns the lease.
local function host(c, key, ...)
  local lease <const> = math.tointeger(c:ask("PUT /kv/" .. key .. "?raw&ttl=1h", "1", c.app).json.lease)
  for _, guest in ipairs { ... } do
    assert.equal(200, c:ask(("PUT /kv/%s?raw&lease=%d"):format(guest, lease), "1").status)
  end
  return lease
end

local function keys(c)
  local names <const> = {}
  for i, entry in ipairs(c:ask("GET /kv?limit=10000").json.entries) do names[i] = entry.key end
  return table.concat(names, " ")
end

local function slow_down(c)
  for node = 1, 3 do
    if node ~= c.leader then c.world:net({ delay_us = LINK_DELAY_MS * 1000 }, c.leader, node) end
  end
end

local function held_writes(c)
  return tonumber(c:ask("GET /metrics").body:match "\nkvserver_raft_proposals_held_total (%d+)")
end

-- The following functions return a function that sends a request with some options, as `send` does.
local function native(line, body)
  return function(c, options) return c:send(line, type(body) == "table" and json.encode(body) or body, options) end
end

local function txn(body)
  return native("POST /txn", body)
end

local function consul_txn(...)
  local ops <const> = {}
  for i, op in ipairs { ... } do ops[i] = { KV = op } end
  return native("PUT /v1/txn", ops)
end

local function etcd_call(path, message)
  return function(c, options) return c:begin(path, message, options) end
end

local function status_of(c, request, options)
  return c:await(request(c, options)).status
end

local DELETE <const>, GET <const> = { delete = "t/a" }, { get = "t/a" }
local ETCD_DELETE <const> = { request_delete_range = { key = "t/a" } }
local IS_TRUE <const> = { key = "t/a", target = "VALUE", value = "1" }
local IS_FALSE <const> = { key = "t/a", target = "VALUE", value = "2" }

local DELETIONS <const> = {
  { "DELETE", native "DELETE /kv/t/a" },
  { "a conditional DELETE", function(c, options)
    return c:send("DELETE /kv/t/a", nil, { token = options.token, headers = { ["If-Match"] = "*" } })
  end },
  { "the deletion of a prefix", native "DELETE /kv?prefix=t/" },
  { "mdelete", native("POST /kv/mdelete", { keys = { "t/0", "t/a" } }) },
  { "the first branch", txn { ["if"] = { { key = "t/a", exists = true } }, ["then"] = { DELETE } } },
  { "the second branch",
    txn { ["if"] = { { key = "t/a", exists = false } }, ["then"] = { GET }, ["else"] = { DELETE } } },
  { "Consul's DELETE", native "DELETE /v1/kv/t/a" },
  { "Consul's recursive DELETE", native "DELETE /v1/kv/t/?recurse" },
  { "Consul's transaction", consul_txn({ Verb = "delete", Key = "t/a" }, { Verb = "set", Key = "t/a" }) },
  { "etcd's deletion", etcd_call("kv/deleterange", { key = "t/a" }) },
  { "etcd's deletion of a range", etcd_call("kv/deleterange", etcd.prefix "t/") },
  { "etcd's second branch", etcd_call("kv/txn", { compare = { IS_TRUE, IS_FALSE }, failure = { ETCD_DELETE } }) },
  { "etcd's nested transaction", etcd_call("kv/txn", {
    compare = { IS_TRUE }, success = { { request_txn = { compare = { IS_FALSE }, failure = { ETCD_DELETE } } } },
  }) },
}

describe("ending a lease through its key", function()
  for _, row in ipairs(DELETIONS) do
    local name <const>, request <const> = table.unpack(row)

    it("with " .. name .. " needs the right to write the guests, and does not name them", function()
      local c <close> = start()
      local lease <const> = host(c, "t/a", "t/g", "secret/b")
      local refused <const> = c:await(request(c, c.app))
      assert.same({ 403, "secret/b t/a t/g" }, { refused.status, keys(c) })
      assert.not_matches("secret", refused.body)
      c:ask("DELETE /kv/secret/b")
      assert.same({ 200, 404 }, { status_of(c, request, c.app), c:ask("GET /leases/" .. lease).status })
      host(c, "t/a", "secret/b")
      assert.same({ 200, 404 }, { status_of(c, request, {}), c:ask("GET /kv/secret/b").status })
    end)

    it("with " .. name .. " is refused while the write that attaches a foreign guest is not committed", function()
      local c <close> = start { nodes = 3 }
      local lease <const> = host(c, "t/a")
      slow_down(c)
      local attached <const> = c:send("PUT /kv/secret/b?raw&lease=" .. lease, "1")
      c:run(20)
      assert.is_nil(attached())
      assert.same({ 403, 200, "secret/b t/a" }, { status_of(c, request, c.app), c:await(attached).status, keys(c) })
    end)
  end

  it("is refused behind each kind of uncommitted write that attaches a foreign guest", function()
    for name, attach in pairs {
      mput = function(lease)
        return native("POST /kv/mput", { entries = { { key = "secret/b", value = "1", lease = lease } } })
      end,
      txn = function(lease) return txn { ["then"] = { { put = "secret/b", value = "1", lease = lease } } } end,
      etcd = function(lease) return etcd_call("kv/put", { key = "secret/b", lease = lease }) end,
    } do
      local c <close> = start { nodes = 3 }
      local lease <const> = host(c, "t/a")
      slow_down(c)
      local attached <const> = attach(lease)(c)
      c:run(20)
      assert.is_nil(attached())
      assert.same({ 403, 200, "secret/b t/a" },
        { c:ask("DELETE /kv/t/a", nil, c.app).status, c:await(attached).status, keys(c) }, name)
    end
  end)

  it("is refused if it is forwarded or asynchronous", function()
    local c <close> = start { nodes = 3 }
    local lease <const> = host(c, "t/a")
    slow_down(c)
    assert.equal(202, c:ask("PUT /kv/secret/b?raw&mode=async&lease=" .. lease, "1").status)
    for _ = 1, 2 do -- first behind the uncommitted write, and then alone
      assert.equal(403, c:ask("DELETE /kv/t/a?mode=async", nil, c.app).status)
    end
    local at_follower <const> = { token = c.app.token, node = c.follower }
    assert.equal(403, c:ask("DELETE /kv/t/a?forward=true", nil, at_follower).status)
    assert.equal(403, c:ask("DELETE /v1/kv/t/a", nil, at_follower).status)
    assert.equal("7 etcdserver: permission denied", (c:try("kv/deleterange", { key = "t/a" }, at_follower)))
    assert.equal("secret/b t/a", keys(c))
  end)

  it("is refused if it is a consequence of destroying a session", function()
    local c <close> = start()
    local session <const> = c:session('{"TTL":"1h","Behavior":"delete"}', c.app)
    assert.equal("200 true", c:said("PUT /v1/kv/t/a?acquire=" .. session, "1", c.app))
    host(c, "t/a", "secret/b")
    assert.same({ 403, "secret/b t/a" }, { c:ask("PUT /v1/session/destroy/" .. session, nil, c.app).status, keys(c) })
    c:ask("DELETE /kv/secret/b")
    assert.same({ 200, "" }, { c:ask("PUT /v1/session/destroy/" .. session, nil, c.app).status, keys(c) })
  end)

  it("is refused for a key that takes the lease over in an uncommitted write", function()
    for _, request in ipairs { native "DELETE /kv/t/new", native "DELETE /kv?prefix=t/n" } do
      local c <close> = start { nodes = 3 }
      local lease <const> = host(c, "t/a", "secret/b")
      slow_down(c)
      local renamed <const> = txn { ["then"] = { DELETE, { put = "t/new", value = "1", lease = lease } } }(c, c.app)
      c:run(20)
      assert.same({ 403, 200, "secret/b t/new" }, { status_of(c, request, c.app), c:await(renamed).status, keys(c) })
    end
  end)

  it("is refused if the writes that grant the lease and attach the guest are both uncommitted", function()
    local c <close> = start { nodes = 3 }
    slow_down(c)
    c:send("PUT /kv/t/a?raw&ttl=1h", "1")
    c:run(10)
    local lease <const> = c.world:status(c.leader).last_index
    local attached <const> = c:send("PUT /kv/secret/b?raw&lease=" .. lease, "1")
    c:run(10)
    assert.same({ 403, 200 }, { c:ask("DELETE /kv/t/a", nil, c.app).status, c:await(attached).status })
  end)

  it("is refused by a new leader that has not yet applied the write that attaches the guest", function()
    local c <close> = start { nodes = 3 }
    local lease <const> = host(c, "t/a")
    slow_down(c)
    c:send("PUT /kv/secret/b?raw&mode=async&lease=" .. lease, "1")
    c:send("POST /cluster/leader", json.encode { id = "n" .. c.follower })
    while c.world:status(c.follower).role ~= "leader" do c:run(1) end
    c.leader, c.token = c.follower, c.world:console_secret(c.follower)
    assert.same({ 403, "secret/b t/a" }, { c:ask("DELETE /kv/t/a", nil, c.app).status, keys(c) })
  end)

  it("is refused if the expiry of another key could lead to it", function()
    local c <close> = start()
    host(c, "t/a", "secret/b")
    local requests <const> = {
      txn { ["if"] = { { key = "t/0", exists = false } }, ["then"] = { DELETE } },
      native "DELETE /kv?prefix=t/&limit=1",
    }
    c:ask("PUT /kv/t/0?raw&ttl=2s", "1")
    assert.equal(409, status_of(c, requests[1], c.app))
    c:run(1900)
    assert.same({ 403, 403 }, { status_of(c, requests[1], c.app), status_of(c, requests[2], c.app) })
    assert.equal("secret/b t/0 t/a", keys(c))
  end)

  it("is refused if the expiry of a session could lead to it", function()
    local c <close> = start()
    host(c, "t/a", "secret/b")
    local session <const> = c:session('{"TTL":"10s","Behavior":"delete"}', c.app)
    assert.equal("200 true", c:said("PUT /v1/kv/t/held?acquire=" .. session, "1", c.app))
    host(c, "t/held", "t/guest")
    local function delete_without(key)
      return status_of(c, txn { ["if"] = { { key = key, exists = false } }, ["then"] = { DELETE } }, c.app)
    end
    assert.same({ 409, 409 }, { delete_without "t/held", delete_without "t/guest" })
    c:run(19900) -- a session expires after twice its TTL
    assert.same({ 403, 403 }, { delete_without "t/held", delete_without "t/guest" })
    assert.equal("secret/b t/a t/guest t/held", keys(c))
  end)

  it("is refused if a Consul check holds only because of an earlier operation", function()
    local c <close> = start()
    host(c, "t/a", "secret/b")
    c:ask("PUT /kv/t/x?raw", "1")
    local request <const> = consul_txn({ Verb = "delete", Key = "t/x" }, { Verb = "check-not-exists", Key = "t/x" },
      { Verb = "delete", Key = "t/a" })
    assert.same({ 403, "secret/b t/a t/x" }, { status_of(c, request, c.app), keys(c) })
  end)

  it("is refused behind any number of etcd comparisons of ranges", function()
    local c <close> = start()
    host(c, "t/a", "secret/b")
    c:ask("PUT /kv/t/b?raw", "2") -- the comparison is true only for the first key of its range
    local compare <const> = { { key = "t/a", range_end = "t/c", target = "VALUE", value = "1" } }
    local message = { compare = compare, failure = { ETCD_DELETE } }
    for depth = 1, 6 do
      assert.same({ 403, "secret/b t/a t/b" }, { status_of(c, etcd_call("kv/txn", message), c.app), keys(c) }, depth)
      message = { compare = compare, failure = { { request_txn = message } } }
    end
  end)

  it("is refused if the check would keep the leader from its other work for too long #long", function()
    local c <close> = start()
    local entries <const>, lease <const> = {}, math.tointeger(c:ask("POST /leases?ttl=1h").json.lease)
    host(c, "t/a", "secret/b")
    for i = 1, 8200 do entries[i] = { key = "t/many/" .. i, value = "1", lease = lease } end
    assert.equal(200, status_of(c, native("POST /kv/mput", { entries = entries })))
    local function deletions(count)
      local ops <const> = {}
      for i = 1, count do ops[i] = { Verb = "delete-tree", Key = "t/many/" } end
      return consul_txn(table.unpack(ops))
    end
    local refused <const> = c:await(deletions(8)(c, c.app))
    assert.same({ 413, 200 }, { refused.status, c:ask("GET /kv/t/many/1").status })
    assert.matches("too many keys with leases", refused.body)
    assert.same({ 200, "secret/b t/a" }, { status_of(c, deletions(7), c.app), keys(c) })
  end)

  it("gets its stored response if it is a retry, and can use a refused seq again", function()
    local c <close> = start()
    local function delete(seq)
      local response <const> = c:ask("DELETE /kv/t/a", json.encode { client_id = "c", seq = seq }, c.app)
      return { response.status, response.headers["x-replay"] }
    end
    host(c, "t/a")
    assert.same({ 200 }, delete(1))
    host(c, "t/a", "secret/b")
    assert.same({ { 200, "same" }, { 403 }, "secret/b t/a" }, { delete(1), delete(2), keys(c) })
    c:ask("DELETE /kv/secret/b")
    assert.same({ { 200 }, "" }, { delete(2), keys(c) })
  end)
end)

describe("a write that leaves the lease alive", function()
  it("needs no right for the guests if it overwrites the key, which can then be deleted", function()
    for _, request in ipairs {
      native("PUT /kv/t/a?raw", "2"), native("PUT /kv/t/a?raw&ttl=1h", "2"), native("PUT /v1/kv/t/a", "2"),
      native("POST /kv/cas", { key = "t/a", expected = "1", value = "2" }),
      native("POST /kv/mput", { entries = { { key = "t/a", value = "2" } } }), etcd_call("kv/put", { key = "t/a" }),
      consul_txn({ Verb = "set", Key = "t/a" }, { Verb = "delete", Key = "t/a" }),
    } do
      local c <close> = start()
      host(c, "t/a", "secret/b")
      assert.same({ 200, 200 }, { status_of(c, request, c.app), c:ask("DELETE /kv/t/a", nil, c.app).status })
      assert.equal("secret/b", keys(c))
    end
  end)

  it("needs no right for them if it adds to the key, deletes a guest, or does not reach the key", function()
    local c <close> = start()
    host(c, "t/a", "t/0", "t/g", "secret/b")
    local stale <const> = { token = c.app.token, headers = { ["If-Match"] = '"1"' } }
    local is_missing <const> = { { key = "t/a", exists = false } }
    for i, row in ipairs {
      { 412, native "DELETE /kv/t/a", stale },
      { 409, txn { ["if"] = is_missing, ["then"] = { DELETE } } },
      { 200, txn { ["if"] = is_missing, ["then"] = { DELETE }, ["else"] = { GET } } },
      { 200, native "DELETE /v1/kv/t/a?cas=1" },
      { 200, etcd_call("kv/txn", { compare = { IS_FALSE, IS_TRUE }, success = { ETCD_DELETE } }) },
      { 200, etcd_call("kv/txn", { success = { { request_txn = { compare = { IS_TRUE }, failure = { ETCD_DELETE } } } },
      }) },
      { 200, native "DELETE /kv?prefix=t/&limit=1" },
      { 200, native "DELETE /kv/t/g" },
      { 200, native("POST /kv/add", { key = "t/a" }) },
    } do
      assert.equal(row[1], status_of(c, row[2], row[3] or c.app), i)
    end
    assert.equal("secret/b t/a", keys(c))
  end)

  it("is judged by the branch that it takes while an unrelated session is about to expire", function()
    local c <close> = start()
    host(c, "t/a", "secret/b")
    c:session('{"TTL":"10s"}', c.app)
    c:run(19900) -- a session expires after twice its TTL
    assert.equal(409, status_of(c, txn { ["if"] = { { key = "t/a", exists = false } }, ["then"] = { DELETE } }, c.app))
  end)

  it("is not held back by the uncommitted writes of other leases", function()
    local c <close> = start { nodes = 3 }
    local busy <const>, renamed <const> = host(c, "t/busy", "secret/b"), host(c, "t/a")
    host(c, "t/lock", "t/guest")
    slow_down(c)
    local sent <const> = {}
    for i, request in ipairs {
      native("PUT /kv/t/g?raw&lease=" .. busy, "1"),
      txn { ["if"] = { { key = "t/a", exists = true } },
        ["then"] = { DELETE, { put = "t/new", value = "1", lease = renamed } } },
      native "DELETE /kv/t/lock",
    } do
      sent[i] = request(c, c.app)
      c:run(5)
    end
    for _, outcome in ipairs(sent) do assert.equal(200, c:await(outcome).status) end
    assert.same({ 0, "secret/b t/busy t/g t/new" }, { held_writes(c), keys(c) })
  end)
end)

describe("a transaction that attaches a key to the lease of a key that it deletes", function()
  local function native_form(steps)
    return txn { ["if"] = { { key = "t/a", exists = false } }, ["then"] = { GET }, ["else"] = steps }
  end

  local function etcd_form(steps)
    local ops <const> = {}
    for i, step in ipairs(steps) do
      ops[i] = step.put and { request_put = { key = step.put, lease = step.lease } } or
        { request_delete_range = etcd.prefix(step.delete) }
    end
    return etcd_call("kv/txn", { compare = { IS_TRUE }, success = ops })
  end

  for name, form in pairs { ["the native API"] = native_form, ["etcd's API"] = etcd_form } do
    it("is refused in " .. name .. " if that key would be lost, even without tokens", function()
      local c <close> = etcd.cluster()
      local lease <const> = host(c, "t/a", "t/g")
      local function put(key) return { put = key, value = "1", lease = lease } end
      local refused <const> = c:await(form { put "t/new", DELETE }(c))
      assert.equal(400, refused.status)
      assert.matches("delete the old key first", refused.body)
      assert.equal(400, status_of(c, form { DELETE, put "t/g" })) -- it stays a guest
      assert.equal("t/a t/g", keys(c))
      assert.equal(200, status_of(c, form { put "t/x", DELETE, put "t/new" }))
      assert.equal("t/g t/new t/x", keys(c))
    end)
  end

  it("is executed if the lease does not end with that key", function()
    local c <close> = etcd.cluster()
    local lease <const> = math.tointeger(c:ask("POST /leases?ttl=1h").json.lease)
    c:ask("PUT /kv/t/a?raw&lease=" .. lease, "1")
    assert.equal(200, status_of(c, txn { ["then"] = { { put = "t/new", value = "1", lease = lease }, DELETE } }))
    assert.equal("t/new", keys(c))
  end)

  it("is refused if the deleted key takes the lease over in an uncommitted write", function()
    local c <close> = etcd.cluster { nodes = 3 }
    local lease <const> = host(c, "t/a")
    slow_down(c)
    txn { ["then"] = { DELETE, { put = "t/b", value = "1", lease = lease } } }(c)
    c:run(20)
    local second <const> = txn { ["then"] = { { put = "t/c", value = "1", lease = lease }, { delete = "t/b" } } }
    assert.same({ 400, "t/b" }, { status_of(c, second), keys(c) })
  end)
end)

describe("random writes of a token", function()
  local NAMES <const> = { "t/a", "t/b", "t/c", "t/d" }

  -- Returns up to three puts and deletions of different keys. `leases` has the numbers that the puts can use.
  local function random_steps(random, leases)
    local steps <const>, first <const> = {}, random.int(#NAMES)
    for i = 1, random.int(3) do
      local key <const> = NAMES[(first + i) % #NAMES + 1]
      steps[i] = random.pick {
        { delete = key }, { delete = key }, { put = key, value = "1" }, { put = key, value = "1", ttl = "1h" },
        { put = key, value = "1", lease = random.pick(leases) }, { put = key, value = "1", lease = leases[#leases] },
      }
    end
    return steps
  end

  local function random_txn(random, leases)
    return { ["if"] = { { key = random.pick(NAMES), exists = random.chance(50) } },
      ["then"] = random_steps(random, leases), ["else"] = random_steps(random, leases) }
  end

  local function count_secrets(c)
    return select(2, keys(c):gsub("secret/", ""))
  end

  it("get 403 exactly if they would delete a foreign guest, and keep what they put", seeded.run(function(random)
    local c <close> = start()
    local leases <const>, seen <const> = {}, {}
    for round = 1, 150 do
      if round % 3 == 1 then
        leases[#leases + 1] = host(c, random.pick(NAMES), random.chance(50) and "secret/" .. round or nil)
      end
      local body <const>, before <const> = random_txn(random, leases), count_secrets(c)
      local response <const> = c:await(txn(body)(c, c.app))
      assert.equal(before, count_secrets(c))
      if response.body:find "ends its lease" then
        local status <const> = status_of(c, txn(body))
        assert.is_true(status == 400 or status == 404 or count_secrets(c) < before, json.encode(body))
      elseif response.status == 200 then
        for _, step in ipairs(body[response.json.succeeded and "then" or "else"]) do
          if step.put then assert.equal(200, c:ask("GET /kv/" .. step.put).status, json.encode(body)) end
        end
      end
      seen[response.status] = true
    end
    assert.is_true(seen[200] and seen[400] and seen[403])
  end))

  it("delete no foreign guest while many are in flight #long", seeded.run(function(random)
    local c <close> = start { nodes = 3 }
    local attached, refused = 0, 0
    for round = 1, 40 do
      local leases <const>, sent <const> = { host(c, random.pick(NAMES)), host(c, random.pick(NAMES)) }, {}
      slow_down(c)
      for i = 1, 12 do
        if i % 4 == 1 then
          sent[i] = c:send(("PUT /kv/secret/%d-%d?raw&lease=%d"):format(round, i, random.pick(leases)), "1")
        else
          sent[i] = txn(random_txn(random, leases))(c, c.app)
        end
        c:run(random.pick { 1, 1, 5, LINK_DELAY_MS })
      end
      for i, outcome in ipairs(sent) do
        local status <const> = c:await(outcome).status
        if i % 4 == 1 and status == 200 then attached = attached + 1 end
        if status == 403 then refused = refused + 1 end
      end
      assert.equal(attached, count_secrets(c))
    end
    assert.is_true(attached > 0 and refused > 0)
  end))
end)
