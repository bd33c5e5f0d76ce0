-- Tests with real sockets that clients do not wait for the timers of Raft. The times are virtual.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local nodes = require "spec.support.nodes"
local relay = require "spec.support.relay"
local task = require "kvserver.task"
local virtual_time = require "spec.support.virtual_time"

virtual_time.use()

describe("a follower", function()
  for _, target in ipairs { "/watch?key=k&wait=5s&after=%d", "/v1/kv/k?wait=5s&index=%d" } do
    it("reports a change without a heartbeat: " .. target, function()
      local c <close> = nodes.cluster { heartbeat_ms = 600, election_ms = "3000-4000" }
      local leader <const>, others <const> = c:wait_leader()
      local index = c:client(leader):put("k", "0").index
      for round = 1, 3 do
        local waiting <const> = task.spawn(c.ask, c, others[1], "GET " .. target:format(index))
        task.sleep(50)
        local elapsed_ms <const> = virtual_time.stopwatch()
        index = c:client(leader):put("k", tostring(round)).index
        assert.matches(":" .. index, waiting:join().body)
        assert.is_true(elapsed_ms() < 10)
      end
    end)
  end
end)

describe("a leader", function()
  local function failover_ms(failover)
    local c <close> = nodes.cluster { failover = failover, forward_writes = true }
    local leader <const>, others <const> = c:wait_leader()
    local elapsed_ms <const> = virtual_time.stopwatch()
    c:crash(leader)
    assert.equal(200, c:ask(others[1], "PUT /v1/kv/k", "v").status)
    return elapsed_ms()
  end

  it("is replaced at once if its port refuses connections, and a waiting write goes on", function()
    assert.is_true(failover_ms() < 20)
  end)

  it("is replaced after the election timeout with --failover timeout", function()
    assert.is_true(failover_ms "timeout" > 150)
  end)

  it("is replaced without a further pause for the Lua client", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    local addresses <const> = { c.peers[leader], c.peers[others[1]], c.peers[others[2]] }
    local all <close> = client.connect(table.concat(addresses, ","), { retry_ms = 1000 })
    local elapsed_ms <const> = virtual_time.stopwatch()
    c:crash(leader)
    assert.is_true(all:put("k", "v").ok)
    assert.is_true(elapsed_ms() < 15)
  end)
end)

describe("a leader in a cluster behind proxies", function()
  local IDS <const> = { "n1", "n2", "n3" }
  local c, host, proxies, cuts, leader, others, term

  local function open_proxy(id)
    proxies[id] = relay.open(("%s:700%s"):format(host, id:sub(2)), function()
      local verdict <const> = cuts[id]
      cuts[id] = nil
      return verdict
    end, ("%s:710%s"):format(host, id:sub(2)))
    return proxies[id].address
  end

  local function close_proxy(id)
    local _ <close> = proxies[id]
    proxies[id] = nil
  end

  local function assert_stays()
    task.sleep(nodes.ELECTION_OVER_MS)
    assert.equal(term, c.servers[leader]:status().term)
  end

  before_each(function()
    host, proxies, cuts = cluster.own_host(), {}, {}
    local peers <const>, own <const> = {}, {}
    for _, id in ipairs(IDS) do
      peers[id] = open_proxy(id)
      own[id] = { advertise = peers[id] }
    end
    c = nodes.cluster({ peers = peers, election_ms = "400-500" }, own, host)
    leader, others = c:wait_leader()
    term = c.servers[leader]:status().term
    task.sleep(100)
  end)

  after_each(function()
    c:__close()
    for id in pairs(proxies) do close_proxy(id) end
  end)

  it("stays if its proxy refuses connections, while its own ones break and can be opened again", function()
    close_proxy(leader)
    cuts[others[1]], cuts[others[2]] = "cut", "cut"
    assert_stays()
    assert.same({}, cuts)
  end)

  it("stays if all proxies restart together", function()
    for _, down_ms in ipairs { 2, 5, 10, 30, 60 } do
      for _, id in ipairs(IDS) do close_proxy(id) end
      task.sleep(down_ms)
      for _, id in ipairs(IDS) do open_proxy(id) end
      assert_stays()
    end
  end)

  it("stays if it and one follower refuse connections", function()
    close_proxy(leader)
    close_proxy(others[1])
    assert_stays()
  end)
end)
