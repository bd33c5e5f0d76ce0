-- Tests the runner of `make test` (spec/support/run.lua) by running it on small specs.

local directory = require "spec.support.directory"
local plan = require "spec.support.plan"
local process = require "kvserver.process"
local uv = require "luv"

-- Runs the files (name -> text), and passes the options to busted. Returns the runner's output, exit code and report.
local function run(files, ...)
  local dir <close> = directory.new()
  for name, text in pairs(files) do dir:write(name .. "_spec.lua", text) end
  local result = process.run {
    args = { process.self(), "spec/support/run.lua", dir.path .. "/report.xml", dir.path, ... },
  }
  return result.stdout:gsub(dir.path:gsub("%p", "%%%0") .. "/", ""), result.code, dir:read "report.xml"
end

local passing <const> = [[
  describe("a", function()
    it("first", function() end)
    it("second", function() end)
  end)
]]
local failing <const> = [[it("is wrong", function() assert.equal(1, 2) end)]]

describe("the runner of the specs", function()
  it("adds up the results of all files", function()
    local output, code, report = run { a = passing, b = passing }
    assert.matches("a_spec.lua +2 passed, %d", output)
    assert.matches("b_spec.lua +2 passed, %d", output)
    assert.matches("\n4 passed, 0 failed\n$", output)
    assert.equal(0, code)
    assert.matches("^<testsuites errors='0' skip='0' tests='4' failures='0' ", report)
    assert.equal(4, select(2, report:gsub("<testcase ", "")))
  end)

  it("shows the failures in full after the list of files, and exits with 1", function()
    local output, code, report = run { a = failing, b = passing }
    assert.matches("b_spec.lua +2 passed, [%d.]+ s, processor [%d.]+ s\n"
      .. ".*\nFAILED .*a_spec.lua:1: is wrong\n.*\n2 passed, 1 failed\n$", output)
    assert.equal(1, code)
    assert.matches("^<testsuites errors='0' skip='0' tests='3' failures='1' ", report)
  end)

  it("refuses a path that does not exist, but not the value of an option", function()
    local dir <close> = directory.new()
    local result = process.run {
      args = { process.self(), "spec/support/run.lua", dir.path .. "/report.xml", dir.path, "missing.lua" },
    }
    assert.same({ "missing.lua: no such file or folder\n", 2 }, { result.stdout, result.code })
    assert.matches("\n1 passed, 0 failed\n$", (run({ a = passing }, "--filter", "first")))
  end)

  it("counts a file whose process ends early as a failure", function()
    local output, code = run { a = [[it("ends", function() os.exit(7) end)]], b = passing }
    assert.matches("\nFAILED a_spec.lua: its process ended with exit code 7, signal 0\n\n2 passed, 1 failed\n$", output)
    assert.equal(1, code)
  end)

  it("counts a file whose process is ended by a signal as a failure", function()
    local output, code = run { a = [[
      it("dies", function() local uv = require "luv" uv.kill(uv.os_getpid(), "sigabrt") end)
    ]], b = passing }
    assert.matches("\nFAILED a_spec.lua: its process ended with exit code 0, signal 6\n\n2 passed, 1 failed\n$", output)
    assert.equal(1, code)
  end)

  it("counts a file with a syntax error as a failure", function()
    local output, code = run { a = "= =" }
    assert.matches("\n0 passed, 1 failed\n$", output)
    assert.equal(1, code)
  end)

  it("runs with --long what a quick run leaves out", function()
    local dir <close> = directory.new()
    dir:write("plain_spec.lua", failing)
    dir:write("tag_spec.lua", failing .. ' it("is large #' .. 'long", function() end)')
    dir:write("loop_spec.lua", passing .. 'require("spec.support.effort").' .. "choose(1, 2)")
    dir:write("seeds_long.lua", passing)
    local result <const> = process.run {
      args = { process.self(), "spec/support/run.lua", dir.path .. "/report.xml", "--long", dir.path },
    }
    assert.matches("\n5 passed, 0 failed\n$", result.stdout)
  end)

  it("does a quick run with --quick, also of named files", function()
    local dir <close> = directory.new()
    dir:write("a_spec.lua", 'it("is large #' .. 'long", error) '
      .. 'it("is quick", function() assert(os.getenv "KVSERVER_SPEC_QUICK") end)')
    local args <const> = { process.self(), "spec/support/run.lua", dir.path .. "/report.xml", "--quick", dir.path }
    assert.matches("\n1 passed, 0 failed\n$", process.run { args = args, env = { KVSERVER_SPEC_QUICK = false } }.stdout)
  end)

  it("shows in a quick run the log of a file only if it fails", function()
    local dir <close> = directory.new()
    dir:write("a_spec.lua", passing .. 'io.stderr:write "of a;"')
    dir:write("b_spec.lua", failing .. 'io.stderr:write "of b;"')
    local args <const> = { process.self(), "spec/support/run.lua", dir.path .. "/report.xml", dir.path }
    assert.equal("of b;", process.run { args = args, env = { KVSERVER_SPEC_QUICK = "1" } }.stderr)
    assert.matches("of a;", process.run { args = args, env = { KVSERVER_SPEC_QUICK = false } }.stderr)
  end)

  it("passes options on to busted", function()
    local output, code = run({ a = passing, b = failing }, "--filter=second")
    assert.matches("\n1 passed, 0 failed\n$", output)
    assert.equal(0, code)
  end)
end)

describe("the plan of the specs", function()
  it("names only files and folders that exist", function()
    for _, list in ipairs { plan.WAITING, plan.BUSY, plan.WITHOUT_OWN_C, plan.WITH_THREADS, plan.WITHOUT_PREEMPTION } do
      for _, name in ipairs(list) do assert(uv.fs_stat(plan.path(name)), name .. " is in spec/support/plan.lua") end
    end
  end)

  it("runs every file in the normal build, and a new file with AddressSanitizer, too", function()
    local function builds(file)
      return { plan.runs_in(nil, file), plan.runs_in("asan", file), plan.runs_in("tsan", file) }
    end
    assert.same({ true, true, false }, builds "spec/new/new_spec.lua")
    assert.same({ true, true, true }, builds "spec/integration/new_spec.lua")
    assert.same({ true, true, true }, builds "spec/kvsm/hammer_spec.lua")
    assert.same({ true, false, false }, builds "spec/manual/tour_spec.lua")
  end)
end)
