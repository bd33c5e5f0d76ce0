-- Tests the HTTP responses to errors of the Raft node. A fake_node replaces the Raft node: the spec decides when the
-- fake node completes or refuses a request, and with which status.
local http = require "spec.support.http"

local fake_node = require "native.fake_node"
local wait_until = require "spec.support.wait_until"

local DEDUPED <const> = '{"client_id":"c","seq":1,"value":"1"}'
local PLAIN <const> = '{"value":"1"}'
local NO_HINT <const> = ',"leader_hint":{"leader_id":"","leader_addr":""}'
local HINT <const> = ',"leader_hint":{"leader_id":"n2","leader_addr":"127.0.0.1:7002"}'
local NOT_LEADER <const> = http.error_body("not_leader", "this node is not the leader; send the request to the leader",
  HINT)
local NO_LEADER <const> = http.error_body("no_leader", "no leader is known; nothing was done, try again", NO_HINT)

local WRITES <const> = {
  { "PUT /kv/a", DEDUPED }, { "DELETE /kv/a" },
  { "POST /kv/cas", '{"key":"a","expected":"","value":"1"}' },
  { "POST /kv/mput", '{"entries":[{"key":"a","value":"1"}]}' },
  { "POST /kv/mdelete", '{"keys":["a"]}' },
}
local READS <const> = {
  { "GET /kv/a" }, { "GET /kv/a?read=stale" }, { "HEAD /kv/a" }, { "GET /kv" }, { "POST /kv/mget", '{"keys":["a"]}' },
}

local function until_held(fake, count)
  wait_until(function() return #fake:held() == count end)
end

local function until_reads_held(fake, count)
  wait_until(function() return #fake:held_reads() == count end)
end

-- Sends a write, completes it in the fake node with this status and result, and returns the HTTP response.
local function completed(request, status, result)
  local fake = fake_node.create()
  fake:set_hint("n2", "127.0.0.1:7002")
  local node <close> = http.node(nil, fake)
  local connection <close> = node:connect()
  connection:send(http.request(table.unpack(request)))
  until_held(fake, 1)
  fake:complete(1, status, result)
  return connection:receive()
end

describe("a write at a node that is not the leader", function()
  it("is redirected to the leader with its path and query", function()
    local fake = fake_node.create()
    fake:refuse("not_leader")
    fake:set_hint("n2", "127.0.0.1:7002")
    local node <close> = http.node(nil, fake)
    for _, write in ipairs(WRITES) do
      local response = node:ask(write[1] .. "?read=%2F&mode=sync", write[2])
      assert.equal(307, response.status)
      assert.equal(NOT_LEADER, response.body)
      assert.equal("http://127.0.0.1:7002" .. write[1]:match(" (.*)") .. "?read=%2F&mode=sync",
        response.headers.location)
      assert.is_nil(response.headers["retry-after"])
    end
  end)

  it("is redirected with the percent-encoding of its path unchanged", function()
    local fake = fake_node.create()
    fake:refuse("not_leader")
    fake:set_hint("n2", "127.0.0.1:7002")
    local node <close> = http.node(nil, fake)
    assert.equal("http://127.0.0.1:7002/kv/a%2Fb/../%25", node:ask("PUT /kv/a%2Fb/../%25", PLAIN).headers.location)
  end)

  it("is answered with 503 when the leader is unknown", function()
    local fake = fake_node.create()
    local node <close> = http.node(nil, fake)
    for _, status in ipairs { "no_leader", "not_leader" } do
      fake:refuse(status)
      local response = node:ask("PUT /kv/a", PLAIN)
      assert.equal(503, response.status)
      assert.equal(NO_LEADER, response.body)
      assert.equal("1", response.headers["retry-after"])
      assert.is_nil(response.headers.location)
    end
  end)

  it("gets an empty leader_hint if the leader's address is unknown, or if the Raft node reports no leader", function()
    local fake = fake_node.create()
    fake:set_hint("n2")
    fake:refuse("not_leader")
    local node <close> = http.node(nil, fake)
    assert.equal(NO_LEADER, node:ask("PUT /kv/a", PLAIN).body)
    fake:set_hint("n2", "127.0.0.1:7002")
    fake:refuse("no_leader")
    assert.equal(NO_LEADER, node:ask("PUT /kv/a", PLAIN).body)
  end)

  it("is refused with 400 or 405 if it is invalid, even if no leader is known", function()
    local fake = fake_node.create()
    fake:refuse("no_leader")
    local node <close> = http.node(nil, fake)
    assert.equal(400, node:ask("PUT /kv/a", "{}").status)
    assert.equal(400, node:ask("PUT /kv/%ff", PLAIN).status)
    assert.equal(405, node:ask("POST /kv/a", PLAIN).status)
  end)
end)

describe("a write that the Raft node refuses", function()
  local rows = {
    { "overloaded", 503, http.error_body("overloaded", "the queue of requests is full; nothing was done, try again"),
      "1" },
    { "disk_full", 507,
      http.error_body("disk_full", "the disks are full; nothing was done, reads still work") },
    { "too_large", 413,
      http.error_body("too_large", "the command is too large for the log, or its ranges have too many keys with "
        .. "leases; nothing was done, send smaller requests") },
    { "io", 500, http.error_body("internal", "io") },
  }
  for _, row in ipairs(rows) do
    it(("with the status %s is answered with %d"):format(row[1], row[2]), function()
      local fake = fake_node.create()
      fake:refuse(row[1])
      local node <close> = http.node(nil, fake)
      for _, write in ipairs(WRITES) do
        local response = node:ask(table.unpack(write))
        assert.equal(row[2], response.status)
        assert.equal(row[3], response.body)
        assert.equal(row[4], response.headers["retry-after"])
        assert.is_nil(response.headers["x-raft-index"])
      end
      assert.equal(404, node:ask("GET /kv/a").status)
      fake:refuse()
      local connection <close> = node:connect()
      connection:send(http.request("PUT /kv/a", PLAIN))
      until_held(fake, 1)
    end)
  end
end)

describe("a write with a condition", function()
  it("is refused with 501 while some members do not understand it; the message names these members", function()
    local node <close> = http.node { id = "n7", enable_faults = true, command_level = 1 }
    for _, mode in ipairs { "sync", "async" } do
      local response = node:ask("PUT /kv/a?mode=" .. mode, PLAIN, { "If-None-Match: *" })
      assert.equal(501, response.status)
      assert.equal(http.error_body("unsupported", "some members do not understand this request yet; upgrade them " ..
        "and try again (older version: n7)"), response.body)
      assert.equal(501, node:ask("POST /txn?mode=" .. mode, '{"then":[{"delete":"a"}]}').status)
    end
    assert.equal(200, node:ask("PUT /kv/a", PLAIN).status)
  end)
end)

describe("a write that was proposed", function()
  it("is answered with the result from the state machine", function()
    local response = completed({ "PUT /kv/a", PLAIN }, "ok", { index = 7, ok = true })
    assert.equal(200, response.status)
    assert.equal('{"ok":true}', response.body)
    assert.equal("7", response.headers["x-raft-index"])
    response = completed({ "DELETE /kv/a" }, "ok", { index = 8, ok = true, deleted = 3, replay = 1 })
    assert.equal('{"ok":true,"deleted":3}', response.body)
    assert.equal("same", response.headers["x-replay"])
    response = completed({ "PUT /kv/a", PLAIN }, "ok",
      { index = 9, ok = false, err_code = "cas_failed", err_msg = "an example message", replay = 1 })
    assert.equal(409, response.status)
    assert.equal(http.error_body("cas_failed", "an example message"), response.body)
    assert.equal("same", response.headers["x-replay"])
  end)

  it("is answered with 504 after its deadline; the message says whether a retry is safe", function()
    local safe = http.error_body("timeout", "the outcome is unknown; a retry with the same client_id and seq is safe")
    local unsafe = http.error_body("timeout", "the outcome is unknown; a retry may apply it twice")
    local rows = {
      { { "PUT /kv/a", DEDUPED }, safe },
      { { "DELETE /kv/a", nil, { "X-Client-Id: c", "X-Seq: 1" } }, safe },
      { { "PUT /kv/a", "1", { "Content-Type: application/octet-stream", "X-Client-Id: c", "X-Seq: 1" } }, safe },
      { { "PUT /kv/a", PLAIN }, unsafe },
      { { "PUT /kv/a", '{"client_id":"c","seq":0,"value":"1"}' }, unsafe },
      { { "PUT /kv/a", '{"seq":1,"value":"1"}' }, unsafe },
      { { "DELETE /kv/a" }, unsafe },
      { { "POST /kv/mput", '{"client_id":"c","seq":1,"entries":[{"key":"a","value":"1"}]}' }, safe },
    }
    for _, row in ipairs(rows) do
      local response = completed(row[1], "timeout")
      assert.equal(504, response.status)
      assert.equal(row[2], response.body)
    end
  end)

  it("is redirected when the node has lost its leadership and the write will never be applied", function()
    local response = completed({ "PUT /kv/a?mode=sync", DEDUPED }, "not_leader")
    assert.equal(307, response.status)
    assert.equal(NOT_LEADER, response.body)
    assert.equal("http://127.0.0.1:7002/kv/a?mode=sync", response.headers.location)
  end)

  it("has the request timeout as its deadline", function()
    local fake = fake_node.create()
    local node <close> = http.node({ request_timeout_ms = 777 }, fake)
    local connection <close> = node:connect()
    local before = fake:now_ms()
    connection:send(http.request("PUT /kv/a", PLAIN))
    until_held(fake, 1)
    local deadline = fake:held()[1].deadline_ms
    assert.is_true(deadline >= before + 777 and deadline <= fake:now_ms() + 777)
  end)

  it("is answered exactly once, in the order of the requests, even if writes complete in another order", function()
    local fake = fake_node.create()
    local node <close> = http.node(nil, fake)
    local connection <close> = node:connect()
    for i = 1, 3 do connection:send(http.request("PUT /kv/k" .. i, PLAIN)) end
    until_held(fake, 3)
    fake:complete(3, "ok", { index = 3, ok = true })
    fake:complete(2, "timeout")
    fake:complete(1, "ok", { index = 1, ok = true })
    assert.equal("1", connection:receive().headers["x-raft-index"])
    assert.equal(504, connection:receive().status)
    assert.equal("3", connection:receive().headers["x-raft-index"])
    assert.same({ "", "timeout" }, { connection:rest(30) })
  end)

  it("delays later reads on the same connection", function()
    for _, read in ipairs(READS) do
      local fake = fake_node.create()
      fake:hold_reads(true)
      local node <close> = http.node(nil, fake)
      local connection <close> = node:connect()
      connection:send(http.request("PUT /kv/a", PLAIN) .. http.request(table.unpack(read)))
      until_held(fake, 1)
      assert.equal(0, #fake:held_reads())
      fake:complete(1, "ok", { index = 1, ok = true })
      assert.equal(200, connection:receive().status)
      until_reads_held(fake, 1)
    end
  end)

  it("waits for earlier reads on the same connection", function()
    for _, read in ipairs(READS) do
      local fake = fake_node.create()
      fake:hold_reads(true)
      local node <close> = http.node(nil, fake)
      local connection <close> = node:connect()
      connection:send(http.request(table.unpack(read)) .. http.request("PUT /kv/a", PLAIN))
      until_reads_held(fake, 1)
      assert.equal(0, #fake:held())
      fake:complete_read(1, "ok")
      connection:receive(read[1]:match("^HEAD") ~= nil)
      until_held(fake, 1)
    end
  end)

  it("is cancelled when the server is closed", function()
    local fake = fake_node.create()
    local node = http.node(nil, fake)
    local connection <close> = node:connect()
    connection:send(http.request("PUT /kv/a", PLAIN))
    until_held(fake, 1)
    node.server:close()
    assert.equal(0, #fake:held())
    assert.equal(1, fake:cancelled())
    assert.equal("", (connection:rest()))
  end)

  it("can complete after its client disconnected", function()
    local fake = fake_node.create()
    local node <close> = http.node(nil, fake)
    do
      local connection <close> = node:connect()
      connection:send(http.request("PUT /kv/a", PLAIN))
      until_held(fake, 1)
    end
    node:ask("GET /healthz")
    fake:complete(1, "ok", { index = 1, ok = true })
    assert.equal(200, node:ask("GET /healthz").status)
  end)
end)

describe("a read", function()
  it("is never redirected", function()
    local fake = fake_node.create()
    fake:set_hint("n2", "127.0.0.1:7002")
    local node <close> = http.node(nil, fake)
    for _, status in ipairs { "not_leader", "no_leader" } do
      fake:refuse_reads(status)
      for _, read in ipairs(READS) do
        local response = node:ask(table.unpack(read))
        assert.equal(503, response.status)
        assert.equal(read[1]:match("^HEAD") and "" or NO_LEADER, response.body)
        assert.is_nil(response.headers.location)
      end
    end
  end)

  local rows = {
    { "timeout", "/kv/a", 504,
      http.error_body("timeout", "the read was not confirmed in time; nothing was done, try again") },
    { "timeout", "/kv/a?min_index=3", 504,
      http.error_body("timeout", "this node did not reach min_index in time; nothing was done, try again") },
    { "no_leader", "/kv/a", 503, NO_LEADER },
    { "not_leader", "/kv/a", 503, NO_LEADER },
    { "closed", "/kv/a", 503,
      http.error_body("not_ready", "the node is stopping; nothing was done, try another node") },
  }
  for _, row in ipairs(rows) do
    it(("of %s that fails with the status %s is answered with %d"):format(row[2], row[1], row[3]), function()
      local fake = fake_node.create()
      fake:hold_reads(true)
      fake:set_hint("n2", "127.0.0.1:7002")
      local node <close> = http.node(nil, fake)
      local connection <close> = node:connect()
      connection:send(http.request("GET " .. row[2]))
      until_reads_held(fake, 1)
      fake:complete_read(1, row[1])
      local response = connection:receive()
      assert.equal(row[3], response.status)
      assert.equal(row[4], response.body)
    end)
  end

  it("that the Raft node refuses with the status overloaded is answered with 503 and Retry-After", function()
    local fake = fake_node.create()
    fake:refuse_reads("overloaded")
    local node <close> = http.node(nil, fake)
    local response = node:ask("GET /kv/a")
    assert.equal(503, response.status)
    assert.equal("1", response.headers["retry-after"])
  end)
end)

describe("a node's health and status", function()
  it("show its role, term and leader", function()
    local fake = fake_node.create()
    fake:set_role("follower", 7)
    fake:set_hint("n2", "127.0.0.1:7002")
    local node <close> = http.node(nil, fake)
    local expected = '{"ok":true,"id":"n1","role":"follower","term":7,"leader_id":"n2"}'
    for _, path in ipairs { "/healthz", "/livez", "/readyz" } do
      local response = node:ask("GET " .. path)
      assert.equal(200, response.status)
      assert.equal(expected, response.body)
    end
  end)

  it("show that a node without a leader is alive but not ready", function()
    local fake = fake_node.create()
    fake:set_role("candidate", 7)
    local node <close> = http.node(nil, fake)
    assert.equal('{"ok":true,"id":"n1","role":"candidate","term":7,"leader_id":""}', node:ask("GET /healthz").body)
    local response = node:ask("GET /readyz")
    assert.equal(503, response.status)
    assert.equal(http.error_body("not_ready", "no leader is known; try again", ',"reason":"no_leader"'), response.body)
  end)

  it("show why the node is not ready", function()
    local fake = fake_node.create()
    fake:set_hint("n2", "127.0.0.1:7002")
    fake:set_not_ready("the node is catching up")
    local node <close> = http.node(nil, fake)
    assert.equal(http.error_body("not_ready", "the node is catching up; wait", ',"reason":"of_the_spec"'),
      node:ask("GET /readyz").body)
    assert.equal(200, node:ask("GET /livez").status)
    fake:set_not_ready("the node is catching up", 17)
    assert.equal(http.error_body("not_ready", "the node is catching up, 17 entries are missing; wait",
      ',"reason":"of_the_spec","behind":17'), node:ask("GET /readyz").body)
  end)

  it("show the replication state of its peers", function()
    local fake = fake_node.create()
    fake:add_peer("n2", 1, 2, 3, 4)
    fake:add_peer("n3", 5, 6, 7, 8)
    local node <close> = http.node(nil, fake)
    assert.matches('"peers":{"n2":{"match_index":1,"next_index":2,"inflight":3,"last_contact_ms":4},' ..
      '"n3":{"match_index":5,"next_index":6,"inflight":7,"last_contact_ms":8}}', node:ask("GET /status").body)
  end)
end)
