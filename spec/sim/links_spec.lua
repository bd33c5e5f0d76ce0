-- Runs each event of spec/suites/links.lua. This seed has three nodes, which makes it cheap.
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 300000

describe("an event on the connections between members", function()
  it("causes no more elections, errors and delay than its row allows #long", function()
    local done <const> = process.run {
      args = { process.self(), "--script", "spec/suites/links.lua", "--seeds", "3..3", "--quiet", "--strict" },
      timeout_ms = TIMEOUT_MS,
    }
    assert.equal(0, done.code, done.stdout .. done.stderr)
    assert.matches("\n%d%d passed, 0 failed", done.stdout)
  end)
end)
