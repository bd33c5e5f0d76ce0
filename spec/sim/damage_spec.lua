-- Tests a cluster in which a file of the running leader is damaged, while a member that lags is needed for a majority.
local log = require "kvserver.log"
local sim = require "kvserver.sim"
local sim_worlds = require "spec.support.sim_worlds"

local KEYS <const> = 40

local function put(world, node, key)
  return sim_worlds.ask(world, node, { op = "put", key = key, value = ("v"):rep(300) }, 5000).ok
end

local function first_file(world, node, pattern)
  local first
  for name in pairs(world:files(node)) do
    if name:find(pattern) and (not first or name < first) then first = name end
  end
  return first
end

-- Returns a world in which only the leader runs, the leader, and a member that lacks all keys.
local function with_lagging_member(has_snapshot, seed)
  local world <const> = sim.world {
    nodes = 3, seed = seed, segment_bytes = 8192, cache_bytes = 1024, snapshot_threshold = 0, snapshot_tail = 0,
    install_bytes = 1024,
  }
  local leader <const> = sim_worlds.await_start(world)
  local lagging <const> = sim_worlds.other_than(world, leader)
  world:kill(lagging)
  world:run(1000)
  for i = 1, KEYS do assert(put(world, leader, "k" .. i)) end
  if has_snapshot then world:send({ method = "POST", target = "/snapshot" }, leader) end
  world:run(500)
  world:responses()
  world:kill(sim_worlds.other_than(world, lagging))
  return world, leader, lagging
end

setup(function() log.configure("warn", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

describe("a leader that a lagging member depends on", function()
  for file, pattern in pairs { snapshot = "%.snap$", segment = "^wal/%x+%.wal$" } do
    for _, way in ipairs { "flip", "cut", "zero", "remove" } do
      it(("keeps the writes going, and replaces its damaged %s (%s)"):format(file, way), function()
        local noticed = 0
        for seed = 1, 4 do
          local world <close>, leader, lagging = with_lagging_member(file == "snapshot", seed)
          assert(world:damage(leader, first_file(world, leader, pattern), way))
          assert(world:restart(lagging))
          assert.is_true(world:run(8000, function() return (world:status(lagging).last_applied or 0) > KEYS end))
          assert.is_true(put(world, world:leader(), "after"))
          assert.is_nil(world:violation())
          if world:log(leader):find(file .. "_damaged") then noticed = noticed + 1 end
        end
        assert.is_true(noticed >= (way == "flip" and 1 or 4)) -- a flip can hit bytes that the member does not need
      end)
    end
  end
end)

describe("a node whose damaged entries are neither applied nor in its memory", function()
  it("stops, and says what to do", function()
    local world <close>, leader, lagging = with_lagging_member(false, 1)
    world:kill(leader)
    assert(world:restart(leader))
    assert(world:damage(leader, first_file(world, leader, "^wal/%x+%.wal$"), "zero"))
    assert(world:restart(lagging))
    assert.is_true(world:run(8000, function() return world:state(leader) == "failed" end))
    assert.matches("directory_refused.*has not applied it yet; keep the data directory", world:log(leader))
    assert.is_nil(world:violation())
  end)
end)
