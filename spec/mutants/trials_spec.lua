local directory = require "spec.support.directory"
local process = require "kvserver.process"
local task = require "kvserver.task"
local trials = require "spec.mutants.trials"
local uv = require "luv"

local WAIT_MS <const> = 60000
local MUTANT <const> = { spec = "spec/none_spec.lua", expect = { "a title" } }

describe("a trial", function()
  -- Returns a program that starts a daemon in a new session, writes its pid to a file, and then runs `last`.
  local function write_program(dir, last)
    dir:write("program", ('#!/bin/sh\ncd "%s"\n(setsid sleep 600 >/dev/null 2>&1 & echo $! >new)\nmv new pid\n%s\n')
      :format(dir.path, last))
    assert(uv.fs_chmod(dir.path .. "/program", 448)) -- rwx------
    return dir.path .. "/program"
  end

  it("reports a crash, and ends the processes that the program has left behind", function()
    local dir <close> = directory.new()
    local trial <const> = { program = write_program(dir, "kill -KILL $$"), timeout_ms = WAIT_MS }
    assert.equal("its spec", trials.way_of(MUTANT).try(trial, MUTANT).by)
    assert.is_true(process.is_gone(tonumber(dir:read "pid")))
  end)

  it("ends all processes of a program that it gives up", function()
    local dir <close> = directory.new()
    local trial <const> = { program = write_program(dir, "sleep 600"), timeout_ms = WAIT_MS }
    local running <const> = task.spawn(trials.way_of(MUTANT).try, trial, MUTANT)
    assert(task.wait_until(function() return uv.fs_stat(dir.path .. "/pid") end, WAIT_MS))
    running:cancel()
    assert(task.wait_until(function() return process.is_gone(tonumber(dir:read "pid")) end, WAIT_MS))
  end)
end)
