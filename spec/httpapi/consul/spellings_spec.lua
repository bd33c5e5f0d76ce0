-- Tests the forms of requests that real clients of Consul send, and what they ask about the cluster.
local consul = require "spec.support.consul"

describe("Consul's API", function()
  it("lists keys in the spellings of real clients", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/app/db/host", "h")
    for _, target in ipairs { "/app?recurse=None", "/app?recurse=yes", "?recurse", "//app?recurse", "/app//db/host" } do
      assert.equal("app/db/host", c:ask("GET /v1/kv" .. target).json[1].Key)
    end
    assert.equal('200 ["app/db/"]', c:said "GET /v1/kv//app/?keys&seperator=/")
    assert.equal(400, c:ask("DELETE /v1/kv/app?recurse=no").status)
    assert.same({ "200 true", "404 " }, { c:said "DELETE /v1/kv/app?recurse=None", c:said "GET /v1/kv?recurse" })
  end)

  it("reads a key that begins with a slash if it exists, and the key without the slash otherwise", function()
    local c <close> = consul.cluster { options = { tokens = true } }
    local app <const> = { token = c:ask("POST /tokens", '{"id":"app","grants":{"a":"r"}}').json.secret }
    local slash <const> = { token = c:ask("POST /tokens", '{"id":"slash","grants":{"/":"r"}}').json.secret }
    c:ask("PUT /v1/kv/a", "plain")
    assert.same({ "200 plain", "404 ", "404 " },
      { c:said "GET /v1/kv//a?raw", c:said "GET /v1/kv/%2Fa?raw", c:said("GET /v1/kv//a?raw", nil, slash) })
    c:ask("PUT /v1/kv//a", "slash")
    assert.same({ "200 slash", "200 plain" }, { c:said "GET /v1/kv//a?raw", c:said("GET /v1/kv//a?raw", nil, app) })
  end)

  it("reads base64 as Go does", function()
    local c <close> = consul.cluster()
    local function set(text)
      local body <const> = ('[{"KV":{"Verb":"set","Key":"a","Value":"%s"}}]'):format(text)
      local status <const> = c:ask("PUT /v1/txn", body).status
      return status == 200 and c:ask("GET /v1/kv/a?raw").body or status
    end
    for text, expected in pairs {
      ["YWJj\\r\\nZA==\\n"] = "abcd", ["YR=\\n="] = "a", ["YWJ="] = "ab", ["\\n"] = "", ["YQ"] = 400, ["YW Jj"] = 400,
      ["YQ==YQ=="] = 400, ["===="] = 400,
    } do
      assert.equal(expected, set(text))
    end
  end)

  it("names its datacenter, its leader and its peers without a token", function()
    local c <close> = consul.cluster { options = { tokens = true, datacenter = "east" } }
    local nobody <const> = { token = false }
    assert.equal('200 ["east"]', c:said("GET /v1/catalog/datacenters", nil, nobody))
    assert.same({ c:ask("GET /v1/status/leader", nil, nobody).json }, c:ask("GET /v1/status/peers", nil, nobody).json)
    assert.equal(403, c:ask("GET /v1/agent/self", nil, nobody).status)
    assert.equal("east", c:ask("GET /v1/agent/self").json.Config.Datacenter)
    assert.equal("200 true", c:said "PUT /v1/kv/a?dc=east")
    assert.matches("^500 No path to datacenter", c:said "GET /v1/kv/a?dc=dc1")
  end)
end)
