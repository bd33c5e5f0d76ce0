-- Clients read keys that are never deleted, in every way that a node offers, while nodes restart, lose their disks,
-- fall behind and load snapshots. Some clients pipeline their requests and are slow to take the responses, so these
-- reads run long after they were admitted. The scenario would fail if:
--
--   * a response lacked such a key
--   * a response were newer than its X-Raft-Index, or older than its X-Consul-LastContact or max_stale
--   * a blocking read gave up on a leader before the request timeout
--
--     kvserver --script spec/suites/reads.lua --seeds 1..1000
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local sim = require "kvserver.sim"

local KEYS <const> = 6
local VALUE <const> = ("v"):rep(600)
local PADDING <const> = (" "):rep(500) -- lets the log outgrow the snapshot, so that the next one is due
local ELECTION_MS <const>, ELECTION_MAX_MS <const> = 400, 600
local REQUEST_MS <const> = 4000 -- the --request-timeout-ms of the nodes
local MAX_STALE_MS <const> = 500
-- A leader that is cut off still sends heartbeats to its minority until it steps down.
local AGE_SLACK_MS <const> = ELECTION_MAX_MS
local FAULTS_MS <const> = 20000

local function draw_config(seed)
  local random <const> = sim.prng(seed)
  return {
    nodes = random(4) == 1 and 5 or 3, seed = seed, connections = true,
    options = {
      heartbeat_ms = 100, election_ms = ELECTION_MS .. "-" .. ELECTION_MAX_MS, request_timeout_ms = REQUEST_MS,
    },
    snapshot_threshold = random(6) == 1 and 0 or random(5, 20), snapshot_tail = random(0, 3), catch_up_bytes = 0,
    install_window = 1 << random(11, 12), output_bytes_max = 1 << random(10, 14), sync_us = random(100, 8000),
    net = { delay_us = random(50, 3000), jitter_us = random(100, 5000) }, counter_headroom = 1 << random(2, 6),
    -- Entries that are in flight during a short cut still arrive. If they are few, the follower needs a snapshot.
    inflight_max = random(4) == 1 and 16 or random(2),
  }
end

local function draw(list)
  return list[math.random(#list)]
end

local function check(holds, rule, text, ...)
  if not holds then error({ failed = ("%s: %s (at %.0f ms)"):format(rule, text:format(...), kv.now()) }, 0) end
end

-- ---- reads ----

-- Returns a function that counts how often a body has a pattern.
local function counter(pattern)
  return function(body) return select(2, body:gsub(pattern, "")) end
end

-- A read has a `target`. `count` returns how many of the lasting keys a body shows, and `keys` is the right number.
local READS <const> = {
  { target = "/kv/lasting/1", count = counter '"value"', keys = 1 },
  { target = "/kv/lasting/1?read=stale", count = counter '"value"', keys = 1 },
  { target = "/kv?prefix=lasting/", count = counter '"lasting/', keys = KEYS },
  { target = "/kv?prefix=lasting/&keys_only&read=stale", count = counter '"lasting/', keys = KEYS },
  { target = "/kv/mget", body = '{"keys":["lasting/1","lasting/2"]}', count = counter '"lasting/', keys = 2 },
  { target = "/txn?forward=true", body = '{"then":[{"get":"lasting/1"}]}', count = counter '"value":"', keys = 1 },
  { target = "/v1/txn?stale", method = "PUT", body = '[{"KV":{"Verb":"get-tree","Key":"lasting/"}}]',
    count = counter '"lasting/', keys = KEYS },
  { target = "/backup", count = counter '"lasting/', keys = KEYS },
  { target = "/backup?read=stale", count = counter '"lasting/', keys = KEYS },
  { target = "/v1/kv/lasting/1", count = counter '"lasting/', keys = 1 },
  { target = "/v1/kv/lasting/1?stale", count = counter '"lasting/', keys = 1 },
  { target = "/v1/kv/lasting/?keys&stale", count = counter '"lasting/', keys = KEYS },
  { target = "/kv/clock?read=stale" },
  { target = "/v1/kv/clock?raw&stale", has_age = true },
  { target = ("/v1/kv/clock?raw&max_stale=%dms"):format(MAX_STALE_MS), has_age = true, age_ms_max = MAX_STALE_MS },
  { target = "/status" },
}

local function method_of(read)
  return read.method or read.body and "POST" or "GET"
end

-- The fields of a run: c (the cluster), first_index (of the lasting keys), ticks (value of the key "clock" -> when
-- its write was acknowledged), tick (the last value sent), is_timely (no fault delays a message or changes a clock),
-- healthy_ms (when the last of such faults began), events, is_over.
local Run = {}
Run.__index = Run

function Run:sleep(ms)
  self.c.world:sleep(ms)
end

function Run:check_age(read, what, response, sent_ms)
  local age_ms <const> = tonumber(response.headers["x-consul-lastcontact"])
  check(age_ms <= (read.age_ms_max or age_ms), "old state", "%s is %.0f ms old", what, age_ms)
  self.events["a stale read is older than a second"] = self.events["a stale read is older than a second"]
    or age_ms > 1000
  local later = (tonumber(response.body) or 0) + 1
  while later < self.tick and not self.ticks[later] do later = later + 1 end
  local lacks_ms <const> = sent_ms - (self.ticks[later] or sent_ms)
  check(not self.is_timely or lacks_ms <= age_ms + AGE_SLACK_MS, "old state",
    "%s claims an age of %.0f ms, but lacks a write that is %.0f ms old", what, age_ms, lacks_ms)
end

function Run:check_response(node, read, response, sent_ms)
  local what <const> = ("the response of %s to %s"):format(node.id, read.target)
  local index <const> = math.tointeger(response.headers["x-raft-index"]) or 0
  if response.status >= 500 or response.body:find "this node was removed" then return end
  check(response.status == 200 or response.status == 404, "answers", "%s is %s", what, response.body)
  if read.count then
    local count <const> = read.count(response.body)
    check(count == read.keys, "missing key", "%s has %d of %d keys, at index %d", what, count, read.keys, index)
  end
  if read.target == "/status" then
    local status <const> = json.decode(response.body)
    check(status.keys >= KEYS or status.last_applied < self.first_index, "missing key", "%s counts %d keys", what,
      status.keys)
  end
  local modified <const> = math.tointeger(response.body:match '^{"ok":true,"value".*"modified":(%d+)')
  check(index >= (modified or 0), "old state", "%s has the index %d, and a value of index %s", what, index, modified)
  if read.has_age then self:check_age(read, what, response, sent_ms) end
end

function Run:keep_reading(node)
  while not self.is_over do
    local read <const>, sent_ms <const> = draw(READS), kv.now()
    local response <const> = node:http(method_of(read), read.target, { body = read.body, timeout_ms = 300 })
    if response then self:check_response(node, read, response, sent_ms) end
    self:sleep(math.random(150))
  end
end

-- A blocking read of a key that does not change. Its node can be killed, but is never stopped.
function Run:keep_blocking(node)
  local target <const> = ("/v1/kv/lasting/1?index=%d&wait=8s"):format(self.first_index)
  while not self.is_over do
    local sent_ms <const> = kv.now()
    local response <const> = node:http("GET", target, { timeout_ms = 8000 + 3 * REQUEST_MS })
    if response and response.status == 500 and self.is_timely then
      check(kv.now() - math.max(sent_ms, self.healthy_ms) >= REQUEST_MS - ELECTION_MS, "liveness",
        "a blocking read at %s fails before the request timeout: %s", node.id, response.body)
    elseif response then
      self:check_response(node, { target = target, count = counter '"lasting/', keys = 1 }, response)
    end
    self:sleep(math.random(300))
  end
end

-- ---- pipelines ----

-- Returns the first response in a text, and the rest of the text; nil if the response is incomplete.
local function take_response(text)
  local status <const>, lines <const>, at = text:match "^HTTP/1.1 (%d+)[^\r]*(.-\r\n)\r\n()"
  if not status then return nil end
  local response <const> = { status = math.tointeger(status), headers = {}, body = "" }
  for name, value in lines:gmatch "([%w-]+): ([^\r]*)" do response.headers[name:lower()] = value end
  local length <const> = math.tointeger(response.headers["content-length"])
  repeat
    local bytes, from, ending = length, at, 0
    if not length then
      bytes, from = text:match("^(%x+)\r\n()", at)
      bytes, ending = bytes and tonumber(bytes, 16), 2
    end
    if not bytes or from + bytes + ending - 1 > #text then return nil end
    response.body, at = response.body .. text:sub(from, from + bytes - 1), from + bytes + ending
  until length or bytes == 0
  return response, text:sub(at)
end

function Run:installs() return self.c.world.inner:stats().snapshots.installed end

-- Sends many reads at once. Their responses wait for space: behind a watch, or because the client is slow.
function Run:pipeline(node)
  local stream <close>, reads <const>, sent_ms <const> = self.c.world.inner:connect(node.number), {}, kv.now()
  local is_slow <const>, installs <const> = math.random(4) == 1, self:installs()
  if is_slow then
    stream:control "pause"
    stream:write(("GET /openapi.json HTTP/1.1\r\nHost: kv\r\n\r\n"):rep(2)) -- fills the buffers of the network
  else
    stream:write "GET /watch?key=quiet&wait=3s HTTP/1.1\r\nHost: kv\r\n\r\n"
  end
  local requests <const> = {}
  for i = 1, math.random(20, 50) do
    local read = draw(READS)
    -- A transaction waits for the earlier responses like a write, and the requests behind it are not even parsed.
    while i < 20 and read.target:find "txn" do read = draw(READS) end
    reads[i] = read
    requests[i] = ("%s %s HTTP/1.1\r\nHost: kv\r\nContent-Length: %d\r\n\r\n%s"):format(method_of(read),
      read.target, #(read.body or ""), read.body or "")
  end
  stream:write(table.concat(requests))
  if is_slow then
    self:sleep(math.random(3000))
    stream:control "resume"
  end
  local text, number, state = "", is_slow and -2 or -1, "open"
  while number < #reads and state == "open" and not self.is_over and kv.now() < sent_ms + 3 * REQUEST_MS do
    self:sleep(100)
    local more
    more, state = stream:read()
    text = text .. more
    while true do
      local response <const>, rest <const> = take_response(text)
      if not response then break end
      text, number = rest, number + 1
      if reads[number] then self:check_response(node, reads[number], response, sent_ms) end
      local is_early <const> = not is_slow and number == 0 and response.status == 200 and kv.now() < sent_ms + 3000
      if is_early and self:installs() > installs then self.events["a snapshot overtakes a pipeline"] = true end
    end
  end
end

function Run:keep_pipelining(node)
  while not self.is_over do
    self:pipeline(node)
    self:sleep(math.random(200))
  end
end

-- ---- writes and faults ----

function Run:keep_writing()
  while not self.is_over do
    self.tick = self.tick + 1
    local node <const> = self.c:leader() or draw(self.c:nodes())
    -- The condition keeps a late write from setting the clock back.
    local known <const> = node:http("GET", "/kv/clock", { timeout_ms = 300 })
    local response <const> = known and known.status == 200 and node:http("PUT", "/kv/clock?raw", {
      body = self.tick .. PADDING, headers = { ["If-Match"] = known.headers.etag }, timeout_ms = 300,
    })
    if response and response.status == 200 then self.ticks[self.tick] = kv.now() end
    self:sleep(math.random(40))
  end
end

-- Each fault begins, and returns a function that ends it.
local FAULTS <const> = {
  function(c, node)
    c.net:isolate(node)
    return function() c.net:heal() end
  end,
  function(_, node)
    node:kill { lose_unsynced = true }
    return function() node:start() end
  end,
  function(_, node)
    node.disk:full()
    return function() node.disk:restore() end
  end,
  function(c, node) -- all nodes lose power, and one returns first
    for _, each in ipairs(c:nodes()) do each:kill { lose_unsynced = true } end
    node:start()
    return function()
      for _, other in ipairs(c:others(node)) do other:start() end
    end
  end,
  function(c, node) -- the node is left alone
    for _, other in ipairs(c:others(node)) do other:kill() end
    return function()
      for _, other in ipairs(c:others(node)) do other:start() end
    end
  end,
}

-- Waits until every node has followed a leader for a moment.
function Run:await_health()
  for _, node in ipairs(self.c:nodes()) do
    while (node:http("GET", "/kv/clock", { timeout_ms = 300 }) or {}).status ~= 200 do self:sleep(100) end
  end
  self:sleep(ELECTION_MS)
  self.healthy_ms = kv.now()
end

-- Makes a follower need a snapshot. It is away too briefly to give up its leader, so its reads are still waiting.
function Run:overtake_follower()
  local leader <const> = self.c:leader()
  if not leader then return end
  self.c.net:isolate(draw(self.c:others(leader)))
  self:sleep(ELECTION_MS // 2)
  leader:http("POST", "/snapshot", { timeout_ms = ELECTION_MS // 4 })
  self.c.net:heal()
end

function Run:cause_faults()
  local until_ms <const> = kv.now() + FAULTS_MS
  while kv.now() < until_ms do
    self:await_health()
    self:overtake_follower()
    self:await_health()
    local fault <const> = math.random(3) == 1 and FAULTS[1] or draw(FAULTS) -- the first one leads to snapshots
    local undo <const> = fault(self.c, draw(self.c:nodes()))
    self:sleep(math.random(draw { 1500, 3500 }))
    undo()
    self:sleep(math.random(500))
  end
end

local OPTIONS <const> = { worlds = { "sim" }, sim = draw_config, timeout = "2m" }

kv.scenario("no read reports an existing key as missing, or hides its age", OPTIONS, function(c)
  local run <const> = setmetatable({
    c = c, ticks = {}, tick = 0, healthy_ms = 0, events = {}, is_timely = kv.seed() % 3 > 0,
  }, Run)
  local entries <const> = { { key = "clock", value = "0" } }
  for i = 1, KEYS do entries[i + 1] = { key = "lasting/" .. i, value = VALUE } end
  local written <const> = assert(c:leader():http("POST", "/kv/mput", { body = json.encode { entries = entries } }))
  run.first_index = math.tointeger(written.headers["x-raft-index"])
  for _, node in ipairs(c:nodes()) do
    assert(node:http("GET", "/kv/clock").status == 200)
    for _, work in ipairs { run.keep_reading, run.keep_blocking, run.keep_pipelining } do kv.spawn(work, run, node) end
  end
  local writer <const> = kv.spawn(run.keep_writing, run)
  if run.is_timely then
    run:cause_faults()
  else
    local nemesis <const> = c:nemesis { mixed = { every = "1s" } }
    run:sleep(FAULTS_MS)
    nemesis:stop()
  end
  run.is_over = true
  writer:join()
  for _, event in ipairs { "a snapshot overtakes a pipeline", "a stale read is older than a second" } do
    kv.sometimes(event, function() return run.events[event] end)
  end
end)
