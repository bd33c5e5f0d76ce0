-- Tests what a new user types into the console: each line works, or leads to the right command.
local child = require "spec.support.child"
local console = require "spec.support.console"
local ctl = require "kvserver.tools.ctl"
local json = require "kvserver.json"
local phrases = require "kvserver.tools.session.phrases"

-- Runs a console with these lines as its input. Returns the exit code, the output and the messages.
local function typed(target, lines, ...)
  local result <const> = child.run({ "--console", target, "--rw", "--keep-going", ... }, table.concat(lines, "\n"))
  return { result.code, result.stdout, result.stderr }
end

describe("the name of a command without brackets", function()
  it("runs the command, also in a group, as a group, and at another node", function()
    local w <close> = console.world()
    local bare <const> = typed(w.path, {
      "kv.put('a', '1')", "health", "kv.count;", "= kv.scan", "cluster -- the members", "other = connect(arg[1])",
      "other.kv.count",
    }, w.path)
    assert.same(typed(w.path, { "health()", "kv.count()", "kv.scan()", "cluster()", "1" })[2]:gsub("%d+", "N"),
      (bare[2]:match "\n(.*)":gsub("%d+", "N")))
    assert.same({ 0, "" }, { bare[1], bare[3] })
    assert.equal("leader", json.decode(child.run({ "--console", w.path, "-e", "status" }).stdout).role)
  end)

  it("explains a group, and fails for a command that needs arguments or the right to write", function()
    local w <close> = console.world()
    assert.same(typed(w.path, { "help 'lease'" }), typed(w.path, { "lease" }))
    assert.same({ 1, "", "kvserver: stdin:1: kv.get: key: expected a string, got nil\n" }, typed(w.path, { "kv.get" }))
    assert.matches("example: kv.get('greeting')", typed(w.path, { "kv.get(a)" }, "-i", "-X")[3], 1, true)
    assert.matches("read%-only", child.run({ "--console", w.path, "-e", "raft.snapshot" }).stderr)
  end)

  it("is still a value in an expression, and a variable of the user keeps its meaning", function()
    local w <close> = console.world()
    assert.same({ 0, "function\n5\nnil\n3\nnil\n", "" }, typed(w.path, {
      "type(status)", "status = 5", "status", "count = kv.get 'none'", "count", "keys = 6", "keys /", "2", "x",
    }))
  end)
end)

describe("a command of kvctl, etcdctl or redis-cli", function()
  local STATEMENTS <const> = {
    { "set a 1", 'kv.put("a", "1")' }, { "SET b 'x y'", 'kv.put("b", "x y")' }, { "get a", 'kv.get("a")' },
    { 'get "a"', 'kv.get("a")' }, { "get /a", 'kv.get("/a")' }, { "kv.get a", 'kv.get("a")' },
    { "etcdctl get --prefix a", 'kv.scan("a")' },
    { "get --prefix a", 'kv.scan("a")' }, { "keys *", "kv.scan()" },
    { "keys user:*", 'kv.scan("user:")' }, { "ls", "kv.scan()" },
    { "scan 0", "kv.scan()" },
    { "scan 0 match a*", 'kv.scan("a")' }, { "mget a b", 'kv.mget({ "a", "b" })' },
    { "mset a 1 end 2", 'kv.mput({ ["end"] = "2", a = "1" })' }, { "incrby n 5", 'kv.add("n", 5)' },
    { "mdel x y", 'kv.mdelete({ "x", "y" })' },
    { "decr n", 'kv.add("n", -1)' }, { "setex t 10 v", 'kv.put("t", "v", { ttl = "10s" })' },
    { "setnx new v", 'kv.put("new", "v", { if_none_match = "*" })' }, { "del a", 'kv.delete("a")' },
    { "del a/ --prefix", 'kv.delete({ prefix = "a/" })' }, { "flushall", 'kv.delete({ all = true })' },
    { "dbsize", "kv.count()" }, { "info", "status()" }, { "status all", 'status("all")' },
    { "member list", "cluster()" }, { "endpoint health", "health()" }, { "lease grant 60", 'lease.grant("60s")' },
    { "status.role", "status().role" },
  }

  it("changes nothing, and leads to a statement that works", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    local lines <const>, expected <const>, hints <const> = {}, {}, {}
    for i, case in ipairs(STATEMENTS) do lines[i], expected[i] = case[1], case[2] end
    local result <const> = typed(w.path, lines)
    for hint in result[3]:gmatch "\ndid you mean ([^\n]*)%?\n" do hints[#hints + 1] = hint end
    assert.same({ 1, "", expected, 0 }, { result[1], result[2], hints, c:run "kv.count()" })
    for _, hint in ipairs(hints) do c:run(hint) end
  end)

  it("leads to the name of the command if it is a call, or if its words do not fit", function()
    local w <close> = console.world()
    local names <const> = {}
    for name in typed(w.path, {
      "get('a')", "kv.set('a', '1')", "kv.del('a')", "kv.keys()", "kv.keys", "member.list()", "set a 1 ex 10",
      "del a b", "keys *a", "put a b --lease=1", "cluster.ad()", "stauts",
    })[3]:gmatch "\ndid you mean ([^?]*)%?" do names[#names + 1] = name end
    assert.same({
      "kv.get", "kv.put", "kv.delete", "kv.scan", "kv.scan", "cluster", "kv.put", "kv.delete", "kv.scan", "kv.put",
      "cluster.add", "status",
    }, names)
    assert.is_nil(phrases.translate "for i = 1 do")
  end)

  it("is understood by help, and the words that leave other consoles work", function()
    local w <close> = console.world()
    assert.same(typed(w.path, { "help kv.put", "help kv.put", "help kv.scan", "help kv.delete", "\\help" }),
      typed(w.path, { "help set", "help 'kv.set'", "help keys", "? del", ".help", ":q", "error 'not reached'" }))
    assert.matches("cluster.add(", typed(w.path, { "help cluster" })[2], 1, true)
    local messages <const> = typed(w.path, { "clear", "kv('a')", "select a from b" }, "-i", "-X")[3]
    for _, hint in ipairs { "Ctrl-L", 'help("kv")', "the console runs Lua" } do
      assert.matches(hint, messages, 1, true)
    end
  end)

  it("leads to the verb of kvctl", function()
    for line, message in pairs {
      keys = "keys: unknown command (did you mean ls?)",
      ["endpoint health"] = "endpoint: unknown command (did you mean health?)",
      ["mget a b"] = "mget: unknown command; the console has kv.mget (kvserver --console)",
      ["--cacert ca.pem get a"] = "--cacert: unknown option (did you mean --ca?)",
      ["get a --port 1"] = "--port: unknown option (did you mean --endpoints?)",
    } do
      local words <const> = {}
      for word in line:gmatch "%S+" do words[#words + 1] = word end
      assert.equal(message, (select(2, ctl.read(words))))
    end
  end)
end)

describe("kv.mget, kv.mput and kv.mdelete", function()
  it("work on the admin socket and over HTTP, with any bytes and with missing keys", function()
    local w <close> = console.world()
    for _, target in ipairs { w.path, "127.0.0.1:" .. w.node:port() } do
      assert.same({ 0, '{"a":"1","b":{"base64":"/w=="}}\n{}\n2\n"1"\n', "" }, typed(target, {
        "at = kv.mput { a = '1', b = '\\xff' }.index", "kv.mget { 'b', 'none', 'a' }", "kv.mget { 'none' }",
        "kv.mdelete { 'a', 'none', 'b' }.deleted", "kv.mget({ 'a' }, { at = at }).a",
      }, "-o", "json"))
    end
    assert.same({ 0, "(none)\n", "" }, typed(w.path, { "kv.mget { 'none' }" }, "-o", "table"))
  end)
end)

describe("kv.update", function()
  it("returns the new value, and needs --rw", function()
    local w <close> = console.world()
    local statement <const> = "kv.update('a', function(old) return (old or '') .. 'x' end)"
    assert.matches("read-only", child.run({ "--console", w.path, "-e", statement }).stderr, 1, true)
    assert.same({ 0, "x\nxx\n", "" }, typed(w.path, { statement, statement }))
  end)
end)

describe("a command that needs the admin socket", function()
  it("says so in a console with a URL", function()
    local w <close> = console.world()
    local messages <const> = typed("127.0.0.1:" .. w.node:port(), { "raft.log()", "config", "fault.get()" })[3]
    for _, name in ipairs { "raft.log", "config", "fault.get" } do
      assert.matches("\n" .. name .. " needs the admin socket", messages, 1, true)
    end
  end)
end)

describe("a field of a group of commands", function()
  it("does not pretend to store a key or to set an option", function()
    local w <close> = console.world()
    assert.same({ 1, "nil\n0\n", [[
kvserver: stdin:1: kv.foo = ... does not store a key; use kv.put("foo", "bar")
kvserver: stdin:2: kv["a b"] = ... does not store a key; use kv.put("a b", "1")
kvserver: stdin:3: kv.foo = nil does not delete a key; use kv.delete("foo")
kvserver: stdin:4: kv.user = ... does not store a key; use kv.put("user", VALUE)
kvserver: kv.count = ... does not store a key; use kv.put("count", "5")
kvserver: stdin:6: config.log_level = ... does not set an option; use config.set("log_level", "debug")
kvserver: log.level = ... does not run the command; use log.level("debug")
kvserver: stdin:8: kv.foo = ... does not store a key; use kv.put("foo", "bar")
kvserver: kv.foo does not read a key; use kv.get("foo")
]] }, typed(w.path, {
      "kv.foo = 'bar'", "kv['a b'] = 1", "kv.foo = nil", "kv.user = { name = 'x' }", "kv.count = 5",
      "config.log_level = 'debug'", "log.level = 'debug'", "connect(arg[1]).kv.foo = 'bar'", "kv.foo", "kv.count",
    }, w.path))
  end)

  it("can be a function of the user", function()
    local w <close> = console.world()
    assert.same({ 0, "7\n8\n", "" }, typed(w.path, {
      "function kv.seven() return 7 end", "kv.seven()", "kv.count = function() return 8 end", "kv.count()",
    }))
  end)

  it("cannot be data in an admin script either", function()
    local w <close> = console.world()
    for code, advice in pairs { ["kv.prefix = 'app/'"] = '"prefix", "app/"', ["kv.count = 5"] = '"count", "5"' } do
      local script <close> = child.file(code)
      local result <const> = typed(w.path, {}, "-f", script.path)
      assert.equal(1, result[1])
      assert.matches("does not store a key; use kv.put(" .. advice .. ")", result[3], 1, true)
    end
  end)
end)
