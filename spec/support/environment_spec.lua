-- Tests spec/support/environment.sh with the settings of an unusual user.
local directory = require "spec.support.directory"
local http = require "spec.support.http"
local process = require "kvserver.process"
local uv = require "luv"

local function environment(env, ...)
  return process.run { args = { "spec/support/environment.sh", ... }, env = env, timeout_ms = 60000 }
end

describe("the environment of the specs", function()
  it("has the settings of the specs, but none of the user's other variables", function()
    local env <const> = { KVSERVER_SPEC_SEED = "two words", LC_ALL = "POSIX" }
    for _, name in ipairs { "ALL_PROXY", "LUA_INIT", "PYTHONPATH", "ETCDCTL_USER", "KVSERVER_TOKEN", "TMPDIR" } do
      env[name] = "of the user"
    end
    local seen <const> = environment(env, "run", "env").stdout
    assert.matches("\nKVSERVER_SPEC_SEED=two words\n", seen)
    assert.is_nil(seen:match "%S*of the user" or seen:match "LC_ALL")
  end)

  it("lets curl ignore the user's proxy and .curlrc", function()
    local home <close> = directory.new()
    local node <close> = http.node()
    home:write(".curlrc", "include\n")
    local env <const> = { HOME = home.path, http_proxy = "unknown://127.0.0.1" }
    assert.matches('^{"ok":true', environment(env, "run", "curl", "-s", node:url() .. "/healthz").stdout)
  end)

  it("checks and runs the system's Python, even if another one is first on PATH", function()
    local dir <close> = directory.new()
    dir:write("python3", "#!/bin/sh\nexit 1\n")
    assert(uv.fs_chmod(dir.path .. "/python3", tonumber("755", 8)))
    local env <const> = { PATH = dir.path .. ":" .. os.getenv "PATH" }
    assert.not_matches("python", environment(env, "missing").stdout)
    assert.equal("1\n", environment(env, "run", "python3", "-c", "print(1)").stdout)
  end)

  it("passes on the exit code, and removes its home directory", function()
    local result <const> = environment({}, "run", "sh", "-c", 'cd && printf %s "$HOME" && exit 7')
    assert.equal(7, result.code)
    assert.is_nil((uv.fs_stat(result.stdout)))
  end)
end)
