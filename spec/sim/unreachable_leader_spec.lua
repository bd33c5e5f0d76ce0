-- Tests clusters in which connections to a node fail, while its own connections work.
local etcd = require "spec.support.etcd"

local GRPC <const> = { ["Content-Type"] = "application/grpc" }
local SERVING <const>, NOT_SERVING <const> = 1, 2
local MAKE_WAY_MS <const> = 4500 -- seven election timeouts, and an election
local LONG_MS <const> = 30000

local function start(nodes, options)
  options = options or {}
  options.forward_writes, options.request_timeout_ms = true, 200
  local c <const> = etcd.cluster { nodes = nodes, options = options }
  c.others, c.term = {}, select(2, c.world:leader())
  for n = 1, nodes do c.others[#c.others + 1] = n ~= c.leader and n or nil end
  return c
end

local function serves(c, n)
  return c:ask("PUT /kv/a?raw", "1", { node = n }).status == 200 and c:ask("GET /kv/a", nil, { node = n }).status == 200
end

local function health(c, n)
  return c:ask("POST /grpc.health.v1.Health/Check", "\0\0\0\0\0", { node = n, headers = GRPC }).body:byte(-1)
end

local function break_link(c, from, to)
  c.world:silence(from, to, "control", 1)
end

local function assert_stays(c)
  c:run(LONG_MS)
  assert.same({ c.leader, c.term }, { c.world:leader() })
  assert.is_true(serves(c, c.leader))
end

local function lock(c, ttl_ms)
  return c:ask("PUT /kv/lock", ('{"value":"me","ttl_ms":%d}'):format(ttl_ms)).json.lease
end

local function is_locked(c, n)
  return c:ask("GET /kv/lock?read=stale", nil, { node = n }).status == 200
end

describe("a leader that its followers cannot reach", function()
  for _, how in ipairs { "refused", "silent" } do
    for _, nodes in ipairs { 3, 5 } do
      it(("makes way once, with %d nodes and %s connections"):format(nodes, how), function()
        local c <close> = start(nodes)
        c.world:block_incoming(c.leader, how, true)
        c:run(MAKE_WAY_MS)
        for _, n in ipairs(c.others) do assert.is_true(serves(c, n)) end
        c:run(LONG_MS)
        assert.equal(c.term + 1, select(2, c.world:leader()))
        c.world:heal()
        c:run(5000)
        assert.is_true(serves(c, c.leader))
      end)
    end

    it("does not count this time against leases, with " .. how .. " connections", function()
      local c <close> = start(3)
      lock(c, 1000)
      c.world:block_incoming(c.leader, how)
      for _ = 1, MAKE_WAY_MS // 50 do
        c:run(50)
        if c.world:leader() == c.leader then assert.is_true(serves(c, c.leader)) else break end
      end
      assert.not_equal(c.leader, (c.world:leader()))
      assert.is_true(is_locked(c, c.others[1]))
      c:run(2000)
      assert.is_false(is_locked(c, c.others[1]))
    end)
  end

  it("stays if it is one of two voters, or the third one is down", function()
    for nodes = 2, 3 do
      local c <close> = start(nodes)
      if nodes == 3 then c.world:kill(c.others[2]) end
      c.world:block_incoming(c.leader, "refused")
      assert_stays(c)
    end
  end)

  it("stays if the followers cannot reach each other either", function()
    local c <close> = start(3)
    break_link(c, c.others[1], c.others[2])
    break_link(c, c.others[2], c.others[1])
    c.world:block_incoming(c.leader, "silent")
    assert_stays(c)
  end)

  it("stays if the followers have reached each other only before that", function()
    local c <close> = start(3)
    break_link(c, c.others[1], c.leader) -- one offer causes no handover
    c:run(10000)
    break_link(c, c.others[1], c.others[2]) -- the other follower can still reach this one
    c:run(10000)
    break_link(c, c.others[2], c.leader)
    assert_stays(c)
  end)

  it("lets leases end only if it has clients, if it is the fixed leader", function()
    local c <close> = start(3, { fixed_leader = "n1" })
    lock(c, 2000)
    c.world:block_incoming(c.leader, "refused")
    c:run(LONG_MS)
    assert.is_true(is_locked(c, c.leader))
    assert.is_true(serves(c, c.leader))
    c:run(2500)
    assert.is_false(is_locked(c, c.leader))
  end)
end)

describe("a leader that a minority cannot reach", function()
  for nodes = 3, 5, 2 do
    it(("stays, and ends leases in time, with %d nodes"):format(nodes), function()
      local c <close> = start(nodes)
      for i = 1, nodes // 2 do break_link(c, c.others[i], c.leader) end
      assert_stays(c)
      lock(c, 1000)
      c:run(1100)
      assert.is_false(is_locked(c, c.leader))
    end)
  end

  it("is not replaced in turn if the links work only in a circle", function()
    local c <close> = start(3)
    for _, link in ipairs { { c.others[1], c.leader }, { c.others[2], c.others[1] }, { c.leader, c.others[2] } } do
      break_link(c, link[1], link[2])
    end
    assert_stays(c)
  end)
end)

describe("a leader with slow links", function()
  it("stays, and ends leases", function()
    local c <close> = start(3)
    lock(c, 10000)
    c.world:net { delay_us = 110000 }
    c:run(12000) -- each commit is a short stall
    assert.is_false(is_locked(c, c.leader))
    assert.same({ c.leader, c.term }, { c.world:leader() })
  end)
end)

describe("the health of gRPC", function()
  it("is NOT_SERVING while a node cannot reach its leader", function()
    local c <close> = start(3)
    break_link(c, c.others[1], c.leader)
    c:run(2000)
    assert.equal(SERVING, health(c, c.others[1]))
    c:run(2000)
    assert.same({ NOT_SERVING, SERVING, SERVING },
      { health(c, c.others[1]), health(c, c.others[2]), health(c, c.leader) })
    c.world:heal()
    c:run(5000)
    assert.equal(SERVING, health(c, c.others[1]))
  end)

  it("is NOT_SERVING while a node gets no entries, but not during a short lag", function()
    local c <close> = start(3)
    c.world:silence(c.leader, c.others[1], "entries", 1)
    assert.is_true(serves(c, c.leader))
    c:run(1500)
    assert.equal(SERVING, health(c, c.others[1]))
    c:run(1500)
    assert.equal(NOT_SERVING, health(c, c.others[1]))
    c.world:heal()
    c:run(5000)
    assert.equal(SERVING, health(c, c.others[1]))
  end)
end)
