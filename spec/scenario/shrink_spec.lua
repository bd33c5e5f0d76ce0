-- Tests the option --shrink and its parts: plans, the comparison of failures, the search, and shrunk.lua.
local candidate = require "kvserver.scenario.run.shrink.candidate"
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"
local plans = require "kvserver.scenario.verbs.plan"
local process = require "kvserver.process"
local searches = require "kvserver.scenario.run.shrink.search"
local task = require "kvserver.task"
local uv = require "luv"

local TIMEOUT_MS <const> = 120000

describe("a plan", function()
  local function run(spec, plan)
    local faults <const>, digest = {}, nil
    local scenario <const> = plans.apply({ options = { nodes = 3 }, f = function(c)
      for _ = 1, 2 do
        local nemesis <const> = c:nemesis(spec)
        kv.sleep "2s"
        nemesis:stop()
      end
      digest = c.world:digest()
    end }, plan, function(event, value)
      if event == "fault" then faults[#faults + 1] = value end
    end)
    local result <const> = execution.run("a scenario", scenario.options, scenario.f, { world = "sim", seed = 3 })
    result.cluster:destroy()
    assert.equal("pass", result.verdict, result.why)
    return faults, digest
  end

  local OFTEN <const> = { every = "300ms", lasts = "200ms" }
  for name, spec in pairs {
    ["each kind"] = { kill = OFTEN, pause = OFTEN, partition = OFTEN, disk = OFTEN },
    mixed = { mixed = { every = "300ms" } },
  } do
    it("with the random faults of a run repeats this run exactly: " .. name, function()
      local faults <const>, digest <const> = run(spec, {})
      assert.equal(2, faults[#faults].nemesis)
      assert.same({ faults, digest }, { run(spec, { faults = faults }) })
      assert.not_equal(digest, select(2, run(spec, { faults = {} })))
    end)
  end

  it("refuses an unknown fault, a wrong order and an unknown scenario", function()
    local function declare(faults)
      return function() kv.with_faults("absent", { faults = faults }, function() end) end
    end
    assert.error_matches(declare { { at = "1s", fault = "kil" } }, "kil: unknown fault (did you mean kill?)", 1, true)
    assert.error_matches(declare { { at = "2s", fault = "kill" }, { at = "1s", fault = "kill" } }, "in the order")
    assert.error_matches(declare {}, 'no scenario with the name "absent"')
  end)

  it("refuses a scout that is no fault of a worker", function()
    local faults <const> = {
      { at = "1s", fault = "pause_worker", scout = true }, { at = "2s", fault = "kill", scout = true },
    }
    assert.error_matches(function() kv.with_faults("absent", { faults = faults }, function() end) end,
      "faults[2].scout: kill is not a fault of a worker", 1, true)
  end)
end)

describe("two failures", function()
  local function is_same(a, b, fields)
    local function check_of(why)
      return candidate.check_of(setmetatable({ verdict = "fail", why = why }, { __index = fields }))
    end
    return check_of(a) == check_of(b)
  end

  it("are the same if only their details differ", function()
    assert.is_true(is_same("at 1.5 s: n2: stale read: index 7", "at 20.25 s: n1: stale read: index 1234"))
    assert.is_true(is_same("no leader (n1 down) within 10s", "no leader (n1 follower, term 2) within 10s"))
    assert.is_true(is_same("/a/mine.lua:7: got x", "...b/mine.lua:7: got y"))
    assert.is_true(is_same("fresh: it is old", "fresh: it is missing", { condition = "fresh" }))
    assert.is_true(is_same("a get", "a cas", { rule = "linearizability" }))
  end)

  it("differ if they have another message, line or cause", function()
    assert.is_false(is_same("liveness: expected a leader", "liveness: nothing was committed"))
    assert.is_false(is_same("mine.lua:7: assertion failed!", "mine.lua:8: assertion failed!"))
    assert.is_false(is_same("mine.lua:7: assertion failed!", "mine.lua:7: attempt to index a nil value"))
    assert.is_false(is_same("fresh: it is old", "fresh: mine.lua:3: attempt to call", { condition = "fresh" }))
  end)
end)

describe("the search", function()
  -- Shrinks 40 faults with the names 1 to 40. `judge` gets the plan and the set of its faults, and returns the failure.
  -- The run fails at its last fault, or at `check_ms`. `more` has `condition`, `duration_ms` and `passed_ms`.
  local function shrink(judge, jobs, check_ms, more)
    more = more or {}
    local function run(plan, limit_ms)
      local names <const> = {}
      for _, fault in ipairs(plan.faults) do names[fault.name] = true end
      task.sleep(0)
      local why = judge(plan, names)
      local ms <const> = check_ms or why and (plan.faults[#plan.faults] or { at = 0 }).at or 60000
      if ms > (limit_ms or ms) then why = nil end
      return {
        verdict = why and "fail" or "pass", why = why, faults = plan.faults, starts = { 0 }, nodes = plan.nodes or 7,
        ms = not why and more.passed_ms or ms, clients = plan.clients or 8, clients_min = 1,
        condition = more.condition, duration_ms = more.duration_ms,
      }
    end
    local faults <const> = {}
    for i = 1, 40 do faults[i] = { at = i * 1000, name = i, seed = i, nemesis = 1, effect = "a fault" } end
    local search <const> = searches.new {
      plan = {}, outcome = run { faults = faults }, run = run, check_of = candidate.check_of, jobs = jobs or 1,
    }
    search:run()
    return search.best, search.runs
  end

  it("keeps the faults that the same check needs, and moves them to the start", function()
    local function judge(_, names) return names[5] and (names[31] and "the bug" or "another bug") end
    local best <const> = shrink(judge)
    assert.same({ 2, 5, 31 }, { #best.faults, best.faults[1].name, best.faults[2].name })
    assert.is_true(best.faults[2].at < 3000)
    assert.same({ 3, 1 }, { best.nodes, best.clients })
    assert.same(best, (shrink(judge, 3)))
  end)

  it("needs few runs for a check at the end", function()
    local best <const>, runs <const> = shrink(function(_, names) return names[30] and "the bug" end, 1, 41000)
    assert.equal(1, #best.faults)
    assert.is_true(runs < 30, runs .. " runs")
  end)

  it("takes a failure after kv.duration for a check at the end, but never a broken condition", function()
    local function runs(more)
      return select(2, shrink(function(_, names) return names[30] and "the bug" end, 1, 41000, more))
    end
    assert.is_true(runs { duration_ms = 1000, passed_ms = 60000 } < 30)
    assert.is_true(runs { condition = "safe" } > runs {})
  end)

  it("tries variants of a candidate that passes by chance", function()
    local best <const> = shrink(function(plan, names)
      return names[9] and (#plan.faults == 40 or plan.faults[1].at % 100 ~= 0) and "the bug"
    end)
    assert.equal(1, #best.faults)
  end)

  it("keeps the nodes and clients without which the scenario fails anyway", function()
    local best <const> = shrink(function(plan, names)
      return (names[9] or (plan.nodes or 7) < 5 or (plan.clients or 8) < 4) and "too few operations"
    end)
    assert.same({ 1, 5, 4 }, { #best.faults, best.nodes, best.clients })
  end)
end)

describe("--shrink", function()
  local function kvserver(cwd, env, ...)
    return process.run { args = { process.self(), "--script", ... }, cwd = cwd, env = env, timeout_ms = TIMEOUT_MS }
  end

  local function scenario(body)
    return ([[
local kv = require "kvserver.scenario"
kv.scenario("another one", { nodes = 1 }, function() end)
kv.scenario("no node is paused", { nodes = 5 }, function(c)
  local often = { every = "100ms", lasts = "50ms" }
  local nemesis = c:nemesis { pause = often, partition = often }
  kv.sleep "1s"
  nemesis:stop()
  %s
end)
return
]]):format(body)
  end

  local ASSERTION <const> = 'assert(os.getenv "IS_FIXED" or not nemesis.counts.pause, "there was a pause")'

  it("reduces a crash of a worker to its line, whatever the worker's name is #long", function()
    local dir <close> = directory.new()
    dir:write("mine.lua", [[
local kv = require "kvserver.scenario"
kv.scenario("crash", { nodes = 1 }, function(c)
  local is_inside, was_inside
  c:worker("two\nlines", function()
    was_inside = was_inside or is_inside
    while true do
      is_inside = true c.kv.put("k", "v") is_inside = false
      kv.sleep "50ms"
    end
  end)
  c:nemesis { workers = { every = "100ms", lasts = "50ms" } }
  kv.sleep "3s"
  assert(not was_inside, "it has crashed inside")
end)]])
    assert.matches("to 1 faults\n[^\n]*two\\nlines is killed at mine.lua:7, before it",
      kvserver(dir.path, nil, "mine.lua", "--seed", "1", "--shrink", "--report", "out").stdout)
    assert.matches(":%d+: it has crashed inside", kvserver(dir.path, nil, "out/latest/shrunk.lua").stdout)
  end)

  it("is printed by a failure, and writes a file that fails in the same way without the original #long", function()
    local dir <close> = directory.new()
    dir:write("mine.lua", scenario(ASSERTION))
    local many <const> = kvserver(dir.path, nil, "mine.lua", "--seeds", "4..4", "--report", "out").stdout
    local line <const> = many:match "\n  shrink: kvserver ([^\n]+)"
    assert.equal("--script mine.lua --seed 4 --shrink --report out --only '^no node is paused$'", line)
    assert.matches("\n  shrink: kvserver " .. line,
      kvserver(dir.path, nil, "mine.lua", "--seed", "4", "--report", "out").stdout, 1, true)

    local done <const> = kvserver(dir.path, nil, "mine.lua", "--seed", "4", "--shrink", "--report", "out")
    assert.same({ 1, "" }, { done.code, done.stderr })
    assert.matches("PASS: another one[^\n]*\n  nothing to shrink", done.stdout)
    assert.matches("\nshrunk from %d%d+ to 1 faults\n", done.stdout)
    local text <const> = dir:read "out/latest/shrunk.lua"
    assert.matches("\n%-%-   mine.lua:8: there was a pause\n", text)
    assert.matches('nodes = 3,\n  faults = {\n    { at = "[%d.]+m?s", fault = "pause", [^\n]* is paused\n  },', text)
    assert.matches('"verdict":"fail"', dir:read "out/latest/verdict.json")
    assert.matches('"why":"mine.lua:8: there was a pause"', dir:read "out/latest/verdict.json")
    assert.is_nil((dir:read "out/latest/trace.jsonl":find "has_random_faults"))
    assert.matches("shrunk.lua --seed 4", dir:read "out/latest/verdict.json", 1, true)

    local other <close> = directory.new()
    other:write("kept.lua", text)
    dir:remove()
    local again <const> = kvserver(other.path, nil, "kept.lua", "--report", "out")
    assert.matches("kept.lua:%d+: there was a pause\n.*\n0 passed, 1 failed", again.stdout)
    assert.equal(0, kvserver(other.path, { IS_FIXED = "1" }, "kept.lua").code)
  end)

  it("shrinks a crash that needs no fault, and loads a scenario with several files by its path #long", function()
    local dir <close> = directory.new()
    dir:write("part.lua", "os.exit(7)")
    dir:write("mine.lua", scenario 'dofile(debug.getinfo(1, "S").source:match "^@(.-)mine.lua" .. "part.lua")')
    local done <const> = kvserver(dir.path, nil, "mine.lua", "--seed", "1", "--shrink", "--report", "out")
    assert.same({ 1, "" }, { done.code, done.stderr })
    assert.matches("exit code 7.*\nshrunk from %d+ to 0 faults\n  the failure needs none of the", done.stdout)
    assert.equal(7, kvserver("/", nil, dir.path .. "/out/latest/shrunk.lua", "--report", dir.path .. "/out").code)
  end)

  it("writes the smallest failure so far after Ctrl-C #long", function()
    local dir <close> = directory.new()
    dir:write("mine.lua", scenario(ASSERTION .. ' io.open("hangs", "w"):close() require("luv").sleep(600000)'))
    local running <close> = process.spawn {
      args = { process.self(), "--script", "mine.lua", "--seed", "4", "--shrink", "--report", "out" }, cwd = dir.path,
    }
    assert.is_truthy(task.wait_until(function() return uv.fs_stat(dir.path .. "/hangs") end, TIMEOUT_MS))
    running:kill "sigint"
    local done <const> = running:wait(TIMEOUT_MS)
    assert.same({ 130, "" }, { done.code, done.stderr })
    assert.matches("\ninterrupted: this is the smallest failure so far\nshrunk from ", done.stdout)
    assert.matches('fault = "pause"', dir:read "out/latest/shrunk.lua")
  end)

  it("refuses a command line with which it cannot repeat a run", function()
    local file <close> = child.file(scenario "")
    for message, words in pairs {
      ["--shrink: expected together with --seed"] = { file.path, "--shrink" },
      ["--shrink: requires --world sim"] = { file.path, "--shrink", "--seed", "1", "--world", "child" },
      ["--shrink: expected a scenario in a regular file"] = { "-", "--shrink", "--seed", "1" },
    } do
      local done <const> = child.run({ "--script", table.unpack(words) }, scenario "")
      assert.equal(2, done.code)
      assert.matches(message, done.stderr, 1, true)
    end
  end)
end)
