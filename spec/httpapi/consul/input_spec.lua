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
end)
