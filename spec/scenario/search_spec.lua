-- Tests that a plain run continues with further seeds: with --script, for a plain script, and under busted.
local directory = require "spec.support.directory"
local extras = require "kvserver.scenario.verbs.nemesis.extras"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local process = require "kvserver.process"
local uv = require "luv"

-- The first seed is 1. `costly` makes each seed count as a share of the budget, without taking that time.
local HEAD <const> = [[
local kv = require "kvserver.scenario"
local function faults(c)
  local nemesis = c:nemesis { kill = { every = "100ms", lasts = "10ms" } }
  kv.sleep "1s"
  nemesis:stop()
end
local searches, share = require "kvserver.scenario.run.search", 0.2
local function costly(new_share) share = new_share end
local outcome_of = searches.outcome_of
function searches.outcome_of(result)
  local outcome = outcome_of(result)
  outcome.work = 4500 * share
  return outcome
end
local function by_chance(why) require("kvserver.scenario.run.execution").undecided(why, true) end
local command_line = require "kvserver.scenario.run.command_line"
if not command_line.has_seed then command_line.seed = 1 end
]]

-- A stall lets the lease expire.
local HOLDER <const> = [[
  local c = kv.cluster { nodes = 1 }
  c:start()
  c:nemesis { workers = { kinds = { "pause" } } }
  c:worker("w", function()
    c.kv.txn({ { key = "hold", exists = false } }, { { put = "hold", value = "w", ttl = "40s" } })
    for i = 1, 10 do c.kv.put("n", tostring(i)) end
  end):join()
  assert(c.kv.get "hold")]]

-- `first` prepares nothing after a stall. The others need its effect, and `buggy` has a bug in each later seed.
local DEPENDENT <const> = [[
local extras, is_prepared = require "kvserver.scenario.verbs.nemesis.extras", false
kv.scenario("first", { nodes = 1 }, function(c)
  c:nemesis { workers = { kinds = { "pause" } } }
  local deadline = kv.now() + 50000
  c:worker("w", function()
    for i = 1, 10 do c.kv.put("n", tostring(i)) kv.now() end
    is_prepared = kv.now() < deadline
  end):join()
end)
kv.scenario("second", { nodes = 1 }, function() assert(is_prepared, "unprepared") end)
kv.scenario("third", { nodes = 3 }, function(c) assert(is_prepared, "unprepared") faults(c) end)
kv.scenario("buggy", { nodes = 3 }, function(c)
  assert(is_prepared, "unprepared")
  faults(c)
  assert(not next(extras.of(kv.seed())), "a bug")
end)]]

local function run(dir, args, how)
  return process.run {
    args = { uv.fs_realpath(process.self()), table.unpack(args) }, cwd = dir.path, timeout_ms = 300000,
    stdin = how and how.stdin, env = { TMPDIR = dir.path, LUA_CPATH = ";;", KVSERVER_STRICT = how and how.strict },
  }
end

local function source(body)
  return HEAD .. ('kv.scenario("s", { nodes = 3 }, function(c) %s end)'):format(body)
end

local function run_scenario(body, ...)
  local dir <close> = directory.new()
  dir:write("s.lua", source(body))
  local done <const> = run(dir, { "--script", "s.lua", "--quiet", ... })
  done.names = files.names(dir.path)
  return done
end

local function count(text, pattern)
  return select(2, text:gsub(pattern, ""))
end

describe("a plain run of a scenario", function()
  it("continues until a seed fails, and prints the failure once, with its command", function()
    local done <const> = run_scenario 'faults(c) assert(kv.seed() < 3, "a " .. "late seed")'
    assert.equal(1, done.code)
    assert.matches("\nFAIL: s, seeds 1 to 3, [^\n]*\n  seed 3: s.lua:%d+: a late seed\n", done.stdout)
    assert.same({ 1, 1 }, { count(done.stdout, "a late seed"), count(done.stdout, "run again") })
    assert.matches("run again: kvserver --script s.lua --world sim --seed 3\n  report: ", done.stdout, 1, true)
    assert.matches("\n0 passed, 1 failed, 0 undecided, 0 skipped\n$", done.stdout)
  end)

  it("tries the same seeds with any number of jobs, and ignores a failure after its budget #long", function()
    for _, jobs in ipairs { "1", "7" } do
      local done <const> = run_scenario("faults(c) assert(kv.seed() <= 5)", "--jobs", jobs)
      assert.same({ 0, "", { "s.lua" } }, { done.code, done.stderr, done.names })
      assert.matches("\nPASS: s, seeds 1 to 5, .*\n1 passed, 0 failed", done.stdout)
    end
  end)

  it("is a single run without a nemesis, with --seed, and if one seed uses up the budget #long", function()
    assert.matches("\nPASS: s, [%d.]+ m?s of", run_scenario("assert(kv.seed() == 1)").stdout)
    assert.matches("\nPASS: s, [%d.]+ m?s of", run_scenario("faults(c) assert(kv.seed() == 1)", "--seed", "1").stdout)
    assert.matches("\nPASS: s, seed 1, ", run_scenario("costly(1) faults(c) assert(kv.seed() == 1)").stdout)
  end)

  it("also continues if only a second cluster has a nemesis #long", function()
    local done <const> = run_scenario "faults(kv.cluster { nodes = 3 }) assert(kv.seed() < 2)"
    assert.matches("\nFAIL: s, seeds 1 to 2, ", done.stdout)
  end)

  it("replaces seeds that prove nothing, also costly ones, and is undecided if all are like that #long", function()
    local done = run_scenario 'costly(1) faults(c) if kv.seed() < 4 then by_chance "no luck" end'
    assert.same({ 0, { "s.lua" } }, { done.code, done.names })
    assert.matches("\nPASS: s, seeds 1 to 4, .*\n  a nemesis caused no fault: in 3 seeds\n", done.stdout)
    done = run_scenario 'costly(1) faults(c) by_chance "no luck"'
    assert.equal(3, done.code)
    assert.matches("\nUNDECIDED: s, seeds 1 to 10, [^\n]*\n  10 of 10 seeds are idle; seed 1: no luck\n", done.stdout)
  end)

  it("is undecided if one seed is undecided for another reason #long", function()
    local done <const> = run_scenario 'faults(c) if kv.seed() == 2 then kv.undecided "no idea" end'
    assert.equal(3, done.code)
    assert.matches("1 of 5 seeds are undecided; seed 2: no idea\n  run again: [^\n]*seed 2\n  report: ", done.stdout)
  end)

  it("does not fail for an event of kv.sometimes that never happens #long", function()
    local done <const> = run_scenario 'costly(1 / 60) kv.sometimes("never", function() return false end) faults(c)'
    assert.equal(0, done.code)
    assert.matches("\n  did not happen with these seeds: never\n", done.stdout)
  end)

  it("is one test in a JUnit file, and writes the reports of the first and the failed seed #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", source "costly(0.11) faults(c) assert(kv.seed() < 4)")
    assert.equal(1, run(dir, { "--script", "s.lua", "--junit", "j.xml", "--report", "r" }).code)
    assert.matches('tests="1" failures="1".*seed 4', dir:read "j.xml")
    assert.same({ "latest", "s-sim-1", "s-sim-4" }, files.names(dir.path .. "/r"))
  end)

  it("works for a scenario from stdin #long", function()
    local dir <close> = directory.new()
    local done <const> = run(dir, { "--script", "-" }, { stdin = source 'faults(c) assert(kv.seed() < 3, "late")' })
    assert.matches("\n  seed 3: stdin:%d+: late\n", done.stdout)
  end)

  it("runs the earlier scenarios, too, if a scenario needs their effects #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", HEAD .. [[
      local is_prepared = false
      kv.scenario("first", { nodes = 3 }, function() is_prepared = true end)
      kv.scenario("second", { nodes = 3 }, function(c) assert(is_prepared) faults(c) assert(kv.seed() < 3, "late") end)
      kv.scenario("third", { nodes = 3 }, function(c) assert(is_prepared) faults(c) end)]])
    local done <const> = run(dir, { "--script", "s.lua" })
    assert.matches("\n  seed 3: [^\n]*late\n.*run again: [^\n]* %-%-seed 3 %-%-last 'second'\n",
      done.stdout)
    assert.matches("\nPASS: third, seeds 1 to 3, .*\n2 passed, 1 failed", done.stdout)
  end)

  it("never cuts short an earlier scenario whose effects a later one needs #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", HEAD:gsub("if not command_line.has_seed[^\n]*", "") .. DEPENDENT)
    for _ = 1, 3 do -- the first seed is random
      local done <const> = run(dir, { "--script", "s.lua", "--quiet" })
      assert.matches("\nFAIL: buggy, [^\n]*\n[^\n]*a bug\n.*\n3 passed, 1 failed", done.stdout)
      assert.same({}, extras.of(tonumber(done.stdout:match "^first %(sim, seed (%d+)")))
      local seed <const> = done.stdout:match "run again: [^\n]* %-%-seed (%d+) %-%-last 'buggy'\n"
      assert.matches("a bug\n.*\n3 passed, 1 failed, 0 undecided",
        run(dir, { "--script", "s.lua", "--seed", seed, "--last", "buggy", "--quiet" }).stdout)
    end
    assert.equal(2, run(dir, { "--script", "s.lua", "--seed", "1", "--last", "none" }).code)
    assert.equal(2, run(dir, { "--script", "s.lua", "--last", "buggy" }).code)
  end)

  it("begins with seeds of each remainder, by which a scenario can choose a variant", function()
    local remainders <const> = {}
    for block = 0, 7 do
      local seed <const> = extras.plain_seed(block << 16 | 100)
      assert.same({}, extras.of(seed))
      remainders[seed % 8 + 1] = true
    end
    assert.same({ true, true, true, true, true, true, true, true }, remainders)
  end)

  it("tries eight seeds with workers, even beyond its budget, and says that these are few #long", function()
    local done <const> = run_scenario [[costly(1) c:worker("w", function() kv.sleep "1ms" end) faults(c)]]
    assert.matches("\nPASS: s, seeds 1 to 8, [^\n]*\n  not tested: [^\n]* only 8 were tried", done.stdout)
  end)

  it("says so if only its first seed has had faults #long", function()
    local done <const> = run_scenario [[costly(1) c:worker("w", function() kv.sleep "1ms" end) faults(c)
      if kv.seed() > 1 then by_chance "no luck" end]]
    assert.equal(0, done.code)
    assert.matches("\n  not tested: the default faults, because only seed 1 has passed", done.stdout)
  end)

  it("is undecided only if the prefix of an invariant has no key in any seed #long", function()
    local body <const> = [[for _, key in ipairs { "1", "2" } do c:invariant(key, key, function() return true end) end
      c.kv.put(tostring(kv.seed() + %d), "") faults(c)]]
    for _, options in ipairs { {}, { "--seeds", "1..5" } } do
      local done = run_scenario(body:format(0), table.unpack(options))
      assert.same({ 0, { "s.lua" } }, { done.code, done.names })
      done = run_scenario(body:format(1), table.unpack(options))
      assert.equal(3, done.code)
      assert.matches('\n  1: no key has had the prefix "1"', done.stdout)
    end
  end)

  it("is undecided if its first seed fails in a new process #long", function()
    local done <const> = run_scenario 'faults(c) assert(not io.open "seen", "used") io.open("seen", "w"):close()'
    assert.equal(3, done.code)
    assert.matches("\nUNDECIDED: s, seed 1, .*seed 1 fails in a new process: [^\n]*used\n.*pass %-%-seed", done.stdout)
  end)

  it("runs one seed after the other if a failure of parallel seeds does not repeat alone #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", source [[faults(c)
      if kv.seed() == 2 and not io.open "seen" then io.open("seen", "w"):close() error "disturbed" end]])
    assert.matches("\nPASS: s, seeds 1 to 5, ", run(dir, { "--script", "s.lua", "--jobs", "2" }).stdout)
    os.remove(dir.path .. "/seen")
    assert.matches("disturbed.*did not fail again", run(dir, { "--script", "s.lua", "--jobs", "1" }).stdout)
  end)

  it("counts the time in which it follows the wall clock, and keeps a failure of such a run #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", source [[faults(c)
      c.world:follow_wall_clock(true)
      kv.sleep "100ms"
      if kv.seed() == 2 and not io.open "seen" then io.open("seen", "w"):close() error "only once" end
      local function work() return outcome_of { cluster = c, history = {}, lines = {} }.work end
      assert.is_true(work() >= 100)]])
    assert.matches("\n  seed 2: [^\n]*only once", run(dir, { "--script", "s.lua", "--jobs", "2" }).stdout)
  end)

  it("shrinks its failure to a file that fails, and says nothing if no fault can go #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", source 'costly(0.01) faults(c) assert(not c.counts.kill, "killed")')
    local done = run(dir, { "--script", "s.lua", "--quiet" })
    local path <const> = assert(done.stdout:match "\n  shrunk from %d+ to 1 faults: kvserver %-%-script (%S+)\n")
    assert.matches("\nFAIL: s, .*killed", run(dir, { "--script", path }).stdout)
    done = run_scenario [[costly(0.01) kv.never("a kill", function() return c.counts.kill ~= nil end)
      c:nemesis { kill = { every = "1s" } } kv.sleep "5s"]]
    assert.equal(1, done.code)
    assert.not_matches("shr[iu]nk", done.stdout)
  end)
end)

describe("a plain script with kv.cluster", function()
  local function run_script(body, options, ...)
    local dir <close> = directory.new()
    dir:write("s.lua", HEAD .. ('faults(kv.cluster { nodes = 3, %s }) print "hello" %s'):format(options or "", body))
    return run(dir, { "--script", "s.lua", "word", ... })
  end

  it("continues with further seeds, and prints its output once #long", function()
    local done = run_script 'assert(kv.seed() < 3, arg[1])'
    assert.same({ 1, "hello\n" }, { done.code, done.stdout })
    assert.matches("s.lua:%d+: word\n.*\n  run again: kvserver %-%-seed 3 %-%-script s.lua word\n$", done.stderr)
    done = run_script ""
    assert.same({ 0, "hello\n", "s.lua: passed with seeds 1 to 5\n" }, { done.code, done.stdout, done.stderr })
  end)

  it("fails after a stall, and names the option that turns it off #long", function()
    for _, text in ipairs { HOLDER, (HOLDER:gsub("assert.*", "c:destroy() error 'without a cluster'")) } do
      local done <const> = run_script("if kv.seed() > 1 then " .. text .. " end")
      assert.equal(1, done.code, done.stderr)
      local again <const> = run_script(text, nil, "--seed", done.stderr:match "%-%-seed (%d+)")
      for _, output in ipairs { done.stderr, again.stderr } do
        assert.equal(1, count(output, "default fault: [^\n]* workers = { long_pauses = false }\n"), output)
      end
    end
  end)

  it("replaces a first seed that proves nothing #long", function()
    local done <const> = run_script 'if kv.seed() == 1 then by_chance "no luck" end'
    assert.equal(0, done.code, done.stderr)
    assert.not_matches("undecided", done.stderr)
  end)

  it("continues after os.exit with success; in a task, that is undecided #long", function()
    assert.matches("late\n.*tried: seeds 1 to 3", run_script('assert(kv.seed() < 3, "late") os.exit(0)').stderr)
    local done = run_script "os.exit(true)"
    assert.same({ 0, "s.lua: passed with seeds 1 to 5\n" }, { done.code, done.stderr })
    assert.equal(7, run_script("os.exit(7)").code)
    done = run_script "kv.spawn(os.exit, 0):join()"
    assert.equal(3, done.code)
    assert.matches("os.exit in a task", done.stderr)
  end)

  it("judges its cluster at os.exit with success, also with --seed #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", HEAD .. [[local c = kv.cluster { nodes = 1 }
      c:invariant("x is missing", "x", function(keys) return not keys.x end)
      c.kv.put("x", "1")
      if arg[1] then pcall(os.exit, 0) else os.exit(0) end]])
    assert.equal(1, run(dir, { "--seed", "1", "--script", "s.lua" }).code)
    assert.equal(1, run(dir, { "--seed", "1", "--script", "s.lua", "protected" }).code)
  end)

  for place, exit in pairs {
    ["a task"] = "kv.spawn(os.exit, 0):join()",
    ["a callback"] = 'table.sort({ 1, 2 }, function() os.exit(0) end)',
  } do
    it(("passes at os.exit in %s only if no check is open #long"):format(place), function()
      local dir <close> = directory.new()
      for body, code in pairs {
        ['kv.always("up", function() return true end) c.kv.put("x", "1") kv.sleep "50ms"'] = 0,
        ['c:invariant("no x", "x", function(keys) return not keys.x end) c.kv.put("x", "1")'] = 3,
        ['assert(c:connect():put("x", "1", { if_match = 7 }))'] = 3,
        ['local client = c:client() c:node(1):kill() assert(client:put("x", "1"))'] = 1,
      } do
        dir:write("s.lua", HEAD .. ("local c = kv.cluster { nodes = 1 } c:start() %s %s"):format(body, exit))
        assert.equal(code, run(dir, { "--script", "s.lua" }).code, body)
      end
    end)
  end

  it("continues if the script refuses unknown options, and prints a command that it accepts #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", HEAD .. [[require("kvserver.base.arguments").read_script({ { flag = "--mine" } }, arg, "s")
      faults(kv.cluster { nodes = 3 })
      assert(kv.seed() < 3, "late")]])
    assert.matches("late\n.*run again: kvserver %-%-seed 3 %-%-script s.lua %-%-mine\n",
      run(dir, { "--script", "s.lua", "--mine" }).stderr)
    assert.matches("late", run(dir, { "--seed", "3", "--script", "s.lua", "--mine" }).stderr)
  end)

  it("is undecided, and has not failed, if a later seed is undecided #long", function()
    local body <const> = 'if kv.seed() == 2 then kv.undecided "no idea" end'
    local done <const> = run_script(body)
    assert.equal(3, done.code)
    assert.matches("1 of 5 seeds are undecided; seed 2: no idea", done.stderr)
    assert.equal(3, run_script(body, "", "--seeds=1..3").code)
    assert.equal(0, run_script(body, "", "--seeds=1..3", "--no-strict").code)
  end)

  it("passes with --seeds if a few seeds prove nothing #long", function()
    local done <const> = run_script('if kv.seed() == 2 then by_chance "no luck" end os.exit(0)', "", "--seeds", "1..3")
    assert.same({ 0, "seed 1\nhello\nseed 2\nhello\nseed 3\nhello\n" }, { done.code, done.stdout })
    assert.matches("a nemesis caused no fault: in 1 seeds", done.stderr)
  end)

  it("runs once if the cluster has a seed of its own #long", function()
    local done <const> = run_script("", "seed = 9")
    assert.same({ 0, "" }, { done.code, done.stderr })
  end)
end)

describe("a plain run under busted", function()
  -- Returns the tests as lines "STATUS NAME", their messages by these lines, and the result of the process.
  local function busted(dir, how, ...)
    local args <const> = { uv.fs_realpath(arg[0]), "--ignore-lua", "-o", "json", ... }
    local done <const>, lines <const>, messages <const> = run(dir, args, how), {}, {}
    local results <const> = assert(json.decode(done.stdout))
    for _, status in ipairs { "successes", "failures", "errors", "pendings" } do
      for _, test in ipairs(results[status]) do
        table.insert(lines, status .. " " .. test.name)
        messages[lines[#lines]] = test.message
      end
    end
    return lines, messages, done
  end

  it("repeats only the test that has had a nemesis, with the options of busted #long", function()
    local dir <close> = directory.new()
    for _, name in ipairs { "/project", "/project/lib" } do assert(files.make_directory(dir.path .. name)) end
    dir:write("project/.busted", 'return { default = { helper = "helper.lua", ROOT = { "my_spec.lua" } } }')
    dir:write("project/helper.lua", "_G.LATE = 3")
    dir:write("project/lib/mine.lua", 'return "a late seed"')
    dir:write("project/my_spec.lua", HEAD .. [[
      describe("a #tag", function()
        local c
        before_each(function() c = kv.cluster { nodes = 3 } end)
        it("same %", function() faults(c) end)
        it("same %", function() faults(c) assert(kv.seed() < LATE, (require "mine")) end)
        it("no nemesis", function() assert(kv.seed() == 1) end)
      end)
      it("no tag", function() error "it runs" end)]])
    local lines, messages, done = busted(dir, nil, "-C", "project", "-m", "lib/?.lua", "-t", "tag")
    assert.same({ "successes a #tag same %", "successes a #tag no nemesis", "failures a #tag same %" }, lines)
    assert.matches("a late seed\n.*report: .*run again: .*%-%-seed=3 .*\n  tried: seeds 1 to 3$", messages[lines[3]])
    assert.equal("a #tag same %: passed with seeds 1 to 5\n", done.stderr)
  end)

  it("runs the earlier tests, too, if a test needs their effects #long", function()
    local dir <close> = directory.new()
    dir:write("my_spec.lua", HEAD .. [[
      local steps = 0
      it("first", function() steps = steps + 1 error "of its own" end)
      describe("a", function()
        it("second", function() steps = steps + 1 end)
        it("late", function() assert(steps == 2) faults(kv.cluster { nodes = 3 }) assert(kv.seed() < 3, "late") end)
        it("shy", function() if steps == 2 then faults(kv.cluster { nodes = 3 }) assert(kv.seed() < 2, "shy") end end)
        it("last", function() steps = 0 end)
      end)]])
    local lines <const>, messages <const> = busted(dir, nil, "my_spec.lua")
    assert.same({ "successes a second", "successes a last", "failures a late", "failures a shy", "errors first" },
      lines)
    assert.matches("late\n.*run again: [^\n]*%-%-seed=3 my_spec.lua\n  tried: seeds 1 to 3$", messages[lines[3]])
    assert.not_matches("filter", messages[lines[3]])
  end)

  it("never cuts short an earlier test whose effects a later one needs #long", function()
    local dir <close> = directory.new()
    dir:write("my_spec.lua", HEAD .. DEPENDENT
      .. '\nkv.scenario("seed", {}, function() assert(not next(extras.of(kv.seed()))) end)')
    local lines <const>, messages <const> = busted(dir, nil, "my_spec.lua")
    assert.same({ "successes first", "successes second", "successes third", "successes seed", "failures buggy" }, lines)
    assert.matches("a bug", messages[lines[5]])
  end)

  it("prints a command that shrinks a failure, if the file needs no busted #long", function()
    local dir <close> = directory.new()
    local text <const> = source 'faults(c) assert(kv.seed() < 3 or not c.counts.kill, "killed")'
    dir:write(".busted", "return { default = { seed = 1 } }")
    dir:write("s.lua", text)
    assert.matches("\n  shrink: kvserver --script s.lua --seed 3 --shrink --report reports --only '^s$'\n",
      select(2, busted(dir, nil, "s.lua"))["failures s"], 1, true)
    run(dir, { "--script", "s.lua", "--seed", "3", "--shrink", "--report", "reports", "--only", "^s$" })
    assert.matches("with_faults", dir:read "reports/latest/shrunk.lua")
    dir:write("s.lua", text .. ' it("a test", function() end)')
    assert.not_matches("shrink", select(2, busted(dir, nil, "s.lua"))["failures s"])
  end)

  it("continues in a spec that calls busted.runner itself #long", function()
    local dir <close> = directory.new()
    dir:write("s.lua", 'require "busted.runner" ()\n' .. HEAD
      .. 'it("t", function() faults(kv.cluster { nodes = 3 }) assert(kv.seed() < 3, "late") end)')
    assert.matches("late\n.*tried: seeds 1 to 3", run(dir, { "s.lua" }).stdout)
    assert.equal(0, run(dir, { "s.lua", "--seed=2" }).code)
  end)

  it("repeats a scenario, and the whole block of a cluster from setup; but nothing with --seed #long", function()
    local dir <close> = directory.new()
    dir:write(".busted", "return { default = { seed = 11 } }")
    dir:write("my_spec.lua", HEAD .. [[
      kv.scenario("scenario", { nodes = 3 }, function(c) faults(c) assert(kv.seed() < 13, "late") end)
      describe("block", function()
        local c
        setup(function() c = kv.cluster { nodes = 3 } end)
        it("one", function() faults(c) c.is_used = true end)
        it("two", function() assert(c.is_used and kv.seed() ~= 4, "late") end)
      end)]])
    local lines <const>, messages <const> = busted(dir, nil, "my_spec.lua")
    assert.same({
      "successes block one", "successes block two", "failures scenario", "failures block the cluster of this block",
    }, lines)
    assert.matches("late\n.*%-%-seed=13 ", messages[lines[3]])
    assert.matches("late\n.*%-%-seed=4 ", messages[lines[4]])
    assert.equal(0, select(3, busted(dir, nil, "--seed=2", "my_spec.lua")).code)
  end)

  it("fails after a stall, and names the option that turns it off #long", function()
    local dir <close> = directory.new()
    dir:write("my_spec.lua", HEAD .. ('it("holds", function() %s end)'):format(HOLDER))
    local lines <const>, messages <const> = busted(dir, nil, "my_spec.lua")
    assert.same({ "failures holds" }, lines)
    assert.matches("\ndefault fault: w is stalled [^\n]* workers = { long_pauses = false }\n", messages[lines[1]])
  end)

  it("replaces seeds that prove nothing, and is undecided if all are like that #long", function()
    local dir <close> = directory.new()
    dir:write("my_spec.lua", HEAD .. [[
      costly(1)
      it("rare", function() faults(kv.cluster { nodes = 3 }) if kv.seed() < 3 then by_chance "no luck" end end)
      it("never", function() faults(kv.cluster { nodes = 3 }) by_chance "no luck" end)]])
    local lines <const>, messages <const> = busted(dir, nil, "my_spec.lua")
    assert.same({ "successes rare", "failures never" }, lines)
    assert.matches("^undecided: 10 of 10 seeds are idle; seed 1: no luck\n  run again: ", messages[lines[2]])
    assert.same({ "successes rare", "pendings never" }, (busted(dir, { strict = "0" }, "my_spec.lua")))
  end)
end)
