-- Runs spec/suites/recovery.lua. Any run of this file also fails if a fault of the nemesis has no row.
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 600000

local function run(seeds, pattern)
  local done <const> = process.run {
    args = {
      process.self(), "--script", "spec/suites/recovery.lua", "--seeds", seeds, "--only", pattern, "--quiet",
      "--strict",
    },
    timeout_ms = TIMEOUT_MS,
  }
  assert.equal(0, done.code, done.stdout .. done.stderr)
  assert.matches("\n[1-9]%d* passed, 0 failed", done.stdout)
end

describe("a cluster under load #long", function()
  it("returns to normal after a partition", function() run("1..1", "halves") end)
  it("returns to normal after an overload of a follower's link", function() run("2..2", "follower's link") end)
  it("returns to normal after each fault, with the real transport", function() run("4..4", ".") end)
end)
