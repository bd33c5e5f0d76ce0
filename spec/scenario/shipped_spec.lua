-- Checks that the scenarios in scenarios/ and spec/suites/ are documented, and that they pass with one seed.
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local scenario_files = require "kvserver.scenario.run.scenario_files"
local sanitizer = require "spec.support.sanitizer"

local SEEDS <const> = sanitizer.name() and "2..2" or "1..1" -- `make scenarios` runs many more
local TIMEOUT_MS <const> = sanitizer.name() and 1200000 or 300000 -- a seed takes five times as long with a sanitizer
local MANY_SEEDS_TIMEOUT_MS <const> = 1200000 -- they need two minutes of processor time, beside the other specs

-- Returns the sorted paths of the files in a folder that declare a scenario.
local function declaring(folder)
  local list <close>, paths = assert(io.popen(("grep -l '^ *kv.scenario(' %s/*.lua"):format(folder))), {}
  for path in list:lines() do paths[#paths + 1] = path end
  table.sort(paths)
  return paths
end

-- Runs the Consul scenario, which must pass, and returns its output.
local function run_consul(seeds, timeout_ms)
  local done <const> = process.run {
    args = { process.self(), "--script", "spec/suites/consul.lua", "--world", "sim", "--seeds", seeds },
    timeout_ms = timeout_ms or TIMEOUT_MS,
  }
  assert.equal(0, done.code, done.stdout .. done.stderr)
  return done.stdout
end

describe("the shipped scenarios", function()
  it("are the files that run for the folder, which also has plain scripts", function()
    local found <const>, others <const> = scenario_files.list "scenarios"
    assert.same(declaring "scenarios", found)
    assert.matches("scenarios/all.lua scenarios/cluster.lua", table.concat(others, " "), 1, true)
    assert.same(declaring "spec/suites", (scenario_files.list "spec/suites"))
  end)

  it("begin with a comment on when they fail", function()
    for _, folder in ipairs { "scenarios", "spec/suites" } do
      local paths <const> = declaring(folder)
      assert.is_true(#paths >= 13)
      for _, path in ipairs(paths) do assert.matches("^%-%- .*fail", directory.read_file(path)) end
    end
  end)

  -- In about one of 50 seeds, a node that is behind has a blocking read, and keeps passing later reads to the leader.
  -- The range is wide, so that it still contains such a seed after a change of the simulated schedules.
  it("do not blame a blocking read of Consul for a change that its node has not applied #long", function()
    run_consul(sanitizer.name() and "132101..132120" or "132101..132600", MANY_SEEDS_TIMEOUT_MS)
  end)

  -- Seed 2 has no faults and the default size of the history, so no node forgets a change.
  it("do not report that a blocking read of Consul outlasts a history that is complete #long", function()
    local missing <const> = assert(run_consul("2..2"):match "did not happen with [^\n]*")
    assert.not_matches("a blocking read waits for its whole time", missing, 1, true)
    assert.matches("a blocking read outlasts the history", missing, 1, true)
  end)

  it("pass in the simulator #long", function()
    local done <const> = process.run {
      args = {
        process.self(), "--script", "scenarios/all.lua", "--also", "spec/suites", "--world", "sim", "--seeds", SEEDS,
        "--only", "",
      },
      timeout_ms = TIMEOUT_MS,
    }
    assert.equal(0, done.code, done.stdout .. done.stderr)
    assert.matches("\n%d%d+ passed, 0 failed\n$", done.stdout)
    for _, name in ipairs { "failover", "milestones/m1_replication", "campaign" } do
      assert.matches(("\n%s (sim) "):format(name), done.stdout, 1, true)
    end
  end)
end)
