-- Runs the scenarios of the last release with this version, in the simulator.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local release = require "spec.releases.release"
local scenario_files = require "kvserver.scenario.run.scenario_files"

describe(release.VERSION, function()
  local paths <const> = scenario_files.list(release.ROOT .. "/scenarios")
  assert(#paths > 10)
  local milestones <const> = scenario_files.list(release.ROOT .. "/scenarios/milestones")
  table.move(milestones, 1, #milestones, #paths + 1, paths)
  paths[#paths + 1] = release.ROOT .. "/scenarios/smoke.lua"
  for _, path in ipairs(paths) do
    local name <const> = path:sub(#release.ROOT + 2)
    it("has the scenario " .. name .. ", which passes", function()
      local dir <close> = directory.new()
      local command <const> = { process.self(), "--script", name, cwd = release.ROOT, env = { TMPDIR = dir.path } }
      if name ~= "scenarios/smoke.lua" then table.move({ "--seed", "2", "--quiet" }, 1, 3, #command + 1, command) end
      release.check(name, function() release.run(command) end)
    end)
  end

  -- A seed has another run in each version, so only the verdicts are compared. The example for `--shrink` fails on
  -- purpose, but passes with some seeds, so it must fail with at least one of 40 in both versions.
  it("shows scenarios in its manual that get the same verdict as with the release", function()
    local dir <close> = directory.new()
    local function exit_code(program, seeds)
      return process.run({
        args = { program, "--script", "example.lua", "--seeds", seeds, "--jobs", "1" }, cwd = dir.path,
        env = { TMPDIR = dir.path }, timeout_ms = release.TIMEOUT_MS,
      }).code
    end
    local passed = 0
    for _, name in ipairs(files.list(release.ROOT)) do
      for _, block in ipairs(name:find "%.md$" and examples.open(release.ROOT .. "/" .. name):fenced() or {}) do
        local text <const> = table.concat(block.lines, "\n")
        if text:find 'require "kvserver.scenario".*\nkv%.scenario%(' then
          dir:write("example.lua", text)
          local seeds <const> = text:find "clients never wait for long" and "1..40" or "1..1"
          local code <const> = exit_code(release.KVSERVER, seeds)
          assert.equal(code, exit_code(process.self(), seeds), name .. ":" .. block.line)
          if code == 0 then passed = passed + 1 end
        end
      end
    end
    assert(passed > 0)
  end)

  -- This also covers the benchmarks, torture.lua and soak.lua, which take too long to run.
  it("requires in its scripts and documents only modules that exist", function()
    local found <const> = {}
    -- One benchmark uses an internal module, which the manual does not show, and which has a new name.
    local RENAMED <const> = {
      ["scenarios/bench/follow.lua"] = { ["kvserver.tools.console.remote"] = "kvserver.tools.session.remote" },
    }
    for _, name in ipairs(files.list(release.ROOT)) do
      if name:find "%.md$" or name:find "^scenarios/" or name:find "^lua/" and not name:find "^lua/kvserver/" then
        for module in directory.read_file(release.ROOT .. "/" .. name):gmatch 'require[ (]"(kvserver[%w_.]*)"' do
          found[module] = require((RENAMED[name] or {})[module] or module)
        end
      end
    end
    assert.is_table(found["kvserver.scenario"])
  end)
end)
