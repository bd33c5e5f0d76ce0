-- The members use their real transport, with the default options. In each scenario, one event hits their connections,
-- while a client at each node writes and never retries. A scenario would fail if its event caused more elections,
-- errors or delay than its row allows, or if the members did not return to normal afterwards.
--
--     kvserver --script spec/suites/links.lua --seeds 1..200 [--only PATTERN]
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local THINK_MS <const> = 100
local LARGE <const> = ("v"):rep(900000)
local PACKET_BYTES <const> = 1400
local ROUND_TRIPS <const> = 10 -- each limit for a time grows by this many round trips

-- These times follow from the default options and from TCP.
local BRIEF_MS <const> = 100       -- no timeout has to pass
local ELECTION_MS <const> = 600    -- the longest election timeout
local FAILOVER_MS <const> = 1700   -- an election, and the second for which a forwarded write awaits the old leader
local BACKOFF_MS <const> = 500     -- the longest delay before a lane reconnects, and a heartbeat
local LANE_MS <const> = 3500       -- the timeout of a lane, and its backoff
local REQUEST_MS <const> = 6500    -- the timeout of a forwarded request
local HANDOVER_MS <const> = 12500  -- the followers find out that the leader accepts no connections
local IDLE_MS <const> = 60000      -- a node closes an idle connection

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(4) == 1 and 5 or 3, seed = seed, wire = true,
    net = { delay_us = ({ 200, 10000, 30000 })[random(3)], jitter_us = 500 },
    options = { forward_writes = true, watch_history_bytes = "1MiB" }, snapshot_tail = 0, catch_up_bytes = 0,
    -- The speed and the sizes of real nodes.
    byte_ns = 4, segment_bytes = 4 << 20, cache_bytes = 4 << 20,
    message_bytes_max = 1 << 20, install_bytes = 1 << 18, install_window = 4 << 20,
  }
end

-- ---- the steps of events ----

local function sleep(min_ms, max_ms)
  kv.sleep(math.random(min_ms, max_ms or min_ms) .. "ms")
end

-- Returns nil, or the reason why the write has failed. Unlike n:http, c.world:http keeps the value out of the history.
local function put(c, node, key, value)
  local response <const>, why = c.world:http(node.id, "PUT", ("/kv/%s?raw"):format(key),
    { body = value, timeout_ms = 20000 })
  if not response then return why end
  if response.status ~= 200 then return response.body:match '"err_code":"(.-)"' or response.status end
  return nil
end

local function write_large(c, node, count)
  for i = 1, count do
    local why <const> = put(c, node, "large" .. i, LARGE)
    assert(not why, ("a large write has failed with %s"):format(why))
  end
end

local function round_trip_ms(c)
  return 2 * c.world.config.net.delay_us // 1000
end

local function set_links(c, settings)
  settings.delay_us, settings.jitter_us = c.world.config.net.delay_us, c.world.config.net.jitter_us
  c.world.inner:net(settings)
end

local function silence(c, from, to, kind, bytes)
  c.world.inner:silence(from.number, to.number, kind, bytes)
end

local function reset_links(c, node, others)
  for _, other in ipairs(others) do c.world.inner:link_down(node.number, other.number) end
end

local function await_entries(leader, follower, within_ms)
  local index <const> = leader:status().commit_index
  kv.eventually(follower.id .. " catches up", within_ms .. "ms", function()
    return follower:status().last_applied >= index
  end)
end

-- Returns while the follower receives a snapshot. Only the link to this follower is slow.
local function begin_snapshot(c, leader, follower)
  follower:stop()
  local last_index <const> = leader:status().last_index
  write_large(c, leader, 1)
  kv.eventually("the leader removes the entries", "10s", function()
    leader:http("POST", "/snapshot")
    return leader:status().first_index > last_index + 1
  end)
  local net <const> = c.world.config.net
  c.world.inner:net({ delay_us = net.delay_us, bandwidth = 1000000 }, leader.number, follower.number)
  follower:start()
  kv.eventually("the snapshot begins", "2s", function()
    return leader:http("GET", "/metrics").body:find "\nkvserver_snapshot_sent_bytes_total [1-9]"
  end)
  sleep(100, 300)
  set_links(c, {})
end

-- Each of these functions returns the `run` of an event. `how` is "refused" or "silent".
local function block_the_leader(how)
  return function(c, leader)
    c.world.inner:block_incoming(leader.number, how)
    sleep(6000)
    assert.not_equal(leader, (c:leader()))
  end
end

local function block_new_at_the_leader(how)
  return function(c, leader, follower)
    c.world.inner:block_new(leader.number, how)
    silence(c, follower, leader, "forwarding")
    sleep(REQUEST_MS + HANDOVER_MS)
    assert.not_equal(leader, (c:leader()))
  end
end

-- ---- the events ----

-- `run` gets the cluster, its leader, a follower, and a client for its own writes. When it returns, all faults end, and
-- all nodes start. `prepare` runs before the clients start. The client of the node `victim`, "leader" or "follower",
-- does not write. With `is_quiet`, no client does.
--
--   limit        default     what it limits
--   elections    0           the number of new leaders
--   split_votes  0           the terms without a leader; each one adds an election timeout to the limits for times
--   errors       0           the failed writes of any one client
--   pause_ms     BRIEF_MS    the time for which any one client waits for a successful write
--   recovery_ms  BACKOFF_MS  the time from the end of `run` until all nodes are ready, write, and have caught up
local EVENTS <const> = {
  -- Processes and machines.
  { "the leader is killed", victim = "leader", elections = 1, errors = 4, pause_ms = 200,
    run = function(_, leader)
      leader:kill { lose_unsynced = false }
      sleep(2000)
    end },
  { "the leader loses its power", victim = "leader", elections = 1, split_votes = 10, errors = 1,
    pause_ms = FAILOVER_MS, recovery_ms = LANE_MS,
    run = function(_, leader)
      leader:kill { lose_unsynced = true }
      sleep(3000, 10000)
    end },
  { "the leader loses its power, and boots at once", victim = "leader", elections = 1, split_votes = 10, errors = 15,
    pause_ms = FAILOVER_MS,
    run = function(_, leader)
      leader:kill { lose_unsynced = true }
      sleep(100, 300)
      leader:start()
      sleep(2000)
    end },
  { "the leader hangs", victim = "leader", elections = 1, split_votes = 10, errors = 1, pause_ms = FAILOVER_MS,
    run = function(_, leader)
      leader:pause()
      sleep(3000, 6000)
      leader:resume()
    end },
  { "the leader stops", victim = "leader", elections = 1, pause_ms = 200,
    run = function(_, leader)
      leader:stop()
      sleep(2000)
    end },
  { "the leader transfers its role", elections = 1, pause_ms = 200,
    run = function(c, leader, follower)
      leader:transfer(follower)
      sleep(1000)
      assert.equal(follower, (c:leader()))
    end },
  { "a follower stops for a long time", victim = "follower",
    run = function(_, _, follower)
      follower:stop()
      sleep(10000, 20000)
    end },
  { "a follower loses its power for a long time", victim = "follower", recovery_ms = LANE_MS,
    run = function(_, _, follower)
      follower:kill { lose_unsynced = true }
      sleep(1000, 20000)
    end },
  { "a follower hangs", victim = "follower",
    run = function(_, _, follower)
      follower:pause()
      sleep(1000, 15000)
      follower:resume()
    end },
  { "the leader stops while connections to a rebooted follower are half-open", victim = "leader",
    elections = 1, pause_ms = 200,
    prepare = function(c, _, follower)
      follower:kill { lose_unsynced = true }
      sleep(1000, 5000)
      follower:start()
      c:wait_ready()
    end,
    run = function(_, leader)
      leader:stop()
      sleep(2000)
    end },

  -- Resets.
  { "the leader's connections are reset",
    run = function(c, leader)
      for _ = 1, 5 do
        reset_links(c, leader, c:others(leader))
        sleep(300, 1000)
      end
    end },
  { "a follower's connections are reset", errors = 1, pause_ms = 200,
    run = function(c, leader, follower)
      reset_links(c, follower, { leader })
      sleep(1000)
    end },
  { "a proxy in front of the leader restarts", errors = 4, pause_ms = 600,
    run = function(c, leader)
      c.world.inner:block_incoming(leader.number, "refused")
      reset_links(c, leader, c:others(leader))
      sleep(200)
    end },
  { "the connection for a snapshot is reset", victim = "follower",
    run = function(c, leader, follower)
      begin_snapshot(c, leader, follower)
      reset_links(c, leader, { follower })
    end },

  -- Connections that lose their packets without a reset.
  { "the connection for a follower's heartbeats falls silent",
    run = function(c, leader, follower)
      silence(c, leader, follower, "control")
      sleep(LANE_MS)
    end },
  { "the connection for a follower's entries falls silent after much traffic", victim = "follower",
    recovery_ms = LANE_MS,
    prepare = function(c, leader) write_large(c, leader, 3) end,
    run = function(c, leader, follower)
      silence(c, leader, follower, "entries")
      assert.is_nil(put(c, leader, "lost", "v"))
    end },
  { "the connection for a snapshot falls silent", victim = "follower", recovery_ms = LANE_MS + 1000,
    run = function(c, leader, follower)
      begin_snapshot(c, leader, follower)
      silence(c, leader, follower, "snapshot")
    end },
  { "the connections for forwarded writes fall silent", errors = 1, pause_ms = REQUEST_MS,
    run = function(c, leader, follower)
      silence(c, follower, leader, "forwarding")
      sleep(REQUEST_MS)
    end },
  { "a follower gets no large packets", victim = "follower", recovery_ms = LANE_MS,
    run = function(c, leader, follower)
      for _, lane in ipairs { "control", "entries" } do silence(c, leader, follower, lane, PACKET_BYTES) end
      assert.is_nil(put(c, leader, "large", ("v"):rep(2 * PACKET_BYTES)))
      sleep(5000, 20000)
    end },

  -- Links.
  { "all links are cut for a moment", pause_ms = 300,
    run = function(c)
      for _, node in ipairs(c:nodes()) do c.net:isolate(node) end
      sleep(60, 100)
    end },
  { "a follower is cut off for a long time", victim = "follower", recovery_ms = LANE_MS,
    run = function(c, _, follower)
      c.net:isolate(follower)
      sleep(5000, 60000)
    end },
  { "the leader's packets to a follower are lost", victim = "follower", recovery_ms = LANE_MS,
    run = function(c, leader, follower)
      c.net:oneway(leader, follower)
      sleep(1000, 15000)
    end },
  { "the links lose one packet in 500", pause_ms = 1000,
    run = function(c)
      set_links(c, { loss = 0.002 })
      sleep(10000)
    end },
  { "the leader is cut off", victim = "leader", elections = 1, split_votes = 10, errors = 1,
    pause_ms = FAILOVER_MS, recovery_ms = LANE_MS,
    run = function(c, leader)
      c.net:isolate(leader)
      sleep(3000, 10000)
    end },
  { "large writes cross a slow link", pause_ms = 2000,
    run = function(c, _, follower)
      set_links(c, { bandwidth = 500000 })
      write_large(c, follower, 2)
    end },
  { "a follower catches up over a very slow link", victim = "follower",
    run = function(c, leader, follower)
      follower:stop()
      write_large(c, leader, 1)
      set_links(c, { bandwidth = 100000 })
      follower:start()
      await_entries(leader, follower, 12000)
    end },

  -- Firewalls.
  { "the leader refuses all connections", victim = "leader", elections = 1, errors = 45, pause_ms = 4500,
    run = block_the_leader "refused" },
  { "the leader drops all connections", victim = "leader", elections = 1, errors = 1, pause_ms = 5000,
    recovery_ms = LANE_MS, run = block_the_leader "silent" },
  { "the leader refuses new connections", victim = "leader", elections = 1, errors = 125,
    pause_ms = REQUEST_MS + HANDOVER_MS, run = block_new_at_the_leader "refused" },
  { "the leader drops new connections", victim = "leader", elections = 1, errors = 4,
    pause_ms = REQUEST_MS + HANDOVER_MS, run = block_new_at_the_leader "silent" },
  -- Unlike a lost response, a request that TCP cannot deliver makes the follower check the leader at once.
  { "the leader drops new connections and a request", is_quiet = true, elections = 1, errors = 2,
    pause_ms = HANDOVER_MS,
    run = function(c, leader, follower, client)
      client:write(follower)
      c.world.inner:block_new(leader.number, "silent")
      silence(c, follower, leader, "forwarding")
      repeat client:write(follower) until not client.waits_since_ms
    end },
  { "a follower accepts no new connections", victim = "follower",
    run = function(c, leader, follower)
      c.world.inner:block_new(follower.number, math.random(2) == 1 and "refused" or "silent")
      silence(c, leader, follower, "entries")
      assert.is_nil(put(c, leader, "lost", "v"))
      await_entries(leader, follower, HANDOVER_MS + LANE_MS)
    end },

  -- Outdated DNS records. The connections that they have misdirected are still open when the records are corrected.
  { "two followers seem to swap their addresses", is_quiet = true, elections = 1, split_votes = 10,
    recovery_ms = FAILOVER_MS,
    run = function(c, leader)
      local followers <const> = c:others(leader)
      c.world.inner:misdirect(followers[1].number, followers[2].number)
      c.world.inner:misdirect(followers[2].number, followers[1].number)
      reset_links(c, leader, followers)
      sleep(3000)
    end },
  { "a follower finds another follower at the leader's address", is_quiet = true, errors = 1, pause_ms = LANE_MS,
    run = function(c, leader, follower, client)
      c.world.inner:misdirect(leader.number, c:others(leader)[2].number)
      reset_links(c, follower, { leader })
      local write <const> = kv.spawn(client.write, client, follower)
      sleep(300, 1000)
      c.world.inner:heal()
      write:join()
    end },

  -- The leader can close the idle connection just as the forwarded write crosses it.
  { "a write is forwarded after an idle minute", is_quiet = true,
    run = function(c, _, follower, client)
      client:write(follower)
      sleep(IDLE_MS - 2 * round_trip_ms(c), IDLE_MS)
      client:write(follower)
    end },
}

-- ---- one run ----

local Client = {}
Client.__index = Client

local function new_client(c)
  return setmetatable({ c = c, errors = {}, pause_ms = 0 }, Client)
end

function Client:write(node)
  self.waits_since_ms = self.waits_since_ms or kv.now()
  local why <const> = put(self.c, node, node.id, "v")
  self.pause_ms = math.max(self.pause_ms, kv.now() - self.waits_since_ms)
  if why then table.insert(self.errors, why) else self.waits_since_ms = nil end
end

function Client:keep_writing(node)
  while not self.is_stopped do
    self:write(node)
    sleep(THINK_MS)
  end
end

-- Returns the time until all nodes are ready, and have the entries that are committed now.
local function await_recovery(c)
  local start_ms <const>, index = kv.now(), 0
  for _, node in ipairs(c:nodes()) do index = math.max(index, node:status().commit_index) end
  for _, node in ipairs(c:nodes()) do
    kv.eventually(node.id .. " recovers", "60s", function()
      return node:status().last_applied >= index and c.world:ready(node.id)
    end)
  end
  return kv.now() - start_ms
end

local function play(c, event)
  c:wait_converged()
  local leader <const>, term <const> = c:leader()
  local follower <const>, elections <const> = c:others(leader)[1], c.world.inner:stats().elections
  if event.prepare then event.prepare(c, leader, follower) end

  local victim <const> = ({ leader = leader, follower = follower })[event.victim]
  local clients <const>, tasks <const> = { new_client(c) }, {}
  for _, node in ipairs(c:nodes()) do
    if node ~= victim and not event.is_quiet then
      table.insert(clients, new_client(c))
      table.insert(tasks, kv.spawn(Client.keep_writing, clients[#clients], node))
    end
  end
  sleep(1000, 3000)
  event.run(c, leader, follower, clients[1])

  c.net:heal()
  c.world.inner:heal()
  set_links(c, {})
  c:start { wait = false }
  local seen <const> = { recovery_ms = await_recovery(c), errors = 0, pause_ms = 0 }
  sleep(LANE_MS) -- a connection that has not recovered would time out now
  for _, client in ipairs(clients) do client.is_stopped = true end
  for _, task in ipairs(tasks) do task:join() end
  for _, node in ipairs(c:nodes()) do assert.is_nil(put(c, node, node.id, "last")) end

  seen.elections = c.world.inner:stats().elections - elections
  seen.split_votes = select(2, c:leader()) - term - seen.elections
  for _, client in ipairs(clients) do
    seen.errors, seen.pause_ms = math.max(seen.errors, #client.errors), math.max(seen.pause_ms, client.pause_ms)
    if client.errors[1] then kv.mark("a client got %d errors, first %s", #client.errors, client.errors[1]) end
  end
  return seen
end

local function judge(c, event, seen)
  local extra_ms <const> = ROUND_TRIPS * round_trip_ms(c) + seen.split_votes * ELECTION_MS
  local limits <const> = {
    elections = event.elections or 0, split_votes = event.split_votes or 0, errors = event.errors or 0,
    pause_ms = (event.pause_ms or BRIEF_MS) + extra_ms, recovery_ms = (event.recovery_ms or BACKOFF_MS) + extra_ms,
  }
  for _, name in ipairs { "elections", "split_votes", "errors", "pause_ms", "recovery_ms" } do
    kv.mark("%s: %.0f of at most %d", name, seen[name], limits[name])
    assert(seen[name] <= limits[name], ("%s: expected at most %d, got %.0f"):format(name, limits[name], seen[name]))
  end
end

for _, event in ipairs(EVENTS) do
  kv.scenario(event[1], { worlds = { "sim" }, sim = draw_config, timeout = "10m" }, function(c)
    judge(c, event, play(c, event))
    c:wait_converged()
    check.same_state(c)
  end)
end
