local directory = require "spec.support.directory"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

describe("os.execute", function()
  it("returns the exit code or the signal of a command in a sandbox that denies clone3", function()
    local around <close> = surroundings.new { no_clone3 = true }
    local result <const> = process.run { args = { process.self(), "-" }, env = around.env, stdin = [[
      print(os.execute "exit 3")
      print(os.execute "kill -KILL $$")
      print(os.execute "true")
      print(os.execute())]] }
    assert.equal("nil\texit\t3\nnil\tsignal\t9\ntrue\texit\t0\ntrue\n", result.stdout)
  end)

  it("returns the reason if the shell cannot start", function()
    local LONGER_THAN_ANY_ARGUMENT <const> = 3 << 20
    assert.same({ nil, "Argument list too long", 7 }, { os.execute(("x"):rep(LONGER_THAN_ANY_ARGUMENT)) })
  end)
end)

describe("io.popen", function()
  it("returns the exit code of a command that has failed without reading its input", function()
    local dir <close> = directory.new()
    local command <const> = assert(io.popen(("exec <&-; : >'%s/closed'; exit 3"):format(dir.path), "w"))
    wait_until(function() return uv.fs_stat(dir.path .. "/closed") end)
    assert(command:write "buffered")
    assert.same({ nil, "exit", 3 }, { command:close() })
  end)

  it("reads the output of a command", function()
    local command <const> = assert(io.popen "echo hello")
    assert.equal("hello\n", command:read "a")
    assert.same({ true, "exit", 0 }, { command:close() })
    assert.equal("closed file", io.type(command))
  end)

  it("rejects an invalid mode", function()
    assert.error_matches(function() io.popen("true", "x") end, "bad argument #2 to 'popen'")
  end)
end)
