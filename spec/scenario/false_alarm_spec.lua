-- A correct cluster does not fail a correct scenario, and the output tells what is in force.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"
local expect = require("spec.support.verdicts").expect

local WITH_SPARE <const> = { nodes = 4, founders = 3 }
local OFTEN <const> = { every = "200ms", lasts = "100ms" }

local function use_verbs(c, outsider)
  c:wait_leader()
  c:client():put("k", "v")
  c:calm()
  c:wait_ready()
  c:wait_applied()
  c:wait_applied { on = c:nodes() }
  check.same_state(c)
  for _, node in ipairs(c:followers()) do assert.not_equal(outsider.id, node.id) end
end

describe("the verbs", function()
  it("ignore a spare node, whether it runs or not", function()
    expect("pass", "3 nodes are in the same state", function(c)
      use_verbs(c, c:node(4))
      assert.equal("down", c:node(4):state())
      c:node(4):start()
      use_verbs(c, c:node(4))
    end, WITH_SPARE)
  end)

  it("ignore a node that has left, and clients do not ask it", function()
    expect("pass", "2 nodes are in the same state", function(c)
      local left <const> = c:followers()[1]
      left:leave()
      use_verbs(c, left)
      assert.equal("down", left:state())
      for _ = 1, 3 do assert.equal("ok", c:client { retry = "none" }:get("k").outcome) end
    end)
  end)

  for _, world in ipairs { "sim", "inproc" } do
    it("ignore a node that a raw request has removed, in " .. world, function()
      expect("pass", "2 nodes are in the same state", function(c)
        local removed <const> = c:node(3)
        kv.eventually("n3 is removed", "30s", function()
          c:wait_leader():http("DELETE", "/cluster/members/n3")
          return not (c:members() or { n3 = true }).n3
        end)
        use_verbs(c, removed)
      end, nil, world)
    end)
  end

  it("get the status of a node right after its start, although another task has asked it at its kill", function()
    expect("pass", nil, function(c)
      local node <const> = c:node(1)
      local asker <const> = kv.spawn(function()
        while true do
          if not node:status() then kv.sleep "1ms" end
        end
      end)
      for starts = 2, 10 do
        kv.sleep "2ms"
        node:kill()
        node:start()
        assert.equal(starts, node:status().starts)
      end
      asker:cancel()
    end, { nodes = 1, config = { memory = true } }, "inproc")
  end)

  it("need no readers for a majority", function()
    expect("pass", nil, function(c)
      for i = 2, 3 do
        c:node(i):join { role = "reader" }
        c:node(i):kill()
      end
      c:wait_leader()
    end, { nodes = 3, founders = 1 })
  end)
end)

describe("a join that fails", function()
  for _, reason in ipairs { "it has not caught up", "no leader" } do
    it("names its last reason: " .. reason, function()
      expect("fail", ("n4 has not joined (%s) within 2s"):format(reason), function(c)
        local leader <const> = c:wait_leader()
        c:node(4):start()
        c:node(4).disk:slow "60s"
        kv.spawn(function()
          kv.sleep "1500ms"
          if reason ~= "no leader" then return end
          for _, node in ipairs(c:others(leader)) do node:pause() end
          leader:kill()
        end)
        c:node(4):join { within = "2s" }
      end, WITH_SPARE)
    end)
  end
end)

describe("a nemesis", function()
  local function output_of(spec, options, prepare)
    return expect("pass", nil, function(c)
      if prepare then prepare(c) end
      local nemesis <const> = c:nemesis(spec)
      kv.sleep "10s"
      nemesis:stop()
    end, options).output
  end

  it("hits only members", function()
    local output = output_of({ kill = OFTEN, partition = OFTEN }, WITH_SPARE)
    assert.matches("loses power", output)
    assert.not_matches("n4", output)
    assert.not_matches("n4", output_of({ mixed = { every = "200ms" } }, WITH_SPARE))
    output = output_of({ kill = OFTEN }, { nodes = 4 }, function(c) c:node(4):leave() end)
    assert.matches("loses power", output)
    assert.not_matches("n4 starts", output)
  end)

  it("leaves the scenario's own faults of the network in force", function()
    expect("pass", "receives messages from", function(c)
      local n1 <const>, n2 <const>, n3 <const> = table.unpack(c:nodes())
      c.net:oneway(n1, n2)
      c.net:link(n3, n1, { delay = "1ms" })
      local nemesis <const> = c:nemesis { partition = OFTEN }
      kv.sleep "10s"
      nemesis:stop()
      assert.same({ ["n1 n2"] = true }, c.net.cuts)
      assert.same({ "link n3 n1" }, require("kvserver.base.values").sorted_keys(c.net.endings))
    end)
  end)

  -- Returns how long the nemesis needs to make n2 a voter, which gets about 40 entries per second.
  local function join_slowly(c, entries, write_every)
    for _ = 1, entries do c.kv.put("k", ("v"):rep(128)) end
    kv.spawn(function()
      while true do
        kv.spawn(function() c:client():put("k", ("v"):rep(128)) end)
        kv.sleep(write_every)
      end
    end)
    local nemesis <const> = c:nemesis { mixed = { every = "10ms" } }
    kv.sleep "100ms"
    local start <const> = kv.now()
    nemesis:stop()
    return kv.now() - start
  end
  local SLOW <const> = { timeout = "10m", sim = function()
    return { nodes = 2, founders = 1, snapshot_threshold = 0, inflight_max = 1, message_bytes_max = 128,
      sync_us = 24000 }
  end }

  it("waits for a node as long as it gains on the leader when the faults end #long", function()
    expect("pass", "n2 has joined as a voter", function(c)
      local ms <const> = join_slowly(c, 1500, "20ms")
      assert.is_true(ms > 60000, ms)
    end, SLOW)
  end)

  it("waits as long as another node gains, whose vote a change of the members needs #long", function()
    expect("pass", nil, function(c)
      local leader <const> = c:wait_leader()
      local removed <const>, behind <const> = table.unpack(c:others(leader))
      behind:kill()
      for _ = 1, 4000 do c.kv.put("k", ("v"):rep(128)) end
      behind:start()
      kv.sleep "1s"
      leader:http("DELETE", "/cluster/members/" .. removed.id)
      local nemesis <const>, start <const> = c:nemesis { mixed = { every = "10ms" } }, kv.now()
      kv.sleep "20ms"
      nemesis:stop()
      assert.is_true(kv.now() - start > 30000)
    end, { timeout = "10m", sim = function()
      return { nodes = 3, snapshot_threshold = 0, inflight_max = 1, message_bytes_max = 128, sync_us = 24000 }
    end })
  end)

  it("does not wait for a node that gets entries, but falls further behind #long", function()
    expect("fail", "n2 has not joined (it has not caught up) within 30s", function(c)
      join_slowly(c, 1000, "8ms")
    end, SLOW)
  end)

  it("does not wait for a node that has gained at first, and then stalls in an idle cluster #long", function()
    expect("fail", "n2 has not joined (it has not caught up) within 30s", function(c)
      for _ = 1, 1000 do c.kv.put("k", ("v"):rep(128)) end
      local nemesis <const> = c:nemesis { mixed = { every = "10ms" } }
      kv.sleep "100ms"
      kv.spawn(function()
        kv.sleep "3s"
        c.net:isolate(c:node(2))
      end)
      nemesis:stop()
    end, SLOW)
  end)

  it("keeps a majority of the voters, however many readers there are", function()
    local output <const> = output_of({ kill = OFTEN }, { nodes = 3, founders = 1 }, function(c)
      for i = 2, 3 do c:node(i):join { role = "reader" } end
    end)
    assert.matches("n[23] loses power", output)
    assert.not_matches("n1 loses power", output)
  end)
end)

describe("a request of n:http", function()
  for _, request in ipairs {
    { "PUT", "/kv/k?raw", { body = 2 } }, { "PUT", "/v1/kv/k", { body = "2" } }, { "DELETE", "/kv/k" },
    { "PUT", "/kv/k", { body = "2", headers = { ["Content-Type"] = "application/octet-stream" } } },
    { "POST", "/v3/kv/put", { body = '{"key":"aw==","value":"Mg=="}' } },
  } do
    it(("enters the history: %s %s"):format(request[1], request[2]), function()
      expect("pass", "3 operations are linearizable\n", function(c)
        c:client():put("k", "1")
        assert.equal(200, c:leader():http(table.unpack(request)).status)
        c:leader():http("GET", "/status")
        kv.sleep "1ms"
        c:leader():http("GET", "/kv/k")
        check.linearizable(c.history)
        check.no_acked_write_lost(c.history)
      end)
    end)
  end

  it("has a known outcome if it begins just before its node starts", function()
    expect("pass", nil, function(c)
      local node <const> = c:node(1)
      node:stop()
      local writer <const> = kv.spawn(function() return node:http("PUT", "/v1/kv/k", { body = "1" }) end)
      kv.spawn(function() node:start() end):join()
      local response <const>, kind <const> = writer:join()
      assert.is_true(response ~= nil or kind == "connect", kind)
    end, { nodes = 1 }, "inproc")
  end)
end)

describe("the output", function()
  it("shows the cuts of all partitions together", function()
    local output <const> = expect("pass", nil, function(c)
      local n1 <const>, n2 <const>, n3 <const> = table.unpack(c:nodes())
      c.net:partition { { n2 }, { n1, n3 } }
      c.net:partition { { n1 }, { n2, n3 } }
      kv.sleep "100ms"
      c.net:heal()
      c.net:oneway(n3, n2)
      c.net:isolate(n1)
      c.net:heal()
      c.net:partition { { n1, n3 } }
      c.net:heal()
      c.net:partition { c:nodes() }
    end).output
    local shown <const> = {}
    for groups in output:gmatch "the network is cut: ([^\n]*)" do shown[#shown + 1] = groups end
    assert.same({ "n2 | n1 n3", "n1 | n2 | n3", "n1 | n2 n3; also from n3 to n2", "n1 n3 | n2" }, shown)
    assert.matches("the partition cuts no link", output)
  end)

  it("says that a verb has no effect on a node", function()
    local output <const> = expect("undecided", "pause had no effect", function(c)
      local node <const> = c:node(1)
      node:start()
      node:kill()
      for _, verb in ipairs { "kill", "stop", "pause", "resume" } do node[verb](node) end
    end).output
    assert.matches("n1 does not start again, because it is up", output)
    assert.equal(4, select(2, output:gsub("has no effect, because the node is down", "")))
  end)
end)

describe("a fault that has ended", function()
  it("does not end a node later", function()
    expect("pass", nil, function(c)
      local node <const> = c:followers()[1]
      node.disk:fail_fsync()
      node.disk:restore()
      c:client():put("k", "1")
      c:wait_converged()
      assert.equal("up", node:state())
      node.disk:fail_fsync()
      c:client():put("k", "2")
      node:wait_death()
      node:start()
      node.disk:slow "1ms"
      c:client():put("k", "3")
      c:wait_converged()
    end)
  end)

  it("shows the death that it has caused, and c:calm starts this node", function()
    expect("pass", "has ended: its storage failed", function(c)
      local node <const> = c:followers()[1]
      node.disk:fail_fsync()
      c:client():put("k", "v")
      kv.sleep "1s"
      c:calm()
      assert.equal("up", node:state())
    end)
  end)

  it("includes the clocks after c:calm", function()
    expect("pass", "the clock of n1 runs at 1 times", function(c)
      c:node(1).clock:rate(2)
      c:calm()
    end)
  end)
end)

describe("a partition beside a node that has not joined", function()
  for _, world in ipairs { "inproc", "child" } do
    it("does not fail, and cuts the link when this node joins, in " .. world .. " #long", function()
      expect("pass", nil, function(c)
        c.net:isolate(c:node(1))
        c:wait_leader { among = c:others(c:node(1)) }
        c.net:heal()
        c.world:cut("n2", "n4")
        kv.spawn(function() c:node(4):join() end) -- it cannot catch up if n2 leads
        kv.eventually("n2 has the cut", "60s", function()
          return (c.world:faults_of("n2").links.n4 or {}).cut
        end)
      end, WITH_SPARE, world)
    end)
  end
end)
