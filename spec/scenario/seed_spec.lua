-- A seed decides the whole run, and an undecided one is an error.
local child = require "spec.support.child"
local directory = require "spec.support.directory"

local HEAD <const> = 'local kv = require "kvserver.scenario"\n'

local function run(code, ...)
  local dir <close> = directory.new()
  dir:write("s.lua", code)
  return child.run({ "--script", dir.path .. "/s.lua", ... }, nil, { TMPDIR = dir.path })
end

describe("a seed", function()
  it("sees no variable of another seed", function()
    local done <const> = run(HEAD .. [[
      local runs = 0
      kv.scenario("s", { nodes = 1 }, function()
        runs, RUNS = runs + 1, (RUNS or 0) + 1
        assert.same({ 1, 1 }, { runs, RUNS })
      end)]], "--seeds", "1..3", "--jobs", "1")
    assert.equal(0, done.code, done.stdout)
  end)

  it("decides the metrics of a node, whose length has an effect on the run", function()
    local code <const> = HEAD .. [[
      kv.scenario("s", { nodes = 1 }, function(c) io.stderr:write(c:wait_leader():http("GET", "/metrics").body) end)]]
    local metrics <const> = run(code, "--seed", "1").stderr
    assert.matches("\nprocess_cpu_seconds_total ", metrics)
    assert.equal(metrics, run(code, "--seed", "1").stderr)
  end)

  for _, world in ipairs { "sim", "inproc" } do
    it("decides the random numbers and the order of pairs, also outside the scenario, in " .. world, function()
      local code <const> = "local drawn = math.random(1 << 40)\n" .. HEAD .. [[
        for key in pairs { a = 1, b = 1, c = 1, d = 1, e = 1, f = 1, g = 1 } do drawn = drawn .. key end
        kv.scenario("s", { nodes = 1 }, function() print("drawn " .. drawn .. math.random(1 << 40)) end)]]
      local seed <const>, drawn <const> = run(code, "--world", world).stdout:match "seed (%d+).*(drawn %w+)"
      assert.matches("%dabcdefg%d", drawn)
      assert.matches(drawn, run(code, "--world", world, "--seed", seed).stdout)
      assert.not_matches(drawn, run(code, "--world", world, "--seed", seed .. "1").stdout)
    end)
  end

  it("sees the virtual clock outside the scenario too, but only in sim", function()
    local code <const> = HEAD .. [[local began, year = os.time(), os.date "!%Y"
      repeat until os.clock() > 0.01
      kv.scenario("s", { nodes = 1 }, function() print(("in %s, after %d s"):format(year, os.time() - began)) end)]]
    assert.matches("in 2000, after 0 s", run(code, "--seed", "1").stdout)
    assert.not_matches("in 2000", run(code, "--world=inproc").stdout)
  end)

  it("reaches kv.cluster, in a script and in a scenario #long", function()
    local script <const> = HEAD .. 'local c <close> = kv.cluster { nodes = 1 } print("is " .. kv.seed())\n'
    assert.equal("is 7\n", run(script, "--seed", "7").stdout)
    local done <const> = run(script .. "assert(kv.seed() < 3)", "--seeds=2..9")
    assert.equal(1, done.code)
    assert.matches("^seed 2\nis 2\nseed 3\nis 3\n$", done.stdout)
    assert.matches("\n  run again: kvserver %-%-script %S+ %-%-seed 3\n$", done.stderr)
    assert.equal(0, run(HEAD .. 'kv.scenario("s", {}, function() assert.equal(7, kv.cluster().world.seed) end)',
      "--seed", "7").code)
  end)

  it("takes the place of --seeds among the arguments of a script #long", function()
    local script <const> = HEAD .. 'local c <close> = kv.cluster { nodes = 1 } print(...) error(arg[#arg])'
    for _, seeds in ipairs { { "--seeds", "2..3", "b" }, { "--seeds=2..3", "b" } } do
      local done <const> = run(script, "a", table.unpack(seeds))
      assert.equal("seed 2\na\t--seed\t2\tb\n", done.stdout)
      assert.matches("s.lua:2: b\n.*  run again: kvserver %-%-script %S+ a %-%-seed 2 b\n$", done.stderr)
    end
  end)

  it("fails a script with kv.cluster if a signal ends its process #long", function()
    local done <const> = run(HEAD .. [[
      local uv = require "luv"
      kv.cluster { nodes = 1 }
      uv.kill(uv.os_getpid(), "sigkill")]], "--seeds=1..2")
    assert.equal(1, done.code)
    assert.matches("signal 9\n  tried: seed 1\n  run again: [^\n]* %-%-seed 1\n$", done.stderr)
  end)

  it("reaches a simulator whose configuration has no seed", function()
    local done <const> = run(HEAD .. [[kv.scenario("s", { sim = function() return { nodes = 3 } end },
      function(c) assert.equal(7, c.world.config.seed) end)]], "--seed", "7")
    assert.equal(0, done.code, done.stdout)
  end)

  it("is called ineffective if kv.cluster has its own, as are the options of scenarios", function()
    local done <const> = run(HEAD .. "kv.cluster { seed = 2 } print(kv.seed())", "--seed", "7", "--until", "9")
    assert.equal("2\n", done.stdout)
    assert.matches("%-%-seed: has no effect.*%-%-until: has no effect", done.stderr)
  end)
end)

describe("the command after `run again`", function()
  it("has the earlier scenarios if the failure needs them", function()
    local done <const> = run(HEAD .. [[
      local has_run
      kv.scenario("first", { nodes = 1 }, function() has_run = true end)
      kv.scenario("second", { nodes = 1 }, function() assert.is_nil(has_run) end)]], "--seed", "1")
    assert.matches("does not fail alone[^\n]*\n  run again: [^\n]* %-%-seed 1\n", done.stdout)
  end)

  it("comes with a warning if the failure does not repeat", function()
    local dir <close> = directory.new()
    dir:write("once", "")
    local done <const> = run(HEAD .. ('kv.scenario("s", {}, function() assert.is_nil(os.remove %q) end)')
      :format(dir.path .. "/once"), "--seeds", "1..1")
    assert.matches("FAIL: s\n.*this seed did not fail again", done.stdout)
  end)
end)

describe("a strict run, which is the default,", function()
  it("makes the exit code 3 if something is undecided and nothing has failed #long", function()
    local dir <close> = directory.new()
    local undecided <const> = HEAD .. 'kv.scenario("s", { nodes = 1 }, function(c) c:load() end)\n'
    dir:write("s.lua", undecided)
    local function code(path, ...) return child.run({ "--script", path, ... }, nil, { TMPDIR = dir.path }).code end
    local function lenient_code(...)
      local env <const> = { TMPDIR = dir.path, KVSERVER_STRICT = "0" }
      return child.run({ "--script", dir.path .. "/s.lua", ... }, nil, env).code
    end
    assert.same({ 3, 0 }, { code(dir.path .. "/s.lua"), code(dir.path .. "/s.lua", "--no-strict") })
    assert.same({ 0, 3 }, { lenient_code(), lenient_code "--strict" })
    assert.equal(2, code(dir.path .. "/s.lua", "--strict", "--no-strict"))
    assert.equal(3, code(dir.path .. "/s.lua", "--seeds", "1..2"))
    assert.same({ 3, 0 }, { code(dir.path), code(dir.path, "--no-strict") })
    dir:write("s.lua", undecided .. 'kv.scenario("t", { nodes = 1 }, function() error "no" end)')
    local failed <const> = child.run({ "--script", dir.path .. "/s.lua" }, nil, { TMPDIR = dir.path })
    assert.matches("\n0 passed, 1 failed, 1 undecided", failed.stdout) -- a crash would have the same exit code
    assert.equal(1, failed.code)
    dir:write("s.lua", HEAD .. "kv.cluster { nodes = 1 }:load()")
    assert.same({ 3, 0, 0 }, { code(dir.path .. "/s.lua"), code(dir.path .. "/s.lua", "--no-strict"), lenient_code() })
  end)
end)
