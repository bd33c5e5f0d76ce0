-- Tests the inputs of the console: its command line, its history file and its target.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local history = require "kvserver.tools.console.history"
local options = require "kvserver.tools.console.options"
local console_node = require "kvserver.tools.session.node"
local program = require "kvserver.program"
local saved_log = require "spec.support.saved_log"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local function read(list, environment)
  for name, value in pairs(environment or {}) do uv.os_setenv(name, value) end
  local given <const>, why = options.read(list)
  for name in pairs(environment or {}) do uv.os_unsetenv(name) end
  return given, why
end

describe("the arguments of the console", function()
  it("are parsed into a target, an ordered list of code and scripts, and script arguments", function()
    local given <const> = read { "n1.data", "-e", "1", "-f", "x.lua", "-e", "-2", "--rw", "a", "--", "-b", "c" }
    assert.equal("n1.data", given.target)
    assert.same({ { flag = "-e", text = "1" }, { flag = "-f", text = "x.lua" }, { flag = "-e", text = "-2" } },
      given.programs)
    assert.same({ "a", "-b", "c" }, given.words)
    assert.is_true(given.rw)
    assert.same({ "b" }, read({ "-e", "1", "--", "b" }).words)
    assert.is_nil(read({ "--", "b" }).target)
  end)

  it("are taken from environment variables if the flag is not given", function()
    assert.equal("json", read({}, { KVSERVER_OUTPUT = "json" }).format)
    assert.equal("csv", read({ "-o", "csv" }, { KVSERVER_OUTPUT = "json" }).format)
    assert.equal(2.5, read({ "--timeout=2.5" }).timeout_s)
    assert.is_nil(read({}, { KVSERVER_OUTPUT = "" }).format)
  end)

  it("are refused with an error that names the invalid option", function()
    local cases <const> = {
      { { "--tmeout", "3" }, "--tmeout: unknown option (did you mean --timeout?)" },
      { { "-z" }, "-z: unknown option" },
      { { "-e" }, "-e: expected CODE" },
      { { "-o", "jsn" }, '-o: expected one of ' .. table.concat(options.formats, ", ") .. ', got "jsn"'
        .. " (did you mean json?)" },
      { { "--timeout", "0" }, '--timeout: expected more than 0 and at most 86400 seconds, got "0"' },
      { { "--rw=yes" }, '--rw: expected no value, true or false, got "yes"' },
      { {}, 'KVSERVER_TIMEOUT: expected more than 0 and at most 86400 seconds, got "soon"',
        { KVSERVER_TIMEOUT = "soon" } },
    }
    for _, case in ipairs(cases) do assert.same({ nil, case[2] }, { read(case[1], case[3]) }) end
  end)
end)

describe("the history of the console", function()
  it("stores entries of one or several lines in order, in a file that only its owner can read", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/history"
    local first <const> = history.open(path)
    for _, text in ipairs { "status()", "for i = 1, 2 do\n  print '\\n'\nend", "kv.get 'ä'" } do
      assert.is_true(first:add(text))
    end
    assert.same({ "status()", "for i = 1, 2 do\n  print '\\n'\nend", "kv.get 'ä'" }, history.open(path).entries)
    assert.equal(384, uv.fs_stat(path).mode & 511) -- rw-------
  end)

  it("makes an existing file accessible only to its owner", function()
    local dir <close> = directory.new()
    dir:write("history", "1\n")
    uv.fs_chmod(dir.path .. "/history", 420)
    assert.same({ "1" }, history.open(dir.path .. "/history").entries)
    assert.equal(384, uv.fs_stat(dir.path .. "/history").mode & 511)
  end)

  it("does not store an entry that repeats the previous one, begins with a space, or may contain a secret", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/history"
    local one <const> = history.open(path)
    assert.is_true(one:add "a")
    for _, text in ipairs { "a", " b", "", "TOKEN = 'x'", "login('me', {password=1})", ("x"):rep(20000) } do
      assert.is_false(one:add(text), text)
    end
    assert.is_false(history.open(path):add "a")
    assert.is_true(one:add "b" and one:add "a")
    assert.same({ "a", "b", "a" }, history.open(path).entries)
  end)

  it("keeps only the newest entries if there are too many", function()
    local dir <close> = directory.new()
    local lines <const> = {}
    for i = 1, history.ENTRIES_MAX + 501 do lines[i] = "entry " .. i .. "\n" end
    dir:write("history", table.concat(lines))
    local opened <const> = history.open(dir.path .. "/history")
    assert.equal(history.ENTRIES_MAX, #opened.entries)
    assert.equal("entry 502", opened.entries[1])
    assert.is_true(opened:add "newest")
    local again <const> = history.open(dir.path .. "/history").entries
    assert.same({ "entry 502", "newest" }, { again[1], again[#again] })
  end)

  it("loses no entry if several consoles write at once #long", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/history"
    local source <const> = [[
      local history, task = require "kvserver.tools.console.history", require "kvserver.task"
      local wait_until = task.wait_until -- a console stops waiting for the file after a second, which a stall can last
      function task.wait_until(condition) return wait_until(condition, 60000) end
      for i = 1, 200 do history.open(%q):add(("%s %%d"):format(i)) end]]
    local children <const> = {}
    for i, name in ipairs { "a", "b", "c" } do children[i] = child.spawn_script(source:format(path, name)) end
    for _, one in ipairs(children) do assert.equal(0, one:wait(60000).code) end
    local count <const> = { a = 0, b = 0, c = 0 }
    for _, text in ipairs(history.open(path).entries) do
      local name <const>, i = text:match "^(%a) (%d+)$"
      count[name] = count[name] + 1
      assert.equal(count[name], tonumber(i))
    end
    assert.same({ a = 200, b = 200, c = 200 }, count)
  end)

  it("works without its file if another process keeps the file locked", function()
    local dir <close> = directory.new()
    dir:write("history", "a\n")
    local fd <const> = assert(uv.fs_open(dir.path .. "/history", "a+", 384))
    local _ <close> = setmetatable({}, { __close = function() uv.fs_close(fd) end })
    assert(program.lock_file(fd))
    local opened <const> = history.open(dir.path .. "/history")
    assert.same({}, opened.entries)
    assert.is_true(opened:add "b" and opened:add "c")
    assert.equal("a\n", dir:read "history")
  end)

  it("warns once if a write fails, and goes on in memory", function()
    local dir <close> = directory.new()
    local warnings <close> = saved_log.capture_warnings()
    local opened <const> = history.open(dir.path .. "/history")
    local _ <close> = saved_log.replace(uv, "fs_write", function() return nil, "EIO: i/o error" end)
    assert.is_true(opened:add "a" and opened:add "b")
    assert.same({ ("the history is not saved: %s/history: i/o error"):format(dir.path) }, { table.unpack(warnings) })
  end)

  it("works without its file if the file cannot be opened", function()
    local none <const> = history.open "/nowhere/history"
    assert.same({}, none.entries)
    assert.is_true(none:add "a")
    assert.is_true(history.open(nil):add "a")
  end)
end)

describe("the target of a console", function()
  it("is the data directory of a running node, or an admin socket", function()
    local dir <close> = directory.new()
    local node <close> = child.node { "--data", dir.path }
    local named <close> = child.node { "--memory", "--id", "n7", "--admin-socket", dir.path .. "/s" }
    assert.equal(dir.path .. "/admin.sock", console_node.resolve(dir.path))
    assert.equal(dir.path .. "/admin.sock", console_node.resolve(dir.path .. "/"))
    assert.equal(dir.path .. "/admin.sock", console_node.resolve(dir.path .. "/admin.sock"))
    local found <const> = {}
    wait_until(function() -- one search omits a node that does not respond within a second
      for _, other in ipairs(console_node.nodes()) do
        if other.path:sub(1, #dir.path) == dir.path then found[other.id] = other.pid end
      end
      return found.n1 and found.n7
    end)
    assert.same({ n1 = node.pid, n7 = named.pid }, found)
  end)

  it("is refused with an error message if a console cannot attach to it", function()
    local dir <close> = directory.new()
    dir:write("file", "")
    local long <const> = dir.path .. "/" .. ("x"):rep(100)
    local cases <const> = {
      { "http://h:7000/kv", "expected a URL such as https://HOST:PORT, without a path", 2 },
      { dir.path .. "/none", "expected an existing data directory or socket", 3 },
      { dir.path, "no node runs there", 3 },
      { dir.path .. "/file", "not a socket", 2 },
      { long, "expected a path of up to 107 bytes", 2 },
    }
    for _, case in ipairs(cases) do
      local path <const>, why, code = console_node.resolve(case[1])
      assert.is_nil(path)
      assert.matches(case[2], why, 1, true)
      assert.equal(case[3], code)
    end
  end)
end)
