--- Measures the cost of TLS and access tokens, and how well a cluster that uses both withstands hostile clients.
-- wrk limits the rate over TLS, so the peer is nginx with the same client and certificate. The hostile clients run with
-- the lowest priority.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local fill = require "spec.bench.fill"
local httpclient = require "kvserver.httpclient"
local make_certificates = require("spec.bench.certificates").make
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local task = require "kvserver.task"
local tls = require "kvserver.tls"
local wrk = require "spec.bench.wrk"

local TIMEOUT_MS <const> = 30000

local function create_token(url, access, id)
  local admin <close> = client.connect(url, access)
  return assert(admin:create_token({ id = id or "honest", grants = { [""] = "rw" } }).secret)
end

-- Starts nodes with TLS and tokens. Returns a server of peers.lua with the further fields `certificates` and `token`.
local function start_nodes(b, size, option)
  local host <const> = cluster.own_host()
  local certificates <const> = b:keep("certificates", make_certificates, host)
  local nodes <const> = b:keep("nodes", peers.kvserver, {
    size = size, host = host, access = certificates.access,
    options = function(id) return { "--tokens", certificates.options(id, option) } end,
  })
  nodes.certificates, nodes.token = certificates, create_token("https://" .. nodes.address, certificates.access)
  return nodes
end

-- ---- throughput ----

-- With TLS, wrk needs a whole processor and limits the rate. So the node is compared with nginx under the same client,
-- and the CPU time per request says more than the rate.
local function encryption(b)
  local open <close>, node <const> = peers.kvserver { size = 1 }, start_nodes(b, 1)
  local function nginx() return b:keep("nginx", peers.nginx, node.certificates.directory .. "/n1") end
  open:fill(wrk.KEYS)
  fill.run(node.address, wrk.KEYS, { token = node.token })
  for _, method in ipairs { "GET", "PUT" } do
    local got <const> = b:rounds {
      warm_up = true,
      { "open", run = wrk.runner(open, { method = method }) },
      { "token", run = wrk.runner(node, { method = method, token = node.token }) },
      { "tls", run = wrk.runner(node, { method = method, token = node.token, url = "https://" .. node.address }) },
      { "nginx", needs = { "nginx" }, run = wrk.runner(nginx, { method = method, token = node.token }) },
    }
    b:row { method .. ", one node, with a token", "/s", got.token.rate, "no token", got.open.rate, at_least = 0.95 }
    b:row { "the same over TLS", "/s", got.tls.rate, "nginx with TLS", got.nginx.rate }
    b:row { "CPU per " .. method .. " over TLS", "us", got.tls.cpu_us, "nginx with TLS", got.nginx.cpu_us }
  end
end

-- ---- a cluster under attack ----

-- Starts an attack of attacker.lua on the leader, and returns the process. A real attacker has its own machine. So this
-- one has the lowest priority; otherwise the benchmark would mostly measure how the kernel shares the processors.
local function start_attack(name, nodes, argument)
  local attacker <const> = peers.spawn {
    "nice", "-n19", process.self(), "--script", "spec/bench/attacker.lua", name, nodes.address, argument,
  }
  attacker:wait_line("attacking\n", TIMEOUT_MS)
  return attacker
end

-- Ends an attack, and returns the number of its requests that the leader has refused.
local function end_attack(attacker)
  attacker:kill "sigterm"
  return math.tointeger(tonumber((attacker:wait_line("refused (%d+)\n", TIMEOUT_MS))))
end

local AT_ONCE <const> = 20

local function handshakes(b)
  local nodes <const> = start_nodes(b, 3)
  local attacker <close> = start_attack("half_hello", nodes)
  local host <const>, port <const> = nodes.address:match "^(.*):(%d+)$"
  local trusted <const> = tls.trust { ca = nodes.certificates.access.ca }
  local got <const> = b:rounds { { "own", run = function(seconds)
    local start_ms <const>, tasks <const>, count, failed = task.now_ms(), {}, 0, 0
    for i = 1, AT_ONCE do
      tasks[i] = task.spawn(function()
        while task.now_ms() < start_ms + seconds * 1000 do
          local connection <close> = httpclient.open { host = host, port = math.tointeger(port), tls = trusted }
          local response <const> = connection:request { target = "/healthz", timeout_ms = TIMEOUT_MS }
          if response and response.status == 200 then count = count + 1 else failed = failed + 1 end
        end
      end)
    end
    for _, each in ipairs(tasks) do each:join() end
    assert(failed == 0, failed .. " new connections have failed")
    return { rate = count * 1000 / (task.now_ms() - start_ms) }
  end } }.own
  end_attack(attacker)
  nodes:check()
  b:row { "new TLS connections while 1,000 clients never finish their handshake", "/s", got.rate }
end

-- Measures the PUTs of an honest client, which has 16 connections and pauses after each PUT, without and with an
-- attack. `attack` has these fields:
--
--   * `figure`, `name`, `argument`: the label of the row, and the arguments of attacker.lua
--   * `url`: the URL for the honest client
--   * `seconds`: the shortest duration of a round with the attack, and of the pause after it
local function compare_honest(b, nodes, attack)
  local load <const> = wrk.runner(nodes, {
    url = attack.url, method = "PUT", connections = 16, pause_ms = 10, token = nodes.token,
  })
  local got <const> = b:rounds { { "alone", run = load }, { "attacked", run = function(seconds)
    local attacker <close> = start_attack(attack.name, nodes, attack.argument)
    local measured <const> = load(math.max(seconds, attack.seconds))
    assert(end_attack(attacker) > 0, "the leader has refused no request of the attacker")
    task.sleep(attack.seconds * 1000)
    return measured
  end } }
  b:row { attack.figure, "ms", got.attacked.p99_ms, "no attack", got.alone.p99_ms, at_most = 2 }
end

local function forgery(b)
  local nodes <const> = start_nodes(b, 3, "--tls-required")
  compare_honest(b, nodes, {
    figure = "p99 of PUT while four strangers send Raft messages, each after a new TLS handshake", name = "forgery",
    argument = nodes.certificates.access.ca, url = "https://" .. nodes.address, seconds = 0,
  })
end

local function overload(b)
  local nodes <const> = start_nodes(b, 3)
  compare_honest(b, nodes, {
    figure = "p99 of PUT while a client with 5,000 connections exceeds its limits", name = "overload",
    argument = create_token("https://" .. nodes.address, nodes.certificates.access, "greedy"),
    seconds = 6, -- longer than a read waits, so that a round includes the timeouts of the attacker's reads
  })
end

return { { "encryption", encryption }, { "handshakes", handshakes }, { "forgery", forgery }, { "overload", overload } }
