-- Runs the examples of README.md as a reader would.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local process = require "kvserver.process"
local terminal = require "spec.support.terminal"
local uv = require "luv"

local page <const> = examples.open "README.md"

-- The index of a write depends on the number of elections before it.
local function without_indices(text)
  return (text:gsub('"created":%d+,"modified":%d+', '"created":N,"modified":N'))
end

describe("README.md, with the cluster of `make run`,", function()
  local shell, nodes

  setup(function()
    shell = examples.shell()
    nodes = process.spawn {
      args = { process.self(), "--script", "scenarios/cluster.lua", shell.host, "--data", shell.home.path .. "/data" },
    }
    nodes:wait_line("The leader is", 60000)
  end)

  teardown(function()
    local _ <close> = shell
    local _ <close> = nodes
    nodes:kill "sigint"
    assert.equal(0, assert(nodes:wait(60000)).code)
  end)

  it("shows the actual output of its requests", function()
    shell.home:write(".curlrc", examples.CURL_RETRIES)
    shell:run "export CURL_HOME=$PWD"
    local count = 0
    for _, step in ipairs(page:commands()) do
      if step.command:find "^curl " or step.command:find "^build/kvctl " then
        local output <const> = shell:run(step.command .. ' || echo "exit code $?"')
        assert.same({ step.command, without_indices(step.output) }, { step.command, without_indices(output) })
        count = count + 1
      end
    end
    assert.equal(5, count)
  end)

  it("shows an actual session of the console, whichever node leads", function()
    local session <const> = page:section("Open the Lua console"):match "\n```text\n(.-)```"
    local args <const> = { process.self() }
    for word in session:match("^%$ build/kvserver ([^\n]+)"):gsub("127%.0%.0%.1", shell.host):gmatch "%S+" do
      args[#args + 1] = word
    end
    local t <close> = terminal.start(args, { HOME = shell.home.path })
    for line in session:gmatch "\n([^\n]+)" do
      local typed <const> = line:match "^n1 leader# (.*)$"
      if typed then
        t:expect "# "
        t:press(typed .. "\r")
      end
      t:expect((typed or line) .. "\n")
    end
    t:expect "# "
    local pasted <const> = {}
    for typed in session:gmatch "\nn1 leader# ([^\n]+)" do pasted[#pasted + 1] = typed end
    t:press("\27[200~" .. table.concat(pasted, "\n") .. "\27[201~")
    t:expect(pasted[#pasted])
    t:press "\r"
    t:expect "\n9\nn1\n"
    t:expect "# "
    t:press "\4"
    assert.equal(0, t:wait())
  end)
end)

describe("README.md", function()
  local excerpt <const> = page:section("Run a failure scenario"):match "\n```lua\n(.-)```"

  it("quotes lines of scenarios/failover.lua, in their order", function()
    local source <const>, from = directory.read_file "scenarios/failover.lua", 1
    for line in excerpt:gmatch "[^\n]+" do
      from = select(2, source:find("\n" .. line .. "\n", from, true))
      assert.truthy(from, line)
    end
  end)

  it("quotes enough of them for a scenario that passes #long", function()
    local file <close> = child.file(excerpt)
    assert.matches("\n1 passed, 0 failed, 0 undecided", child.run { "--script", file.path, "--seed", "1" }.stdout)
  end)

  it("shows usual verbs that pass", function()
    local lines <const> = page.text:match "the usual ones:\n\n```lua\n(.-)```"
    local file <close> = child.file(lines)
    assert.matches("\n1 passed, 0 failed, 0 undecided", child.run { "--script", file.path, "--seed", "1" }.stdout)
  end)

  it("shows the actual output of its scenario, and the actual finding of --test #long", function()
    assert.equal(2, page:check_transcripts { only = "^build/kvserver " })
  end)

  it("names only options of scenarios that exist", function()
    local text <const>, count = page:section("Run a failure scenario"):match "The nodes are simulated.*", 0
    for options in text:gmatch "`(%-%-[sw][eo][^`]+)`" do
      local file <close> = child.file(excerpt)
      local args <const> = { "--script", file.path, "--only", "none" } -- ends after the options are read
      for word in options:gmatch "%S+" do args[#args + 1] = word end
      assert.matches("^kvserver: %-%-only: no scenario matches", child.run(args).stderr)
      count = count + 1
    end
    assert.equal(3, count)
  end)

  it("has the figures of benchmarks.md, rounded", function()
    local table_text <const> = examples.open("src/manual/reference/benchmarks.md"):section "Results"
    local text <const> = page.text:gsub("%s+", " ")
    -- Each row has a pattern for a figure in the README, and one for its exact value in the table.
    local FIGURES <const> = {
      { "was %*%*(%S+) times as fast", "geometric mean of 15 workloads[^|]*| ([%d.]+)x" },
      { "renewals reach only (%S+) times", "4 ms more per sync: lease renewals[^|]*|[^|]*|[^|]*| ([%d.]+)x" },
      { "wrote again in (%S+) ms", "from kill %-9 [^|]* 3 nodes[^|]*| ([%d.,]+) ms" },
      { "with etcd, in (%S+) ms", "from kill %-9 [^|]* 3 nodes[^|]*|[^|]*| etcd: ([%d.,]+) ms" },
      { "silent leader costs (%S+) ms", "from SIGSTOP [^|]*| ([%d.,]+) ms" },
      { "%*%*(%S+) writes per second", "PUT, three durable nodes, 64 connections | ([%d,]+)/s" },
      { "connections: (%S+) times the rate", "| one Redis: [^|]*| ([%d.]+)x" },
    }
    local function number_in(within, pattern)
      return tonumber((assert(within:match(pattern), pattern):gsub(",", "")))
    end
    for _, row in ipairs(FIGURES) do
      local exact <const> = number_in(table_text, row[2])
      assert.near(exact, number_in(text, row[1]), exact * 0.03, row[1])
    end
    assert.matches("faster than etcd", text)
    assert.is_true(number_in(table_text, FIGURES[1][2]) > 1)
    local distant <const> = examples.open("src/manual/reference/benchmarks.md"):section "Distant members and slow links"
    assert.equal(number_in(distant, "Put at the leader[^|]*| 60 ms | ([%d.]+);"), number_in(text, "took (%S+) ms%*%*"))
    assert.equal(require "kvserver.version", table_text:match "version (%d+%.%d+%.%d+)")
  end)

  it("shows the actual output of busted #long", function()
    local dir <close> = directory.new()
    for _, name in ipairs { ".busted", "spec" } do
      assert(uv.fs_symlink(uv.fs_realpath(name), dir.path .. "/" .. name))
    end
    assert.equal(1, page:check_transcripts { dir = dir, only = "^busted " })
  end)
end)
