-- Tests which ends of a run become undecided when the world external could not cause a fault, or see a state.
local check = require "kvserver.check"
local external = require "spec.support.external"
local free_ports = require "kvserver.world.free_ports"
local kv = require "kvserver.scenario"
local mock = require "spec.support.mock_server"
local socket_owners = require "kvserver.world.socket_owners"
local uv = require "luv"

local expect <const> = external.expect
local TWO <const> = { nodes = 2, at_once = true }

local function post(node, path, body)
  assert.equal(200, assert(node:http("POST", path, { body = tostring(body), timeout_ms = 60000 })).status)
end

local function wait_in_vain(c)
  c.slack_ms = 0
  kv.eventually("never", "1ms", function() return false end)
end

local function read_stale(c)
  assert(c:client { via = c:node(1), timeout = "60s" }:put("a", "1").ok)
  assert.equal("ok", c:client { via = c:node(2), timeout = "60s" }:get("a").outcome)
  check.linearizable(c.history)
end

describe("the verdict on another server", function()
  -- Cuts have stopped 1000 messages. Returns a cause in which some were lost, and some of these during stalls.
  local function losses(count, in_stalls, stalls_count)
    return function(world)
      world.relays.stopped_count, world.relays.lost_count = 1000, count
      world.relays.stall_losses = { count = in_stalls, stalls_count = stalls_count }
    end
  end

  -- A cause -> the ends that it makes undecided. The causes are set by hand here; the other specs bring them about.
  local UNDECIDED <const> = {
    nothing = { "unretried", function() end },
    ["a connection past the relays"] = {
      "pass late asserted cut_off unretried", function(world) world.bypass.found = "n1 and n2 talk" end,
    },
    ["unused relays"] = {
      "pass late asserted cut_off proven unretried", function(world) world.relays.is_used = false end,
    },
    ["a failed fault"] = { "pass late asserted cut_off unretried", function(world) world.trouble = "no pause" end },
    ["a failed relay"] = { "pass late asserted cut_off unretried", function(world) world.relays.trouble = "full" end },
    ["a relay without its port"] = {
      "pass late asserted cut_off proven unretried", function(world) world.relays.failure = "in use" end,
    },
    ["a lost message"] = { "late asserted unretried", function(world) world.relays.lost_count = 1 end },
    ["11 lost messages"] = { "pass late asserted unretried", function(world) world.relays.lost_count = 11 end },
    ["a few losses during one stall"] = { "asserted unretried", losses(6, 6, 1) },
    ["one loss without a stall among many stopped messages"] = { "late asserted unretried", losses(1, 0, 0) },
    ["losses during a stall and beside it"] = { "late asserted unretried", losses(6, 5, 1) },
    ["losses during many stalls"] = { "late asserted unretried", losses(6, 6, 4) },
    ["a stall that loses most messages"] = { "pass late asserted unretried", losses(500, 500, 1) },
    ["a port that opens after a reset"] = {
      "late asserted unretried", function(world) world.relays.late_node = "n1" end,
    },
    ["a port that has not opened"] = {
      "pass unretried", function(world) world.programs.n1 = { is_starting = true } end,
    },
    ["a hidden status"] = { "late asserted unretried", function(world) world.hidden = "n1" end },
    ["lost files"] = {
      "pass late asserted cut_off proven unretried", function(world) world.disks.lost_track = "too large" end,
    },
    ["a power cut that could take nothing"] = { "pass unretried", function(world) world.idle_cut = "no file" end },
    ["an interrupted sync"] = { "late asserted proven unretried", function(world) world.disks.interruption = "n1" end },
    ["slow copies"] = { "late asserted unretried", function(world) world.slow_copies = "1 s" end },
    ["a stall"] = { "late unretried", function(world) world.stall_ms = 2001 end },
  }

  local function new_world()
    local world <const> = { ids = { "n1" }, starts = { n1 = 1 }, server = {}, programs = {}, stall_ms = 2000 }
    world.bypass, world.requests_of_server = {}, { errors = {}, channel = { answered_ms = { n1 = 0 } } }
    world.relays = { has_cut = true, is_used = true, lost_count = 0, stopped_count = 0, datagrams = {} }
    world.relays.stall_losses = { count = 0, stalls_count = 0 }
    world.statuses = { hidden_at = function() return world.hidden end }
    world.disks = {
      idle_cut = function() return world.idle_cut end, slow_copies = function() return world.slow_copies end,
      losses = function() end,
    }
    function world.relays.longest_stall_ms() return world.stall_ms end
    function world.requests_of_server.channel.never_answered() end
    return world
  end

  for name, row in pairs(UNDECIDED) do
    it("follows from the kind of the failure, after " .. name, function()
      local diagnosis <const>, world <const> = require "kvserver.world.external.diagnosis", new_world()
      row[2](world)
      local undecided <const> = { diagnosis.doubt(world) and "pass" or nil }
      for _, kind in ipairs { "late", "asserted", "cut_off", "proven", "unretried" } do
        local result <const> = { verdict = "fail", why = "c.kv gave up within 5s" }
        diagnosis.review(world, result, { kind = kind })
        undecided[#undecided + 1] = result.verdict == "undecided" and kind or nil
      end
      assert.equal(row[1], table.concat(undecided, " "))
    end)
  end
end)

describe("a relay that cannot be opened", function()
  local reserve <const>, rival = free_ports.reserve, nil

  local function occupy(port)
    rival = uv.new_tcp()
    assert(rival:bind("127.0.0.1", port))
    assert(rival:listen(1, function() end))
  end

  after_each(function()
    free_ports.reserve = reserve
    rival = rival and rival:close()
  end)

  it("leaves the run undecided before a node starts", function()
    function free_ports.reserve(count)
      local ports <const> = reserve(count)
      occupy(ports[1]) -- the last one that the world takes, for the relay of the last node
      return ports
    end
    local scenario <const> = spy.new(function() end)
    expect("undecided", "the relay of n2 cannot listen", mock.describe {}, function() scenario() end, TWO)
    assert.spy(scenario).was_not_called()
  end)

  it("leaves the run undecided if it is for datagrams", function()
    function free_ports.reserve(count)
      local ports <const> = reserve(count)
      rival = uv.new_udp()
      assert(rival:bind("127.0.0.1", ports[1]))
      return ports
    end
    local server <const> = mock.describe {}
    server.ports = { gossip = { udp = true } }
    expect("undecided", "a relay of datagrams", server, function() error { failed = "lost", kind = "proven" } end)
  end)

  it("leaves the run undecided at a restart", function()
    expect("undecided", "the relay of n1 cannot listen", mock.describe {}, function(c)
      c:node(1):kill()
      occupy(tonumber(c.world.nodes.n1.address:match "%d+$"))
      c:node(1):start()
    end)
  end)

  it("leaves the run undecided if the machine has no free ports", function()
    function free_ports.reserve() error "found no free ports" end
    expect("undecided", "found no free ports", mock.describe {}, function() end)
  end)
end)

describe("the kind of a failure", function()
  local function kind_of(f)
    local kind
    require("spec.support.verdicts").expect("pass", nil, function(c)
      c.kv.put("a", "1")
      local ok <const>, why <const> = pcall(f, c)
      assert.is_false(ok)
      kind = c.failure_kinds:of(why).kind
    end)
    return kind
  end

  local function stop_all(c)
    for _, node in ipairs(c:nodes()) do node:kill() end
  end

  it("is late for a wait, for c.kv, and for the reads of a check", function()
    assert.equal("late", kind_of(wait_in_vain))
    for _, f in ipairs {
      function(c) c.kv.get "a" end, function(c) check.no_acked_write_lost(c.history) end,
      function(c) error("my own words: " .. select(2, pcall(c.kv.get, "a"))) end,
    } do
      assert.equal("late", kind_of(function(c) f(c, stop_all(c)) end))
    end
  end)

  it("does not follow from the words of an assertion", function()
    assert.equal("asserted", kind_of(function() error "no leader within 5s (c.kv gave up)" end))
  end)
end)

describe("nodes that talk past their relays", function()
  -- n2 has used a relay, and n1 does something with the port of a node.
  local function expect_with(verdict, text, path, target, f)
    return expect(verdict, text, mock.describe { has_leader = true }, function(c)
      post(c:node(2), "/send", "n1 hello")
      post(c:node(1), path, c.world.nodes[target].port)
      c.net:isolate(c:node(1))
      kv.spawn(post, c:node(2), "/send", "n1 held")
      kv.eventually("the cut stops it", "10s", function() return c.world.relays.stopped_count > 0 end)
      f(c)
    end, TWO)
  end

  it("leave a pass undecided, and the message names `address`", function()
    local result <const> = expect_with("undecided", "have a connection past the relays", "/open", "n2", function() end)
    assert.matches("must tell them `address`", result.why, 1, true)
  end)

  it("are seen during the cut, even if they have ended before the scenario", function()
    expect_with("undecided", "an assertion", "/open", "n2", function(c)
      kv.eventually("the world sees it", "10s", function() return c.world.bypass.found end)
      c:node(1):kill()
      error "an assertion"
    end)
  end)

  it("are seen if they connect late in a cut #long", function()
    local list <const>, has_looked = socket_owners.list, false
    finally(function() socket_owners.list = list end)
    function socket_owners.list(on_socket, on_end)
      list(on_socket, function()
        has_looked = true
        on_end()
      end)
    end
    expect_with("undecided", "the world has seen it in time", "/", "n2", function(c)
      kv.eventually("the world has looked once", "10s", function() return has_looked end)
      post(c:node(1), "/open", c.world.nodes.n2.port)
      kv.eventually("the world sees it", "10s", function() return c.world.bypass.found end)
      error "the world has seen it in time"
    end)
  end)

  it("are seen if they close each connection at once #long", function()
    expect_with("undecided", "past the relays", "/knock", "n2", function() error "an assertion" end)
  end)

  it("include a follower that connects to the leader only to forward a write #long", function()
    local world
    local function put() -- blocks, so that n2 has connected before the world looks
      assert(os.execute(("curl -s -d %d http://%s/open >/dev/null"):format(world.nodes.n1.port, world.addresses.n2)))
      return "unknown"
    end
    local server <const> = mock.describe({ status = { role = "leader" } }, { put = put })
    expect("undecided", "n2 forwards requests to n1 past the relays", server, function(c)
      world = c.world
      c:wait_leader()
      post(c:node(2), "/send", "n1 hello")
      c.net:isolate(c:node(2))
      error "an assertion"
    end, TWO)
  end)

  it("still fail if the history proves it", function()
    expect_with("fail", "not linearizable", "/open", "n2", read_stale)
  end)

  it("do not include a node that connects to itself #long", function()
    expect_with("fail", "an assertion", "/knock", "n1", function(c)
      post(c:node(1), "/open", c.world.nodes.n1.port)
      error "an assertion"
    end)
  end)

  it("are looked for with requests whose errors are not shown #long", function()
    local function put(http, op) return op.key == "a" and http("GET", "/first") and "unknown" or error "too late" end
    local function status(http) return http("GET", "/status").json end
    local server <const> = mock.describe({ status = { role = "leader" } },
      { put = put, status = status, deduplicates = false })
    local result <const> = expect("fail", "the last error of n2: GET /first", server, function(c)
      post(c:node(2), "/send", "n1 hello")
      c:wait_leader()
      assert.is_false(c:client { via = c:node(2), timeout = "60s" }:put("a", "1").ok)
      c.net:isolate(c:node(1))
      c.world.relays.longest_stall_ms = function() return 0 end
      wait_in_vain(c)
    end, TWO)
    assert.is_nil(result.is_misfit)
  end)

  it("do not matter without a cut", function()
    expect("pass", nil, mock.describe {}, function(c) post(c:node(1), "/open", c.world.nodes.n2.port) end, TWO)
  end)

  it("are named beside a failure without a cut", function()
    expect("fail", "have a connection past the relays; nodes must use only", mock.describe {}, function(c)
      post(c:node(1), "/open", c.world.nodes.n2.port)
      post(c:node(2), "/", "its answer shows that it has accepted the earlier connection")
      error "an assertion"
    end, TWO)
  end)

  it("cannot be ruled out if the kernel does not list its sockets in time", function()
    local list <const> = socket_owners.list
    finally(function() socket_owners.list = list end)
    function socket_owners.list() end
    expect_with("undecided", "has not listed its sockets", "/", "n2", function(c) c.world.bypass.list_ms = 1 end)
  end)

  it("include those whose datagrams have left the relays #long", function()
    expect("undecided", "the relays have fallen silent", mock.describe({}, { ports = { raft = { udp = true } } }),
      function(c)
        c.net:isolate(c:node(1)) -- a datagram during the cut says nothing about the later ones
        local udp <const> = uv.new_udp()
        udp:try_send("hello", "127.0.0.1", tonumber(c.world.nodes.n1.ports.raft.address:match "%d+$"))
        udp:close()
        kv.eventually("it arrives", "10s", function() return c.world.relays.is_used end)
        error "an assertion"
      end, TWO)
  end)
end)

describe("a message whose sender has closed its socket", function()
  local function forget_during(cut)
    return function(c)
      post(c:node(3), "/send", "n2 hello")
      cut(c)
      local curl <const> = ("curl -s -d 'n2 forgotten' http://%s/forget >/dev/null"):format(c.world.addresses.n3)
      assert(os.execute(curl)) -- the relays stand still meanwhile
      kv.eventually("the cut stops it", "10s", function() return c.world.relays.stopped_count > 0 end)
      post(c:node(2), "/", "the relay reads the message meanwhile")
      error "an assertion"
    end
  end

  it("excuses a failure if its link may have been healthy #long", function()
    expect("undecided", "whose links may have been healthy (1)", mock.describe {},
      forget_during(function(c) c.net:isolate(c:node(1)) end), { nodes = 3, at_once = true })
  end)

  it("can come from a node that was restarted #long", function()
    expect("undecided", "whose links may have been healthy (1)", mock.describe {}, forget_during(function(c)
      c:node(3):restart()
      c.net:isolate(c:node(1))
    end), { nodes = 3, at_once = true })
  end)

  it("excuses nothing if all links to its receiver are cut #long", function()
    expect("fail", "an assertion", mock.describe {}, forget_during(function(c) c.net:isolate(c:node(2)) end),
      { nodes = 3, at_once = true })
  end)
end)

describe("a status that does not answer", function()
  local function wait_for_leader(c)
    c.slack_ms = 0
    c:wait_leader { within = "1ms" }
  end

  it("leaves a wait undecided if the node serves", function()
    expect("undecided", "n1 serves, but has not answered the request for its status",
      mock.describe { hides_status = true }, wait_for_leader, { nodes = 1, at_once = true })
  end)

  -- Runs a scenario that gets a function, in which the node misses one status, and then answers again.
  local function expect_after_gap(verdict, text, f)
    local is_shown = true
    local function status() return is_shown and { role = "leader" } or nil end
    expect(verdict, text, mock.describe({}, { status = status }), function(c)
      f(c, function()
        is_shown = false
        assert.is_nil(c:node(1):status())
        is_shown = true
        assert.equal("leader", c:node(1):status().role)
        c.kv.put("a", "1")
      end)
    end)
  end

  it("excuses no later assertion if it has answered again", function()
    expect_after_gap("fail", "an assertion", function(_, miss_status)
      miss_status()
      error "an assertion"
    end)
  end)

  it("leaves a wait undecided if it was missing at the end of this wait", function()
    expect_after_gap("undecided", "n1 serves, but", function(c, miss_status)
      local _, why <const> = pcall(wait_in_vain, c)
      miss_status()
      error(why, 0)
    end)
  end)

  it("excuses nothing if it was missing only while the node started", function()
    local function status(http) return http("GET", "/") and nil end
    expect("fail", "an assertion", mock.describe({}, { status = status }), function(c)
      assert.is_nil(c:node(1):status())
      c:node(1):restart()
      c.world.server.status = function() return { role = "leader" } end
      c.kv.put("a", "1")
      c:wait_leader()
      error "an assertion"
    end, { nodes = 1, at_once = true })
  end)

  it("excuses nothing if the node answers nothing else either #long", function()
    local result <const> = external.run(mock.describe { status = { role = "follower" } }, function(c)
      kv.eventually("it answers", "10s", function() return c:node(1):status() and c:node(1):log("^pid")[1] end)
      uv.kill(tonumber(c:node(1):log("^pid")[1]:match "%d+"), "sigstop")
      kv.eventually("it is silent", "10s", function() return not c:node(1):status() end)
      wait_for_leader(c)
    end, { nodes = 1, at_once = true })
    assert.matches("no leader", result.why)
    assert.not_matches("serves, but", result.why)
  end)
end)

describe("a time limit that another server misses", function()
  it("leaves the run undecided if the relays have stood still", function()
    expect("undecided", "kvserver itself stood still", mock.describe {}, function(c)
      uv.sleep(2200)
      wait_in_vain(c)
    end)
  end)
end)
