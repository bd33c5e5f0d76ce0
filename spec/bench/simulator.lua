--- Measures how much the simulator does in a second of CPU time. Each build runs the scenarios of its own source tree,
-- or those of this tree if it has none. mine.lua is the first example in the manual of this tree.
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local uv = require "luv"

-- The number of seeds for each second of the length of a round.
local SEEDS_PER_SECOND <const> = { ["chaos.lua"] = 5, ["campaign.lua"] = 5, ["failover.lua"] = 15, ["mine.lua"] = 75 }
local RUN_TIMEOUT_MS <const> = 600000

local function path_of(name, build)
  for _, tree in ipairs { build.program:match "^(.*)/" .. "/../", "" } do
    for _, folder in ipairs { "scenarios/", "spec/suites/" } do
      if uv.fs_stat(tree .. folder .. name) then return tree .. folder .. name end
    end
  end
  error("no scenario is called " .. name)
end

-- Runs a scenario. Returns its output, and the CPU time of all its processes in seconds.
local function play(build, path, ...)
  local ended <const> = process.run {
    args = { "sh", "-c", '"$@" && times', "sh", build.program, "--script", path, ... },
    timeout_ms = RUN_TIMEOUT_MS,
  }
  assert(ended.code == 0, ("%s has failed: %s%s"):format(path, ended.stdout, ended.stderr))
  local of_children <const>, seconds = ended.stdout:match "\n([^\n]*)\n$", 0
  for minutes, rest in of_children:gmatch "(%d+)m([%d.]+)s" do seconds = seconds + 60 * minutes + rest end
  return ended.stdout, seconds
end

local function search(path, seconds, build)
  local seeds <const> = SEEDS_PER_SECOND[path:match "[^/]*$"] * seconds
  local output <const>, cpu_s <const> = play(build, path, "--jobs", "1", "--seeds", "1.." .. seeds)
  return {
    seeds = seeds / cpu_s, operations = output:match "operations: (%d+)" / cpu_s,
    virtual_s = output:match "(%d+) s of virtual time" / cpu_s,
  }
end

local function search_shipped(name)
  return function(seconds, build) return search(path_of(name, build), seconds, build) end
end

local function search_example(seconds, build)
  local folder <const> = files.make_temporary "bench"
  local _ <close> = setmetatable({}, { __close = function() files.remove_tree(folder) end })
  local manual <close> = assert(io.open "src/manual/scenarios.md")
  local file <close> = assert(io.open(folder .. "/mine.lua", "w"))
  assert(file:write((assert(manual:read("a"):match "`mine.lua`:%s*```lua\n(.-)```"))):flush())
  return search(folder .. "/mine.lua", seconds, build)
end

local function single_runs(seconds, build)
  local path <const>, operations, total_s = path_of("chaos.lua", build), 0, 0
  for seed = 1, seconds do
    local output <const>, cpu_s <const> = play(build, path, "--quiet", "--seed", tostring(seed))
    operations, total_s = operations + output:match "operations: (%d+)", total_s + cpu_s
  end
  return { operations = operations / total_s }
end

local function simulator(b)
  local got <const> = b:rounds {
    { "mine", per_build = true, run = search_example },
    { "failover", per_build = true, run = search_shipped "failover.lua" },
    { "chaos", per_build = true, run = search_shipped "chaos.lua" },
    { "single", per_build = true, run = single_runs },
    { "campaign", per_build = true, run = search_shipped "campaign.lua" },
  }
  b:row { "seeds of the manual's mine.lua, per second of CPU", "/s", got.mine.seeds }
  b:row { "seeds of failover.lua, per second of CPU", "/s", got.failover.seeds }
  b:row { "seeds of campaign.lua, per second of CPU", "/s", got.campaign.seeds }
  b:row { "operations of chaos.lua with --seeds, per second of CPU", "/s", got.chaos.operations }
  b:row { "the same with --seed, which records the run", "/s", got.single.operations }
  b:row { "simulated time of campaign.lua, per second of CPU", "s", got.campaign.virtual_s }
end

return { { "simulator", simulator } }
