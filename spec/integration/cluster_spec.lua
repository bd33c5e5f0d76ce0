-- Tests a cluster of three nodes in one process. The nodes communicate over real ports.
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local nodes = require "spec.support.nodes"
local server = require "kvserver.server"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

-- Checks that a condition stays false for longer than the longest election timeout.
local function never(condition)
  assert.is_nil((task.wait_until(condition, nodes.ELECTION_OVER_MS)))
end

describe("a cluster with a fixed leader", function()
  it("is led by the fixed leader, which replicates writes to its followers "
    .. "[TestCluster_M1_3Nodes_WriteToLeader_ReplicatesToFollowers]", function()
    local c <close> = nodes.cluster { fixed_leader = "n2" }
    assert.equal("n2", c:wait_leader())
    local result = c:client("n2"):put("a", "1")
    assert.is_true(result.ok)
    local digest = c.servers.n2:stats().digest
    for _, id in ipairs { "n1", "n3" } do
      c:wait_applied(id, result.index)
      assert.equal(digest, c.servers[id]:stats().digest)
      assert.equal("1", c:client(id):get("a", { read = "stale" }).value)
    end
  end)

  it("elects no other leader when the fixed leader is down", function()
    local c <close> = nodes.cluster { fixed_leader = "n2" }
    c:wait_leader()
    local term = c.servers.n1:status().term
    c:crash("n2")
    never(function()
      for _, id in ipairs { "n1", "n3" } do
        local status = c.servers[id]:status()
        if status.role ~= "follower" or status.term ~= term then return true end
      end
    end)
  end)

  it("has no leader when the fixed leader has lost its data #long", function()
    local c <close> = nodes.cluster { fixed_leader = "n2" }
    c:wait_leader()
    c:wait_applied("n1", c:client("n2"):put("a", "1").index)
    c:crash("n2")
    c:start("n2")
    never(function() return c:client("n2"):put("a", "2").ok end)
    assert.equal("1", c:client("n1"):get("a", { read = "stale" }).value)
  end)
end)

describe("a healthy cluster", function()
  local c, leader, followers

  setup(function()
    c = nodes.cluster { fixed_leader = "n2" } -- a stall of the machine cannot change this leader
    leader, followers = c:wait_leader()
  end)
  teardown(function() c:__close() end)

  it("redirects writes at a follower to the leader, with path and query "
    .. "[TestCluster_M1_WriteToFollower_ReturnsRedirect]", function()
    local client = c:client(followers[1])
    local response = client:http("PUT", "/kv/a%2Fb?mode=sync", { body = '{"value":"1"}', follow = false })
    assert.equal(307, response.status)
    assert.equal(("http://%s/kv/a%%2Fb?mode=sync"):format(c.peers[leader]), response.headers.location)
    assert.matches(('"err_code":"not_leader",.*"leader_hint":{"leader_id":"%s","leader_addr":"%s"}'):format(leader,
      c.peers[leader]), response.body)
    assert.equal("not_found", client:get("a/b").err_code)
    assert.equal(200, client:http("PUT", "/kv/a%2Fb", { body = '{"value":"1"}' }).status)
    assert.equal("1", client:get("a/b").value)
  end)

  it("redirects writes at a follower, but not reads", function()
    local client = c:client(followers[2])
    local rows = {
      { 307, "PUT", "/kv/k", '{"value":"1"}' }, { 307, "DELETE", "/kv/k" },
      { 307, "POST", "/kv/cas", '{"key":"k","expected":"","value":"1"}' },
      { 307, "POST", "/kv/mput", '{"entries":[{"key":"k","value":"1"}]}' },
      { 307, "POST", "/kv/mdelete", '{"keys":["k"]}' },
      { 404, "GET", "/kv/k" }, { 404, "HEAD", "/kv/k" }, { 200, "POST", "/kv/mget", '{"keys":["k"]}' },
      { 200, "GET", "/kv?prefix=k" }, { 200, "GET", "/status" }, { 200, "GET", "/readyz" },
    }
    for _, row in ipairs(rows) do
      local response = client:http(row[2], row[3], { body = row[4], follow = false })
      assert.equal(row[1], response.status, row[2] .. " " .. row[3])
    end
  end)

  it("delays a read with min_index at a follower until that index is applied", function()
    local next_index = c.servers[leader]:status().last_applied + 1
    local waiting = task.spawn(function()
      return c:client(followers[1]):get("min", { read = "stale", min_index = next_index })
    end)
    assert.equal(next_index, c:client(leader):put("min", "1").index)
    assert.equal("1", waiting:join().value)
  end)

  it("reports peers only in the leader's status", function()
    local index = c:client(leader):put("a", "1").index
    for _, id in ipairs(followers) do c:wait_applied(id, index) end
    for _, id in ipairs(followers) do
      local peer = wait_until(function()
        local peer = c:client(leader):status().peers[id]
        return peer.last_contact_ms < 1000 and peer
      end)
      assert.same({ index, index + 1 }, { peer.match_index, peer.next_index })
      assert.is_nil(next(c:client(id):status().peers))
    end
  end)

  it("returns the latest acknowledged value to a linearizable read at any node "
    .. "[TestDKV_M4_ReadIndex_ReadWaitsForCommitAndApply]", function()
    local writer = c:client(leader)
    local readers = { c:client(followers[1]), c:client(followers[2]), c:client(leader) }
    for i = 1, 100 do
      local written = writer:put("a", tostring(i))
      for _, reader in ipairs(readers) do
        local read = reader:get("a")
        assert.equal(tostring(i), read.value)
        assert.is_true(read.index >= written.index)
      end
    end
  end)

  it("rejects messages from non-members and other clusters with 403, and bad JSON with 400", function()
    local term = c.servers[leader]:status().term
    local client = c:client(leader)
    local heartbeat <const> = '{"leader_id":"%s","term":99,"prev_log_index":0,"prev_log_term":0,"leader_commit":0,'
      .. '"entries":[]%s}'
    local rows = {
      { 403, heartbeat:format("n9", "") },
      { 403, heartbeat:format(leader, "") }, -- this message names the receiver as its sender
      { 403, heartbeat:format(followers[1], ',"cluster":"0123456789abcdef"') },
      { 400, "{" },
    }
    for _, row in ipairs(rows) do
      local options = { body = row[2], headers = { ["Content-Type"] = "application/json" } }
      assert.equal(row[1], client:http("POST", "/raft/append_entries", options).status, row[2])
    end
    assert.equal(term, c.servers[leader]:status().term)
    assert.equal(leader, (c:wait_leader()))
  end)
end)

describe("a cluster that loses its leader", function()
  it("elects another leader in a later term [TestCluster_M2_LeaderCrash_NewLeaderElected]", function()
    local c <close> = nodes.cluster()
    local first = c:wait_leader()
    local term = c.servers[first]:status().term
    c:crash(first)
    local second = c:wait_leader()
    assert.not_equal(first, second)
    assert.is_true(c.servers[second]:status().term > term)
  end)

  it("keeps acknowledged writes and accepts new writes [TestCluster_M2_WriteAfterFailover_Succeeds]", function()
    local c <close> = nodes.cluster()
    local first = c:wait_leader()
    assert.is_true(c:client(first):put("before", "1").ok)
    c:crash(first)
    local second, followers = c:wait_leader()
    assert.is_true(c:client(second):put("after", "2").ok)
    for _, id in ipairs { second, followers[1] } do
      assert.same({ before = "1", after = "2" }, c:client(id):mget({ "before", "after" }).values)
    end
  end)

  it("accepts the old leader as a follower and brings it up to date, even if it has lost its data", function()
    local c <close> = nodes.cluster()
    local first = c:wait_leader()
    c:client(first):put("a", "1")
    c:crash(first)
    local second = c:wait_leader()
    local term = c.servers[second]:status().term
    local index = c:client(second):put("b", "2").index
    c:start(first)
    c:wait_applied(first, index)
    assert.equal(c.servers[second]:stats().keys_digest, c.servers[first]:stats().keys_digest)
    assert.equal(second, (c:wait_leader()))
    assert.equal(term, c.servers[first]:status().term)
  end)
end)

describe("a cluster without a majority", function()
  -- Stops the leader and one follower. Waits until the remaining follower knows no leader, and returns a client that
  -- is connected to it.
  local function lone_follower(c, key, value)
    local leader, followers = c:wait_leader()
    c:wait_applied(followers[1], c:client(leader):put(key, value).index)
    assert.equal(value, c:client(followers[1]):get(key, { read = "readindex" }).value)
    c:crash(leader)
    c:crash(followers[2])
    wait_until(function() return c.servers[followers[1]]:status().leader_id == "" end)
    return c:client(followers[1])
  end

  it("answers stale reads, and rejects linearizable reads and writes with no_leader "
    .. "[TestDKV_M4_ReadPolicySwitch]", function()
    local c <close> = nodes.cluster { request_timeout_ms = 2000 }
    local client = lone_follower(c, "a", "1")
    local refused <const>, why <const> = client:get("a", { read = "readindex" })
    assert.same({ nil, "no_leader" }, { refused, why })
    local raw <const> = client:http("GET", "/kv/a?read=readindex")
    assert.equal(503, raw.status)
    assert.matches('"leader_hint":{"leader_id":"","leader_addr":""}', raw.body, 1, true)
    assert.equal("1", client:get("a", { read = "stale" }).value)
    local response = client:http("PUT", "/kv/a", { body = '{"value":"2"}' })
    assert.same({ 503, "1" }, { response.status, response.headers["retry-after"] })
    local not_ready = client:readyz()
    assert.same({ 503, "not_ready", "no_leader", "no leader is known; if this persists, check that a majority of " ..
      "the members is running, and that they can reach each other" },
      { not_ready.status, not_ready.err_code, not_ready.reason, not_ready.err_msg })
    assert.is_true(client:healthz().ok)
  end)

  it("uses the node's read policy unless the request specifies one", function()
    local c <close> = nodes.cluster { read_policy = "stale", request_timeout_ms = 2000 }
    local client = lone_follower(c, "a", "1")
    assert.equal("1", client:get("a").value)
    assert.equal("no_leader", (select(2, client:get("a", { read = "readindex" }))))
  end)
end)

describe("a request in progress when its leader loses the followers", function()
  local PIPELINED <const> = 20

  -- Stops the followers of a leader, then sends pipelined writes and a read to this leader. These requests cannot
  -- succeed until the leader has a majority again. The nodes have data directories in `dir`, because a majority without
  -- its data could never elect a leader again.
  local function cut_off_leader(dir, options)
    local own <const> = {}
    for _, id in ipairs { "n1", "n2", "n3" } do own[id] = { data = dir.path .. "/" .. id } end
    local c = nodes.cluster(options, own)
    local leader, followers = c:wait_leader()
    assert.is_true(c:client(leader):put("k", "before").ok)
    for _, id in ipairs(followers) do c:crash(id) end
    local requests = {}
    for i = 1, PIPELINED do requests[i] = http.request("PUT /kv/k" .. i, '{"value":"v"}') end
    requests[#requests + 1] = http.request("GET /kv/k20")
    local connection = c:connect(leader)
    connection:start(table.concat(requests))
    wait_until(function() return c.servers[leader]:status().role ~= "leader" end)
    return c, connection, leader, followers
  end

  it("is answered once, with its real result, when the leader is elected again #long", function()
    local dir <close> = directory.new()
    -- With this election timeout, the leader appends the writes before it steps down, even on a busy machine.
    local options <const> = { request_timeout_ms = 60000, election_ms = "1000-1500" }
    local c <close>, connection, leader, followers = cut_off_leader(dir, options)
    c:start(followers[1])
    -- The restarted follower lacks the new entries, so only the old leader can win the election.
    assert.equal(leader, (c:wait_leader()))
    for i = 1, PIPELINED do
      local response = connection:receive()
      assert.same({ 200, '{"ok":true}' }, { response.status, response.body }, "write " .. i)
    end
    assert.matches('^{"ok":true,"value":"v",', connection:receive().body)
    connection:send(http.request("GET /healthz"))
    assert.matches('"role":"leader"', connection:receive().body)
  end)

  it("is answered once, with an error, when no leader is elected in time #long", function()
    local dir <close> = directory.new()
    local _ <close>, connection = cut_off_leader(dir, { request_timeout_ms = 1000 })
    for i = 1, PIPELINED do
      local response = connection:receive()
      assert.equal(504, response.status, "write " .. i)
      assert.matches('"err_code":"timeout".*may apply it twice', response.body)
    end
    assert.equal(503, connection:receive().status)
    connection:send(http.request("GET /healthz"))
    assert.matches('"ok":true', connection:receive().body)
  end)
end)

describe("a value", function()
  it("is replicated even to a node that would reject it from a client as too large", function()
    local c <close> = nodes.cluster({ fixed_leader = "n1" }, { n2 = { max_body_bytes = 100 } })
    c:wait_leader()
    local value = ("v"):rep(500000)
    local index = c:client("n1", { timeout_ms = 10000 }):put("big", value).index
    c:wait_applied("n2", index)
    assert.equal(value, c:client("n2"):get("big", { read = "stale" }).value)
    assert.equal("too_large", c:client("n2"):put("big", value).err_code)
  end)
end)

describe("clients that take all connections of all nodes", function()
  it("do not prevent the members from connecting to each other", function()
    local c <close> = nodes.cluster { max_connections = 1 }
    for _, id in ipairs { "n1", "n2", "n3" } do c:crash(id) end
    for _, id in ipairs { "n1", "n2", "n3" } do
      c:start(id)
      c:connect(id)
    end
    local client = c:connect(c:wait_leader())
    client:send(http.request "GET /status")
    local response = client:receive()
    assert.equal(503, response.status)
    assert.matches('"err_code":"overloaded"', response.body)
  end)
end)

describe("the nodes of two clusters", function()
  it("do not form one cluster, even if they use the same addresses", function()
    local c <close> = nodes.cluster()
    c:wait_leader()
    c:crash("n3")
    local stranger <close> = assert(server.start {
      id = "x3", listen = c.peers.n3, peers = { n1 = c.peers.n1, n2 = c.peers.n2, x3 = c.peers.n3 },
      heartbeat_ms = 30, election_ms = "200-400",
    })
    local leader = c:wait_leader()
    local term = c.servers[leader]:status().term
    never(function()
      local status = stranger:status()
      return status.leader_id ~= "" or status.role == "leader" or status.commit_index > 0
    end)
    assert.equal(leader, (c:wait_leader()))
    assert.equal(term, c.servers[leader]:status().term)
  end)
end)

describe("a leader that is stopped", function()
  it("transfers leadership first, so that the next write does not wait for an election timeout", function()
    local slow <const> = { election_ms = "30000-30001" }
    local c <close> = nodes.cluster(nil, { n2 = slow, n3 = slow })
    assert.equal("n1", (c:wait_leader()))
    assert.is_true(c.servers.n1:stop(2000))
    c:crash("n1")
    local second = wait_until(function() return c:leader() end)
    assert.is_true(c:client(second):put("a", "1").ok)
  end)

  it("is not ready while it stops, even during the leadership transfer", function()
    local c <close> = nodes.cluster({ enable_faults = true, election_ms = "20000-20001" },
      { n1 = { election_ms = "1000-1001" } })
    local first, others = c:wait_leader()
    for _, id in ipairs(others) do c.servers[first]:fault_drop_next(id, "timeout_now", 100) end
    local client = c:client(first)
    assert.is_true(client:readyz().ok)
    local stopping = task.spawn(function() return c.servers[first]:stop(2000) end)
    local response = wait_until(function()
      local response = client:readyz()
      return response and not response.ok and response
    end)
    assert.same({ "not_ready", "stopping" }, { response.err_code, response.reason })
    assert.matches("\nkvserver_ready 0\n", client:http("GET", "/metrics").body)
    stopping:cancel()
  end)

  it("stops at the end of its grace period, even if a write still waits for followers that are down", function()
    local c <close> = nodes.cluster { fixed_leader = "n1", election_ms = "2000-2001" }
    c:wait_leader()
    c:crash "n2"
    c:crash "n3"
    local client <const> = c:client "n1"
    local writer <const> = task.spawn(function() client:put("a", "1") end)
    wait_until(function() return c.servers.n1:status().last_index > c.servers.n1:status().commit_index end)
    local stopping <const> = task.spawn(function() return c.servers.n1:stop(50) end)
    wait_until(function() return stopping:status() == "done" end)
    writer:cancel()
  end)

  it("answers all writes in progress before it exits", function()
    local c <close> = nodes.cluster()
    local first = c:wait_leader()
    local connected, writers, is_stopping = 0, {}, false
    for i = 1, 20 do
      writers[i] = task.spawn(function()
        local client = c:client(first)
        assert.is_true(client:put("k" .. i, "v").ok)
        connected = connected + 1
        while not is_stopping do -- a later request could cross the FIN of the node, and would get no response
          local result, why, text = client:put("k" .. i, "v")
          if not (result and result.ok) then return result and result.err_code or why, text end
        end
        return "ok"
      end)
    end
    wait_until(function() return connected == #writers end)
    is_stopping = true
    assert.is_true(c.servers[first]:stop(2000))
    for i, writer in ipairs(writers) do
      local outcome, text = writer:join() -- each of these errors guarantees that the write had no effect
      local is_known = outcome == "ok" or outcome == "no_leader" or outcome == "not_leader" or outcome == "overloaded"
      assert.is_true(is_known, ("writer %d: %s %s"):format(i, outcome, text))
    end
  end)
end)
