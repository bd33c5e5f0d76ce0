-- Tests tab completion in the console, and the hint that shows the arguments of a command.
local closed_port = require "spec.support.closed_port"
local complete = require "kvserver.tools.console.complete"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local uv = require "luv"

local COLUMNS <const> = 80

describe("completion", function()
  local w, c
  setup(function()
    w = console.world { peers = { n1 = "127.0.0.1:0", n2 = closed_port.ADDRESS } }
    c = w:console()
    c.environment.list = { first = 1, fn = print, ["no name"] = 2, nested = { deep = {} } }
    local function ran() error "ran" end
    c.environment.trap = setmetatable({}, { __index = ran, __pairs = ran })
    c.environment.name = "text"
  end)
  teardown(function()
    c:close()
    getmetatable(w).__close(w)
  end)

  -- Returns the text after Tab was pressed, and the list of candidates that is shown below the text.
  local function tab(text)
    local erased <const>, inserted, list = complete.complete(c, text, COLUMNS)
    return text:sub(1, #text - erased) .. inserted, list
  end

  -- Returns the candidates that are listed when Tab is pressed after this text.
  local function listed(text)
    local words <const> = {}
    for word in (select(2, tab(text)) or ""):gmatch "%S+" do words[#words + 1] = word end
    return words
  end

  local cases <const> = {
    { "raft.pe", "raft.peers" }, { "x = raft.pe", "x = raft.peers" }, { "kv.get(raf", "kv.get(raft" },
    { "list.fi", "list.first" }, { "list.nested.de", "list.nested.deep" }, { "list:f", "list:fn" },
    { "name:upp", "name:upper" }, { "help('raft.trans", "help('raft.transfer" },
    { "config.set(\"log_l", "config.set(\"log_level" }, { "log.level('d", "log.level('debug" },
    { "raft.transfer('n2", "raft.transfer('n2" }, { "fault.drop_next 'n2", "fault.drop_next 'n2" },
    { "whi", "while" },
  }
  for _, case in ipairs(cases) do
    it(("completes %q to %q"):format(case[1], case[2]), function() assert.equal(case[2], (tab(case[1]))) end)
  end

  it("lists the candidates in alphabetical order", function()
    local names <const> = {}
    for name in pairs(require("kvserver.admin.commands").by_name) do names[#names + 1] = name:match "^kv%.(.*)" end
    table.sort(names)
    assert.is_true(#names >= 10)
    assert.same(names, listed "kv.")
    assert.same({ "first", "fn", "nested" }, listed "list.")
    assert.same({ "n1", "n2" }, listed "fault.hold('n")
    assert.is_true(#listed "" > 40)
  end)

  it("completes nothing if no name matches, and never runs user code such as metamethods", function()
    for _, text in ipairs { "nothing.", "list.first.", "trap.x", "trap.", "zzz", "kv.get('", "f()." } do
      assert.same({ text }, { tab(text) })
    end
  end)

  it("shows the arguments of a command as a hint", function()
    for text, expected in pairs {
      ["kv.delete"] = "(key | {all=, dry_run=, prefix=} [, {if_match=, if_none_match=}])",
      ["x = kv.cas("] = "key, expected, value)", ["\\w"] = " COLUMNS", ["config"] = "()",
    } do
      assert.equal(expected, complete.hint(c.node.commands, text))
    end
    for _, text in ipairs { "kv.putt", "help('kv.put", "list.fn", "" } do
      assert.is_nil(complete.hint(c.node.commands, text), text)
    end
  end)

  it("completes file names in a string that begins like a path", function()
    local dir <close> = directory.new()
    for _, name in ipairs { "one", "onto", ".hidden", "it's", "\27[2J" } do dir:write(name, "") end
    assert(uv.fs_mkdir(dir.path .. "/only", 448))
    for _, before in ipairs { "'", 'f("', "f('a', '" } do
      before = before .. dir.path .. "/"
      assert.equal(before .. "on", (tab(before)))
      assert.same({ dir.path .. "/one", dir.path .. "/only/", dir.path .. "/onto" }, listed(before .. "on"))
      assert.equal(before .. "onto", (tab(before .. "ont")))
      assert.equal(before .. ".hidden", (tab(before .. ".")))
      assert.equal(before .. "z", (tab(before .. "z")))
    end
  end)
end)
