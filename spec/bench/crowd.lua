--- Measures a durable node with little memory while 3,000 watchers try to connect (see crowd.go). Its caches are full.
-- The watched key gets 15 values of 20 kB, which half of the watchers do not read; the others must get them all. Then
-- another client overwrites and reads values of 100 kB. The memory is the resident size plus that of the sockets, as
-- `ss -m` shows it, sampled five times a second.
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"

local PROTOCOLS <const> = {
  { name = "HTTP/1.1" }, { name = "HTTP/1.1 with TLS", tls = true },
  { name = "gRPC", grpc = true }, { name = "gRPC with TLS", grpc = true, tls = true },
}

local program

-- Runs crowd.go with further arguments, each round at a new node that has a certificate. Returns its series.
local function measure(b, mib, protocol, ...)
  local more <const> = { ... }
  program = program or go.build("spec/bench/crowd.go", directory.new(peers.root()))
  return b:rounds { { "crowd", per_build = true, run = function(_, build)
    local host <const>, pki <close> = cluster.own_host(), directory.new(peers.root())
    peers.execute(process.self(), "--pki", pki.path, "n1=" .. host)
    local own <const> = pki.path .. "/n1/"
    local node <close> = peers.kvserver { size = 1, durable = true, host = host, build = build, options = {
      "--max-memory-bytes", mib .. "MiB",
      "--tls-cert", own .. "cert.pem", "--tls-key", own .. "key.pem", "--tls-ca", own .. "ca.pem",
    } }
    local output <const> = peers.execute(program, "-address=" .. node.address, "-pid=" .. node.processes.n1.pid,
      "-ca=" .. (protocol.tls and own .. "ca.pem" or ""), "-grpc=" .. tostring(protocol.grpc == true),
      table.unpack(more))
    local got <const> = {}
    for name, number in output:gmatch "(%S+) (%S+)\n" do got[name] = tonumber(number) end
    assert(got.failed == 0 or build.name == "before", got.failed .. " watchers that read have missed events")
    return got
  end } }.crowd
end

local function stalled(mib)
  return function(b)
    for _, store in ipairs { "empty", "full" } do
      for _, protocol in ipairs(PROTOCOLS) do
        local got <const> = measure(b, mib, protocol, "-full=" .. tostring(store == "full"), "-history=" .. (mib << 19))
        local case <const> = ("%d MiB, %s store, %s: "):format(mib, store, protocol.name)
        b:row { case .. "memory", "MiB", got.peak_mib, at_most = mib }
        b:row { case .. "admitted", "watchers", got.admitted }
        b:row { case .. "slowest other request", "ms", got.slowest_ms }
      end
    end
  end
end

local function quiet(b)
  for i, protocol in ipairs(PROTOCOLS) do
    local got <const> = measure(b, 256, protocol, "-watchers=5000", "-events=1")
    b:row { ("256 MiB, %s: admitted of 5,000"):format(protocol.name), "watchers", got.admitted,
      at_least = i == 1 and 5000 or nil }
    b:row { "resident memory of a watcher, " .. protocol.name, "KiB", got.each_kib }
  end
end

return { { "crowd_quiet", quiet }, { "crowd_64", stalled(64) }, { "crowd_256", stalled(256) } }
