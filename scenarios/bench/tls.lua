--- Measures the cost of TLS and access tokens, and how well a cluster that uses both withstands hostile clients. The
-- arguments select parts of the benchmark: throughput, handshakes, forgery, overload.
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

local ROUNDS <const> = 3
local ROUND_SECONDS <const> = 5
local THROUGHPUT_SECONDS <const> = 8 -- duration of a round; long enough to make the initial handshakes negligible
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

local function compare(method, open, protected, token)
  local options <const> = { method = method, connections = 64, seconds = THROUGHPUT_SECONDS, keys = KEYS }
  local with_token <const> = { token = token }
  for name, value in pairs(options) do with_token[name] = value end
  local plain <const>, authorised <const>, encrypted <const> = {}, {}, {}
  for round = 1, ROUNDS do
    plain[round] = wrk.run(open.url, options)
    authorised[round] = wrk.run(protected.url, with_token)
    encrypted[round] = wrk.run("https://" .. protected.address, with_token)
  end
  wrk.show(method .. ", without tokens", plain)
  wrk.show(method .. ", with a token", authorised)
  wrk.show(method .. ", with a token, over TLS", encrypted)
  local rate <const> = wrk.median(plain, "rate")
  goals.at_least(method .. " with a token", wrk.median(authorised, "rate") / rate, 0.95, "%.2fx")
  goals.at_least(method .. " with a token, over TLS", wrk.median(encrypted, "rate") / rate, 0.7, "%.2fx")
end

local function throughput()
  print(("throughput of one node: 64 connections, %d keys"):format(KEYS))
  local certificates <close> = make_certificates "127.0.0.1"
  local open <close> = peers.node()
  local protected <close> = peers.node("--tokens", certificates.options "n1")
  local token <const> = create_token("https://" .. protected.address, certificates.access)
  fill.run(open.address, KEYS)
  fill.run(protected.address, KEYS, nil, token)
  compare("GET", open, protected, token)
  compare("PUT", open, protected, token)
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

local ATTACKER <const> = "127.0.0.2" -- the source address of the attacking clients
local CONNECT_AT_ONCE <const> = 100
local RETRY_MS <const> = 1000

local function check_leader(nodes, leader, term)
  local now <const>, now_term <const> = nodes:wait_leader()
  goals.at_most("new terms", now_term - term, 0, "%d")
  assert(now == leader or now_term ~= term)
end

-- Sends `bytes` over a new connection to the leader, and sends them again one second after each response. If the
-- connection ends before `attack.is_over` is true, opens a new connection.
local function attack_with(attack, bytes)
  local socket <const>, timer <const> = uv.new_tcp(), uv.new_timer()
  assert(socket:bind(ATTACKER, 0))
  local function close()
    if socket:is_closing() then return end
    socket:close()
    timer:close()
    attack.open = attack.open - 1
    if not attack.is_over then attack_with(attack, bytes) end
  end
  attack.open = attack.open + 1
  socket:connect(attack.host, attack.port, function(why)
    if why then return close() end
    attack.connections = attack.connections + 1
    socket:write(bytes)
    socket:read_start(function(_, data)
      if not data or attack.is_over then return close() end
      for _ in data:gmatch "HTTP/1%.1 429 " do attack.refused = attack.refused + 1 end
      if not timer:is_active() then timer:start(RETRY_MS, 0, function() socket:write(bytes) end) end
    end)
  end)
end

-- Opens connections to the leader, and sends `bytes` over each of them. Returns the state of the attack. To end the
-- attack, set its field `is_over` to true.
local function start_attack(nodes, leader, connections, bytes)
  local host <const>, port <const> = nodes.addresses[leader]:match "^(.*):(%d+)$"
  local attack <const> = { host = host, port = math.tointeger(tonumber(port)), open = 0, connections = 0, refused = 0 }
  for first = 1, connections, CONNECT_AT_ONCE do
    for _ = first, math.min(connections, first + CONNECT_AT_ONCE - 1) do attack_with(attack, bytes) end
    assert(task.wait_until(function() return attack.connections >= attack.open end, TIMEOUT_MS))
  end
  return attack
end

local HANDSHAKES <const> = 1000
local RECONNECTS <const> = 5000
local AT_ONCE <const> = 20
local HALF_HELLO <const> = "\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" -- start of a 512-byte ClientHello record

local function handshakes()
  print(("%d clients that never finish their handshake, and %d new connections"):format(HANDSHAKES, RECONNECTS))
  local host <const> = cluster.own_host()
  local certificates <close> = make_certificates(host)
  local nodes <close>, leader <const>, term <const> = start_cluster(certificates, host)
  local attack <const> = start_attack(nodes, leader, HANDSHAKES, HALF_HELLO)
  local trusted <const> = tls.trust { ca = certificates.access.ca }
  local start_ms <const>, left, tasks <const> = task.now_ms(), RECONNECTS, {}
  for i = 1, AT_ONCE do
    tasks[i] = task.spawn(function()
      while left > 0 do
        left = left - 1
        local connection <close> = httpclient.open { host = attack.host, port = attack.port, tls = trusted }
        assert(connection:request({ target = "/healthz", timeout_ms = TIMEOUT_MS }).status == 200)
      end
    end)
  end
  for _, each in ipairs(tasks) do each:join() end
  goals.note("new TLS connections", ("%.0f/s"):format(RECONNECTS * 1000 / (task.now_ms() - start_ms)))
  attack.is_over = true
  check_leader(nodes, leader, term)
end

-- Measures the PUTs of an honest client, which has 16 connections and pauses after each PUT. Returns the p99 latency in
-- microseconds.
local function measure_honest(name, url, token)
  local rounds <const> = {}
  for round = 1, ROUNDS do
    rounds[round] = wrk.run(url, {
      method = "PUT", connections = 16, seconds = ROUND_SECONDS, keys = KEYS, pause_ms = 10, token = token,
    })
  end
  wrk.show(name, rounds)
  return wrk.median(rounds, "p99_us")
end

local MESSAGES_AT_ONCE <const> = 4
local MESSAGE_PAUSE_MS <const> = 10

-- Connects without a client certificate, and sends Raft messages until `attack.is_over` is true.
local function forge_messages(attack, url, ca)
  local body <const> = '{"term":99,"candidate_id":"n2","leader_id":"n2","last_log_index":1000000,"last_log_term":99}'
  local c <close> = client.connect(url, { ca = ca })
  while not attack.is_over do
    for _, name in ipairs { "request_vote", "append_entries", "install_snapshot", "timeout_now", "read_index" } do
      local response <const> = c:http("POST", "/raft/" .. name, {
        body = body, headers = { ["Content-Type"] = "application/json" },
      })
      assert(not response or response.status == 403)
      attack.sent = attack.sent + 1
      task.sleep(MESSAGE_PAUSE_MS)
    end
  end
end

local function forgery()
  print "an honest client, while attackers without a certificate send Raft messages"
  local host <const> = cluster.own_host()
  local certificates <close> = make_certificates(host)
  local nodes <close>, leader <const>, term <const>, token <const> =
    start_cluster(certificates, host, "--tls-required")
  local url <const> = nodes:url(leader)
  local alone_us <const> = measure_honest("PUT, without forged messages", url, token)
  local attack <const>, tasks <const> = { sent = 0 }, {}
  for i = 1, MESSAGES_AT_ONCE do tasks[i] = task.spawn(forge_messages, attack, url, certificates.access.ca) end
  local attacked_us <const> = measure_honest("PUT, with forged messages", url, token)
  attack.is_over = true
  for _, each in ipairs(tasks) do each:join() end
  goals.note("refused messages", tostring(attack.sent))
  goals.at_most("p99 of PUT, ratio with/without forged messages", attacked_us / alone_us, 2, "%.2fx")
  check_leader(nodes, leader, term)
end

local GREEDY_CONNECTIONS <const> = 5000
local WAITING_ON_EACH <const> = 12
local WAITING_READ <const> = "GET /kv/a?read=stale&min_index=999999999999 HTTP/1.1\r\nHost: kv\r\nX-Token: %s\r\n\r\n"

local function overload()
  print "an honest client, while an attacker at a different address has too many requests in flight"
  local host <const> = cluster.own_host()
  local certificates <close> = make_certificates(host)
  local nodes <close>, leader <const>, term <const>, token <const> = start_cluster(certificates, host)
  local url <const> = "http://" .. nodes.addresses[leader]
  local alone_us <const> = measure_honest("PUT, without the attack", url, token)
  local other_token <const> = create_token(nodes:url(leader), certificates.access, "greedy")
  local attack <const> = start_attack(nodes, leader, GREEDY_CONNECTIONS,
    WAITING_READ:format(other_token):rep(WAITING_ON_EACH))
  local attacked_us <const> = measure_honest("PUT, during the attack", url, token)
  attack.is_over = true
  goals.at_least("attacker's requests refused with 429", attack.refused, 1, "%d")
  goals.at_most("p99 of PUT, ratio with/without the attack", attacked_us / alone_us, 2, "%.2fx")
  check_leader(nodes, leader, term)
end

goals.run_parts {
  { "throughput", throughput }, { "handshakes", handshakes }, { "forgery", forgery }, { "overload", overload },
}
