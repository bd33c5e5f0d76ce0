-- Tests the completion of options in bash. Like bash, the specs source the completion script and call its function
-- with the words of the command line.

local child = require "spec.support.child"
local completion = require "lua.install.completion"
local directory = require "spec.support.directory"
local options = require "kvserver.node.options"
local process = require "kvserver.process"

local ASK <const> = [[
source "$1"; shift
COMP_WORDS=("$@") COMP_CWORD=$(($# - 1))
_kvserver
[ ${#COMPREPLY[@]} = 0 ] || printf '%s\n' "${COMPREPLY[@]}"
]]

local script <const> = child.file(completion.text())

local function complete(words, cwd)
  local result <const> = process.run {
    args = { "bash", "--norc", "-uc", ASK, "bash", script.path, "kvserver", table.unpack(words) }, cwd = cwd,
    timeout_ms = 20000,
  }
  assert.equal("", result.stderr)
  local completions = {}
  for line in result.stdout:gmatch "[^\n]+" do completions[#completions + 1] = line end
  table.sort(completions)
  return completions
end

-- Returns the sorted flags of the options for which wanted(row) is true. Without `wanted`, returns all flags.
local function flags(wanted)
  local list = {}
  for _, row in ipairs(options.rows) do
    if not wanted or wanted(row) then list[#list + 1] = "--" .. row.name end
  end
  table.sort(list)
  return list
end

describe("completion", function()
  local home

  setup(function()
    home = directory.new()
    home:write("script.lua", "")
    home:write("notes.txt", "")
    assert(require("luv").fs_mkdir(home.path .. "/data", 448))
  end)

  teardown(function()
    home:remove()
    os.remove(script.path)
  end)

  it("offers every option", function()
    assert.same(flags(), complete { "--" })
    assert.same({ "--max-body-bytes", "--max-connections", "--max-data-bytes", "--max-key-bytes", "--max-memory-bytes",
      "--max-txn-ops", "--max-value-bytes" },
      complete { "--memory", "--id", "--data", "--max-" })
  end)

  it("offers the choices of an option that has a fixed set of values", function()
    assert.same({ "debug", "error", "info", "warn" }, complete { "--log-level", "" })
    assert.same({ "readindex" }, complete { "--memory", "--read-policy", "r" })
    local with_choices <const> = flags(function(row) return row.choices end)
    assert.equal(6, #with_choices)
    for _, flag in ipairs(with_choices) do assert.is_true(#complete { flag, "" } > 0, flag) end
  end)

  it("also offers the values of an option after =", function()
    assert.same({ "json", "logfmt" }, complete { "--log-format", "=" })
    assert.same({ "json" }, complete { "--log-format", "=", "j" })
    assert.same({ "--memory" }, complete { "--log-format", "=", "json", "--mem" })
  end)

  it("offers directories or files for options that take a path", function()
    for _, flag in ipairs { "--data", "--inspect" } do assert.same({ "data" }, complete({ flag, "" }, home.path)) end
    for _, flag in ipairs { "--config", "--admin-socket" } do
      assert.same({ "data", "notes.txt", "script.lua" }, complete({ flag, "" }, home.path))
    end
  end)

  it("offers nothing for options whose value is neither a choice nor a path", function()
    local function is_open(row)
      return row.argument and not row.choices and not row.completes
    end
    for _, flag in ipairs(flags(is_open)) do assert.same({}, complete({ flag, "" }, home.path)) end
  end)

  it("offers Lua files as the script to run, with and without --script", function()
    assert.same({ "data", "script.lua" }, complete({ "--script", "" }, home.path))
    assert.same({ "data", "script.lua" }, complete({ "--seed", "3", "" }, home.path))
  end)

  it("offers only scenario options after the name of a script", function()
    for _, before in ipairs { { "--script", "script.lua" }, { "--script", "=", "script.lua" }, { "script.lua" } } do
      local at <const> = #before + 1
      before[at] = "--se"
      assert.same({ "--seed", "--seeds", "--server" }, complete(before))
      before[at] = "--mem"
      assert.same({}, complete(before))
    end
    assert.same({ "child", "external", "inproc", "sim" }, complete { "script.lua", "--quiet", "--world", "" })
    assert.same({ "--world" }, complete { "script.lua", "--only", "x", "--w" })
    assert.same({}, complete({ "script.lua", "--seeds", "" }, home.path))
    assert.same({ "data" }, complete({ "script.lua", "--report", "" }, home.path))
  end)

  it("offers the console's own options after --console, and directories as the target", function()
    local own <const> = {}
    for i, row in ipairs(require("kvserver.tools.console.options").rows) do own[i] = row.flag end
    table.sort(own)
    assert.same(own, complete { "--console", "-" })
    assert.same({ "--keep-going" }, complete { "--console", "data", "--k" })
    assert.same({ "data" }, complete({ "--console", "" }, home.path))
    assert.same({ "data" }, complete({ "--console", "--rw", "-e", "1", "" }, home.path))
    assert.same({ "csv" }, complete { "--console", "data", "-o", "c" })
    assert.same({ "data", "script.lua" }, complete({ "--console", "data", "-f", "" }, home.path))
    assert.same({ "data", "notes.txt", "script.lua" }, complete({ "--console", "data", "" }, home.path))
    assert.same({}, complete({ "--console", "data", "-e", "" }, home.path))
  end)
end)
