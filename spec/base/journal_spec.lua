local directory = require "spec.support.directory"
local process = require "kvserver.process"
local uv = require "luv"

-- Runs the program, and returns its stderr without timestamps. JOURNAL_STREAM names the device and the inode of stderr,
-- or is the result of `options.stream` for these two.
local function stderr_of(options)
  local dir <close> = directory.new()
  local path <const>, program <const> = dir.path .. "/stderr", dir.path .. "/" .. (options.name or "kvserver")
  dir:write("stderr", "")
  assert(uv.fs_symlink(process.self(), program))
  local about <const> = assert(uv.fs_stat(path))
  local stream <const> = options.stream or function(device, inode) return device .. ":" .. inode end
  process.run {
    args = { program, table.unpack(options) }, cwd = dir.path, stdin = options.stdin, stderr = { path = path },
    env = { JOURNAL_STREAM = stream(about.dev, about.ino) },
  }
  return (dir:read("stderr"):gsub("ts=%S+ ", ""):gsub('"ts":"[^"]+",', ""))
end

describe("the journal", function()
  local EACH_LEVEL <const> = [[
    local log = require "kvserver.log"
    for _, level in ipairs { "info", "warn", "error" } do log.write(level, "m", "e") end]]
  local LINES <const> = "level=info module=m event=e\n%slevel=warn module=m event=e\n%slevel=error module=m event=e\n"

  it("gets the priority of warnings and errors in the log", function()
    assert.equal(LINES:format("<4>", "<3>"), stderr_of { "-", stdin = EACH_LEVEL })
  end)

  it("gets the priority before a JSON line, unlike the audit log and the recent lines", function()
    local text <const> = stderr_of { "--log-format", "json", "-", stdin = [[
      local log = require "kvserver.log"
      log.write("warn", "m", "e")
      log.audit "e"
      assert(log.recent()[1]:find "^{")]] }
    assert.equal('<4>{"level":"warn","module":"m","event":"e"}\n{"level":"info","module":"audit","event":"e"}\n', text)
  end)

  it("gets the longest line whole", function()
    assert.equal("<4>" .. ("x"):rep(4095) .. "\n",
      stderr_of { "-", stdin = 'require("kvserver.log").say(("x"):rep(5000), "warn")' })
  end)

  it("gets the priority of a command's warning", function()
    assert.equal("<4>kvserver: one\n<4>two\n",
      stderr_of { "-", stdin = [[require("kvserver.base.arguments").warn "one\ntwo"]] })
  end)

  for name, stream in pairs {
    ["is not set"] = function() return false end,
    ["names another device"] = function(device, inode) return device + 1 .. ":" .. inode end,
    ["names another inode"] = function(device, inode) return device .. ":" .. inode .. "0" end,
    ["is too long"] = function(device, inode) return device .. ":" .. inode .. ("x"):rep(100) end,
  } do
    it("is not assumed if JOURNAL_STREAM " .. name, function()
      assert.equal(LINES:format("", ""), stderr_of { "-", stdin = EACH_LEVEL, stream = stream })
    end)
  end

  for name, options in pairs {
    ["a wrong configuration"] = { "--config", "missing.lua" },
    ["a refused data directory"] = { "--listen", "127.0.0.1:0", "--data", "stderr" },
    ["a failed restore"] = { "--restore", "missing" },
    ["a failed inspection"] = { "--inspect", "missing" },
    ["a console without a node"] = { "--console", "./missing" },
    ["kvctl backup"] = { "backup", "--keep", "none", name = "kvctl" },
    ["a script's traceback"] = { "-", stdin = "error 'planted'" },
    ["a failed task"] = { "-", stdin = "local task = require 'kvserver.task'; task.spawn(error, 'x'); task.yield()" },
  } do
    it("gets each line as an error for " .. name, function()
      local text <const> = stderr_of(options)
      assert.matches("^<3>kv%l+: ", text)
      assert.equal("", (text:gsub("<3>[^\n]*\n", "")))
    end)
  end
end)
