-- Tests kvctl txn.
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"

local function txn(endpoints, text, ...)
  return kvctl.run({ endpoints = endpoints, stdin = text }, "txn", "-", ...)
end

local function value_of(node, key)
  return json.decode(node:ask("GET /kv/" .. key).body).value
end

describe("kvctl txn", function()
  it("exits with 1 if a condition is false, also with else", function()
    local node <close> = http.node { write_mode = "async" }
    local create <const> = '{"if":[{"key":"a","exists":false}],"then":[{"put":"a","value_base64":"/w=="}]%s}'
    local first <const> = txn(node:url(), create:format "")
    assert.same({ 0, '{"succeeded":true,"index":3,"results":[{"modified":3}]}\n', "" },
      { first.code, first.stdout, first.stderr })
    local second <const> = txn(node:url(), create:format "")
    assert.same({ 1, false, 'kvctl: txn: the condition {"exists":false,"key":"a"} is false\n' },
      { second.code, json.decode(second.stdout).succeeded, second.stderr })
    local third <const> = txn(node:url(), create:format ',"else":[{"get":"a"},{"get":"b"}]')
    assert.same({ 1, { { value_base64 = "/w==", modified = 3 }, { value = json.null, modified = 0 } } },
      { third.code, json.decode(third.stdout).results })
  end)

  it("sends all digits of a number, and prints a row per operation", function()
    local node <close> = http.node()
    assert.equal("op,key,value,modified,deleted\nadd,n,9007199254740993,3,\n",
      txn(node:url(), '{"then":[{"add":"n","by":9007199254740993}]}', "-o", "csv").stdout)
  end)

  it("applies a transaction once although its response is lost", function()
    local node <close> = http.node()
    local proxy <close> = kvctl.proxy(node.server:port(), '"succeeded"')
    local result <const> = txn(proxy.address, '{"if":[{"key":"n","exists":false}],"then":[{"add":"n"}],'
      .. '"else":[{"add":"n"}]}')
    assert.same({ true, 0, "1" }, { proxy.has_lost, result.code, value_of(node, "n") })
    assert.equal("", result.stderr)
    assert.matches('"value": ?"1"', result.stdout)
  end)

  it("fails if another transaction has used its seq", function()
    local node <close> = http.node()
    txn(node:url(), '{"client_id":"c","seq":2,"then":[{"add":"n"}]}')
    for seq = 1, 2 do
      local result <const> = txn(node:url(), ('{"client_id":"c","seq":%d,"then":[{"add":"m"}]}'):format(seq))
      assert.equal(1, result.code)
      assert.matches("seq_used", result.stderr)
    end
  end)

  it("exits with 3 if a replayed response lacks the values that the transaction has read", function()
    local node <close> = http.node { watch_history_bytes = 4096 }
    txn(node:url(), '{"client_id":"c","seq":1,"then":[{"add":"n"}]}')
    for _ = 1, 9 do node:put("n", ("1"):rep(2000)) end -- the history drops the transaction
    local result <const> = txn(node:url(), '{"client_id":"c","seq":1,"then":[{"add":"n"}]}')
    assert.same({ 3, true }, { result.code, json.decode(result.stdout).succeeded })
    assert.matches("results are not available; do not repeat it", result.stderr, 1, true)
  end)

  it("reads again if the response to a transaction without writes is lost", function()
    local node <close> = http.node()
    node:put("a", "1")
    local proxy <close> = kvctl.proxy(node.server:port(), '"succeeded"')
    local result <const> = txn(proxy.address, '{"then":[{"get":"a"}]}')
    assert.same({ true, 0, "1" }, { proxy.has_lost, result.code, json.decode(result.stdout).results[1].value })
  end)

  it("uses the client_id and the seq of the file", function()
    local node <close> = http.node()
    local codes <const> = {}
    for i, seq in ipairs { 2, 2, 1 } do
      codes[i] = txn(node:url(), ('{"client_id":"c","seq":%d,"then":[{"add":"n"}]}'):format(seq)).code
    end
    assert.same({ { 0, 0, 1 }, "1" }, { codes, value_of(node, "n") })
  end)

  it("skips a byte order mark and fields that are null, as POST /txn does", function()
    local node <close> = http.node()
    local proxy <close> = kvctl.proxy(node.server:port(), '"succeeded"')
    local result <const> = txn(proxy.address,
      '\u{feff}{"if":null,"then":[{"get":null,"add":"n"}],"else":null,"client_id":null,"seq":null}\r\n')
    assert.same({ true, 0, "1" }, { proxy.has_lost, result.code, value_of(node, "n") }, result.stderr)
  end)

  it("refuses a file of which a part would be lost", function()
    local node <close> = http.node()
    local put <const> = '"then":[{"put":"a","value":"1"}]'
    for text, message in pairs {
      [""] = "stdin: expected a JSON object", ["[]"] = "expected a JSON object",
      ["{" .. put] = "expected a JSON object", ["\255\254{\0}\0"] = "stdin: not UTF-8 text",
      ['{"otherwise":[],' .. put .. "}"] = "otherwise: unknown",
      ['{"if":[],"if":[],' .. put .. "}"] = "duplicate field",
      ['{"then":[{"put":"a","value":"1","colour":"red"}]}'] = "colour: unknown",
      ['{"then":[{"put":"a","value":1}]}'] = "bad_request", ['{"client_id":"c",' .. put .. "}"] = "needs both",
    } do
      local result <const> = txn(node:url(), text)
      assert.same({ 1, "" }, { result.code, result.stdout })
      assert.matches(message, result.stderr, 1, true)
    end
    assert.is_nil(value_of(node, "a"))
  end)
end)
