-- Tests the names that the documents of earlier releases have used ("Former names" in src/manual/upgrade.md).
local admin_client = require "kvserver.admin_client"
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local json = require "kvserver.json"

describe("--script-memory-bytes", function()
  local GREEDY <const> = [[
    print(pcall(function()
      local parts = {}
      for i = 1, 40 do parts[i] = ("x"):rep(1 << 20) .. i end
    end))
    collectgarbage()
    print(#("y"):rep(1 << 20))
  ]]

  it("makes a script fail that needs more memory, and lets it use the memory that it has freed", function()
    assert.equal("false\tnot enough memory\n1048576\n",
      child.run_script(GREEDY, "--script-memory-bytes", "16000000").stdout)
  end)

  it("is a key of the configuration file, and means no limit if it is 0 #long", function()
    local file <close> = child.file "return { script_memory_bytes = 0 }"
    assert.equal("true\n1048576\n", child.run_script(GREEDY, "--config", file.path).stdout)
  end)
end)

describe("the former Lua modules", function()
  it("are the same tables as the modules with the current names", function()
    local result <const> = child.run_script [[
      for former, current in pairs(require("kvserver.base.released").modules) do
        assert(require(former) == require(current), former)
      end
      print(type(require("kvserver.scenario.nemesis")), require("kvserver.options").by_key.data.flag)
    ]]
    assert.same({ "table\t--data\n", "" }, { result.stdout, result.stderr })
  end)

  it("include the power cut that the torture scenario of a release needs", function()
    assert.equal("function\n", child.run_script('print(type(require("kvserver.power_cut").undo))').stdout)
  end)

  it("include the campaign of the first release, with its options #long", function()
    local file <close> = child.file 'require("kvserver.sim.campaign").main(...)'
    local result <const> = child.run { "--script", file.path, "--seeds", "1..2", "--trace", "60", "--jobs", "1" }
    assert.equal(0, result.code, result.stdout .. result.stderr)
    assert.matches("2 seeds.*kill: %d.*PASS", result.stdout)
    assert.matches("--trace: has no effect", result.stderr, 1, true)
  end)
end)

describe("the former names in scenarios", function()
  it("work in the scenario and in its report", function()
    local dir <close> = directory.new()
    local file <close> = child.file [[
      local kv = require "kvserver.scenario"
      local sight = require "kvserver.sight"
      kv.scenario("former names", { nodes = 3 }, function(c)
        local seen = sight.watch(c)
        local client = c:client { via = c:wait_leader() }
        assert.equal("ok", client:put("k", "1").attempts[1].answer)
        client:outcome(client:put("k", "2", { mode = "async" }))
        assert.is_true(sight.told(c.history).ok)
        assert.is_false(sight.retried(c.history))
        assert.is_false(seen.election_while_one_is_behind())
      end)
    ]]
    local result <const> = child.run { "--script", file.path, "--seed", "1", "--report", dir.path }
    assert(result.code == 0, result.stdout)
    assert.equal(1, json.decode(dir:read "latest/verdict.json").figures.leader)
    assert.equal("ok", json.decode(dir:read("latest/history.jsonl"):match "[^\n]+").attempts[1].answer)
    for line in dir:read("latest/trace.jsonl"):gmatch "[^\n]+" do
      local record <const> = json.decode(line)
      assert.same({ record.at, "string" }, { record.at_ms, type(record.text) })
      if record.kind == "send" then assert.same({ record.to, record.from }, { record.node, record.peer }) end
    end
  end)
end)

describe("the former admin commands", function()
  it("have their former results, on the admin socket and in the console", function()
    local dir <close> = directory.new()
    local node <close> = child.node { "--data", dir.path .. "/n1" }
    local function console(code)
      local result <const> = child.run { "--console", dir.path .. "/n1", "--no-limit", "--rw", "-e", code }
      return result.stdout .. result.stderr
    end
    assert.equal("", console "for i = 1, 30 do kv.put('k', 'v') end")
    assert.equal("v!\n", console [[eval('kv.get(...) .. "!"', "k")]])
    assert.equal("ok\n", console "status('all')[1].answer")
    assert.equal("90000000\n", console "config.set('script_memory_bytes', 90000000).new")
    local client <close> = assert(admin_client.connect(dir.path .. "/n1/admin.sock"))
    local entries <const>, status <const> = client:call "raft_log", client:call "status"
    assert.same({ 1, 0 }, { entries[1].index, entries[#entries].seq })
    assert.same({ 1, #entries, #entries, #entries, 0, 32 }, { status.first_index, status.last_index,
      status.commit_index, status.last_applied, status.snapshot_term, #status.state_digest })
    node:kill "sigterm"
  end)
end)

describe("a scenario of an earlier release", function()
  local kv <const> = require "kvserver.scenario"

  it("can have fractions as the frequencies of a load", function()
    local c <close> = kv.cluster { nodes = 1 }
    c:wait_leader()
    local load <const> = c:load { mix = { put = 0.75, get = 0.25 } }
    kv.sleep "500ms"
    load:stop()
    local stats <const> = load:stats()
    assert.near(0.75, stats.put / (stats.put + stats.get), 0.15)
  end)

  it("can delay a simulated link by more than a minute", function()
    local c <close> = kv.cluster { nodes = 3 }
    local leader <const> = c:wait_leader()
    for _, other in ipairs(c:others(leader)) do c.net:link(leader, other, { delay = "2m" }) end
    assert.not_equal(leader, c:wait_leader { among = c:others(leader) })
    assert.error_matches(function() c.net:link(leader, c:others(leader)[1], { jitter = "2h" }) end,
      'jitter: expected a duration of up to "71m"')
  end)
end)
