-- Uses a node of this version with the console and the kvctl of the last release, and compares options, metrics and
-- columns.
local child = require "spec.support.child"
local columns = require "spec.support.columns"
local directory = require "spec.support.directory"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local release = require "spec.releases.release"

-- Each row has a statement or a command line, and a pattern for its output. manuals_release.lua runs more of kvctl.
local STATEMENTS <const> = {
  { "status()", "leader" }, { 'status("all")', "n1" }, { 'kv.get("greeting")', "hello" }, { "kv.scan()", "greeting" },
  { 'kv.put("a", "written") return kv.get("a")', "written" }, { "raft.log()", "put" },
}
local COMMANDS <const> = {
  { "status", "leader" }, { "health", "ready" }, { "member ls", "voter" }, { "export", '"value":"hello"' },
  { "lock job -- echo held", "held" }, { "token create app --admin", "%w+" }, { "token ls", "app" },
}

-- Asserts that the text `new` has each match of the pattern in the text `old`.
local function assert_kept(pattern, old, new)
  local missing <const> = {}
  for name in old:gmatch(pattern) do missing[name] = true end
  assert(next(missing))
  for name in new:gmatch(pattern) do missing[name] = nil end
  assert.same({}, missing)
end

describe("the tools of " .. release.VERSION, function()
  local dir, node, address

  lazy_setup(function()
    dir = directory.new()
    node = child.node { "--data", dir.path .. "/n1" }
    address = "127.0.0.1:" .. node.port
    assert.equal(0, kvctl.run({ endpoints = address }, "put", "greeting", "hello", "--ttl", "1h").code)
  end)
  lazy_teardown(function()
    node:__close()
    dir:remove()
  end)

  local function console(statement)
    return release.run { release.KVSERVER, "--console", "n1", "--rw", "-e", statement, cwd = dir.path }
  end
  local function ctl(line)
    local command <const> = { release.KVCTL, "--endpoints", address, "--timeout", "1m", cwd = dir.path }
    for word in line:gmatch "%S+" do command[#command + 1] = word end
    return release.run(command)
  end
  local function works(name, check)
    it("work with this version: " .. name, function() release.check(name, check) end)
  end

  works("options", function()
    assert_kept("%-%-%l[%w-]+", release.run { release.KVSERVER, "--help" },
      release.run { process.self(), "--help" })
  end)
  works("metrics", function()
    local old <close> = process.spawn {
      args = { release.KVSERVER, "--data", "old", "--listen", "127.0.0.1:0" }, cwd = dir.path,
    }
    local function metrics(url) return release.run { "curl", "-sSf", "--noproxy", "*", url .. "/metrics" } end
    assert_kept("# TYPE [^\n]+", metrics(old:wait_line("ready on (%S+)\n", release.TIMEOUT_MS)), metrics(address))
  end)
  works("console", function()
    for _, row in ipairs(STATEMENTS) do assert.matches(row[2], console(row[1])) end
  end)
  for _, row in ipairs(COMMANDS) do
    works("kvctl " .. row[1], function() assert.matches(row[2], ctl(row[1])) end)
  end
  works("kvctl backup", function()
    assert.matches("a verified backup", ctl "backup first")
    release.run { process.self(), "--inspect", dir.path .. "/first" }
  end)
  works("console backup", function()
    console 'backup "second"'
    release.run { process.self(), "--inspect", dir.path .. "/second" }
  end)
end)

describe("the columns of the last release", function()
  it("are those of spec/releases/columns.lua, and have their places in this version", function()
    local released <const> = columns.of(release.KVSERVER)
    assert.same(require "spec.releases.columns", released)
    columns.assert_kept(released, columns.of(process.self()))
  end)
end)
