-- Tests that `assert`, conditions and fields mean in a scenario what they mean elsewhere in Lua.
local child = require "spec.support.child"
local cjson = require "cjson"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local expect = require("spec.support.verdicts").expect
local json = require "kvserver.json"
local kv = require "kvserver.scenario"

local DOWN <const> = 'c:stop() local client = c:client { timeout = "50ms" } '
local function eventually(body) return ('kv.eventually("it", "100ms", function() %s end)'):format(body) end

local VERDICTS <const> = {
  { "FAIL", DOWN .. 'assert(client:put("a", "1"))' },
  { "FAIL", DOWN .. 'assert.is_nil(assert(client:get "a").value)' },
  { "FAIL", DOWN .. 'kv.spawn(function() assert(client:put("a", "1")) end):join()' },
  { "PASS", DOWN .. 'local r = assert(client:get "a") assert.equal("fail", r.outcome)' },
  { "UNDECIDED", DOWN .. 'client:put("a", "1")' },
  { "UNDECIDED", 'assert(c:client():cas("a", "1", "2"))' },
  { "UNDECIDED", eventually 'if c.none then error "no" end' },
  { "UNDECIDED", 'function need(x) if not x then error "no" end end ' .. eventually "if c.none then need(c) end" },
  { "PASS", "local n = 0 " .. eventually 'n = n + 1 if n < 3 then error "no" end' },
  { "PASS", eventually 'assert.is_table(c) if c.none then error "no" end' },
  { "PASS", eventually "assert.is_table(c)" },
  { "FAIL", eventually "if c.none then assert.is_table(c) end" },
  { "FAIL", eventually 'error "no"' },
  { "PASS", 'kv.always("it", function() if c.none then error "no" end end)' },
  { "UNDECIDED", 'kv.always("it", function() if c.none then assert(c) end end)' },
  { "UNDECIDED", 'kv.spawn(function() kv.sleep "1s" assert(false) end)' },
}

local function busted(source, strict)
  local dir <close> = directory.new()
  local path <const> = dir.path .. "/mine.lua"
  dir:write("mine.lua", source)
  return child.run({ "spec/support/run_busted.lua", "--ignore-lua", "--seed=1", "-o", "TAP", path }, nil,
    { KVSERVER_STRICT = strict, TMPDIR = dir.path })
end

describe("a verdict", function()
  it("is the same with --script and under busted, where KVSERVER_STRICT fails an undecided scenario #long", function()
    local lines <const> = { 'local kv = require "kvserver.scenario"' }
    for i, case in ipairs(VERDICTS) do
      lines[i + 1] = ('kv.scenario("s%d.", { nodes = 1 }, function(c) %s end)'):format(i, case[2])
    end
    local source <const> = table.concat(lines, "\n")
    local file <close> = child.file(source)
    local script <const> = child.run { "--script", file.path, "--seed", "1", "--quiet" }.stdout
    local lenient <const>, strict <const> = busted(source, "0").stdout, busted(source, "1").stdout
    local forms <const> = { PASS = "\nok %d - s", FAIL = "\nnot ok %d - s", UNDECIDED = "\nok %d - # SKIP" }
    for i, case in ipairs(VERDICTS) do
      assert.matches(("\n%s: s%d."):format(case[1], i), script, 1, true)
      assert.matches(forms[case[1]]:format(i), "\n" .. lenient, 1, true)
      assert.matches(forms[case[1] == "PASS" and "PASS" or "FAIL"]:format(i), "\n" .. strict, 1, true)
    end
  end)

  it("of a cluster in a spec follows the same rules, and does not reach the next test", function()
    local source <const> = [[
      local kv, check = require "kvserver.scenario", require "kvserver.check"
      local c = kv.cluster { nodes = 1 }
      it("undecided", function() check.linearizable(c.history) end)
      it("asserted", function() c:stop() assert(c:client { timeout = "50ms" }:get "a") end)
      it("skipped", function() c:need "swap_disk" end)
      it("right", function() c:start() c.kv.put("a", "1") end)]]
    assert.matches("^not ok 1 .*\nnot ok 2 .*\nok 3 %- # SKIP.*\nok 4 %- right\n1..4", busted(source, "1").stdout)
    assert.matches("KVSERVER_STRICT: expected 0 or 1, got yes", busted(source, "yes").stdout)
  end)

  it("blames an error of task.spawn that nobody has joined on only one test #long", function()
    local source <const> = [[
      local kv, task = require "kvserver.scenario", require "kvserver.task"
      kv.cluster { nodes = 1 }
      it("wrong", function() kv.spawn(function() task.spawn(error, "nobody joins") end) kv.sleep "1ms" end)
      it("right", function() kv.sleep "1ms" end)]]
    assert.matches("^not ok 1 .*nobody joins.*\nok 2 %- right\n1..2", busted(source, "0").stdout)
  end)

  it("says that a condition has ended without a value", function()
    local function f() if kv.now() < 0 then return true end end
    expect("fail", "ended without returning a value", function() kv.eventually("it", "10ms", f) end)
    expect("fail", "ended without returning a value", function() kv.always("it", f) end)
  end)
end)

for _, world in ipairs { "sim", "inproc", "child" } do
  describe("in " .. world .. ",", function()
    it("verbs that succeed return true" .. effort.long_if(world ~= "sim"), function()
      expect("skipped", "the end", function(c)
        local a <const>, b <const>, n <const> = table.unpack(c:nodes())
        local verbs <const> = [[kv.sleep "1ms"; kv.mark "m"; kv.at(1, "1ms"); kv.always("a", kv.now); c:need "http";
          n:kill(); n:wipe(); n:start(); c:wait_ready(); n:restart(); n:stop(); c:start(); n:wait_role "follower";
          c.net:isolate(n); c.net:partition { { a, b }, { n } }; c.net:oneway(a, n); c.net:link(a, n, { drop = 1 });
          c.net:drop_next { from = a, to = n }; c.net:hold { from = a, to = n }; c.net:release(); c.net:heal();
          n.disk:slow "1ms"; n.disk:full(); n.disk:torn_next(); n.disk:restore(); c:load():stop(); c:calm();
          c:wait_applied(); c:wait_converged(); not c:can "pause" or n:pause() and n:resume();
          kv.spawn(kv.sleep, "1h"):cancel(); c:client():watch("a"):close();
          not c:can "clock" or n.clock:drift(5); c:stop(); c:wait_no_leader()]]
        for code in verbs:gmatch "[^;]+" do
          assert.is_true(load("return " .. code, "=verb", "t", { kv = kv, c = c, a = a, b = b, n = n })(), code)
        end
        assert.is_nil(n:status())
        assert.is_nil(c:leader())
        error { skipped = "the end" } -- whether these faults have had an effect is not the subject
      end, { nodes = 3, config = { fixed_leader = "n1" } }, world)
    end)

    it("a status and a failed result have all their fields", function()
      expect("pass", nil, function(c)
        local n <const>, client <const> = c:node(1), c:client()
        c.kv.put("a", "1")
        local served <const>, status <const> = json.decode(n:http("GET", "/status").body), n:status()
        for name, value in pairs(served) do assert.equal(type(value), type(status[name]), name) end
        assert.equal(served.keys_digest, c:status().n1.keys_digest)
        assert.is_true(status.uptime_ms >= served.uptime_ms)
        if world == "sim" then assert.near(served.uptime_ms, status.uptime_ms, 10) end
        for _, encoder in ipairs { cjson, cjson.new(), (require "cjson.safe"), json } do
          assert.matches('"err_code":"not_found"', encoder.encode { { client:get "none" } })
        end
        local fields <const> = {}
        for name, value in next, client:get "none" do fields[name] = value end
        assert.equal("not_found", fields.err_code)
      end, { nodes = 1 }, world)
    end)
  end)
end

describe("n:status() in sim", function()
  it("does not change the run", function()
    local function run(is_asked)
      local result <const> = expect("pass", nil, function(c)
        for _ = 1, 20 do
          c.kv.add "n"
          if is_asked then c:status() end
        end
      end)
      return { result.events, result.ms }
    end
    assert.same(run(false), run(true))
  end)
end)
