-- Links lose single connections, one direction, or only large messages, and report nothing. The scenario would fail if:
--
--   * writes did not return while the fault lasts
--   * a leader that cannot deliver its entries won the next election
--   * a node reported that it is ready, but could not read or write
--   * a leader stepped down although it could commit
--
--     kvserver --script spec/suites/silent_links.lua --seeds 1..2000
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local LANES <const> = { "control", "entries", "snapshot" }
local ANY_BYTES <const>, PACKET_BYTES <const> = 1, 1400
local LARGE <const> = ("L"):rep(2 * PACKET_BYTES)
local FAULTS_PER_RUN <const> = 2
-- Two connections time out, a leader is elected, and the followers find out whether it serves them.
local RECOVERY_MS <const> = 14000
local REQUEST_MS <const> = 1000

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(4) == 1 and 5 or 3, seed = seed, connections = true,
    options = { heartbeat_ms = 100, election_ms = "400-600", request_timeout_ms = REQUEST_MS, forward_writes = true },
    snapshot_threshold = random(2) == 1 and 0 or random(5, 20), snapshot_tail = random(0, 3), catch_up_bytes = 0,
    sync_us = random(100, 8000), net = { delay_us = random(50, 3000), jitter_us = random(100, 5000) },
  }
end

local function draw(list)
  return list[math.random(#list)]
end

local function expect(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s (at %.0f ms)"):format(rule, text:format(...), kv.now()) }, 0) end
end

local function silence(c, from, to, kinds, bytes)
  for _, kind in ipairs(kinds) do c.world.inner:silence(from.number, to.number, kind, bytes) end
end

-- `deposes`: another node must lead afterwards; otherwise the term must stay. `is_brief`: new connections work, so all
-- nodes must become ready.
local FAULTS <const> = {
  { name = "the leader loses large messages", deposes = true, cause = function(c, leader)
    for _, node in ipairs(c:others(leader)) do silence(c, leader, node, LANES, PACKET_BYTES) end
  end },
  { name = "the leader loses all entries", deposes = true, cause = function(c, leader)
    for _, node in ipairs(c:others(leader)) do silence(c, leader, node, { "entries" }, ANY_BYTES) end
  end },
  { name = "one follower gets nothing, and the others no large messages", deposes = true,
    cause = function(c, leader, follower)
      for _, node in ipairs(c:others(leader)) do
        silence(c, leader, node, LANES, node == follower and ANY_BYTES or PACKET_BYTES)
      end
    end },
  { name = "the leader receives nothing", deposes = true, cause = function(c, leader)
    for _, node in ipairs(c:others(leader)) do c.net:oneway(node, leader) end
  end },
  { name = "the leader receives no connections", deposes = true, cause = function(c, leader)
    c.net:block_incoming(leader, { silent = draw { true, false }, clients = draw { true, false } })
  end },
  { name = "a follower gets no large messages", cause = function(c, leader, follower)
    silence(c, leader, follower, LANES, PACKET_BYTES)
  end },
  { name = "a follower cannot connect to the leader", cause = function(c, leader, follower)
    silence(c, follower, leader, LANES, ANY_BYTES)
  end },
  { name = "the leader receives nothing from a follower", cause = function(c, leader, follower)
    c.net:oneway(follower, leader)
  end },
  { name = "the open connections for entries fall silent", is_brief = true, cause = function(c, leader)
    for _, node in ipairs(c:others(leader)) do silence(c, leader, node, { "entries" }) end
  end },
  { name = "one connection falls silent", is_brief = true, cause = function(c, leader, follower)
    local ends <const> = draw { { leader, follower }, { follower, leader } }
    silence(c, ends[1], ends[2], { draw { "control", "forwarding" } })
  end },
}

local function succeeds(node, method, target, body)
  local response <const> = node:http(method, target, { body = body, timeout_ms = 3 * REQUEST_MS })
  return response ~= nil and response.status == 200
end

local function write(node, prefix)
  return succeeds(node, "PUT", ("/kv/%s?raw"):format(node.id), (prefix or "") .. kv.now())
end

-- The leader answers linearizable reads for a follower that is behind. Only a stale read shows whether the node's own
-- state, on which its watchers depend, has the committed entries.
local function read(c, node)
  local target <const>, committed = "/kv/" .. node.id, 0
  for _, member in ipairs(c:nodes()) do committed = math.max(committed, member:status().commit_index) end
  if not succeeds(node, "GET", target) then return false end
  return succeeds(node, "GET", ("%s?read=stale&min_index=%d"):format(target, committed))
end

-- A small snapshot can bring a node up to date although its connection for entries is silent. Only the next entry can
-- show that to the node. Then it must soon serve again, or say that it does not.
local function notices_in_time(c, node)
  local status <const> = node:status()
  if status.last_index ~= status.snapshot_index then return false end
  kv.sleep "2s"
  return not succeeds(node, "GET", "/readyz") or read(c, node)
end

local function check_service(c, must_be_ready)
  local serving = 0
  for _, node in ipairs(c:nodes()) do
    if succeeds(node, "GET", "/readyz") then
      expect(write(node), "readiness", "%s is ready, but cannot write", node.id)
      local reads <const> = read(c, node)
      expect(reads or notices_in_time(c, node), "readiness", "%s is ready, but cannot read", node.id)
      if reads then serving = serving + 1 end
    end
  end
  expect(serving >= must_be_ready, "liveness", "%d nodes serve instead of %d", serving, must_be_ready)
end

local function suffer(c, fault)
  local leader <const>, term <const> = c:leader()
  local follower <const> = draw(c:others(leader))
  local until_ms <const> = kv.now() + RECOVERY_MS
  kv.mark("%s (leader %s, follower %s)", fault.name, leader.id, follower.id)
  fault.cause(c, leader, follower)
  write(leader, LARGE)
  write(follower)
  local is_idle <const> = math.random(2) == 1
  while kv.now() < until_ms do
    kv.sleep "500ms"
    if not is_idle then write(draw(c:nodes())) end
    local status <const> = leader:status()
    expect(fault.deposes or status.term == term, "leadership", "%s was deposed without need", leader.id)
    expect(status.role ~= "leader" or status.term == term, "leadership", "%s has won again", leader.id)
  end
  check_service(c, #c:nodes() - (fault.is_brief and 0 or 1))
  c.net:heal()
  c.world.inner:heal()
  kv.sleep "4s" -- connections that are already silent must time out
  c:wait_ready { within = "20s" }
  check_service(c, #c:nodes())
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "2m" }

kv.scenario("service returns although links fail in silence, and a ready node serves", OPTIONS, function(c)
  check_service(c, #c:nodes())
  for _ = 1, FAULTS_PER_RUN do suffer(c, draw(FAULTS)) end
  c:wait_converged()
  check.same_state(c)
end)
