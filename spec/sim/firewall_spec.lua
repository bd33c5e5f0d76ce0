-- Tests members that accept no new connections, although their open connections work (src/server/reachability.h).
-- spec/server/reachability_spec.lua has the cases that need TLS or a real firewall.
local consul = require "spec.support.consul"
local json = require "kvserver.json"
local metrics = require "spec.support.metrics"

local HANDOVER_MS <const>, RECOVERY_MS <const> = 15000, 5000
local ROUTINE_MS <const> = 65000 -- between two checks without a sign of trouble
local CHECKING_MS <const>, PAUSE_MS <const> = 90000, 60000 -- these alternate while a member keeps failing

-- Rare heartbeats make the long waits cheap. Reports travel with them, and are 1.5 to 1.75 s apart.
local function start(options)
  options = options or {}
  options.heartbeat_ms, options.election_ms = 250, "1000-1500"
  local c <const> = consul.cluster { nodes = 3, wire = true, byte_ns = 0, options = options }
  c.other = 6 - c.leader - c.follower
  c:run(RECOVERY_MS)
  c.term = select(2, c.world:leader())
  return c
end

local function block(c, how, ...)
  for _, n in ipairs { ... } do c.world:block_new(n, how) end
end

local function transfer(c, from, to)
  return c:ask("POST /cluster/leader", ('{"id":"n%d"}'):format(to), { node = from })
end

-- A redirect, or a failure to forward, makes the follower check its leader.
local function write_through(c, n)
  return c:ask("PUT /kv/k?raw", "v", { node = n }).status
end

local function assert_same_leader(c)
  assert.same({ c.leader, c.term }, { c.world:leader() })
end

-- Closes the leader's firewall, and returns its successor and the third node.
local function hand_over(c, how)
  block(c, how, c.leader)
  write_through(c, c.follower)
  c:run(HANDOVER_MS)
  local successor <const>, term <const> = c.world:leader()
  assert.not_equal(c.leader, successor)
  assert.equal(c.term + 1, term)
  return successor, 6 - c.leader - successor
end

for _, how in ipairs { "refused", "silent" } do
  describe(("a firewall whose new connections are %s"):format(how), function()
    it("makes the leader hand over once, and lets it lead again after the repair", function()
      local c <close> = start()
      local successor <const> = hand_over(c, how)
      assert.equal(200, write_through(c, successor))
      assert.matches("cannot serve as the leader", transfer(c, successor, c.leader).body)
      c:run(HANDOVER_MS)
      block(c, "open", c.leader)
      c:run(RECOVERY_MS)
      assert.same({ successor, c.term + 1 }, { c.world:leader() })
      assert.equal(200, transfer(c, successor, c.leader).status)
    end)

    it("leaves the former leader in the majority", function()
      local c <close> = start()
      local successor <const>, third <const> = hand_over(c, how)
      c.world:kill(third)
      assert.equal(200, write_through(c, successor))
      c.world:use_production_sizes()
      assert.equal(200, c:ask("PUT /kv/large?raw", ("v"):rep(1000000), { node = successor }).status)
      assert.same({ successor, c.term + 1 }, { c.world:leader() })
    end)

    it("keeps a follower from leading, and from deposing the leader", function()
      local c <close> = start()
      block(c, how, c.follower)
      c:run(ROUTINE_MS + HANDOVER_MS)
      assert_same_leader(c)
      assert.equal(200, write_through(c, c.leader))
      assert.matches("cannot serve as the leader", transfer(c, c.leader, c.follower).body)
      assert.matches(("new_connections_fail peer=n%d address=10.0.0.%d:7000"):format(c.follower, c.follower),
        c.world:log(c.leader), 1, true)
      assert.matches(("new_connections_fail [^\n]* ip=10.0.0.%d\n"):format(c.follower), c.world:log(c.leader))
    end)

    it("causes no election if a successor could not connect to a majority", function()
      local c <close> = start()
      block(c, how, c.leader, c.other)
      write_through(c, c.follower)
      c:run(2 * HANDOVER_MS)
      assert_same_leader(c)
    end)

    it("makes the leader hand over if one follower cannot forward a write", function()
      local c <close> = start { forward_writes = true }
      block(c, how, c.leader)
      assert.not_equal(200, write_through(c, c.follower))
      c:run(HANDOVER_MS)
      assert.equal(200, write_through(c, c.follower))
    end)
  end)
end

describe("a leader behind a firewall", function()
  it("stays if it refuses connections only for a few seconds at a time", function()
    local c <close> = start()
    for _ = 1, 3 do
      block(c, "refused", c.leader)
      write_through(c, c.follower)
      c:run(4000)
      block(c, "open", c.leader)
      c:run(2000)
    end
    assert_same_leader(c)
  end)

  it("stays if an exhausted rate limit lets only a few attempts pass", function()
    local c <close> = consul.cluster { nodes = 3, wire = true, byte_ns = 0 }
    c.term = select(2, c.world:leader())
    for _ = 1, 2 * HANDOVER_MS // 1000 do
      block(c, "silent", c.leader)
      write_through(c, c.follower)
      c:run(850 + c.world:random(200))
      block(c, "open", c.leader)
      c:run(50)
    end
    assert_same_leader(c)
    assert.not_matches("new_connections_fail", c.world:log(c.follower))
  end)

  it("stays if the firewalls of its followers close a few seconds after its own", function()
    local c <close> = start()
    block(c, "refused", c.leader)
    write_through(c, c.follower)
    write_through(c, c.other)
    c:run(4000)
    block(c, "refused", c.follower, c.other)
    c:run(HANDOVER_MS)
    assert_same_leader(c)
  end)

  it("keeps its successor's only connection while a large entry crosses a slow link", function()
    local c <close> = start()
    c.world:use_production_sizes()
    local successor <const>, third <const> = hand_over(c, "refused")
    c:run(HANDOVER_MS)
    c.world:net({ bandwidth = 40000 }, successor, c.leader) -- the entry needs longer than the timeout of a request
    assert.equal(200, c:ask("PUT /kv/large?raw", ("v"):rep(400000), { node = successor }).status)
    c:run(HANDOVER_MS)
    c.world:kill(third)
    assert.equal(200, write_through(c, successor))
  end)

  it("gets no offer of replacement that was meant for an earlier term", function()
    local c <close> = start()
    c.world:pause(c.other) -- its machine still accepts connections, and one offer causes no handover
    block(c, "refused", c.leader)
    write_through(c, c.follower)
    c:run(HANDOVER_MS)
    local function is_offered(term)
      local response <const> = c:ask("POST /raft/append_entries", json.encode {
        term = term, leader_id = "n" .. c.leader, prev_log_index = 0, prev_log_term = 0, leader_commit = 0,
      }, { node = c.follower, headers = { ["Content-Type"] = "application/json" } })
      assert.equal(200, response.status, response.body)
      return response.json.could_replace == true
    end
    assert.is_true(is_offered(c.term))
    assert.is_false(is_offered(c.term + 1))
  end)
end)

describe("the checks of members that keep failing", function()
  it("pause, so that a firewall's rate limit can expire", function()
    local c <close> = start()
    block(c, "refused", c.follower)
    c:run(ROUTINE_MS + CHECKING_MS)
    block(c, "open", c.follower)
    c:run(PAUSE_MS / 2)
    assert.matches("cannot serve as the leader", transfer(c, c.leader, c.follower).body)
    c:run(PAUSE_MS / 2)
    assert.equal(200, transfer(c, c.leader, c.follower).status)
  end)

  it("begin anew in each interval, because TCP repeats a dropped SYN ever more rarely", function()
    local c <close> = start()
    block(c, "silent", c.follower)
    for _ = 1, (ROUTINE_MS + HANDOVER_MS) // 1000 do
      if c.world:log(c.leader):find "new_connections_fail" then break end
      c:run(1000)
    end
    c:run(28000) -- the first attempt has repeated its SYN after 31 s, and now waits until 63 s
    block(c, "open", c.follower)
    c:run(RECOVERY_MS)
    assert.equal(200, transfer(c, c.leader, c.follower).status)
  end)

  it("cause no election if all members fail, nor if they recover during a pause", function()
    local c <close> = start()
    block(c, "refused", 1, 2, 3)
    c:run(ROUTINE_MS + CHECKING_MS)
    assert_same_leader(c)
    block(c, "open", 1, 2, 3)
    c:run(PAUSE_MS + HANDOVER_MS)
    assert_same_leader(c)
  end)

  it("cause a handover after a pause, if the followers have recovered", function()
    local c <close> = start()
    block(c, "refused", 1, 2, 3)
    c:run(ROUTINE_MS + CHECKING_MS)
    block(c, "open", c.follower, c.other)
    c:run(PAUSE_MS + HANDOVER_MS)
    assert.not_equal(c.leader, assert(c.world:leader()))
  end)

  it("blame no follower if the leader can connect to none", function()
    local c <close> = start()
    block(c, "refused", c.follower, c.other)
    c:run(ROUTINE_MS + HANDOVER_MS)
    assert.equal(200, transfer(c, c.leader, c.follower).status)
  end)
end)

describe("the check for new connections", function()
  -- Returns how many connections a node accepts in this time, by default 9 s. Calls `act` once per second.
  local function count_connections(c, n, act, span_s)
    local function accepted_after(seconds)
      for _ = 1, seconds do
        if act then act() end
        c:run(1000)
      end
      local page <const> = metrics.read(c:ask("GET /metrics", nil, { node = n }).body)
      return page:value "kvserver_http_connections_accepted_total"
    end
    local before <const> = accepted_after(2)
    local count <const> = accepted_after(span_s or 9) - before
    assert_same_leader(c)
    return count
  end

  it("costs a healthy leader no connection between the routine checks", function()
    local c <close> = start()
    assert.equal(0, count_connections(c, c.leader))
  end)

  it("costs one connection in six reports for a follower that redirects clients", function()
    local c <close> = start()
    assert.equal(3, count_connections(c, c.leader, function() write_through(c, c.follower) end, 32))
  end)

  it("costs a healthy follower one connection in 9 s from each member while the leader fails", function()
    local c <close> = start()
    block(c, "refused", c.leader, c.other)
    write_through(c, c.follower)
    c:run(HANDOVER_MS)
    assert.is_true(count_connections(c, c.follower) <= 2)
  end)

  it("spares a follower that has paused its checks of the leader", function()
    local c <close> = start()
    block(c, "refused", c.leader, c.other)
    write_through(c, c.follower)
    c:run(CHECKING_MS + RECOVERY_MS)
    assert.equal(0, count_connections(c, c.follower))
  end)

  it("displaces no client of a leader at its connection limit", function()
    local c <close> = start { max_connections = 20 }
    local clients <const> = {}
    for i = 1, 15 do clients[i] = c.world:connect(c.leader) end
    assert.equal(0, count_connections(c, c.leader, function() write_through(c, c.follower) end))
    for _, client in ipairs(clients) do assert.equal("open", select(2, client:read())) end
  end)

  it("spares a leader that gets a flood of connections", function()
    local c <close> = start()
    assert.equal(9 * 150, count_connections(c, c.leader, function()
      local clients <const> = {}
      for i = 1, 150 do clients[i] = c.world:connect(c.leader) end
      write_through(c, c.follower)
      for _, client in ipairs(clients) do client:control "close" end
    end))
  end)
end)
