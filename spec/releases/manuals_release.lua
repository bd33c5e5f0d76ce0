-- Runs the examples in the manual of the last release against this version.
local child = require "spec.support.child"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local release = require "spec.releases.release"
local uv = require "luv"
local version = require "kvserver.version"

-- The commands of these pages need only a new node.
local HTTP_PAGE <const>, KVCTL_PAGE <const> = "src/manual/http-api.md", "src/manual/kvctl.md"
local HTTP_REFERENCE <const> = "src/manual/reference/http.md"

-- The other examples need more preparation, which the release's own specs have. Each row has a spec, and a pattern for
-- the titles of its tests that run examples. `names_version` is a page whose version the spec expects of the program.
local SPECS <const> = {
  { "manual/console", ".", names_version = "src/manual/console.md" },
  { "manual/readme", ".", names_version = "src/manual/benchmarks.md" },
  { "manual/configuration", "." }, { "manual/cluster", "." }, { "ctl/watch", "recipes.md" },
  { "httpapi/recipes", "." }, { "server/security", "." }, { "server/recovery", "." },
  { "hooks/hooks", "example" }, { "manual/past", "." }, { "manual/tour", "." }, { "manual/transcripts", "." },
}

-- ---- comparing an output ----

-- The fields and headers whose values depend on the run or the version, or are texts for people.
local VARIES <const> = {
  err_msg = true, uptime_ms = true, expires_in_ms = true, state_digest = true, version = true, level = true,
  command_level = true, sync_p99_ms = true, ["Content-Length"] = true,
}
local RANDOM_ID <const> = ("%x"):rep(16)

local function includes(actual, shown)
  if type(shown) ~= "table" or type(actual) ~= "table" then return actual == shown end
  for key, value in pairs(shown) do
    if not (VARIES[key] and type(actual[key]) == type(value) or includes(actual[key], value)) then return false end
  end
  return #actual == #shown
end

-- Returns the lines of an output, decoded if they are JSON, and its HTTP headers by name.
local function parse(output)
  local parts <const>, in_head = {}, false
  for line in output:gsub(RANDOM_ID, "ID"):gmatch "([^\r\n]*)\r?\n?" do
    local name <const>, value <const> = line:match "^([%w-]+): (.*)$"
    in_head = line:find "^HTTP/" or in_head and name
    if in_head and name then
      parts[name] = value
    elseif line ~= "" then
      parts[#parts + 1] = json.decode(line) or line
    end
  end
  return parts
end

-- Runs the commands of a page at a new node. An output may have more fields and headers than the page shows.
-- `text` can replace the content of the page.
local function follow(path, program, text)
  local node <close> = child.node { "--memory" }
  local dir <close> = directory.new()
  local address <const>, failures <const>, start = "127.0.0.1:" .. node.port, {}, nil
  dir:write("kvctl", ('#!/bin/sh\nexec "%s" --timeout 1m --endpoints %s "$@"\n'):format(program, address))
  assert(uv.fs_chmod(dir.path .. "/kvctl", tonumber("700", 8)))
  dir:write(".curlrc", "silent\n")
  local page <const> = examples.open(release.ROOT .. "/" .. path)
  page.text = text or page.text
  local steps <const> = page:commands()
  assert(#steps > 10)
  for _, step in ipairs(steps) do
    local command <const> = step.command:gsub("127%.0%.0%.1:7000", address):gsub("n1%-" .. RANDOM_ID, start or "%0")
      :gsub("10%.0%.0%.%d+", cluster.own_host()) -- the node must not contact the machines of an example
    local is_watch <const> = command:find "^kvctl watch" -- waits for the lines instead of for a time
    local shell <close> = process.spawn {
      args = { "bash", "--norc", "-c", "exec 2>&1; " .. (is_watch and "exec " .. command:gsub(" %-%-for 1s", "")
        or command) },
      cwd = dir.path, env = { PATH = dir.path .. ":" .. os.getenv "PATH", CURL_HOME = dir.path }, timeout_ms = 60000,
    }
    local output <const> = is_watch and shell:wait_line("^" .. step.output:gsub("[^\n]+", "[^\n]*") .. "\n")
      or assert(shell:wait()).stdout:gsub(address:gsub("%.", "%%."), "127.0.0.1:7000")
    start = output:match("n1%-" .. RANDOM_ID) or start
    local name <const> = ("%s:%d%s"):format(path, step.line, program == release.KVCTL and " with its own kvctl" or "")
    local ok <const>, why <const> = pcall(release.check, name, function()
      if includes(parse(output), parse(step.output)) then return end
      error(("$ %s\n%s\nbut this version prints:\n%s"):format(step.command, step.output, output), 0)
    end)
    if not ok then failures[#failures + 1] = tostring(why) end
  end
  assert(not failures[1], table.concat(failures, "\n"))
end

-- Runs tests of a spec of the release with this program, and checks the outcome of each. In a `corrected` copy of
-- the release's tree, no difference is expected.
local function run_spec(path, titles, corrected)
  local dir <close> = directory.new()
  local result <const> = process.run {
    args = { process.self(), arg[0], "--ignore-lua", "--output=json", "--filter=" .. titles, path },
    cwd = corrected or release.ROOT, timeout_ms = release.TIMEOUT_MS,
    env = { KVSERVER_SPEC_CPATH = process.self():match "^.*/" .. "spec/?.so", TMPDIR = dir.path },
  }
  local report <const> = assert(json.decode(result.stdout:match "[^\n]*\n?$"), result.stdout .. result.stderr)
  local failures <const> = {}
  for _, outcome in ipairs { "successes", "failures", "errors", "pendings" } do
    for _, test in ipairs(report[outcome]) do
      local ok <const>, why <const> = pcall(release.check, test.name .. (corrected and ", corrected" or ""), function()
        if outcome ~= "successes" then error(test.message, 0) end
      end)
      if not ok then failures[#failures + 1] = tostring(why) end
    end
  end
  assert(not failures[1], table.concat(failures, "\n"))
  assert.is_true(#report.successes > 0)
end

-- Like run_spec, in a copy of the release's tree in which `pattern` is replaced in one page.
local function run_corrected(path, titles, page, pattern, replacement)
  local dir <close> = directory.new()
  release.run { "cp", "--archive", "--symbolic-link", release.ROOT, dir.path .. "/tree" }
  assert(os.remove(dir.path .. "/tree/" .. page))
  dir:write("tree/" .. page, (directory.read_file(release.ROOT .. "/" .. page):gsub(pattern, replacement)))
  run_spec(path, titles, dir.path .. "/tree")
end

describe("the manual of " .. release.VERSION, function()
  -- The sections after "Keys that expire" show the indices of a node that has skipped this section.
  it("shows the responses of this version", function()
    local page <const> = examples.open(release.ROOT .. "/" .. HTTP_PAGE)
    local text <const>, aside <const> = page.text, page:section "Keys that expire"
    local first <const>, last <const> = text:find(aside, 1, true)
    follow(HTTP_PAGE, kvctl.PATH, text:sub(1, last))
    follow(HTTP_PAGE, kvctl.PATH, text:sub(1, first - 1) .. aside:gsub("[^\n]", "") .. text:sub(last + 1))
  end)
  it("shows the responses of this version in its reference", function() follow(HTTP_REFERENCE, kvctl.PATH) end)
  it("shows the output of its own kvctl", function() follow(KVCTL_PAGE, release.KVCTL) end)
  it("shows the output of this kvctl", function() follow(KVCTL_PAGE, kvctl.PATH) end)

  for _, row in ipairs(SPECS) do
    local path <const> = ("spec/%s_spec.lua"):format(row[1])
    it("has examples that pass its " .. path, function()
      if not row.names_version then return run_spec(path, row[2]) end
      run_corrected(path, row[2], row.names_version, release.VERSION:gsub("%.", "%%."), version)
    end)
  end

  -- The transcripts of a page stop at their first difference.
  it("has transcripts of scenarios that differ only in the field `answer`", function()
    local page <const> = "src/manual/scenarios.md"
    run_corrected("spec/manual/transcripts_spec.lua", page, page, '"answer":"%w+",', "")
  end)
end)
