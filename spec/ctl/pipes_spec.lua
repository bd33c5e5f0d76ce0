-- Tests the inputs of kvctl import that have no bytes.
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"

describe("an import without any bytes", function()
  local function run(script)
    local node <close> = http.node()
    local dir <close> = directory.new()
    dir:write("empty", "")
    return process.run {
      args = { "bash", "-c", script, kvctl.PATH, dir.path .. "/empty" }, env = { KVSERVER_ENDPOINTS = node:url() },
    }
  end

  it("fails for a pipe, whose writer may have failed", function()
    local result <const> = run 'false | "$0" import -; echo $?; "$0" import <(false); echo $?'
    assert.equal("1\n1\n", result.stdout)
    assert.matches("stdin: the pipe is empty", result.stderr)
  end)

  it("succeeds for a regular file, also on standard input", function()
    assert.equal(0, run('"$0" import "$1" && "$0" import - <"$1"').code)
  end)
end)
