-- Tests POST /kv/add, and the operation `add` of transactions. spec/kvsm/add_spec.lua tests the arithmetic.
local client = require "kvserver.client"
local http = require "spec.support.http"
local json = require "kvserver.json"
local wait_until = require "spec.support.wait_until"

describe("POST /kv/add", function()
  it("returns all 64 bits of the sum, and the same response to a retry", function()
    local node <close> = http.node()
    local body <const> = '{"key":"n","by":9223372036854775806,"ttl":"1h","client_id":"c","seq":1}'
    local first <const> = node:ask("POST /kv/add", body)
    assert.equal('{"ok":true,"value":"9223372036854775806"}', first.body)
    assert.equal('{"ok":true,"value":"9223372036854775807"}', node:ask("POST /kv/add", '{"key":"n","by":null}').body)
    local retry <const> = node:ask("POST /kv/add", body)
    assert.same({ first.body, assert(first.headers.etag), "same" },
      { retry.body, retry.headers.etag, retry.headers["x-replay"] })
  end)

  it("names the field that is wrong, and changes nothing", function()
    local node <close> = http.node()
    for _, row in ipairs {
      { "/kv/add", "{}", "key: missing" }, { "/kv/add", '{"key":""}', "key: must not be empty" },
      { "/kv/add", '{"key":"n","by":1.5}', "by: expected an integer from -9223372036854775808" },
      { "/kv/add", '{"key":"n","by":9223372036854775808}', "by: expected an integer" },
      { "/kv/add", '{"key":"n","by":"1"}', "by: expected a number" },
      { "/kv/add", '{"key":"n","min":2,"max":1}', "min: is greater than max" },
      { "/kv/add", '{"key":"n","ttl_ms":1}', "ttl_ms: expected 500" },
      { "/kv/add", '{"key":"n","lease":1}', "lease: not supported here; use ttl_ms" },
      { "/kv/add?by=2", '{"key":"n"}', "the field by of the body" },
      { "/kv/add", '{"key":"n"}', "If-Match", "If-Match: *" },
      { "/txn", '{"then":[{"add":"n","min":2,"max":1}]}', "then[0].min: is greater than max" },
      { "/txn", '{"then":[{"add":"n","lease":1}]}', "then[0].lease: only a put" },
      { "/txn", '{"then":[{"add":"n","value":"1"}]}', "then[0]: expected exactly one operation" },
      { "/txn", '{"then":[{"put":"n","value":"1","max":1}]}', "then[0].max: only an add" },
      { "/txn", '{"then":[{"put":"n","value":"1"},{"add":"n"}]}', "then[1].add: an earlier operation writes" },
    } do
      local response <const> = node:ask("POST " .. row[1], row[2], { row[4] })
      assert.equal(400, response.status, row[2])
      assert.matches(row[3], json.decode(response.body).err_msg, 1, true)
    end
    assert.equal(0, node.server:stats().keys)
  end)

  it("is asynchronous only if the request says so", function()
    local node <close> = http.node { write_mode = "async" }
    local c <close> = client.connect("127.0.0.1:" .. node.server:port())
    assert.equal("1", c:add("n").value)
    assert.equal("2", c:txn { ["then"] = { { add = "n" } } }.results[1].value)
    local id <const> = c:add("n", -5, { mode = "async" }).op_id
    wait_until(function() return c:operation(id).ready end)
    assert.same({ ok = true, value = "-3" }, c:operation(id).result)
  end)

  it("is reported to watchers as a put", function()
    local node <close> = http.node()
    local c <close> = client.connect("127.0.0.1:" .. node.server:port())
    local index <const> = c:add("n", 7).index
    assert.equal("out_of_range", c:add("n", 1, { max = 7 }).err_code)
    assert.same({ { index = index, changes = {
      { op = "put", key = "n", value = "7", created = index, modified = index },
    } } }, c:changes { key = "n", after = index - 1 }.events)
  end)

  it("gives each operation of a transaction its own operands", function()
    local node <close> = http.node()
    local c <close> = client.connect("127.0.0.1:" .. node.server:port())
    local results <const> = c:txn { ["then"] = { { add = "a", by = -4, max = 0 }, { add = "b" } } }.results
    assert.same({ "-4", "1" }, { results[1].value, results[2].value })
  end)

  it("has the default operands also in a body that is decoded in steps", function()
    local node <close> = http.node()
    local c <close> = client.connect("127.0.0.1:" .. node.server:port())
    local operations <const> = { { add = "a" }, { put = "large", value = ("v"):rep(100000) } }
    assert.equal("1", c:txn { ["then"] = operations }.results[1].value)
  end)
end)
