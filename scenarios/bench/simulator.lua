--- Measures how much the simulator does in a second of CPU time. Each build runs the scenarios of its own source tree,
-- or those of this tree if it has none.
local process = require "kvserver.process"
local uv = require "luv"

local SEEDS_PER_SECOND <const> = 5 -- of the length of a round
local RUN_TIMEOUT_MS <const> = 600000

-- Runs a scenario. Returns its output, and the CPU time of all its processes in seconds.
local function play(build, name, ...)
  local own <const> = ("%s/../scenarios/%s"):format(build.program:match "^(.*)/", name)
  local ended <const> = process.run {
    args = {
      "sh", "-c", '"$@" && times', "sh", build.program, "--script", uv.fs_stat(own) and own or "scenarios/" .. name, ...
    },
    timeout_ms = RUN_TIMEOUT_MS,
  }
  assert(ended.code == 0, ("%s has failed: %s%s"):format(name, ended.stdout, ended.stderr))
  local of_children <const>, seconds = ended.stdout:match "\n([^\n]*)\n$", 0
  for minutes, rest in of_children:gmatch "(%d+)m([%d.]+)s" do seconds = seconds + 60 * minutes + rest end
  return ended.stdout, seconds
end

local function search(name, seconds, build)
  local output <const>, cpu_s <const> = play(build, name, "--jobs", "1", "--seeds", "1.." .. SEEDS_PER_SECOND * seconds)
  return {
    operations = output:match "operations: (%d+)" / cpu_s, virtual_s = output:match "(%d+) s of virtual time" / cpu_s,
  }
end

local function single_runs(seconds, build)
  local operations, total_s = 0, 0
  for seed = 1, seconds do
    local output <const>, cpu_s <const> = play(build, "chaos.lua", "--quiet", "--seed", tostring(seed))
    operations, total_s = operations + output:match "operations: (%d+)", total_s + cpu_s
  end
  return { operations = operations / total_s }
end

local function simulator(b)
  local got <const> = b:rounds {
    { "chaos", per_build = true, run = function(...) return search("chaos.lua", ...) end },
    { "single", per_build = true, run = single_runs },
    { "campaign", per_build = true, run = function(...) return search("campaign.lua", ...) end },
  }
  b:row { "operations of chaos.lua with --seeds, per second of CPU", "/s", got.chaos.operations }
  b:row { "the same with --seed, which records the run", "/s", got.single.operations }
  b:row { "simulated time of campaign.lua, per second of CPU", "s", got.campaign.virtual_s }
end

return { { "simulator", simulator } }
