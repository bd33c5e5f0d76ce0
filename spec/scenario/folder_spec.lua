-- Tests `kvserver --script FOLDER`, and which files of a folder count as scenarios.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local scenario_files = require "kvserver.scenario.run.scenario_files"
local uv = require "luv"

local KV <const> = 'local kv = require "kvserver.scenario"\n'

local function scenario(name, body)
  return KV .. ('kv.scenario("%s", { nodes = 1 }, function(c) %s end)\n'):format(name, body or "")
end

local function folder(texts)
  local dir <const> = directory.new()
  assert(uv.fs_mkdir(dir.path .. "/s", 448))
  for name, text in pairs(texts) do dir:write(("s/%s.lua"):format(name), text) end
  return dir
end

local function run(dir, ...)
  return process.run { args = { uv.fs_realpath(process.self()), ... }, cwd = dir.path, timeout_ms = 120000 }
end

local function has(text, part)
  assert(text:find(part, 1, true), ("%q is missing in:\n%s"):format(part, text))
end

describe("a folder of scenarios", function()
  it("has one summary, one exit code and one JUnit file, and a report for each scenario", function()
    local dir <close> = folder {
      a = scenario("same", "assert.equal(1, (require 'helper'))"), b = scenario("same"),
      c = scenario("idle", "c:need 'swap_disk'"), helper = KV .. "return 2", plain = 'io.open("started", "w")',
    }
    local result <const> = run(dir, "--script", "s/", "--seed", "5", "--junit", "j.xml", "--report", "r")
    assert.same({ 1, "" }, { result.code, result.stderr })
    has(result.stdout, "\n  run again: kvserver --script s/a.lua --world sim --seed 5\n")
    assert.equal("files without a scenario: helper.lua, plain.lua\nfailed in s/a.lua: same\n"
      .. "1 passed, 1 failed, 0 undecided, 1 skipped\n", result.stdout:match "files without.*")
    assert.equal(1, select(2, result.stdout:gsub(" passed, ", "")))
    assert.is_nil(uv.fs_stat(dir.path .. "/started"))
    has(dir:read "j.xml", '<testsuite name="s/" tests="3" failures="1" skipped="1">')
    has(dir:read "j.xml", 'classname="s/b.lua" name="same (sim)"')
    has(dir:read "r/a-same-sim-5/verdict.json", '"verdict":"fail"')
    has(dir:read "r/b-same-sim-5/verdict.json", '"verdict":"pass"')
  end)

  it("is undecided if a file never reaches its scenario, unless another file loads it", function()
    local unreached <const> = KV .. 'return function() kv.scenario("x", { nodes = 1 }, function() end) end'
    local dir <close> = folder { a = 'require "used"()', used = unreached, unused = unreached }
    local result <const> = run(dir, "--script", "s", "--seed", "1")
    assert.equal(3, result.code)
    has(result.stdout, "files without a scenario: used.lua\nundecided in s/unused.lua\n1 passed, 0 failed, 1 undecided")
  end)

  it("passes the options on to each file #long", function()
    local dir <close> = folder { a = scenario "one" .. scenario "two", b = scenario("three", "error 'no'") }
    for _, case in ipairs {
      { "two (sim, seeds 3 to 4)", "--script", "s", "--seeds", "3..4", "--jobs", "1" },
      { "two (inproc, seed 9)", "--seed", "9", "--log-level", "error", "--script=s", "--world", "inproc", "--quiet" },
    } do
      table.move({ "--only", "^tw" }, 1, 2, #case + 1, case)
      local result <const> = run(dir, table.unpack(case, 2))
      assert.same({ 0, "" }, { result.code, result.stderr })
      assert.equal("s/a.lua:\n" .. case[1], result.stdout:match "^[^\n]*\n[^\n]*")
      has(result.stdout, "\n1 passed, 0 failed, 0 undecided, 0 skipped\n")
    end
  end)

  it("counts a file that does not load or that ends early as a failure, and goes on", function()
    local dir <close> = folder {
      a = "x x", b = KV .. "kv.senario()", c = 'require "gone"\n' .. scenario "c",
      d = "local exit = os.exit\n" .. scenario "fine" .. scenario("exits", "exit(0)"),
      e = scenario "fine" .. 'kv.cluster():at_end(function() error "left open" end)', z = scenario "last",
    }
    local result <const> = run(dir, "--script", "s", "--junit", "j.xml", "--report", "r")
    assert.equal(1, result.code)
    assert.equal("failed in s/a.lua\nfailed in s/b.lua\nfailed in s/c.lua\nfailed in s/d.lua\nfailed in s/e.lua\n"
      .. "3 passed, 5 failed, 0 undecided, 0 skipped\n", result.stdout:match "failed in.*")
    has(result.stdout, "\n  run again: kvserver --script s/a.lua\n")
    for _, text in ipairs { result.stderr, dir:read "j.xml" } do has(text, "s/a.lua:1: syntax error") end
  end)

  it("ends the running file before it ends itself after a signal", function()
    local dir <close> = folder {
      a = scenario("long", 'print("pid " .. require("luv").os_getpid()) kv.sleep "100s"'), b = scenario "next",
    }
    local parent <close> = process.spawn { args = { process.self(), dir.path .. "/s", "--world", "inproc" } }
    local pid <const> = tonumber((parent:wait_line("pid (%d+)", 60000)))
    parent:kill "sigterm"
    assert.not_matches("next", assert(parent:wait(60000)).stdout)
    assert.is_nil((uv.kill(pid, 0)))
  end)

  it("is an error if it has no scenario to run", function()
    local empty <close> = folder { helper = KV }
    local dir <close> = folder { a = scenario "one", b = scenario "one" }
    for why, result in pairs {
      ["s: expected a Lua file, or a folder with a file that calls kv.scenario"] = run(empty, "--script", "s"),
      ['--only: no scenario matches "two"'] = run(dir, "--script", "s", "--only", "two"),
      ['--only: expected a Lua pattern, got "one%"'] = run(dir, "--script", "s", "--only", "one%"),
      ["--wrld: unknown option"] = run(dir, "--script", "s", "--wrld", "sim"),
    } do
      assert.same({ 2, "" }, { result.code, result.stdout })
      has(result.stderr, "kvserver: " .. why)
    end
  end)
end)

describe("the search for scenario files", function()
  it("follows modules and loaded files, and ignores comments, strings, scripts and specs", function()
    local dir <close> = folder {
      yes_direct = [[require('kvserver.scenario').scenario("it's", {}, print)]],
      yes_after_strings = "local a, b = '\\\\', [=[]]--]=] --[[ ' ]] " .. scenario "x",
      yes_helper = KV .. 'return function(name) kv.cluster {} kv.scenario(name, {}, print) end',
      yes_by_module = 'require "yes_helper" "x"', yes_by_file = 'dofile(DIRECTORY .. "/yes_direct.lua")',
      yes_plain_spec = scenario "x", no_spec = KV .. 'describe("x", function() kv.scenario("y", {}, print) end)',
      no_comment = "--[[\n" .. scenario "x" .. "]]\n-- kv.scenario('x')",
      no_string = "print [[" .. scenario "x" .. "]]",
      no_script = KV .. "kv.cluster {}", no_runner = 'require "kvserver.scenario.run.runner" print(options.scenario)',
      no_cycle = 'require "no_cycle"', [".hidden"] = scenario "x",
    }
    local expected <const> = { yes = {}, no = {} }
    for _, name in ipairs(files.names(dir.path .. "/s")) do
      table.insert(expected[name:match "^%l+"] or {}, dir.path .. "/s/" .. name)
    end
    assert.same({ expected.yes, expected.no }, { scenario_files.list(dir.path .. "/s") })
  end)
end)
