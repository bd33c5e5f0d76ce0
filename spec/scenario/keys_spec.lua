-- Tests c.kv and kvserver.keys, with the console as their judge.
local check = require "kvserver.check"
local client = require "kvserver.client"
local console = require "spec.support.console"
local effort = require "spec.support.effort"
local expect = require("spec.support.verdicts").expect
local json = require "kvserver.json"
local keys = require "kvserver.keys"
local kv = require "kvserver.scenario"
local statement = require "kvserver.base.statement"

-- Each statement, and the beginning of its results as JSON, or of its error. Log indices appear as 0.
local STATEMENTS <const> = {
  { 'kv.get "a"', "null" },
  { 'kv.put("a", "1")', '{"index":0}' },
  { 'kv.get "a"', '"1"' },
  { 'kv.put("bytes", "\\xff\\0") and kv.get "bytes" == "\\xff\\0"', "true" },
  { 'kv.put("empty", "") and kv.get "empty"', '""' },
  { 'kv.cas("a", "2", "3")', "false" },
  { 'kv.cas("a", "1", "2")', "true" },
  { 'kv.cas("new", "", "1")', "true" },
  { 'kv.put("a", "x", { if_none_match = "*" })', "kv.put: condition_failed: the key exists" },
  { 'kv.put("none", "x", { if_match = "*" })', "kv.put: condition_failed: the key does not exist" },
  { 'kv.put("a", "3", { if_match = tostring(kv.scan("a")[1].modified) })', '{"index":0}' },
  { 'kv.put("t", "1", { ttl = "1h", lease = false })', '{"index":0,"lease":0}' },
  { 'kv.put("t", "2", { ttl = "1h", ttl_ms = 5 })', "kv.put: ttl and ttl_ms" },
  { 'kv.put("t", "3", { lease = 999 })', "kv.put: lease_not_found" },
  { 'kv.put("a", 1)', "kv.put: value: expected a string" },
  { 'kv.put("a", "1", { tll = "1s" })', "kv.put: tll: unknown option" },
  { 'kv.put(("k"):rep(5000), "1")', "kv.put: " },
  { 'kv.get ""', "kv.get: " },
  { "kv.get()", "kv.get: key: expected a string" },
  { 'kv.get("a", { read = "old" })', "kv.get: bad_request" },
  { 'kv.get("a", { read = "stale", min_index = kv.put("a", "4").index })', '"4"' },
  { 'local at = kv.put("a", "5").index kv.put("a", "6") return kv.get("a", { at = at })', '"5"' },
  { 'kv.scan({ before = "empty", reverse = true, all = true })[1].key', '"bytes"' },
  { 'kv.add "n"', "1" },
  { 'kv.add("n", -5)', "-4" },
  { 'kv.add("n", 9, { max = 3 })', "kv.add: out_of_range" },
  { 'kv.add "bytes"', "kv.add: not_a_number" },
  { 'kv.mput { ["p/1"] = "1", ["p/2"] = "2" }', '{"index":0}' },
  { 'kv.mput { { key = "p/3", value = "3" } }', '{"index":0}' },
  { "kv.mput {}", "" },
  { 'kv.mget { "p/1", "none" }', '{"p/1":"1"}' },
  { 'kv.mget { "none" }', "{}" },
  { 'kv.scan "p/3"', '[{"created":0,"key":"p/3","modified":0,"value":"3"}]' },
  { 'kv.scan { prefix = "p/", limit = 1, keys_only = true }', '[{"created":0,"key":"p/1","modified":0}] "p/1"' },
  { '#kv.scan { prefix = "p/", after = "p/1" }, #kv.scan "q", #kv.scan()', "2 0 9" },
  { 'kv.txn({ { key = "a", value = "6" } }, { { get = "a" }, { delete = "new" } })', 'true [{"modified":0,"value"' },
  { 'kv.txn({ { key = "a", exists = false } }, { { put = "a", value = "7" } })', "false" },
  { 'kv.txn({ { key = "a", exists = false } }, {}, { { get = "p/1" } })', 'false [{"modified":0,"value":"1"}]' },
  { 'kv.txn(nil, { { put = "b", value_base64 = "eA==" } }) and kv.get "b"', '"x"' },
  { 'kv.txn(nil, { { value = "1" } })', "kv.txn: bad_request" },
  { 'kv.delete("a", { if_match = 1 })', "kv.delete: condition_failed" },
  { 'kv.delete "a"', '{"deleted":1,"index":0}' },
  { 'kv.delete "a"', '{"deleted":0,"index":0}' },
  { 'kv.mdelete { "p/1", "none" }', '{"deleted":1,"index":0}' },
  { 'kv.delete({ prefix = "p/" }, { if_match = "*" })', "kv.delete: a condition needs a single key" },
  { 'kv.delete { prefix = "p/" }', '{"deleted":2,"index":0}' },
}

local function run_all(commands)
  local texts <const> = {}
  for i, case in ipairs(STATEMENTS) do
    local values <const>, failure = statement.run(statement.compile(case[1], "=line", 1, {
      kv = commands, tostring = tostring,
    }))
    local parts <const> = { failure and failure.message:match "^line:1: (.*)" }
    for j = 1, values and values.n or 0 do parts[j] = values[j] == nil and "null" or json.encode(values[j]) end
    texts[i] = table.concat(parts, " ")
    for _, before in ipairs { '"index":', '"lease":', '"created":', '"modified":', "version " } do
      texts[i] = texts[i]:gsub(before .. "%d+", before .. "0")
    end
    assert.equal(case[2], texts[i]:sub(1, #case[2]), case[1] .. ": " .. texts[i])
  end
  return texts
end

describe("kvserver.keys", function()
  it("has the results and errors of the console", function()
    local first <close> = console.world()
    local second <close> = console.world()
    local session <close> = first:console { rw = true }
    local own <close> = client.connect("127.0.0.1:" .. second.node:port(), { timeout_ms = 60000 })
    assert.same(run_all(session.environment.kv), run_all(keys.of(own)))
  end)
end)

describe("c.kv", function()
  for _, world in ipairs { "sim", "inproc", "child" } do
    it("has the results and errors of the console, and a history that passes the checks, in " .. world
      .. effort.long_if(world ~= "sim"), function()
      local node <close> = console.world()
      local session <close> = node:console { rw = true }
      local wanted <const> = run_all(session.environment.kv)
      expect("pass", "are linearizable", function(c)
        assert.same(wanted, run_all(c.kv))
        assert.is_true(c.history:counts().ok > 30)
        check.linearizable(c.history)
        check.no_acked_write_lost(c.history)
      end, { nodes = 3, config = { fixed_leader = "n1" } }, world)
    end)
  end

  it("applies each write of concurrent tasks once, despite lost responses and a failover", function()
    expect("pass", nil, function(c)
      c:fault { kind = "lose_response", times = 5 }
      local tasks <const>, sums <const> = {}, {}
      for i = 1, 8 do
        tasks[i] = kv.spawn(function()
          for _ = 1, 5 do sums[c.kv.add "n"] = true end
        end)
      end
      kv.sleep "10ms"
      c:wait_leader():kill { lose_unsynced = true }
      for _, task in ipairs(tasks) do task:join() end
      for sum = 1, 40 do assert.is_true(sums[sum]) end
      assert.equal("40", c.kv.get "n")
    end)
  end)

  it("raises an error without a quorum, which says whether a write may be applied", function()
    expect("fail", "kv.get: connect: no node has answered (c.kv gave up)", function(c)
      for _, n in ipairs(c:followers()) do n:kill() end
      assert.error_matches(function() c.kv.put("a", "1") end, "kv.put: timeout: .* may or may not be applied.*gave up")
      assert.error_matches(function() c.kv.get "a" end, "kv.get: no_leader.*gave up")
      c:stop()
      c.kv.get "a"
    end)
  end)

  it("fails kv.always with one message if it gives up after the end of the scenario", function()
    local result <const> = expect("fail", "kv.get: connect", function(c)
      c:stop()
      kv.always("readable", function() return c.kv.get "a" == nil end)
      kv.sleep "1s"
    end)
    assert.not_matches("readable: readable", result.why)
  end)

  it("lets kv.eventually wait for an outage, but not for a mistake", function()
    expect("fail", "c.kv.get: expected a dot before get", function(c)
      c:stop()
      kv.spawn(function() kv.sleep "6s" c:start() end)
      kv.eventually("a write works", "20s", function() return c.kv.put("a", "1") end)
      kv.eventually("a read works", "1h", function() return c.kv:get "a" end)
    end)
  end)

  it("does not extend the time limit of kv.eventually with its retries", function()
    expect("fail", "has got its answer only after", function(c)
      c:wait_leader():kill()
      kv.eventually("a write works", "50ms", function() return c.kv.put("a", "1") end)
    end)
  end)

  it("belongs to a cluster of kv.cluster, too", function()
    local c <close> = kv.cluster { nodes = 3, config = { tokens = true } }
    c.kv.put("a", "1")
    assert.equal("1", c.kv.get "a")
  end)
end)
