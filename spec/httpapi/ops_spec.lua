-- Tests asynchronous writes: the immediate response, and the result that GET /ops/ID returns later. A fake_node
-- replaces the Raft node: the spec decides when a write completes, and with which status.
local closed_port = require "spec.support.closed_port"
local http = require "spec.support.http"
local json = require "kvserver.json"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"

local fake_node = require "native.fake_node"
local wait_until = require "spec.support.wait_until"

local PUT <const> = { "PUT /kv/a?mode=async", '{"value":"1"}' }
local DEDUPED <const> = { "PUT /kv/a?mode=async", '{"client_id":"c","seq":1,"value":"1"}' }
local ASYNC_WAIT_MS <const> = 30000
local HINT <const> = ',"leader_hint":{"leader_id":"n2","leader_addr":"127.0.0.1:7002"}'

local function open(config)
  local fake = fake_node.create()
  fake:set_hint("n2", "127.0.0.1:7002")
  return http.node(config, fake), fake
end

-- Sends an asynchronous write, which must be accepted, and returns its id.
local function take(node, request)
  local response = node:ask(table.unpack(request or PUT))
  assert.equal(202, response.status, response.body)
  return assert(json.decode(response.body).op_id)
end

local function finished(id, result)
  return ('{"op_id":"%s","ready":true,"result":%s}'):format(id, result)
end

-- Sends an asynchronous write and completes it with this status and result. Returns the result and the headers in
-- the response to GET /ops/ID.
local function ended(request, status, result)
  local node <close>, fake = open()
  local id = take(node, request)
  fake:complete(1, status, result)
  local response = node:ask("GET /ops/" .. id)
  assert.equal(200, response.status)
  local prefix = finished(id, ""):sub(1, -2)
  assert.equal(prefix, response.body:sub(1, #prefix))
  return response.body:sub(#prefix + 1, -2), response.headers
end

virtual_time.use()

describe("an asynchronous write", function()
  it("is answered with 202, an id and the location of its result as soon as it is accepted", function()
    local node <close>, fake = open { id = "n-1" }
    local response = node:ask(table.unpack(PUT))
    assert.equal(202, response.status)
    local id = assert(response.body:match('^{"ok":true,"op_id":"(n%-1%-%x+%-1)"}$'))
    assert.equal(16, #id:match("%-(%x+)%-1$"))
    assert.equal("/ops/" .. id, response.headers.location)
    assert.is_nil(response.headers["x-raft-index"])
    assert.equal(1, #fake:held())
    assert.equal('{"op_id":"' .. id .. '","ready":false}', node:ask("GET /ops/" .. id).body)
  end)

  it("has a deadline of 30 s if the request timeout is shorter", function()
    local node <close>, fake = open { request_timeout_ms = 100 }
    take(node)
    local left <const> = fake:held()[1].deadline_ms - fake:now_ms()
    assert.is_true(left <= ASYNC_WAIT_MS and left > ASYNC_WAIT_MS - 10000, left)
  end)

  it("never has a shorter deadline than a synchronous write", function()
    local node <close>, fake = open { request_timeout_ms = 100000 }
    take(node)
    assert.is_true(fake:held()[1].deadline_ms - fake:now_ms() > ASYNC_WAIT_MS)
  end)

  it("has the same result as a synchronous write", function()
    local rows <const> = {
      { PUT, { index = 7, ok = true }, '{"ok":true}' },
      { { "DELETE /kv/a?mode=async" }, { index = 7, ok = true, deleted = 1 }, '{"ok":true,"deleted":1}' },
      { { "POST /kv/cas?mode=async", '{"key":"a","expected":"x","value":"y"}' },
        { index = 7, ok = false, err_code = "cas_failed", err_msg = "expected another value" },
        http.error_body("cas_failed", "expected another value") },
      { { "POST /kv/mput?mode=async", '{"entries":[{"key":"a","value":"1"}]}' }, { index = 7, ok = true },
        '{"ok":true}' },
      { { "POST /kv/mdelete?mode=async", '{"keys":["a","b"]}' }, { index = 7, ok = true, deleted = 2 },
        '{"ok":true,"deleted":2}' },
    }
    for _, row in ipairs(rows) do
      local result, headers = ended(row[1], "ok", row[2])
      assert.equal(row[3], result)
      assert.equal("7", headers["x-raft-index"])
      assert.is_nil(headers["x-replay"])
    end
  end)

  it("reports a replay in X-Replay, as a synchronous write does", function()
    for replay, expected in ipairs { { "same" }, { "same", "seq_used" }, { "older", "seq_used" } } do -- enum replay
      local result, headers = ended(DEDUPED, "ok", { index = 9, ok = true, replay = replay })
      assert.same(expected, { headers["x-replay"], result:match '"err_code":"(.-)"' })
    end
  end)

  it("has the error not_leader as its result if the node lost its leadership and the write had no effect", function()
    local result, headers = ended(PUT, "not_leader")
    local expected = http.error_body("not_leader", "this node is not the leader; send the request to the leader", HINT)
    assert.equal(expected, result)
    assert.is_nil(headers["x-raft-index"])
    assert.is_nil(headers.location)
  end)

  it("reports an unknown outcome after a timeout or when the node stops", function()
    for _, status in ipairs { "timeout", "closed" } do
      assert.equal(http.error_body("timeout", "the outcome is unknown; a retry may apply it twice"),
        (ended(PUT, status)))
      assert.equal(http.error_body("timeout",
        "the outcome is unknown; a retry with the same client_id and seq is safe"), (ended(DEDUPED, status)))
    end
  end)

  it("reports an error that occurred after the write was accepted", function()
    assert.equal(http.error_body("disk_full", "the disks are full; nothing was done, reads still work"),
      (ended(PUT, "disk_full")))
  end)

  it("has a result whose Content-Length is the same with HEAD and GET", function()
    local node <close> = open()
    local id = take(node)
    local get, head = node:ask("GET /ops/" .. id), node:ask("HEAD /ops/" .. id)
    assert.equal(200, head.status)
    assert.equal(tostring(#get.body), head.headers["content-length"])
  end)

  it("is refused like a synchronous write; a refused write occupies no slot in the result cache", function()
    local node <close>, fake = open { async_ops_max = 1 }
    local rows <const> = {
      not_leader = { 307, "not_leader" }, no_leader = { 503, "no_leader" }, disk_full = { 507, "disk_full" },
      overloaded = { 503, "overloaded" }, too_large = { 413, "too_large" },
    }
    for status, expected in pairs(rows) do
      fake:refuse(status)
      local response = node:ask(table.unpack(PUT))
      assert.same(expected, { response.status, json.decode(response.body).err_code })
    end
    fake:refuse "not_leader"
    assert.equal("http://127.0.0.1:7002/kv/a?mode=async", node:ask(table.unpack(PUT)).headers.location)
    fake:refuse()
    take(node)
  end)

  it("is refused without effect when the result cache is full", function()
    local node <close>, fake = open { async_ops_max = 2 }
    take(node)
    take(node)
    local response = node:ask(table.unpack(PUT))
    assert.equal(503, response.status)
    assert.equal("1", response.headers["retry-after"])
    assert.equal(http.error_body("overloaded",
      "the limit for pending and finished asynchronous writes is reached; nothing was done, try again later"),
      response.body)
    assert.equal(2, #fake:held())
  end)

  it("is redirected by a node that is no longer the leader, even if the result cache is full", function()
    local node <close>, fake = open { async_ops_max = 1 }
    take(node)
    fake:set_role "follower"
    fake:refuse "not_leader"
    local response = node:ask(table.unpack(PUT))
    assert.same({ 307, "http://127.0.0.1:7002/kv/a?mode=async" }, { response.status, response.headers.location })
    fake:set_hint()
    fake:refuse "no_leader"
    assert.equal("no_leader", json.decode(node:ask(table.unpack(PUT)).body).err_code)
  end)

  it("occupies its slot in the result cache until its result has expired", function()
    local node <close>, fake = open { async_ops_max = 1, async_result_ttl = 1 }
    local id = take(node)
    fake:complete(1, "ok", { index = 7, ok = true })
    task.sleep(999)
    assert.equal(200, node:ask("GET /ops/" .. id).status)
    assert.equal(503, node:ask(table.unpack(PUT)).status)
    task.sleep(1)
    assert.equal(202, node:ask(table.unpack(PUT)).status)
    local response = node:ask("GET /ops/" .. id)
    assert.equal(404, response.status)
    assert.equal(http.error_body("not_found",
      "op_id: the result has expired (--async-result-ttl); the outcome is unknown"), response.body)
  end)

  it("is refused immediately when it is invalid", function()
    local node <close>, fake = open()
    assert.equal(400, node:ask("PUT /kv/%00?mode=async", '{"value":"1"}').status)
    assert.equal(400, node:ask("PUT /kv/a?mode=async", "{}").status)
    assert.equal(0, #fake:held())
    assert.matches("%-1$", take(node)) -- the refused writes did not use up an id
  end)

  it("is the default if write_mode is async; ?mode=sync overrides it", function()
    local node <close>, fake = open { write_mode = "async" }
    take(node, { "PUT /kv/a", '{"value":"1"}' })
    local connection <close> = node:connect()
    connection:send(http.request("PUT /kv/a?mode=sync", '{"value":"2"}'))
    wait_until(function() return #fake:held() == 2 end)
    fake:complete(2, "ok", { index = 8, ok = true })
    assert.equal(200, connection:receive().status)
  end)

  it("is proposed in the order of the writes on its connection", function()
    local node <close>, fake = open()
    local connection <close> = node:connect()
    local lines <const> = { "PUT /kv/a?mode=async", "PUT /kv/b", "PUT /kv/c?mode=async" }
    for i, line in ipairs(lines) do lines[i] = http.request(line, '{"value":"1"}') end
    connection:send(table.concat(lines))
    wait_until(function() return #fake:held() == 3 end)
    local keys = {}
    for i, held in ipairs(fake:held()) do keys[i] = held.key end
    assert.same({ "a", "b", "c" }, keys)
    assert.equal(202, connection:receive().status)
    fake:complete(2, "ok", { index = 8, ok = true })
    assert.same({ 200, 202 }, { connection:receive().status, connection:receive().status })
  end)

  it("completes even if its client has disconnected", function()
    local node <close>, fake = open()
    local id
    do
      local connection <close> = node:connect()
      connection:send(http.request(table.unpack(PUT)))
      id = json.decode(connection:receive().body).op_id
    end
    fake:complete(1, "ok", { index = 7, ok = true })
    assert.equal(finished(id, '{"ok":true}'), node:ask("GET /ops/" .. id).body)
  end)

  it("is cancelled when the node stops", function()
    local node, fake = open()
    take(node)
    take(node)
    node.server:close()
    assert.same({ 2, 0 }, { fake:cancelled(), #fake:held() })
  end)
end)

describe("a request for the result of an asynchronous write", function()
  local IPV6 <const> = "[::ffff:127.0.0.1]:" .. closed_port.PORT
  local PEERS <const> = { n1 = "127.0.0.1:7001", n2 = closed_port.ADDRESS, ["n-3"] = IPV6 }
  local START <const> = "0123456789abcdef"

  local function member()
    local fake = fake_node.create()
    return http.node({ peers = PEERS }, fake), fake
  end

  it("is redirected once to the member that accepted the write", function()
    local node <close> = member()
    for id, address in pairs { n2 = closed_port.ADDRESS, ["n-3"] = IPV6 } do
      local op = ("%s-%s-%d"):format(id, START, 12)
      local response = node:ask("GET /ops/" .. op)
      assert.equal(307, response.status)
      assert.equal(http.error_body("not_owner",
        "op_id: another node accepted this write; ask that node (see Location)"), response.body)
      assert.equal(("http://%s/ops/%s?redirected=1"):format(address, op), response.headers.location)
    end
    local response = node:ask("GET /ops/n2-" .. START .. "-12?redirected=1")
    assert.equal(404, response.status)
    assert.is_nil(response.headers.location)
    assert.equal(http.error_body("not_found",
      "op_id: another node accepted this write, but that node's address leads here; check --peers"), response.body)
  end)

  it("is never redirected if this node accepted the write", function()
    local node <close> = member()
    local id = take(node)
    assert.equal(200, node:ask("GET /ops/" .. id .. "?redirected=1").status)
    assert.equal(404, node:ask("GET /ops/n1-" .. START .. "-1?redirected=1").status)
  end)

  it("gets a specific error message if the id was never assigned", function()
    local node <close> = open()
    local id = take(node)
    local response = node:ask("GET /ops/" .. id:gsub("%d+$", "2"))
    assert.equal(404, response.status)
    assert.equal(http.error_body("not_found", "op_id: no asynchronous write has this id"), response.body)
  end)

  it("does not find a write from before a restart of the node, even with the same seed", function()
    local ids = {}
    for i = 1, 2 do
      local node <close> = open { seed = 1 }
      ids[i] = take(node)
    end
    assert.not_equal(ids[1], ids[2])
    local node <close> = open { seed = 1 }
    assert.equal(404, node:ask("GET /ops/" .. ids[1]).status)
  end)
end)
