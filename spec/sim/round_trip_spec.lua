-- Tests that the round trips of a leader tell a slow link from a slow disk.
local kv = require "kvserver.scenario"
local metrics = require "spec.support.metrics"
local verdicts = require "spec.support.verdicts"

-- Returns the round trip from a node to another in milliseconds, or nil.
local function round_trip_ms(from, to)
  local page <const> = metrics.read(from:http("GET", "/metrics").body)
  local seconds <const> = page:value(('kvserver_raft_peer_round_trip_seconds{peer="%s"}'):format(to.id))
  return seconds and seconds * 1000
end

describe("the round trip to a member", function()
  it("follows its link in both directions under load, but not its disk", function()
    verdicts.expect("pass", nil, function(c)
      local leader <const> = c:wait_leader()
      local far <const>, slow <const> = table.unpack(c:others(leader))
      local load <const> = c:load { clients = 2 }
      c.net:link(leader, far, { delay = "30ms" })
      c.net:link(far, leader, { delay = "10ms" })
      slow.disk:slow "200ms"
      kv.sleep "600ms"
      assert.near(40, round_trip_ms(leader, far), 5)
      for _ = 1, 10 do
        kv.sleep "23ms"
        assert.is_true(round_trip_ms(leader, slow) < 5)
      end
      assert.is_nil(round_trip_ms(far, leader))
      assert.near(40, c:connect():cluster().members[tonumber(far.id:sub(2))].round_trip_ms, 5)
      c.net:heal()
      kv.sleep "400ms"
      assert.is_true(round_trip_ms(leader, far) < 5)
      load:stop()
    end)
  end)

  it("ignores one late reply", function()
    verdicts.expect("pass", nil, function(c)
      local leader <const> = c:wait_leader()
      local other <const> = c:others(leader)[1]
      kv.sleep "300ms"
      c.net:link(other, leader, { delay = "30ms" })
      kv.sleep "50ms"
      c.net:heal()
      for _ = 1, 10 do
        kv.sleep "25ms"
        assert.is_true(round_trip_ms(leader, other) < 5)
      end
    end)
  end)

  it("is not taken over from an earlier term", function()
    verdicts.expect("pass", nil, function(c)
      local leader <const> = c:wait_leader()
      local other <const>, dead <const> = table.unpack(c:others(leader))
      kv.eventually("a round trip", "1s", function() return round_trip_ms(leader, dead) end)
      dead:kill()
      leader:transfer(other)
      other:transfer(leader)
      kv.eventually("a new round trip", "1s", function() return round_trip_ms(leader, other) end)
      assert.is_nil(round_trip_ms(leader, dead))
    end)
  end)

  it("is not taken over from a member that has left", function()
    verdicts.expect("pass", nil, function(c)
      local leader <const> = c:wait_leader()
      local others <const> = c:others(leader)
      local leaving <const>, dead <const> = others[3], others[4]
      c.net:link(leader, leaving, { delay = "30ms" })
      kv.sleep "600ms"
      dead:kill()
      leaving:leave()
      assert.is_true((round_trip_ms(leader, dead) or 0) < 5)
    end, { nodes = 5 })
  end)
end)

describe("the delay of a link", function()
  for delay_forwarded, expected_ms in pairs { [false] = 0, [true] = 40 } do
    it(("adds %d ms to a forwarded write if delay_forwarded is %s"):format(expected_ms, delay_forwarded), function()
      verdicts.expect("pass", nil, function(c)
        local leader <const> = c:wait_leader()
        local far <const> = c:others(leader)[1]
        local function write() assert.equal(200, far:http("PUT", "/kv/a", { body = '{"value":"1"}' }).status) end
        kv.sleep "200ms"
        write()
        c.net:link(leader, far, { delay = "30ms" })
        c.net:link(far, leader, { delay = "10ms" })
        local began <const> = kv.now()
        write()
        assert.near(expected_ms, kv.now() - began, 9)
      end, { sim = function() return { delay_forwarded = delay_forwarded, options = { forward_writes = true } } end })
    end)
  end
end)
