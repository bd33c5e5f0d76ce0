-- Tests, in the simulator, what a hook for changes gets after its node has caught up with a snapshot.
-- scenarios/hooks.lua tests the positions under random faults.
local kv = require "kvserver.scenario"
local positions = require "kvserver.node.hooks.positions"
local processgroup = require "kvserver.processgroup"
local uv = require "luv"

local WRITES <const> = 60

-- Writes keys while a follower is down, and one more afterwards. Returns the number of gaps that a hook of the
-- restarted follower was told of, and the values that it got. `how` can have `history_bytes` and `has_election`.
local function catch_up(prefix, how)
  local c <close> = kv.cluster { sim = {
    nodes = 3, connections = true, snapshot_threshold = 10, snapshot_tail = 0, catch_up_bytes = 0,
    options = { watch_history_bytes = how.history_bytes },
  } }
  local fd <const>, got <const>, gaps = assert(processgroup.memory_file()), {}, 0
  finally(function() uv.fs_close(fd) end)
  local ok <const>, why = c.world:run(function()
    c:start()
    local leader <const> = c:wait_leader()
    local node <const>, other <const> = table.unpack(c:others(leader))
    local writer <const> = c:client()
    assert(writer:put("before the restart", "0").ok)
    c:wait_converged()
    node:stop()
    if how.has_election then leader:transfer(other) end
    for i = 1, WRITES do assert(writer:put(("k"):rep(200), tostring(i)).ok) end
    c.world:sleep(5000)
    node:start()
    local first_status <const>, kept <const> = node:status(), positions.new(positions.file(fd))
    c:wait_converged()
    kept:look(node:status(), first_status)
    local position <const>, own <const> = kept:claim({ prefix })[1], c.world:connect(c.world.addresses[node.id])
    local hook <const> = c.world:spawn(function()
      position:follow(own, c:client(), {
        changed = function(change) got[#got + 1] = tonumber(change.value) end,
        missed = function() gaps = gaps + 1 end, failed = error,
      })
    end)
    assert.equal(410, node:http("GET", "/watch?prefix=&wait=0ms&after=" .. WRITES // 2).status)
    assert(writer:put("new", tostring(WRITES + 1)).ok)
    c.world:sleep(10000)
    hook:cancel()
  end)
  if not ok then error(type(why) == "table" and why.failed or why, 0) end
  return gaps, got
end

describe("a hook whose node has caught up with a snapshot", function()
  local all <const> = {}
  for i = 1, WRITES + 1 do all[i] = i end

  it("gets the changes in between from another member, and then those of its node", function()
    assert.same({ 0, all }, { catch_up("", {}) })
  end)

  it("gets no change again after an election, but is told that the end of the old log is in doubt", function()
    assert.same({ 1, all }, { catch_up("", { has_election = true }) })
  end)

  it("is told of no gap if none of its keys has changed in between", function()
    assert.same({ 0, { WRITES + 1 } }, { catch_up("new", {}) })
  end)

  it("is told of the gap, and continues, if no member has the changes", function()
    local gaps <const>, got <const> = catch_up("", { history_bytes = 4096 })
    assert.same({ 1, WRITES + 1 }, { gaps, got[#got] })
  end)
end)

describe("a hook that a busy history has overtaken", function()
  it("gets changes again while the writes go on", function()
    local c <close> = kv.cluster { sim = { nodes = 3, connections = true, options = { watch_history_bytes = 4096 } } }
    local fd <const>, changes, gaps = assert(processgroup.memory_file()), 0, 0
    finally(function() uv.fs_close(fd) end)
    assert(c.world:run(function()
      c:start()
      local node <const>, client <const>, kept <const> = c:wait_leader(), c:client(), positions.new(positions.file(fd))
      local function write() assert(client:put("k", ("x"):rep(100)).ok) end
      write()
      kept:look(node:status(), node:status())
      for _ = 1, WRITES do write() end
      local busy <const> = { changes = function(_, request) -- some writes precede each request
        for _ = 1, 4 do write() end
        c.world:sleep(100)
        return client:changes(request)
      end }
      local hook <const> = c.world:spawn(function()
        kept:claim({ "" })[1]:follow(busy, c:client(), {
          changed = function() changes = changes + 1 end, missed = function() gaps = gaps + 1 end, failed = error,
        })
      end)
      c.world:sleep(2000)
      hook:cancel()
    end))
    assert.is_true(gaps > 0 and changes > 5 * gaps, ("%d gaps, %d changes"):format(gaps, changes))
  end)
end)
