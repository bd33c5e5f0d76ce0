--- Compares a three-node kvserver cluster with a three-node etcd cluster (JSON gateway) and with nginx. Both clusters
-- keep their data in memory. nginx returns constant responses. Also compares additions to one key with PUTs. With the
-- argument `add`, runs only this comparison, which needs neither etcd nor nginx.

local cluster = require "kvserver.cluster"
local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local peers = require "scenarios.bench.peers"
local wrk = require "scenarios.bench.wrk"

local ROUNDS <const> = 3
local ROUND_SECONDS <const> = 5
local CONNECTIONS <const> = 64
local KEYS <const> = 10000

local function load(url, method)
  return wrk.run(url, { method = method, connections = CONNECTIONS, seconds = ROUND_SECONDS, keys = KEYS })
end

local function compare_puts(url)
  local ours, theirs = {}, {}
  do
    local etcd <close> = peers.etcd()
    for round = 1, ROUNDS do
      theirs[round] = load(etcd.url, "ETCD_PUT")
      ours[round] = load(url, "PUT")
    end
  end
  wrk.show("PUT, three nodes of etcd, JSON gateway", theirs)
  wrk.show("PUT, three nodes", ours)
  goals.at_least("PUT rate, relative to etcd", wrk.median(ours, "rate") / wrk.median(theirs, "rate"), 3, "%.2fx")
end

local function compare_gets(url)
  local ours, theirs = {}, {}
  local nginx <close> = peers.nginx()
  for round = 1, ROUNDS do
    theirs[round] = load(nginx.url, "GET")
    ours[round] = load(url, "GET")
  end
  wrk.show("GET, nginx", theirs)
  wrk.show("linearizable GET, three nodes", ours)
  local ratio <const> = wrk.median(ours, "rate") / wrk.median(theirs, "rate")
  goals.at_least("linearizable GET rate, relative to nginx", ratio, 0.4, "%.2fx")
end

local function compare_adds(url)
  local adds, puts = {}, {}
  for round = 1, ROUNDS do
    puts[round] = load(url, "PUT")
    adds[round] = wrk.run(url, { method = "ADD", connections = CONNECTIONS, seconds = ROUND_SECONDS, keys = 1 })
  end
  wrk.show("PUT, between the additions", puts)
  wrk.show("add to one key, three nodes", adds)
  goals.at_least("add to one key against PUT, 64 connections", wrk.ratio(adds, puts, "rate"), 0.9, "%.2fx")
end

assert(#arg == 0 or #arg == 1 and arg[1] == "add", "expected no argument, or add")
print(("cluster: three nodes, %d connections to the leader, %d keys"):format(CONNECTIONS, KEYS))
local nodes <close> = cluster.start { options = { "--memory", "--log-level", "error" } }
local leader, term = nodes:wait_leader()
fill.run(nodes.addresses[leader], KEYS)
local url = "http://" .. nodes.addresses[leader]
if arg[1] ~= "add" then
  compare_puts(url)
  compare_gets(url)
end
compare_adds(url)
local _, term_now = nodes:wait_leader()
goals.at_most("leader changes during the measurement", term_now - term, 0, "%d")
os.exit(goals.all_met())
