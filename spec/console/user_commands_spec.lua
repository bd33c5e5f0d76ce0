-- Tests the commands of KVSERVER_COMMANDS in the console and in kvctl.
local child = require "spec.support.child"
local console = require "spec.support.console"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local task = require "kvserver.task"
local terminal = require "spec.support.terminal"

local FILE <const> = [[
return {
  { name = "copy", summary = "Copies a key.", arguments = { "from", "[to]" }, writes = true,
    run = function(from, to) kv.put(to or from .. ".bak", kv.get(from)) end },
  { name = "echo", summary = "Shows its arguments", arguments = { "[a]", "[b]" }, columns = { "z", "b" },
    run = function(a, b) return { { z = type(a) .. " " .. tostring(a), b = tostring(b) } } end },
  { name = "run", summary = "Runs a statement", arguments = { "code" },
    run = function(code) return load(code, "=code", "t", _ENV)() end },
}
]]

local function url_of(w) return "http://127.0.0.1:" .. w.node:port() end

describe("the commands of KVSERVER_COMMANDS", function()
  local w, path

  before_each(function()
    w = console.world()
    path = w.dir.path .. "/mine.lua"
    w.dir:write("mine.lua", FILE)
  end)

  after_each(function() w:__close() end)

  local function run(...)
    local done <const> = process.run { args = { ... }, env = { KVSERVER_COMMANDS = path }, timeout_ms = 120000 }
    return { done.code, done.stdout, done.stderr }
  end

  local function statement(...)
    return run(process.self(), "--console", w.path, ...)
  end

  local function ctl(...)
    return run(kvctl.PATH, "--endpoints", url_of(w), "--timeout", "1m", ...)
  end

  local function assert_fails(code, message, result)
    assert.same({ code, "" }, { result[1], result[2] }, result[3])
    assert.matches(message, result[3], 1, true)
  end

  it("write in the console only with --rw, and in kvctl", function()
    ctl("put", "a", "1")
    assert_fails(1, "my.copy: this console is read-only", statement("-e", 'my.copy "a"'))
    assert_fails(1, "kv.put: this console is read-only", statement("-e", [[my.run 'kv.put("a", "2")']]))
    assert.same({ 0, "", "" }, statement("--rw", "-e", 'my.copy "a"'))
    assert.same({ 0, "", "" }, ctl("my", "copy", "a", "b"))
    assert.same({ 0, "a\na.bak\nb\n", "" }, ctl "ls")
  end)

  it("get strings, and have their arguments checked", function()
    assert.same({ 0, "z,b\nstring 1,nil\n", "" }, statement("-o", "csv", "-e", "my.echo(1)"))
    assert.same({ 0, '[{"z":"string -1","b":"x y"}]\n', "" }, ctl("-o", "json", "my", "echo", "-1", "x y"))
    assert_fails(1, "my.run: code: expected a string or a number", statement("-e", "my.run()"))
    assert_fails(1, "my.echo: ", statement("-e", "my.echo(1, 2, 3)"))
    assert_fails(2, "my copy: expected FROM [TO]", ctl("my", "copy"))
    assert_fails(2, "did you mean my copy?", ctl("my", "cpy"))
  end)

  it("fail after an error, and after nil with a reason", function()
    for code, message in pairs {
      ["error 'no'"] = "code:1: no", ["return nil, 'why'"] = "why", ["return false, 'why'"] = "why",
    } do
      assert_fails(1, "my.run: " .. message, statement("-e", ("my.run %q"):format(code)))
      assert_fails(1, "kvctl: my run: " .. message, ctl("my", "run", code))
    end
    assert.same({ 1, "false\n", "" }, ctl("my", "run", "return false"))
    assert.same({ 0, "", "" }, ctl("my", "run", "return nil"))
    assert_fails(1, '"err_code":"condition_failed"',
      statement("--rw", "-o", "json", "-e", [[my.run 'kv.put("a", "1", { if_match = "*" })']]))
  end)

  it("have the functions of an admin script, whatever the variables of the prompt are", function()
    assert.same({ 0, "n1\n", "" }, statement("-e", "status = 5", "-e", 'my.run "return status().id"'))
    assert.same({ 0, "n1\ttrue\n", "" }, ctl("my", "run", "--yes", "print(about.id, confirm 'Sure?')"))
    assert_fails(1, "use --yes", run("setsid", "--wait", kvctl.PATH, "--endpoints", url_of(w), "--timeout", "1m", "my",
      "run", "confirm 'Sure?'"))
    assert.same({ 0, "z,b\nstring x,nil\n", "" }, ctl("my", "run", "-o", "csv", "return my.echo 'x'"))
    local fill <const> = "for i = 1, 101 do kv.put('k' .. i, '') end return #kv.scan { limit = 100 }"
    assert.matches("^kvctl: kv.scan: the list is cut after 100 keys; raise limit", ctl("my", "run", fill)[3])
  end)

  it("are in the help", function()
    assert.matches("\nmy.copy%(from %[, to%]%) +Copies a key\n", statement("-e", "help")[2])
    assert.matches("^my.copy%(from %[, to%]%)\nCopies a key%.\n.*Needs a console with %-%-rw%.\n$",
      statement("-e", 'help "my.copy"')[2])
    for _, word in ipairs { "help", "--help" } do
      assert.matches("\n +my copy FROM %[TO%] +Copies a key\n", ctl(word)[2])
    end
    assert.matches("^Usage: kvctl my copy FROM %[TO%]", ctl("help", "my", "copy")[2])
  end)

  it("work over HTTP, where the hints still name the admin socket", function()
    assert.same({ 0, "1\n", "" }, run(process.self(), "--console", url_of(w), "-e", 'my.run "return 1"'))
    assert_fails(1, "raft.log needs the admin socket", run(process.self(), "--console", url_of(w), "-e", "raft.log()"))
  end)

  it("are completed by Tab, and stay in the help after the node has restarted", function()
    local node <close> = child.node { "--data", w.dir.path .. "/data" }
    local t <close> = terminal.start({ process.self(), "--console", w.dir.path .. "/data", "--rw" },
      { HOME = w.dir.path, KVSERVER_COMMANDS = path })
    t:expect "# "
    t:press "my.ru\t'return 6 * 7'\n"
    t:expect "42"
    t:press "node.restart()\n"
    assert(task.wait_until(function() return select(2, node.stdout:gsub("ready", "")) == 2 end, 60000))
    t:expect "again"
    t:press "help 'my.echo'\n"
    t:expect "Shows its arguments"
  end)

  for source, message in pairs {
    ["return {\n{ name = }"] = "mine.lua:2: unexpected symbol",
    ["\nreturn kv.get 'a'"] = "mine.lua:2: attempt to index a nil value",
    ["return { name = 'a', summary = 's', run = print }"] = "mine.lua: expected the file to return a list of commands",
    ["local a = 1"] = "mine.lua: expected the file to return a list of commands",
    ["return { 5 }"] = "mine.lua: command 1: expected a table",
    ["return {\n{ name = 'a', run = function() end } }"] = "mine.lua:2: command 1: summary: ",
    ["return { { name = 'a', summary = 's', write = true, run = print } }"] = "(did you mean writes?)",
    ["return { { name = 'a-b', summary = 's', run = print } }"] = 'command 1: name: expected letters, digits and "_"',
    ["local c = { name = 'a', summary = 's', run = print } return { c, c }"] = "command 2: name: another command",
    ["return { { name = 'a', summary = 's', arguments = { '[a]', 'b' }, run = print } }"] = "optional arguments last",
    ["return { { name = 'a', summary = 's', arguments = { 'a...' }, run = print } }"] = "arguments: expected a name",
  } do
    it("give way to the built-in commands if the file is " .. source:gsub("\n", " "), function()
      w.dir:write("mine.lua", source)
      local result <const> = statement("-e", "kv.count(), my")
      assert.same({ 0, "0\nnil\n" }, { result[1], result[2] })
      assert.matches(message, result[3], 1, true)
    end)
  end

  it("need an absolute path of an existing file, which kvctl reads only for them and for its help", function()
    path = "mine.lua"
    assert.same({ 0, "", "" }, ctl "ls")
    assert_fails(2, 'KVSERVER_COMMANDS: expected an absolute path, got "mine.lua"', ctl("my", "copy", "a"))
    path = w.dir.path .. "/none.lua"
    assert_fails(1, "none.lua: No such file", statement("-e", "my.echo()"))
    path = nil
    assert_fails(2, "your own commands need a valid file in KVSERVER_COMMANDS", ctl("my", "copy", "a"))
    assert_fails(1, "your own commands need a valid file in KVSERVER_COMMANDS", statement("-e", "my.echo()"))
  end)

  it("are not loaded by a node or its hooks", function()
    w.dir:write("mine.lua", 'print "was loaded" return {}')
    w.dir:write("hooks.lua", 'print("my is", my)')
    local node <close> = child.node({ "--memory", "--hooks", w.dir.path .. "/hooks.lua" },
      { env = { KVSERVER_COMMANDS = path } })
    assert(task.wait_until(function() return node.stderr:find "my is.*nil" end, 60000), node.stderr)
    assert.not_matches("was loaded", node.stdout .. node.stderr)
  end)
end)
