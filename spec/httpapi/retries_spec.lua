-- Tests which requests count as retries.
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local own_address = require "spec.support.own_address"
local wait_until = require "spec.support.wait_until"

local ONCE <const> = "Idempotency-Key: x"

local function outcome(response)
  return json.decode(response.body).err_code or response.headers["x-replay"] or "applied"
end

-- Each request differs from all others. A row has the request line, the body and a header.
local REQUESTS <const> = {
  { "PUT /kv/a", '{"value":"1"}' }, { "PUT /kv/b", '{"value":"1"}' }, { "PUT /kv/a", '{"value":"2"}' },
  { "PUT /kv/a1", '{"value":""}' }, { "PUT /kv/a", '{"value":"1"}', "If-Match: *" },
  { "PUT /kv/a", '{"value":"1"}', 'If-Match: "1"' }, { "PUT /kv/a", '{"value":"1"}', "If-None-Match: *" },
  { "PUT /kv/a?ttl=9m", '{"value":"1"}' }, { "PUT /kv/a", '{"value":"1","lease":LEASE}' },
  { "DELETE /kv/a" }, { "DELETE /kv?prefix=a" }, { "DELETE /kv?prefix=a&limit=1" },
  { "POST /kv/cas", '{"key":"a","value":"1","expected":""}' },
  { "POST /kv/cas", '{"key":"a","value":"1","expected":"1"}' },
  { "POST /kv/add", '{"key":"a"}' }, { "POST /kv/add", '{"key":"a","by":2}' },
  { "POST /kv/add", '{"key":"a","max":9}' }, { "POST /kv/add?ttl=9m", '{"key":"a"}' },
  { "POST /kv/mput", '{"entries":[{"key":"a","value":"1"}]}' },
  { "POST /kv/mput", '{"entries":[{"key":"a","value":"2"}]}' }, { "POST /kv/mdelete", '{"keys":["a"]}' },
  { "POST /txn", '{"then":[{"get":"a"}]}' }, { "POST /txn", '{"then":[{"get":"a"}],"else":[]}' },
  { "POST /leases", '{"ttl_ms":600000}' }, { "POST /leases/LEASE/renew" }, { "DELETE /leases/LEASE" },
  { "POST /tokens", '{"id":"t","admin":true}' }, { "POST /tokens", '{"id":"u","admin":true}' },
  { "POST /tokens/t/rotate" }, { "DELETE /tokens/t" },
}

describe("a used seq", function()
  it("gives a retry its response, and any other write the error seq_used", function()
    local node <close> = http.node()
    local lease <const> = json.decode(node:ask("POST /leases", '{"ttl_ms":600000}').body).lease
    for i, first in ipairs(REQUESTS) do
      local function send(request, seq)
        local line <const>, body <const> = request[1]:gsub("LEASE", lease), request[2]
        return node:ask(line, body and (body:gsub("LEASE", lease)),
          { "X-Client-Id: c" .. i, "X-Seq: " .. seq, request[3] })
      end
      local status <const> = send(first, 2).status
      local digest <const> = node.server:stats().keys_digest
      for _, second in ipairs(REQUESTS) do
        local response <const> = send(second, 2)
        assert.equal("same", response.headers["x-replay"], second[1])
        if second == first then
          assert.equal(status, response.status, first[1])
          assert.not_equal("seq_used", outcome(response), first[1])
        else
          assert.same({ 409, "seq_used" }, { response.status, outcome(response), response.headers.etag }, second[1])
        end
      end
      local older <const> = send(first, 1)
      assert.same({ 409, "seq_used", "older" }, { older.status, outcome(older), older.headers["x-replay"] })
      assert.equal(assert(digest), node.server:stats().keys_digest)
    end
  end)

  it("is a retry with the grants of a token in another order", function()
    local node <close> = http.node()
    local function create(grants)
      return outcome(node:ask("POST /tokens", ('{"id":"t","grants":{%s},"client_id":"c","seq":1}'):format(grants)))
    end
    assert.equal("applied", create '"b":"r","a":"rw"')
    assert.equal("same", create '"a":"rw","b":"r"')
    assert.equal("seq_used", create '"a":"r","b":"rw"')
  end)
end)

describe("an Idempotency-Key", function()
  it("is refused with a different request", function()
    local node <close> = http.node()
    local lease <const> = json.decode(node:ask("POST /leases", '{"ttl_ms":600000}').body).lease
    for i, first in ipairs(REQUESTS) do
      local function send(request)
        local line <const>, body <const> = request[1]:gsub("LEASE", lease), request[2]
        return node:ask(line, body and (body:gsub("LEASE", lease)), { "Idempotency-Key: " .. i, request[3] })
      end
      assert.is_nil(send(first).headers["x-replay"])
      local digest <const> = node.server:stats().keys_digest
      for _, second in ipairs(REQUESTS) do
        local response <const> = send(second)
        if second == first then
          assert.equal("same", response.headers["x-replay"], first[1])
        else
          assert.same({ 409, "idempotency_key_reused" }, { response.status, outcome(response) }, second[1])
        end
      end
      assert.equal(assert(digest), node.server:stats().keys_digest)
    end
  end)

  it("is refused with a different change of the members", function()
    local node <close> = http.node()
    local function change(line, body) return outcome(node:ask(line, body, { ONCE })) end
    assert.equal("applied", change("PUT /cluster/members/n1", '{"role":"voter"}'))
    assert.equal("same", change("PUT /cluster/members/n1", '{"role":"voter"}'))
    assert.equal("idempotency_key_reused", change("PUT /cluster/members/n1", '{"role":"reader"}'))
    assert.equal("idempotency_key_reused", change "DELETE /cluster/members/n1")
  end)

  it("is accepted with another spelling of the same request", function()
    local node <close> = http.node()
    assert.equal("applied", outcome(node:ask("PUT /kv/a/b", '{"value":"1","ttl_ms":60000}', { ONCE })))
    assert.equal("same", outcome(node:ask("PUT /kv/a%2Fb", '{ "ttl_ms": 60000, "value": "1" }', { ONCE })))
    assert.equal("same", outcome(node:ask("PUT /kv/a/b?raw&ttl=1m&mode=sync", "1", { ONCE })))
  end)

  it("is stored with a fingerprint that later versions must compute, too", function()
    local node <close> = http.node()
    node:ask("PUT /kv/a?raw", "1", { ONCE })
    assert.equal("6ae55c4368754f8b", node:ask("GET /backup").body:match '"fingerprint":"(%x+)"')
  end)

  it("works while a member does not understand fingerprints", function()
    local c <close> = nodes.cluster({ fixed_leader = "n1" }, { n3 = { enable_faults = true, command_level = 3 } })
    c:wait_leader()
    assert.equal("applied", outcome(c:ask("n1", "PUT /kv/a?raw", "1", { ONCE })))
    local response <const> = c:ask("n1", "PUT /kv/a?raw", "1", { ONCE })
    assert.equal("same", outcome(response))
    c:wait_applied("n3", math.tointeger(response.headers["x-raft-index"]))
    assert.equal(c.servers.n1:stats().digest, c.servers.n3:stats().digest)
  end)
end)

describe("while --tokens is introduced,", function()
  it("no write of a client is applied twice", function()
    for _, first_has_tokens in ipairs { false, true } do
      local dir <close> = directory.new()
      local secret
      -- Starts the node, sends a write for each seq, and returns the outcomes.
      local function run(tokens, ...)
        local node <close> = http.node { data = dir.path, tokens = tokens, listen = own_address.ANY_PORT }
        wait_until(function() return node.server:status().last_applied == node.server:status().last_index end)
        secret = secret or json.decode(node:ask("POST /tokens", '{"id":"app","grants":{"":"rw"}}').body).secret
        local outcomes <const> = {}
        for i, seq in ipairs { ... } do
          local headers <const> = { "X-Token: " .. secret, "X-Client-Id: c", "X-Seq: " .. seq }
          outcomes[i] = outcome(node:ask("PUT /kv/a?raw", tostring(seq), headers))
        end
        return outcomes
      end
      run(false)
      assert.same({ "applied", "applied" }, run(first_has_tokens, 1, 2))
      assert.same({ "seq_used", "same", "applied" }, run(not first_has_tokens, 1, 2, 3))
    end
  end)
end)
