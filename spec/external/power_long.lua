-- Runs the shipped scenarios of power cuts on servers that store their keys in right and in wrong ways.
local directory = require "spec.support.directory"
local process = require "kvserver.process"
local task = require "kvserver.task"
local ways = require "spec.external.power.ways"

local it <const> = require("spec.support.watched").only_if_allowed(it, pending)
local AT_A_TIME <const> = 4

local function run(scenario, description, switches)
  local dir <close> = directory.new()
  dir:write("server.lua", "return " .. description)
  return process.run {
    args = {
      process.self(), "--script", ("scenarios/%s.lua"):format(scenario), "--server", dir.path .. "/server.lua",
      "--slack", "60s", "--seed", "1", "--quiet",
    },
    env = { TMPDIR = dir.path, KVSERVER_SPEC_RAFT = switches }, timeout_ms = 600000,
  }.stdout
end

-- Returns the outputs that do not match a pattern, by their ways.
local function surprises(list, pattern)
  local left <const>, workers <const>, found <const> = { table.unpack(list) }, {}, {}
  for i = 1, AT_A_TIME do
    workers[i] = task.spawn(function()
      for way in function() return table.remove(left) end do
        local output <const> = run("power_cut_one", ('require("spec.external.power.ways").describe %q'):format(way))
        found[way] = not output:find(pattern) and output or nil
      end
    end)
  end
  for _, worker in ipairs(workers) do worker:join() end
  return found
end

describe("power_cut_one.lua", function()
  it("passes each right way of storing", function()
    assert.same({}, surprises(ways.RIGHT, "\n1 passed"))
  end)

  it("fails a server that stops waiting for a slow sync", function()
    assert.same({}, surprises({ "sync_with_timeout" }, "\nFAIL.*an acknowledged write is lost"))
  end)

  it("fails each wrong way, with the lost write and its file", function()
    assert.same({}, surprises(ways.WRONG, "\nFAIL.*an acknowledged write is lost.*not synced:\n    n1/.*must sync"))
  end)
end)

describe("power_cut_all.lua", function()
  it("passes kvserver, with small segments and frequent snapshots", function()
    assert.matches("\n1 passed", run("power_cut_all", 'dofile "spec/external/power/kvserver.lua"'))
  end)

  local RAFT <const> = 'dofile "spec/external/raft/description.lua"'

  it("passes a correct Raft that has no status, and forwards its writes", function()
    assert.matches("\n1 passed", run("power_cut_all", RAFT, "power_cuts,no_status,forwards"))
  end)

  for _, bug in ipairs { "follower_syncs_late", "leader_syncs_late" } do
    it("fails a Raft in which only one role acknowledges before its sync: " .. bug, function()
      assert.matches("\nFAIL.*an acknowledged write is lost", run("power_cut_all", RAFT, "power_cuts," .. bug))
    end)
  end
end)
