-- Tests replayed responses in a cluster: their results, their metric, and the log event older_seq.
local child = require "spec.support.child"
local json = require "kvserver.json"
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
    assert.matches('"results":null', claim(leader, 1))
    task.sleep(200)
    assert.same({ { "2", "1" }, { "0", "0" } }, { replays(c, leader), replays(c, others[1]) })
  end)

  it("to an older seq logs one warning with the client id, also for members and tokens", function()
    local result <const> = child.run_script [[
      package.path = "./?.lua;" .. package.path
      local c <close> = require("spec.support.nodes").cluster { tokens = true }
      local leader <const>, others <const> = c:wait_leader()
      local secret <const> = c:client(leader, { token = c.servers[leader]:console_secret() })
        :create_token({ id = "root", admin = true }).secret
      local function send(seq, line, body)
        local response <const> = c:ask(leader, line, body,
          { "X-Token: " .. secret, 'X-Client-Id: a" b=%s', "X-Seq: " .. seq })
        assert(response.status == 200, response.body)
      end
      require("kvserver.log").configure("warn", "json")
      require("native.clock").show_log()
      for _, seq in ipairs { 9, 9, 1 } do send(seq, "DELETE /kv/k") end
      send(2, "DELETE /tokens/other")
      send(3, "DELETE /cluster/members/" .. others[1])
      require("kvserver.task").sleep(200)
    ]]
    assert.equal(0, result.code, result.stderr)
    local seqs <const> = {}
    for line in result.stderr:gmatch '[^\n]*"older_seq"[^\n]*' do
      assert.equal('a" b=%s', json.decode(line).client_id)
      assert.matches("delayed copy", json.decode(line).effect)
      seqs[#seqs + 1] = json.decode(line).seq
    end
    assert.same({ 1, 2, 3 }, seqs)
  end)
end)
