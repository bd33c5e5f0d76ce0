-- Tests replayed responses in a cluster: their results and their metric.
local nodes = require "spec.support.nodes"
local task = require "kvserver.task"

local function replays(c, id)
  return { c:ask(id, "GET /metrics").body:match 'replays_total{kind="same"} (%d+)\n.-{kind="older"} (%d+)' }
end

describe("a replayed response", function()
  it("has the results of a forwarded transaction, and is counted only by the leader", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    local function claim(id, seq)
      return c:ask(id, "POST /txn?forward=true", '{"then":[{"get":"job"},{"delete":"job"}]}',
        { "X-Client-Id: c", "X-Seq: " .. seq }).body
    end
    assert.is_true(c:client(leader):put("job", "wash").ok)
    local first <const> = claim(leader, 2)
    assert.matches("wash", first)
    assert.same({ first, first }, { claim(others[1], 2), claim(leader, 2) })
    assert.matches('"err_code":"seq_used"', claim(leader, 1))
    task.sleep(200)
    assert.same({ { "2", "1" }, { "0", "0" } }, { replays(c, leader), replays(c, others[1]) })
  end)
end)
