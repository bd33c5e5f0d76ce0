-- Runs `kvserver --test` on the programs of scenarios/programs/, and runs its scenario for Patroni.
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 600000
local FOUND_BY <const> = {
  ["no_seq.sh"] = "lose_response", ["reads_again.py"] = "lose_response", ["no_fencing.py"] = "pause",
  ["wrong_index.py"] = "lose_event", ["trusts_504.py"] = "504", ["stale_read.sh"] = "lag",
}

local function kvserver(...)
  return process.run { args = { process.self(), ... }, timeout_ms = TIMEOUT_MS, env = { PYTHONDONTWRITEBYTECODE = 1 } }
end

describe("the example", function()
  for name, kind in pairs(FOUND_BY) do
    local interpreter <const> = name:find "py$" and "/usr/bin/python3" or "sh"
    local path <const> = "scenarios/programs/" .. name

    it(("%s fails under the fault %s, and does so again"):format(name, kind), function()
      local dir <close> = directory.new()
      local done <const> = kvserver("--test", "--report", dir.path, "--", interpreter, path)
      local fault <const> = done.stdout:match "run again: kvserver %-%-test %-%-fault (%S+)"
      -- If the second thread of no_fencing.py is too slow for `pause`, a later kind of pause loses the same deposit.
      assert.equal(kind, fault and (fault:match "^pause" or fault:match "^[^=:]*"), done.stdout)
      if kind == "pause" then assert.matches("two deposits of 10 gave 10", done.stdout, 1, true) end
      assert.equal(1, kvserver("--test", "--report", dir.path, "--fault", fault, "--", interpreter, path).code)
    end)

    it(name .. " passes with --fixed", function()
      local done <const> = kvserver("--test", "--for", "5m", "--", interpreter, path, "--fixed")
      assert.equal(0, done.code, done.stdout)
    end)
  end

  it("patroni.lua passes", function()
    local done <const> = kvserver("--script", "scenarios/programs/patroni.lua")
    assert.matches("\n1 passed, 0 failed", done.stdout)
  end)
end)
