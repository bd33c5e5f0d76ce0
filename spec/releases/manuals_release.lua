-- Runs the examples in the manual of each release against this version.
local child = require "spec.support.child"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local releases = require "spec.releases.releases"
local uv = require "luv"

-- `http` and `kvctl` are pages whose commands need only a new node. The other examples need more preparation, which the
-- release's own `specs` have: file -> a pattern for the titles of those that run examples. `index_shift` is
-- the number of log entries that a new node now writes in addition.
local MANUALS <const> = {
  ["9aadc17"] = { http = "README.md", index_shift = 1, specs = { ["console/readme"] = "admin script" } },
  c98920ce = {
    http = "src/httpapi/README.md",
    specs = {
      ["console/readme"] = ".", ["lua/readme"] = "example script", ["server/readme"] = "cluster example",
      ["httpapi/recipes"] = ".", ["server/security"] = ".", ["server/recovery"] = ".",
    },
  },
  ["5b8ac32b"] = {
    http = "src/httpapi/README.md", kvctl = "lua/KVCTL.md",
    specs = {
      ["console/readme"] = ".", ["lua/readme"] = "example script", ["server/readme"] = "cluster example",
      ["httpapi/recipes"] = ".", ["server/security"] = ".", ["server/recovery"] = ".",
    },
  },
  e426a17d = {
    http = "src/manual/http-api.md", kvctl = "src/manual/kvctl.md",
    specs = {
      ["manual/console"] = ".", ["manual/configuration"] = ".", ["manual/cluster"] = ".", ["ctl/watch"] = "watch.md",
      ["httpapi/recipes"] = ".", ["server/security"] = ".", ["server/recovery"] = ".",
      ["workshop/transcripts"] = "past.md",
    },
  },
  ["27483207"] = {
    http = "src/manual/http-api.md", kvctl = "src/manual/kvctl.md",
    specs = {
      ["manual/console"] = ".", ["manual/configuration"] = ".", ["manual/cluster"] = ".", ["ctl/watch"] = "kvctl.md",
      ["httpapi/recipes"] = ".", ["server/security"] = ".", ["server/recovery"] = ".",
      ["workshop/transcripts"] = "past.md",
    },
  },
  bf8b7234 = {
    http = "src/manual/http-api.md", kvctl = "src/manual/kvctl.md",
    specs = {
      ["manual/console"] = ".", ["manual/configuration"] = ".", ["manual/cluster"] = ".", ["ctl/watch"] = "kvctl.md",
      ["httpapi/recipes"] = ".", ["server/security"] = ".", ["server/recovery"] = ".",
      ["manual/transcripts"] = "past.md",
    },
  },
  d9835891 = {
    http = "src/manual/http-api.md", kvctl = "src/manual/kvctl.md",
    aside = "Keys that expire", -- the later sections show the indices of a node that has skipped this one
    specs = {
      ["manual/console"] = ".", ["manual/configuration"] = ".", ["manual/cluster"] = ".", ["ctl/watch"] = "recipes.md",
      ["httpapi/recipes"] = ".", ["server/security"] = ".", ["server/recovery"] = ".",
      ["manual/transcripts"] = "past.md",
    },
  },
}
for _, commit in ipairs { "bbd9bfc3", "34f608cb", "068a9846" } do MANUALS[commit] = MANUALS.bf8b7234 end
for _, commit in ipairs { "70da479a", "a7da2170", "9b8e07f6" } do MANUALS[commit] = MANUALS.d9835891 end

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

local function shift_indices(output, shift)
  for _, before in ipairs { "X%-Raft%-Index: ", '"commit_index":', '"last_index":', '"last_applied":' } do
    output = output:gsub("(" .. before .. ")(%d+)", function(name, index) return name .. index + shift end)
  end
  return output
end

-- Runs the commands of a page at a new node. An output may have more fields and headers than the page shows.
-- `text` can replace the content of the page.
local function follow(release, path, program, text)
  local node <close> = child.node { "--memory" }
  local dir <close> = directory.new()
  local address <const>, failures <const>, start = "127.0.0.1:" .. node.port, {}, nil
  dir:write("kvctl", ('#!/bin/sh\nexec "%s" --timeout 1m --endpoints %s "$@"\n'):format(program, address))
  assert(uv.fs_chmod(dir.path .. "/kvctl", tonumber("700", 8)))
  dir:write(".curlrc", "silent\n")
  local page <const> = examples.open(release.root .. "/" .. path)
  page.text = text or page.text
  local steps <const> = page:commands()
  assert(#steps > 20)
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
    local name <const> = ("%s:%d%s"):format(path, step.line, program == release.kvctl and " with its own kvctl" or "")
    local ok <const>, why <const> = pcall(releases.check, release, name, function()
      local shown <const> = shift_indices(step.output, MANUALS[release.commit].index_shift or 0)
      if includes(parse(output), parse(shown)) then return end
      error(("$ %s\n%s\nbut this version prints:\n%s"):format(step.command, shown, output), 0)
    end)
    if not ok then failures[#failures + 1] = tostring(why) end
  end
  assert(not failures[1], table.concat(failures, "\n"))
end

for _, release in ipairs(releases.list) do
  describe("the manual of " .. release.commit, function()
    local manual <const> = MANUALS[release.commit]

    it("shows the responses of this version", function()
      if not manual.aside then return follow(release, manual.http, kvctl.PATH) end
      local page <const> = examples.open(release.root .. "/" .. manual.http)
      local text <const>, aside <const> = page.text, page:section(manual.aside)
      local first <const>, last <const> = text:find(aside, 1, true)
      follow(release, manual.http, kvctl.PATH, text:sub(1, last))
      follow(release, manual.http, kvctl.PATH, text:sub(1, first - 1) .. aside:gsub("[^\n]", "") .. text:sub(last + 1))
    end)
    if manual.kvctl then
      it("shows the output of its own kvctl", function() follow(release, manual.kvctl, release.kvctl) end)
      it("shows the output of this kvctl", function() follow(release, manual.kvctl, kvctl.PATH) end)
    end

    for name, titles in pairs(manual.specs) do
      local path <const> = ("spec/%s_spec.lua"):format(name)
      it("has examples that pass its " .. path, function()
        releases.check(release, path, function()
          assert.matches("[1-9]%d* success%a* / 0 failures / 0 errors / 0 pending", releases.run {
            process.self(), arg[0], "--ignore-lua", "--output=plainTerminal", "--filter=" .. titles,
            "--helper=" .. uv.cwd() .. "/spec/releases/adapter.lua", path,
            cwd = release.root, env = { KVSERVER_SPEC_CPATH = process.self():match "^.*/" .. "spec/?.so" },
          })
        end)
      end)
    end
  end)
end
