-- Runs `kvserver --test` on scenarios/programs/mutex.go, which is built with Debian's copy of etcd's Go client.
local directory = require "spec.support.directory"
local go = require "spec.support.go"
local process = require "kvserver.process"

local TIMEOUT_MS <const> = 900000
local CHECK <const> = '[ "$(curl -s "$KVSERVER_URL/kv/count?raw")" = 2 ]'
local FORMS <const> = { processes = "./mutex %s a & ./mutex %s b; wait", goroutines = "./mutex %s a b" }

describe("a counter under Go's concurrency.Mutex", function()
  local dir
  lazy_setup(function()
    dir = directory.new()
    go.build("scenarios/programs/mutex.go", dir)
  end)
  lazy_teardown(function() dir:remove() end)

  -- Returns the output of a search or a run that must end with this code.
  local function test(code, script, ...)
    local args <const> = { process.self(), "--test", "--report", "r", "--check", CHECK, ... }
    local done <const> = process.run {
      args = table.move({ "--", "sh", "-c", script }, 1, 4, #args + 1, args), cwd = dir.path, timeout_ms = TIMEOUT_MS,
    }
    assert.equal(code, done.code, done.stdout .. done.stderr)
    return done.stdout
  end

  for name, form in pairs(FORMS) do
    it(("loses an update of two %s without fencing, and does so again"):format(name), function()
      local output <const> = test(1, form:format("", ""))
      assert.matches("and overwrote what the next holder had written; then check exited with 1", output, 1, true)
      test(1, form:format("", ""), "--fault", output:match "run again: kvserver %-%-test %-%-fault '(.-)'")
    end)

    it(("is right with two %s and fencing"):format(name), function()
      test(0, form:format("--fixed", "--fixed"), "--same-data")
    end)
  end
end)
