-- Tests that a declared scenario runs, or that the program says why it does not. busted_scenario_spec.lua does so under
-- busted.
local child = require "spec.support.child"
local process = require "kvserver.process"

local HEAD <const> = 'local kv, ONE = require "kvserver.scenario", { nodes = 1 } local function fine() end '

local function run(text, ...)
  local file <close> = child.file(HEAD .. text)
  local result <const> = child.run { "--script", file.path, ... }
  result.stdout = child.repeatable(result.stdout)
  return result
end

describe("a scenario in a script", function()
  for place, body in pairs {
    ["a scenario"] = 'kv.scenario("inner", ONE, fine)',
    ["a task of a scenario"] = 'kv.spawn(kv.scenario, "inner", ONE, fine) kv.sleep "1s"',
    ["the function of kv.with_faults in a scenario"] = 'kv.with_faults("inner", { faults = {} }, fine)',
  } do
    it("is refused inside " .. place, function()
      local result <const> = run(('kv.scenario("outer", ONE, function() %s end)'):format(body), "--seeds", "1..1",
        "--no-report")
      assert.equal(1, result.code)
      assert.matches("a scenario cannot declare another one", result.stdout)
    end)
  end

  it("is refused in a task of a cluster", function()
    local result <const> = run 'kv.cluster(ONE) kv.spawn(kv.scenario, "late", ONE, fine)'
    assert.equal(1, result.code)
    assert.matches("kv.scenario: a task cannot declare a scenario", result.stderr)
  end)

  it("can be declared in a coroutine, while a cluster exists", function()
    local result <const> = run 'kv.cluster(ONE) coroutine.wrap(kv.scenario)("x", ONE, fine)'
    assert.matches("\n1 passed, 0 failed", result.stdout)
  end)

  for place, text in pairs {
    ["after the declaration"] = 'kv.scenario("x", ONE, fine) os.exit(0)',
    ["in a scenario"] = 'kv.scenario("x", ONE, function() os.exit(true, true) end)',
  } do
    it("makes os.exit fail " .. place, function()
      local result <const> = run(text)
      assert.equal(1, result.code)
      assert.matches("os.exit: expected no exit with success before all scenarios have run", result.stderr)
    end)
  end

  it("leaves os.exit alone after kv.finish, for --help, and with another exit code", function()
    assert.equal(0, run('kv.scenario("x", ONE, fine) os.exit(kv.finish {})').code)
    assert.equal(0, run('kv.scenario("x", ONE, fine)', "--help").code)
    assert.equal(7, run('kv.scenario("x", ONE, fine) os.exit(7)').code)
  end)

  it("is named if kv.by_hand leaves it out", function()
    local result <const> = run 'kv.scenario("a", ONE, error) kv.scenario("b", ONE, fine) kv.by_hand("b", 3, fine)'
    assert.matches("^b %(sim, seed 3%)\n.*\n1 passed, 0 failed, 0 undecided, 0 skipped\n$", result.stdout)
    assert.equal('kvserver: "a" does not run: kv.by_hand has chosen another scenario\n', result.stderr)
  end)

  it("runs once for each call of kv.with_faults", function()
    local result <const> = run [[for seed = 1, 2 do
      kv.with_faults("x", { seed = seed, faults = {} }, function() kv.scenario("x", ONE, fine) end)
    end]]
    assert.matches("^x %(sim, seed 1%)\n.*\nx %(2%) %(sim, seed 2%)\n.*\n2 passed", result.stdout)
  end)

  it("is undecided if the file never reaches its declaration", function()
    local result <const> = run 'local function main() kv.scenario("x", ONE, fine) end'
    assert.equal(3, result.code)
    assert.matches("undecided: [^\n]*no scenario has run", result.stderr)
    assert.equal("", run("kv.cluster(ONE)").stderr)
  end)
end)

describe("a scenario in the console", function()
  it("is refused", function()
    local node <close> = child.node { "--memory" }
    local result <const> = process.run { timeout_ms = 60000, args = {
      process.self(), "--console", "127.0.0.1:" .. node.port,
      "-e", 'require("kvserver.scenario").scenario("x", {}, error)',
    } }
    assert.equal(1, result.code)
    assert.matches("kv.scenario: only `kvserver %-%-script FILE` and busted run scenarios", result.stderr)
  end)
end)
