-- Tests GET /openapi.json, the machine-readable description of the HTTP API. input_spec.lua validates a response of
-- every route, too. `make test-openapi` tests a generated client.
local fake_node = require "native.fake_node"
local http = require "spec.support.http"
local json = require "kvserver.json"
local openapi = require "spec.support.openapi"
local routes = require "native.routes"

describe("GET /openapi.json", function()
  local node, api
  lazy_setup(function()
    node = http.node { tokens = true, max_value_bytes = 64 }
    api = openapi.load(node)
  end)
  lazy_teardown(function() node:__close() end)

  it("describes every route, with its path parameter and an id of its own", function()
    local ids <const> = {}
    for _, route in ipairs(routes.list(node.server, "native")) do
      local operation <const> = assert(api.operations[route], route)
      assert(#operation.summary > 0, route)
      local name <const>, first = route:match "{(.-)}", operation.parameters[1]
      assert.equal(name, first["in"] == "path" and first.name or nil)
      assert.matches("^%l[%l_]+$", operation.operationId)
      assert.is_nil(ids[operation.operationId], route)
      ids[operation.operationId] = true
    end
    assert(ids.kv_put and ids.txn and ids.watch)
  end)

  it("lists the parameter `forward` for the requests that a node can forward", function()
    for _, name in ipairs { "PUT /kv/{key}", "POST /tokens", "GET /ops/{op_id}" } do
      local parameters <const> = api.operations[name].parameters
      assert.equal("forward", parameters[#parameters].name)
    end
  end)

  it("describes the fields of requests, and raw bodies", function()
    local put <const>, txn = api.operations["PUT /kv/{key}"], api.operations["POST /txn"].body
    assert.same({ type = "integer", format = "int64", minimum = 0 }, put.body.properties.ttl_ms)
    assert.same({ type = "string", contentEncoding = "base64" }, put.body.properties.value_base64)
    assert.is_nil(put.body.properties.entries)
    assert.same({ type = "string", format = "binary" }, put.requestBody.content["application/octet-stream"].schema)
    assert.same({}, txn.required)
    assert.equal("boolean", txn.properties["if"].items.properties.exists.type)
  end)

  it("gives every integer 64 bits, and every array and object the types of its parts", function()
    local function walk(object, where)
      local kind <const> = type(object.type) == "table" and object.type[1] or object.type
      assert(kind ~= "integer" or object.format == "int64", where)
      assert(kind ~= "array" or object.items, where)
      assert(kind ~= "object" or object.properties or object.additionalProperties, where)
      api:resolve(object)
      for name, inner in pairs(object) do
        if type(inner) == "table" then walk(inner, where .. "/" .. name) end
      end
    end
    walk(api.document, "#")
  end)

  it("describes the status, the headers and the body of real responses", function()
    local token <const> = "X-Token: " .. node.server:console_secret()
    local function ask(status, name, target, body, ...)
      local response <const> = node:ask(name:match "^%S+ " .. (target or name:match " (.*)"), body, { token, ... })
      assert.equal(status, response.status, name .. response.body)
      api:check(api.operations[name], response)
      return json.decode(response.body) or response
    end
    local put <const>, get = "PUT /kv/{key}", "GET /kv/{key}"
    local lease <const> = ask(200, put, "/kv/a?read=stale", '{"value":"1","ttl_ms":60000}').lease
    ask(200, put, "/kv/b?raw", "\255")
    ask(200, get, "/kv/a")
    ask(200, get, "/kv/b")
    ask(200, get, "/kv/b?raw")
    ask(304, get, "/kv/a", nil, "If-None-Match: *")
    ask(404, get, "/kv/c")
    ask(412, get, "/kv/a", nil, 'If-Match: "1"')
    ask(400, put, "/kv/a", "{}")
    ask(404, put, "/kv/a?raw&lease=1", "1")
    ask(409, put, "/kv/a?raw", "1", "X-Cluster: 1")
    ask(413, put, "/kv/a?raw", ("x"):rep(65))
    ask(415, put, "/kv/a?raw", "1", "Content-Encoding: gzip")
    ask(200, "GET /kv")
    ask(200, "GET /kv", "/kv?keys_only")
    ask(200, "POST /kv/mget", nil, '{"keys":["a","b"]}')
    ask(200, "POST /kv/mput", nil, '{"entries":[{"key":"c","value":"","ttl_ms":60000}]}')
    local txn <const> =
      '{"then":[{"get":"a"},{"get":"b"},{"get":"x"},{"delete":"c"},{"put":"d","value":"","ttl":"1h"}]}'
    for _ = 1, 2 do -- the second time, the responses are stored ones
      ask(200, "POST /txn", nil, txn, "Idempotency-Key: 1")
      ask(409, "POST /txn", nil, '{"if":[{"key":"x","exists":true}]}', "Idempotency-Key: 2")
      ask(409, "POST /kv/cas", nil, '{"key":"a","expected":"","value":""}', "Idempotency-Key: 3")
      ask(200, "POST /kv/add", nil, '{"key":"n","by":-2}', "Idempotency-Key: add")
      ask(409, "POST /kv/add", nil, '{"key":"n","min":0}', "Idempotency-Key: min")
      ask(409, "POST /txn", nil, '{"then":[{"add":"n","min":0}]}', "Idempotency-Key: txn")
      ask(412, put, "/kv/a?raw", "1", "If-None-Match: *", "Idempotency-Key: 4")
      ask(200, "DELETE /kv", "/kv?prefix=d", nil, "Idempotency-Key: 5")
      ask(200, "POST /leases", "/leases?ttl=1h", nil, "Idempotency-Key: 6")
      ask(200, "POST /leases/{lease}/renew", ("/leases/%d/renew"):format(lease), nil, "Idempotency-Key: 7")
      ask(200, "POST /tokens", nil, '{"id":"t","grants":{"a":"rw"},"expires_in_ms":600000}', "Idempotency-Key: 8")
      ask(200, "POST /tokens/{id}/rotate", "/tokens/t/rotate", nil, "Idempotency-Key: 9")
    end
    ask(200, "GET /tokens")
    for _, body in ipairs { txn, '{"if":[{"key":"x","exists":true}]}' } do
      local id <const> = ask(202, "POST /txn", "/txn?mode=async", body).op_id
      ask(200, put, "/kv/later?raw", "")
      assert.is_true(ask(200, "GET /ops/{op_id}", "/ops/" .. id).ready)
    end
    assert(#ask(200, "GET /watch", "/watch?prefix=&after=1").events > 3)
    ask(410, "GET /watch", "/watch?prefix=&after=99999")
    ask(200, "GET /usage", "/usage")
    ask(200, "GET /clients", "/clients")
    ask(200, "GET /backup", "/backup?read=stale")
    ask(200, "GET /backup/log", "/backup/log?after=0")
    for _, file in ipairs { "", "api.js" } do
      ask(200, "GET /ui/{file}", "/ui/" .. file, nil, "Accept-Encoding: gzip")
    end
    api:check(api.operations["GET /kv"], node:ask "GET /kv")

    local stream <close> = node:connect()
    stream:send(http.request("GET /watch?key=a", nil, { token, "Accept: text/event-stream" }))
    local head <const> = stream:receive_head()
    head.body = stream:expect "\n\n"
    api:check(api.operations["GET /watch"], head)
  end)

  it("describes the responses of a node that cannot write", function()
    local fake <const> = fake_node.create()
    fake:set_hint("n2", "127.0.0.1:7002")
    local follower <close> = http.node({}, fake)
    for failure, status in pairs { not_leader = 307, no_leader = 503, overloaded = 503 } do
      fake:refuse(failure)
      local response <const> = follower:ask("PUT /kv/a?raw", "1")
      assert.equal(status, response.status)
      api:check(api.operations["PUT /kv/{key}"], response)
    end
  end)
end)
