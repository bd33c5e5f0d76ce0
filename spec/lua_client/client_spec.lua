local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local fake_server = require "spec.io.fake_server"
local server = require "kvserver.server"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local NOT_UTF8 <const> = "\0\255\254bytes"

local function start()
  return assert(server.start { listen = "127.0.0.1:0" })
end

local function connect(node, options)
  return client.connect("http://127.0.0.1:" .. node:port(), options)
end

local function reply(status, headers, body)
  return ("HTTP/1.1 %s\r\n%sContent-Length: %d\r\n\r\n%s"):format(status, headers, #body, body)
end

describe("the Lua client", function()
  virtual_time.use()

  it("sets, reads and deletes a key", function()
    local node <close> = start()
    local c <close> = connect(node)
    assert.same({ ok = true, status = 200, index = 3, modified = 3 }, c:put("k", "v"))
    assert.same({ ok = true, status = 200, index = 3, value = "v", created = 3, modified = 3 }, c:get("k"))
    assert.equal(1, c:delete("k").deleted)
    assert.equal(0, c:delete("k").deleted)
    local gone = c:get("k")
    assert.same({ false, 404, "not_found" }, { gone.ok, gone.status, gone.err_code })
  end)

  it("accepts any value, and keys with special characters", function()
    local node <close> = start()
    local c <close> = connect(node)
    for _, key in ipairs { "a/b", "a b?c=d&e#f", "%41", "ключ", "+", ".", "..", "a//b/" } do
      for _, value in ipairs { "", "text \"quoted\"\n", "ü", NOT_UTF8 } do
        assert.is_true(c:put(key, value).ok)
        assert.equal(value, c:get(key).value)
        assert.is_true(c:cas(key, value, NOT_UTF8 .. value).ok)
        assert.equal(NOT_UTF8 .. value, c:get(key).value)
      end
    end
  end)

  it("takes `ttl` in a transaction and in mput, as in put", function()
    local node <close> = start()
    local c <close> = connect(node)
    local hold <const> = { put = "then", value = "1", ttl = "5m" }
    assert.is_true(c:txn({ ["then"] = { hold, { add = "add", ttl = "5m" } } }).ok)
    assert.is_true(c:txn({
      ["if"] = { { key = "then", exists = false } }, ["else"] = { { put = "else", value = "1", ttl = "5m" } },
    }).ok)
    assert.is_true(c:mput({ { key = "mput", value = "1", ttl = "5m" } }).ok)
    for _, key in ipairs { "then", "add", "else", "mput" } do assert.equal(300000, c:lease(c:get(key).lease).ttl_ms) end
    assert.same({ put = "then", value = "1", ttl = "5m" }, hold)
    hold.ttl_ms = 1000
    assert.error_matches(function() c:txn { ["then"] = { hold } } end, "only one of them")
  end)

  it("sends asynchronous writes, and gets their results later", function()
    local node <close> = start()
    local c <close> = connect(node, { client_id = "me" })
    local taken = c:cas("k", "x", "v", { mode = "async" })
    assert.same({ true, 202 }, { taken.ok, taken.status })
    local finished = wait_until(function()
      local operation = c:operation(taken.op_id)
      return operation.ready and operation
    end)
    assert.same({ 200, false, "cas_failed" }, { finished.status, finished.result.ok, finished.result.err_code })
    assert.equal(3, finished.index)
    assert.equal("not_found", c:operation((taken.op_id:gsub("%d$", "9"))).err_code)
    assert.equal("not_found", c:operation("a b").err_code)
  end)

  it("sets a key only if it has the expected value", function()
    local node <close> = start()
    local c <close> = connect(node)
    assert.is_true(c:cas("k", "", "1").ok)
    local failed = c:cas("k", "2", "3")
    assert.same({ false, 409, "cas_failed" }, { failed.ok, failed.status, failed.err_code })
    assert.equal("1", c:get("k").value)
  end)

  it("raises an error for a deletion of the empty prefix without `all`", function()
    local c <close> = client.connect(require("spec.support.closed_port").ADDRESS)
    assert.error_matches(function() c:delete_prefix "" end, "add all = true")
    assert.error_matches(function() c:delete_prefix("", { all = false }) end, "add all = true")
  end)

  it("deletes keys by their prefix", function()
    local node <close> = start()
    local c <close> = connect(node)
    c:mput { ["a/1"] = "1", ["a/2"] = "2", b = "3" }
    assert.equal(1, c:delete_prefix("a/", { limit = 1 }).deleted)
    assert.is_true(c:delete_prefix("", { limit = 1, all = true }).more)
    local last <const> = c:delete_prefix("", { all = true })
    assert.same({ 1, false }, { last.deleted, last.more })
  end)

  it("writes keys that expire, and renews and releases leases", function()
    local node <close> = start()
    local c <close> = connect(node, { client_id = "me" })
    local short <const> = c:put("short", "v", { ttl_ms = 500 })
    assert.same({ true, 500 }, { short.ok, short.expires_in_ms })
    local lease <const> = c:grant_lease(60000).lease
    assert.equal(lease, c:put("a", "1", { lease = lease }).lease)
    assert.is_true(c:mput({ { key = "b", value = "2", lease = lease }, { key = "c", value = "3" } }).ok)
    assert.equal(lease, c:get("b").lease)
    assert.same({ 60000, { "a", "b" } }, { c:lease(lease).ttl_ms, c:lease(lease).keys })
    local first <const> = c:lease(lease, { limit = 1 })
    assert.same({ 2, { "a" }, "a" }, { first.keys_count, first.keys, first.next })
    local rest <const> = c:lease(lease, { after = first.next })
    assert.same({ 2, { "b" }, "" }, { rest.keys_count, rest.keys, rest.next })
    assert.is_true(task.wait_until(function() return c:get("short").err_code == "not_found" end, 10000))
    assert.equal("lease_not_found", c:renew_lease(short.lease).err_code)
    assert.same({ lease, 60000 }, { c:renew_lease(lease).lease, c:renew_lease(lease).ttl_ms })
    assert.equal(2, c:release_lease(lease).deleted)
    assert.same({ "not_found", "3" }, { c:get("a").err_code, c:get("c").value })
    assert.equal("lease_not_found", c:lease(lease).err_code)
  end)

  it("sends conditions", function()
    local node <close> = start()
    local c <close> = connect(node)
    local first <const> = c:put("k", "1", { if_none_match = "*" })
    local second <const> = c:put("k", "2", { if_match = first.modified })
    assert.same({ 3, 4 }, { first.modified, second.modified })
    local failed <const> = c:put("k", "3", { if_match = first.modified })
    assert.same({ false, 412, "condition_failed", 4 }, { failed.ok, failed.status, failed.err_code, failed.modified })
    assert.same({ ok = true, status = 304, index = 5, modified = 4 }, c:get("k", { if_none_match = 4 }))
    assert.equal("2", c:get("k", { if_none_match = 3 }).value)
    assert.equal(412, c:delete("k", { if_match = 3, headers = { ["X-Seq"] = "0" } }).status)
    assert.equal(1, c:delete("k", { if_match = "*" }).deleted)
    local taken <const> = c:delete("k", { if_match = "*", mode = "async" })
    local finished <const> = wait_until(function()
      local operation <const> = c:operation(taken.op_id)
      return operation.ready and operation
    end)
    assert.same({ "condition_failed", 0 }, { finished.result.err_code, finished.result.modified })
  end)

  it("reads, writes and deletes several keys with one request", function()
    local node <close> = start()
    local c <close> = connect(node)
    assert.is_true(c:mput({ { key = "b", value = "2" }, { key = "a", value = NOT_UTF8 } }).ok)
    assert.is_true(c:mput({ c = "3", d = NOT_UTF8 }).ok)
    assert.same({ a = NOT_UTF8, b = "2", c = "3" }, c:mget({ "a", "b", "c", "none" }).values)
    assert.same({}, c:mget({ "none" }).values)
    assert.equal(2, c:mdelete({ "a", "c", "none" }).deleted)
    assert.same({ b = "2", d = NOT_UTF8 }, c:mget({ "a", "b", "c", "d" }).values)
  end)

  it("changes several keys in a transaction, if its conditions are true", function()
    local node <close> = start()
    local c <close> = connect(node)
    local version <const> = c:put("a", NOT_UTF8).modified
    local move <const> = {
      ["if"] = { { key = "a", modified = version }, { key = "b", exists = false } },
      ["then"] = { { put = "b", value = NOT_UTF8 }, { get = "a" }, { delete = "a" }, { get = "a" } },
    }
    local moved <const> = c:txn(move)
    assert.same({ true, true, version + 1 }, { moved.ok, moved.succeeded, moved.index })
    assert.same({
      { modified = version + 1 }, { value = NOT_UTF8, modified = version }, { deleted = 1 }, { modified = 0 },
    }, moved.results)
    assert.equal(NOT_UTF8, c:get("b").value)
    local failed <const> = c:txn(move)
    assert.same({ 409, "condition_failed", 0, 0 },
      { failed.status, failed.err_code, failed.condition, failed.modified })
    move["else"] = {}
    assert.same({ false, {} }, { c:txn(move).succeeded, c:txn(move).results })
    local options <const> = { client_id = "other", seq = 1 }
    assert.same({ { deleted = 1 } }, c:txn({ ["then"] = { { delete = "b" } } }, options).results)
    local again <const> = c:txn({ ["then"] = { { delete = "b" } } }, options)
    assert.same({ true, "same" }, { again.succeeded, again.replay })
    assert.same({ { deleted = 1 } }, again.results)
    assert.is_nil(c:txn({ ["then"] = { { get = "b" } } }, options).results)
  end)

  it("scans keys in byte order, page by page", function()
    local node <close> = start()
    local c <close> = connect(node)
    for i = 1, 25 do c:put(("p/%02d &"):format(i), tostring(i)) end
    c:put("other", "x")
    c:put("p/bytes", NOT_UTF8)
    local keys, after, pages = {}, nil, 0
    repeat
      local page = c:scan { prefix = "p/", after = after, limit = 10 }
      for _, entry in ipairs(page.entries) do keys[#keys + 1] = entry.key end
      after, pages = page.next, pages + 1
    until after == ""
    assert.equal(26, #keys)
    assert.same({ "p/01 &", "p/25 &", "p/bytes" }, { keys[1], keys[25], keys[26] })
    assert.is_true(pages >= 3)
    assert.equal(NOT_UTF8, c:scan({ prefix = "p/b" }).entries[1].value)
  end)

  it("numbers its writes with seq if it has a client_id, so that a retried write is applied only once", function()
    local node <close> = start()
    local c <close> = connect(node, { client_id = "c1" })
    c:put("k", "1")
    c:delete("none")
    assert.is_true(c:cas("k", "1", "2").ok)
    assert.equal(3, c.seq)
    local again = c:cas("k", "1", "2", { seq = c.seq })
    assert.same({ true, "same" }, { again.ok, again.replay })
    assert.equal("older", c:put("k", "3", { seq = 1 }).replay)
    assert.equal("2", c:get("k").value)
    assert.equal(1, c:status().clients)
  end)

  it("sends client_id and seq only if the client or the write has a client_id", function()
    local node <close> = start()
    local c <close> = connect(node)
    c:put("k", "1")
    assert.equal(0, c:status().clients)
    assert.is_true(c:put("k", "2", { client_id = "other", seq = 9 }).ok)
    assert.equal(1, c:status().clients)
  end)

  it("gets the status and the health of the node", function()
    local node <close> = start()
    local c <close> = connect(node)
    assert.same({ true, "leader", 200 }, { c:healthz().ok, c:healthz().role, c:healthz().status })
    assert.is_true(c:readyz().ok)
    assert.equal("leader", c:status().role)
  end)

  it("sends the options of a read to the node", function()
    local node <close> = start()
    local c <close> = connect(node)
    c:put("k", "v")
    assert.equal("v", c:get("k", { read = "stale", min_index = 2 }).value)
    assert.equal(400, c:get("k", { read = "nonsense" }).status)
    assert.equal(400, c:scan({ limit = 0 }).status)
  end)

  it("watches keys while other tasks use the same client", function()
    local node <close> = start()
    local c <close> = connect(node)
    local watchers <const> = {}
    for i = 1, 3 do watchers[i] = task.spawn(function() return c:changes { key = "k" .. i, after = 2 } end) end
    task.sleep(1)
    for i = 3, 1, -1 do
      c:put("k" .. i, NOT_UTF8)
      local news <const> = watchers[i]:join()
      assert.same({ 6 - i, NOT_UTF8 }, { news.index, news.events[1].changes[1].value })
    end
    assert.same({}, c:changes({ prefix = "", wait_ms = 10 }).events)
    assert.equal(5, c:changes({ prefix = "", wait_ms = 0 }).index)
    assert.equal("compacted", c:changes({ key = "a", after = 9 }).err_code)
  end)

  it("can be used by several tasks at once", function()
    local node <close> = start()
    local c <close> = connect(node)
    local tasks = {}
    for i = 1, 40 do
      tasks[i] = task.spawn(function()
        c:put("k" .. i, tostring(i))
        return c:get("k" .. i).value
      end)
    end
    for i = 1, 40 do assert.equal(tostring(i), tasks[i]:join()) end
  end)

  it("follows a redirect with the same method, body and query", function()
    local node <close> = start()
    local fake <close> = fake_server.start(function(connection, input)
      local target = input:match("^%u+ (%S+)")
      connection:write(reply("307 Temporary Redirect",
        ("Location: http://127.0.0.1:%d%s\r\n"):format(node:port(), target), '{"ok":false}'))
    end)
    local c <close> = client.connect({ port = fake.port })
    assert.is_true(c:put("a/b", NOT_UTF8).ok)
    assert.equal(NOT_UTF8, c:get("a/b", { read = "stale" }).value)
    local seen = c:http("PUT", "/kv/x", { body = "{}", follow = false })
    assert.equal(307, seen.status)
  end)

  it("returns a redirect as the response if the client has the option follow = false", function()
    local fake <close> = fake_server.start(function(connection)
      connection:write(reply("307 Temporary Redirect", "Location: http://" .. closed_port.ADDRESS .. "/elsewhere\r\n",
        '{"ok":false,"err_code":"not_leader","leader_hint":{"leader_id":"n2","leader_addr":"n2:1"}}'))
    end)
    local c <close> = client.connect({ port = fake.port }, { follow = false })
    local response <const> = c:put("k", "v")
    assert.same({ 307, "not_leader", "n2" }, { response.status, response.err_code, response.leader_hint.leader_id })
  end)

  it("returns an error for a loop of redirects and for a redirect to an invalid URL", function()
    local target
    local circle <close> = fake_server.start(function(connection)
      connection:write(reply("307 Temporary Redirect", "Location: " .. target .. "\r\n", ""))
    end)
    target = ("http://127.0.0.1:%d/kv/k"):format(circle.port)
    local c <close> = client.connect({ port = circle.port })
    local result, kind, text = c:put("k", "v")
    assert.same({ nil, "bad_response", "expected at most 5 redirects" }, { result, kind, text })
    target = "mailto:nobody"
    result, kind, text = c:put("k", "v")
    assert.same({ nil, "bad_response", "expected a redirect to a node, got mailto:nobody" }, { result, kind, text })
  end)

  it("distinguishes an unknown outcome from a request that was not sent", function()
    local silent <close> = fake_server.start(function() end)
    local c <close> = client.connect({ port = silent.port }, { timeout_ms = 30 })
    local result, kind = c:put("k", "v")
    assert.same({ nil, "timeout" }, { result, kind })
    local rude <close> = fake_server.start(function(connection) connection:close() end)
    local d <close> = client.connect({ port = rude.port })
    result, kind = d:put("k", "v")
    assert.same({ nil, "closed" }, { result, kind })
    local e <close> = client.connect(closed_port.ADDRESS)
    result, kind = e:put("k", "v")
    assert.same({ nil, "connect" }, { result, kind })
  end)

  it("retries a request at the next node if the first attempt had no effect, or if a retry is safe", function()
    local node <close> = start()
    local silent <close> = fake_server.start(function() end)
    local function connect_both(port, options)
      options.timeout_ms, options.retry_ms = 50, 5000
      return client.connect(("127.0.0.1:%d,127.0.0.1:%d"):format(port, node:port()), options)
    end
    local plain <close> = connect_both(closed_port.PORT, {})
    assert.same({ true, 1 }, { plain:put("a", "1").ok, plain.retries })
    local unsafe <close> = connect_both(silent.port, {})
    assert.equal("timeout", (select(2, unsafe:put("b", "1"))))
    local reader <close> = connect_both(silent.port, {})
    assert.same({ "not_found", 1 }, { reader:get("b").err_code, reader.retries })
    local safe <close> = connect_both(silent.port, { client_id = "me" })
    assert.same({ true, 1, 1 }, { safe:put("b", "1").ok, safe.retries, safe.seq })
  end)

  it("reports an unknown outcome of a write, even if the later attempts had no effect", function()
    for _, refusal in ipairs { "no_leader", "too_many_requests" } do
      local attempts = 0
      local fake <close> = fake_server.start(function(connection)
        attempts = attempts + 1
        if attempts == 1 then return connection:close() end
        connection:write(reply("503 Service Unavailable", "", ('{"ok":false,"err_code":"%s"}'):format(refusal)))
      end)
      local c <close> = client.connect({ port = fake.port }, { client_id = true, retry_ms = 200 })
      local result <const>, kind = c:put("k", "v")
      assert.same({ nil, "closed" }, { result, kind })
      assert.is_true(attempts > 1)
    end
  end)

  it("returns an error for a write that is not applied because an earlier client had the same id", function()
    local node <close> = start()
    local function put(client_id, value)
      local c <close> = client.connect({ port = node:port() }, { client_id = client_id })
      return c:put("k", value)
    end
    assert.is_true(put("same", "1").ok)
    local result <const>, kind, text = put("same", "2")
    assert.same({ nil, "seq_used" }, { result, kind })
    assert.matches("give each client a new id", text, 1, true)
    assert.is_true(put(true, "3").ok and put(true, "4").ok)
  end)

  it("acquires a lock at the third node if two nodes hang", function()
    local node <close> = start()
    local silent <close> = fake_server.start(function() end)
    local c <close> = client.connect(("127.0.0.1:%d,"):rep(3):format(silent.port, silent.port, node:port()),
      { timeout_ms = 300 })
    local lock <close> = assert(c:lock "l")
    assert.is_true(lock:is_held())
  end)

  it("doubles the timeout after each attempt that times out, up to timeout_ms_max", function()
    local c <close> = client.connect(closed_port.ADDRESS, { client_id = true, retry_ms = math.huge })
    local timeouts <const> = {}
    function c.http(_, _, _, options)
      timeouts[#timeouts + 1] = options.timeout_ms
      if #timeouts < 5 then return nil, #timeouts == 1 and "connect" or "timeout" end
      return { status = 200, headers = {}, body = '{"ok":true}' }
    end
    assert.is_true(c:put("k", "v", { timeout_ms = 1000, timeout_ms_max = 3000 }).ok)
    assert.same({ 1000, 1000, 2000, 3000, 3000 }, timeouts)
  end)

  it("returns an error for a response that is not JSON", function()
    local fake <close> = fake_server.start(function(connection) connection:write(reply("200 OK", "", "<html>")) end)
    local c <close> = client.connect({ port = fake.port })
    local result, kind = c:get("k")
    assert.same({ nil, "bad_response" }, { result, kind })
  end)

  it("connects again when it is used after close", function()
    local node <close> = start()
    local c = connect(node)
    assert.is_true(c:put("k", "v").ok)
    c:close()
    assert.equal("v", c:get("k").value)
    c:close()
  end)
end)

-- The virtual time does not wait for the lookup of a name.
describe("the Lua client, in real time,", function()
  it("accepts HOST:PORT, URLs and IPv6 addresses, and raises an error for other targets", function()
    local node <close> = start()
    for _, target in ipairs { "127.0.0.1:%d", "http://127.0.0.1:%d", "http://127.0.0.1:%d/", "localhost:%d" } do
      local c <close> = client.connect(target:format(node:port()))
      assert.is_true(c:healthz().ok)
    end
    local six = client.connect("http://[::1]:7000")
    assert.same({ "::1", 7000 }, { six.host, six.port })
    for _, target in ipairs { "", "nowhere", "http://a:1/kv", "ftp://a:1", "a:1,b", {} } do
      assert.error_matches(function() client.connect(target) end, "expected http://HOST:PORT")
    end
    assert.error_matches(function() client.connect "https://a:1" end, "expected the option `ca` with https://")
  end)
end)
