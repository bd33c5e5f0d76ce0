-- Tests the HTTP API with sequences of requests: replays, order on a connection, large bodies and large responses.
-- requests_spec.lua has tables of single requests and their responses.
local http = require "spec.support.http"
local types = require "kvserver.types"

describe("the HTTP API", function()
  it("answers /healthz [TestHTTPAPI_Healthz]", function()
    local node <close> = http.node { id = "n7" }
    local response = node:ask("GET /healthz")
    assert.equal(200, response.status)
    assert.equal("application/json", response.headers["content-type"])
    assert.equal('{"ok":true,"id":"n7","role":"leader","term":1,"leader_id":"n7"}', response.body)
  end)

  it("puts, gets and deletes a key [TestHTTPAPI_PutGetDelete]", function()
    local node <close> = http.node()
    assert.equal(404, node:ask("GET /kv/a").status)
    assert.equal('{"ok":true}', node:ask("PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}').body)
    assert.equal(http.value_body("1", 3), node:ask("GET /kv/a").body)
    assert.equal('{"ok":true}', node:ask("PUT /kv/a", '{"client_id":"c","seq":2,"value":""}').body)
    assert.equal(http.value_body("", 3, 4), node:ask("GET /kv/a").body)
    assert.equal('{"ok":true,"deleted":1}', node:ask("DELETE /kv/a", '{"client_id":"c","seq":3}').body)
    assert.equal('{"ok":true,"deleted":0}', node:ask("DELETE /kv/a").body)
    assert.equal(404, node:ask("GET /kv/a").status)
  end)

  it("puts, gets and deletes in batches [TestHTTPAPI_BatchEndpoints]", function()
    local node <close> = http.node()
    local entries = '{"client_id":"c","seq":1,"entries":[{"key":"a","value":"1"},{"key":"b","value":"2"}]}'
    assert.equal('{"ok":true}', node:ask("POST /kv/mput", entries).body)
    assert.equal('{"ok":true,"values":{"a":"1","b":"2"}}', node:ask("POST /kv/mget", '{"keys":["b","no","a"]}').body)
    assert.equal('{"ok":true,"deleted":1}',
      node:ask("POST /kv/mdelete", '{"client_id":"c","seq":2,"keys":["a","no"]}').body)
    assert.equal('{"ok":true,"values":{"b":"2"}}', node:ask("POST /kv/mget", '{"keys":["a","b"]}').body)
  end)

  it("sends X-Raft-Index with the responses to reads and writes, but not with status 400", function()
    local node <close> = http.node()
    assert.equal("2", node:ask("GET /kv/a").headers["x-raft-index"]) -- the log has a configuration and a no-op
    assert.equal("3", node:ask("PUT /kv/a", '{"value":"1"}').headers["x-raft-index"])
    assert.equal("4", node:ask("POST /kv/cas", '{"key":"a","expected":"x","value":"y"}').headers["x-raft-index"])
    assert.equal("4", node:ask("GET /kv/a").headers["x-raft-index"])
    assert.equal("4", node:ask("GET /kv/none").headers["x-raft-index"])
    assert.equal("4", node:ask("GET /kv").headers["x-raft-index"])
    assert.equal("4", node:ask("POST /kv/mget", '{"keys":["a"]}').headers["x-raft-index"])
    assert.is_nil(node:ask("PUT /kv/a", '{}').headers["x-raft-index"])
  end)

  it("answers a retry with the stored response, and another write with a used seq with an error", function()
    local node <close> = http.node()
    local failed = '{"client_id":"c","seq":%d,"key":"a","expected":"x","value":"y"}'
    local first = node:ask("POST /kv/cas", failed:format(2))
    assert.equal(409, first.status)
    assert.is_nil(first.headers["x-replay"])
    local same = node:ask("POST /kv/cas", failed:format(2))
    assert.equal(409, same.status)
    assert.equal(first.body, same.body)
    assert.equal("same", same.headers["x-replay"])
    local older = node:ask("DELETE /kv/a", '{"client_id":"c","seq":1}')
    assert.equal(409, older.status)
    assert.equal("older", older.headers["x-replay"])
    assert.matches('"err_code":"seq_used"', older.body)
    assert.equal(404, node:ask("GET /kv/a").status)
    local holds = '{"client_id":"c","seq":3,"key":"a","expected":"","value":"y"}'
    assert.equal(200, node:ask("POST /kv/cas", holds).status)
  end)

  it("accepts exactly one of several concurrent writes with the same If-Match", function()
    local node <close> = http.node()
    local etag = node:ask("PUT /kv/n", '{"value":"0"}').headers.etag
    for round = 1, 10 do
      local connections, written = {}, 0
      for i = 1, 8 do
        connections[i] = node:connect()
        connections[i]:send(http.request("PUT /kv/n", ('{"value":"%d"}'):format(round), { "If-Match: " .. etag }))
      end
      for _, connection in ipairs(connections) do
        local response = connection:receive()
        connection:__close()
        if response.status == 200 then written, etag = written + 1, response.headers.etag end
      end
      assert.equal(1, written)
      assert.equal(etag, node:ask("GET /kv/n").headers.etag)
    end
  end)

  it("accepts a seq again if the earlier requests with this seq were invalid", function()
    local node <close> = http.node()
    assert.equal(400, node:ask("PUT /kv/a", '{"client_id":"c","seq":1}').status)
    assert.equal(400, node:ask("POST /kv/mput", '{"client_id":"c","seq":1,"entries":[]}').status)
    local response = node:ask("PUT /kv/a", '{"client_id":"c","seq":1,"value":"v"}')
    assert.equal(200, response.status)
    assert.is_nil(response.headers["x-replay"])
  end)

  it("accepts a seq up to 2^63-1 without loss of precision", function()
    local node <close> = http.node()
    local put = '{"client_id":"c","seq":%s,"value":"v"}'
    assert.is_nil(node:ask("PUT /kv/a", put:format("9223372036854775806")).headers["x-replay"])
    assert.is_nil(node:ask("PUT /kv/a", put:format("9223372036854775807")).headers["x-replay"])
    assert.equal("same", node:ask("PUT /kv/a", put:format("9223372036854775807")).headers["x-replay"])
    assert.equal("older", node:ask("PUT /kv/a", put:format("9223372036854775806")).headers["x-replay"])
  end)

  it("does not deduplicate writes without a client_id or with seq 0", function()
    local node <close> = http.node()
    for _, client in ipairs { '"seq":1', '"client_id":"","seq":1', '"client_id":"c","seq":0', '"client_id":"c"' } do
      for _, value in ipairs { "1", "2" } do
        assert.is_nil(node:ask("PUT /kv/a", ('{%s,"value":"%s"}'):format(client, value)).headers["x-replay"])
        assert.matches(('{"ok":true,"value":"%s",'):format(value), node:ask("GET /kv/a").body, 1, true)
      end
    end
    assert.equal(0, node.server:stats().clients)
  end)

  it("stores and returns values unencoded with ?raw, even if they have a TTL", function()
    local node <close> = http.node()
    local response <const> = node:ask("PUT /kv/a?raw&ttl=30s", '{"value":"\255"}')
    assert.matches('"lease":%d+,"expires_in_ms":30000', response.body)
    assert.equal('{"value":"\255"}', node:ask("GET /kv/a?raw").body)
    assert.matches('^{"ok":true,"lease":%d+', node:ask("PUT /kv/a?ttl=2m", '{"value":"1"}').body)
    assert.same({ 400, 400, 400 }, {
      node:ask("PUT /kv/a?ttl=10", '{"value":"1"}').status, node:ask("PUT /kv/a?ttl=10ms", '{"value":"1"}').status,
      node:ask("PUT /kv/a?ttl=10s", '{"value":"1","ttl_ms":1000}').status,
    })
    assert.equal(404, node:ask("GET /kv/none?raw").status)
  end)

  it("applies requests with the same Idempotency-Key only once", function()
    local node <close> = http.node()
    local function put(value, ...) return node:ask("PUT /kv/a?raw", value, { "Idempotency-Key: x", ... }) end
    assert.same({ 200, 200 }, { put("1").status, put("1").status })
    assert.equal("same", put("1").headers["x-replay"])
    assert.equal("1", node:ask("GET /kv/a?raw").body)
    assert.equal(400, put("4", "X-Seq: 7").status)
  end)

  it("uses X-Client-Id and X-Seq to deduplicate a raw PUT, and a DELETE that has no body", function()
    local node <close> = http.node()
    local function headers(seq, more) return { "X-Client-Id: c", "x-seq: " .. seq, more } end
    local raw = "content-type: Application/Octet-Stream; charset=x"
    assert.equal(200, node:ask("PUT /kv/a", "1", headers(1, raw)).status)
    assert.equal("same", node:ask("PUT /kv/a", "2", headers(1, raw)).headers["x-replay"])
    assert.equal(http.value_body("1", 3), node:ask("GET /kv/a").body)
    assert.is_nil(node:ask("DELETE /kv/a", nil, headers(2)).headers["x-replay"])
    assert.equal("same", node:ask("DELETE /kv/a", nil, headers(2)).headers["x-replay"])
  end)

  it("stores binary values that are sent raw or as base64 in JSON", function()
    local node <close> = http.node()
    local bytes = {}
    for byte = 0, 255 do bytes[#bytes + 1] = string.char(byte) end
    local value = table.concat(bytes)
    assert.equal(200, node:ask("PUT /kv/bin", value, { "Content-Type: application/octet-stream" }).status)
    local response = node:ask("GET /kv/bin", nil, { "Accept: text/html, application/octet-stream;q=0.5" })
    assert.equal("application/octet-stream", response.headers["content-type"])
    assert.equal(value, response.body)
    local text = node:ask("GET /kv/bin").body
    local base64 = text:match('^{"ok":true,"value_base64":"([A-Za-z0-9+/=]+)","created":3,"modified":3}$')
    assert.equal(200, node:ask("PUT /kv/copy", ('{"value_base64":"%s"}'):format(base64)).status)
    assert.equal(value, node:ask("GET /kv/copy", nil, { "Accept: application/octet-stream" }).body)
    assert.equal(200, node:ask("POST /kv/cas",
      ('{"key":"bin","expected_base64":"%s","value":"text"}'):format(base64)).status)
  end)

  it("uses values_base64 to return values that are not UTF-8", function()
    local node <close> = http.node()
    node:ask("POST /kv/mput", '{"entries":[{"key":"b","value_base64":"/w=="},{"key":"a","value":"t"}]}')
    assert.equal('{"ok":true,"values":{"a":"t"},"values_base64":{"b":"/w=="}}',
      node:ask("POST /kv/mget", '{"keys":["b","a","b"]}').body)
    assert.equal('{"ok":true,"values":{},"values_base64":{"b":"/w=="}}', node:ask("POST /kv/mget",
      '{"keys":["b"]}').body)
    assert.equal('{"ok":true,"entries":[{"key":"a","value":"t","created":3,"modified":3},' ..
      '{"key":"b","value_base64":"/w==","created":3,"modified":3}],"next":""}', node:ask("GET /kv").body)
  end)

  it("lists more keys per response with keys_only=true", function()
    local node <close> = http.node()
    for i = 1, 6 do node:put("k" .. i, ("v"):rep(1048576)) end
    assert.matches('"next":"k3"}$', node:ask("GET /kv").body)
    assert.matches('"key":"k6","created":8,"modified":8}%],"next":""}$', node:ask("GET /kv?keys_only=true").body)
  end)

  it("answers an mget whose values are 40 MiB in total #long", function()
    local node <close> = http.node()
    local keys, values = {}, {}
    for i = 1, 40 do
      local value = string.char(96 + i % 26):rep(1048576)
      keys[i], values[i] = ('"k%02d"'):format(i), ('"k%02d":"%s"'):format(i, value)
      node:put(("k%02d"):format(i), value)
    end
    local response = node:ask("POST /kv/mget", ('{"keys":[%s]}'):format(table.concat(keys, ",")))
    assert.is_true(response.body == ('{"ok":true,"values":{%s}}'):format(table.concat(values, ",")))
  end)

  it("accepts at most 100000 entries in a batch", function()
    local node <close> = http.node()
    local function keys(count) return '{"keys":["a"' .. (',"a"'):rep(count - 1) .. "]}" end
    local function puts(count)
      return '{"entries":[{"key":"a","value":""}' .. (',{"key":"a","value":""}'):rep(count - 1) .. "]}"
    end
    assert.equal(200, node:ask("POST /kv/mput", puts(100000)).status)
    assert.equal('{"ok":true,"values":{"a":""}}', node:ask("POST /kv/mget", keys(100000)).body)
    assert.equal('{"ok":true,"deleted":1}', node:ask("POST /kv/mdelete", keys(100000)).body)
    local rows = { { "mput", puts, "entries" }, { "mget", keys, "keys" }, { "mdelete", keys, "keys" } }
    for _, row in ipairs(rows) do
      local response = node:ask("POST /kv/" .. row[1], row[2](100001))
      assert.equal(400, response.status)
      assert.equal(http.error_body("bad_request", row[3] .. "[100000]: expected at most 100000 items per request"),
        response.body)
    end
  end)

  it("limits the size of a listing, and returns in `next` the key after which the client can continue", function()
    local node <close> = http.node()
    for i = 1, 6 do node:put("k" .. i, ("v"):rep(1000000)) end
    local seen, after, responses = {}, "", 0
    repeat
      local body = node:ask("GET /kv?after=" .. after).body
      for key in body:gmatch('{"key":"(k%d)"') do seen[#seen + 1] = key end
      after, responses = body:match('"next":"([^"]*)"}$'), responses + 1
    until after == ""
    assert.same({ "k1", "k2", "k3", "k4", "k5", "k6" }, seen)
    assert.equal(2, responses)
  end)

  it("reports the state of the node in /status", function()
    local node <close> = http.node { id = "n1", read_policy = "stale" }
    node:ask("PUT /kv/a", '{"client_id":"c","seq":1,"value":"1"}')
    local body = node:ask("GET /status").body
    local stats = node.server:stats()
    local port = node.server:port()
    local version = require "kvserver.version"
    local keys_digest = require("native.types").hash_hex("a" .. ("<I8I8"):pack(3, 3) .. "1", 1 << 32 | 1)
    local expected = '{"id":"n1","role":"leader","term":1,"voted_for":"n1",' ..
      '"leader_hint":{"leader_id":"n1","leader_addr":"127.0.0.1:' .. port .. '"},"commit_index":3,"first_index":1,' ..
      '"last_index":3,"last_term":1,"snapshot_index":0,"snapshot_term":0,"last_applied":3,"state_digest":"' ..
      stats.digest .. '","keys_digest":"' .. keys_digest .. '","digest_version":2,"keys":1,"clients":1,' ..
      '"store_used_ratio":0.000,"store_limited_by":"memory",' ..
      '"leases":0,"leases_late_ms":0,"watchers":0,"watch_events":0,"watch_first_index":1,"peers":{},' ..
      '"sync_p99_ms":0,"read_policy":"stale","uptime_ms":0,"version":"' .. version .. '","command_level":10}'
    assert.equal(expected, (body:gsub('"uptime_ms":%d+', '"uptime_ms":0')))
  end)

  it("returns the same status for a transaction, regardless of the order of its operations", function()
    local node <close> = http.node()
    local function try(operations, rest, status)
      if #rest == 0 then
        local body <const> = ('{"then":[%s]}'):format(table.concat(operations, ","))
        assert.equal(status, node:ask("POST /txn", body).status, body)
      end
      for at = 1, #rest do
        local others <const> = table.move(rest, 1, #rest, 1, {})
        local with <const> = table.move(operations, 1, #operations, 1, {})
        with[#with + 1] = table.remove(others, at)
        try(with, others, status)
      end
    end
    local get <const>, delete <const>, other <const> = '{"get":"a"}', '{"delete":"a"}', '{"put":"b","value":""}'
    try({}, { get, delete, other, '{"put":"a","value":""}' }, 400)
    try({}, { get, delete, other, get }, 200)
  end)

  it("executes the requests of one connection in order", function()
    local node <close> = http.node()
    local connection <close> = node:connect()
    local requests, expected = {}, {}
    for i = 1, 40 do
      requests[#requests + 1] = http.request("PUT /kv/a", ('{"value":"%d"}'):format(i))
      requests[#requests + 1] = http.request("GET /kv/a")
      requests[#requests + 1] = http.request("GET /kv/a?read=stale")
      requests[#requests + 1] = http.request("POST /kv/mget", '{"keys":["a"]}')
      local value = http.value_body(i, 3, i + 2)
      expected[#expected + 1] = '{"ok":true}'
      expected[#expected + 1] = value
      expected[#expected + 1] = value
      expected[#expected + 1] = ('{"ok":true,"values":{"a":"%d"}}'):format(i)
    end
    connection:send(table.concat(requests))
    for i, body in ipairs(expected) do
      local response = connection:receive()
      assert.equal(body, response.body, "response " .. i)
    end
  end)

  it("answers pipelined GET requests with complete values, each at least as new as the previous one", function()
    local node <close> = http.node()
    local reader <close> = node:connect()
    local old, new = ("o"):rep(1048576), ("n"):rep(1048576)
    node:put("a", old)
    reader:send(http.request("GET /kv/a", nil, { "Accept: application/octet-stream" }):rep(63) ..
      http.request("DELETE /kv/a") .. http.request("GET /kv/a"))
    local seen = old
    for i = 1, 63 do
      local response = reader:receive()
      if response.body == new then seen = new end
      assert.is_true(response.body == seen, "response " .. i)
      assert.equal("1048576", response.headers["content-length"])
      if i == 1 then node:put("a", new) end
    end
    assert.equal('{"ok":true,"deleted":1}', reader:receive().body)
    assert.equal(404, reader:receive().status)
  end)

  it("discards large responses when the client disconnects or the node stops", function()
    local node <close> = http.node()
    node:put("a", ("v"):rep(1048576))
    for _ = 1, 2 do
      local reader <close> = node:connect()
      reader:send(http.request("GET /kv/a"):rep(64))
      assert.equal(200, reader:receive().status)
    end
    assert.equal(200, node:ask("GET /healthz").status)
    local reader <close> = node:connect()
    reader:send(http.request("GET /kv/a"):rep(64))
    assert.equal(200, reader:receive().status)
    assert.is_true(node.server:stop(10))
  end)

  it("accepts many pipelined writes on one connection", function()
    local node <close> = http.node()
    local connection <close> = node:connect()
    local requests = {}
    for i = 1, 500 do requests[i] = http.request("PUT /kv/k" .. i, '{"value":"v"}') end
    connection:send(table.concat(requests))
    for i = 1, 500 do
      assert.equal(tostring(i + 2), connection:receive().headers["x-raft-index"])
    end
  end)

  it("lets a read wait until a write on another connection reaches min_index", function()
    local node <close> = http.node()
    local waiting <close> = node:connect()
    waiting:start(http.request("GET /kv/a?min_index=4"))
    local stale <close> = node:connect()
    stale:start(http.request("GET /kv/a?read=stale&min_index=4"))
    node:ask("PUT /kv/a", '{"value":"1"}')
    node:ask("PUT /kv/a", '{"value":"2"}')
    assert.equal(http.value_body("2", 3, 4), waiting:receive().body)
    assert.equal(http.value_body("2", 3, 4), stale:receive().body)
  end)

  it("answers 504 if min_index is not reached in time", function()
    local node <close> = http.node { request_timeout_ms = 30 }
    for _, policy in ipairs { "stale", "readindex" } do
      local response = node:ask("GET /kv/a?min_index=9&read=" .. policy)
      assert.equal(504, response.status)
      assert.equal(http.error_body("timeout", "this node did not reach min_index in time; nothing was done, try again"),
        response.body)
    end
  end)

  it("still works after clients disconnected while they waited for min_index", function()
    local node <close> = http.node()
    for _ = 1, 20 do
      local connection <close> = node:connect()
      connection:start(http.request("GET /kv/a?min_index=3"))
    end
    assert.equal(200, node:ask("PUT /kv/a", '{"value":"1"}').status)
    assert.equal(200, node:ask("GET /kv/a?min_index=3").status)
  end)
end)

describe("a large body", function()
  local STEP_BYTES <const> = 65536

  -- Returns a JSON object that begins with `start` and continues with an ignored field of many tokens. Parsing it takes
  -- about `steps` steps.
  local function tokens(steps, start)
    return ('{%s,"%s":[%s[]]}'):format(start, start:find "keys" and "mode" or "read",
      ("[],"):rep(steps * STEP_BYTES // 3))
  end

  it("is parsed in steps, and other connections are answered in between", function()
    local node <close> = http.node()
    local large <close> = node:connect()
    local other <close> = node:connect()
    local function ask_other()
      other:send(http.request "GET /healthz")
      assert.equal(200, other:receive().status)
    end
    for line, expected in pairs {
      ["POST /kv/mget"] = '{"ok":true,"values":{}}', ["PUT /kv/b"] = '{"ok":true}',
    } do
      local request = http.request(line, tokens(80, line:find "mget" and '"keys":["a"]' or '"value":"1"'))
      large:send(request:sub(1, -2))
      for _ = 1, 100 do ask_other() end -- gives the node time to receive all bytes
      large:send(request:sub(-1))
      for _ = 1, 5 do ask_other() end
      assert.same({ "", "timeout" }, { large:rest(1) })
      assert.equal(expected, large:receive().body)
    end
  end)

  it("is parsed like a small body", function()
    local node <close> = http.node()
    local value = ([[\u00e9\n"x]]):gsub('"', [[\"]]):rep(40000)
    assert.equal('{"ok":true}', node:ask("PUT /kv/a", ('{"value":"%s"}'):format(value)).body)
    assert.equal(('é\n"x'):rep(40000), node:ask("GET /kv/a", nil, { "Accept: application/octet-stream" }).body)
    local entries = {}
    for i = 1, 5000 do entries[i] = ('{"key":"k%04d","value":"%s"}'):format(i, ("v"):rep(i % 50)) end
    local list = table.concat(entries, ",")
    assert.equal('{"ok":true}', node:ask("POST /kv/mput", ('{"entries":[%s]}'):format(list)).body)
    assert.equal(('{"ok":true,"entries":[%s],"next":""}'):format(list),
      (node:ask("GET /kv?prefix=k&limit=10000").body:gsub(',"created":4,"modified":4', "")))
    assert.equal(http.error_body("bad_request", "entries[5000]: expected an object, got a number"),
      node:ask("POST /kv/mput", ('{"entries":[%s,7]}'):format(list)).body)
    assert.equal(node:ask("PUT /kv/a", '{"seq":1}').body, node:ask("PUT /kv/a", tokens(2, '"seq":1')).body)
  end)

  it("leaves the node healthy if the client disconnects before the response", function()
    local node <close> = http.node()
    for _ = 1, 3 do
      local gone <close> = node:connect()
      gone:send(http.request("PUT /kv/a", tokens(20, '"value":"1"')))
    end
    assert.equal(200, node:ask("GET /healthz").status)
  end)
end)

describe("a large response", function()
  local COUNT <const> = 30

  -- Writes the keys k01 to k30 with 100 kB each; every second value is not UTF-8. Returns the expected response to
  -- mget, the expected response to a listing, and the body of an mget request for all keys.
  local function fill(node, letter)
    local text, binary, entries, keys = {}, {}, {}, {}
    for i = 1, COUNT do
      local key = ("k%02d"):format(i)
      local value = letter:rep(99999) .. (i % 2 == 0 and letter or "\xff")
      local encoded = ('"%s"'):format(i % 2 == 0 and value or types.base64_encode(value))
      local list = i % 2 == 0 and text or binary
      list[#list + 1] = ('"%s":%s'):format(key, encoded)
      keys[COUNT + 1 - i] = ('"%s"'):format(key)
      local index = node:put(key, value)
      entries[i] = ('{"key":"%s","value%s":%s,"created":%s,"modified":%s}'):format(key, i % 2 == 0 and "" or "_base64",
        encoded, index, index)
    end
    return ('{"ok":true,"values":{%s},"values_base64":{%s}}'):format(table.concat(text, ","),
        table.concat(binary, ",")),
      ('{"ok":true,"entries":[%s],"next":""}'):format(table.concat(entries, ",")),
      ('{"keys":[%s]}'):format(table.concat(keys, ","))
  end

  it("shows the state at a single point in time, even if keys are written while the client receives it", function()
    local node <close> = http.node()
    local values, entries, keys = fill(node, "a")
    local index = node:ask("GET /kv/none").headers["x-raft-index"]
    local readers = {}
    local rows = { { http.request("POST /kv/mget", keys), values }, { http.request "GET /kv?limit=1000", entries } }
    for i, row in ipairs(rows) do
      readers[i] = node:connect()
      readers[i]:start(row[1])
    end
    fill(node, "b")
    node:ask("POST /kv/mdelete", keys)
    assert.equal('{"ok":true,"entries":[],"next":""}', node:ask("GET /kv").body)
    for i, row in ipairs(rows) do
      local response = readers[i]:receive()
      readers[i]:__close()
      assert.is_true(response.body == row[2])
      assert.same({ "chunked", index }, { response.headers["transfer-encoding"], response.headers["x-raft-index"] })
    end
  end)

  it("keeps at most 64 MiB of overwritten values; above that, a listing ends early and an mget is aborted #long",
  function()
    local node <close> = http.node { max_value_bytes = 16777215, max_body_bytes = 16777215 }
    local _, entries, keys = fill(node, "a")
    local value <const> = ("v"):rep(1000000)
    local index <const> = node:put("one", value)
    local last_index
    for i = 1, 5 do last_index = node:put("x" .. i, ("x"):rep(16000000)) end
    local listing <close> = node:connect()
    local mget <close> = node:connect()
    local one <close> = node:connect()
    listing:start(http.request "GET /kv?prefix=k&limit=1000")
    mget:start(http.request("POST /kv/mget", keys))
    one:start(http.request "GET /kv/one")
    local past <close> = node:connect() -- the second read loses its view before it has begun
    past:start(http.request("GET /kv?prefix=k&limit=1000&at=" .. last_index):rep(2))
    node:ask("POST /kv/mdelete", '{"keys":["one","x1","x2","x3","x4","x5"]}')
    local body = listing:receive().body
    local last = body:match '"next":"(k%d%d)"}$'
    assert.equal(body:gsub('%],"next".*', ""), entries:sub(1, #body:gsub('%],"next".*', "")))
    assert.equal(last, body:match '.*"key":"(k%d%d)"')
    assert.equal("closed", select(2, mget:rest()))
    assert.equal(http.value_body(value, index), one:receive().body)
    assert.matches('"next":"k%d%d"}$', past:receive().body)
    assert.equal(503, past:receive().status)
  end)
end)
