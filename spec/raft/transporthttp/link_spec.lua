local closed_port = require "spec.support.closed_port"
local fake_server = require "spec.io.fake_server"
local raft = require "native.raft"
local raftrpc = require "native.raftrpc"
local relay = require "spec.support.relay"
local rpc = require "spec.raft.transporthttp.rpc"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"

local PIPELINE_MAX <const> = 64

local function requests_in(input)
  return select(2, input:gsub("POST /raft/", ""))
end

virtual_time.use()

describe("a link between two Raft nodes", function()
  it("sends requests over one connection, and delivers the replies in order", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() })
    for term = 1, 30 do
      a:send { type = "vote", to = 2, term = term, last_index = 0, last_term = 0 }
    end
    for term = 1, 30 do
      local came = rpc.take(b)
      assert.equal(term, came.message.term)
      b:reply(came.token, { type = "vote_reply", from = 2, to = 1, term = term })
    end
    for term = 1, 30 do assert.equal(term, rpc.take(a).message.term) end
  end)

  it("delivers any number of requests, although the peer reads only 64 at a time", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() })
    for term = 1, 3 * PIPELINE_MAX do a:send { type = "vote", to = 2, term = term } end
    for term = 1, 3 * PIPELINE_MAX do
      local came <const> = rpc.take(b)
      assert.equal(term, came.message.term)
      b:reply(came.token, { type = "vote_reply", from = 2, to = 1, term = term })
      assert.equal(term, rpc.take(a).message.term)
    end
  end)

  it("delivers any number of bytes #long", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() }, { timeout_ms = 60000 })
    local command = { op = "put", key = "k", value = ("v"):rep(1 << 20) }
    local entries = raft.encode_entries { { term = 1, command = command } }
    for index = 1, 40 do a:send({ type = "append", to = 2, term = 1, prev_index = index }, entries) end
    for index = 1, 40 do assert.equal(index, rpc.take(b).message.prev_index) end
  end)

  it("gives the reply to a piece of a snapshot the offset of that piece", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() })
    a:send({ type = "install", to = 2, term = 1, index = 5, snapshot_term = 1, offset = 700 }, rpc.piece)
    b:reply(rpc.take(b).token, { type = "install_reply", from = 2, to = 1, term = 1, offset = 300 })
    local reply <const> = rpc.take(a).message
    assert.same({ 300, 700 }, { reply.offset, reply.request_offset })
  end)

  it("names the lane that has failed", function()
    local a <close> = rpc.serve("n1", { n2 = closed_port.PORT })
    a:send({ type = "append", to = 2, term = 6, prev_index = 7, prev_term = 1 }, rpc.entries)
    assert.same({ down = 2, lane = "entries" }, rpc.take(a))
    a:send(rpc.messages.vote)
    assert.same({ down = 2, lane = "control" }, rpc.take(a))
    a:send({ type = "install", to = 2, term = 6, index = 5, snapshot_term = 1 }, rpc.piece)
    assert.same({ down = 2, lane = "snapshot" }, rpc.take(a))
  end)

  it("sends the requests of a backoff period at its end", function()
    local connections = 0
    local fake <close> = fake_server.start(function(connection)
      connections = connections + 1
      connection:close()
    end)
    local a <close> = rpc.serve("n1", { n2 = fake.port })
    a:send(rpc.messages.vote)
    assert.equal(2, rpc.take(a).down)
    local failed_ms <const> = task.now_ms()
    a:send(rpc.messages.vote)
    assert.equal(2, rpc.take(a).down)
    assert.equal(2, connections)
    assert.is_true(task.now_ms() - failed_ms >= 5)
  end)

  it("sends heartbeats and votes without waiting for the replies to entries and snapshot pieces", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() })
    local tokens = {}
    local function send(message, payload)
      message.to, message.term = 2, 6
      a:send(message, payload)
      tokens[#tokens + 1] = rpc.take(b).token
    end
    send({ type = "append", prev_index = 7, prev_term = 1 }, rpc.entries)
    send { type = "append", prev_index = 14, after_entries = true }
    send({ type = "install", index = 5, snapshot_term = 1, done = true }, rpc.piece)
    send { type = "append", prev_index = 7 }
    send { type = "vote" }
    b:reply(tokens[4], { type = "append_reply", from = 2, to = 1, term = 2, prev_index = 7 })
    b:reply(tokens[5], { type = "vote_reply", from = 2, to = 1, term = 2 })
    assert.equal("append_reply", rpc.take(a).message.type)
    assert.equal("vote_reply", rpc.take(a).message.type)
    b:reply(tokens[2], { type = "append_reply", from = 2, to = 1, term = 2, prev_index = 14 })
    b:reply(tokens[1], { type = "append_reply", from = 2, to = 1, term = 2, prev_index = 6 })
    assert.equal(6, rpc.take(a).message.prev_index) -- messages 1 and 2 share a connection, so replies stay in order
    b:reply(tokens[3], { type = "install_reply", from = 2, to = 1, term = 2 })
    assert.equal(14, rpc.take(a).message.prev_index)
    assert.equal("install_reply", rpc.take(a).message.type)
  end)

  it("reports an unreachable peer only once, and sends nothing until the backoff has expired", function()
    local a <close> = rpc.serve("n1", { n2 = closed_port.PORT })
    for _ = 1, 5 do a:send(rpc.messages.vote) end
    assert.equal(2, rpc.take(a).down)
    assert.is_nil(a:take())
    a:send(rpc.messages.vote)
    task.yield()
    assert.is_nil(a:take())
  end)

  it("increases the backoff after each failure", function()
    local connections = 0
    local fake <close> = fake_server.start(function(connection)
      connections = connections + 1
      connection:close()
    end)
    local a <close> = rpc.serve("n1", { n2 = fake.port })
    local deadline = task.now_ms() + 600
    local downs = {}
    while task.now_ms() < deadline do
      a:send(rpc.messages.vote)
      local event = a:take()
      if event then downs[#downs + 1] = task.now_ms() end
      task.sleep(1)
    end
    -- The backoffs are 5 to 10 ms, 10 to 20 ms, and so on up to 320 ms. Without a backoff, hundreds of attempts
    -- would fail.
    assert.is_true(#downs >= 3 and #downs <= 10, tostring(#downs))
    assert.is_true(connections >= #downs)
    local first, last = downs[2] - downs[1], downs[#downs] - downs[#downs - 1]
    assert.is_true(last > first, ("%d, then %d"):format(first, last))
  end)

  it("reconnects when the peer is reachable again", function()
    local b = rpc.serve "n2"
    local port = b:port()
    local a <close> = rpc.serve("n1", { n2 = port })
    a:send(rpc.messages.vote)
    rpc.take(b)
    b:close()
    assert.equal(2, rpc.take(a).down)
    local again <close> = rpc.serve("n2", nil, { port = port })
    local came = task.wait_until(function()
      a:send(rpc.messages.vote)
      return again:take()
    end, rpc.TIMEOUT_MS)
    assert.equal("vote", came.message.type)
  end)

  for _, last in ipairs { "append", "hello" } do
    it("lets a leader reconnect without a backoff if a connection breaks after its " .. last, function()
      local heartbeat <const>, verdict = { type = "append", to = 2, term = 1 }, nil
      local b <close> = rpc.serve "n2"
      local proxy <close> = relay.open("127.0.0.1:" .. b:port(), function() return verdict end)
      local a <close> = rpc.serve("n1", { n2 = tonumber(proxy.address:match "%d+$") }, { fast_failover = true })
      a:send(heartbeat)
      b:reply(rpc.take(b).token, { type = "append_reply", from = 2, to = 1, term = 1 })
      rpc.take(a)
      verdict = "cut"
      a:send(last == "hello" and { type = "hello", to = 2, id = "n1", host = "127.0.0.1", port = a:port() }
        or heartbeat)
      task.sleep(1)
      assert.equal(2, a:take().down)
      verdict = nil
      a:send(heartbeat)
      task.sleep(1) -- the shortest backoff is 6 ms
      assert.equal("append", b:take().message.type)
    end)
  end

  for kind, reports in pairs { append = true, vote = false } do
    it(("%s an idle connection that breaks after its %s"):format(reports and "reports" or "ignores", kind), function()
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, { fast_failover = true })
      a:send { type = kind, to = 2, term = 1 }
      b:reply(rpc.take(b).token, { type = kind .. "_reply", from = 2, to = 1, term = 1 })
      rpc.take(a)
      b:close()
      task.sleep(1)
      assert.same(reports and { down = 2, lane = "control" } or nil, (a:take()))
    end)
  end

  it("closes a connection if a reply does not arrive before the timeout", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() }, { timeout_ms = 50 })
    a:send(rpc.messages.vote)
    rpc.take(b)
    assert.equal(2, rpc.take(a).down)
  end)

  it("keeps a slow connection for entries while it makes progress", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() }, { timeout_ms = 500 })
    for term = 1, 4 do a:send { type = "append", to = 2, term = term, after_entries = true } end
    for term = 1, 4 do
      task.sleep(300)
      b:reply(rpc.take(b).token, { type = "append_reply", from = 2, to = 1, term = term })
      assert.is_nil(rpc.take(a).down)
    end
  end)

  describe("that carries entries over the control connection", function()
    local OPTIONS <const> = { timeout_ms = 500, peers_are_closed = true }

    local function answer(a, b, kind)
      b:reply(rpc.take(b).token, { type = kind .. "_reply", from = 2, to = 1, term = 1 })
      assert.is_nil(rpc.take(a).down)
    end

    local function send_entry(a, b, bytes)
      a:send(rpc.messages.vote)
      answer(a, b, "vote")
      local command <const> = { op = "put", key = "k", value = ("v"):rep(bytes) }
      a:send({ type = "append", to = 2, term = 1 }, raft.encode_entries { { term = 1, command = command } })
    end

    it("gives a request time for the entries ahead of it", function()
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, OPTIONS)
      send_entry(a, b, 1 << 20)
      a:send(rpc.messages.vote)
      task.sleep(1200)
      answer(a, b, "append")
      answer(a, b, "vote")
    end)

    it("returns to fixed deadlines after the entries", function()
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, OPTIONS)
      send_entry(a, b, 1)
      answer(a, b, "append")
      for _ = 1, 2 do a:send(rpc.messages.vote) end
      task.sleep(300)
      answer(a, b, "vote")
      task.sleep(300)
      assert.same({ down = 2, lane = "control" }, (a:take()))
    end)
  end)

  local responses <const> = {
    { "the response 403", "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n" },
    { "a response that is not HTTP", "nonsense\r\n\r\n" },
    { "a response with an invalid message", "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\nabc" },
    { "a response with a body of 10 MB", "HTTP/1.1 200 OK\r\nContent-Length: 9999999\r\n\r\n" },
  }
  for _, case in ipairs(responses) do
    it(("reports the peer as unreachable after %s"):format(case[1]), function()
      local fake <close> = fake_server.start(function(connection, input)
        if requests_in(input) == 1 then connection:write(case[2]) end
      end)
      local a <close> = rpc.serve("n1", { n2 = fake.port })
      a:send(rpc.messages.vote)
      assert.equal(2, rpc.take(a).down)
      assert.is_nil(a:take())
    end)
  end

  it("reports a failure that follows a success in the same backoff period", function()
    local forbidden <const> = "HTTP/1.1 403 Forbidden\r\nContent-Length: 0\r\n\r\n"
    local empty <const> = "HTTP/1.1 204 No Content\r\n\r\n"
    local fake <close> = fake_server.start(function(connection, input)
      if requests_in(input) == 3 then connection:write(forbidden .. empty .. forbidden) end
    end)
    local a <close> = rpc.serve("n1", { n2 = fake.port })
    for _ = 1, 3 do a:send(rpc.messages.vote) end
    for _ = 1, 2 do assert.equal(2, rpc.take(a).down) end
  end)

  describe("that may lead to the wrong node", function()
    local HELLO <const> = { type = "hello", to = 2, id = "n1", host = "127.0.0.1", port = 1, cluster = 7 }

    local function identity(status, id, cluster)
      local body <const> = raftrpc.encode("binary", rpc.cluster "n2",
        { type = "identity", from = 9, to = 1, id = id, host = "127.0.0.1", port = 2, cluster = cluster })
      return ("HTTP/1.1 %d X\r\nContent-Length: %d\r\n\r\n%s"):format(status, #body, body)
    end

    -- Returns a server that gives each request the same response.
    local function answer_all(response)
      local answered <const> = {}
      return fake_server.start(function(connection, input, number)
        connection:write(response:rep(requests_in(input) - (answered[number] or 0)))
        answered[number] = requests_in(input)
      end)
    end

    -- Sends a hello every 20 ms for a second, and then calls `after_send`. Returns the server's number of connections.
    local function count_connections(fake, after_send)
      local a <close> = rpc.serve("n1", { n2 = fake.port })
      for _ = 1, 50 do
        a:send(HELLO)
        if after_send then after_send() end
        task.sleep(20)
      end
      return #fake.connections
    end

    for _, case in ipairs {
      { "the status 403", responses[1][2] },
      { "an invalid message", responses[3][2] },
      { "a refusal by another node", identity(421, "n3", 7) },
      { "a refusal by another directory of the peer", identity(421, "n2", 7) },
      { "the identity of another node", identity(200, "n3", 7) },
      { "the identity of a namesake in another cluster", identity(200, "n2", 8) },
    } do
      it(("reconnects after %s, but no more often than to a peer that is down"):format(case[1]), function()
        local wrong <close> = answer_all(case[2])
        local down <close> = fake_server.start(function(it) it:close() end)
        local connections <const> = count_connections(wrong)
        assert.is_true(connections >= 3 and connections <= count_connections(down), tostring(connections))
      end)
    end

    for _, cluster in ipairs { 7, 0 } do
      it(("stays connected after the identity of the peer with the cluster %d"):format(cluster), function()
        local right <close> = answer_all(identity(200, "n2", cluster))
        assert.equal(1, count_connections(right))
      end)
    end

    it("delivers the replies to all requests in flight before it reconnects", function()
      local fake <close> = answer_all(identity(200, "n3", 7))
      local a <close> = rpc.serve("n1", { n2 = fake.port })
      for _ = 1, 2 do
        for _ = 1, 3 do a:send(HELLO) end
        for _ = 1, 3 do assert.equal("n3", rpc.take(a).message.id) end
      end
      assert.equal(2, #fake.connections)
    end)

    it("keeps later requests for the next connection, so that a busy one ends, too", function()
      local inputs <const>, wrong <const> = {}, identity(200, "n3", 7)
      local fake <close> = fake_server.start(function(_, input, number) inputs[number] = input end)
      local a <close> = rpc.serve("n1", { n2 = fake.port })
      for _ = 1, 2 do a:send(HELLO) end
      task.sleep(1)
      fake.connections[1]:write(wrong)
      rpc.take(a)
      a:send(HELLO)
      task.sleep(1)
      fake.connections[1]:write(wrong)
      task.sleep(1)
      assert.same({ 2, 1 }, { requests_in(inputs[1]), requests_in(inputs[2] or "") })
    end)

    it("keeps its backoff if the server closes the connection after each refusal", function()
      local fake <close> = answer_all(responses[1][2])
      local connections <const> = count_connections(fake, function() -- the next request is waiting by then
        local last <const> = fake.connections[#fake.connections]
        if last and not last:is_closing() then last:shutdown() end
      end)
      assert.is_true(connections <= 10, tostring(connections))
    end)
  end)

  it("keeps the connection if the peer sends a response without a Raft message", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() })
    a:send(rpc.messages.vote)
    b:reply(rpc.take(b).token)
    a:send(rpc.messages.read)
    assert.equal("read", rpc.take(b).message.type)
    assert.is_nil(a:take())
  end)
end)
