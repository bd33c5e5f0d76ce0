-- Runs the examples of src/manual/tour.md as a reader would, and the example spec of spec/README.md.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"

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
          args = { "bash", "--norc", "-c", (step.command:gsub("^build", '"$0"')), process.self():match "^(.*)/" },
          env = { KVSERVER_ENDPOINTS = "127.0.0.1:" .. node.port }, timeout_ms = 60000,
        }
        local output <const> = result.stdout:gsub("\r", ""):gsub("\n$", "")
        assert.same({ step.command, 0, step.output }, { step.command, result.code, output })
        count = count + 1
      end
    end
    assert.equal(5, count)
  end)

  it("shows the actual output of its scenario #long", function()
    assert.is_true(examples.open(TOUR):check_transcripts { only = "^build/kvserver " } >= 1)
  end)
end)

describe("the example spec of spec/README.md", function()
  it("passes", function()
    local dir <close> = directory.new()
    dir:write("example_spec.lua", examples.open("spec/README.md").text:match "\n```lua\n([^`]-\ndescribe.-)```")
    local result <const> = process.run {
      args = { process.self(), arg[0], "--ignore-lua", dir.path .. "/example_spec.lua" }, timeout_ms = 60000,
    }
    assert.matches("1 success", result.stdout)
    assert.equal(0, result.code)
  end)
end)
