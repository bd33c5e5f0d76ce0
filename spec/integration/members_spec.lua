-- Tests the HTTP requests that show and change the members of a cluster.
local client = require "kvserver.client"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local server = require "kvserver.server"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 10000

local function roles(c)
  local found = {}
  local known <const> = c:client((next(c.servers))):cluster()
  for _, member in ipairs(known and known.members or {}) do found[member.id] = member.role end
  return found
end

local function wait_roles(c, expected)
  local found
  task.wait_until(function()
    found = roles(c)
    for id, role in pairs(expected) do
      if found[id] ~= role then return false end
    end
    return true
  end, TIMEOUT_MS)
  assert.same(expected, found)
end

describe("the members of a cluster", function()
  local c, leader, followers, fourth

  before_each(function()
    c = nodes.cluster()
    leader, followers = c:wait_leader()
    c.peers.n4 = c.host .. ":7004"
    fourth = assert(server.start { id = "n4", listen = c.peers.n4, join = c.peers.n1 })
  end)

  after_each(function()
    fourth:close()
    c:__close()
  end)

  it("are listed by every node, with the progress that the leader reports", function()
    local expected <const> = c:client(leader):cluster()
    assert.equal(leader, expected.leader_id)
    for _, id in ipairs(followers) do
      local found <const> = c:client(id):cluster()
      assert.same({ expected.cluster, leader }, { found.cluster, found.leader_id })
      for position, member in ipairs(found.members) do
        assert.same({ "n" .. position, "voter", c.peers["n" .. position], true },
          { member.id, member.role, member.address, member.reachable })
        assert.is_true(member.match_index >= 2)
      end
    end
  end)

  it("can be added, changed and removed through any node", function()
    local http <const> = c:client(followers[1])
    local function change(send, first, second)
      local response <const> = assert(send(http, first, second))
      assert.is_true(response.ok, response.err_msg)
    end
    change(http.add_member, { id = "n4", address = c.peers.n4 })
    wait_roles(c, { n1 = "voter", n2 = "voter", n3 = "voter", n4 = "voter" })
    assert.is_true(http:add_member({ id = "n4", address = c.peers.n4 }).ok, "a repeated request must succeed")
    change(http.update_member, "n4", { role = "reader" })
    wait_roles(c, { n1 = "voter", n2 = "voter", n3 = "voter", n4 = "reader" })
    change(http.remove_member, "n4")
    wait_roles(c, { n1 = "voter", n2 = "voter", n3 = "voter" })
    assert.equal("removed", wait_until(function()
      local ready <const> = c:client("n4"):readyz()
      return ready.reason == "removed" and ready
    end).reason)
    assert.matches("kvctl member add", json.encode((c:client("n4"):readyz())), 1, true)
  end)

  it("can be removed, including the leader, which first transfers its leadership", function()
    local http <const> = c:client(followers[1])
    wait_until(function() return http:remove_member(leader).ok end)
    local after <const> = http:cluster()
    assert.equal(2, #after.members)
    assert.not_equal(leader, after.leader_id)
  end)

  it("are not changed by an invalid request, or by a request that would make the cluster unavailable", function()
    local http <const> = c:client(leader)
    local function refused(status, code, response)
      assert.same({ status, code }, { response.status, response.err_code })
    end
    refused(409, "id_used", http:add_member { id = followers[1], address = c.peers.n4 })
    refused(409, "id_used", http:add_member { id = followers[1], address = c.peers[followers[1]], role = "reader" })
    refused(409, "unreachable", http:update_member(followers[1], { address = c.peers[followers[2]] }))
    refused(409, "unreachable", http:add_member { id = "n5", address = c.host .. ":7005" })
    refused(400, "bad_request", http:add_member { id = "n4", address = "here" })
    refused(400, "bad_request", http:add_member { id = "n4", address = c.peers.n4, role = "leader" })
    refused(404, "not_found", http:remove_member "n4")
    refused(404, "not_found", http:update_member("n4", { role = "reader" }))
    refused(400, "bad_request", http:update_member(followers[1], {}))
    c:crash(followers[1])
    refused(409, "would_lose_quorum", http:remove_member(followers[2]))
    wait_roles(c, { n1 = "voter", n2 = "voter", n3 = "voter" })
  end)

  it("are changed only once by a request with a client_id and a seq", function()
    local http <const> = c:client(leader)
    local function send(method, path, body)
      local response <const> = assert(http:http(method, "/cluster/members" .. path, { body = json.encode(body) }))
      return { response.status, response.headers["x-replay"] }
    end
    local function add(seq)
      return send("POST", "", { id = "n4", address = c.peers.n4, client_id = "op", seq = seq })
    end
    local function remove(seq) return send("DELETE", "/n4", { client_id = "op", seq = seq }) end
    assert.same({ 200 }, add(1))
    assert.same({ 200 }, remove(2))
    assert.same({ 200, "same" }, remove(2))
    assert.same({ 409, "older" }, add(1))
    assert.same({ 404 }, remove(3))
    assert.same({ 200 }, add(3))
    assert.same({ 409, "older" }, remove(2))
    assert.equal(4, #http:cluster().members)
  end)

  local function open_stream(id)
    local connection <const> = c:connect(id)
    connection:send("GET /watch?key=k&after=0 HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n")
    connection:expect "event: progress"
    return connection
  end

  it("refuse requests once they have been removed, so that clients switch to other nodes", function()
    local id <const> = followers[1]
    local stream <const> = open_stream(id)
    local http <close> = client.connect(c.peers[id] .. "," .. c.peers[leader], { retry_ms = TIMEOUT_MS })
    local watch <close> = assert(http:watch { key = "k" })
    assert.is_true(c:client(leader):remove_member(id).ok)
    stream:expect "event: removed\n"
    stream:expect "\r\n0\r\n\r\n"
    local requests <const> = { "GET /kv/k", "GET /kv/k?read=stale", "DELETE /kv/k", "GET /watch?key=k", "GET /backup" }
    for _, request in ipairs(requests) do
      local response <const> = c:client(id):http(request:match "(%S+) (%S+)")
      assert.same({ 403, "removed" }, { response.status, json.decode(response.body).err_code }, request)
    end
    assert.is_true(http:put("k", "v", { client_id = "c" }).ok)
    assert.equal("v", watch:next("10s").changes[1].value)
  end)

  it("end their watches when they have had no leader for several election timeouts", function()
    local stream <const> = open_stream(followers[1])
    c:crash(leader)
    c:crash(followers[2])
    stream:expect "event: no_leader\n"
    stream:expect "\r\n0\r\n\r\n"
    local http <const> = c:client(followers[1])
    assert.equal("no_leader", (select(2, http:changes { key = "k", after = http:status().last_applied })))
  end)

  it("can be made the leader by a request", function()
    local http <const> = c:client(leader)
    assert.equal(200, http:http("POST", "/cluster/leader", { body = ('{"id":"%s"}'):format(followers[2]) }).status)
    assert.equal(followers[2], http:healthz().leader_id)
    assert.equal(404, c:client(followers[2]):http("POST", "/cluster/leader", { body = '{"id":"n9"}' }).status)
  end)
end)

describe("a member with several addresses", function()
  it("can be given an address that differs from its advertised address, even if it is the leader", function()
    local node <close> = assert(server.start { id = "n1", listen = "127.0.0.1:0" })
    local http <close> = client.connect("127.0.0.1:" .. node:port(), { retry_ms = TIMEOUT_MS })
    local address <const> = "localhost:" .. node:port()
    wait_until(function() return http:update_member("n1", { address = address }).ok end)
    assert.equal(address, http:cluster().members[1].address)
  end)
end)
