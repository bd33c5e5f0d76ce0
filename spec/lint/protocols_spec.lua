-- Tests the lint that keeps the names of protocols out of the shared code of the HTTP API.

local lint = require "spec.support.lint"

describe("the lint of protocols", function()
  local function run(files) return { lint.run("spec/lint/protocols.lua", files) } end

  it("lets a protocol's folder and the list of dialects name the protocol", function()
    assert.same({ "", 0 }, run {
      ["httpapi/consul/a.c"] = "consul_turn(api);\n", ["httpapi/native/a.c"] = "native_of(api);\n",
      ["httpapi/dialects.c"] = "&native_dialect, &consul_dialect\n",
    })
  end)

  it("reports a name in shared code, or in the folder of another protocol", function()
    local why <const> = " may name this protocol; use struct dialect\n"
    local expected <const> = "httpapi/access/a.c:2: only httpapi/consul/" .. why
      .. "httpapi/consul/a.c:1: only httpapi/native/" .. why .. "server/forwarder.c:1: only httpapi/consul/" .. why
    assert.same({ expected, 1 }, run {
      ["httpapi/access/a.c"] = "\ncase OP_CONSUL_TXN:\n", ["httpapi/consul/a.c"] = "native_of(api);\n",
      ["server/forwarder.c"] = '"X-Consul-Token"\n',
    })
  end)
end)
