-- If the disk of one node is full, reads and writes must continue. If the disks of a majority are full, the cluster
-- must refuse writes, but answer reads. When the disks have free space again, writes must work without a restart. The
-- scenario would fail if a full disk made a node exit, if a refused write took effect, or if a node never noticed that
-- its disk has free space again.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local VALUE <const> = ("x"):rep(4000) -- a large value, so that writes soon use up the preallocated space

kv.scenario("nodes with full disks refuse writes, lose nothing, and recover", {
  nodes = 3, timeout = "90s", needs = { "disk.full" }, config = { segment_bytes = 65536 },
}, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const> = c:wait_leader()
  local follower <const>, other <const> = table.unpack(c:followers())
  local writer = c:client { retry = "none", timeout = "2s" }
  local number = 0
  local function write()
    number = number + 1
    return writer:put("k", number .. VALUE)
  end

  follower.disk:full()
  for _ = 1, 100 do assert.equal("ok", write().outcome) end

  other.disk:full()
  kv.eventually("a leader with free space refuses a write that a majority cannot store", "30s", function()
    return write().err_code == "disk_full"
  end)
  leader.disk:full()
  local reader = c:client { via = c:leader() }
  local before <const> = reader:get "k"
  assert.equal("ok", before.outcome)
  local refused <const> = write()
  assert.equal("disk_full", refused.err_code)
  assert.equal("fail", refused.outcome)
  assert.is_true(reader:get("k").value == before.value, "a refused write took effect")

  for _, node in ipairs(c:nodes()) do node.disk:restore() end
  kv.eventually("writes are accepted again", "30s", function() return write().outcome == "ok" end)
  c:wait_converged()
  check.linearizable(c.history)
  check.no_acked_write_lost(c.history)
  check.same_state(c)
end)
