local http = require "spec.support.http"
local json = require "kvserver.json"
local raft = require "native.raft"
local raftrpc = require "native.raftrpc"
local rpc = require "spec.raft.transporthttp.rpc"

local BINARY <const> = "Content-Type: application/x-kvserver-raft"
local JSON <const> = "Content-Type: application/json"
local paths <const> = {
  append = "/raft/append_entries", vote = "/raft/request_vote", read = "/raft/read_index",
  timeout_now = "/raft/timeout_now", install = "/raft/install_snapshot",
}
local VOTE <const> = '{"term":5,"candidate_id":"n1","last_log_index":3,"last_log_term":2}'

local function connect(transport) return http.connect(transport:port()) end

-- Sends a request and returns the response. `reply_to(event)`, if given, returns the node's reply to the message.
local function ask(transport, path, body, headers, reply_to)
  local connection <close> = connect(transport)
  connection:send(http.request("POST " .. path, body, headers or { JSON }))
  if reply_to then
    local came = rpc.take(transport)
    transport:reply(came.token, reply_to(came))
  end
  return connection:receive()
end

local function refused(transport, body, headers, path)
  local reply = ask(transport, path or paths.vote, body, headers)
  assert.is_nil(transport:take())
  return reply.status, json.decode(reply.body)
end

describe("Raft routes", function()
  it("deliver AppendEntries to the node, and return its reply [TestTransportHTTP_AppendEntries_RoundTrip]", function()
    for _, as_json in ipairs { true, false } do
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, { json = as_json })
      a:send(rpc.messages.append, rpc.entries)
      local came = rpc.take(b)
      rpc.assert_message(rpc.messages.append, came.message)
      assert.equal(rpc.entries, came.entries)
      local expected = { type = "append_reply", from = 2, to = 1, term = 6, success = false, conflict_index = 5,
        conflict_term = 1, prev_index = 7, round = -3, start = 99 }
      b:reply(came.token, expected)
      local reply = rpc.take(a)
      rpc.assert_message(expected, reply.message)
      assert.is_nil(reply.token)
    end
  end)

  it("deliver RequestVote to the node, and return its reply [TestTransportHTTP_RequestVote_RoundTrip]", function()
    for _, as_json in ipairs { true, false } do
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, { json = as_json })
      a:send(rpc.messages.vote)
      local came = rpc.take(b)
      rpc.assert_message(rpc.messages.vote, came.message)
      local expected = { type = "vote_reply", from = 2, to = 1, term = 8, pre = true, granted = true, vote_term = 9,
        start = 7 }
      b:reply(came.token, expected)
      rpc.assert_message(expected, rpc.take(a).message)
    end
  end)

  it("deliver a snapshot in pieces to the node [TestTransportHTTP_InstallSnapshot_Base64RoundTrip]", function()
    for _, as_json in ipairs { true, false } do
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, { json = as_json })
      local pieces = { ("\0\xff\n"):rep(100000), rpc.piece, "" }
      local offset = 0
      for position, piece in ipairs(pieces) do
        local message = { type = "install", from = 1, to = 2, term = 7, start = 3, index = 99, snapshot_term = 6,
          offset = offset, done = position == #pieces }
        a:send(message, piece)
        local came = rpc.take(b)
        rpc.assert_message(message, came.message)
        assert.equal(piece, came.entries)
        offset = offset + #piece
        local expected = { type = "install_reply", from = 2, to = 1, term = 7, start = 4, index = 99, snapshot_term = 6,
          offset = offset, done = position == #pieces }
        b:reply(came.token, expected)
        rpc.assert_message(expected, rpc.take(a).message)
      end
    end
  end)

  it("answer 400 to a snapshot piece with invalid base64", function()
    local b <close> = rpc.serve "n2"
    local body = '{"term":3,"leader_id":"n1","last_included_index":9,"last_included_term":2,"data":"%s","done":true}'
    local status, refusal = refused(b, body:format "a!==", nil, paths.install)
    assert.same({ 400, "data: expected base64 (RFC 4648, padded)" }, { status, refusal.err_msg })
    status, refusal = refused(b, body:format(("A"):rep(5592408)), nil, paths.install)
    assert.same({ 400, "data: must have at most 4194304 bytes" }, { status, refusal.err_msg })
  end)

  it("accept a snapshot piece in JSON, and answer in JSON", function()
    local b <close> = rpc.serve "n2"
    local body = '{"term":3,"leader_id":"n1","last_included_index":9,"last_included_term":2,"data":"aGk=","done":true}'
    local reply = ask(b, paths.install, body, nil, function(came)
      assert.equal("hi", came.entries)
      return { type = "install_reply", from = 2, to = 1, term = 3, index = 9, snapshot_term = 2, offset = 2,
        done = true }
    end)
    assert.equal(200, reply.status)
    local received = json.decode(reply.body)
    assert.same({ 3, 9, 2, true },
      { received.term, received.last_included_index, received.offset, received.done })
  end)

  it("deliver read requests and return the replies, and deliver TimeoutNow without a reply", function()
    local b <close> = rpc.serve "n2"
    local a <close> = rpc.serve("n1", { n2 = b:port() })
    a:send(rpc.messages.timeout_now)
    a:send(rpc.messages.read)
    local first = rpc.take(b)
    assert.equal("timeout_now", first.message.type)
    b:reply(first.token)
    local read = rpc.take(b)
    rpc.assert_message(rpc.messages.read, read.message)
    local expected = { type = "read_reply", from = 2, to = 1, term = 3, id = -53, to_start = -52, ok = true, index = 77,
      start = 5 }
    b:reply(read.token, expected)
    rpc.assert_message(expected, rpc.take(a).message)
  end)

  it("accept a vote request in JSON, and answer in JSON", function()
    local b <close> = rpc.serve "n2"
    local reply = ask(b, paths.vote, VOTE, nil, function(came)
      assert.same({ "vote", 1, 2, 5 }, { came.message.type, came.message.from, came.message.to, came.message.term })
      return { type = "vote_reply", from = 2, to = 1, term = 5, granted = true, vote_term = 5, start = 1 }
    end)
    assert.same({ 200, "application/json" }, { reply.status, reply.headers["content-type"] })
    local body = json.decode(reply.body)
    assert.same({ 5, true, 5 }, { body.term, body.vote_granted, body.vote_term })
  end)

  it("answer 400 to an invalid body, and name the field [TestTransportHTTP_BadJSON_Returns400]", function()
    local b <close> = rpc.serve "n2"
    local status, body = refused(b, '{"term":')
    assert.same({ 400, "bad_request" }, { status, body.err_code })
    status, body = refused(b, '{"term":"x"}')
    assert.same({ 400, "term: expected a number, got a string" }, { status, body.err_msg })
    status, body = refused(b, "", nil, paths.append)
    assert.same({ 400, "bad_request" }, { status, body.err_code })
    status, body = refused(b, "\1\2\3", { BINARY })
    assert.same({ 400, "body: the message is incomplete" }, { status, body.err_msg })
  end)

  it("answer 415 unless the Content-Type is JSON or the binary format, so web forms cannot send messages", function()
    local b <close> = rpc.serve "n2"
    for _, headers in ipairs { {}, { "Content-Type: text/plain" }, { "Content-Type: application/jsonx" },
      { "Content-Type: application/x-www-form-urlencoded" } } do
      local status, body = refused(b, VOTE, headers)
      assert.same({ 415, "bad_request" }, { status, body.err_code })
      assert.equal("Content-Type: expected application/json or application/x-kvserver-raft", body.err_msg)
    end
    local reply = ask(b, paths.vote, VOTE, { "Content-Type: Application/JSON; charset=utf-8" }, function() end)
    assert.equal(503, reply.status) -- the node got the request, but did not reply
  end)

  it("answer 403 to JSON messages with a wrong cluster or sender", function()
    local b <close> = rpc.serve "n2"
    local function code(fields)
      local status, body = refused(b, (VOTE:gsub('"candidate_id":"n1"', fields)))
      assert.equal(403, status)
      return body.err_msg
    end
    assert.equal("cluster: must be the cluster of this node",
      code '"candidate_id":"n1","cluster":"0123456789abcdef"')
    assert.equal("sender: not a member of this cluster", code '"candidate_id":"n4"')
    assert.equal("sender: must be another node", code '"candidate_id":"n2"')
  end)

  -- After a failed attempt to found a cluster, a node still has the cluster number of that attempt. The node must
  -- accept the messages of the next attempt, which has a different number.
  it("deliver binary messages that have a different cluster number", function()
    local b <close> = rpc.serve "n2"
    local other <const> = raftrpc.cluster({ { id = "n1" }, { id = "n2", port = b:port() } }, "n1", 77)
    local a <close> = raftrpc.transport(other, {})
    a:send(rpc.messages.append, rpc.entries)
    assert.equal(77, rpc.take(b).message.cluster)
  end)

  it("answer with 421 and the identity of the node if a message is addressed to a different disk", function()
    for _, as_json in ipairs { true, false } do
      local b <close> = rpc.serve "n2"
      local a <close> = rpc.serve("n1", { n2 = b:port() }, { json = as_json })
      a:send(rpc.messages.vote)
      local identity <const> = { type = "identity", from = 2, to = 1, start = 5, id = "n2", host = "kv2", port = 7002 }
      b:reply(rpc.take(b).token, identity)
      rpc.assert_message(identity, rpc.take(a).message)
    end
    local b <close> = rpc.serve "n2"
    local reply <const> = ask(b, paths.vote, VOTE, nil, function()
      return { type = "identity", from = 2, to = 1, id = "n2", host = "kv2", port = 7002 }
    end)
    assert.same({ 421, "n2" }, { reply.status, json.decode(reply.body).id })
  end)

  it("answer 404 to unknown paths and 405 to other methods, in JSON", function()
    local b <close> = rpc.serve "n2"
    local connection <close> = connect(b)
    connection:send(http.request("POST /raft/nothing", "{}") .. http.request("GET " .. paths.vote))
    local missing, method = connection:receive(), connection:receive()
    assert.same({ 404, "not_found" }, { missing.status, json.decode(missing.body).err_code })
    assert.same({ 405, "POST", "method_not_allowed" },
      { method.status, method.headers.allow, json.decode(method.body).err_code })
  end)

  it("answer without a Raft message if the node does not reply", function()
    local b <close> = rpc.serve "n2"
    local function silence() end
    local reply = ask(b, paths.vote, VOTE, nil, silence)
    assert.same({ 503, "not_ready" }, { reply.status, json.decode(reply.body).err_code })
    reply = ask(b, paths.timeout_now, '{"term":1,"leader_id":"n1"}', nil, silence)
    assert.same({ 200, '{"ok":true}' }, { reply.status, reply.body })
    local connection <close> = connect(b)
    local body = raftrpc.encode("binary", rpc.cluster "n1", rpc.messages.vote)
    connection:send(http.request("POST " .. paths.vote, body, { BINARY }))
    b:reply(rpc.take(b).token)
    local text = connection.socket:receive { until_ = "\r\n\r\n" }
    assert.matches("^HTTP/1.1 204 ", text)
  end)

  it("answer pipelined requests in order, even if the node replies in a different order", function()
    local b <close> = rpc.serve "n2"
    local connection <close> = connect(b)
    for term = 1, 5 do
      connection:send(http.request("POST " .. paths.vote, (VOTE:gsub("5", tostring(term), 1)), { JSON }))
    end
    local came = {}
    for i = 1, 5 do came[i] = rpc.take(b) end
    for _, i in ipairs { 3, 1, 5, 4, 2 } do
      b:reply(came[i].token, { type = "vote_reply", from = 2, to = 1, term = came[i].message.term })
    end
    for term = 1, 5 do assert.equal(term, json.decode(connection:receive().body).term) end
  end)

  it("drop the reply to a client that has disconnected", function()
    local b <close> = rpc.serve "n2"
    local gone = connect(b)
    gone:send(http.request("POST " .. paths.vote, VOTE, { JSON }))
    local came = rpc.take(b)
    gone:__close()
    -- This request ensures that the server has noticed the disconnect.
    assert.equal(503, ask(b, paths.vote, VOTE, nil, function() end).status)
    b:reply(came.token, { type = "vote_reply", from = 2, to = 1, term = 1 })
    assert.equal(503, ask(b, paths.vote, VOTE, nil, function() end).status)
  end)

  it("answer 400 to truncated messages", function()
    local b <close> = rpc.serve "n2"
    local connection <close> = connect(b)
    local body = raftrpc.encode("binary", rpc.cluster "n1", rpc.messages.append, raft.encode_entries { { term = 1 } })
    for length = 0, #body - 1, 7 do
      connection:send(http.request("POST " .. paths.append, body:sub(1, length), { BINARY }))
      assert.equal(400, connection:receive().status)
    end
  end)
end)
