-- Clients do not notice that the disk of one member is slow, hangs or is full. Like the client of etcd, they take the
-- nodes in turn, do not avoid the sick one, and never retry. They use all three APIs; even seeds have tokens.
-- The scenario would fail if:
--
--   * a call failed, or took longer than BOUND_MS, although a majority was healthy
--   * a read missed a write, or a node showed a lower revision than before
--   * a node accepted a removed token, or refused a new one
--   * a node still passed reads to the leader after it had recovered
--
--     kvserver --script spec/suites/sick_member.lua --seeds 1..1000
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"
local types = require "kvserver.types"

local BOUND_MS <const> = 250
local SICK_MS <const> = 3500 -- longer than a node without entries keeps its watches
local CALLERS <const> = 3

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(4) == 1 and 5 or 3, seed = seed, connections = true,
    options = { heartbeat_ms = 100, election_ms = "400-600", forward_writes = true, tokens = seed % 2 == 0 or nil },
    segment_bytes = 1 << 12, snapshot_threshold = random(2) == 1 and 100000 or random(50, 200),
    sync_us = random(100, 4000), net = { delay_us = random(50, 2000), jitter_us = random(100, 2000) },
    inflight_max = 1 << random(1, 5),
  }
end

local function expect(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s (at %.0f ms)"):format(rule, text:format(...), kv.now()) }, 0) end
end

-- ---- callers ----

-- A caller has its own `key`, whose last `value` it knows. All callers share `run`.
local Caller = {}
Caller.__index = Caller

function Caller:send(method, target, body, status)
  local began_ms <const> = kv.now()
  local headers <const> = { ["X-Token"] = self.token, ["Grpc-Metadata-hasleader"] = "true" }
  local response <const> = self.node:http(method, target, { body = body, headers = headers, timeout_ms = 10000 }) or {}
  expect(response.status == (status or 200), "answers", "%s %s at %s gets %s %s", method, target, self.node.id,
    response.status, response.body)
  expect(kv.now() - began_ms <= BOUND_MS, "answers", "%s %s at %s takes %.0f ms", method, target, self.node.id,
    kv.now() - began_ms)
  return response.body
end

function Caller:call_etcd(path, message)
  local revisions <const> = self.run.revisions
  local floor <const> = revisions[self.node] or 0
  local reply = json.decode(self:send("POST", "/v3/" .. path, json.encode(message)))
  reply = reply.result or reply
  local revision <const> = tonumber(reply.header.revision)
  expect(revision >= floor, "old revision", "%s at %s shows %d, after %d", path, self.node.id, revision, floor)
  revisions[self.node] = math.max(revision, revisions[self.node] or 0)
  return reply
end

local function value_in_range(reply)
  local entry <const> = reply.kvs and reply.kvs[1]
  if not entry then return nil end
  expect(tonumber(reply.header.revision) >= tonumber(entry.mod_revision), "old revision",
    "a read at the revision %s shows a write of %s", reply.header.revision, entry.mod_revision)
  return types.base64_decode(entry.value)
end

local WRITES <const> = {
  function(self) self:send("PUT", "/kv/" .. self.key .. "?raw", self.value) end,
  function(self) self:send("PUT", "/v1/kv/" .. self.key, self.value) end,
  function(self) self:call_etcd("kv/put", { key = self.wire_key, value = types.base64_encode(self.value) }) end,
}

-- Each of these linearizable reads returns the value.
local READS <const> = {
  function(self) return self:send("GET", "/kv/" .. self.key .. "?raw") end,
  function(self) return json.decode(self:send("GET", "/kv?prefix=" .. self.key)).entries[1].value end,
  function(self)
    return json.decode(self:send("POST", "/kv/mget", json.encode { keys = { self.key } })).values[self.key]
  end,
  function(self) return self:send("GET", "/v1/kv/" .. self.key .. "?raw") end,
  function(self) return value_in_range(self:call_etcd("kv/range", { key = self.wire_key })) end,
  function(self)
    local reply <const> = self:call_etcd("kv/txn", { success = { { request_range = { key = self.wire_key } } } })
    return value_in_range(reply.responses[1].response_range)
  end,
}

local OTHER_CALLS <const> = {
  function(self) self:call_etcd("lease/keepalive", { ID = self.lease }) end,
  function(self) self:call_etcd("lease/timetolive", { ID = self.lease }) end,
  function(self) self:call_etcd("lock/unlock", { key = types.base64_encode "lock/1" }) end,
  function(self) self:send("POST", "/v3/cluster/member/list", '{"linearizable":true}') end,
  function(self) self:send("GET", "/v1/session/list") end,
}

function Caller:at_next_node(calls)
  local run <const>, nodes <const> = self.run, self.run.c:nodes()
  run.turn = run.turn % #nodes + 1
  self.node = nodes[run.turn]
  return calls[math.random(#calls)](self)
end

function Caller:check_value(value)
  expect(value == self.value, "old revision", "%s shows %s, not %s", self.node.id, value, self.value)
end

function Caller:work()
  self.lease = self:call_etcd("lease/grant", { TTL = 600 }).ID
  while not self.run.is_over do
    self.value = ("%.0f"):format(kv.now())
    self:at_next_node(WRITES)
    if math.random(3) == 1 then -- at the node that has answered the write
      self:check_value(value_in_range(self:call_etcd("kv/range", { key = self.wire_key, serializable = true })))
    end
    self:check_value(self:at_next_node(READS))
    if math.random(3) == 1 then self:at_next_node(OTHER_CALLS) end
    self.run.c.world:sleep(math.random(1, 80))
  end
end

local function new_caller(run, key, token, node)
  return setmetatable({ run = run, key = key, wire_key = types.base64_encode(key), token = token, node = node }, Caller)
end

-- ---- the sick member ----

-- Each function begins or ends a fault.
local FAULTS <const> = {
  { name = "is slow", set = function(world, number, on) world:sync_latency(number, on and 600 or 0) end },
  { name = "hangs", set = function(world, number, on) world:hang_disk(number, on) end },
  { name = "is full", set = function(world, number, on) world:set_free_space(number, on and 0 or nil) end },
}

-- Replaces the token `old` while the sick node cannot learn of it.
local function check_tokens(run, sick, old)
  local leader <const>, headers <const> = run.c:wait_leader(), { ["X-Token"] = run.token }
  local created <const> = leader:http("POST", "/tokens", { body = '{"id":"new","admin":true}', headers = headers })
  expect(leader:http("DELETE", "/tokens/old", { headers = headers }).status == 200, "answers", "a token stays")
  for _, use in ipairs { { json.decode(created.body).secret, 200 }, { old, 401 } } do
    local caller <const> = new_caller(run, "t", use[1], sick)
    caller:send("PUT", "/kv/t?raw", "v", use[2])
    caller:send("GET", "/kv/t", nil, use[2])
    caller:send("POST", "/v3/kv/range", json.encode { key = caller.wire_key, serializable = true }, use[2])
  end
end

local function passed_reads(run, node)
  local metrics <const> = new_caller(run, "", run.token, node):send("GET", "/metrics")
  return tonumber(metrics:match "\nkvserver_reads_passed_total (%d+)")
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "2m" }

kv.scenario("clients do not notice the sick disk of a follower", OPTIONS, function(c)
  local leader <const>, has_tokens <const> = c:wait_leader(), c.world.config.options.tokens
  local sick <const>, fault <const> = c:others(leader)[1], FAULTS[kv.seed() % #FAULTS + 1]
  local run <const> = { c = c, turn = 0, revisions = {} }
  run.token = has_tokens and c:create_token { id = "app", admin = true }
  local old_token <const> = has_tokens and c:create_token { id = "old", admin = true }
  c:wait_ready()
  kv.sleep "300ms"
  local callers <const> = {}
  for i = 1, CALLERS do callers[i] = kv.spawn(Caller.work, new_caller(run, "k" .. i, run.token, leader)) end
  c.world:sleep(math.random(200, 500))

  kv.mark("the disk of %s %s", sick.id, fault.name)
  fault.set(c.world.inner, sick.number, true)
  local early_ms <const> = math.random(SICK_MS)
  c.world:sleep(early_ms)
  if has_tokens then check_tokens(run, sick, old_token) end
  c.world:sleep(SICK_MS - early_ms)
  fault.set(c.world.inner, sick.number, false)

  local index <const> = leader:status().commit_index
  kv.eventually("the follower catches up", "20s", function() return sick:status().last_applied > index end)
  kv.sleep "2s"
  local passed <const> = passed_reads(run, sick)
  kv.sleep "1s"
  expect(passed_reads(run, sick) == passed, "answers", "%s still passes its reads to the leader", sick.id)
  run.is_over = true
  for _, caller in ipairs(callers) do caller:join() end
end)
