-- Tests lua/install/leader-hooks.lua: its decisions with an imitated node, and its commands with real ones.
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local wait_until = require "spec.support.wait_until"

local PATH <const> = "lua/install/leader-hooks.lua"
local TIMEOUT_MS <const> = 60000

-- Loads the hook at n3, the leader of three healthy voters. A spec can change `node` and `members` of the result.
-- A transfer leaves n3 the leader, as if the leadership had come back at once.
local function imitate(preferred)
  local world <const> = { node = { id = "n3", role = "leader", term = 1, cluster = "n1,n2,n3" }, members = {} }
  local timers <const>, checks, attempts = {}, 0, nil
  for i = 1, 3 do
    world.members[i] = {
      id = "n" .. i, address = i, role = "voter", reachable = true, match_index = 9, readiness = { ok = true },
    }
  end
  world.lines, world.errors = {}, {}
  local modules <const> = {
    ["kvserver.task"] = { sleep = function() return world.on_sleep and world.on_sleep() end },
    ["kvserver.client"] = { connect = function(i)
      return setmetatable({ readyz = function() return world.members[i].readiness end }, { __close = function() end })
    end },
  }
  assert(load(directory.read_file(PATH), PATH, "t", setmetatable({
    require = function(name) return modules[name] end,
    os = { getenv = function(name) return name == "KVSERVER_PREFERRED_LEADERS" and preferred or nil end },
    every = function(_, options, f) table.insert(timers, { run = f or options, leader_only = f ~= nil }) end,
    print = function(line) table.insert(world.lines, line) end,
    ping = function() return world.node end,
    status = function() return { commit = 9 } end,
    cluster = function() return world.members end,
    raft = { transfer = function(id)
      table.insert(attempts, id .. " at " .. checks)
      if id == world.failing then error("timeout", 0) end
    end },
  }, { __index = _G })))()

  -- Runs the timers `count` times. Returns the attempted transfers, each with the number of its check.
  function world.check(count)
    attempts = {}
    for _ = 1, count do
      checks = checks + 1
      for _, timer in ipairs(timers) do
        if not timer.leader_only or world.node.role == "leader" then
          xpcall(timer.run, function(why) table.insert(world.errors, why) end)
        end
      end
    end
    return table.concat(attempts, ", ")
  end
  return world
end

describe("the hook for preferred leaders", function()
  it("transfers the leadership to the first node of the list, after three healthy checks", function()
    local world <const> = imitate "n2, n1"
    assert.equal("n2 at 3", world.check(3))
    assert.same({ { "transferred the leadership to n2" }, {} }, { world.lines, world.errors })
  end)

  it("does nothing at a preferred leader, even the last of the list, or at a follower", function()
    local leader <const>, follower <const> = imitate "n1,n3", imitate "n1"
    follower.node.role = "follower"
    assert.same({ "", "", {}, {} }, { leader.check(10), follower.check(10), leader.errors, follower.errors })
  end)

  for _, row in ipairs {
    { "is down", "reachable", false, "it does not respond" },
    { "accepts no requests", "readiness", nil, "it does not respond" },
    { "is not ready", "readiness", { reason = "disk_hangs" }, "it is not ready: disk_hangs" },
    { "is a learner", "role", "learner", "it is a learner" },
    { "is a reader", "role", "reader", "it is a reader" },
    { "lags", "match_index", 8, "its log lags behind" },
  } do
    local state <const>, field <const>, value <const>, why <const> = table.unpack(row, 1, 4)

    it("skips a node that " .. state .. ", says so once, and waits for it if there is no other", function()
      local world <const> = imitate "n1,n2"
      local healthy <const> = world.members[2][field]
      world.members[1][field], world.members[2][field] = value, value
      assert.equal("", world.check(100))
      assert.same({ { "n1 cannot lead: " .. why, "n2 cannot lead: " .. why }, {} }, { world.lines, world.errors })
      world.members[2][field] = healthy
      assert.equal("n2 at 103", world.check(3))
    end)
  end

  it("accepts a node that is only a moment behind", function()
    local world <const> = imitate "n1"
    function world.on_sleep() world.members[1].match_index = 9 end
    for _, expected in ipairs { "", "", "n1 at 3" } do
      world.members[1].match_index = 8
      assert.equal(expected, world.check(1))
    end
  end)

  it("counts the checks again after an unhealthy one, and in a new term", function()
    local world <const> = imitate "n1"
    assert.equal("", world.check(2))
    world.members[1].reachable = false
    assert.equal("", world.check(1))
    world.members[1].reachable = true
    assert.equal("", world.check(2))
    world.node.term = 3
    assert.equal("n1 at 8", world.check(3))
  end)

  for what, failing in pairs { ["transfers fail"] = "n1", ["the leadership keeps coming back"] = false } do
    it("doubles its wait, up to a limit, if " .. what, function()
      local world <const> = imitate "n1"
      world.failing = failing
      assert.equal("n1 at 3, n1 at 9, n1 at 21, n1 at 45, n1 at 93, n1 at 189, n1 at 381, n1 at 573, n1 at 765, "
        .. "n1 at 957", world.check(1000))
    end)
  end

  it("reports a failed transfer, and tries the next node", function()
    local world <const> = imitate "n1,n2"
    world.failing = "n1"
    assert.equal("n1 at 3, n2 at 6", world.check(6))
    assert.same({ "cannot transfer the leadership to n1: timeout; the next attempt needs 6 healthy checks in a row" },
      world.errors)
  end)

  it("forgets its attempts after an hour", function()
    local world <const> = imitate "n1"
    assert.equal("n1 at 3, n1 at 9", world.check(9))
    world.node.role = "follower"
    world.check(720)
    world.node.role = "leader"
    assert.equal("n1 at 732", world.check(3))
  end)

  it("reports a misspelled id once, also at a preferred leader", function()
    local world <const> = imitate "n,n3"
    world.check(10)
    assert.same({ "KVSERVER_PREFERRED_LEADERS: expected ids of members (n1,n2,n3), got n" }, world.errors)
  end)

  it("does not load without a list", function()
    local why <const> = "KVSERVER_PREFERRED_LEADERS: expected the ids of members, such as n1,n2"
    assert.has_error(function() imitate(nil) end, why)
    assert.has_error(function() imitate " , " end, why)
  end)
end)

describe("real nodes with the hook for preferred leaders", function()
  -- Starts n1 as the only founder, so it leads at once. A stall of the machine causes no election.
  local function start(spec, preferred, more_options)
    spec.founders = 1
    function spec.env() return { KVSERVER_PREFERRED_LEADERS = preferred, KVSERVER_PREFERRED_EVERY = "20ms" } end
    function spec.options(id)
      return { "--memory", "--election-ms", "6000-9000", table.unpack(more_options(id)) }
    end
    return cluster.start(spec)
  end

  local function wait_log(nodes, id, text)
    wait_until(function() return nodes.processes[id].stderr:find(text, 1, true) end)
  end

  it("move the leadership to a preferred node, and name a misspelled id", function()
    local nodes <close> = start({ size = 2 }, "m1,n2", function() return { "--hooks", PATH } end)
    nodes:restart "n2"
    wait_until(function() return nodes:leader() == "n2" end)
    wait_log(nodes, "n1", "KVSERVER_PREFERRED_LEADERS: expected ids of members (n1")
  end)

  it("skip a node that is down, with TLS and tokens, if another file includes the hook #long", function()
    local dir <close>, host <const> = directory.new(), cluster.own_host()
    local pki <const> = dir.path .. "/pki"
    dir:write("hooks.lua", "") -- the hook is loaded when n2 is down
    assert.equal(0, process.run {
      args = { process.self(), "--pki", pki, "n1=" .. host, "n2=" .. host, "n3=" .. host }, timeout_ms = TIMEOUT_MS,
    }.code)
    local access <const> = { ca = pki .. "/ca.pem", cert = pki .. "/n1/cert.pem", key = pki .. "/n1/key.pem" }
    local nodes <close> = start({ size = 3, host = host, access = access }, "n2,n3", function(id)
      return {
        "--hooks", dir.path .. "/hooks.lua", "--tls-required", "--tokens", "--tls-ca", access.ca,
        "--tls-cert", ("%s/%s/cert.pem"):format(pki, id), "--tls-key", ("%s/%s/key.pem"):format(pki, id),
      }
    end)
    nodes:restart "n2"
    nodes:restart "n3"
    local admin <close> = nodes:client("n1", { timeout_ms = TIMEOUT_MS })
    wait_until(function() return select(2, admin:http("GET", "/cluster").body:gsub('"voter"', "")) == 3 end)
    nodes:kill "n2"
    dir:write("hooks.lua", ('assert(loadfile(%q, "t", _ENV))()'):format(PATH))
    nodes.processes.n1:kill "sighup"
    wait_log(nodes, "n1", "transferred the leadership to n3")
    assert.matches("n2 cannot lead: it does not respond", nodes.processes.n1.stderr)
    assert.not_matches("event=failed", nodes.processes.n1.stderr)
  end)
end)
