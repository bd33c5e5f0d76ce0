-- Tests what a failed run says about the place and the cause of its failure, and what it records.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local execution = require "kvserver.scenario.run.execution"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local report = require "kvserver.scenario.run.report"
local verdict = require "kvserver.scenario.run.verdict"

local function decode_lines(text)
  local list <const> = {}
  for line in text:gmatch "[^\n]+" do list[#list + 1] = assert(json.decode(line)) end
  return list
end

-- Runs a scenario. Returns its result and its records.
local function run(world, f, nodes)
  local result <const> = execution.run("t", { nodes = nodes or 1 }, f, { world = world, seed = 1, record = true })
  local _ <close> = result.cluster
  return result, decode_lines((result.cluster.world:recording()))
end

local function fail_here()
  assert.equal(1, 2, "on purpose")
end

for _, world in ipairs { "sim", "inproc" } do
  describe("the failure of a scenario in " .. world, function()
    for place, f in pairs {
      ["the scenario"] = function() fail_here() end,
      ["kv.spawn"] = function() kv.spawn(function() fail_here() end):join() end,
      ["kv.always"] = function() kv.always("a condition", function() fail_here() end) end,
    } do
      it("names the assertion and its callers, and no frame of kvserver or luassert, in " .. place, function()
        local result <const> = run(world, f)
        assert.matches("verdict_spec.lua:%d+: on purpose\n", result.why)
        assert.equal('assert.equal(1, 2, "on purpose")', result.source)
        assert.equal(debug.getinfo(fail_here, "S").linedefined + 1, result.line)
        assert.equal(1, #result.callers)
        assert.matches(place, result.callers[1].source, 1, true)
        assert.not_matches("luassert", verdict.text(result))
        assert.not_matches("lua/kvserver", verdict.text(result))
      end)
    end
  end)
end

describe("the failure of a scenario", function()
  it("names the line that declared a condition which does not hold", function()
    local result <const> = run("sim", function()
      kv.never("the end", function() return true end)
      kv.sleep "1s"
    end)
    assert.matches('^the end happened\nat [^\n]*verdict_spec.lua:%d+: kv.never%("the end"', verdict.text(result))
  end)

  it("has no position in kvserver if the assertion was a tail call", function()
    assert.matches("^on purpose", run("sim", function() return assert.is_true(false, "on purpose") end).why)
  end)

  it("names the line that a helper function blames", function()
    local function require_true(value) if not value then error("not true", 2) end end
    local result <const> = run("sim", function()
      require_true(false)
    end)
    assert.equal("require_true(false)", result.source)
  end)

  it("names the rule of the simulator", function()
    local result <const> = run("sim", function(c)
      c.world.inner:expect "no_election"
      c:leader():kill()
      kv.sleep "5s"
    end, 3)
    assert.same({ "needless election" }, { result.rule, result.file })
  end)

  it("is a violation in the simulator, even if no wait has raised it", function()
    local result <const> = run("sim", function(c)
      c.world.inner:expect "no_election"
      c:leader():kill()
      c.world.inner:run(5000) -- returns the violation, and raises no error
    end, 3)
    assert.same({ "fail", "needless election" }, { result.verdict, result.rule })
  end)

  it("records the failed program, and the last operation of the task that failed", function()
    local _, records <const> = run("sim", function(c)
      c:client():put("mine", "1")
      kv.spawn(function() c:client():put("other", "1") end):join()
      error { failed = "it exited with 1", client = "app.py" }
    end)
    local violation <const> = records[#records - 1]
    assert.same({ "violation", "app.py", 1 }, { violation.kind, violation.client, violation.last_operation })
  end)

  it("has the same line on the terminal, in verdict.json and in JUnit", function()
    local dir <close> = directory.new()
    dir:write("s.lua", 'require "kvserver.scenario".scenario("t", {}, function()\n  assert(1 > 2, "no")\nend)')
    local path <const> = dir.path .. "/s.lua"
    local result <const> = child.run { "--script", path, "--report", dir.path, "--junit", dir.path .. "/junit.xml" }
    assert.matches(('s.lua:2: no\n  at %s:2: assert(1 > 2, "no")\n  run again'):format(path), result.stdout, 1, true)
    local fields <const> = json.decode(dir:read "latest/verdict.json")
    assert.same({ path, 2, 'assert(1 > 2, "no")' }, { fields.file, fields.line, fields.source })
    assert.matches('<failure message="[^"]*s.lua:2: no">.*:2: assert%(1 &gt; 2', dir:read "junit.xml")
  end)
end)

describe("the recording of real nodes", function()
  it("has their states, roles and terms, and the faults", function()
    local result <const>, records <const> = run("inproc", function(c)
      c:wait_leader { within = "60s" }:kill()
      c:node(1):start()
      c:wait_leader { within = "60s" }
    end)
    assert.equal("pass", result.verdict, result.why)
    local node <const>, seen <const> = {}, {}
    for _, record in ipairs(records) do
      for name, value in pairs(record.kind == "node" and record or {}) do node[name] = value end
      local text <const> = record.fault or node.state == "down" and "down"
        or node.role == "leader" and "leader of term " .. node.term
      if text and (record.fault or record.kind == "node") and text ~= seen[#seen] then seen[#seen + 1] = text end
    end
    assert.same({ "leader of term 1", "kill", "down", "restart", "leader of term 2" }, seen)
  end)
end)

describe("the load of the simulator", function()
  local function run_load(record)
    return execution.run("t", { nodes = 1 }, function(c)
      c:client():put("own", "1")
      c.world.inner:load { clients = 3, keys = 2, think_ms = 5, mix = { put = 1, get = 1 } }
      kv.sleep "300ms"
      c.world.inner:stop_load()
      kv.sleep "3s"
      kv.mark(c:client { record = false }:get "k0".value)
    end, { world = "sim", seed = 1, record = record })
  end

  it("is counted with and without a report, and history.jsonl has its values as they were sent", function()
    local dir <close> = directory.new()
    local plain <const> = run_load(false)
    plain.cluster:destroy()
    local result <const> = run_load(true)
    local _ <close> = result.cluster
    report.write({ path = dir.path }, result)
    local history <const>, written <const> = decode_lines(dir:read "history.jsonl"), {}
    assert.is_true(#history > 20)
    assert.same({ #history, #history }, { plain.operations, json.decode(dir:read "verdict.json").operations })
    for i, op in ipairs(history) do
      assert.equal(i, op.id)
      assert.is_true(#op.attempts > 0)
      if op.value then written[op.value] = op.key end
      if op.saw then assert.equal(op.key, written[op.saw]) end
    end
    assert.equal("k0", written[result.lines[#result.lines].text])
  end)
end)

describe("an error that is a table", function()
  it("fails a recorded run, even if its fields are no data", function()
    local result <const> = execution.run("s", { nodes = 1 }, function(c)
      error { failed = "lost", client = c:client(), to = c:node(1), rule = print }
    end, { world = "sim", seed = 1, record = true })
    local _ <close> = result.cluster
    assert.same({ "fail", "lost" }, { result.verdict, result.why:match "lost$", result.rule })
  end)
end)
