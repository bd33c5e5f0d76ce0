-- Tests with real sockets that clients do not wait for the timers of Raft. The times are virtual.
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

  it("stays if its proxy refuses connections, while its own ones break and can be opened again", function()
    local host <const>, proxies <const>, peers <const>, own <const>, cuts <const> = cluster.own_host(), {}, {}, {}, {}
    local _ <close> = setmetatable({}, { __close = function()
      for _, proxy in pairs(proxies) do local _ <close> = proxy end
    end })
    for i, id in ipairs { "n1", "n2", "n3" } do
      proxies[id] = relay.open(("%s:700%d"):format(host, i), function()
        local verdict <const> = cuts[id]
        cuts[id] = nil
        return verdict
      end)
      peers[id], own[id] = proxies[id].address, { advertise = proxies[id].address }
    end
    local c <close> = nodes.cluster({ peers = peers }, own, host)
    local leader <const>, others <const> = c:wait_leader()
    local term <const> = c.servers[leader]:status().term
    task.sleep(100)
    do local _ <close> = proxies[leader] end
    proxies[leader], cuts[others[1]], cuts[others[2]] = nil, "cut", "cut"
    task.sleep(nodes.ELECTION_OVER_MS)
    assert.same({}, cuts)
    assert.equal(term, c.servers[leader]:status().term)
  end)
end)
