-- Tests worlds of real nodes: killed nodes, power cuts and disk faults.
local directory = require "spec.support.directory"
local log = require "kvserver.log"
local task = require "kvserver.task"
local uv = require "luv"
local worlds = require "spec.support.worlds"

local SLOW_MS <const> = 20000

local function log_contains(world, text)
  local path <const> = world:data_of "n1" .. "/wal/"
  for name in uv.fs_scandir_next, assert(uv.fs_scandir(path)) do
    if name:find "^%d" and directory.read_file(path .. name):find(text, 1, true) then return true end
  end
  return false
end

-- Writes a value while the disk is slow, and kills the node when the value is in the log file but not yet synced.
local function kill_before_sync(world, value, how)
  local writer <const> = task.spawn(worlds.put, world, "n1", "b", value)
  worlds.wait(world, function() return log_contains(world, value) end, "the value is not in the log")
  world:kill("n1", how)
  local response <const> = writer:join()
  assert.is_false(response ~= nil and response.ok)
end

for name, open in worlds.both() do
describe(("in the world %s,"):format(name), function()
  it("a power cut loses unsynced writes, whereas a kill does not", function()
    local world <close> = open()
    worlds.start(world)
    for _, how in ipairs { { lose_unsynced = true }, {} } do
      assert.is_true(worlds.put(world, "n1", "a", "acknowledged").ok) -- also waits for earlier writes
      world:disk("n1", { slow_ms = SLOW_MS })
      kill_before_sync(world, "not yet", how)
      world:disk("n1", {})
      worlds.start(world)
      assert.equal("acknowledged", worlds.read(world, "n1", "a"))
      assert.equal(how.lose_unsynced and "nothing" or "not yet", worlds.read(world, "n1", "b") or "nothing")
    end
  end)

  it("a torn write is removed at the next start", function()
    local world <close> = open()
    worlds.start(world)
    assert.is_true(worlds.put(world, "n1", "a", "acknowledged").ok)
    world:disk("n1", { torn_next = true, slow_ms = SLOW_MS })
    kill_before_sync(world, ("x"):rep(20000), { lose_unsynced = true })
    world:disk("n1", {})
    worlds.start(world)
    assert.equal("acknowledged", worlds.read(world, "n1", "a"))
    assert.is_nil(worlds.read(world, "n1", "b"))
  end)

  it("a full disk rejects writes until it has space, even after a restart", function()
    local world <close> = open()
    worlds.start(world)
    local function is_refused()
      local response <const> = worlds.put(world, "n1", "k", ("x"):rep(10000))
      return response and response.err_code == "disk_full"
    end
    world:disk("n1", { full = true })
    worlds.wait(world, is_refused)
    world:kill("n1", {})
    assert(world:start("n1"))
    worlds.wait(world, is_refused)
    world:disk("n1", {})
    worlds.wait(world, function() return not is_refused() end)
  end)

  it("a node stops by itself when a sync fails, and can start again when the fault is cleared", function()
    local world <close> = open()
    worlds.start(world)
    -- This failure is intended, so logging is off until the next world is opened.
    log.configure("none", "logfmt")
    world:disk("n1", { fail_sync = true })
    worlds.put(world, "n1", "k", "v")
    worlds.wait(world, function() return world:state "n1" == "dead" end)
    assert.matches("sync", (select(2, world:state "n1")))
    assert.is_nil(world:status "n1")
    assert.equal("connect", (select(2, worlds.put(world, "n1", "k", "v"))))
    world:disk("n1", {})
    assert.is_true(world:start "n1")
    assert.equal("up", (world:state "n1"))
  end)
end)
end

describe("in the world child,", function()
  local open <const> = worlds.opener "child"

  it("a node that is killed from outside is reported as dead, with the reason", function()
    local world <close> = open()
    worlds.start(world)
    world.cluster.processes.n1:kill()
    worlds.wait(world, function() return world:state "n1" == "dead" end)
    assert.matches("^signal 9: ", (select(2, world:state "n1")))
    worlds.start(world)
    world:kill("n1", {})
    assert.equal("down", (world:state "n1"))
  end)

  it("a node that the world stops or kills is never reported as dead", function()
    local world <close> = open()
    local seen = {}
    for _, verb in ipairs { "stop", "kill", "lose", "stop paused" } do
      worlds.start(world)
      if verb == "stop paused" then world:pause "n1" end
      local watcher <const> = task.spawn(function()
        while true do
          seen[world:state "n1"] = true
          task.yield()
        end
      end)
      if verb:find "stop" then world:stop "n1" else world:kill("n1", { lose_unsynced = verb == "lose" }) end
      watcher:cancel()
    end
    assert.is_true(seen.down)
    assert.is_nil(seen.dead)
  end)
end)
