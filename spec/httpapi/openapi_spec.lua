-- Tests GET /openapi.json, the machine-readable description of the HTTP API.
local http = require "spec.support.http"
local json = require "kvserver.json"
local routes = require "native.routes"

local TYPES <const> = { string = "string", boolean = "boolean", number = "integer" }

-- Returns the JSON type of a decoded value.
local function type_of(value)
  if type(value) ~= "table" then return TYPES[type(value)] end
  return #value > 0 and "array" or "object"
end

describe("GET /openapi.json", function()
  local node, document
  lazy_setup(function()
    node = http.node()
    document = json.decode(node:ask("GET /openapi.json").body)
  end)
  lazy_teardown(function() node:__close() end)

  it("describes every route, including its path parameter", function()
    local count = 0
    for _, route in ipairs(routes.list(node.server)) do
      local method <const>, path = route:match "^(%S+) (.+)$"
      local operation <const> = assert(document.paths[path][method:lower()], route)
      assert(#operation.summary > 0, route)
      local name <const>, first = path:match "{(.-)}", operation.parameters[1]
      assert.equal(name, first and first["in"] == "path" and first.name or nil)
      count = count + 1
    end
    assert(count > 30)
  end)

  it("lists the parameter `forward` for the requests that a node can forward", function()
    local paths <const> = document.paths
    for _, operation in ipairs { paths["/kv/{key}"].put, paths["/tokens"].post, paths["/ops/{op_id}"].get } do
      assert.equal("forward", operation.parameters[#operation.parameters].name)
    end
  end)

  it("describes the fields of requests", function()
    local body <const> = document.paths["/kv/{key}"].put.requestBody.content["application/json"].schema
    assert.same({ type = "integer", minimum = 0 }, body.properties.ttl_ms)
    assert.same({ type = "string", contentEncoding = "base64" }, body.properties.value_base64)
    assert.is_nil(body.properties.entries)
    local txn <const> = document.paths["/txn"].post.requestBody.content["application/json"].schema
    assert.same({}, { table.unpack(txn.required) })
    assert.equal("boolean", txn.properties["if"].items.properties.exists.type)
  end)

  it("describes all fields of responses, with their types", function()
    for _, request in ipairs {
      { "/kv/{key}", "PUT /kv/a", '{"value":"1","ttl_ms":60000}' }, { "/kv/{key}", "GET /kv/a" }, { "/kv", "GET /kv" },
      { "/kv/mget", "POST /kv/mget", '{"keys":["a"]}' },
      { "/kv/mput", "POST /kv/mput", '{"entries":[{"key":"b","value":""}]}' },
      { "/kv/mdelete", "POST /kv/mdelete", '{"keys":["b"]}' }, { "/txn", "POST /txn", '{"then":[{"get":"a"}]}' },
      { "/watch", "GET /watch?prefix=&after=1" }, { "/leases", "POST /leases", '{"ttl_ms":60000}' },
      { "/healthz", "GET /healthz" }, { "/readyz", "GET /readyz" }, { "/status", "GET /status" },
      { "/cluster", "GET /cluster" }, { "/tokens", "POST /tokens", '{"id":"a","admin":true}' },
      { "/tokens", "GET /tokens" }, { "/session", "GET /session" }, { "/kv/{key}", "DELETE /kv/a" },
      { "/kv", "DELETE /kv?prefix=b" },
    } do
      local path <const>, line, body = table.unpack(request)
      local response <const> = node:ask(line, body)
      assert.equal(200, response.status, line .. response.body)
      local described <const> = document.paths[path][line:match("^%S+"):lower()].responses["200"].content
      local properties <const> = described["application/json"].schema.properties
      for name, value in pairs(json.decode(response.body)) do
        assert.equal(type_of(value), (properties[name] or {}).type, ("%s: %s"):format(line, name))
      end
    end
  end)
end)
