local nodes = require "spec.raft.node.nodes"

local HEARTBEAT_MS <const>, SPAN_MS <const> = 50, 10000

describe("an idle cluster", function()
  for _, case in ipairs { { 2 }, { 3 }, { 5 }, { 3, "and waiting clients " } } do
    local count <const>, has_waiters <const> = table.unpack(case)
    it(("with %d nodes %ssends one request per heartbeat and follower"):format(count, has_waiters or ""), function()
      local n <close> = nodes.new(count)
      n:elect(1)
      n:run(1000)
      local messages, pings, heard_ms, gap_ms = 0, 0, {}, 0
      for follower = 2, count do heard_ms[follower] = n.clock[1] end
      local function observe(message)
        messages = messages + 1
        if message.type == "read" then pings = pings + 1 end
        if message.type == "append" then heard_ms[message.to] = n.clock[1] end
      end
      for ms = 1, SPAN_MS do
        if has_waiters and ms % 1000 == 1 then n[2]:wait_applied(100) end
        local is_due = false -- as in the loop, a turn needs a cause
        for number = 1, count do
          n:advance(number, 1)
          is_due = is_due or n[number]:deadline() <= n.clock[number]
        end
        for follower = 2, count do gap_ms = math.max(gap_ms, n.clock[1] - heard_ms[follower]) end
        if is_due then n:settle(observe) end
      end
      assert.is_true(pings >= 7 * (count - 1), pings .. " pings")
      assert.is_true(messages <= 2 * (count - 1) * SPAN_MS / HEARTBEAT_MS, messages .. " messages")
      assert.is_true(gap_ms <= 1.1 * HEARTBEAT_MS, gap_ms .. " ms between heartbeats")
    end)
  end
end)
