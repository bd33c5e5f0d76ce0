-- Tests that no column of a table or of CSV has moved since the last release. A program may read them by position.
local columns = require "spec.support.columns"
local process = require "kvserver.process"

describe("the tables of the console and of kvctl", function()
  it("have each released column in its place, and the round trip last in raft.peers", function()
    local now <const> = columns.of(process.self())
    columns.assert_kept(require "spec.releases.columns", now)
    assert.matches(",round_trip_ms$", now["HTTP: raft.peers()"])
    assert.matches(",round_trip_ms$", now["socket: raft.peers()"])
    assert.matches(",note$", now["kvctl -o csv member ls"])
  end)
end)
