-- Tests that the log explains each change of the leader or of the members (src/raft/node/event_log.h).
local etcd = require "spec.support.etcd"
local sim_worlds = require "spec.support.sim_worlds"

local VALUE <const> = ("x"):rep(1000)
local SMALL_FILES <const> = { segment_bytes = 4096, snapshot_threshold = 50, snapshot_tail = 0, catch_up_bytes = 0 }

-- Starts three nodes: `leader`, and the followers `a` and `b`.
local function start(config)
  local all <const> = { nodes = 3 }
  for key, value in pairs(config or {}) do all[key] = value end
  local c <const> = etcd.cluster(all)
  c.a = sim_worlds.other_than(c.world, c.leader)
  c.b = sim_worlds.other_than(c.world, c.a)
  c:run(500)
  return c
end

local function logged(c, n, pattern)
  local found <const> = {}
  for text in c.world:log(n):gmatch(pattern) do found[#found + 1] = text end
  return found
end

local function reasons(c, n)
  return logged(c, n, "level=warn module=raft event=leader_lost was=n%d term=%d+ reason=(%S+)")
end

local function write(c, count)
  for number = 1, count do
    c:send(("PUT /kv/%d?raw"):format(number), VALUE)
    c:run(20)
  end
end

local function lose_entries(c, n)
  c.world:silence(c.leader, n, "entries", 1)
end

-- `leader` and `followers` are the first reasons that these nodes log.
local INCIDENTS <const> = {
  { "is asked to transfer", leader = "transfer", followers = "transfer", cause = function(c)
    c:send("POST /cluster/leader", ('{"id":"n%d"}'):format(c.a))
  end },
  { "stops", leader = "stopping", followers = "transfer", cause = function(c) c.world:stop(c.leader) end },
  { "is removed", leader = "removal", followers = "transfer", cause = function(c)
    c:send("DELETE /cluster/members/n" .. c.leader)
  end },
  { "is killed", followers = "connection_refused", config = { options = { failover = "fast" } }, cause = function(c)
    c.world:kill(c.leader)
  end },
  { "is isolated", leader = "no_quorum", followers = "election_timeout", cause = function(c)
    sim_worlds.isolate(c.world, c.leader)
  end },
  { "is paused", leader = "higher_term", followers = "election_timeout", cause = function(c)
    c.world:pause(c.leader)
    c:run(2000)
    c.world:resume(c.leader)
  end },
  { "accepts no connections", leader = "unreachable", followers = "transfer", cause = function(c)
    c.world:block_incoming(c.leader, "silent")
  end },
  { "cannot deliver entries", leader = "entries_lost", followers = "election_timeout", cause = function(c)
    lose_entries(c, c.a)
    lose_entries(c, c.b)
    write(c, 1)
  end },
  { "has a hanging disk", leader = "disk_hangs", followers = "transfer", cause = function(c)
    c.world:hang_disk(c.leader, true)
    write(c, 1)
  end },
  { "has a full disk", leader = "disk_full", followers = "transfer", config = SMALL_FILES, cause = function(c)
    c.world:set_free_space(c.leader, 0)
    for _ = 1, 50 do c:send("PUT /kv/a?raw", VALUE) end
  end },
  { "has the smallest disk", leader = "disk_crowded", followers = "transfer", config = SMALL_FILES, cause = function(c)
    c.world:set_free_space(c.leader, 150000 - c.world:status(c.leader).disk_bytes)
    c:run(2500)
    write(c, 60)
  end },
}

describe("leader_lost", function()
  for _, incident in ipairs(INCIDENTS) do
    it("gives the reason if the leader " .. incident[1], function()
      local c <close> = start(incident.config)
      incident.cause(c)
      c:run(10000)
      assert.same({ incident.leader, incident.followers, incident.followers },
        { reasons(c, c.leader)[1], reasons(c, c.a)[1], reasons(c, c.b)[1] })
    end)
  end

  it("is logged once by a node that campaigns in vain", function()
    local c <close> = start()
    sim_worlds.isolate(c.world, c.a)
    c:run(20000)
    assert.same({ { "election_timeout" }, {}, {} }, { reasons(c, c.a), reasons(c, c.b), reasons(c, c.leader) })
  end)

  it("is not logged by a stuck leader that stays", function()
    local c <close> = start()
    c.world:kill(c.b)
    lose_entries(c, c.a)
    write(c, 1)
    c:run(20000)
    assert.same({}, reasons(c, c.leader))
    assert.same({ "this node commits nothing" }, logged(c, c.leader, 'event=entries_lost effect="([^,]+)'))
  end)
end)

describe("members_changed", function()
  local function changes(c, n)
    return logged(c, n, ("event=members_changed member=n%d change=(%%S+ %%S+)"):format(c.a))
  end

  local function change(c, line, body)
    assert.equal(200, c:ask(line:format(c.a), body).status)
    c:run(2000)
  end

  local function restart(c, n, meanwhile)
    c.world:kill(n)
    if meanwhile then assert.is_not_false(meanwhile(c.world, n)) end
    assert(c.world:restart(n))
    c:run(3000)
  end

  it("names each change in the life of a member, and repeats none after a restart", function()
    local c <close> = start()
    restart(c, c.a, c.world.move)
    restart(c, c.a, c.world.wipe)
    assert.same({ "address role=voter", "added role=learner", "promoted role=voter" }, changes(c, c.a))
    change(c, "PUT /cluster/members/n%d", '{"role":"reader"}')
    change(c, "DELETE /cluster/members/n%d")
    change(c, "POST /cluster/members", ('{"id":"n%d","address":"%s"}'):format(c.a, c.world:address(c.a)))
    for _, n in ipairs { c.b, c.leader } do
      restart(c, n)
      assert.same({ "address role=voter", "replaced role=learner", "promoted role=voter", "role role=reader",
        "removed role=reader", "added role=learner", "promoted role=voter" }, changes(c, n))
    end
  end)

  it("names a change that arrives in a snapshot", function()
    local c <close> = start { nodes = 5, segment_bytes = 4096, snapshot_threshold = 10, snapshot_tail = 0,
      catch_up_bytes = 0 }
    restart(c, c.b, function()
      change(c, "DELETE /cluster/members/n%d")
      write(c, 40)
    end)
    assert.matches("snapshot_installed.*members_changed", c.world:log(c.b))
    assert.same({ "removed role=voter" }, changes(c, c.b))
  end)
end)

describe("the log", function()
  it("of a healthy cluster names only the first leader, and the votes for it", function()
    local c <close> = start()
    write(c, 10)
    c:run(30000)
    assert.same({ "leader_known" }, logged(c, c.leader, "event=(%S+)"))
    for _, n in ipairs { c.a, c.b } do
      assert.same({ "vote_granted", "vote_granted", "leader_known" }, logged(c, n, "event=(%S+)"))
    end
  end)

  it("has no slow request from a node that is killed in the middle of a turn", function()
    local c <close> = start()
    local index <const> = c.world:status(c.leader).last_index
    c:send("PUT /kv/a?raw", VALUE)
    assert(c.world:run(100, function() return c.world:status(c.leader).last_index > index end))
    c.world:kill(c.leader)
    assert.same({}, logged(c, c.leader, "event=slow_request ms=(%d+)"))
  end)
end)

describe("the log event log_truncated", function()
  it("has the range of the entries that a former leader loses", function()
    local c <close> = start()
    local kept <const> = c.world:status(c.leader).last_index
    sim_worlds.isolate(c.world, c.leader)
    write(c, 3)
    c:run(2000)
    local last <const> = c.world:status(c.leader).last_index
    c.world:heal()
    c:run(5000)
    local RANGE <const> = "event=log_truncated (first_index=%d+ last_index=%d+)"
    assert.same({ ("first_index=%d last_index=%d"):format(kept + 1, last) }, logged(c, c.leader, RANGE))
    assert.same({}, logged(c, c.a, RANGE))
  end)

  it("also has the range if a snapshot replaces the entries", function()
    local c <close> = start(SMALL_FILES)
    local former <const>, kept <const> = c.leader, c.world:status(c.leader).last_index
    sim_worlds.isolate(c.world, former)
    for number = 1, 100 do c:send(("PUT /kv/%d?raw"):format(number), "v") end
    c:run(2000)
    local last <const> = c.world:status(former).last_index
    c.leader = c.world:status(c.a).role == "leader" and c.a or c.b
    write(c, 60)
    c.world:heal()
    c:run(5000)
    assert.matches(("log_truncated first_index=%d last_index=%d .*snapshot_installed"):format(kept + 1, last),
      c.world:log(former))
  end)
end)
