-- Tests how the program reacts to the input of users: mistakes, environment variables, endpoints and cut listings.
local child = require "spec.support.child"
local cli = require "kvserver.tools.cli"
local client = require "kvserver.client"
local config = require "kvserver.node.config"
local console = require "spec.support.console"
local endpoint = require "kvserver.base.endpoint"
local environment = require "kvserver.environment"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local render = require "kvserver.tools.session.render"
local uv = require "luv"

local SCENARIO <const> = "require('kvserver.scenario').scenario('t', { nodes = 1 }, function(c) %s end)"

describe("a mistake", function()
  it("in a script names the line of the script, and has no traceback", function()
    local result <const> = child.run_script "\nrequire('kvserver.client').connect('h:1', { timeout = 5 })"
    assert.same({ 1, "kvserver: stdin:2: client.connect: timeout: unknown option (did you mean timeout_ms?)\n" },
      { result.code, result.stderr })
  end)

  it("is also a wrong argument of a C function of the program, but not of the standard library", function()
    local result <const> = child.run_script [[
      local task = require "kvserver.task"
      task.spawn(function() task.sleep "1s" end) task.yield() collectgarbage()
      task.spawn(function() ("x"):rep() end) task.yield() collectgarbage()
      task.event():wait "1s"]]
    assert.matches("stdin:2: bad argument #1 to 'sleep' %(number expected, got string%)\nkvserver: ", result.stderr)
    assert.matches("stdin:3: bad argument #1 to 'rep'[^\n]*\nstack traceback:", result.stderr)
    assert.matches("kvserver: stdin:4: wait: number expected, got string\n", result.stderr)
    assert.equal(1, select(2, result.stderr:gsub("stack traceback", "")))
  end)

  it("in a scenario fails it without a traceback", function()
    local result <const> = child.run({ "--seed", "7", "-" }, SCENARIO:format "c:load { client = 3 }")
    local output <const> = child.repeatable(result.stdout)
    assert.equal(1, result.code)
    assert.matches("^t %(sim, seed 7%)\n", output)
    assert.matches("\n  stdin:1: c:load: client: unknown option (did you mean clients?)\n  run again", output, 1, true)
  end)

  it("in an argument of a C function fails a scenario without a traceback, in both kinds of tasks", function()
    for _, world in ipairs { "sim", "inproc" } do
      local result <const> = child.run({ "-", "--world", world }, SCENARIO:format "require('kvserver.task').spawn(1)")
      assert.matches("\n  stdin:1: bad argument #1 to 'spawn'", result.stdout)
      assert.not_matches("traceback", result.stdout)
    end
  end)

  it("is found in a value, in a nested table, and in a method that is called with a dot", function()
    local c <close> = kv.cluster { nodes = 1 }
    for text, f in pairs {
      ['c:need: feature: expected one of .*, pause, .*, got "puase" %(did you mean pause%?%)'] = function()
        c:need "puase"
      end,
      ["c:nemesis: kill.every: expected a duration"] = function() c:nemesis { kill = { every = 5 } } end,
      ["config.hearbeat_ms: unknown option"] = function() kv.cluster { config = { hearbeat_ms = 5 } } end,
      ["keys%[3%]: expected a list without names or gaps"] = function() c:client():mget { "a", nil, "b" } end,
      ["c:wait_leader: expected a colon"] = function() c.wait_leader {} end,
      ["check.watches: history: expected a history"] = function() require("kvserver.check").watches(c) end,
      ["ttl and ttl_ms: expected only one"] = function() c:client():put("a", "b", { ttl = "1s", ttl_ms = 900 }) end,
    } do
      assert.error_matches(f, text)
    end
  end)

  it("is not an option that is false, or the term after a leader", function()
    local c <close> = kv.cluster { nodes = 2 }
    local leader <const> = c:wait_leader()
    assert.equal(leader, c:wait_leader { among = { c:leader() }, within = false })
    c.net:isolate(c:leader())
    kv.sleep "100ms"
  end)
end)

describe("the command line", function()
  it("says where a misplaced option belongs", function()
    for text, list in pairs {
      ["--world: this is an option of a scenario; write it after"] = { "--world", "sim", "s.lua" },
      ["--rw: this is a console option"] = { "--rw", "--console" },
      ["--data: has no effect on a script (start)"] = { "--data", "d", "start" },
      ["--data: expected DIR, got the option --tokens"] = { "--data", "--tokens" },
      ["--json: expected together with --inspect"] = { "--json" },
    } do
      assert.matches(text, select(2, cli.read(list)), 1, true)
    end
  end)

  it("has options after the file of --lab, booleans, durations and repeated lists", function()
    assert.same({ { lab = true, seed = 3 }, { "s.lua" } }, { cli.read { "--lab", "s.lua", "--seed", "3" } })
    assert.same({ tokens = false, memory = true, request_timeout_ms = 90000, join = "a:1,b:2" },
      (cli.read { "--tokens=False", "--memory=1", "--request-timeout-ms", "1m30s", "--join", "a:1", "--join", "b:2" }))
  end)

  it("of a scenario reports an option that replaces another, and a file that cannot be written", function()
    local result <const> = child.run({ "--seed", "7", "-", "--seed", "8", "--junit", "/nowhere/j" }, SCENARIO:format "")
    assert.equal(2, result.code)
    assert.matches('^kvserver: %-%-seed: "8" replaces the earlier value "7"\nkvserver: %-%-junit: /nowhere/j: ',
      result.stderr)
  end)
end)

describe("an environment variable", function()
  local before <const> = os.getenv "KVSERVER_TOKEN"
  after_each(function()
    if before then uv.os_setenv("KVSERVER_TOKEN", before) else uv.os_unsetenv "KVSERVER_TOKEN" end
  end)

  it("is trimmed, and counts as unset if it is empty", function()
    for value, expected in pairs { [" a b\r\n"] = "a b", [""] = false, ["\n"] = false } do
      uv.os_setenv("KVSERVER_TOKEN", value)
      assert.equal(expected or nil, environment.get "KVSERVER_TOKEN")
      assert.equal(expected or nil, client.connect("http://h:1").token)
    end
  end)

  it("with several lines is no token, and the message does not show it", function()
    uv.os_setenv("KVSERVER_TOKEN", "a\nb")
    assert.error_matches(function() client.connect "h:1" end, "KVSERVER_TOKEN: expected one line [%a ]+$")
  end)
end)

describe("an endpoint", function()
  it("is HOST:PORT, or a URL without a path", function()
    for text, address in pairs {
      ["h:1"] = "h:1", ["HTTP://h:1/"] = "h:1", ["https://h"] = "h:443", ["http://[::1]"] = "[::1]:80",
    } do
      assert.equal(address, endpoint.parse(text).address)
    end
    for _, text in ipairs { "", "h", "h:", "h:65536", "::1:7", "ftp://h:1", "http://h:1/kv", "http://u@h:1" } do
      assert.is_nil(endpoint.parse(text), text)
    end
  end)

  it("of a member can be a URL; https needs certificates", function()
    local complete <const> = config.complete(cli.read { "--peers", "n1=http://a:1/, n2=b:1" })
    assert.same({ "a:1", { n1 = "a:1", n2 = "b:1" } }, { complete.listen, complete.peers })
    assert.equal("a:1,b:2", config.complete(cli.read { "--join", "http://a:1,b:2" }).join)
    assert.matches("https://a:1 needs --tls-cert", select(2, config.complete(cli.read { "--join", "https://a:1" })), 1,
      true)
  end)
end)

describe("the console", function()
  it("applies the conditions and the TTL of a write", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    local index <const> = c:run "kv.put('k', 'first').index"
    assert.matches("condition_failed", c:fail "kv.put('k', 'second', { if_none_match = '*' })")
    assert.matches("condition_failed", c:fail "kv.delete('k', { if_match = 999 })")
    assert.equal("first", c:run "kv.get 'k'")
    assert.is_number(c:run(("kv.put('k', 'second', { if_match = %d, ttl_ms = 600000 }).lease"):format(index)))
  end)

  it("says on stderr that a listing is cut, unless the statement reads the rest", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    c:run "for _, key in ipairs { 'a', 'b', 'c' } do kv.put(key, '=1') end"
    local result <const> = child.run { "--console", "127.0.0.1:" .. w.node:port(), "-o", "csv",
      "-e", "kv.scan { limit = 2, keys_only = true }",
      "-e", "local _, after = kv.scan { limit = 2 } return kv.scan { after = after }[1].value" }
    assert.matches("^key,value,created,modified\na,,%d+,%d+\nb,,%d+,%d+\n'=1\n$", result.stdout)
    assert.equal('kvserver: kv.scan: the list is cut after 2 keys; raise limit, or continue with kv.scan { prefix = '
      .. '"", after = "b" }\n', result.stderr)
  end)

  it("refuses words that no statement uses", function()
    local w <close> = console.world()
    for _, list in ipairs { { "--console", w.path, "put", "a" }, { "--console", w.path, "-e", "1", "put", "a" } } do
      local result <const> = child.run(list)
      assert.same({ 2, "" }, { result.code, result.stdout })
      assert.matches("put a: no statement or script uses these words", result.stderr, 1, true)
    end
    assert.equal(2, child.run({ "--console", w.path, "put", "a" }, "\n").code)
  end)

  it("only warns of unused words after statements from standard input have run", function()
    local w <close> = console.world()
    local piped <const> = child.run({ "--console", w.path, "put", "a" }, "1\n")
    assert.same({ 0, "1\n" }, { piped.code, piped.stdout })
    assert.matches("put a: no statement or script uses these words", piped.stderr, 1, true)
  end)
end)

describe("CSV", function()
  it("keeps a formula as text, and a number as it is", function()
    assert.equal("'=1\n'+1+1\n'-A1\n'@A\n' =1\n\"a;=1\"\n-5\n-1.5",
      (render.text({ "=1", "+1+1", "-A1", "@A", " =1", "a;=1", "-5", -1.5 }, { format = "csv" })))
  end)
end)

describe("json.encode", function()
  it("loses no element of a list with gaps or of a mixed table", function()
    assert.equal('[1,null,3]', json.encode { 1, nil, 3 })
    assert.equal('{"1":1,"a":2}', json.encode { 1, a = 2 })
    assert.equal('{"0":1,"1":2}', json.encode(json.array { [0] = 1, 2 }))
    assert.equal('{"1":1,"1000":2}', json.encode { 1, [1000] = 2 })
    assert.error_matches(function() json.encode { 1, ["1"] = 2 } end, "two fields of a table have the name 1")
    assert.error_matches(function() json.encode { a = "\xff", a_base64 = "" } end, "have the name a_base64")
  end)
end)

describe("a scenario", function()
  it("has the assertions of luassert, even if no Lua library is installed", function()
    local result <const> = child.run({ "-", "--seed", "1" }, SCENARIO:format "assert.are.same({ 1 }, { 1 })",
      { LUA_PATH_5_4 = "/nowhere/?.lua", LUA_CPATH_5_4 = "/nowhere/?.so" })
    assert.matches("\n1 passed, 0 failed", result.stdout)
  end)
end)
