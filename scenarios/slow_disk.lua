-- If one of three disks is slow, requests must not wait for that disk, even if it belongs to the leader. If two disks
-- are slow, writes wait, but reads must not wait, and the leader must stay the same. The scenario would fail if a
-- leader waited for its own disk or for all disks, or if reads or heartbeats waited for a disk.
local kv = require "kvserver.scenario"
local check = require "kvserver.check"

local SLOW <const> = "600ms"
local QUICK_MS <const> = 250

-- Returns the median duration of `count` successive operations.
local function median(count, f)
  local times = {}
  for i = 1, count do
    local began <const> = kv.now()
    assert.equal("ok", f(i).outcome)
    times[i] = kv.now() - began
  end
  table.sort(times)
  return times[(count + 1) // 2]
end

kv.scenario("one slow disk delays no request, and two slow disks cause no election", {
  nodes = 3, timeout = "90s", needs = { "disk.slow", "kvserver" },
}, function(c)
  kv.always("raft safety", check.raft(c))
  local leader <const> = c:wait_leader()
  local term <const> = leader:status().term
  local follower <const> = c:followers()[1]
  local client = c:client { timeout = "20s" }
  local function put(i) return client:put("k", ("%s %d"):format(kv.now(), i)) end
  local function get() return client:get "k" end

  for _, node in ipairs { follower, leader } do
    node.disk:slow(SLOW)
    local ms <const> = median(21, put)
    kv.mark(("one disk is slow: a put takes %.0f ms"):format(ms))
    assert.is_true(ms < QUICK_MS, "a put waited for the slow disk")
    node.disk:restore()
    c:wait_converged()
  end

  follower.disk:slow(SLOW)
  leader.disk:slow(SLOW)
  local puts <const>, gets <const> = median(7, put), median(21, get)
  kv.mark(("two disks are slow: a put takes %.0f ms, a get %.0f ms"):format(puts, gets))
  assert.is_true(gets < QUICK_MS, "a get waited for a slow disk")
  assert.is_true(puts > gets)
  assert.equal(term, leader:status().term, "slow disks caused an election")

  follower.disk:restore()
  leader.disk:restore()
  c:wait_converged()
  check.linearizable(c.history)
  check.no_acked_write_lost(c.history)
  check.same_state(c)
end)
