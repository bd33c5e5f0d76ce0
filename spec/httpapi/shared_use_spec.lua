-- Tests which tokens may use a lease or a session (src/kvsm/rights.h).
local consul = require "spec.support.consul"

local GRANTS <const> = {
  owner = '"a/":"rw","b/":"rw"', equal = '"b/":"rw","a/":"rw"', narrow = '"a/":"rw"', wide = '"":"rw"',
  reader = '"":"r"',
}

-- Returns a cluster, and the options for a request with each token.
local function start(config)
  config = config or {}
  config.options = { tokens = true }
  local c <const>, as <const> = consul.cluster(config), {}
  for _, id in ipairs { "owner", "equal", "narrow", "wide", "reader" } do
    as[id] = { token = c:ask("POST /tokens", ('{"id":"%s","grants":{%s}}'):format(id, GRANTS[id])).json.secret }
  end
  return c, as
end

for name, kind in pairs {
  ["a session"] = {
    create = function(c, options) return c:session('{"TTL":"1h","Behavior":"delete"}', options) end,
    attach = "PUT /v1/kv/KEY?acquire=ID", renew = "PUT /v1/session/renew/ID", show = "GET /v1/session/info/ID",
    finish = "PUT /v1/session/destroy/ID",
  },
  ["a lease"] = {
    create = function(c, options) return ("%d"):format(c:ask("POST /leases?ttl=1h", nil, options).json.lease) end,
    attach = "PUT /kv/KEY?raw&lease=ID", renew = "POST /leases/ID/renew", show = "GET /leases/ID",
    finish = "DELETE /leases/ID",
  },
} do
  local function line(verb, id, key)
    return (kind[verb]:gsub("ID", id):gsub("KEY", key or ""))
  end

  -- Returns the names of the tokens that can renew it.
  local function users(c, as, id)
    local names <const> = {}
    for _, token in ipairs { "owner", "equal", "narrow", "wide", "reader" } do
      local status <const> = c:ask(line("renew", id), nil, as[token]).status
      assert.equal(status, c:ask(line("show", id), nil, as[token]).status)
      assert.is_true(status == 200 or status == 403)
      if status == 200 then names[#names + 1] = token end
    end
    return table.concat(names, " ")
  end

  describe(name, function()
    it("can be used by the tokens that may write all its keys, or as much as its owner if it has none", function()
      local c <close>, as <const> = start()
      local id <const> = kind.create(c, as.owner)
      assert.equal("owner equal wide", users(c, as, id))
      assert.equal(403, c:ask(line("attach", id, "a/1"), "v", as.narrow).status)
      assert.equal(200, c:ask(line("attach", id, "a/1"), "v", as.equal).status)
      assert.equal("owner equal narrow wide", users(c, as, id))
      assert.equal(200, c:ask(line("attach", id, "b/1"), "v", as.equal).status)
      assert.equal("owner equal wide", users(c, as, id))
      assert.equal(403, c:ask(line("finish", id), nil, as.narrow).status)
      assert.equal(200, c:ask(line("finish", id), nil, as.equal).status)
      assert.is_nil(c:entry "b/1")
    end)

    it("outlives its owner's token, and has no other users if an admin has created it without keys", function()
      local c <close>, as <const> = start()
      local id <const> = kind.create(c, as.owner)
      assert.equal("", users(c, as, kind.create(c)))
      c:ask "DELETE /tokens/owner"
      assert.equal(200, c:ask(line("attach", id, "a/1"), "v", as.equal).status)
    end)

    it("is not ended by its owner after a key was attached that the owner may not write, even just before", function()
      local c <close>, as <const> = start { nodes = 3 }
      local id <const> = kind.create(c, as.owner)
      for node = 1, 3 do
        if node ~= c.leader then c.world:net({ delay_us = 50000 }, c.leader, node) end
      end
      local attached <const> = c:send(line("attach", id, "c/1"), "v", as.wide)
      c:run(20)
      assert.is_nil(attached())
      assert.same({ 403, 200 }, { c:ask(line("finish", id), nil, as.owner).status, c:await(attached).status })
      assert.same({ "c/1", "owner wide" }, { c:entry("c/1").Key, users(c, as, id) })
    end)

    it("is only for its owner while the cluster has the command level 5", function()
      local c <close>, as <const> = start { command_level = 5 }
      local id <const> = kind.create(c, as.owner)
      c:ask(line("attach", id, "a/1"), "v", as.owner)
      assert.equal("owner", users(c, as, id))
    end)
  end)
end

describe("a token that may use a session only because of its keys", function()
  it("executes a whole transaction that takes the last key away", function()
    local c <close>, as <const> = start()
    local id <const> = c:session(nil, as.owner)
    c:ask("PUT /v1/kv/a/1?acquire=" .. id, "v", as.owner)
    local op <const> = '{"KV":{"Verb":"%s","Key":"%s","Session":"' .. id .. '"}}'
    local body <const> = ("[%s,%s]"):format(op:format("unlock", "a/1"), op:format("lock", "a/2"))
    assert.equal(200, c:ask("PUT /v1/txn", body, as.narrow).status)
    assert.same({ nil, id }, { c:entry("a/1").Session, c:entry("a/2").Session })
  end)
end)

describe("a token that may use a lease only because of its keys", function()
  it("gets the stored response for a retry after the keys have changed, and can use a refused seq again", function()
    local c <close>, as <const> = start()
    local lease <const> = c:ask("PUT /kv/a/1?raw&ttl=1h", "v", as.owner).json.lease
    local function renew(seq)
      return c:ask(("POST /leases/%d/renew"):format(lease), ('{"client_id":"c","seq":%d}'):format(seq), as.narrow)
    end
    assert.equal(200, renew(1).status)
    c:ask(("PUT /kv/b/1?raw&lease=%d"):format(lease), "v", as.owner)
    assert.same({ "same", 403 }, { renew(1).headers["x-replay"], renew(2).status })
    c:ask "DELETE /kv/b/1"
    assert.equal(200, renew(2).status)
  end)

  it("does not see the names of keys that it may only write", function()
    local c <close>, as <const> = start()
    local writer <const> = { token = c:ask("POST /tokens", '{"id":"w","grants":{"":"w"}}').json.secret }
    local path <const> = ("/leases/%d"):format(c:ask("PUT /kv/a/1?raw&ttl=1h", "v", as.owner).json.lease)
    assert.same({ 403, 200 },
      { c:ask("GET " .. path, nil, writer).status, c:ask("DELETE " .. path, nil, writer).status })
  end)
end)
