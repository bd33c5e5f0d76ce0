-- Tests that `kvserver --test` judges pauses with the program's clock running.
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 120000
-- Takes a lock for a second, and then sets `age` to the milliseconds that have passed on its own clock.
local TAKE <const> = [[
  began=$(date +%s%3N)
  curl -sS -X PUT "$KVSERVER_URL/kv/lock?raw&ttl=1s" -H 'If-None-Match: *' -d me -o /dev/null
  curl -sf $KVSERVER_URL/kv/lock -o /dev/null && exit
  age=$(($(date +%s%3N) - began))
]]

local function test(script, ...)
  local dir <close> = directory.new()
  local args <const> = { process.self(), "--test", "--report", dir.path, ... }
  return process.run { args = table.move({ "--", "sh", "-c", script }, 1, 4, #args + 1, args), timeout_ms = TIMEOUT_MS }
end

describe("a pause", function()
  it("is no failure of a program that sees on its clock that its lease is over #long", function()
    local done <const> = test(TAKE .. "[ $age -ge 1000 ]", "--fault", "pause:1:GET")
    assert.equal(0, done.code, done.stdout)
  end)

  it("is reported as it has happened in real time #long", function()
    local done <const> = test(TAKE .. "[ $age -lt 1000 ] || echo $((6 * 7)); exit 1", "--fault", "pause:1:GET")
    assert.equal(1, done.code, done.stdout)
    assert.matches("had been paused until its lease had ended; then your program exited with 1\n  | 42\n", done.stdout,
      1, true)
  end)
end)
