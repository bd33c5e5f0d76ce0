--- Measures the cost of TLS and access tokens, and how well a cluster that uses both withstands hostile clients. The
-- arguments select parts of the benchmark: tokens, encryption, handshakes, forgery, overload.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local httpclient = require "kvserver.httpclient"
local peers = require "scenarios.bench.peers"
local process = require "kvserver.process"
local task = require "kvserver.task"
local tls = require "kvserver.tls"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local KEYS <const> = 100000
local TIMEOUT_MS <const> = 30000

-- Creates certificates for three members on `host`. Returns a `<close>` value with two fields:
--
--   * `options(id)` returns the TLS options of a member.
--   * `access` holds the TLS options of a client. This client has all rights, because it uses the certificate of n1.
local function make_certificates(host)
  local directory <const> = assert(uv.fs_mkdtemp("/tmp/kvserver-bench-XXXXXX"))
  local made <const> = process.run { args = {
    process.self(), "--pki", directory, "n1=" .. host, "n2=" .. host, "n3=" .. host,
  } }
  assert(made.code == 0, made.stderr)
  local function options(id, ...)
    local own <const> = directory .. "/" .. id
    return "--tls-cert", own .. "/cert.pem", "--tls-key", own .. "/key.pem", "--tls-ca", own .. "/ca.pem", ...
  end
  return setmetatable({
    options = options,
    access = { ca = directory .. "/ca.pem", cert = directory .. "/n1/cert.pem", key = directory .. "/n1/key.pem" },
  }, { __close = function() os.execute(("rm -rf '%s'"):format(directory)) end })
end

local function create_token(url, access, id)
  local admin <close> = client.connect(url, access)
  return assert(admin:create_token({ id = id or "honest", grants = { [""] = "rw" } }).secret)
end

-- ---- throughput ----

-- Compares a node with tokens and a node without tokens. `setup` has these fields:
--
--   * `name`: the label
--   * `scheme`: "http" or "https", for the node with tokens
--   * `rounds`, `seconds`: the number and the duration of the rounds
--   * `goal`: the lowest acceptable ratio of the rates
local function compare(setup)
  print(("throughput of one node %s: 64 connections, %d keys"):format(setup.name, KEYS))
  local certificates <close> = make_certificates "127.0.0.1"
  local open <close> = peers.node()
  local protected <close> = peers.node("--tokens", certificates.options "n1")
  local token <const> = create_token("https://" .. protected.address, certificates.access)
  fill.run(open.address, KEYS)
  fill.run(protected.address, KEYS, nil, token)
  for _, method in ipairs { "GET", "PUT" } do
    local function run(url, secret)
      return wrk.run(url, { method = method, connections = 64, seconds = setup.seconds, keys = KEYS, token = secret })
    end
    local without <const>, with <const> = {}, {}
    for round = 1, setup.rounds do
      without[round] = run(open.url)
      with[round] = run(setup.scheme .. "://" .. protected.address, token)
    end
    wrk.show(method .. ", without tokens", without)
    wrk.show(method .. ", " .. setup.name, with)
    goals.at_least(method .. " " .. setup.name, wrk.ratio(with, without, "rate"), setup.goal, "%.2fx")
  end
end

-- The cost of a token is smaller than the noise of one round, so there are many short rounds.
local function tokens()
  compare { name = "with a token", scheme = "http", rounds = 31, seconds = 1, goal = 0.95 }
end

-- The rounds are long, so that the handshakes at their start have little effect.
local function encryption()
  compare { name = "with a token, over TLS", scheme = "https", rounds = 5, seconds = 8, goal = 0.7 }
end

-- ---- a cluster under attack ----

-- Starts three nodes with TLS and tokens. Returns the cluster, the id of the leader, the term and a token.
local function start_cluster(certificates, host, ...)
  local more <const> = { ... }
  local nodes <const> = cluster.start {
    host = host, access = certificates.access, options = function(id)
      local options <const> = { "--memory", "--log-level", "error", "--tokens", certificates.options(id) }
      return table.move(more, 1, #more, #options + 1, options)
    end,
  }
  local leader <const>, term <const> = nodes:wait_leader()
  return nodes, leader, term, create_token(nodes:url(leader), certificates.access)
end

local function check_leader(nodes, leader, term)
  local now <const>, now_term <const> = nodes:wait_leader()
  goals.at_most("new terms", now_term - term, 0, "%d")
  assert(now == leader or now_term ~= term)
end

-- Starts an attack of attacker.lua on the leader, and returns the process. A real attacker has its own machine. So this
-- one has the lowest priority; otherwise the benchmark would mostly measure how the kernel shares the processors.
local function start_attack(name, nodes, leader, argument)
  local attacker <const> = peers.spawn {
    "nice", "-n19", process.self(), "--script", "scenarios/bench/attacker.lua", name, nodes.addresses[leader],
    argument,
  }
  attacker:wait_line("attacking\n", TIMEOUT_MS)
  return attacker
end

-- Ends an attack, and returns the number of its requests that the leader has refused.
local function end_attack(attacker)
  attacker:kill "sigterm"
  return math.tointeger(tonumber((attacker:wait_line("refused (%d+)\n", TIMEOUT_MS))))
end

local RECONNECTS <const> = 5000
local AT_ONCE <const> = 20

local function handshakes()
  print(("1000 clients that never finish their handshake, and %d new connections"):format(RECONNECTS))
  local host <const> = cluster.own_host()
  local certificates <close> = make_certificates(host)
  local nodes <close>, leader <const>, term <const> = start_cluster(certificates, host)
  local attacker <close> = start_attack("half_hello", nodes, leader)
  local port <const> = math.tointeger(tonumber(nodes.addresses[leader]:match "%d+$"))
  local trusted <const> = tls.trust { ca = certificates.access.ca }
  local start_ms <const>, left, tasks <const> = task.now_ms(), RECONNECTS, {}
  for i = 1, AT_ONCE do
    tasks[i] = task.spawn(function()
      while left > 0 do
        left = left - 1
        local connection <close> = httpclient.open { host = host, port = port, tls = trusted }
        assert(connection:request({ target = "/healthz", timeout_ms = TIMEOUT_MS }).status == 200)
      end
    end)
  end
  for _, each in ipairs(tasks) do each:join() end
  goals.note("new TLS connections", ("%.0f/s"):format(RECONNECTS * 1000 / (task.now_ms() - start_ms)))
  end_attack(attacker)
  check_leader(nodes, leader, term)
end

local ATTACK_ROUNDS <const> = 5
local ATTACK_SECONDS <const> = 6 -- longer than a read waits, so that a round includes the timeouts of these reads
local RECOVERY_MS <const> = 6000 -- time for the leader to end the requests of the previous attack

-- Measures the PUTs of an honest client, which has 16 connections and pauses after each PUT. Rounds without and with
-- an attack alternate. `start` starts the attack.
local function compare_honest(url, token, start)
  local options <const> = {
    method = "PUT", connections = 16, seconds = ATTACK_SECONDS, keys = KEYS, pause_ms = 10, token = token,
  }
  local alone <const>, attacked <const>, refused = {}, {}, 0
  for round = 1, ATTACK_ROUNDS do
    if round > 1 then task.sleep(RECOVERY_MS) end
    alone[round] = wrk.run(url, options)
    local attacker <close> = start()
    attacked[round] = wrk.run(url, options)
    refused = refused + end_attack(attacker)
  end
  wrk.show("PUT, without the attack", alone)
  wrk.show("PUT, during the attack", attacked)
  goals.at_least("refused requests of the attacker", refused, 1, "%d")
  goals.at_most("p99 of PUT, ratio with/without the attack", wrk.ratio(attacked, alone, "p99_us"), 2, "%.2fx")
end

local function forgery()
  print "an honest client, while attackers without a certificate send Raft messages"
  local host <const> = cluster.own_host()
  local certificates <close> = make_certificates(host)
  local nodes <close>, leader <const>, term <const>, token <const> =
    start_cluster(certificates, host, "--tls-required")
  compare_honest(nodes:url(leader), token, function()
    return start_attack("forgery", nodes, leader, certificates.access.ca)
  end)
  check_leader(nodes, leader, term)
end

local function overload()
  print "an honest client, while an attacker at a different address has too many requests in flight"
  local host <const> = cluster.own_host()
  local certificates <close> = make_certificates(host)
  local nodes <close>, leader <const>, term <const>, token <const> = start_cluster(certificates, host)
  local other_token <const> = create_token(nodes:url(leader), certificates.access, "greedy")
  compare_honest("http://" .. nodes.addresses[leader], token, function()
    return start_attack("overload", nodes, leader, other_token)
  end)
  check_leader(nodes, leader, term)
end

goals.run_parts {
  { "tokens", tokens }, { "encryption", encryption }, { "handshakes", handshakes }, { "forgery", forgery },
  { "overload", overload },
}
