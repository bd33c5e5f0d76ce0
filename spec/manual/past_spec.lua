-- Runs the commands of src/manual/backups.md, which need a node and a saved log.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local http = require "spec.support.http"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"

local TIMEOUT_MS <const> = 60000
local TIME <const> = "%d+%-%d+%-%d+T[%d:.]+Z"
local STEPS <const> = examples.open("src/manual/backups.md"):commands()

-- On a stalled machine, a change is saved late, and its line then shows two times.
local function without_times(text)
  return (text:gsub(TIME, "TIME"):gsub("TIME%.%.TIME", "TIME"))
end

describe("src/manual/backups.md", function()
  local dir, node

  -- Returns the output of a command, including standard error.
  local function run(command)
    local result <const> = process.run {
      args = { "bash", "--norc", "-o", "pipefail", "-c", "exec 2>&1; " .. command }, cwd = dir.path,
      env = { PATH = dir.path .. ":" .. os.getenv "PATH", KVSERVER_ENDPOINTS = node:url() }, timeout_ms = TIMEOUT_MS,
    }
    assert.equal(0, result.code, command .. "\n" .. result.stdout)
    return (result.stdout:gsub("\n+$", ""))
  end

  local function wait_until_saved()
    local current <const> = run "kvctl ls -o json"
    assert(task.wait_until(function()
      return run "kvctl ls -o json --from saved 2>/dev/null" == current
    end, TIMEOUT_MS), "the last write is not saved")
  end

  before_each(function()
    dir, node = directory.new(), http.node()
    assert(uv.fs_symlink(assert(uv.fs_realpath(process.self())), dir.path .. "/kvctl"))
  end)

  after_each(function()
    local _ <close> = dir
    local _ <close> = node
  end)

  it("shows the actual output", function()
    local follower <close> = process.spawn {
      args = { kvctl.PATH, "backup", dir.path .. "/saved", "--follow", "--endpoints", node:url(), "--timeout", "1m" },
    }
    follower:wait_line("a verified backup", TIMEOUT_MS)
    for _, step in ipairs(STEPS) do
      if step.command:find "^kvctl history .*%-%-from" then wait_until_saved() end
      assert.equal(without_times(step.output), without_times(run(step.command)), step.command)
    end
  end)

  it("undoes the deletion without a saved log", function()
    local output
    for _, step in ipairs(STEPS) do
      output = run((step.command:gsub(" %-%-from saved", ""):gsub(" %-%-since '.-'", "")))
    end
    assert.equal(STEPS[#STEPS].output, output)
  end)
end)
