-- Tests kvserver.keys, which gives a script the commands of the console. spec/scenario/keys_spec.lua compares their
-- results.
local client = require "kvserver.client"
local http = require "spec.support.http"
local keys = require "kvserver.keys"

describe("kvserver.keys", function()
  it("raises a failure with the position of the call", function()
    local node <close> = http.node { tokens = true }
    local anonymous <close> = client.connect(node:url(), { timeout_ms = 60000 })
    local kv <const> = keys.of(anonymous)
    local _, why <const> = pcall(function() kv.get "a" end)
    assert.matches("keys_module_spec.lua:%d+: kv.get: unauthorized", why)
    assert.error_matches(function() kv.put("a", "1") end, "kv.put: unauthorized")
    assert.error_matches(function() kv.scan "a" end, "kv.scan: unauthorized")
  end)

  it("passes on the error of the user's function as it is", function()
    local node <close> = http.node()
    local own <close> = client.connect(node:url(), { timeout_ms = 60000 })
    local kv <const> = keys.of(own)
    kv.put("a", "1")
    local function fail() error("mine", 0) end
    assert.same({ false, "mine" }, { pcall(kv.scan, { each = fail }) })
    assert.same({ false, "mine" }, { pcall(kv.update, "a", fail) })
  end)

  it("refuses anything but a client", function()
    assert.error_matches(function() keys.of "127.0.0.1:7000" end, "expected the result of client.connect, got a string")
    assert.error_matches(function() keys.of() end, "got a nil value")
  end)
end)
