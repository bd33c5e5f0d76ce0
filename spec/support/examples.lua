--- Runs the commands in a document and compares their output with the output that the document shows.
--
--     local examples = require "spec.support.examples"
--     local page <const> = examples.open "src/manual/http-api.md"
--     page:check_requests()
local child = require "spec.support.child"
local cluster = require "kvserver.cluster"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local luassert = require "luassert"
local process = require "kvserver.process"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local Page = {}
Page.__index = Page

--- Reads a document.
-- @treturn table the document, with the fields `path` and `text`
function M.open(path)
  local file <close> = assert(io.open(path))
  return setmetatable({ path = path, text = file:read "a" }, Page)
end

--- Returns the paths of all documents.
-- @treturn {string,...}
function M.documents()
  local found <const> = { "README.md" }
  for _, folder in ipairs { "src", "lua", "scenarios", "spec" } do
    for _, name in ipairs(files.list(folder)) do
      if name:find "%.md$" then found[#found + 1] = folder .. "/" .. name end
    end
  end
  return found
end

--- Returns the text below a second-level heading, up to the next such heading.
function Page:section(title)
  local _, start = ("\n" .. self.text):find("\n## " .. title .. "\n", 1, true)
  assert(start, ("%s: expected a section with the title %q"):format(self.path, title))
  return (self.text:sub(start - 1):gsub("\n## .*$", "\n"))
end

--- Returns the links to other files and to headings.
-- @treturn {table,...} one table per link, with `text`, `anchor` ("" for none) and `file` (the real path; nil if there
-- is no such file)
function Page:links()
  local list <const> = {}
  for text in self.text:gsub("\n```.-\n```", ""):gmatch "%]%(([^)%s]+)%)" do
    if not text:find "^https?:" then
      local target <const>, anchor <const> = text:match "^([^#]*)#?(.*)$"
      local path <const> = target == "" and self.path or (self.path:match "^.*/" or "") .. target
      list[#list + 1] = { text = text, anchor = anchor, file = uv.fs_realpath(path) }
    end
  end
  return list
end

-- The anchor of a heading is its text in lower case, with "-" for spaces and without punctuation.
local function has_anchor(page, anchor)
  for heading in ("\n" .. page.text):gsub("\n```.-\n```", ""):gmatch "\n#+ ([^\n]+)" do
    if heading:lower():gsub("[^%w _-]", ""):gsub(" ", "-") == anchor then return true end
  end
  return false
end

--- Returns the links to a file or a heading that does not exist.
-- @tparam[opt] string folder a link to a file outside this folder counts as dead, too
-- @treturn {string,...}
function Page:dead_links(folder)
  local dead <const>, root <const> = {}, folder and assert(uv.fs_realpath(folder)) .. "/" or ""
  for _, link in ipairs(self:links()) do
    local exists <const> = link.file and link.file:sub(1, #root) == root
    if not exists or link.anchor ~= "" and not has_anchor(M.open(link.file), link.anchor) then
      dead[#dead + 1] = link.text
    end
  end
  return dead
end

--- Returns the fenced blocks, in order.
-- @treturn {table,...} one table per block, with `kind` (such as "console"), `line` (the number of its first line),
-- `lines` and `intro` (the last line of text before the block)
function Page:fenced()
  local list, block, intro, number = {}, nil, "", 0
  for line in self.text:gmatch "([^\n]*)\n" do
    number = number + 1
    if block and line == "```" then
      block, intro = nil, ""
    elseif block then
      table.insert(block.lines, line)
    elseif line:find "^```" then
      block = { kind = line:sub(4), line = number + 1, lines = {}, intro = intro }
      list[#list + 1] = block
    elseif line ~= "" then
      intro = line
    end
  end
  return list
end

--- Returns the commands of a ```console block, or of all such blocks.
-- @tparam[opt] table only an item of `fenced`
-- @treturn {table,...} one table per command, with `line`, `command` and `output` (as the document shows it)
function Page:commands(only)
  local list = {}
  for _, block in ipairs(only and { only } or self:fenced()) do
    for i, line in ipairs(block.kind == "console" and block.lines or {}) do
      if line:find "^%$ " then
        list[#list + 1] = { line = block.line + i - 1, command = line:sub(3), output = {} }
      else
        table.insert(list[#list].output, line)
      end
    end
  end
  for _, step in ipairs(list) do step.output = table.concat(step.output, "\n") end
  return list
end

local function run(command)
  local result <const> = process.run {
    args = { "bash", "--norc", "-c", "set -o pipefail; " .. command }, timeout_ms = 10000,
  }
  local output <const> = result.stdout:gsub("Date: [^\r]*\r\nCache%-Control: no%-store\r\n", "") -- in every response
  return (output:gsub("\r", ""):gsub("\n+$", ""))
end

-- Matches the part of an operation id that changes whenever the node starts.
local START <const> = "n1%-" .. ("%x"):rep(16)

local function without_changing_values(text)
  return (text:gsub('"uptime_ms":%d+', '"uptime_ms":0'):gsub('"state_digest":"%x+"', '"state_digest":""')
    :gsub('"store_used_ratio":[%d.]+,"store_limited_by":"%l+"', '"store_used_ratio":0,"store_limited_by":""')
    :gsub('"sync_p99_ms":%d+', '"sync_p99_ms":0')
    :gsub('"expires_in_ms":%d+', '"expires_in_ms":0'):gsub("X%-Cluster: %x+", "X-Cluster: ID")
    :gsub('"(%l+)":"' .. ("%x"):rep(16) .. '"', '"%1":""'):gsub(START, "n1-START"))
end

--- Runs the curl commands of the document against a new node. Every response must equal the response in the document,
-- except for values that change with each start: `uptime_ms`, `expires_in_ms`, `state_digest`, ids of operations and
-- random numbers.
-- @treturn integer the number of commands
function Page:check_requests()
  local node <close> = child.node { "--memory" }
  local url <const> = "http://127.0.0.1:" .. node.port
  local count, start = 0, nil
  for _, step in ipairs(self:commands()) do
    if step.command:find "curl .*http://127%.0%.0%.1:7000" then
      local command = step.command:gsub("http://127%.0%.0%.1:7000", url):gsub("curl ", "curl --silent ", 1)
      if start then command = command:gsub(START, start) end
      local response <const> = run(command):gsub(url:match "//(.*)$", "127.0.0.1:7000")
      start = response:match(START) or start
      local source <const> = ("%s:%d: %s\n"):format(self.path, step.line, step.command)
      luassert.equal(source .. without_changing_values(step.output), source .. without_changing_values(response))
      count = count + 1
    end
  end
  return count
end

-- ---- commands in a shell ----

--- The text of a .curlrc that makes curl retry as a real client does, for example during an election.
M.CURL_RETRIES = "fail\nretry = 30\nretry-delay = 1\nretry-all-errors\n"

-- One shell runs the files 1.sh, 2.sh, ... as soon as they exist, so the files share variables and jobs.
local SHELL <const> = [[
set -m
for ((STEP = 1; ; STEP++)); do
  until [ -e $STEP.sh ]; do sleep 0.02; done
  . ./$STEP.sh >$STEP.out
  : >$STEP.done
done]]

local Shell = {}
Shell.__index = Shell

function Shell:__close()
  self.process:kill() -- this also ends the nodes that the shell has started
  self.home:__close()
end

--- Runs commands as if a user typed them, and waits until the commands end. Background nodes keep running.
-- @treturn string the output
function Shell:run(commands)
  self.count = self.count + 1
  local name <const> = ("%s/%d"):format(self.home.path, self.count)
  self.home:write("next", (commands:gsub("127%.0%.0%.1", self.host)))
  assert(os.rename(self.home.path .. "/next", name .. ".sh"))
  local done <const> = task.wait_until(function() return uv.fs_stat(name .. ".done") end, 180000)
  assert(done, "expected these commands to end within 180 s: " .. commands)
  return (directory.read_file(name .. ".out"):gsub("\n+$", ""))
end

--- Creates a directory with build/kvserver and build/kvctl, as the documents assume. A node ends with its shell, and
-- kvctl retries for long enough to outlast a stall of the machine.
-- @treturn table the directory, a `<close>` value (see spec.support.directory)
function M.home()
  local home <const> = directory.new()
  assert(uv.fs_mkdir(home.path .. "/build", 448))
  assert(uv.fs_symlink(process.self(), home.path .. "/kvctl"))
  for name, command in pairs {
    kvserver = "setpriv --pdeathsig KILL " .. texts.shell_word(process.self()),
    kvctl = ("'%s/kvctl' --timeout 1m"):format(home.path),
  } do
    home:write("build/" .. name, ('#!/bin/sh\nexec %s "$@"\n'):format(command))
    assert(uv.fs_chmod(home.path .. "/build/" .. name, 448))
  end
  return home
end

--- Starts a shell in a new directory from `home`. `run` replaces 127.0.0.1 in the commands with an address that no
-- other cluster uses.
-- @treturn table the shell, a `<close>` value with the fields `process` (see kvserver.process), `home` and `host`
function M.shell()
  local home <const> = M.home()
  return setmetatable({
    home = home, host = cluster.own_host(), count = 0, process = process.spawn {
      args = { "setpriv", "--pdeathsig", "KILL", "bash", "--norc", "-c", SHELL }, cwd = home.path,
    },
  }, Shell)
end

local function wait_ready(url)
  local node <close> = client.connect(url)
  assert(task.wait_until(function()
    local response <const> = node:readyz()
    return response and response.ok
  end, 60000), url)
end

--- Returns the ```sh blocks of a section.
-- @treturn {string,...} the text of each block
function Page:blocks(title)
  local blocks <const> = {}
  for block in self:section(title):gmatch "\n```sh\n(.-)```" do blocks[#blocks + 1] = block end
  return blocks
end

--- Runs the ```sh blocks of sections line by line. The lines can use variables, start nodes in the background,
-- run `kill -9 %N`, and send requests with curl or kvctl.
-- @tparam string ... the titles of the sections
-- @treturn {string,...} the outputs of the requests; each ends with the exit code unless that is 0
-- @treturn integer the number of started nodes
function Page:run_cluster(...)
  local shell <close> = M.shell()
  shell.home:write(".curlrc", M.CURL_RETRIES)
  shell:run "export CURL_HOME=$PWD"
  local responses <const>, nodes, commands = {}, 0, ""
  for _, title in ipairs { ... } do commands = commands .. table.concat(self:blocks(title)) end
  for line in commands:gmatch "[^\n]+" do
    local url <const> = line:match "^curl .-(http://[^/]+)"
    if url then wait_ready((url:gsub("127%.0%.0%.1", shell.host))) end
    line = line:gsub("^build/kvserver ", "%0--election-ms 2500-3000 ") -- so that a stall causes no election
    line = line:gsub(" %-%-retry %d+ ", " ") -- these elections take longer, so curl needs the retries of CURL_RETRIES
    local job <const> = line:match "^kill .*(%%%d)$"
    if url or line:find "^build/kvctl " then
      responses[#responses + 1] = shell:run(('{ %s\n} || echo "exit code $?"'):format(line))
    else
      shell:run(job and ("%s; wait %s"):format(line, job) or line)
    end
    if line:find "^build/kvserver .* &$" then nodes = nodes + 1 end
  end
  return responses, nodes
end

-- ---- transcripts ----

local VARIES <const> = "<!-- The numbers vary. -->"

-- Replaces the parts of an output that depend on the machine. With `varies`, replaces all numbers.
local function steady(text, varies)
  text = text:gsub("/[%w/._-]*(/kvserver%-%l+%-)%w+", "/tmp%1X"):gsub("ran in %d[%d.]* m?s", "ran in N")
    :gsub("seeds in [%d.]+ m?s, [%d.]+/s", "seeds in N"):gsub(" : [%d.]+ seconds", " : N seconds")
    :gsub(("%x"):rep(16), "ID")
  return varies and text:gsub("%d[%d.]* m?s%f[%W]", "N"):gsub("%d+%.?%d*", "N"):gsub(" +", " ") or text
end

-- Returns whether a document shows an output. In the document, "..." at the end of a line stands for the rest of this
-- line, and a line with only "..." for any number of lines.
local function shows(shown, printed)
  local pattern <const> = (shown .. "\n"):gsub("[^\n]*\n", function(line)
    if line:find "^%s*%.%.%.\n" then return ".-%f[^\n\0]" end
    local start <const> = line:match "^(.*)%.%.%.\n"
    return (start or line):gsub("%p", "%%%0") .. (start and "[^\n]*\n" or "")
  end)
  return (printed .. "\n\1"):find("^" .. pattern .. "\1$") ~= nil
end

-- Writes actual outputs into the document. Each item of `steps` is a command with the field `printed`.
local function update(self, steps)
  local lines <const> = {}
  for line in self.text:gmatch "([^\n]*)\n" do lines[#lines + 1] = line end
  for i = #steps, 1, -1 do
    local step <const> = steps[i]
    for _ in (step.output .. "\n"):gmatch "\n" do table.remove(lines, step.line + 1) end
    table.insert(lines, step.line + 1, step.printed)
  end
  local file <close> = assert(io.open(self.path, "w"))
  assert(file:write(table.concat(lines, "\n"), "\n"))
end

--- Follows a document in an empty directory, and compares the output of its commands; see "Transcripts" in
-- spec/README.md. The directory has build/kvserver, build/kvctl (both are also on PATH) and scenarios/.
-- @tparam[opt] table options
-- @tparam string options.only a pattern: runs only the blocks whose first command matches
-- @tparam table options.dir the directory (spec.support.directory), if the caller has prepared one
-- @tparam table options.env more variables for the commands
-- @treturn integer the number of commands
function Page:check_transcripts(options)
  options = options or {}
  local own <close> = not options.dir and directory.new() or nil
  local dir <const>, outdated <const>, count = options.dir or own, {}, 0
  uv.fs_mkdir(dir.path .. "/build", 448)
  local program <const> = assert(uv.fs_realpath(process.self()))
  for name, target in pairs { ["build/kvserver"] = program, ["build/kvctl"] = program, scenarios = "scenarios" } do
    uv.fs_symlink(assert(uv.fs_realpath(target)), dir.path .. "/" .. name)
  end
  local env <const> = { PATH = dir.path .. "/build:" .. os.getenv "PATH", LUA_CPATH = ";;" } -- undoes quiet.lua
  for name, value in pairs(options.env or {}) do env[name] = value end
  for _, block in ipairs(self:fenced()) do
    local name <const> = block.kind ~= "console" and block.intro:match "`([%w_/-]+%.%a+)`[^`]*:$"
    if name and not name:find "^scenarios/" then -- this folder is a link to that of the project
      if name:find "/" then uv.fs_mkdir(dir.path .. "/" .. name:match "^(.*)/", 448) end
      dir:write(name, table.concat(block.lines, "\n") .. "\n")
    end
    local steps <const> = self:commands(block)
    for _, step in ipairs(steps[1] and steps[1].command:find(options.only or "") and steps or {}) do
      local done <const> = process.run {
        args = { "bash", "--norc", "-c", "exec 2>&1; " .. step.command }, cwd = dir.path, timeout_ms = 180000,
        env = env,
      }
      step.printed = done.stdout:gsub("\n+$", "")
      for folder in step.printed:gmatch "report: (/%S*/kvserver%-%l+%-%w+)/" do
        if folder ~= dir.path then files.remove_tree(folder) end
      end
      local where <const> = ("%s:%d: %s\n"):format(self.path, step.line, step.command)
      local shown <const> = steady(step.output, block.intro == VARIES)
      local printed <const> = steady(step.printed, block.intro == VARIES)
      if step.output == "" then
        luassert.equal(0, done.code, where .. step.printed)
      elseif not shows(shown, printed) then
        if os.getenv "UPDATE_TRANSCRIPTS" ~= "1" then luassert.equal(where .. shown, where .. printed) end
        outdated[#outdated + 1] = step
      end
      count = count + 1
    end
  end
  if outdated[1] then update(self, outdated) end
  return count
end

return M
