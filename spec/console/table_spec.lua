-- Walks the table of admin commands, so that a row cannot lack a part. commands_spec.lua runs the example of each row,
-- on the admin socket and over HTTP.
local admin_client = require "kvserver.admin_client"
local admin_commands = require "kvserver.admin.commands"
local client_signatures = require "kvserver.client.signatures"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local signature = require "kvserver.base.signature"
local verbs = require "kvserver.tools.ctl.verbs"

local FOLDER <const> = "lua/kvserver/admin/commands"
local TEXTS <const> = { items = "string" }

local VERB <const> = { fields = {
  name = "string", aliases = TEXTS, summary = "string", help = "string", words = "string", parameters = "table",
  options = "table", more_flags = "table", check = "function", takes_command = "boolean", reads_stdin = "boolean",
  is_bulk = "boolean", connects_itself = "boolean", brief = "string", prints_summary = "boolean",
  prints_secret = "boolean", run = "function",
} }

local ROW <const> = { signature.required("row", {
  needs = { "name", "takes", "summary", "help", "returns", "example" },
  fields = {
    name = "string", takes = "table", arguments = "string", summary = "string", help = "string", returns = "string",
    example = "string", columns = TEXTS, completes = { choices = { "command", "level", "node", "option" } },
    writes = "boolean", faults = "boolean", prints = "boolean", shows = "boolean",
    output = { choices = { "whole", "part" } },
    on_node = "function", in_console = "function", cut = "function", over_http = "function", no_http = "string",
    only_reads = "function", is_brief = "function",
    kvctl = VERB, no_kvctl = "string",
  },
}) }

-- Calls `check(row, expect)` for each row. `expect(condition, what)` records a problem of this row.
local function each_row(check)
  local problems <const> = {}
  for _, row in ipairs(admin_commands.rows) do
    check(row, function(condition, what)
      if not condition then problems[#problems + 1] = ("%s: %s"):format(row.name, what) end
    end)
  end
  assert.same({}, problems)
end

local function is_reason(text)
  return text ~= nil and text:find "%S+ %S+ %S" ~= nil
end

local function verb_of(row)
  for _, verb in ipairs(verbs.list) do
    if verb.row == row then return verb end
  end
end

describe("the table of admin commands", function()
  it("has the rows of each file in lua/kvserver/admin/commands", function()
    local count = 0
    for _, name in ipairs(files.names(FOLDER)) do
      for _, row in ipairs((require("kvserver.admin.commands." .. name:match "^(.*)%.lua$"))) do
        assert(admin_commands.by_name[row.name] == row,
          ("%s: the name occurs twice, or %s is missing in SUBJECTS"):format(row.name, name))
        count = count + 1
      end
    end
    assert.equal(#admin_commands.rows, count)
  end)

  it("has a command for each write of kvserver.client", function()
    local source, writes = "", 0
    for _, name in ipairs(files.names(FOLDER)) do source = source .. directory.read_file(FOLDER .. "/" .. name) end
    for name, parameters in pairs(client_signatures.methods) do
      if parameters[1] and (parameters[#parameters].kind.fields or {}).seq then
        local is_used <const> = source:find("node:http():" .. name .. "(", 1, true) ~= nil
        assert(is_used, name .. ": expected a row that calls it")
        writes = writes + 1
      end
    end
    assert.is_true(writes > 1)
  end)
end)

describe("each row of the admin commands", function()
  it("has a complete description, and no unknown field", function()
    each_row(function(row, expect)
      local problem <const> = signature.problem(ROW, row)
      expect(not problem, problem)
      expect(problem or row.example:find(row.name, 1, true), "the example does not use the command")
    end)
  end)

  it("runs on the node or in the console", function()
    each_row(function(row, expect)
      expect(row.on_node or row.in_console, "expected on_node or in_console")
      expect(row.on_node or not row.faults, "only on_node can check `faults`")
      expect(row.in_console or not row.shows, "only in_console can show results")
      expect(not (row.cut and row.shows), "a command that shows its results has none to cut")
    end)
  end)

  it("works over HTTP, or says why not", function()
    each_row(function(row, expect)
      expect(not row.on_node or row.over_http or is_reason(row.no_http), "expected over_http, or a reason in no_http")
      expect(not (row.over_http and row.no_http), "over_http and no_http exclude each other")
      expect(row.on_node or not (row.over_http or row.no_http), "over_http and no_http need on_node")
    end)
  end)

  it("is a verb of kvctl, or says why not", function()
    each_row(function(row, expect)
      local verb <const> = verb_of(row)
      expect(verb or is_reason(row.no_kvctl or row.no_http), "expected a verb, or a reason in no_kvctl")
      expect(verb or not row.kvctl, "the field kvctl is not used")
      expect(not (row.no_http and row.no_kvctl), "no_http already excludes kvctl")
      for _, name in ipairs(verb and { verb.name, table.unpack(row.kvctl and row.kvctl.aliases or {}) } or {}) do
        expect(verbs.by_name[name] == verb, ("kvctl %s runs another command"):format(name))
      end
    end)
  end)

  it("explains each of its flags in kvctl, and prints a field that its result has", function()
    each_row(function(row, expect)
      local verb <const> = verb_of(row) or { flags = {} }
      for _, flag in ipairs(verb.flags) do expect(flag.help, flag.flag .. " has no help in kvctl.options") end
      local columns <const> = { [""] = true }
      for _, column in ipairs(row.columns or {}) do columns[column] = true end
      expect(columns[verb.brief or ""], "kvctl.brief is not one of the columns")
    end)
  end)

  it("has `writes` if its example appends to the log", function()
    local w <close> = console.world { enable_faults = true }
    local c <close> = w:console { rw = true }
    c:run "kv.put('greeting', 'hello')"
    each_row(function(row, expect)
      if row.writes then return end
      local before <const> = w.node:status().last_index
      c:run((row.example:gsub("/var/backups", w.dir.path)))
      expect(w.node:status().last_index == before, "a read-only console would allow this write")
    end)
  end)

  it("reaches a console with its description, and without the rest", function()
    local w <close> = console.world()
    local socket <close> = assert(admin_client.connect(w.path, 60000))
    local sent <const> = assert(socket:call("attach", "user", 1)).commands
    for i, row in ipairs(admin_commands.rows) do
      local described <const> = {}
      for name, value in pairs(row) do described[name] = type(value) ~= "function" and value or nil end
      described.takes, described.no_http, described.kvctl, described.no_kvctl = nil, nil, nil, nil
      described.output = nil
      assert.same(described, sent[i])
    end
  end)
end)
