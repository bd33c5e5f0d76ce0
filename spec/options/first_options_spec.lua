-- Tests what a new user writes into command lines and files: each input works, or its message leads to the right one.
local child = require "spec.support.child"
local cli = require "kvserver.tools.cli"
local config_file = require "kvserver.node.config_file"
local console = require "spec.support.console"
local ctl = require "kvserver.tools.ctl"
local directory = require "spec.support.directory"
local options = require "kvserver.node.options"
local values = require "kvserver.base.values"

local function flags_problem(...)
  return (select(2, cli.read { ... }))
end

local function read_file(text)
  local file <close> = child.file(text)
  local given <const>, why = config_file.load(file.path, {})
  return given or why:sub(#file.path + 2)
end

describe("a configuration file in the place of a script", function()
  it("gets the right command and the exit code 2", function()
    for _, word in ipairs { "lua/install/cluster.lua", "--script=lua/install/cluster.lua" } do
      local result <const> = child.run { word, "--id", "n1" }
      assert.equal(2, result.code)
      assert.matches("run: kvserver --config lua/install/cluster.lua --id n1\n", result.stderr, 1, true)
    end
    assert.equal(2, child.run_script "\xEF\xBB\xBF#!/usr/bin/kvserver\r\nreturn { memory = true }\r\n".code)
    assert.matches("write --config", flags_problem("--id", "n1", "cluster.lua"), 1, true)
  end)

  local function is_refused(text, ...)
    return config_file.is_configuration(assert(load(text)), { ... })
  end

  it("is recognized in each form, and with mistakes", function()
    for _, text in ipairs {
      "return { id = 'n1' }", "return { data = 'kvdata' }", "return { peers = { 'n1=a:1' } }",
      "return { nodes = { n1 = { data = 'a' } } }", "local c = {} c.listen = os.getenv 'NONE' or 'a:1' return c",
      "local function make() return { tokens = true } end return make()", "return { listen = 7000 }",
      "return { port = 7000, data_dir = 'a' }", "return { listen = 'a:1', colour = 'red' }",
    } do assert.is_true(is_refused(text), text) end
    assert.is_true(is_refused("return {}", "--id=n1"))
  end)

  it("is not a module or a script that returns a table", function()
    for _, text in ipairs {
      "return {}", "return { 1, 2 }", "return { id = 7, name = 'x' }", "return { id = 'a', colour = 'red' }",
      "return { data = { 1 } }", "return { nodes = 3, seed = 1 }", "return { version = '1.0', json = true }",
      "return { listen = 'a:1', start = function() end }", "print 'started' return { listen = 'a:1' }",
      "require 'kvserver.json' return { listen = 'a:1' }", "return 'listen'",
    } do assert.is_false(is_refused(text), text) end
    assert.is_false(is_refused("return {}", "--seed", "1"))
    assert.same({ code = 0, signal = 0, stdout = "--id\n", stderr = "" },
      child.run({ "-", "--id", "n1" }, "print(arg[1]) return { id = arg[2] }"))
    assert.equal(0, child.run_script "string, pairs = nil, nil".code)
  end)
end)

describe("a size", function()
  local parse <const> = values.size(1, 1 << 50)

  it("is a number of bytes, or has a unit", function()
    for text, bytes in pairs {
      [7] = 7, [2 ^ 20] = 1 << 20, ["7"] = 7, ["7B"] = 7, ["4KiB"] = 4096, ["4MiB"] = 4 << 20, ["4 mib"] = 4 << 20,
      ["1.5GiB"] = 3 << 29, ["2TiB"] = 2 << 40, ["1.1kB"] = 1100, ["4MB"] = 4000000, ["4.35GB"] = 4350000000,
    } do assert.same({ bytes, "integer" }, { parse(text), math.type(parse(text)) }) end
  end)

  it("is refused with the cause", function()
    for _, text in ipairs { "4M", "4 megs", "-1MiB", "1,5MiB", "4MiB ", "1e3B" } do
      assert.matches("a size such as 4MiB", select(2, parse(text)), 1, true)
    end
    for _, text in ipairs { "0MiB", "1025TiB", "18446744073709551617B", ("9"):rep(400) .. "B" } do
      assert.matches("^a size from 1 to", select(2, parse(text)))
    end
    assert.same({ nil, "a whole number of bytes" }, { parse "1.5B" })
  end)

  it("can have a unit in each option of bytes, as a flag and in a file", function()
    local count = 0
    for _, row in ipairs(options.rows) do
      if row.name:find "%-bytes$" then
        local text <const>, bytes <const> = table.unpack(row.key == "max_key_bytes" and { "2KiB", 2048 }
          or { "2MiB", 2 << 20 })
        assert.equal(bytes, cli.read { row.flag, text }[row.key])
        assert.same({ [row.key] = bytes }, read_file(("return { %s = %q }"):format(row.key, text)))
        count = count + 1
      end
    end
    assert.is_true(count > 1)
  end)

  it("can have a unit in the configuration of a scenario, in each world", function()
    for _, world in ipairs { "sim", "inproc", "child" } do
      local result <const> = child.run({ "-", world }, [[
        local c <close> = require("kvserver.scenario").cluster {
          world = arg[1], nodes = 1, config = { max_value_bytes = "1KiB", segment_bytes = "64KiB" },
        }
        c:start()
        local client <const> = c:client()
        print(client:put("a", ("x"):rep(1024)).ok, client:put("a", ("x"):rep(1025)).ok)]])
      assert.same({ "true\tfalse\n", "" }, { result.stdout, result.stderr })
    end
  end)

  it("can have a unit in config.set, which refuses too little memory for the node's own Lua code", function()
    local dir <close> = directory.new()
    local _ <close> = child.node { "--data", dir.path .. "/data" }
    local c <close> = console.attach(dir.path .. "/data/admin.sock", { rw = true })
    assert.equal(64 << 20, c:run "config.set('script_memory_bytes', '64MiB').new")
    assert.matches("expected 0, or at least 1048576", c:fail "config.set('script_memory_bytes', '64KiB')")
  end)
end)

describe("the name that another program has for an option", function()
  it("leads to ours, as a flag and in a file", function()
    for name, ours in pairs { port = "listen", data_dir = "data", node_id = "id", initial_cluster = "peers" } do
      for _, flag in ipairs { "--" .. name, "--" .. name:gsub("_", "-") } do
        assert.equal(("%s: unknown option (did you mean --%s?)"):format(flag, ours), flags_problem(flag, "1"))
      end
      assert.equal(("1: %s: unknown option (did you mean %s?)"):format(name, ours),
        read_file(("return { %s = 1 }"):format(name)))
    end
    assert.equal("1: nodes.n1.port: unknown option (did you mean listen?)",
      read_file "return { nodes = { n1 = { port = 1 } } }")
    assert.equal("-h: unknown option (did you mean --help?)", flags_problem "-h")
  end)
end)

describe("a typographic character", function()
  it("is refused in the name of an option or a command, and in a value that has a syntax", function()
    assert.matches("--id\u{a0}n1: unknown option", flags_problem "--id\u{a0}n1", 1, true)
    assert.matches('got "\u{201c}info\u{201d}"', flags_problem("--log-level", "\u{201c}info\u{201d}"), 1, true)
    assert.matches('got "4\u{a0}MiB"', read_file "return { max_value_bytes = '4\u{a0}MiB' }", 1, true)
    assert.matches("^1: unexpected symbol", read_file "return { id = \u{201c}a\u{201d} }")
    assert.is_nil((ctl.read { "put\u{a0}a", "b" }))
    assert.is_nil((ctl.read { "put", "a\u{a0}b" }))
  end)

  it("is refused if it turns an option into a word, unless the word follows --", function()
    for _, word in ipairs { "\u{2013}ttl", "\u{2212}ttl", "\u{2014}ttl=5s", "\u{2013}\u{2013}ttl\u{a0}5s" } do
      assert.matches(word .. ": has a typographic dash", select(2, ctl.read { "put", "a", word }), 1, true)
      assert.same({ "a", word }, ctl.read { "put", "--", "a", word }.values)
    end
  end)

  it("is refused at the edge of an option's value, unless KVSERVER_VERBATIM is set", function()
    for _, value in ipairs { "\u{201c}a\u{201d}", "\u{2018}a", "a\u{a0}", "a\u{a0}--memory", "\u{2013}memory" } do
      assert.matches("includes a typographic", flags_problem("--data", value), 1, true)
      assert.matches("includes a typographic", flags_problem("--data=" .. value), 1, true)
    end
    local result <const> = child.run({ "--print-config", "--data", "\u{201c}a" }, nil, { KVSERVER_VERBATIM = "1" })
    assert.same({ 0, "" }, { result.code, result.stderr })
    assert.matches("\u{201c}a", result.stdout, 1, true)
  end)

  it("has no override with an invalid value", function()
    local result <const> = child.run({ "--print-config" }, nil, { KVSERVER_VERBATIM = "maybe" })
    assert.equal(2, result.code)
    assert.matches('KVSERVER_VERBATIM: expected 1 or 0, got "maybe"', result.stderr, 1, true)
  end)

  it("is accepted in keys, values and ordinary text", function()
    for _, text in ipairs {
      "Ann\u{2019}s \u{2013} data", "\u{2014}", "\u{2013}5\u{a0}\u{b0}C", "say \u{201c}a\u{201d}",
      "\u{ab}a\u{bb}/",
    } do
      assert.equal(text, ctl.read { "get", "a", "--default", text }.given.default)
    end
    for _, text in ipairs { "\u{201c}a\u{201d}", "\u{2013}5\u{a0}\u{b0}C", "\u{2014}help me", "a\u{a0}" } do
      assert.same({ text, text }, ctl.read { "put", text, text }.values)
    end
  end)
end)
