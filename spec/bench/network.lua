--- Compares kvserver and etcd with the physical limit, over real TCP with delay and limited bandwidth: the latency of
-- calls, a joining member, and more large writes than the links can carry. Each node has a test host of its own
-- (spec/support/hosts.lua), and its clients (network.go) run on the same host. Each round gets new hosts.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local go = require "spec.support.go"
local hosts = require "spec.support.hosts"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local results = require "spec.bench.results"
local uv = require "luv"

local VOTERS <const>, NEWCOMER <const> = 3, 4 -- the voters are on the hosts 1 to 3
local ROUND_TRIP_MS <const> = 60
local PAYLOAD_SHARE <const> = 1448 / 1500 -- of a full packet; the rest is the headers of IP and TCP
local START_MS <const> = 60000
local CLIENT_MS <const> = 150000 -- beyond its span; network.go gives up earlier

local function append(list, ...)
  return table.move({ ... }, 1, select("#", ...), #list + 1, list)
end

local function address_of(host)
  return hosts.ip(host) .. ":7000"
end

local function link_of(b, mbit, queue_ms)
  return {
    round_trip_ms = ROUND_TRIP_MS, mbit = mbit, loss = (b.given.link_loss or 0) / 100,
    queue_ms = b.given.link_queue_ms or queue_ms,
  }
end

-- Returns the beginning of a row's text.
local function conditions(b, link)
  local words <const> = { link.round_trip_ms .. " ms" }
  if link.mbit then append(words, ("%g Mbit/s, queue of %d ms"):format(link.mbit, link.queue_ms)) end
  if b.given.link_loss then append(words, ("%g %% loss"):format(b.given.link_loss)) end
  if b.given.link_tls then append(words, "TLS") end
  return table.concat(words, ", ") .. ": "
end

-- ---- the hosts with their nodes and clients ----

local program

local Testbed = {}
Testbed.__index = Testbed

function Testbed:close()
  if self.server then self.server:close() end
  self.net:close()
end

Testbed.__close = Testbed.close

local function open_testbed()
  local net <const>, why <const> = hosts.open(NEWCOMER)
  if not net then error(why, 0) end
  return setmetatable({ net = net }, Testbed)
end

-- Starts a command of network.go on a host. `flags` maps its options to their values.
function Testbed:begin(host, command, flags, address)
  local args <const> = { program }
  if self.pki then append(args, "-ca", self.pki .. "/ca.pem") end
  for name, value in pairs(flags) do append(args, "-" .. name, name == "span" and value .. "s" or value) end
  return self.net:spawn(host, {
    args = append(args, command, address or address_of(host)), timeout_ms = 1000 * (flags.span or 0) + CLIENT_MS,
  })
end

-- Waits until a command has ended, and returns its numbers by name.
function Testbed:finish(client)
  local ended <const> = client:wait()
  if self.server then self.server:check() end
  local name <const> = self.server and self.server.name or "plain TCP"
  if not ended then error(name .. ": a client has not ended in time", 0) end
  if ended.code ~= 0 or ended.signal ~= 0 then error(("%s: a client has failed: %s"):format(name, ended.stderr), 0) end
  peers.versions["etcd's Go client"] = ended.stdout:match "^version (%S+)"
  local got <const> = {}
  for key, number in ended.stdout:gmatch "(%S+) (%S+)\n" do got[key] = tonumber(number) end
  return got
end

function Testbed:call(...)
  return self:finish(self:begin(...))
end

local function kvserver_command(self, host)
  local id <const>, members <const> = "n" .. host, {}
  local args <const> = {
    self.build.program, "--id", id, "--listen", address_of(host), "--data", self:data_of(host), "--insecure",
    "--log-level", "error",
  }
  if self.pki then
    append(args, "--tls-required", "--tls-ca", self.pki .. "/ca.pem", "--tls-cert",
      ("%s/%s/cert.pem"):format(self.pki, id), "--tls-key", ("%s/%s/key.pem"):format(self.pki, id))
  end
  if host == NEWCOMER then return append(args, "--join", address_of(self.leader)) end
  for i = 1, VOTERS do members[i] = ("n%d=%s"):format(i, address_of(i)) end
  return append(args, "--peers", table.concat(members, ","))
end

function Testbed:data_of(host)
  return ("%s/n%d"):format(self.server.directory, host)
end

function Testbed:url_of(host, port)
  return ("%s://%s:%d"):format(self.pki and "https" or "http", hosts.ip(host), port)
end

local function etcd_command(self, host)
  local id <const>, members <const> = "n" .. host, {}
  for i = 1, math.max(host, VOTERS) do members[i] = ("n%d=%s"):format(i, self:url_of(i, 7001)) end
  local args <const> = {
    peers.ETCD, "--name", id, "--data-dir", self:data_of(host), "--logger", "zap", "--log-level", "error",
    "--listen-client-urls", self:url_of(host, 7000), "--advertise-client-urls", self:url_of(host, 7000),
    "--listen-peer-urls", self:url_of(host, 7001), "--initial-advertise-peer-urls", self:url_of(host, 7001),
    "--initial-cluster", table.concat(members, ","), "--initial-cluster-state", host > VOTERS and "existing" or "new",
  }
  if not self.pki then return args end
  local cert <const>, key <const> = ("%s/%s/cert.pem"):format(self.pki, id), ("%s/%s/key.pem"):format(self.pki, id)
  return append(args, "--cert-file", cert, "--key-file", key, "--peer-cert-file", cert, "--peer-key-file", key,
    "--peer-trusted-ca-file", self.pki .. "/ca.pem")
end

function Testbed:start_node(host)
  local args <const> = (self.build and kvserver_command or etcd_command)(self, host)
  self.server.processes[host] = self.net:spawn(host, { args = append(args, table.unpack(self.options)) })
end

-- Starts the voters, and waits until all know a leader. Sets `leader` and `follower` to hosts. Without a build, the
-- nodes are those of etcd. `options` has further arguments under the names `kvserver` and `etcd`.
function Testbed:start_cluster(b, build, link, options)
  self.server, self.build = peers.without_processes(build and "kvserver" or "etcd"), build
  self.options = options[self.server.name] or {}
  if b.given.link_tls then
    self.pki = self.server.directory .. "/pki"
    local args <const> = { process.self(), "--pki", self.pki }
    for host = 1, NEWCOMER do append(args, ("n%d=%s"):format(host, hosts.ip(host))) end
    peers.execute(table.unpack(args))
  end
  for host = 1, VOTERS do self.net:link(host, host % VOTERS + 1, link) end
  for host = 1, VOTERS do self:start_node(host) end
  self.server:await("elect a leader", function()
    self.leader = nil
    for host = 1, VOTERS do
      local status <const> = self:call(host, "status", { span = 5, number = 1 })
      if not status.term then return false end
      if status.leads then self.leader, self.term = host, status.term end
    end
    return self.leader
  end, START_MS)
  self.follower = self.leader % VOTERS + 1
end

-- Returns the status of the leader. Raises an error if an election has taken place, because the roles have changed.
function Testbed:leader_status()
  local status <const> = self:call(self.leader, "status", { span = 10 })
  assert(status.term == self.term, self.server.name .. " has held an election during the run")
  return status
end

-- Runs `measure(testbed, build)` for each build of kvserver, and without a build for etcd. `measure_limit` is optional.
local function compare(b, measure, measure_limit)
  open_testbed():close() -- reports missing privileges before the long build
  program = program or go.build("spec/bench/network.go", directory.new(peers.root()))
  local function run(f, build)
    peers.sync()
    local testbed <close> = open_testbed()
    return f(testbed, build)
  end
  return b:rounds {
    { "own", per_build = true, run = function(_, build) return run(measure, build) end },
    { "etcd", needs = { "etcd" }, run = function() return run(measure) end },
    measure_limit and { "limit", run = function() return run(measure_limit) end },
  }
end

-- ---- latency ----

local EVENTS_PER_SECOND <const> = 30

-- A follower's write travels to the leader and back, besides the round trip to a majority.
local CALLS <const> = {}
for _, call in ipairs {
  { "put", "leader", "Put at the leader", 1 }, { "put", "follower", "Put at a follower", 2 },
  { "get", "leader", "Get at the leader", 1 }, { "get", "follower", "Get at a follower", 1 },
} do
  for _, callers in ipairs { 1, 64 } do
    CALLS[#CALLS + 1] = {
      command = call[1], role = call[2], callers = callers, round_trips = call[4],
      text = ("%s, %s"):format(call[3], callers == 1 and "one caller" or callers .. " callers"),
    }
  end
end

local function latency(b)
  local link <const> = link_of(b)
  local got <const> = compare(b, function(testbed, build)
    testbed:start_cluster(b, build, link, {})
    local ms <const> = {}
    for _, call in ipairs(CALLS) do
      ms[call.text] = testbed:call(testbed[call.role], call.command, { callers = call.callers, span = b.seconds }).ms
    end
    for _, role in ipairs { "leader", "follower" } do
      local watcher <const> = testbed:begin(testbed[role], "watch", { span = b.seconds })
      watcher:wait_line "ready"
      testbed:call(testbed.leader, "stamp", { number = EVENTS_PER_SECOND, span = b.seconds })
      local seen <const> = testbed:finish(watcher)
      assert(seen.events == EVENTS_PER_SECOND * b.seconds, testbed.server.name .. " has lost or repeated an event")
      ms[role] = seen.ms
    end
    testbed:leader_status()
    return ms
  end)
  local function row(text, name, round_trips)
    b:row { conditions(b, link) .. text, "ms", got.own[name], "etcd", got.etcd[name],
      limit = { round_trips * ROUND_TRIP_MS } }
  end
  for _, call in ipairs(CALLS) do row(call.text, call.text, call.round_trips) end
  local event <const> = "from a Put to its event at %s, " .. EVENTS_PER_SECOND .. " Puts/s"
  row(event:format "the leader", "leader", 1)
  row(event:format "a follower", "follower", 1.5)
end

-- ---- a joining member ----

local JOIN_MBIT <const>, JOIN_SECONDS <const> = 5, 30
local JOIN_QUEUE_MS <const> = 1000 -- a deep queue delays replies, and so provokes needless retransmissions
local PATIENCE <const>, PATIENCE_SECONDS_MIN <const> = 3, 20 -- a join may take 3 times as long as its bytes need
local MATHIS_FACTOR <const> = 1.22 -- a TCP connection sends about this many packets per round trip, over sqrt(loss)

-- Returns the bytes per second that one TCP connection can expect on a link.
local function expected_rate(link)
  local rate <const> = link.mbit * 1e6 / 8 * PAYLOAD_SHARE
  if link.loss == 0 then return rate end
  return math.min(rate, MATHIS_FACTOR / math.sqrt(link.loss) * 1500 * PAYLOAD_SHARE * 1000 / link.round_trip_ms)
end

-- With these options, the log keeps fewer entries than network.go writes after the values.
local SHORT_LOG <const> = { kvserver = { "--snapshot-threshold", "10000" }, etcd = { "--snapshot-count", "1000" } }

-- Returns the size of a kvserver node's newest snapshot, or nil.
local function snapshot_size(testbed, host)
  local folder <const>, newest = testbed:data_of(host) .. "/snap/", ""
  for _, name in ipairs(files.names(folder)) do
    if name:find "%.snap$" and name > newest then newest = name end
  end
  return newest ~= "" and uv.fs_stat(folder .. newest).size or nil
end

-- Lets kvserver take a snapshot, and returns its size. The snapshot of etcd is its database.
local function prepare_snapshot(testbed)
  if not testbed.build then return testbed:leader_status().db_bytes end
  testbed.server:await("take a snapshot", function() -- the command fails while the node takes one by itself
    return pcall(peers.execute, testbed.build.program, "--console", testbed:data_of(testbed.leader), "--rw", "-e",
      "if status().snapshot_index < status().applied then raft.snapshot() end")
  end, START_MS)
  return snapshot_size(testbed, testbed.leader)
end

local function join_at(b, mbit)
  local link <const> = link_of(b, mbit, JOIN_QUEUE_MS)
  local rate <const> = expected_rate(link)
  local mb <const> = b.given.join_mb or JOIN_SECONDS * rate / 1e6
  local bytes <const> = 100000 * math.max(1, math.floor(10 * mb + 0.5)) -- whole values of network.go
  local limit_s <const> = math.max(PATIENCE_SECONDS_MIN, math.ceil(PATIENCE * bytes / rate))

  local function outcome(testbed, seconds, payload_bytes)
    local sent = 0
    for host = 1, VOTERS do sent = sent + testbed.net:bytes(host, NEWCOMER) end
    if seconds then return { seconds = seconds, mb = payload_bytes / 1e6, overhead = sent / payload_bytes } end
    b.log(("  not done in %d s, after %.1f MB on the wire"):format(limit_s, sent / 1e6))
    return { seconds = results.NOT_DONE, mb = payload_bytes / 1e6, overhead = results.NOT_DONE }
  end
  local function join(testbed, build)
    testbed:start_cluster(b, build, {}, SHORT_LOG)
    for host = 1, VOTERS do testbed.net:link(host, NEWCOMER, link) end
    testbed:call(testbed.leader, "fill", { number = bytes, span = limit_s })
    if not build then testbed:call(testbed.leader, "add_learner", { peer = testbed:url_of(NEWCOMER, 7001) }) end
    local snapshot_bytes <const> = prepare_snapshot(testbed)
    local index <const> = testbed:leader_status().index
    local start_ns <const> = uv.hrtime()
    testbed:start_node(NEWCOMER)
    local is_done <const> = testbed:call(NEWCOMER, "status", { number = index, span = limit_s }).index
    local seconds <const> = is_done and (uv.hrtime() - start_ns) / 1e9
    if build and is_done then assert(snapshot_size(testbed, NEWCOMER), "kvserver has joined without a snapshot") end
    return outcome(testbed, seconds, snapshot_bytes)
  end
  local function plain_tcp(testbed)
    testbed.net:link(1, NEWCOMER, link)
    testbed:begin(1, "send", { number = bytes }):wait_line "ready"
    local received <const> = testbed:call(NEWCOMER, "receive", { number = bytes, span = limit_s }, address_of(1))
    return outcome(testbed, received.seconds, bytes)
  end

  local got <const> = compare(b, join, plain_tcp)
  for _, row in ipairs {
    { "seconds", "s", ("a member joins, %g MB of values, at most %d s"):format(bytes / 1e6, limit_s) },
    { "mb", "MB", "size of its snapshot" }, { "overhead", "x", "bytes on the wire per byte of this snapshot" },
  } do
    local name <const>, unit <const>, text <const> = table.unpack(row)
    b:row { conditions(b, link) .. text, unit, got.own[name], "etcd", got.etcd[name], limit = got.limit[name] }
  end
end

local function joins(b)
  for _, mbit in ipairs(b.given.join_mbit or { JOIN_MBIT }) do join_at(b, mbit) end
end

-- ---- too many large writes ----

local FLOOD_MBIT <const>, FLOOD_SECONDS <const>, WRITERS <const>, TTL_SECONDS <const> = 20, 30, 32, 10

local function flood(b)
  local link <const> = link_of(b, FLOOD_MBIT, ROUND_TRIP_MS)
  local got <const> = compare(b, function(testbed, build)
    testbed:start_cluster(b, build, link, { kvserver = { "--election-ms", "600-1200" } })
    local holders <const>, kept = {}, 0
    for i, host in ipairs { testbed.leader, testbed.follower } do
      holders[i] = testbed:begin(host, "hold", { number = TTL_SECONDS, span = 2 * FLOOD_SECONDS })
      holders[i]:wait_line "ready"
    end
    testbed:leader_status()
    local writes <const> = testbed:call(testbed.leader, "flood",
      { callers = WRITERS, number = 1000000, span = FLOOD_SECONDS }).writes
    for _, holder in ipairs(holders) do
      if holder.exit_status then testbed:finish(holder) else kept = kept + 1 end
    end
    return { rate = writes / FLOOD_SECONDS, kept = kept }
  end)
  local prefix <const> = conditions(b, link)
  b:row { ("%sacknowledged Puts of 1 MB, %d callers"):format(prefix, WRITERS), "MB/s", got.own.rate, "etcd",
    got.etcd.rate, limit = { FLOOD_MBIT / 8 * PAYLOAD_SHARE } }
  b:row { ("%sleases of %d s that survive these Puts"):format(prefix, TTL_SECONDS), "leases", got.own.kept, "etcd",
    got.etcd.kept, limit = { 2 } }
end

return { { "network_latency", latency }, { "network_join", joins }, { "network_flood", flood } }
