-- Tests, in the simulator, what a hook for changes gets if its node's history lacks changes. spec/suites/hooks.lua
-- tests the same under random faults.
local feed = require "kvserver.node.hooks.feed"
local kv = require "kvserver.scenario"
local positions = require "kvserver.node.hooks.positions"
local processgroup = require "kvserver.processgroup"
local uv = require "luv"

local WRITES <const> = 60

local function run(c, f)
  local ok <const>, why = c.world:run(function()
    c:start()
    f()
  end)
  if not ok then error(type(why) == "table" and why.failed or why, 0) end
end

-- Returns the position of a new hook. `first_status` is that of its node's start.
local function claim(node, first_status, prefix)
  local fd <const> = assert(processgroup.memory_file())
  local kept <const> = positions.new(positions.file(fd))
  kept:look(node:status(), first_status, 1)
  assert.is_true(kept:is_ready())
  local position <const> = kept:temporary(prefix, 0)
  uv.fs_close(fd)
  return position
end

-- Starts a hook. Returns its task, the values that it gets, and the ranges of indices that it is told to have missed.
local function start_hook(c, node, position, own)
  local world <const>, others <const>, got <const>, gaps <const> = c.world, {}, {}, {}
  for i, other in ipairs(c:others(node)) do
    others[i] = function() return world:connect(world.addresses[other.id]) end
  end
  return world:spawn(function()
    feed.follow(position, {
      own = own or world:connect(world.addresses[node.id]), others = function() return others end,
      change_bytes_max = math.huge,
    }, {
      changed = function(change) got[#got + 1] = tonumber(change.value) or 0 end,
      missed = function(first, last) gaps[#gaps + 1] = { first, last } end, failed = error,
    })
  end), got, gaps
end

local function numbers(first, last)
  local list <const> = {}
  for i = first, last do list[#list + 1] = i end
  return list
end

describe("a hook whose node has caught up with a snapshot", function()
  -- Writes keys while a follower is down, and one more afterwards. Returns the values that a hook of the restarted
  -- follower has got, its gaps, and the index of each write. `how` can have `history_bytes`, `has_election`, `is_new`
  -- (the hook has no position), `silence_ms` (the other members do not respond for this time), and `is_one_down` (one
  -- of them never responds).
  local function catch_up(prefix, how)
    local c <close> = kv.cluster { sim = {
      nodes = 3, connections = true, snapshot_threshold = 10, snapshot_tail = 0, catch_up_bytes = 0,
      options = { watch_history_bytes = how.history_bytes },
    } }
    local indices <const>, got, gaps = {}, nil, nil
    run(c, function()
      local leader <const> = c:wait_leader()
      local node <const>, other <const> = table.unpack(c:others(leader))
      local writer <const> = c:client()
      assert(writer:put("before the restart", "0").ok)
      c:wait_converged()
      local position = claim(node, node:status(), prefix)
      position:move(node:status().last_applied, 0, 0)
      node:stop()
      if how.has_election then leader:transfer(other) end
      for i = 1, WRITES do indices[i] = assert(writer:put(("k"):rep(200), tostring(i)).index) end
      c.world:sleep(5000)
      node:start()
      local first_status <const> = node:status()
      c:wait_converged()
      if how.is_new then position = claim(node, first_status, prefix) end
      assert.equal(410, node:http("GET", "/watch?prefix=&wait=0ms&after=" .. WRITES // 2).status)
      assert(writer:put("new", tostring(WRITES + 1)).ok)
      c:wait_converged()
      local silent <const> = how.silence_ms and { leader, other } or {}
      for _, member in ipairs(silent) do member:stop() end
      if how.is_one_down then other:stop() end
      local hook
      hook, got, gaps = start_hook(c, node, position)
      c.world:sleep(how.silence_ms or 0)
      for _, member in ipairs(silent) do member:start() end
      c.world:sleep(how.is_one_down and 15000 or 5000)
      hook:cancel()
    end)
    return got, gaps, indices
  end

  for name, how in pairs {
    ["from another member, and then those of its node"] = {},
    ["after an election"] = { has_election = true },
    ["after its node was cut off for a long time"] = { silence_ms = 20000 },
  } do
    it("gets the changes in between " .. name, function()
      local got <const>, gaps = catch_up("", how)
      assert.same({ numbers(1, WRITES + 1), {} }, { got, gaps })
    end)
  end

  it("does not wait for ever for a member that is down", function()
    local got <const>, gaps = catch_up("", { is_one_down = true, history_bytes = 4096 })
    assert.same({ 1, WRITES + 1 }, { #gaps, got[#got] })
  end)

  it("starts at the present if it is new", function()
    local got <const>, gaps = catch_up("", { is_new = true, has_election = true })
    assert.same({ { WRITES + 1 }, {} }, { got, gaps })
  end)

  it("is told of no gap if none of its keys has changed in between", function()
    local got <const>, gaps = catch_up("new", {})
    assert.same({ { WRITES + 1 }, {} }, { got, gaps })
  end)

  it("misses only the changes that no member has, and is told their indices", function()
    local got <const>, gaps, indices = catch_up("", { history_bytes = 4096 })
    assert.is_true(#got > 10, "a member has more changes than the node")
    assert.same({ numbers(got[1], WRITES + 1), { { indices[1], indices[got[1]] - 1 } } }, { got, gaps })
  end)
end)

describe("a hook of a node that starts with an empty log", function()
  it("gets no changes from before that start", function()
    local c <close> = kv.cluster { sim = { nodes = 3, connections = true } }
    run(c, function()
      local writer <const>, node <const> = c:client(), c:others((c:wait_leader()))[1]
      assert(writer:put("k", "1").ok)
      node:kill()
      node:wipe()
      node:start()
      local first_status <const> = node:status()
      assert.is_true(first_status.last_index <= 1)
      c:wait_converged()
      local hook <const>, got = start_hook(c, node, claim(node, first_status, ""))
      assert(writer:put("k", "2").ok)
      c.world:sleep(1000)
      hook:cancel()
      assert.same({ 2 }, got)
    end)
  end)
end)

describe("a hook that a busy history has overtaken", function()
  it("gets changes again while the writes go on", function()
    local c <close> = kv.cluster { sim = { nodes = 3, connections = true, options = { watch_history_bytes = 4096 } } }
    run(c, function()
      local node <const>, writer <const> = c:wait_leader(), c:client()
      local function write() assert(writer:put("k", ("x"):rep(100)).ok) end
      write()
      local position <const>, own <const> = claim(node, node:status(), ""), c.world:connect(c.world.addresses[node.id])
      for _ = 1, WRITES do write() end
      local busy <const> = { clock = own.clock, http = function(_, ...) -- some writes precede each request
        for _ = 1, 4 do write() end
        c.world:sleep(100)
        return own:http(...)
      end }
      local hook <const>, got, gaps = start_hook(c, node, position, busy)
      c.world:sleep(2000)
      hook:cancel()
      assert.is_true(#gaps > 0 and #got > 5 * #gaps, ("%d gaps, %d changes"):format(#gaps, #got))
    end)
  end)
end)

describe("a hook whose requests fail", function()
  local CHANGE <const> = '{"ok":true,"events":[{"index":8,"changes":[{"op":"delete","key":"k"}]}],"index":8}'
  local function compacted(first_index)
    return {
      status = 410, headers = { ["x-cluster"] = "c1" },
      body = ('{"ok":false,"err_code":"compacted","first_index":%d}'):format(first_index),
    }
  end

  -- Follows the changes after index 7 for a minute of virtual time. `respond` and `respond_other` get the parameter
  -- `after` and the time, and return the response of the hook's node and of another member. Returns what has happened.
  local function follow(respond, respond_other)
    local now_ms, seen = 0, { keys = {}, gaps = {}, problems = {}, stored = {}, clusters = {} }
    local clock <const> = { now = function() return now_ms end }
    function clock.sleep(_, ms)
      now_ms = now_ms + ms
      if now_ms > 60000 then error("the time is over", 0) end
    end
    local function connect(f)
      local function http(_, _, path, options)
        clock:sleep(10)
        if f == respond_other then seen.clusters[(options.headers or {})["X-Cluster"] or "any"] = true end
        local after <const> = tonumber(path:match "after=(%d+)")
        if not after then return { status = 200, body = '{"ok":true,"events":[],"index":99}' } end
        return f(after, now_ms)
      end
      return setmetatable({ http = http, clock = clock, close = function() end }, { __close = function() end })
    end
    local position <const> = { prefix = "", after = 7, count = 0, attempts = 0 }
    function position:move(...)
      self.after, self.count, self.attempts = ...
      seen.stored = { ... }
    end
    assert.has_error(function()
      feed.follow(position, {
        own = connect(respond), change_bytes_max = math.huge,
        others = function() return { function() return connect(respond_other) end } end,
      }, {
        changed = function(change) table.insert(seen.keys, change.key) end,
        missed = function(first, last) table.insert(seen.gaps, { first, last }) end,
        failed = function(text) table.insert(seen.problems, text) end,
      })
    end, "the time is over")
    return seen
  end

  it("counts no attempt for a response that is cut off inside a change", function()
    local seen <const> = follow(function()
      return { status = 200, body = CHANGE:match '^.*"key"', more = function() return false end }
    end)
    assert.same({ { 7, 0, 0 }, {}, {} }, { seen.stored, seen.keys, seen.gaps })
  end)

  it("reports a refusal of its node once", function()
    local seen <const> = follow(function()
      return { status = 403, headers = {}, body = '{"ok":false,"err_code":"forbidden","err_msg":"no"}' }
    end)
    assert.same({ "forbidden: no" }, seen.problems)
  end)

  it("takes changes only from a member of its own cluster", function()
    assert.same({ c1 = true }, follow(function() return compacted(100) end, function() end).clusters)
  end)

  it("waits for a silent member again, after it has sent earlier changes", function()
    local seen <const> = follow(function(after, now_ms)
      if after == 7 then return compacted(9) end
      if after == 8 and now_ms > 30000 then return compacted(10) end
    end, function(after, now_ms)
      if after == 7 and now_ms > 1000 then return { status = 200, body = CHANGE } end
      if after == 8 and now_ms > 31000 then return { status = 200, body = (CHANGE:gsub("8", "9")) } end
    end)
    assert.same({ { "k", "k" }, {} }, { seen.keys, seen.gaps })
  end)
end)
