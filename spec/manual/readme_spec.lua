-- Runs the examples of README.md as a reader would.
local examples = require "spec.support.examples"
local process = require "kvserver.process"

local page <const> = examples.open "README.md"

describe("README.md", function()
  it("shows the actual output of its requests to the cluster of `make run`", function()
    local shell <close> = examples.shell()
    local nodes <close> = process.spawn {
      args = { process.self(), "--script", "scenarios/cluster.lua", shell.host, "--data", shell.home.path .. "/data" },
    }
    nodes:wait_line("The leader is", 60000)
    shell.home:write(".curlrc", examples.CURL_RETRIES)
    shell:run "export CURL_HOME=$PWD"
    local count = 0
    for _, step in ipairs(page:commands()) do
      if not step.command:find "^build/kvserver " then
        local output <const> = shell:run(step.command .. ' || echo "exit code $?"')
        assert.same({ step.command, step.output }, { step.command, output })
        count = count + 1
      end
    end
    assert.equal(3, count)
    nodes:kill "sigint"
    assert.equal(0, assert(nodes:wait(60000)).code)
  end)

  it("shows the actual finding of --test", function()
    assert.equal(1, page:check_transcripts { only = "^build/kvserver " })
  end)
end)
