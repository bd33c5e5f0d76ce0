-- Compares the transcripts of all documents with the program ("Transcripts" in spec/README.md).
local child = require "spec.support.child"
local client = require "kvserver.client"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local examples = require "spec.support.examples"
local http = require "spec.support.http"
local uv = require "luv"

local TIMEOUT_MS <const> = 60000

-- Patterns for the commands that other specs compare, because these commands need a prepared node or a terminal.
local ELSEWHERE <const> = {
  ["README.md"] = { "^curl ", "^build/kvctl ", "^build/kvserver ", "^busted " }, -- spec/manual/readme_spec.lua
  ["src/manual/tour.md"] = { "^curl ", "^build/kvctl ", "^build/kvserver " }, -- spec/manual/tour_spec.lua
  ["src/manual/kvctl.md"] = { "" }, -- spec/ctl/kvctl_spec.lua
  ["src/manual/backups.md"] = { "^kvctl " }, -- spec/manual/past_spec.lua
  ["src/manual/http-api.md"] = { "curl .*http://127%.0%.0%.1:7000" }, -- spec/manual/http_api_spec.lua
  ["src/manual/reference/http.md"] = { "curl .*http://127%.0%.0%.1:7000" }, -- the same
}

-- The commands of these documents try hundreds of seeds or faults.
local HAS_MANY_RUNS <const> = { ["src/manual/scenarios.md"] = true, ["src/manual/testing-programs.md"] = true }

-- Stands in for `nc -NU SOCKET`, so that the specs do not need netcat.
local NC <const> = [[
local done, pipe = require("kvserver.task").event(), require("luv").new_pipe()
pipe:connect(arg[2], function(why)
  assert(not why, why)
  pipe:write(io.read "a")
  pipe:shutdown()
  pipe:read_start(function(_, text) if text then io.write(text) else done:set() end end)
end)
done:wait()]]

local function node_with_greeting(dir, data, prefix)
  local node <const> = child.node({ "--data", data }, { cwd = dir.path, prefix = prefix })
  local c <close> = client.connect("127.0.0.1:" .. node.port)
  assert.is_true(c:put("greeting", "hello", { timeout_ms = TIMEOUT_MS, retry_ms = TIMEOUT_MS }).ok)
  return node
end

-- Functions that prepare the directory as a document assumes. Each can return a `<close>` value, and variables for the
-- environment of the commands.
local PREPARE <const> = {
  ["src/manual/console.md"] = function(dir)
    assert(uv.fs_mkdir(dir.path .. "/build", 448))
    dir:write("build/nc", "#!/usr/bin/env kvserver\n" .. NC)
    assert(uv.fs_chmod(dir.path .. "/build/nc", 448))
    local node <const> = node_with_greeting(dir, "kvdata")
    return node, { KVSERVER_ENDPOINTS = "127.0.0.1:" .. node.port }
  end,
  ["src/manual/reference/data-directory.md"] = function(dir)
    -- On a busy machine, the alarm that limits a stop could end the node before it has sealed its log.
    local node <const> = node_with_greeting(dir, "kvdata", "exec env --block-signal=ALRM")
    node:kill "sigterm"
    assert.equal(0, node:wait(TIMEOUT_MS).code)
    return node
  end,
  ["src/manual/security.md"] = function(dir)
    local node <const> = node_with_greeting(dir, "data")
    return node, { KVSERVER_ENDPOINTS = "127.0.0.1:" .. node.port }
  end,
  ["src/manual/recipes.md"] = function()
    local node <const> = http.node()
    return node, { KVSERVER_ENDPOINTS = node:url() }
  end,
  ["src/manual/busted.md"] = function(dir)
    dir:write("bank.lua", examples.open("src/manual/scenarios.md").text:match "`bank.lua`:\n\n```lua\n(.-)```")
  end,
}

local function is_elsewhere(path, command)
  for _, pattern in ipairs(ELSEWHERE[path]) do
    if command:find(pattern) then return true end
  end
  return false
end

describe("the transcripts", function()
  for _, path in ipairs(examples.documents()) do
    local page <const> = examples.open(path)
    local commands <const> = page:commands()
    if ELSEWHERE[path] then
      it(("of %s have only commands that its own spec runs"):format(path), function()
        for _, step in ipairs(commands) do assert.is_true(is_elsewhere(path, step.command), step.command) end
      end)
    elseif commands[1] then
      it(("of %s show the actual output"):format(path) .. effort.long_if(HAS_MANY_RUNS[path]), function()
        local dir <close> = directory.new()
        local _ <close>, env <const> = (PREPARE[path] or function() end)(dir)
        assert.equal(#commands, page:check_transcripts { dir = dir, env = env })
      end)
    end
  end
end)

describe("the comparison of a transcript", function()
  local function agrees(shown, intro)
    local dir <close> = directory.new()
    dir:write("page.md", ("In `a.txt`:\n\n```text\none 1 s\ntwo\nthree\n```\n%s\n```console\n$ cat a.txt\n%s\n```\n")
      :format(intro or "", shown))
    local page <const> = examples.open(dir.path .. "/page.md")
    return pcall(page.check_transcripts, page) and page.text == dir:read "page.md"
  end

  it("notices a changed number and a missing line, unless the document allows them", function()
    assert.is_true(agrees "one 1 s\ntwo\nthree")
    assert.is_false(agrees "one 2 s\ntwo\nthree")
    assert.is_false(agrees "one 1 s\ntwo")
    assert.is_true(agrees("one 200 ms\ntwo\nthree", "<!-- The numbers vary. -->"))
    assert.is_true(agrees "on...\n...")
    assert.is_true(agrees "...\nthree")
    assert.is_false(agrees "...\ntwo")
  end)
end)
