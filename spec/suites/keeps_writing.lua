-- A healthy cluster keeps writing. Its members have small and uneven quotas, memory and disks. Clients send each write
-- with a new Idempotency-Key, at times more than fit, while faults come and go. The scenario would fail if:
--
--   * for PATIENCE_MS, a majority was healthy and connected, and the data fitted the capacity that capacity.md states,
--     but no write succeeded
--   * a retry within the window was applied again
--
-- The judge asks no node about its state. It knows the faults and limits that it has caused, and adds up the data from
-- the requests, by the table in capacity.md.
--
--     kvserver --script spec/suites/keeps_writing.lua --seeds 1..1000
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local CAPACITY_BYTES <const> = 100000 -- the least quota; the other limits are of a similar size
local USABLE <const> = 0.7            -- of the capacity, beside old client records
-- The shares of a small memory and of a small disk that capacity.md gives to the data.
local MEMORY_SHARE <const>, DISK_SHARE <const> = 3 / 8, 1 / 3
local ID_BYTES <const> = 250
local RECORD <const> = { m = 2 * ID_BYTES + 130, s = ID_BYTES + 230 }
local PROBE <const> = { value = ("p"):rep(4000), m = 4059, s = 4079 }
local REQUEST_MS <const> = 1000
-- Connections time out, a leader makes way, the next one is elected, and it measures the disks.
local PATIENCE_MS <const> = 15000
local MEASURE_MS <const> = 2500 -- after this time, a node knows a new size of its disk
local ROUNDS <const> = 3

local function window_of(seed)
  return 1000 * (1 + seed % 4)
end

local function options_of(seed, quota)
  return {
    heartbeat_ms = 100, election_ms = "400-600", request_timeout_ms = REQUEST_MS, forward_writes = true,
    retry_window_ms = window_of(seed), max_data_bytes = quota,
  }
end

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = ({ 1, 3, 3, 3, 3, 5 })[random(6)], seed = seed, connections = true, options = options_of(seed),
    segment_bytes = 1 << random(12, 13), snapshot_threshold = random(2) == 1 and 100000 or random(20, 200),
    sync_us = random(100, 4000), net = { delay_us = random(50, 2000), jitter_us = random(100, 3000) },
    part_items = random(8, 64), pending_work_max = 1 << random(6, 11), deletions_max = 16,
  }
end

local function draw(list)
  return list[math.random(#list)]
end

local function expect(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s (at %.0f ms)"):format(rule, text:format(...), kv.now()) }, 0) end
end

-- ---- the judge's accounts ----

local Run = {}
Run.__index = Run

function Run:has_majority()
  local faulty = 0
  for _ in pairs(self.faulty) do faulty = faulty + 1 end
  return faulty < #self.c:nodes() / 2
end

-- Returns how many records may be within the window. Time counts only while the majority is healthy.
function Run:young_records()
  local first = #self.records
  while first > 0 and self.records[first] + self.window_ms >= self.healthy_ms do first = first - 1 end
  return #self.records - first
end

-- Returns whether a further probe and this many records fit the quota and the memory of every member, and the disks of
-- a majority without faults.
function Run:fits(records)
  local m <const> = self.m + self.probes * PROBE.m + PROBE.m + records * RECORD.m
  local s <const> = self.s + self.probes * PROBE.s + PROBE.s + records * RECORD.s
  local disks = 0
  for node, limits in pairs(self.limits) do
    if m > USABLE * (limits.quota or math.huge) then return false end
    if 2 * m + s / 4 > USABLE * MEMORY_SHARE * (limits.memory or math.huge) then return false end
    if not self.faulty[node] and s <= USABLE * DISK_SHARE * (limits.disk or math.huge) then disks = disks + 1 end
  end
  return disks > #self.c:nodes() / 2
end

-- Sends one attempt of a write to a member that has no fault. Returns the status and the response, or nil.
function Run:send(write)
  local node = draw(self.c:nodes())
  for _ = 1, 20 do node = self.faulty[node] and draw(self.c:nodes()) or node end
  local response <const> = node:http(write.method, write.target,
    { body = write.body, headers = { ["Idempotency-Key"] = write.id }, timeout_ms = 2 * REQUEST_MS })
  self.last_response = response and response.body or "no response"
  return response and response.status, response
end

function Run:new_write(method, target, body)
  self.writes = self.writes + 1
  return {
    method = method, target = target, body = body, sent_ms = kv.now(),
    id = ("%s%010d"):format(("i"):rep(ID_BYTES - 10), self.writes),
  }
end

function Run:count_record()
  self.records[#self.records + 1] = self.healthy_ms
end

-- Checks the invariant: repeats a write until it succeeds.
function Run:insist(method, target, body)
  local write <const>, since_ms = self:new_write(method, target, body), kv.now()
  while self:send(write) ~= 200 do
    if not self:fits(self:young_records() + 1) then since_ms = kv.now() end
    expect(kv.now() < since_ms + PATIENCE_MS, "keeps writing", "%s %s gets %s", method, target, self.last_response)
    kv.sleep "200ms"
  end
  self:count_record()
end

-- Adds keys up to the stated capacity, and deletes them again.
function Run:probe()
  repeat
    self:insist("PUT", ("/kv/probe/%03d?raw"):format(self.probes), PROBE.value)
    self.probes = self.probes + 1
  until not self:fits(1)
  self.probes = 0 -- a deletion must work at any size
  self:insist("DELETE", "/kv?prefix=probe/")
  self.c:count "filled stores"
end

function Run:count_time()
  while true do
    kv.sleep "100ms"
    if self:has_majority() then self.healthy_ms = self.healthy_ms + 100 end
  end
end

-- ---- clients ----

-- Adds to a counter `count` times, or until that has failed five times. Retries the oldest write within the window.
function Run:flood(count)
  local acknowledged <const>, failures = {}, 0
  for _ = 1, count do
    local write <const> = self:new_write("POST", "/kv/add", '{"key":"counter"}')
    local status <const> = self:send(write)
    if status ~= 507 and status ~= 503 then self:count_record() end
    if status == 200 then acknowledged[#acknowledged + 1] = write else failures = failures + 1 end
    if failures == 5 then break end
  end
  for _, write in ipairs(acknowledged) do
    local left_ms <const> = write.sent_ms + self.window_ms - kv.now()
    if left_ms > 100 then
      self.c.world:sleep(left_ms - math.random(20, 100))
      local status <const>, response <const> = self:send(write)
      expect(status ~= 200 or response.headers["x-replay"] or kv.now() >= write.sent_ms + self.window_ms,
        "exactly once", "a retry within the window is applied again")
      return self:count_record()
    end
  end
end

-- Items that stay, with their M and S. Each # becomes a number of three digits.
local ITEMS <const> = {
  { "PUT", "/kv/#?raw", ("x"):rep(2900), m = 2953, s = 2973 },
  { "PUT", "/kv/#?raw&ttl=1h", ("x"):rep(500), m = 769, s = 733 },
  { "POST", "/leases", '{"ttl":"1h"}', m = 130, s = 120 },
  { "PUT", "/v1/session/create", '{"Node":"n1"}', m = 182, s = 232 },
}

function Run:add_items(bytes)
  for number = 100, 999 do
    if self.m >= bytes then return end
    local item <const> = draw(ITEMS)
    local status <const> = self:send { method = item[1], target = item[2]:gsub("#", number), body = item[3] }
    expect(not status or status // 100 ~= 4, "answers", "%s gets %s", item[2], self.last_response)
    self.m, self.s = self.m + item.m, self.s + item.s
  end
end

-- ---- limits and faults ----

function Run:set_disk(node, bytes)
  local world <const> = self.c.world.inner
  self.limits[node].disk = bytes
  world:set_free_space(node.number, bytes and math.max(0, bytes - world:status(node.number).disk_bytes))
end

function Run:start(node)
  self.c.world.inner:configure { nodes = #self.c:nodes(), options = options_of(kv.seed(), self.limits[node].quota) }
  node:start()
end

-- Gives at least one member a limit, or a majority of them small disks.
function Run:draw_limits()
  local kind <const>, weakest <const> = draw { "quota", "memory", "disk" }, draw(self.c:nodes())
  for _, node in ipairs(self.c:nodes()) do
    local limits <const> = self.limits[node]
    local function size(name, factor)
      local is_limited <const> = name == kind and (node == weakest or kind == "disk") or math.random(4) == 1
      return is_limited and factor * math.random(CAPACITY_BYTES, CAPACITY_BYTES * 3 // 2) or nil
    end
    limits.quota, limits.memory = size("quota", 1), size("memory", 7)
    node:kill()
    self:start(node)
    self.c:wait_ready { within = "20s" }
    self.c.world.inner:set_memory(node.number, limits.memory)
    self:set_disk(node, size("disk", 5))
  end
end

function Run:kill(node)
  node:kill()
  return function() self:start(node) end
end

-- Other files take the disk, so that it holds only a part of the capacity, or nothing.
function Run:crowd(node)
  local before <const>, own <const> = self.limits[node].disk, self.c.world.inner:status(node.number).disk_bytes
  self:set_disk(node, math.random(5) == 1 and 0 or math.max(own, 2 * self.s) + math.random(CAPACITY_BYTES))
  self.c.world:sleep(draw { 0, MEASURE_MS, MEASURE_MS, MEASURE_MS })
  return function() self:set_disk(node, before) end
end

-- Each fault hits a member, and returns the function that ends it.
local FAULTS <const> = {
  { name = "is down", cause = Run.kill },
  { name = "is isolated", needs_peers = true, cause = function(run, node)
    run.c.net:isolate(node)
    return function() run.c.net:heal() end
  end },
  { name = "cannot be reached", needs_peers = true, cause = function(run, node)
    run.c.net:block_incoming(node, { silent = math.random(2) == 1, clients = true })
    return function() run.c.net:heal() end
  end },
  { name = "has a crowded disk", cause = Run.crowd },
  { name = "has a crowded disk, and then stops", cause = function(run, node)
    local free <const> = run:crowd(node)
    run:flood(100)
    node:kill()
    return function()
      free()
      run:start(node)
    end
  end },
}

function Run:suffer(fault)
  local node <const> = math.random(3) > 1 and self.c:wait_leader { within = "20s" } or draw(self.c:nodes())
  if fault.needs_peers and #self.c:nodes() == 1 then return end
  kv.mark("%s %s", node.id, fault.name)
  self.faulty[node] = true
  local finish <const> = fault.cause(self, node)
  local floods <const> = {}
  for i = 1, math.random(-1, 2) do floods[i] = kv.spawn(self.flood, self, 150) end
  if self:has_majority() then self:probe() end
  for _, flood in ipairs(floods) do flood:join() end
  finish()
  self.faulty[node] = nil
  self:insist("POST", "/kv/add", '{"key":"counter"}')
  self.c:wait_ready { within = "30s" }
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "10m" }

kv.scenario("a healthy majority keeps writing while the data fits", OPTIONS, function(c)
  local run <const> = setmetatable({
    c = c, window_ms = window_of(kv.seed()), limits = {}, faulty = {}, writes = 0, probes = 0,
    m = 100, s = 1500, -- M and S without probes and records; at first, of the counter and the header of a snapshot
    records = {}, healthy_ms = 0, -- for each write that may have left a record, `healthy_ms` at its end
  }, Run)
  for _, node in ipairs(c:nodes()) do run.limits[node] = {} end
  run:draw_limits()
  kv.spawn(run.count_time, run)
  run:add_items(math.random(0, CAPACITY_BYTES // 2))
  for round = 1, ROUNDS do -- a few consecutive seeds have each fault before the first flood
    run:suffer(round == 1 and FAULTS[kv.seed() % #FAULTS + 1] or draw(FAULTS))
    run:flood(math.random(0, 400))
  end
  run:probe()
end)
