-- Tests members that accept no new connections, although their open connections work. These cases need TLS or a real
-- firewall; spec/sim/firewall_spec.lua has the others.
local certificates = require "spec.support.certificates"
local nodes = require "spec.support.nodes"
local process = require "kvserver.process"
local task = require "kvserver.task"

local IDS <const> = { "n1", "n2", "n3" }
local HANDOVER_MS <const>, RECOVERY_MS <const> = 15000, 5000
local ROUTINE_MS <const> = 65000 -- between two checks without a sign of trouble

-- Starts a cluster, and gives it the functions `shut(...)` and `reopen(id)`. `shut` lets the first certificate expire,
-- and the others `later_s` seconds after it.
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

describe("an expired certificate #long", function()
  local cleanups, c, leader, others, term
  before_each(function()
    cleanups = {}
    c = with_certificates(cleanups)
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
end)

describe("a real firewall #long", function()
  local function in_namespace(command)
    return process.run { timeout_ms = 120000, env = { PATH = os.getenv "PATH" .. ":/usr/sbin:/sbin" }, args = {
      "unshare", "--map-root-user", "--net", "sh", "-ec", "ip link set lo up; " .. command,
      process.self(), package.cpath,
    } }
  end

  it("makes the leader hand over once", function()
    if in_namespace("nft list tables").code ~= 0 then
      return pending "cannot be tested here: it needs a network namespace, and nftables (make deps-firewall)"
    end
    local done <const> = in_namespace 'exec "$0" spec/server/real_firewall.lua "$1"'
    assert.equal("another leader: true\nelections: 1\nwrite: 200\n", done.stdout, done.stderr)
  end)
end)
