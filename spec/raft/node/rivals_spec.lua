-- Tests that a node never serves in the place of a cluster or of another node (src/raft/members/rivals.h).
local nodes = require "spec.raft.node.nodes"
local raft = require "native.raft"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local PUT <const> = { op = "put", key = "k", value = "v" }
local LISTEN_MS <const> = 600

local function role_of(n, number)
  local member <const> = n[n:leader() or 1]:members()["n" .. number]
  return member and member.role
end

-- Starts n1 alone, lets the other nodes join it, and writes a key.
local function grown(count, options)
  local own <const> = {}
  for number = 2, count do own[number] = { joins = true } end
  options = options or {}
  options.nodes, options.listen_ms = 1, LISTEN_MS
  local n <const> = nodes.new(count, options, own)
  n:wait(function() return n:leader() end)
  for number = 2, count do
    n[1]:change("add", number, "voter")
    n:wait(function() return role_of(n, number) == "voter" end)
    n:run(100)
  end
  n[1]:propose(PUT)
  n:run(100)
  return n
end

local function wipe_first(n)
  n.own[1] = { new_cluster = 77 }
  n:wipe(1)
end

local function is_claim(message) return message.type == "hello" and message.to ~= nil end

local function claim(term)
  return { type = "hello", from = 202, to = 201, cluster = 12345, term = term, start = 1 << 32, id = "n2",
    host = "127.0.0.1", port = 7002 }
end

describe("a node that would found a cluster alone", function()
  it("listens first, and then leads", function()
    local n <close> = nodes.new(1, { listen_ms = LISTEN_MS })
    n:run(LISTEN_MS - 50)
    assert.is_nil(n:leader())
    assert.equal(LISTEN_MS, n[1]:deadline())
    n:run(50)
    assert.equal(1, n:leader())
  end)

  it("does not listen again after a restart", function()
    local n <close> = nodes.new(1, { listen_ms = LISTEN_MS })
    n:run(LISTEN_MS + 100)
    n:restart(1)
    n:settle()
    assert.equal(1, n:leader())
  end)

  it("comes back as a wiped member if a cluster lists it", function()
    local n <close> = grown(3)
    local cluster <const> = n[2]:members().cluster
    wipe_first(n)
    n:wait(function() return n[1]:get("k") and not n[1]:status().not_ready end)
    assert.equal(cluster, n[1]:members().cluster)
  end)

  it("founds no cluster if the cluster that lists it has no leader", function()
    local n <close> = grown(2)
    wipe_first(n)
    n:run(10000)
    assert.is_false(n[1]:status().core.founded)
    assert.is_false(n[1]:failed())
  end)

  it("hears from the followers that it has led, long before their election timeout", function()
    local n <close> = grown(3, { election_min_ms = 4000, election_max_ms = 8000 })
    n:run(9000) -- until then, a new member sends RAFT_HELLO anyway
    wipe_first(n)
    n:run(2000)
    assert.is_false(n[1]:status().core.founded)
    assert.is_false(n[1]:failed())
  end)

  it("hears from a reader that it has led", function()
    local n <close> = grown(2)
    n[1]:change("update", 2, "reader")
    n:run(2000)
    assert.equal("reader", role_of(n, 2))
    wipe_first(n)
    n:run(5000)
    assert.is_false(n[1]:status().core.founded)
  end)

  it("waits for a leader whose claims are lost", function()
    local n <close> = grown(3)
    wipe_first(n)
    n:wait(function() return n[1]:get("k") end, is_claim)
    assert.equal(n[2]:members().cluster, n[1]:members().cluster)
  end)

  it("founds its cluster if a cluster lists its address with another id", function()
    local n <close> = grown(3)
    n.own[1] = { new_cluster = 77, self = 4, address = 1, disk = 101 }
    n:wipe(1)
    n:wait(function() return n[1]:status().role == "leader" end)
    n:run(2000)
    assert.is_false(n[1]:failed())
  end)

  for _, count in ipairs { 2, 3 } do
    it(("stops if it hears later of a cluster of %d that lists it"):format(count), function()
      local n <close> = grown(count)
      for number = 2, count do n.down[number] = true end
      wipe_first(n)
      n:wait(function() return n:leader() == 1 end)
      n.down = {}
      n:wait(function() return n[1]:failed() end)
      assert.matches("lists the id and the address of this node; .* an empty directory and %-%-join 127.0.0.1:700[23]",
        n[1]:refused())
      assert.is_false(n[2]:failed())
    end)
  end

  it("stops after it has grown only if the other cluster has a leader", function()
    local n <close> = grown(2)
    n[1]:receive(claim(0))
    assert.is_false(n[1]:failed())
    n[1]:receive(claim(5))
    assert.matches("has a cluster of its own", n[1]:refused())
  end)

  it("no longer introduces itself in its reply to the claim that stops it", function()
    local n <close> = grown(1)
    n[1]:receive(claim(5), 7)
    assert.matches("has a cluster of its own", n[1]:refused())
    assert.same({ { type = "nothing", token = 7 } }, n[1]:sent())
  end)

  it("keeps serving if a node without a cluster expects another directory at its address", function()
    local n <close> = grown(1)
    local hello <const> = claim(0)
    hello.cluster = 0
    n[1]:receive(hello)
    assert.is_nil(n[1]:refused())
  end)

  it("records its start even if its count of starts was reset", function()
    local n <close> = nodes.new(1, {}, { { start = 9 } })
    n:run(100)
    n.own[1].start = 1
    n:restart(1)
    n:run(100)
    assert.equal(1, n[1]:members().n1.start)
  end)
end)

describe("one of several founders", function()
  it("ignores claims once it belongs to a cluster", function()
    local n <close> = nodes.new(3)
    n:elect(1)
    n[1]:receive(claim(5))
    assert.is_false(n[1]:failed())
  end)

  it("founds no cluster if a leader outside of --peers lists it", function()
    for term, founds in pairs { [0] = true, [5] = false } do
      local n <close> = nodes.new(2)
      local message <const> = claim(term)
      message.id, message.port = "n5", 7005
      n[1]:receive(message)
      n:run(3000)
      assert.equal(founds, n[2]:status().core.founded)
    end
  end)
end)

describe("a node that is alone in its cluster, but has other nodes in --peers,", function()
  it("stops before it serves if one of them belongs to another cluster", function()
    local n <close> = nodes.new(2, { nodes = 1, listen_ms = LISTEN_MS })
    n:run(1000)
    n.own = { { nodes = 2 }, { nodes = 2 } }
    n.down[2] = true
    n:restart(1)
    n:run(2000)
    n:restart(2)
    n:run(LISTEN_MS)
    assert.matches("and is in %-%-peers", n[2]:refused())
    assert.not_equal("leader", n[2]:status().role)
    n:run(5000)
    assert.equal(1, n:leader())
    assert.is_false(n[1]:failed())
  end)

  -- Returns three founders that have lost their quorum. n1 is restored and runs; the others are down.
  local function restored_first()
    local n <const> = nodes.new(3, { listen_ms = LISTEN_MS })
    n:elect(1)
    n.down = { [2] = true, [3] = true }
    n:restore(1)
    return n
  end

  for when, after_ms in pairs { ["while it listens"] = 0, later = 3000 } do
    it("keeps serving after a restore if an old node starts " .. when, function()
      local n <close> = restored_first()
      n:run(after_ms)
      n:restart(3)
      n:run(10000)
      assert.is_false(n[1]:failed())
      assert.equal(1, n:leader())
    end)
  end

  it("keeps serving while another restored node is refused and restarted again and again", function()
    local n <close> = restored_first()
    n:run(2000)
    for _ = 1, 8 do
      n:restore(2)
      n:wait(function() return n[2]:failed() end)
    end
    assert.is_false(n[1]:failed())
  end)

  it("stops if it has heard another restored node for a while", function()
    local n <close> = restored_first()
    n:run(2000)
    n.down[1] = true
    n:restore(2)
    n:run(2000)
    n.down = {}
    n:wait(function() return n[1]:failed() or n[2]:failed() end)
    assert.matches("and is in %-%-peers", n[1]:refused() or n[2]:refused())
  end)
end)

describe("a member at another address than the listed one", function()
  local n

  before_each(function()
    n = nodes.new(3)
    n:elect(1)
  end)
  after_each(function() n:__close() end)

  -- Restarts n3 with these options, and lets another process with the same disk answer its first messages.
  local function start_beside_original(options)
    local original <close> = raft.node { self = 3, nodes = 3, start = n[1]:members().n3.start }
    n.own[3] = options
    n:restart(3)
    local sent <const> = n:turn(3)
    assert.equal(3, sent[1].node)
    for _, message in ipairs(sent) do assert.equal(0, message.start >> 32) end
    original:receive(sent[1])
    n[3]:receive(original:sent()[1])
    assert.is_false(original:failed())
  end

  it("is refused as a copy if the original answers there, and the members never hear of it", function()
    local before <const> = n[1]:members().n3
    start_beside_original { address = 9 }
    assert.matches("is a copy, and the node n3 runs with the original at 127.0.0.1:7003", n[3]:refused())
    n:run(2000)
    assert.same(before, n[1]:members().n3)
  end)

  it("is refused as a copy if it advertises the address of the original", function()
    start_beside_original { advertised = true }
    assert.matches("is a copy", n[3]:refused())
  end)

  it("does not stop a cluster of one node that has taken over the old address", function()
    local other <close> = nodes.new(1, { new_cluster = 77, address = 3, disk = 101 })
    other:wait(function() return other:leader() end)
    n.own[3] = { address = 9 }
    n:restart(3)
    local look_up <const> = n:turn(3)[1]
    assert.equal(3, look_up.node)
    other[1]:receive(look_up)
    assert.is_nil(other[1]:refused())
  end)

  it("goes on soon if it answers at its advertised address itself", function()
    n.own[3] = { advertised = true }
    n:restart(3)
    n:run(100 + 150) -- its check for an original takes half of the shortest election timeout
    assert.is_nil(n[3]:status().not_ready)
  end)

  it("goes on within half an election timeout if nothing listens at the old address", function()
    n.own[3] = { address = 9 }
    n:restart(3)
    n:run(200)
    assert.equal(9, n[1]:members().n3.address)
  end)
end)

describe("a wildcard address", function()
  it("is refused in a request to add or to move a member", function()
    local world <close> = sim.world { nodes = 3, seed = 1 }
    local leader <const> = sim_worlds.await_start(world)
    for _, request in ipairs {
      { method = "POST", target = "/cluster/members", body = '{"id":"n4","address":"0.0.0.0:7004"}' },
      { method = "PUT", target = "/cluster/members/n2", body = '{"address":"[::]:7002"}' },
    } do
      world:send(request, leader)
      assert.is_true(world:run(5000, "response"))
      local response <const> = world:responses()[1][2]
      assert.equal(400, response.status)
      assert.matches("other members cannot connect to a wildcard address", response.body)
    end
  end)

  it("of the only member prevents that a node is added", function()
    local n <close> = nodes.new(2, { nodes = 1 }, { { wildcard = true }, { joins = true } })
    n:run(100)
    local add <const> = n[1]:change("add", 2, "voter")
    n:run(500)
    assert.equal("bad_request", select(3, n[1]:outcome(add)).err_code)
    assert.is_nil(n[1]:members().n2)
  end)

  for _, role in ipairs { "follower", "leader" } do
    it(("does not replace the listed host of a restarted %s"):format(role), function()
      local n <close> = nodes.new(3)
      n:elect(1)
      n.own[3] = { wildcard = true }
      n:restart(3)
      if role == "leader" then
        for _ = 1, 4 do -- the rounds of its check for an original
          n:advance(3, 50)
          n:settle()
        end
        n:elect(3)
      end
      n:run(1000)
      assert.equal(n.starts, n[2]:members().n3.start)
      assert.is_nil(n[2]:members().n3.wildcard)
    end)
  end
end)
