-- Runs the examples of README.md and spec/README.md as a reader would, and checks the links of all documents.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"
local terminal = require "spec.support.terminal"
local uv = require "luv"

-- Returns the set of a document's anchors: its headings in lower case, with "-" for spaces and without punctuation.
local function anchors(page)
  local found <const> = {}
  for heading in page.text:gmatch "\n#+ ([^\n]+)" do
    found[heading:lower():gsub("[^%w _-]", ""):gsub(" ", "-")] = true
  end
  return found
end

describe("README.md", function()
  it("shows the actual responses of a new node", function()
    assert.equal(5, examples.open("README.md"):check_requests())
  end)

  it("shows the actual output of kvctl", function()
    local node <close> = child.node { "--memory" }
    local count = 0
    for _, step in ipairs(examples.open("README.md"):commands()) do
      if step.command:find "^build/kvctl " then
        local result <const> = process.run {
          args = { "bash", "--norc", "-c", (step.command:gsub("^build", process.self():match "^(.*)/")) },
          env = { KVSERVER_ENDPOINTS = "127.0.0.1:" .. node.port }, timeout_ms = 60000,
        }
        local output <const> = result.stdout:gsub("\r", ""):gsub("\n$", "")
        assert.same({ step.command, 0, step.output }, { step.command, result.code, output })
        count = count + 1
      end
    end
    assert.equal(5, count)
  end)

  it("shows the actual output of its console session", function()
    local session <const> = examples.open("README.md"):section("The console"):match "\n```text\n(.-)```"
    local home <close> = directory.new()
    local node <close> = child.node { "--memory" }
    local args <const> = { process.self() }
    for word in session:match("^%$ build/kvserver ([^\n]+)"):gsub(":7000", ":" .. node.port):gmatch "%S+" do
      args[#args + 1] = word
    end
    local t <close> = terminal.start(args, { HOME = home.path })
    for line in session:gmatch "\n([^\n]+)" do
      local prompt <const>, typed <const> = line:match "^(n1 leader# )(.*)$"
      if prompt then
        t:expect(prompt)
        t:press(typed .. "\r")
      end
      t:expect((typed or line) .. "\n")
    end
    t:expect "n1 leader# "
  end)

  it("has an example with three nodes, in which a read succeeds after one node was killed", function()
    local responses <const>, nodes <const> = examples.open("README.md"):run_cluster "Three nodes"
    assert.equal(3, nodes)
    assert.same({ 2, '{"ok":true}' }, { #responses, responses[1] })
    assert.matches('^{"ok":true,"value":"hello",', responses[2])
  end)

  it("shows the actual output of its scenario", function()
    assert.is_true(examples.open("README.md"):check_transcripts { only = "^build/kvserver " } >= 1)
  end)
end)

describe("the example spec", function()
  for _, path in ipairs { "README.md", "spec/README.md" } do
    it(("of %s passes"):format(path), function()
      local dir <close> = directory.new()
      dir:write("example_spec.lua", examples.open(path).text:match "\n```lua\n([^`]-\ndescribe.-)```")
      local result <const> = process.run {
        args = { process.self(), arg[0], "--ignore-lua", dir.path .. "/example_spec.lua" }, timeout_ms = 60000,
      }
      assert.matches("1 success", result.stdout)
      assert.equal(0, result.code)
    end)
  end
end)

describe("the documents", function()
  it("link to files and headings that exist, and each document is the target of a link", function()
    local linked <const> = { [uv.fs_realpath "README.md"] = true }
    for _, path in ipairs(examples.documents()) do
      local page <const> = examples.open(path)
      for link in page.text:gsub("\n```.-\n```", ""):gmatch "%]%(([^)%s]+)%)" do
        if not link:find "^https?:" then
          local target <const>, anchor <const> = link:match "^([^#]*)#?(.*)$"
          local file <const> = target == "" and path or (path:match "^.*/" or "") .. target
          local where <const> = ("%s: %s"):format(path, link)
          assert.truthy(uv.fs_stat(file), where)
          assert.is_true(anchor == "" or anchors(examples.open(file))[anchor], where)
          if target ~= "" then linked[uv.fs_realpath(file)] = true end
        end
      end
    end
    for _, path in ipairs(examples.documents()) do assert.is_true(linked[uv.fs_realpath(path)], path) end
  end)
end)
