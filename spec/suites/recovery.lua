-- A healed cluster is as good as new. Each scenario measures an ordinary load with peaks, causes one fault, and heals
-- it. The load runs all the time, and its clients never retry. A scenario would fail if:
--
--   * its fault had no effect
--   * after the time that its row allows, a request failed, or were clearly slower than before the fault
--
--     kvserver --script spec/suites/recovery.lua --seeds 1..200 [--only PATTERN]
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local nemeses = require "kvserver.scenario.verbs.nemesis"
local plans = require "kvserver.scenario.verbs.plan"
local sim = require "kvserver.sim"

local loads = require "routine.loads"

local GOOD_PEAKS <const> = 3      -- a scenario ends after this many peaks in a row with only normal responses
local SLOWDOWN_MAX <const> = 1.25 -- of a latency to the longest one before the fault
local ROUND_TRIPS <const> = 10    -- each limit for the recovery grows by this many round trips
local STRIKES_MAX <const> = 100
local SCALE <const> = 8           -- bursts and values are this much smaller than in routine.lua, to save processor time
local CONNECTIONS_MAX <const>, QUOTA_BYTES <const> = 60, 100000
local LINK_BYTES_PER_MS <const>, LARGE_BYTES <const> = 100, 16000
local LARGE_MS <const> = LARGE_BYTES // LINK_BYTES_PER_MS
local PEAK_MS <const> = 10000     -- the queue of a peak on a slow link lasts no longer

-- These times follow from the default options and from TCP.
local HEARTBEAT_MS <const> = 50
local BACKOFF_MS <const> = 500   -- the longest delay before a lane reconnects, and a heartbeat
local TRANSFER_MS <const> = 600  -- a transfer ends within an election timeout
local RETRY_MS <const> = 1000    -- a node tries a full disk again; a forwarded write awaits the old leader
local BOOT_MS <const> = 1500     -- the nemesis starts all nodes after a power cut
local OVERLAP_MS <const> = 2500  -- the longest backlog that a leader allows on a slow link
local LANE_MS <const> = 3500     -- the timeout of a lane, and its backoff
local TIMEOUT_MS <const> = 5000  -- of a request at the leader
local UPLOAD_MS <const> = 6000   -- the timeout of a large write in a follower's queue
local REQUEST_MS <const> = 6500  -- the timeout of a forwarded request

local function pick(list) return list[math.random(#list)] end

-- ---- the load ----

local Run = {}
Run.__index = Run

-- Returns nil, or the reason for the failure. Unlike n:http, c.world:http keeps the value out of the history.
function Run:ask(node, method, path, body)
  local response <const>, why = self.c.world:http(node.id, method, path, { body = body, timeout_ms = 20000 })
  if not response then return why end
  if response.status ~= 200 then return response.body:match '"err_code":"(.-)"' or response.status end
  return nil
end

-- In a rare peak, large writes share a batch, and a leader with slow links allows a longer backlog until the peak ends.
-- That needs no fault, so it may delay the small writes of one peak.
function Run:excuses(kind, took_ms)
  if not self.has_slow_leader or not self.healed_ms then return false end
  if kind ~= "write" or took_ms > OVERLAP_MS + self.load.jitter_ms then return false end
  self.excused_peak = self.excused_peak or #self.peaks_ms
  return self.excused_peak == #self.peaks_ms
end

-- Notes the response to a request of the load. Before the fault, the responses define what is normal for their kind.
-- Later, a request may also have worse luck (`jitter_ms`), and open a connection.
function Run:note(kind, node, took_ms, why)
  if not self.has_measured then
    assert(not why, ("a %s has failed before the fault: %s"):format(kind, why))
    self.normal_ms[kind] = math.max(self.normal_ms[kind] or 0, took_ms)
  elseif why or took_ms > SLOWDOWN_MAX * self.normal_ms[kind] + self.load.jitter_ms + self.round_trip_ms then
    if not why and self:excuses(kind, took_ms) then return end
    self.abnormal_ms = kv.now()
    self.abnormality = ("a %s at %s got %s after %.0f ms; it took at most %.0f ms before the fault"):format(kind,
      node.id, why or "200", took_ms, self.normal_ms[kind])
  end
end

-- Starts a write of this size, or else a read. The targets take turns.
function Run:send(kind, bytes)
  self.sent[kind] = (self.sent[kind] or 0) + 1
  local node <const> = self.targets[self.sent[kind] % #self.targets + 1]
  local task <const> = kv.spawn(function()
    local start_ms <const> = kv.now()
    local why <const> = self:ask(node, bytes and "PUT" or "GET", "/kv/k?raw", bytes and ("v"):rep(bytes))
    self:note(kind, node, kv.now() - start_ms, why)
  end)
  table.insert(self.requests, task)
end

function Run:keep_background()
  local kind <const> = self.load.shared_kind or "write"
  local count = 0
  while true do
    self:send(kind, self.load.background_bytes)
    count = count + 1
    if count % self.load.writes_per_read == 0 then self:send "read" end
    self.c.world:sleep(self.load.background_every_ms)
  end
end

function Run:keep_peaks()
  local load <const> = self.load
  while true do
    table.insert(self.peaks_ms, kv.now())
    for batch = 1, load.batches do
      if batch > 1 then self.c.world:sleep(load.every_ms) end
      for _ = 1, load.writes do self:send(load.shared_kind or "write of a peak", load.bytes) end
    end
    self.peaks_sent = self.peaks_sent + 1
    self.c.world:sleep(load.pause_ms)
  end
end

-- Waits until one more peak is sent, and all requests until then have their responses. Returns the peak's number.
function Run:await_peak()
  local number <const> = self.peaks_sent + 1
  while self.peaks_sent < number do self.c.world:sleep(HEARTBEAT_MS) end
  local requests <const> = self.requests
  self.requests = {}
  for _, task in ipairs(requests) do task:join() end
  return number
end

local function routine_load()
  local shape <const>, bytes <const> = pick(loads.SHAPES), pick(loads.VALUE_BYTES)
  return {
    batches = shape.batches, every_ms = shape.every_ms, pause_ms = 1000, bytes = bytes // SCALE,
    writes = math.ceil(loads.batch_writes(shape, bytes) / SCALE), background_bytes = 10, background_every_ms = 300,
    writes_per_read = 1, jitter_ms = HEARTBEAT_MS,
  }
end

-- A log reserves space ahead, so only a load that fills its segments notices a full disk.
local function filling_load()
  local load <const> = routine_load()
  load.background_bytes = 8000
  return load
end

-- For 4 s, writes arrive 1.6 times as fast as a slow link carries them, so a long queue builds up.
-- With `is_busy`, large writes take a quarter of the link all the time, and overlap, so that pauses are not idle.
local function slow_link_load(is_busy)
  return function()
    return {
      batches = is_busy and 32 or 40, every_ms = is_busy and 125 or 100, pause_ms = math.random(15000, 20000),
      bytes = LARGE_BYTES, writes = 1,
      background_bytes = is_busy and 2500 or 10, background_every_ms = is_busy and 100 or 1000,
      writes_per_read = is_busy and 10 or 1,
      shared_kind = is_busy and "large write", -- all writes wait in one queue, so any of them can be the slowest
      jitter_ms = 2 * LARGE_MS, -- a request can arrive just before or just after the next large writes
    }
  end
end

-- ---- the faults ----

-- Lets a nemesis cause the fault of the row once. Returns whether the fault had its effect.
local function strike(run)
  local c <const>, row <const>, start_ms <const> = run.c, run.row, kv.now()
  local lasts_ms <const> = math.random(1000, 3000)
  local fault <const> = { -- it lasts until nemesis:stop
    name = row[1], at = 0, lasts = lasts_ms + TIMEOUT_MS, seed = math.random(1 << 20),
    nemesis = (c.nemeses_count or 0) + 1,
  }
  local function start() return c:nemesis(row.nemesis or {}) end
  local nemesis <const> = plans.apply({ f = start }, { faults = { fault } }).f(c)
  c.world:sleep(lasts_ms)
  local has_effect = run.abnormal_ms > start_ms
  if row.effect then has_effect = row.effect(run) end
  run.healed_ms = row.is_instant and start_ms or kv.now()
  nemesis:stop()
  c.world.inner:net(c.world.config.net) -- a flaky link would otherwise be faster than before
  for _, node in ipairs(c:nodes()) do
    if node.clock.is_off then node.clock:rate(1) end
  end
  return has_effect and next(nemesis.counts) ~= nil
end

-- The nemesis chooses at random, for example a link that nobody uses. So it strikes until the fault has an effect.
local function strike_with_effect(run)
  for _ = 1, STRIKES_MAX do
    if strike(run) then return end
  end
  error "the fault had no effect"
end

-- Returns an `effect` that holds once the simulator has counted a fault with this name.
local function counted(name)
  return function(run) return run.c.world.inner:stats().faults[name] > 0 end
end

local function has_new_term(run)
  return (select(2, run.c:leader()) or 0) > run.term
end

-- Clients rarely notice one slow disk, but its node is late to store a write.
local function has_slow_disk(run)
  local leader <const> = run.c:wait_leader()
  run:ask(leader, "PUT", "/kv/k?raw", "v")
  local index <const> = leader:status().commit_index
  run.c.world:sleep(HEARTBEAT_MS)
  for _, peer in pairs(leader:status().peers or {}) do
    if peer.match_index < index then return true end
  end
  return false
end

local function has_full_disk(run)
  for _, node in ipairs(run.c:nodes()) do
    if node:status().disk_full then return true end
  end
  return false
end

local function lacks_voter(run)
  for _, node in ipairs(run.c:nodes()) do
    if run.c.world.inner:membership(node.number) ~= "voter" then return true end
  end
  return false
end

local function change_members(run)
  strike_with_effect(run)
  for _, node in ipairs(run.c:nodes()) do node:join() end
end

-- These faults need a worker with a client. The nemesis counts them only when they have hit one.
local function strike_worker(run)
  local c <const>, writes = run.c, 0
  local worker <const> = c:worker("writer", function()
    local client <const> = c:client { via = c:leader() }
    while true do
      if client:put("worker", "v").outcome == "ok" then writes = writes + 1 end
      kv.sleep "200ms"
    end
  end)
  strike_with_effect(run)
  writes = 0
  kv.eventually("the worker writes again", REQUEST_MS .. "ms", function() return writes > 0 end)
  worker:kill()
end

local function of_worker(name)
  return { name, cause = strike_worker, effect = function() return true end, within_ms = 0 }
end

-- Sends requests to the first target all at once. Some must be refused as `overloaded`.
local function overload(run, count, ...)
  local tasks <const>, is_refused = {}, false
  for i = 1, count do
    tasks[i] = kv.spawn(function(...)
      if run:ask(run.targets[1], ...) == "overloaded" then is_refused = true end
    end, ...)
  end
  for _, task in ipairs(tasks) do task:join() end
  assert(is_refused, "the fault had no effect")
end

-- The links stay slow; the fault is a burst that would take two timeouts. The overload ends after two timeouts without
-- a queue (src/base/link_meter.c). At the leader, each pause offers this time, so at most one peak delays the recovery.
-- A follower's uploads have a longer timeout, for which a short pause is not enough, so two peaks can.
local function of_slow_link(name, via, is_busy)
  local function prepare(run)
    local leader <const>, followers <const> = run.c:leader(), run.c:followers()
    local from, others = leader, followers
    if via == "follower" then from, others = followers[1], { leader } end
    local link <const> = { delay_us = run.c.world.config.net.delay_us, bandwidth = 1000 * LINK_BYTES_PER_MS }
    for _, to in ipairs(others) do run.c.world.inner:net(link, from.number, to.number) end
    run.targets = { from }
    run.has_slow_leader = via == "leader"
  end
  local within_ms = 2 * TIMEOUT_MS + PEAK_MS
  if via == "follower" then within_ms = 2 * UPLOAD_MS + 2 * PEAK_MS end
  return {
    name, within_ms = within_ms, prepare = prepare, load = slow_link_load(is_busy),
    cause = function(run) overload(run, 2 * TIMEOUT_MS // LARGE_MS, "PUT", "/kv/k?raw", ("v"):rep(LARGE_BYTES)) end,
    sim = {
      wire = via == "follower" or nil, -- otherwise, forwarded writes do not share the bandwidth of a link
      link_backlog_bytes = 1024, net = is_busy and { delay_us = 50000, jitter_us = 500 } or nil,
    },
  }
end

local function send_costly_writes(run)
  local entries <const> = {}
  for i = 1, 100 do entries[i] = ('{"key":"costly/%d","value":""}'):format(i) end
  run.targets[1], run.targets[run.c:leader().number] = run.c:leader(), run.targets[1]
  overload(run, 100, "POST", "/kv/mput", '{"entries":[' .. table.concat(entries, ",") .. "]}")
end

local function fill_store(run)
  local leader <const>, value <const> = run.c:leader(), ("j"):rep(QUOTA_BYTES // 10)
  local is_refused = false -- the load's key changes its size, so a later write can fit again
  for i = 1, 11 do
    if run:ask(leader, "PUT", ("/kv/junk/%d?raw"):format(i), value) == "store_full" then is_refused = true end
  end
  assert(is_refused, "the fault had no effect")
  run:await_peak()
  assert.is_nil(run:ask(leader, "DELETE", "/kv?prefix=junk/"))
  assert.is_nil(run:ask(leader, "PUT", "/kv/more?raw", value))
end

-- Each connection begins a request, because a node could simply close idle ones.
local function flood_with_connections(run)
  local node <const>, streams <const>, is_refused = pick(run.c:nodes()), {}, false
  for i = 1, 2 * CONNECTIONS_MAX do
    streams[i] = run.c.world.inner:connect(node.number)
    streams[i]:write "PUT /kv/flood?raw HTTP/1.1\r\nHost: kv\r\nContent-Length: 10\r\n\r\n"
  end
  run.c.world:sleep(math.random(1000, 8000))
  for _, stream in ipairs(streams) do
    if stream:read():find "too many" then is_refused = true end
    stream:control(pick { "close", "reset" })
  end
  assert(is_refused, "the fault had no effect")
end

--   field      default                    meaning
--   within_ms                             the limit for the time from the healing to the last abnormal response
--   cause      the nemesis, by the name   causes the fault, and heals it
--   effect     an abnormal response       returns whether the nemesis has had an effect, just before the healing
--   is_instant false                      the fault ends by itself, so the time counts from its start
--   nemesis                               the options of the nemesis
--   load       routine_load               draws the load
--   prepare                               runs before the load begins
--   sim                                   replaces fields in the configuration of the simulator
local ROWS <const> = {
  -- After a power cut, a forwarded request can wait for its whole timeout on a half-open connection.
  { "kill", within_ms = REQUEST_MS },
  { "crash", within_ms = REQUEST_MS },
  { "crash_and_restart", within_ms = REQUEST_MS, is_instant = true },
  { "power_cut", within_ms = BOOT_MS + REQUEST_MS, is_instant = true },
  { "hunt", within_ms = REQUEST_MS },
  { "wipe", within_ms = REQUEST_MS, effect = counted "wipe" },
  { "old_copy", within_ms = REQUEST_MS, effect = counted "old_copy" },
  { "bit_rot", within_ms = REQUEST_MS, effect = counted "rot" },
  { "fail_disk", within_ms = REQUEST_MS },

  -- A stalled connection continues, or is replaced, within the timeout of a lane.
  { "isolate", within_ms = LANE_MS },
  { "oneway", within_ms = LANE_MS },
  { "oneway_link", within_ms = LANE_MS },
  { "halves", within_ms = LANE_MS },
  { "flaky", within_ms = LANE_MS },
  { "storm", within_ms = LANE_MS },
  { "late_link", within_ms = LANE_MS },
  { "slow_leader", within_ms = LANE_MS },
  { "relapse", within_ms = LANE_MS },

  { "pause", within_ms = BACKOFF_MS },
  { "link_down", within_ms = BACKOFF_MS, effect = counted "link_down", is_instant = true },
  { "clock_rate", within_ms = BACKOFF_MS, effect = counted "clock_rate" },
  { "transfer", within_ms = TRANSFER_MS, effect = has_new_term, is_instant = true },
  { "change_members", within_ms = RETRY_MS, effect = lacks_voter, cause = change_members },
  { "slow", within_ms = RETRY_MS, effect = has_slow_disk, nemesis = { disk = { by = "400ms" } } },
  { "slow_disk", within_ms = RETRY_MS, effect = has_slow_disk },
  { "full", within_ms = RETRY_MS, effect = has_full_disk, load = filling_load, sim = { segment_bytes = 4096 } },
  { "full_disk", within_ms = RETRY_MS, effect = has_full_disk, load = filling_load, sim = { segment_bytes = 4096 } },

  of_worker "kill_worker", of_worker "pause_worker",
  of_worker "lose_request", of_worker "lose_response", of_worker "late", of_worker "cut_off",

  of_slow_link("overload of the leader's links", "leader"),
  of_slow_link("overload of the leader's busy links", "leader", true),
  of_slow_link("overload of a follower's link", "follower"),
  of_slow_link("overload of a follower's busy link", "follower", true),
  -- Writes of the load are still queued when the last costly one ends.
  { "overload by costly writes", within_ms = TIMEOUT_MS, cause = send_costly_writes,
    sim = { key_ns = 1000000, part_items = 16, pending_work_max = 128 } },
  { "a full store", within_ms = 0, cause = fill_store,
    sim = { options = { forward_writes = true, max_data_bytes = QUOTA_BYTES } } },
  { "a flood of connections", within_ms = BACKOFF_MS, cause = flood_with_connections,
    sim = { options = { forward_writes = true, max_connections = CONNECTIONS_MAX } } },
}

-- ---- one run ----

local function draw_config(row, seed)
  local config <const> = loads.with_real_speed {
    nodes = 3, connections = true, delay_forwarded = true, wire = seed % 4 == 0, options = { forward_writes = true },
    net = { delay_us = ({ 200, 10000, 30000 })[sim.prng(seed)(3)], jitter_us = 500 },
  }
  for name, value in pairs(row.sim or {}) do config[name] = value end
  return config
end

-- Keeps the load running until it has been normal for several peaks, and until a connection that has not recovered
-- would have timed out.
function Run:await_recovery()
  while true do
    local first_ms <const> = self.peaks_ms[self:await_peak() - GOOD_PEAKS + 1] or 0
    local recovered_ms <const> = math.max(self.healed_ms, self.abnormal_ms)
    local took_ms <const> = recovered_ms - self.healed_ms
    local limit_ms <const> = self.row.within_ms + ROUND_TRIPS * self.round_trip_ms
    assert(took_ms <= limit_ms, ("expected a recovery within %d ms, but after %.0f ms, %s"):format(limit_ms, took_ms,
      self.abnormality))
    if first_ms > recovered_ms and kv.now() > recovered_ms + LANE_MS then
      return kv.mark("recovery_ms: %.0f of at most %d", took_ms, limit_ms)
    end
  end
end

local function play(c, row)
  c.kv.put("k", "v")
  c:wait_converged()
  local run <const> = setmetatable({
    c = c, row = row, load = (row.load or routine_load)(), targets = { table.unpack(c:nodes()) },
    term = select(2, c:leader()), round_trip_ms = math.ceil(2 * c.world.config.net.delay_us / 1000),
    sent = {}, requests = {}, peaks_ms = {}, peaks_sent = 0, normal_ms = {}, abnormal_ms = 0,
  }, Run)
  if row.prepare then row.prepare(run) end
  local tasks <const> = { kv.spawn(Run.keep_background, run), kv.spawn(Run.keep_peaks, run) }
  repeat run:await_peak() until run.sent.read >= #run.targets
  run.has_measured = true
  c.world:sleep(math.random(run.load.pause_ms))

  local cause <const> = row.cause or strike_with_effect
  cause(run)
  run.healed_ms = run.healed_ms or kv.now()
  run:await_recovery()
  for _, task in ipairs(tasks) do task:cancel() end
  for _, task in ipairs(run.requests) do task:join() end
  c:wait_converged()
  assert(not lacks_voter(run), "a node has not become a voter again")
  check.same_state(c)
end

local has_row <const> = {}
for _, row in ipairs(ROWS) do
  has_row[row[1]] = true
  local function draw(seed) return draw_config(row, seed) end
  local options <const> = { worlds = { "sim" }, timeout = "10m", sim = draw }
  kv.scenario("recovery from " .. row[1], options, function(c) play(c, row) end)
end
-- For the nodes, these faults and the implied ones do not differ from others.
local SAME <const> = {
  stall_worker = "pause_worker", stall_write = "pause_worker", long_pause_worker = "pause_worker",
  skew_workers = "pause_worker", abandon_worker = "kill_worker", long_cut_off = "cut_off", slow_response = "late",
  lose_history = "lose_request",
}
for _, name in ipairs(nemeses.names()) do
  assert(has_row[SAME[name] or name:gsub("^implied_", "")], ("the fault %s needs a row in ROWS"):format(name))
end
