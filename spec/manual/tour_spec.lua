-- Runs the examples of src/manual/tour.md as a reader would, and the example spec of spec/README.md.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"
local terminal = require "spec.support.terminal"

local TOUR <const> = "src/manual/tour.md"

describe(TOUR, function()
  it("shows the actual responses of a new node", function()
    assert.equal(5, examples.open(TOUR):check_requests())
  end)

  it("shows the actual output of kvctl", function()
    local node <close> = child.node { "--memory" }
    local count = 0
    for _, step in ipairs(examples.open(TOUR):commands()) do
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
    local session <const> = examples.open(TOUR):section("The console"):match "\n```text\n(.-)```"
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
    local responses <const>, nodes <const> = examples.open(TOUR):run_cluster "Three nodes"
    assert.equal(3, nodes)
    assert.same({ 2, '{"ok":true}' }, { #responses, responses[1] })
    assert.matches('^{"ok":true,"value":"hello",', responses[2])
  end)

  it("shows the actual output of its scenario", function()
    assert.is_true(examples.open(TOUR):check_transcripts { only = "^build/kvserver " } >= 1)
  end)
end)

describe("the example spec", function()
  for _, path in ipairs { TOUR, "spec/README.md" } do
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
