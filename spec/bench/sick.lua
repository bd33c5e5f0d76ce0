--- Measures what clients notice if one of three members has a slow, hanging or full disk: the share of their healthy
-- rate that remains, the failed calls, and the wrong reads. The clients (sick.go) take the nodes in turn. Each fault
-- gets a new cluster. strace attaches to a running node, which needs root on some systems.
local certificates = require "spec.bench.certificates"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local fill = require "spec.bench.fill"
local go = require "spec.support.go"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 90000
local PERCENT_MIN <const> = 80
local FILLER <const> = ("f"):rep(100000)

local function append(list, ...)
  return table.move({ ... }, 1, select("#", ...), #list + 1, list)
end

-- ---- the faults ----

-- Lets strace tamper with the syncs of a member, and returns its process. Tracing slows down all system calls, so it
-- spares the loop thread of kvserver. In etcd, any thread can sync.
local function tamper_with_syncs(server, id, how)
  local pid <const> = ("%d"):format(server.processes[id].pid)
  local args <const> = { "strace", "-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:" .. how }
  if server.name == "etcd" then
    append(args, "-f", "-p", pid)
  else
    for _, thread in ipairs(files.names("/proc/" .. pid .. "/task")) do
      if thread ~= pid then append(args, "-p", thread) end
    end
  end
  local tracer <const> = peers.spawn(args)
  server:await("sync", function()
    if tracer.stderr:find "%(DELAYED%)" or tracer.stderr:find "%(INJECTED%)" then return true end
    assert(not tracer.exit_status, tracer.stderr)
  end, TIMEOUT_MS)
  return tracer
end

local function delay_syncs(ms)
  return function(server, id) return tamper_with_syncs(server, id, "delay_exit=" .. 1000 * ms) end
end

-- kvserver goes on until it has used up the segments that it has prepared, so large values fill these.
local function fill_disk(server, id)
  if server.name == "etcd" then return tamper_with_syncs(server, id, "error=ENOSPC") end
  peers.execute(process.self(), "--console", server.directory .. "/" .. id, "--rw", "-e", "fault.disk { full = true }")
  local writer <close> = server.cluster:client(server.leader)
  local probe <close> = fill.connect(server.addresses[id])
  server:await("run out of disk space", function()
    writer:put("filler", FILLER)
    local readiness <const> = assert(probe:request { method = "GET", target = "/readyz", timeout_ms = TIMEOUT_MS })
    return readiness.body:find "disk_full"
      and server.cluster:status(id).last_applied + 100 < server.cluster:status(id == "n1" and "n2" or "n1").last_applied
  end, TIMEOUT_MS)
end

local FAULTS <const> = {
  { name = "syncs of 100 ms", begin = delay_syncs(100), options = {} },
  { name = "a disk that hangs", begin = delay_syncs(TIMEOUT_MS), options = {} },
  { name = "a full disk", begin = fill_disk, options = { "--enable-faults", "--segment-bytes", "1MiB" } },
}

-- ---- one run ----

local program

local function follower_of(server)
  for id in pairs(server.addresses) do
    if id ~= server.leader then return id end
  end
end

-- Runs sick.go, with further arguments, before and during a fault. Returns its numbers.
local function measure(server, setup, fault, seconds, ...)
  local args <const> = { program, "-api", setup.api, "-span", seconds .. "s", ... }
  for _, address in pairs(server.addresses) do append(args, address) end
  peers.sync()
  local callers <close> = peers.spawn(args)
  callers:wait_line("awaiting the fault\n", TIMEOUT_MS)
  server:check()
  local _ <close> = fault.begin(server, setup.is_leader and server.leader or follower_of(server))
  callers:kill "sigusr1"
  assert(assert(callers:wait(TIMEOUT_MS)).code == 0, callers.stderr)
  local got <const> = {}
  for name, number in callers.stdout:gmatch "(%S+) (%d%S*)\n" do got[name] = tonumber(number) end
  assert(got.healthy_rate > 0, "the healthy cluster has answered no call")
  got.percent = 100 * got.sick_rate / got.healthy_rate
  return got
end

local function run_etcd(setup, fault, seconds)
  local server <close> = peers.etcd()
  return measure(server, setup, fault, seconds)
end

local function run_kvserver(setup, fault, seconds, build)
  local host <const> = cluster.own_host()
  local pki <close> = setup.is_secure and certificates.make(host)
  local server <close> = peers.kvserver {
    build = build, durable = true, host = host, access = pki and pki.access,
    options = function(id)
      return pki and { "--tokens", pki.options(id, table.unpack(fault.options)) } or fault.options
    end,
  }
  local login <const> = {}
  if pki then
    local admin <close> = server.cluster:client(server.leader)
    local secret <const> = assert(admin:create_token { id = "bench", grants = { [""] = "rw" } }.secret)
    append(login, "-ca", pki.access.ca, "-user", "bench:" .. secret)
  end
  local got <const> = measure(server, setup, fault, seconds, table.unpack(login))
  if setup.is_leader then server.term = nil end -- a sick leader is meant to hand over
  server:check()
  return got
end

-- ---- the rows ----

local FIGURES <const> = {
  { "percent", "percent of the healthy rate", "%", at_least = PERCENT_MIN },
  { "failed", "errors", "calls", at_most = 0 },
  { "failed_at_onset", "errors in the first 2 s", "calls", detail = true },
  { "wrong", "wrong reads", "calls", at_most = 0, detail = true },
}

local function part(setup)
  return function(b)
    program = program or go.build("spec/bench/sick.go", directory.new(peers.root()))
    for _, fault in ipairs(FAULTS) do
      local got <const> = b:rounds {
        { "own", per_build = true,
          run = function(seconds, build) return run_kvserver(setup, fault, seconds, build) end },
        setup.has_peer and { "etcd", needs = { "etcd" },
          run = function(seconds) return run_etcd(setup, fault, seconds) end },
      }
      for _, figure in ipairs(FIGURES) do
        local name <const>, text <const>, unit <const> = table.unpack(figure)
        local row <const> = { ("%s with %s: %s"):format(setup.name, fault.name, text), unit, got.own[name],
          detail = figure.detail, group = "Failover" }
        if setup.has_peer then
          append(row, "etcd", got.etcd[name])
        else
          row.at_least, row.at_most = figure.at_least, figure.at_most
        end
        b:row(row)
      end
    end
  end
end

return {
  { "sick_follower", part { name = "a follower", api = "etcd", has_peer = true } },
  { "sick_leader", part { name = "the leader", api = "etcd", is_leader = true } },
  { "sick_tls", part { name = "TLS and tokens, a follower", api = "etcd", is_secure = true } },
  { "sick_native", part { name = "native API, a follower", api = "native" } },
  { "sick_consul", part { name = "Consul's API, a follower", api = "consul" } },
}
