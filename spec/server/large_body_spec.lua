-- Tests bodies that alone exceed --connections-bytes.
local http = require "spec.support.http"
local json = require "kvserver.json"
local process = require "kvserver.process"

local MIB <const> = 1 << 20
local VALUE <const> = ("dnZ2"):rep(MIB // 3) -- in Base64
local PUT <const> = ('{"key":"YQ==","prev_kv":true,"value":"%s"}'):format(VALUE)

describe("a body that is larger than the memory for all connections", function()
  for _, option in ipairs { "--http1.1", "--http2-prior-knowledge", "-HTransfer-Encoding:chunked" } do
    it("leaves memory for its large response, with curl " .. option, function()
      local node <close> = http.node { connections_bytes = MIB }
      node:put("a", ("vvv"):rep(MIB // 3))
      local done <const> = process.run {
        args = { "curl", "-sSf", option, "--data-binary", "@-", node:url "/v3/kv/put" }, stdin = PUT,
        timeout_ms = 60000,
      }
      assert.equal(0, done.code, done.stderr)
      assert.is_true(json.decode(done.stdout).prev_kv.value == VALUE)
    end)
  end
end)
