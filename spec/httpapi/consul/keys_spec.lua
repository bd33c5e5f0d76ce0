-- Tests /v1/kv, /v1/txn and the small routes of Consul's API at one node.
local consul = require "spec.support.consul"
local http = require "spec.support.http"
local json = require "cjson"

local function txn(...)
  local items <const> = {}
  for i, fields in ipairs { ... } do items[i] = '{"KV":{' .. fields .. "}}" end
  return "[" .. table.concat(items, ",") .. "]"
end

describe("/v1/kv", function()
  it("shares keys, bytes and versions with the native API", function()
    local c <close> = consul.cluster()
    local written <const> = c:ask("PUT /kv/a%20b?raw", "\0\255").headers["x-raft-index"]
    local read <const> = c:ask "GET /v1/kv/a%20b"
    assert.equal(('[{"LockIndex":0,"Key":"a b","Flags":0,"Value":"AP8=","CreateIndex":%s,"ModifyIndex":%s}]')
      :format(written, written), read.body)
    assert.equal("200 \0\255", c:said "GET /v1/kv/a%20b?raw")
    local watch <const> = c:send "GET /watch?key=a%20b"
    c:run(10)
    assert.equal("200 true", c:said("PUT /v1/kv/a%20b", "new"))
    assert.equal("new", c:await(watch).json.events[1].changes[1].value)
    assert.equal(c:entry("a%20b").ModifyIndex, c:ask("GET /kv/a%20b").json.modified)
  end)

  it("has the ModifyIndex of a key as its index, and an earlier index for a key that has never existed", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/a", "1")
    c:ask("PUT /v1/kv/ab", "1")
    local found <const>, missing <const> = c:ask "GET /v1/kv/a", c:ask "GET /v1/kv/aa"
    assert.equal(found.json[1].ModifyIndex, found.index)
    assert.same({ 404, "", true }, { missing.status, missing.body, missing.index < found.index })
    assert.same({ "true", "0" }, { missing.headers["x-consul-knownleader"], missing.headers["x-consul-lastcontact"] })
  end)

  it("keeps all 64 bits of the flags until a plain write, and shows an empty value as null", function()
    local c <close> = consul.cluster()
    c:ask "PUT /v1/kv/a?flags=18446744073709551615"
    assert.matches('"Flags":18446744073709551615,"Value":null,', c:ask("GET /v1/kv/a").body)
    c:ask "PUT /v1/kv/a"
    assert.equal(0, c:entry("a").Flags)
  end)

  it("does not change the version for identical content", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/a?flags=1", "1")
    local before <const> = c:entry "a"
    assert.equal("200 true", c:said("PUT /v1/kv/a?flags=1", "1"))
    assert.same(before, c:entry "a")
  end)

  it("responds with false if cas fails", function()
    local c <close> = consul.cluster()
    assert.equal("200 false", c:said("PUT /v1/kv/a?cas=1", "0"))
    assert.equal("200 true", c:said("PUT /v1/kv/a?cas=0", "1"))
    assert.equal("200 false", c:said("PUT /v1/kv/a?cas=0", "2"))
    local index <const> = c:ask("GET /v1/kv/a").index
    assert.equal("200 true", c:said("PUT /v1/kv/a?cas=" .. index, "3"))
    assert.equal("200 false", c:said("DELETE /v1/kv/a?cas=" .. index))
    assert.equal("200 true", c:said("DELETE /v1/kv/a?cas=" .. c:ask("GET /v1/kv/a").index))
    assert.equal("200 true", c:said "DELETE /v1/kv/a?cas=1")
  end)

  it("responds only after the write, even if writes are asynchronous by default", function()
    local c <close> = consul.cluster { options = { write_mode = "async" } }
    assert.equal("200 false", c:said("PUT /v1/kv/a?cas=1", "0"))
  end)

  it("lists names up to a separator", function()
    local c <close> = consul.cluster()
    assert.equal("200 []", c:said "GET /v1/kv/?keys")
    for _, key in ipairs { "a", "a/", "a/b", "a/c/d", "a/c/e", "a/c0", "b--c" } do c:ask("PUT /v1/kv/" .. key) end
    assert.same({ "a/", "a/b", "a/c/", "a/c0" }, c:ask("GET /v1/kv/a/?keys&separator=%2F").json)
    assert.same({ "a", "a/", "b--c" }, c:ask("GET /v1/kv/?keys=True&separator=/").json)
    assert.same({ "b--" }, c:ask("GET /v1/kv/b?keys&separator=--").json)
    assert.equal("404 ", c:said "GET /v1/kv/c?keys")
    assert.equal("404 ", c:said "GET /v1/kv/c?recurse")
  end)

  it("lists and deletes more than 10,000 keys with one request each", function()
    local c <close> = consul.cluster { byte_ns = 1 }
    c:fill("t/", 10500)
    c:ask("PUT /v1/kv/u", ("x"):rep(100000))
    local all <const> = c:ask("GET /v1/kv/?recurse").json
    assert.same({ 10501, "t/010500", 133336 }, { #all, all[10500].Key, #all[10501].Value })
    assert.equal("200 true", c:said "DELETE /v1/kv/t/?recurse")
    assert.same({ "u" }, c:ask("GET /v1/kv/?keys").json)
  end)

  it("sends a long listing from one moment, while its keys are deleted", function()
    local c <close> = consul.cluster { byte_ns = 1 }
    c:fill("t/", 600, ("v"):rep(3000))
    local stream <close> = c.world:connect(1)
    stream:control "pause"
    stream:write "GET /v1/kv/t/?recurse HTTP/1.0\r\nHost: kv\r\n\r\n"
    c:run(100)
    c:ask "DELETE /v1/kv/t/?recurse"
    stream:control "resume"
    local pieces <const> = {}
    assert(c.world:run(20000, function()
      local piece <const>, state <const> = stream:read()
      pieces[#pieces + 1] = piece
      return state ~= "open"
    end))
    assert.equal(600, #json.decode(table.concat(pieces):match "\r\n\r\n(.*)"))
  end)

  it("breaks the connection instead of cutting a listing whose view keeps too much memory #long", function()
    local node <close> = http.node { max_value_bytes = 8 << 20 }
    for i = 1, 9 do node:put("t/" .. i, ("x"):rep(8 << 20)) end
    local connection <close> = node:connect()
    connection:send(http.request "GET /v1/kv/t/?recurse")
    assert.equal(200, connection:receive_head().status)
    assert.equal("true", node:ask("DELETE /v1/kv/t/?recurse").body)
    local rest <const>, ending <const> = connection:rest()
    assert.equal("closed", ending)
    assert.is_nil(rest:find("]", 1, true))
  end)

  it("has the words in its errors that clients look for", function()
    local c <close> = consul.cluster { options = { max_value_bytes = 10, max_body_bytes = 200, max_key_bytes = 4 } }
    local refusal <const> = c:ask("PUT /v1/kv/a", ("x"):rep(11))
    assert.same({ 413, "text/plain; charset=utf-8" }, { refusal.status, refusal.headers["content-type"] })
    assert.matches("^Value exceeds 10 byte limit.*too large", refusal.body)
    assert.matches("^413 Value exceeds", c:said("PUT /v1/txn", txn '"Verb":"set","Key":"a","Value":"eHh4eHh4eHh4eHh4"'))
    assert.matches("^413 .*too large", c:said("PUT /v1/kv/a", ("x"):rep(201)))
    assert.matches("^413 .*%-%-max%-key%-bytes", c:said "PUT /v1/kv/abcde")
    assert.matches("^413 .*%-%-max%-key%-bytes", c:said("PUT /v1/txn", txn '"Verb":"set","Key":"abcde"'))
  end)

  it("refuses input that would change the meaning of a request, and does nothing", function()
    local c <close> = consul.cluster()
    c:ask("PUT /v1/kv/a", "1")
    local before <const> = c:entry "a"
    for line, expected in pairs {
      ["PUT /v1/kv/"] = "400 Missing key name", ["DELETE /v1/kv/"] = "400 Missing key name",
      ["DELETE /v1/kv/?recurse=false"] = "400 Missing key name", ["GET /v1/kv/"] = "400 Missing key name",
      ["PUT /v1/kv/a?cas=x"] = "400 cas: expected an integer", ["PUT /v1/kv/a?flags=-1"] = "400 flags: expected",
      ["PUT /v1/kv/a?cas=1&cas=2"] = "400 cas: expected one value",
      ["PUT /v1/kv/a?cas=1&acquire=x"] = "400 Conflicting flags", ["DELETE /v1/kv/a?cas=1&recurse"] = "400 Conflicting",
      ["PUT /v1/kv/a?CAS=1"] = "400 CAS: unknown parameter (did you mean cas?)",
      ["PUT /v1/kv/a?aquire=x"] = "400 aquire: unknown parameter (did you mean acquire?)",
      ["DELETE /v1/kv/a?acquire=x"] = "400 acquire: not supported here", ["PUT /v1/kv/a?ttl=5s"] = "400 ttl: not supp",
      ["PUT /v1/kv/a?dc=dc2"] = "500 No path to datacenter", ["PUT /v1/kv/a?ns=team"] = "400 ns: expected default",
      ["PUT /v1/kv/a%00"] = "400 key: must not contain NUL", ["GET /v1/kv/%ff?keys"] = "400 key: not valid UTF-8",
      ["PUT /v1/kv/a%"] = "400 path: malformed", ["GET /v1/kv/a?index=x"] = "400 Invalid index",
      ["GET /v1/kv/a?wait=1"] = "400 Invalid wait time", ["GET /v1/kv/a?stale&consistent"] = "400 Cannot specify",
    } do
      assert.equal(expected, c:said(line):sub(1, #expected), line)
    end
    assert.equal(400, c:ask("PUT /v1/kv/a", "2", { headers = { ["If-Match"] = '"1"' } }).status)
    assert.same(before, c:entry "a")
  end)

  it("names the parameters that it ignores", function()
    local c <close> = consul.cluster()
    assert.equal("pretty, cached", c:ask("GET /v1/kv/a?pretty&dc=dc1&cached").headers["x-ignored"])
    assert.equal("wait, colour", c:ask("PUT /v1/kv/a?wait=1s&colour=red").headers["x-ignored"])
    assert.is_nil(c:ask("GET /v1/kv/a?recurse=1&consistent=1&index=&ns=").headers["x-ignored"])
  end)
end)

describe("/v1/txn", function()
  it("runs operations in order, and returns values only for reads", function()
    local c <close> = consul.cluster()
    local results <const> = c:ask("PUT /v1/txn", txn(
      '"Verb":"set","Key":"t/a","Value":"MQ=="', '"verb":"set","KEY":"t/a","value":"Mg==","Flags":5,"Session":null',
      '"Verb":"get","Key":"t/a"', '"Verb":"delete-tree","Key":"t/"', '"Verb":"check-not-exists","Key":"t/a"',
      '"Verb":"cas","Key":"t/b","Value":"Mw==","Index":0', '"Verb":"get-tree","Key":"t/"',
      '"Verb":"get-or-empty","Key":"t/a"')).json.Results
    local seen <const> = {}
    for i, result in ipairs(results) do seen[i] = { result.KV.Key, result.KV.Value, result.KV.Flags } end
    assert.same({ { "t/a", json.null, 0 }, { "t/a", json.null, 5 }, { "t/a", "Mg==", 5 }, { "t/b", json.null, 0 },
      { "t/b", "Mw==", 0 }, { "t/a", json.null, 0 } }, seen)
  end)

  it("rolls back with 409, and names each failed operation", function()
    local c <close> = consul.cluster()
    assert.equal('409 {"Results":null,"Errors":[{"OpIndex":1,"What":"key \\"a\\" exists"},'
      .. '{"OpIndex":3,"What":"failed to set key \\"b\\", index is stale"}]}',
      c:said("PUT /v1/txn", txn('"Verb":"set","Key":"a"', '"Verb":"check-not-exists","Key":"a"',
        '"Verb":"set","Key":"b"', '"Verb":"cas","Key":"b"')))
    assert.equal("200 []", c:said "GET /v1/kv/?keys")
  end)

  it("reads a large body in steps", function()
    local c <close> = consul.cluster { byte_ns = 1 }
    local set <const> = ('"Verb":"set","Key":"a","Value":"%s"'):format(("eHh4"):rep(100000))
    assert.equal(200, c:ask("PUT /v1/txn", txn(set, set)).status)
    assert.equal(("x"):rep(300000), c:ask("GET /v1/kv/a?raw").body)
  end)

  it("refuses a result that is too large as a whole", function()
    local c <close> = consul.cluster { byte_ns = 1 }
    c:ask("PUT /v1/kv/a", ("x"):rep(1 << 20))
    local ops <const> = { '"Verb":"set","Key":"b"' }
    for i = 2, 9 do ops[i] = i % 2 == 0 and '"Verb":"get","Key":"a"' or '"Verb":"get-tree","Key":"a"' end
    assert.matches("^413 The result is too large", c:said("PUT /v1/txn", txn(table.unpack(ops))))
    assert.is_nil(c:entry "b")
  end)

  it("refuses what it does not support or understand", function()
    local c <close> = consul.cluster()
    local set <const> = '{"KV":{"Verb":"set","Key":"a"}}'
    for body, expected in pairs {
      [""] = "^400 Failed to parse body", ["{}"] = "^400 .*expected a list", ["[1]"] = "^400 .*expected an object",
      ["[{}]"] = "^400 .*KV: missing", ['[{"Service":{}}]'] = "^400 .*no service discovery",
      [txn '"Verb":"set","Key":"a","Indx":1'] = '^400 .*unknown field "Indx"',
      [txn '"Verb":"set","Key":"a","key":"b"'] = "^400 .*Key: was sent twice",
      [txn '"Verb":"set","Key":["a"]'] = "^400 .*Key: expected a string",
      [txn '"Verb":"set","Key":"a","Value":"!"'] = "^400 .*expected base64",
      [txn '"Verb":"set","Key":"a","Namespace":"x"'] = "^400 .*no namespaces",
      [txn('"Verb":"set","Key":"a"', '"Verb":"put","Key":"a"')] = '^409 .*"OpIndex":1,"What":"unknown KV verb',
      [txn '"Verb":"set"'] = "^409 .*Must provide key",
      ["[" .. set:rep(129, ",") .. "]"] = "^413 Transaction contains too many operations",
    } do
      assert.matches(expected, c:said("PUT /v1/txn", body))
    end
    assert.is_nil(c:entry "a")
    assert.equal(128, #c:ask("PUT /v1/txn", "[" .. set:rep(128, ",") .. "]").json.Results)
  end)
end)

describe("the rest of Consul's API", function()
  it("names the node, the leader and the voters", function()
    local c <close> = consul.cluster { nodes = 3 }
    local at <const> = { node = c.follower }
    assert.equal("n" .. c.follower, c:ask("GET /v1/agent/self", nil, at).json.Config.NodeName)
    assert.equal(c.world:address(c.follower):match "^(.*):", c:ask("GET /v1/agent/self", nil, at).json.Member.Addr)
    assert.equal(c.world:address(c.leader), c:ask("GET /v1/status/leader", nil, at).json)
    assert.same({ c.world:address(1), c.world:address(2), c.world:address(3) }, c:ask("GET /v1/status/peers").json)
  end)

  it("gets a 404 that says what is supported", function()
    local c <close> = consul.cluster()
    for _, line in ipairs { "GET /v1/catalog/services", "GET /v1/health/service/a", "PUT /v1/agent/check/pass/a" } do
      assert.matches("^404 .*no service discovery", c:said(line))
    end
    assert.equal(405, c:ask("POST /v1/kv/a").status)
  end)
end)
