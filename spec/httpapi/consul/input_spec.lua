-- Tests that Consul's routes lose no input without a word, and read bodies as people save them.
local consul = require "spec.support.consul"

describe("Consul's API", function()
  it("refuses a header that changes the meaning of the body", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/a", "0123456789")
    for name, case in pairs {
      ["Content-Range"] = { "bytes 6-9/10", 400 }, ["Content-Encoding"] = { "gzip", 415 },
      ["Content-Type"] = { "multipart/form-data; boundary=x", 415 }, ["Content-Transfer-Encoding"] = { "base64", 415 },
    } do
      local response <const> = c:ask("PUT /v1/kv/a", "6789", { headers = { [name] = case[1] } })
      assert.equal(case[2], response.status)
      assert.matches(name .. ": ", response.body, 1, true)
    end
    assert.equal("200 0123456789", c:said "GET /v1/kv/a?raw")
  end)

  it("skips a byte order mark before JSON, but not before a value, and refuses UTF-16", function()
    local c <close> = consul.cluster()
    local mark <const> = "\xEF\xBB\xBF"
    c:ask("PUT /v1/kv/a", mark)
    assert.equal("200 " .. mark, c:said "GET /v1/kv/a?raw")
    for path, body in pairs { ["session/create"] = '{"TTL":"10s"}', txn = '[{"KV":{"Verb":"get","Key":"a"}}]' } do
      assert.matches("^200 ", c:said("PUT /v1/" .. path, mark .. body .. "\r\n"))
      for _, wide in ipairs { "\xFF\xFE" .. body:gsub(".", "%0\0"), (body:gsub(".", "%0\0")) } do
        assert.matches("^400 .*not UTF%-8 text", c:said("PUT /v1/" .. path, wide))
      end
    end
  end)

  it("refuses another namespace or partition in a header, as it does in the query", function()
    local c <close> = consul.cluster()
    for _, name in ipairs { "X-Consul-Namespace", "X-Consul-Partition" } do
      assert.matches("^400 .*no namespaces", c:said("PUT /v1/kv/a", "1", { headers = { [name] = "team" } }))
      assert.equal("404 ", c:said("GET /v1/kv/a", nil, { headers = { [name] = "default" } }))
    end
  end)

  it("lists an unused body, and a condition that the verb of an operation does not check, as ignored", function()
    local c <close> = consul.cluster()
    local function ignored(line, body) return c:ask(line, body).headers["x-ignored"] end
    assert.equal("body", ignored("DELETE /v1/kv/a", '{"cas":1}'))
    assert.equal("body", ignored("PUT /v1/session/renew/" .. c:session(), '{"TTL":"2h"}'))
    assert.equal("Index, Session", ignored("PUT /v1/txn", '[{"KV":{"Verb":"set","Key":"a","Index":1,"Session":"s"}}]'))
    assert.is_nil(ignored("PUT /v1/txn", '[{"KV":{"Verb":"set","Key":"a","Index":0,"Session":""}},'
      .. '{"KV":{"Verb":"cas","Key":"a","Index":1}},{"KV":{"Verb":"lock","Key":"a","Session":"s"}}]'))
  end)

  it("ignores a harmless name of the native API in any spelling, as etcd's API does", function()
    local c <close> = consul.cluster()
    for _, name in ipairs { "clientId", "client-id", "idempotency_key", "remaining" } do
      for _, line in ipairs { "PUT /v1/kv/a", "GET /v1/kv/a" } do
        assert.equal(name, c:ask(("%s?%s=1"):format(line, name)).headers["x-ignored"], line)
      end
      assert.equal(name, c:ask("POST /v3/kv/put", ('{"key":"Yg==","%s":"1"}'):format(name)).headers["x-ignored"])
      assert.matches("^400 ", c:said(("GET /kv/a?%s=1"):format(name)))
    end
  end)
end)
