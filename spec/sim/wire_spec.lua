-- Tests worlds with `wire`: the TCP between their nodes (src/lab/sim/tcp.c), their recording, and their refusals.
local consul = require "spec.support.consul"
local json = require "kvserver.json"
local metrics = require "spec.support.metrics"
local sim = require "kvserver.sim"

local LANE_TIMEOUT_MS <const> = 3000

local function start(config)
  config = config or {}
  config.nodes, config.wire, config.byte_ns = 3, true, 0
  config.net = config.net or { delay_us = 500, jitter_us = 0 }
  local c <const> = consul.cluster(config)
  c.other = 6 - c.leader - c.follower
  assert.equal(200, c:ask("PUT /kv/k?raw", "v").status) -- opens the connections for entries
  c:run(100)
  return c
end

-- Runs the world until the condition holds, and returns the milliseconds that this took.
local function time_until(c, condition)
  local start_ms <const> = c.world:now()
  assert(c.world:run(70000, condition))
  return c.world:now() - start_ms
end

-- Writes a key, and returns how long the follower takes to get it.
local function replicate(c, value)
  local index <const> = c.world:status(c.leader).last_index + 1
  c:send("PUT /kv/k?raw", value or "v")
  return time_until(c, function() return select(4, c.world:position(c.follower)) >= index end)
end

-- Returns the leader's log events about its links: "link_down control", ...
local function link_events(c)
  local events <const> = {}
  for event, lane in c.world:log(c.leader):gmatch("(link_%l+) peer=n" .. c.follower .. " lane=(%l+)") do
    events[#events + 1] = event .. " " .. lane
  end
  return events
end

local function metric(c, n, name)
  return metrics.read(c:ask("GET /metrics", nil, { node = n }).body):value(name)
end

describe("a connection between wired nodes", function()
  it("repeats a lost packet after 200 ms, and then after twice the last wait", function()
    for cut_ms, expected_ms in pairs { [100] = 200, [300] = 600, [700] = 1400 } do
      local c <close> = start { options = { election_ms = "2000-3000" } }
      local index <const> = c.world:status(c.leader).last_index + 1
      c.world:cut(c.leader, c.follower)
      c:send("PUT /kv/k?raw", "v")
      c:run(cut_ms)
      c.world:reconnect(c.leader, c.follower)
      local ms <const> = time_until(c, function() return select(4, c.world:position(c.follower)) >= index end)
      assert.near(expected_ms, cut_ms + ms, 5)
      assert.same({}, link_events(c))
    end
  end)

  it("repeats a dropped SYN after 1 s", function()
    local c <close> = start { options = { forward_writes = true } }
    c.world:block_new(c.leader, "silent")
    local outcome <const> = c:send("PUT /kv/k?raw", "v", { node = c.follower })
    c:run(100)
    c.world:heal()
    local response <const>, ms <const> = c:await(outcome)
    assert.equal(200, response.status)
    assert.near(1000, 100 + ms, 10)
  end)

  it("is refused after one round trip by a firewall that leaves the open connections alone", function()
    local c <close> = start { options = { forward_writes = true }, net = { delay_us = 10000, jitter_us = 0 } }
    c.world:block_new(c.leader, "refused")
    local response <const>, ms <const> = c:ask("PUT /kv/k?raw", "v", { node = c.follower })
    assert.matches("connection refused", response.body)
    assert.near(20, ms, 2)
    assert.equal(200, c:ask("GET /kv/k", nil, { node = c.follower }).status)
  end)

  it("ends at once if its process is killed, but only by a timeout if its machine loses power", function()
    for fault, expected_ms in pairs { kill = 0, crash = LANE_TIMEOUT_MS } do
      local c <close> = start()
      c.world[fault](c.world, c.follower)
      assert.near(expected_ms, time_until(c, function() return link_events(c)[1] end), 60)
    end
  end)

  it("is reset when a repeated packet reaches a machine that has restarted", function()
    local c <close> = start()
    c.world:crash(c.follower)
    c:run(300)
    c.world:restart(c.follower)
    local function is_reset() return c.world:log(c.leader):find 'lane=control why="connection reset' end
    assert.near(600, 300 + time_until(c, is_reset), 60)
  end)

  it("repeats a packet that was in flight when its receiver lost power", function()
    local c <close> = start { options = { forward_writes = true, election_ms = "2000-3000" },
      net = { delay_us = 10000, jitter_us = 0 } }
    assert.equal(200, c:ask("PUT /kv/k?raw", "v", { node = c.follower }).status)
    local outcome <const> = c:send("PUT /kv/k?raw", "v", { node = c.follower })
    c:run(5)
    c.world:crash(c.leader)
    c:run(100)
    c.world:restart(c.leader)
    local response <const>, ms <const> = c:await(outcome)
    assert.matches("connection reset", response.body)
    assert.near(230, 105 + ms, 5)
  end)

  it("is reset if its process ends with unread bytes", function()
    local c <close> = start { options = { forward_writes = true } }
    assert.equal(200, c:ask("PUT /kv/k?raw", "v", { node = c.follower }).status)
    c.world:pause(c.leader)
    local outcome <const> = c:send("PUT /kv/k?raw", "v", { node = c.follower })
    c:run(10)
    c.world:kill(c.leader)
    local response <const>, ms <const> = c:await(outcome)
    assert.matches("connection reset", response.body)
    assert.near(0, ms, 2)
  end)

  it("stalls if only its acknowledgements are lost", function()
    local c <close> = start { options = { election_ms = "2000-3000" } }
    local index <const> = c.world:status(c.follower).last_index
    c.world:cut(c.follower, c.leader)
    c:run(300)
    assert.equal(200, c:ask("PUT /kv/k?raw", "v").status)
    c:run(500)
    assert.equal(index, c.world:status(c.follower).last_index)
  end)

  it("ends after 45 s of failed keepalive probes, and stays open while they succeed", function()
    local c <close> = start { options = { heartbeat_ms = 500, election_ms = "2000-3000", idle_timeout_ms = 600000 } }
    local function open_connections() return metric(c, c.follower, "kvserver_http_connections") end
    local before <const> = open_connections()
    c:run(50000)
    assert.equal(before, open_connections())
    assert.equal(200, c:ask("PUT /kv/k?raw", "v").status)
    c.world:silence(c.leader, c.follower, "entries")
    c:run(44000)
    assert.equal(before, open_connections())
    c:run(2000)
    assert.equal(before - 1, open_connections())
  end)

  it("falls silent alone, if a fault names its lane", function()
    for _, lane in ipairs { "control", "entries" } do
      local c <close> = start()
      c.world:silence(c.leader, c.follower, lane)
      c:send("PUT /kv/k?raw", "v")
      c:run(LANE_TIMEOUT_MS + 500)
      assert.same({ "link_down " .. lane, "link_up " .. lane }, link_events(c))
    end
  end)

  it("stalls at its first large write, if a fault names a size", function()
    local c <close> = start()
    c.world:silence(c.leader, c.follower, "entries", 1000)
    assert.near(0, replicate(c), 5)
    local index <const> = c.world:status(c.leader).last_index
    assert.equal(200, c:ask("PUT /kv/k?raw", ("v"):rep(1000)).status)
    c:run(1000)
    assert.equal(index, c.world:status(c.follower).last_index)
  end)

  it("shares the bandwidth of its link, so that heartbeats pass a large entry", function()
    local c <close> = start()
    c.world:use_production_sizes()
    c.world:net({ bandwidth = 100000 }, c.leader, c.follower)
    c.world:expect "no_election"
    local ms <const> = replicate(c, ("v"):rep(200000))
    assert.is_true(ms > 2000 and ms < 2200, tostring(ms))
    assert.not_matches("pre_vote", c.world:trace(4096))
  end)

  it("is not delayed by the backlog of a bandwidth that its link no longer has", function()
    local c <close> = start()
    c.world:net({ bandwidth = 100 }, c.leader, c.follower)
    assert.equal(200, c:ask("PUT /kv/k?raw", ("v"):rep(3000)).status)
    c:run(20000)
    c.world:net({ bandwidth = 10000000 }, c.leader, c.follower)
    assert.is_true(replicate(c) < LANE_TIMEOUT_MS + 500)
  end)

  it("delivers a write that exceeds its buffers, also to a node that pauses #long", function()
    local c <close> = start()
    c.world:use_production_sizes()
    c.world:pause(c.follower)
    for _ = 1, 10 do assert.equal(200, c:ask("PUT /kv/k?raw", ("v"):rep(1000000)).status) end
    c.world:resume(c.follower)
    assert.is_true(replicate(c) < 500)
    assert.same({}, link_events(c))
  end)

  it("loses no bytes on a link that loses packets", function()
    local c <close> = start()
    c.world:net({ loss = 0.3 }, c.leader, c.follower)
    local slowest_ms = 0
    for _ = 1, 10 do slowest_ms = math.max(slowest_ms, replicate(c)) end
    assert.is_true(slowest_ms >= 200)
    assert.is_true(c.world:stats().faults.lost > 0)
  end)
end)

describe("a follower's check of its leader's port", function()
  it("takes only a refusal for the end of the leader, and no reset", function()
    local c <close> = start { options = { election_ms = "2000-3000" }, net = { delay_us = 10000, jitter_us = 0 } }
    local term <const> = select(2, c.world:leader())
    c.world:pause(c.leader) -- a heartbeat would end the check
    for _, n in ipairs { c.follower, c.other } do c.world:link_down(c.leader, n) end
    c:run(100)
    for _, n in ipairs { c.follower, c.other } do c.world:link_down(n, c.leader) end
    c:run(500)
    c.world:resume(c.leader)
    c:run(1000)
    assert.same({ c.leader, term }, { c.world:leader() })
  end)
end)

describe("the log event link_down", function()
  it("names the address of the member, once for all failures in a row", function()
    local c <close> = start()
    c.world:kill(c.follower)
    c:run(2000)
    assert.same({ "link_down control" }, link_events(c))
    assert.matches(("link_down [^\n]* address=10.0.0.%d:7000"):format(c.follower), c.world:log(c.leader))
  end)

  it("ends with the IP address that was dialed, as does link_up", function()
    local c <close> = start()
    c.world:kill(c.follower)
    c:run(500)
    c.world:restart(c.follower)
    c:run(1000)
    for _, event in ipairs { "link_down", "link_up" } do
      assert.matches(("%s [^\n]* ip=10.0.0.%d\n"):format(event, c.follower), c.world:log(c.leader))
    end
  end)
end)

describe("a wired world", function()
  -- Runs a cluster under load while nodes and links fail.
  local function troubled_world(is_recorded)
    local world <const> = sim.world { nodes = 3, seed = 11, wire = true, net = { delay_us = 20000 } }
    if is_recorded then world:record() end
    world:load { clients = 2, think_ms = 200, forward = 0.5 }
    assert(world:run(2000))
    local leader <const> = world:leader()
    local follower <const> = leader % 3 + 1
    world:kill(follower) -- the leader's next requests wait for a backoff
    assert(world:run(1000))
    local last_index <const> = world:status(leader).last_index
    world:send({ method = "PUT", target = "/kv/k?raw", body = "v" }, leader)
    assert(world:run(1000, function() return world:status(leader).last_index > last_index end))
    world:crash(leader) -- its last entries are in flight
    assert(world:run(700))
    world:restart(leader)
    world:restart(follower)
    assert(world:run(2000))
    world:cut(world:leader(), world:leader() % 3 + 1) -- the kernel keeps sending after the lane has timed out
    assert(world:run(4000))
    world:heal()
    assert(world:run(5000))
    return world
  end

  it("repeats its history exactly, whether or not it is recorded", function()
    local plain <close> = troubled_world(false)
    local recorded <close> = troubled_world(true)
    assert.equal(plain:digest(), recorded:digest())
  end)

  it("records that each message has either arrived or is lost", function()
    local world <close> = troubled_world(true)
    local sent_ms <const>, counts <const> = {}, { send = 0, receive = 0, lose = 0 }
    for line in world:recording():gmatch "[^\n]+" do
      local record <const> = json.decode(line)
      if counts[record.kind] then
        counts[record.kind] = counts[record.kind] + 1
        assert.equal(record.kind == "send", sent_ms[record.id] == nil, line)
        sent_ms[record.id] = record.kind == "send" and record.at or nil
      end
    end
    for id, at in pairs(sent_ms) do assert.is_true(at > world:now() - 100, "still in flight: " .. id) end
    assert.equal(world:stats().messages, counts.receive)
    assert.is_true(counts.lose > 0)
  end)

  it("refuses the faults and settings that would have no effect", function()
    local world <close> = sim.world { wire = true }
    for name, cause in pairs {
      drop_next = function() world:drop_next(1, 2) end,
      delay_next = function() world:delay_next(1, 2, 100) end,
      hold = function() world:hold(1, 2) end,
      node_bandwidth = function() world:node_bandwidth(1, 100) end,
      duplicate = function() world:net { duplicate = 0.1 } end,
      reorder = function() sim.world { wire = true, net = { reorder = 0.1 } } end,
    } do
      assert.error_matches(cause, name .. ": has no effect with `wire`")
    end
    for _, name in ipairs { "connections", "delay_forwarded" } do
      assert.error_matches(function() sim.world { wire = true, [name] = false } end, name .. ": expected true")
    end
  end)

  it("is needed to block only new connections", function()
    local world <close> = sim.world { connections = true }
    assert.error_matches(function() world:block_new(1, "refused") end, "block_new: needs a world with `wire`")
  end)
end)
