-- Tests members that accept no new connections, although their open connections work.
local certificates = require "spec.support.certificates"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local json = require "kvserver.json"
local metrics = require "spec.support.metrics"
local nodes = require "spec.support.nodes"
local relay = require "spec.support.relay"
local steady_cluster = require "spec.support.steady_cluster"
local task = require "kvserver.task"
local wait_until = require "spec.support.wait_until"

local IDS <const> = { "n1", "n2", "n3" }
local HANDOVER_MS <const>, RECOVERY_MS <const> = 15000, 5000
local ROUTINE_MS <const> = 65000 -- between two checks without a sign of trouble
local CHECKING_MS <const>, PAUSE_MS <const> = 90000, 60000 -- these alternate while a member keeps failing

-- Each function starts a cluster, and gives it the functions `shut(...)` and `reopen(id)`.
local function with_firewalls(cleanups, forwards, on_data)
  local host <const>, peers <const>, own <const>, relays <const> = cluster.own_host(), {}, {}, {}
  local function open(id)
    relays[id] = relay.open(("%s:700%s"):format(host, id:sub(2)), on_data or function() end, peers[id])
    table.insert(cleanups, relays[id])
  end
  for i, id in ipairs(IDS) do
    peers[id] = ("%s:%d"):format(host, 7100 + i)
    own[id] = { advertise = peers[id] }
    open(id)
  end
  local c <const> = nodes.cluster({ peers = peers, forward_writes = forwards }, own, host)
  c.reopen = open
  function c.shut(...)
    for _, id in ipairs { ... } do relays[id].stop_accepting() end
  end
  return c
end

-- `shut` lets the first certificate expire, and the others `later_s` seconds after it.
local function with_certificates(cleanups, later_s)
  local pki <const>, own <const> = certificates.new {}, {}
  table.insert(cleanups, pki)
  pki:make("ca", { extensions = certificates.AUTHORITY })
  for _, id in ipairs(IDS) do
    pki:make(id, { issuer = "ca" })
    own[id] = pki:options(id)
  end
  local c <const> = nodes.cluster(nil, own)
  local function prepare(id, ends)
    pki:make(id .. "-next", { subject = id, issuer = "ca", ends = ends })
  end
  local function install(id)
    for _, suffix in ipairs { ".key", ".pem" } do pki:join(id .. suffix, id .. "-next" .. suffix) end
    return c.servers[id]:reload_tls()
  end
  function c.reopen(id)
    prepare(id)
    assert(install(id))
  end
  -- OpenSSL uses the real clock, and a node loads no expired certificate. So the certificates get a longer life until
  -- it suffices for the members to load them and to renew their connections.
  function c.shut(...)
    local writer <const> = c:client((c:wait_leader()))
    local ends
    local life_s = 3
    repeat
      ends, life_s = os.time() + life_s, 2 * life_s
      for i, id in ipairs { ... } do prepare(id, i == 1 and ends or ends + (later_s or 0)) end
      for _, id in ipairs { ... } do
        local ok <const>, why <const> = install(id)
        assert(ok or os.time() >= ends, why)
      end
      writer:put("k", "v")
      task.sleep(1000)
    until os.time() < ends
    while os.time() < ends do
      writer:put("k", "v") -- idle connections would close
      task.sleep(1000)
    end
  end
  return c
end

local function close_all(cleanups)
  for _, each in ipairs(cleanups) do getmetatable(each).__close(each) end
end

local function term_of(c, id)
  return c.servers[id]:status().term
end

local function transfer(c, from, to)
  return c:ask(from, "POST /cluster/leader", ('{"id":"%s"}'):format(to))
end

-- A redirect, or a failure to forward, makes the follower check its leader.
local function write_through(c, id)
  return c:ask(id, "PUT /kv/k", '{"value":"v"}')
end

for _, fault in ipairs { { "a firewall", with_firewalls }, { "an expired certificate", with_certificates } } do
  describe(fault[1] .. " #long", function()
    local cleanups, c, leader, others, term
    before_each(function()
      cleanups = {}
      c = fault[2](cleanups)
      leader, others = c:wait_leader()
      task.sleep(RECOVERY_MS)
      term = term_of(c, leader)
    end)
    after_each(function()
      close_all(cleanups)
      c:__close()
    end)

    local function assert_undisturbed()
      task.sleep(ROUTINE_MS / 2)
      c:client(leader):put("k", "v") -- idle connections would close
      task.sleep(ROUTINE_MS / 2 + HANDOVER_MS)
      assert.same({ leader, term }, { c:leader(), term_of(c, leader) })
      assert.is_true(c:client(leader):put("k", "v").ok)
    end

    it("makes the leader hand over once, and lets it lead again after the repair", function()
      c.shut(leader)
      write_through(c, others[1])
      task.sleep(HANDOVER_MS)
      local successor <const> = c.servers[others[1]]:status().leader_id
      assert.not_equal(leader, successor)
      assert.is_true(c:client(successor):put("k", "v").ok)
      assert.matches("cannot serve as the leader", transfer(c, successor, leader).body)
      task.sleep(HANDOVER_MS)
      c.reopen(leader)
      task.sleep(RECOVERY_MS)
      assert.same({ successor, term + 1 }, { c:leader(), term_of(c, leader) })
      assert.equal(200, transfer(c, successor, leader).status)
    end)

    it("leaves the former leader in the majority", function()
      c.shut(leader)
      write_through(c, others[1])
      task.sleep(HANDOVER_MS)
      local successor <const> = c.servers[others[1]]:status().leader_id
      assert.not_equal(leader, successor)
      c:crash(successor == others[1] and others[2] or others[1])
      assert.equal(200, write_through(c, successor).status)
      assert.is_true(c:client(successor):put("large", ("v"):rep(1000000)).ok)
      assert.equal(term + 1, term_of(c, successor))
    end)

    it("keeps a follower from leading, and from deposing the leader", function()
      c.shut(others[1])
      assert_undisturbed()
      assert.matches("cannot serve as the leader", transfer(c, leader, others[1]).body)
    end)

    it("causes no election if a successor could not connect to a majority", function()
      c.shut(leader, others[1])
      assert_undisturbed()
    end)

    it("causes no election if it affects all members", function()
      c.shut(table.unpack(IDS))
      assert_undisturbed()
    end)
  end)
end

describe("the leader #long", function()
  local cleanups
  before_each(function() cleanups = {} end)
  after_each(function()
    close_all(cleanups)
  end)

  local function settle(c)
    task.sleep(RECOVERY_MS)
    local leader <const>, others <const> = c:wait_leader()
    return leader, others, term_of(c, leader)
  end

  it("hands over if one follower cannot forward a write", function()
    local c <close> = with_firewalls(cleanups, true)
    local leader <const>, others <const> = settle(c)
    c.shut(leader)
    assert.not_equal(200, write_through(c, others[1]).status)
    task.sleep(HANDOVER_MS)
    assert.equal(200, write_through(c, others[1]).status)
  end)

  it("keeps its only connection to the former leader while a large entry crosses a slow link", function()
    local bytes_per_ms <const> = 150
    local c <close> = with_firewalls(cleanups, false, function(data)
      if #data > 1000 then task.sleep(#data // bytes_per_ms) end
    end)
    local former <const>, others <const> = settle(c)
    c.shut(former)
    write_through(c, others[1])
    task.sleep(HANDOVER_MS)
    local leader <const> = c.servers[others[1]]:status().leader_id
    assert.not_equal(former, leader)
    c:ask(leader, "PUT /kv/large", ('{"value":"%s"}'):format(("v"):rep(1000000)))
    task.sleep(HANDOVER_MS)
    c:crash(leader == others[1] and others[2] or others[1])
    assert.equal(200, write_through(c, leader).status)
  end)

  it("stays if it refuses connections only for a few seconds at a time", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, others <const>, term <const> = settle(c)
    for _ = 1, 3 do
      c.shut(leader)
      write_through(c, others[1])
      task.sleep(4000)
      c.reopen(leader)
      task.sleep(2000)
    end
    assert.equal(term, term_of(c, leader))
  end)

  it("stays if the firewalls of its followers close a few seconds after its own", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, others <const>, term <const> = settle(c)
    c.shut(leader)
    for _, id in ipairs(others) do write_through(c, id) end
    task.sleep(4000)
    c.shut(table.unpack(others))
    task.sleep(HANDOVER_MS)
    assert.equal(term, term_of(c, leader))
  end)

  it("stays if the certificates of its successors are about to expire, too", function()
    local c <close> = with_certificates(cleanups, 9)
    local leader <const>, others <const>, term <const> = settle(c)
    c.shut(leader, table.unpack(others))
    task.sleep(HANDOVER_MS)
    assert.equal(term, term_of(c, leader))
  end)

  it("stays if only its CA for clients has expired", function()
    local pki <close>, own <const> = certificates.new(IDS), {}
    pki:make("valid", { extensions = certificates.AUTHORITY })
    pki:make("expired", { extensions = certificates.AUTHORITY, ends = os.time() - 3600 })
    for _, id in ipairs(IDS) do
      own[id] = pki:options(id, { tokens = true, tls_client_ca = pki:join(id .. "-clients.pem", "valid.pem") })
    end
    local c <close> = nodes.cluster(nil, own)
    local leader <const>, _, term <const> = settle(c)
    pki:join(leader .. "-clients.pem", "expired.pem")
    assert(c.servers[leader]:reload_tls())
    task.sleep(HANDOVER_MS)
    assert.equal(term, term_of(c, leader))
  end)

  it("gets no offer of replacement that was meant for an earlier term", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, others <const>, term <const> = settle(c)
    c:crash(others[2]) -- its relay still accepts connections, and one offer causes no handover
    c.shut(leader)
    write_through(c, others[1])
    task.sleep(HANDOVER_MS)
    local function is_offered(in_term)
      local response <const> = c:ask(others[1], "POST /raft/append_entries", json.encode {
        term = in_term, leader_id = leader, prev_log_index = 0, prev_log_term = 0, leader_commit = 0,
      }, { "Content-Type: application/json" })
      assert.equal(200, response.status, response.body)
      return json.decode(response.body).could_replace == true
    end
    assert.is_true(is_offered(term))
    assert.is_false(is_offered(term + 1))
  end)

  it("pauses its checks of a failing follower, so that a firewall's rate limit can expire", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, others <const> = settle(c)
    c.shut(others[1])
    task.sleep(ROUTINE_MS + CHECKING_MS)
    c.reopen(others[1])
    task.sleep(PAUSE_MS / 2)
    assert.matches("cannot serve as the leader", transfer(c, leader, others[1]).body)
    task.sleep(PAUSE_MS / 2)
    assert.equal(200, transfer(c, leader, others[1]).status)
  end)

  it("is not replaced because of checks that have failed before a pause", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, _, term <const> = settle(c)
    c.shut(table.unpack(IDS))
    task.sleep(ROUTINE_MS + CHECKING_MS)
    for _, id in ipairs(IDS) do c.reopen(id) end
    task.sleep(PAUSE_MS + HANDOVER_MS)
    assert.equal(term, term_of(c, leader))
  end)

  it("hands over after a pause of the checks, if the followers have recovered", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, others <const> = settle(c)
    c.shut(table.unpack(IDS))
    task.sleep(ROUTINE_MS + CHECKING_MS)
    for _, id in ipairs(others) do c.reopen(id) end
    task.sleep(PAUSE_MS + HANDOVER_MS)
    assert.not_equal(leader, c.servers[others[1]]:status().leader_id)
  end)

  it("blames no follower if it can connect to none", function()
    local c <close> = with_firewalls(cleanups)
    local leader <const>, others <const> = settle(c)
    c.shut(table.unpack(others))
    task.sleep(ROUTINE_MS + HANDOVER_MS)
    assert.equal(200, transfer(c, leader, others[1]).status)
  end)
end)

describe("the check for new connections #long", function()
  local function accepted(connection)
    connection:send(http.request "GET /metrics")
    return metrics.read(connection:receive().body):value "kvserver_http_connections_accepted_total"
  end

  -- Returns how many connections the leader accepts in 9 s. Calls `act` once per second.
  local function count_connections(c, leader, act)
    local connection <const>, term <const> = c:connect(leader), term_of(c, leader)
    local function run(seconds)
      for _ = 1, seconds do
        if act then act() end
        task.sleep(1000)
      end
    end
    run(2)
    local before <const> = accepted(connection)
    run(9)
    assert.equal(term, term_of(c, leader))
    return accepted(connection) - before
  end

  it("costs a healthy leader no connection between the routine checks", function()
    local c <close> = nodes.cluster()
    assert.equal(0, count_connections(c, (c:wait_leader())))
  end)

  it("costs one connection in 9 s for a follower that redirects clients", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    assert.equal(1, count_connections(c, leader, function() write_through(c, others[1]) end))
  end)

  it("costs a healthy follower one connection in 9 s from each member while the leader fails", function()
    local relays <close> = setmetatable({}, { __close = close_all })
    local c <close> = with_firewalls(relays)
    local leader <const>, others <const> = c:wait_leader()
    task.sleep(RECOVERY_MS)
    c.shut(leader, others[2])
    write_through(c, others[1])
    task.sleep(HANDOVER_MS)
    assert.is_true(count_connections(c, others[1]) <= 2)
  end)

  it("spares a follower that has paused its checks of the leader", function()
    local relays <close> = setmetatable({}, { __close = close_all })
    local c <close> = with_firewalls(relays)
    local leader <const>, others <const> = c:wait_leader()
    task.sleep(RECOVERY_MS)
    c.shut(leader, others[2])
    write_through(c, others[1])
    task.sleep(CHECKING_MS + RECOVERY_MS)
    assert.equal(0, count_connections(c, others[1]))
  end)

  it("displaces no client of a leader at its connection limit", function()
    local c <close> = nodes.cluster { max_connections = 20 }
    local leader <const>, others <const> = c:wait_leader()
    for _ = 1, 16 do c:connect(leader) end
    assert.equal(0, count_connections(c, leader, function() write_through(c, others[1]) end))
  end)

  it("spares a leader that gets a flood of connections", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    assert.equal(9 * 150, count_connections(c, leader, function()
      for _ = 1, 150 do c:ask(leader, "GET /livez") end
      write_through(c, others[1])
    end))
  end)
end)

describe("the log event link_down #long", function()
  it("names the address of the member", function()
    local home <close> = directory.new()
    local c <close> = steady_cluster { size = 3, data = home.path }
    local leader <const> = c:wait_leader()
    local follower <const> = leader == "n3" and "n2" or "n3"
    c:stop(follower)
    local function find_line() return c.processes[leader].stderr:match("link_down peer=" .. follower .. "[^\n]*\n") end
    wait_until(find_line)
    assert.matches(" address=127[%d.]+:%d+", find_line())
  end)
end)
