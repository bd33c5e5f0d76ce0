-- Counts the round trips between members that each ordinary call takes, in virtual time. A needless round trip gives no
-- wrong result, so no check of consistency finds it.
local etcd = require "spec.support.etcd"
local grpc = require "spec.support.grpc"

local ROUND_TRIP_MS <const> = 60
local IDLE_MS <const> = 300 -- longer than a node trusts its tokens (src/httpapi/access/trust.h)
local START_REVISION <const>, CANCEL <const>, PROGRESS <const> = 3, 2, 3

-- A budget has the round trips at the leader, at a follower of three voters, and at a follower of five. `token` is
-- added if the call has a token, and the node has been idle.
local OPEN <const> = { 0, 0, 0 }
local READ <const> = { 1, 1, 2 }
local WRITE <const> = { 1, 2, 2 }
local LOCAL <const> = { 0, 0, 0, token = READ }
local AT_LEADER <const> = { 0, 1, 1, token = { 1, 1, 1 } }
local TWO_READS <const> = { 2, 2, 4 }
local EVENT <const> = { 1, 1.5, 1.5 } -- from the start of a write at the leader

-- A call gets the cluster and the options of a request. It prepares, and returns the function that is measured.

-- The result of `prepare` replaces "$" in the line.
local function http(line, body, prepare)
  return function(c, at)
    local filled <const> = prepare and line:gsub("%$", (prepare(c))) or line
    return function()
      local response <const> = c:ask(filled, body, at)
      assert(response.status < 300, response.body)
    end
  end
end

local function gateway(path, message)
  return function(c, at)
    local made <const> = type(message) == "function" and message(c) or message
    return function() c:call(path, made, at) end
  end
end

local function revision(c) return c:put("a", "1") end
local function previous_revision(c) return revision(c) - 1 end
local function lease(c) return c:call("lease/grant", { TTL = 3600 }).ID end
local function of_lease(c) return { ID = lease(c) } end
local function session(c) return c:session() end
local function contender(c)
  local id <const> = lease(c)
  return { name = ("%016d"):format(id), lease = id } -- these digits are valid Base64
end
local function winner(c)
  local request <const> = contender(c)
  local leader <const> = c:call("election/campaign", request).leader
  leader.name = request.name
  return { leader = leader }
end

local function blocking(line)
  return function(c, at)
    local outcome <const> = c:send(line .. revision(c), nil, at)
    return function()
      c:begin("kv/put", { key = "a", value = "1" })
      assert.equal(200, c:await(outcome).status)
    end
  end
end

local function next_holder(c, at)
  local first <const> = contender(c)
  local key <const> = c:call("lock/lock", first).key
  local outcome <const> = c:begin("lock/lock", { name = first.name, lease = lease(c) }, at)
  return function()
    c:begin("lock/unlock", { key = key })
    assert.equal(200, c:await(outcome).status)
  end
end

local function open(c, at, name)
  return grpc.connect(c, at.node):open(name, table.unpack(c.token and { "token", c.token } or {}))
end

local function receive(stream, count)
  for _ = 1, 1000 do
    count = count - #stream:read(1)
    if count == 0 then return end
  end
  error("messages are missing; status: " .. stream:status())
end

local function rpc(name, message)
  return function(c, at)
    local made <const> = type(message) == "function" and message(c) or message
    return function() receive(open(c, at, name):send(made, true), 1) end
  end
end

local function new_watch() return { { "quiet" } } end
local function resumed_watch(c) return { { "quiet", [START_REVISION] = revision(c) + 1 } } end
local function cancel() return { [CANCEL] = { 0 } } end
local function progress() return { [PROGRESS] = {} } end

-- Sends groups of requests on a stream that has a watch. Each group waits for the responses to the one before it.
local function on_stream(...)
  local groups <const> = { ... }
  return function(c, at)
    local stream <const>, texts <const> = open(c, at, "Watch/Watch"), {}
    receive(stream:send(new_watch()), 1)
    for i, group in ipairs(groups) do
      for _, make in ipairs(group) do texts[i] = (texts[i] or "") .. grpc.message(make(c)) end
    end
    return function()
      for i, group in ipairs(groups) do receive(stream:write(texts[i]), #group) end
    end
  end
end

local function watch_event(c, at)
  local stream <const> = open(c, at, "Watch/Watch")
  receive(stream:send { { "a" } }, 1)
  return function()
    c:begin("kv/put", { key = "a", value = "1" })
    receive(stream, 1)
  end
end

local function json_watches(c, at)
  local requests <const> = {
    { create_request = { key = "quiet", start_revision = revision(c) } }, { create_request = { key = "quiet" } },
    { cancel_request = { watch_id = 0 } },
  }
  return function()
    local connection <const> = c:stream("watch", requests, at).connection
    assert(c.world:run(1000, function() return connection:read():find "canceled" ~= nil end))
  end
end

local CALLS <const> = {
  { "native get", READ, http "GET /kv/a" },
  { "native stale get", LOCAL, http "GET /kv/a?read=stale" },
  { "native stale get with min_index", LOCAL, http("GET /kv/a?read=stale&min_index=$", nil, revision) },
  { "native get at an index", READ, http("GET /kv/a?at=$", nil, revision) },
  { "native mget", READ, http("POST /kv/mget", '{"keys":["a","b"]}') },
  { "native list", READ, http "GET /kv?prefix=a" },
  { "native put", WRITE, http("PUT /kv/b", '{"value":"1"}') },
  { "native put with a TTL", WRITE, http("PUT /kv/b?ttl=1h", '{"value":"1"}') },
  { "native asynchronous put", AT_LEADER, http("PUT /kv/b?mode=async", '{"value":"1"}') },
  { "native cas", WRITE, http("POST /kv/cas", '{"key":"a","expected":"1","value":"1"}') },
  { "native add", WRITE, http("POST /kv/add", '{"key":"n"}') },
  { "native mput", WRITE, http("POST /kv/mput", '{"entries":[{"key":"b","value":"1"}]}') },
  { "native delete", WRITE, http "DELETE /kv/b" },
  { "native mdelete", WRITE, http("POST /kv/mdelete", '{"keys":["b"]}') },
  { "native delete of a prefix", WRITE, http "DELETE /kv?prefix=b" },
  { "native txn that reads", READ, http("POST /txn", '{"then":[{"get":"a"}]}') },
  { "native txn that writes", WRITE, http("POST /txn", '{"then":[{"get":"a"},{"put":"b","value":"1"}]}') },
  { "native lease grant", WRITE, http "POST /leases?ttl=1h" },
  { "native lease renewal", WRITE, http("POST /leases/$/renew", nil, lease) },
  { "native lease read", READ, http("GET /leases/$", nil, lease) },
  { "native lease revocation", WRITE, http("DELETE /leases/$", nil, lease) },
  { "native new watch", READ, http "GET /watch?key=a&wait=0ms" },
  { "native resumed watch", LOCAL, http("GET /watch?key=a&after=$", nil, previous_revision) },
  { "native event", EVENT, blocking "GET /watch?key=a&after=" },
  { "native status", LOCAL, http "GET /status" },
  { "native readiness", OPEN, http "GET /readyz" },

  { "etcd range", READ, gateway("kv/range", { key = "a" }) },
  { "etcd range over gRPC", READ, rpc("KV/Range", { "a" }) },
  { "etcd serializable range", LOCAL, gateway("kv/range", { key = "a", serializable = true }) },
  { "etcd range at a revision", READ, rpc("KV/Range", function(c) return { "a", [4] = revision(c) } end) },
  { "etcd put", WRITE, gateway("kv/put", { key = "b" }) },
  { "etcd put over gRPC", WRITE, rpc("KV/Put", { "b" }) },
  { "etcd delete", WRITE, gateway("kv/deleterange", { key = "b", prev_kv = true }) },
  { "etcd txn that reads", READ, gateway("kv/txn", { success = { { request_range = { key = "a" } } } }) },
  { "etcd txn that writes", WRITE, gateway("kv/txn", { success = { { request_put = { key = "b" } } } }) },
  { "etcd compaction", WRITE, rpc("KV/Compact", function(c) return { revision(c) } end) },
  { "etcd lease grant", WRITE, gateway("lease/grant", { TTL = 3600 }) },
  { "etcd keepalive", WRITE, rpc("Lease/LeaseKeepAlive", function(c) return { lease(c) } end) },
  { "etcd time to live", READ, gateway("lease/timetolive", of_lease) },
  { "etcd lease revocation", WRITE, gateway("lease/revoke", of_lease) },
  { "etcd free lock", WRITE, gateway("lock/lock", contender) },
  { "etcd unlock", WRITE, gateway("lock/unlock", function(c) return { key = winner(c).leader.key } end) },
  { "etcd lock after its release", { 2, 2.5, 3.5 }, next_holder }, -- an event, and a read that finds the lease alive
  { "etcd campaign", WRITE, gateway("election/campaign", contender) },
  { "etcd proclaim", WRITE, gateway("election/proclaim", winner) },
  { "etcd election leader", READ, gateway("election/leader", function(c) return { name = winner(c).leader.name } end) },
  { "etcd resign", WRITE, gateway("election/resign", winner) },
  { "etcd watches in one JSON body", READ, json_watches },
  { "etcd new watch on a new stream", TWO_READS, rpc("Watch/Watch", new_watch) }, -- one each for stream and watch
  { "etcd resumed watch on a new stream", READ, rpc("Watch/Watch", resumed_watch) },
  { "etcd new watches, together", READ, on_stream { new_watch, resumed_watch, new_watch } },
  { "etcd resumed watches, one by one", LOCAL, on_stream({ resumed_watch }, { resumed_watch }, { resumed_watch }) },
  { "etcd resumed watches and a cancel, together", LOCAL, on_stream { resumed_watch, cancel, resumed_watch } },
  { "etcd cancel", OPEN, on_stream { cancel } },
  { "etcd progress request", READ, on_stream { progress } },
  { "etcd event", EVENT, watch_event },
  { "etcd member list", OPEN, gateway "cluster/member/list" },
  { "etcd status", LOCAL, gateway "maintenance/status" },

  { "Consul get", READ, http "GET /v1/kv/a" },
  { "Consul stale get", LOCAL, http "GET /v1/kv/a?stale" },
  { "Consul list", READ, http "GET /v1/kv/a?recurse" },
  { "Consul blocking read of a changed key", READ, http("GET /v1/kv/a?index=$", nil, previous_revision) },
  { "Consul event", EVENT, blocking "GET /v1/kv/a?index=" },
  { "Consul put", WRITE, http("PUT /v1/kv/b", "1") },
  { "Consul cas", WRITE, http("PUT /v1/kv/a?cas=$", "1", revision) },
  { "Consul delete", WRITE, http "DELETE /v1/kv/b" },
  { "Consul txn that reads", READ, http("PUT /v1/txn", '[{"KV":{"Verb":"get","Key":"a"}}]') },
  { "Consul txn that writes", WRITE, http("PUT /v1/txn", '[{"KV":{"Verb":"set","Key":"b","Value":"MQ=="}}]') },
  { "Consul session creation", WRITE, http("PUT /v1/session/create", '{"TTL":"1h"}') },
  { "Consul session renewal", WRITE, http("PUT /v1/session/renew/$", nil, session) },
  { "Consul session read", READ, http("GET /v1/session/info/$", nil, session) },
  { "Consul session destruction", WRITE, http("PUT /v1/session/destroy/$", nil, session) },
  { "Consul acquire", WRITE, http("PUT /v1/kv/$?acquire=$", "1", session) },
  { "Consul leader", OPEN, http "GET /v1/status/leader" },
}

-- `make test` runs a place only if `tokens` equals its `quick_tokens`.
local PLACES <const> = {
  { name = "the leader", nodes = 3, role = "leader", quick_tokens = false },
  { name = "a follower of three voters", nodes = 3, role = "follower", quick_tokens = true },
  { name = "a follower of five voters", nodes = 5, role = "follower" },
}

for column, place in ipairs(PLACES) do
  for _, tokens in ipairs { false, true } do
    local tag <const> = tokens == place.quick_tokens and "" or " #long"
    describe(("%s tokens, at %s,%s"):format(tokens and "with" or "without", place.name, tag), function()
      local c
      lazy_setup(function()
        c = etcd.cluster {
          nodes = place.nodes, delay_forwarded = true, byte_ns = 0, sync_us = 100, snapshot_threshold = 0,
          options = { tokens = tokens, forward_writes = true },
        }
        if tokens then c.token = c:ask("POST /tokens", '{"id":"app","grants":{"":"rw"}}').json.secret end
        c.world:net { delay_us = ROUND_TRIP_MS * 1000 // 2, jitter_us = 0 }
        revision(c)
      end)
      lazy_teardown(function() c:__close() end)

      for _, row in ipairs(CALLS) do
        local name <const>, budget <const>, prepare <const> = table.unpack(row)
        local trips <const> = budget[column] + (tokens and budget.token and budget.token[column] or 0)
        it(("%s takes %g round trips"):format(name, trips), function()
          local call <const> = prepare(c, { node = c[place.role] })
          c:run(IDLE_MS)
          local began <const> = c.world:now()
          call()
          assert.near(trips, (c.world:now() - began) / ROUND_TRIP_MS, 0.2) -- with fewer, a confirmation is missing
        end)
      end
    end)
  end
end
