--- Compares three nodes in memory with etcd on a tmpfs and with nginx. Also compares additions to one key with PUTs.
local peers = require "spec.bench.peers"
local wrk = require "spec.bench.wrk"

local function compare(b)
  local nodes <close> = peers.kvserver {}
  nodes:fill(wrk.KEYS)
  local function etcd() return b:keep("etcd", peers.etcd, { durable = false }) end
  local function nginx() return b:keep("nginx", peers.nginx) end
  local got <const> = b:rounds {
    warm_up = true,
    { "etcd", needs = { "etcd" }, run = wrk.runner(etcd, { method = "ETCD_PUT" }) },
    { "put", run = wrk.runner(nodes, { method = "PUT" }) },
    { "add", run = wrk.runner(nodes, { method = "ADD", keys = 1 }) },
    { "get", run = wrk.runner(nodes, { method = "GET" }) },
    { "nginx", needs = { "nginx" }, run = wrk.runner(nginx, { method = "GET" }) },
  }
  b:row { "PUT, three nodes in memory", "/s", got.put.rate, "etcd on a tmpfs, JSON gateway", got.etcd.rate,
    at_least = 3 }
  b:row { "add to one key, three nodes in memory", "/s", got.add.rate, "PUT", got.put.rate, at_least = 0.9 }
  b:row { "linearizable GET at the leader", "/s", got.get.rate, "nginx", got.nginx.rate, at_least = 0.4 }
end

return { { "cluster", compare } }
