local nodes = require "spec.support.nodes"
local wait_until = require "spec.support.wait_until"

local ASYNC <const> = { mode = "async" }

-- Waits for the result of an asynchronous write.
local function outcome(c, op_id)
  return wait_until(function()
    local operation = assert(c:operation(op_id))
    return operation.ready ~= false and operation
  end)
end

describe("an asynchronous write in a cluster", function()
  it("can be sent to any node, and its result can be read at any node", function()
    local c <close> = nodes.cluster()
    local leader, others = c:wait_leader()
    local taken = c:client(others[1]):put("k", "v", ASYNC)
    assert.equal(202, taken.status)
    assert.matches("^" .. leader .. "%-", taken.op_id)
    local operation = outcome(c:client(others[2]), taken.op_id)
    assert.is_true(operation.result.ok)
    assert.equal("v", c:client(others[1]):get("k", { read = "stale", min_index = operation.index }).value)
  end)

  it("is redirected to the leader; a request for its result is redirected to the node that has the result", function()
    local c <close> = nodes.cluster()
    local leader, others = c:wait_leader()
    local follower = c:client(others[1], { follow = false })
    local refused = follower:http("PUT", "/kv/k?mode=async", { body = '{"value":"v"}', follow = false })
    assert.equal(307, refused.status)
    assert.equal(("http://%s/kv/k?mode=async"):format(c.peers[leader]), refused.headers.location)
    local id = c:client(leader):put("k", "v", ASYNC).op_id
    assert.equal("not_owner", follower:operation(id).err_code)
    local asked = follower:http("GET", "/ops/" .. id, { follow = false })
    assert.equal(307, asked.status)
    assert.equal(("http://%s/ops/%s?redirected=1"):format(c.peers[leader], id), asked.headers.location)
  end)

  it("is visible to a later linearizable read at the leader that arrives before the write is applied", function()
    local c <close> = nodes.cluster { enable_faults = true }
    local leader, others = c:wait_leader()
    for _, id in ipairs(others) do c.servers[leader]:fault_link(id, { delay_ms = 20 }) end
    local client = c:client(leader)
    for i = 1, 5 do
      assert.equal(202, client:put("k", tostring(i), ASYNC).status)
      assert.equal(tostring(i), client:get("k").value)
    end
  end)

  it("has no result after a restart of the node that accepted it", function()
    local c <close> = nodes.cluster()
    local leader, others = c:wait_leader()
    local id = c:client(leader):put("k", "v", ASYNC).op_id
    outcome(c:client(leader), id)
    c:crash(leader)
    assert.same({ nil, "connect" }, { (select(1, c:client(others[1]):operation(id))),
      (select(2, c:client(others[1]):operation(id))) })
    c:start(leader)
    c:wait_leader()
    local operation = c:client(others[1]):operation(id)
    assert.same({ 404, "not_found" }, { operation.status, operation.err_code })
    assert.matches("the node has restarted", operation.err_msg)
  end)
end)
