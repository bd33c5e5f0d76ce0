local directory = require "spec.support.directory"
local process = require "kvserver.process"
local texts = require "kvserver.base.texts"
local uv = require "luv"

-- The variable CHANGE makes the second seed behave as if the program were different.
local SCENARIO <const> = [[
local kv = require "kvserver.scenario"
kv.scenario("tiny", { nodes = 1 }, function(c)
  local change = kv.seed() == 2 and os.getenv "CHANGE"
  c:wait_leader()
  c.kv.put("k", "v")
  if change == "write" then c.kv.put("k", "v") end
  assert(c.kv.get "k" == "v" and change ~= "verdict")
end)
]]

--- Makes the base's program a script that counts its runs, executes a line, and starts this program.
local function write_program(base, line)
  base:write("build/kvserver", ('#!/bin/sh\necho >>"$0.runs"\n%s\nexec %s "$@"\n')
    :format(line, texts.shell_word(process.self())))
  assert(uv.fs_chmod(base.path .. "/build/kvserver", tonumber("755", 8)))
end

--- Returns a tree with one scenario, as a `<close>` value.
local function new_base(line)
  local base <const> = directory.new()
  for _, name in ipairs { "/build", "/scenarios" } do assert(uv.fs_mkdir(base.path .. name, tonumber("755", 8))) end
  base:write("scenarios/tiny.lua", SCENARIO)
  write_program(base, line)
  return base
end

--- Compares this program with the base, and checks the exit code. Returns the output.
local function compare(code, base, seeds)
  local done <const> = process.run { args = { process.self(), "--script", "spec/traces/compare.lua", "--base",
    base.path, "--cache", base.path .. "/cache", "--only", "tiny", "--seeds", seeds or "2..2" } }
  assert.equal(code, done.code, done.stdout .. done.stderr)
  return done.stdout .. done.stderr
end

describe("the comparison of traces #long", function()
  it("names the scenario and the seed whose digest differs", function()
    local base <close> = new_base "export CHANGE=write"
    assert.matches("\ntiny, seed 2: DIFFERENT\n  base: digest %x+ %(1 passed.*\n1 equal, 1 different, 0 not compared",
      compare(1, base, "1..2"))
  end)

  it("finds a scenario among the suites of the base", function()
    local base <close> = new_base ""
    assert(uv.fs_mkdir(base.path .. "/spec", tonumber("755", 8)))
    assert(uv.fs_rename(base.path .. "/scenarios", base.path .. "/spec/suites"))
    assert.matches("\n1 equal, 0 different, 0 not compared", compare(0, base))
  end)

  it("reuses the results of the base until the base changes", function()
    local base <close> = new_base ""
    for _ = 1, 2 do assert.matches("1 equal, 0 different", compare(0, base)) end
    assert.equal("\n", base:read "build/kvserver.runs")
    write_program(base, "export CHANGE=verdict")
    assert.matches("base: [^\n]*1 failed", compare(1, base))
  end)

  it("fails if a run produces no digest, or does not finish", function()
    local base <close> = new_base ""
    base:write("scenarios/tiny.lua", [[print "tiny\nPASS: tiny\n1 passed, 0 failed"]])
    assert.matches("tiny, seed 2: NOT COMPARED: the base has produced no digest", compare(1, base))
    base:write("scenarios/tiny.lua", [[print "tiny\nDIGEST: 00"]])
    assert.matches("tiny, seed 2: NOT COMPARED: the base has not finished", compare(1, base))
  end)

  it("refuses a base that lacks a scenario, is not built, or is this program", function()
    local base <close> = new_base ""
    assert(os.remove(base.path .. "/scenarios/tiny.lua"))
    assert.matches("the base has no scenario tiny.lua", compare(2, base))
    assert(os.remove(base.path .. "/build/kvserver"))
    assert.matches("build/kvserver is missing", compare(2, base))
    assert(uv.fs_symlink(process.self(), base.path .. "/build/kvserver"))
    assert.matches("expected another program", compare(2, base))
  end)
end)
