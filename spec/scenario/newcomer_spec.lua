-- Short scenarios, as a newcomer writes them. In each, `{{RIGHT|WRONG}}` marks the difference between a version that
-- must pass and one that must not. The text after the code is a part of the reason for the second verdict.
local child = require "spec.support.child"
local effort = require "spec.support.effort"
local kv = require "kvserver.scenario"
local expect = require("spec.support.verdicts").expect

local LINES_MAX <const> = 10
local HEAD <const> = 'local kv, check = require "kvserver.scenario", require "kvserver.check" '
  .. 'local observer = require "kvserver.observer" return function(c)\n'

local PAIRS <const> = {
  { "a failover", "partition had no effect", [[
    local old = c:wait_leader()
    c.net:isolate(old)
    {{assert.not_equal(old, c:wait_leader())|}}
    c.net:heal()]], in_child = [[
    local old = c:wait_leader()
    c.net:isolate({{old|c:followers()[1] }})
    assert.not_equal(old, c:wait_leader(), "partition had no effect")]] },
  { "a leader without a majority", "no leader", [[
    local old = c:wait_leader()
    c.net:partition { { old }, {{c:others(old)|{} }} }
    c:wait_leader { within = "{{10s|1s}}" }]] },
  { "a leader whose messages are lost", "the same leader", [[
    local old = c:wait_leader()
    for _, n in ipairs(c:others(old)) do c.net:link(old, n, { drop = {{1|0.001}} }) end
    assert.not_equal(old, c:wait_leader(), "the same leader")]] },
  { "a leader whose messages are late", "the same leader", [[
    local old = c:wait_leader()
    for _, n in ipairs(c:others(old)) do c.net:link(old, n, { delay = "{{20s|1ms}}" }) end
    assert.not_equal(old, c:wait_leader(), "the same leader")]] },
  { "a transfer", "the same leader", [[
    local old, other = c:wait_leader(), c:followers()[1]
    {{old:transfer(other)|other:transfer(old)}}
    assert.not_equal(old, c:wait_leader(), "the same leader")]] },
  { "a bridge", "no leader", nodes = 5, [[
    local a, b, m, x, y = table.unpack(c:nodes())
    c.net:partition { { a, b, m }, { {{m,|}} x, y } }
    a:kill() b:kill()
    c:wait_leader { within = "{{10s|1s}}" }]] },
  { "the leader as the last argument", "expected a node", [[
    c.net:partition { c:others(c:leader()), { {{c:leader()|c:leader(), 99}} } }
    c:wait_applied { on = { c:leader() } }
    kv.sleep "300ms"]] },
  { "a put that works in the end", "put k has", [[
    c:stop()
    {{c:start()|}}
    kv.eventually("a put works", "1s", function() return c:client { timeout = "200ms" }:put("k", "v") end)]] },
  { "a key that appears", "not_found", [[
    {{c:client():put("k", "v")|}}
    kv.eventually("k exists", "1s", function() return c:client():get "k" end)]] },
  { "a key that disappears", "has read its `value` without", [[
    local client = c:client { timeout = "200ms" }
    c:client():put("k", "v", { ttl = "300ms" })
    {{|c:stop()}}
    kv.eventually("k is gone", "{{10s|1s}}", function() return client:get("k").value == nil end)]] },
  { "a node that becomes ready", "the result is 404", [[
    kv.eventually("ready", "1s", function() return c:node(1):http("GET", "{{/readyz|/ready}}") end)]] },
  { "a missing key", "has read its `value` without", [[
    {{|c:stop()}}
    assert.is_nil(c:client { timeout = "{{5s|200ms}}" }:get("k").value)]] },
  { "an asserted put", "has not read its `ok`", [[
    {{|c:stop()}}
    assert(c:client { timeout = "{{5s|200ms}}" }:put("k", "v"))
    c:start()
    assert.equal("ok", c:client():get("k").outcome)]] },
  { "a write that is meant to be lost", "has not read its `ok`", [[
    c:stop()
    c:client { timeout = "200ms" }:put("k", "v")
    {{c:start() assert.is_nil(c:client():get("k").value)|}}]] },
  { "writes that always work", "writes work: put k has", [[
    {{|c:stop()}}
    kv.always("writes work", function() return c:client { timeout = "{{5s|200ms}}" }:put("k", "v") end)
    kv.sleep "300ms"]] },
  { "a value that never appears", "has read its `value` without", [[
    {{|c:stop()}}
    kv.never("k is bad", function() return c:client { timeout = "{{5s|100ms}}" }:get("k").value == "bad" end)
    kv.sleep "300ms"]] },
  { "an invariant with only assertions", "Expected objects to be equal", [[
    kv.always("three nodes", function()
      assert.equal({{3|4}}, #c:nodes())
    end)]] },
  { "a wait with only assertions", "Expected objects to be equal", [[
    kv.spawn(function() kv.sleep "100ms" c:client():put("k", "{{v|w}}") end)
    kv.eventually("k is v", "{{10s|1s}}", function()
      assert.equal("v", c:client():get("k").value)
    end)]] },
  { "an event without return", "has no `return`", [[
    kv.never("a node is dead", function()
      {{return|local _ =}} c:node(1):state() == "dead"
    end)]] },
  { "a scenario that returns its verdict", "returned false", [[
    c:client():put("k", "v")
    return c:client():get("k").value == "{{v|w}}"]] },
  { "assertions in a task", "before it reached an assertion", [[
    local task = kv.spawn(function()
      kv.sleep "{{100ms|1h}}"
      assert.is_true(c:client():put("k", "v").ok)
    end)
    {{task:join()|}}]] },
  { "availability after a pause", "no client received a response", [[
    c:client():put("config", "1")
    kv.sleep "1200ms"
    local load = c:load { clients = 1, timeout = "100ms" }
    kv.sleep "200ms"
    {{|c:stop() kv.sleep "1200ms"}}
    load:stop()
    check.availability(load.history, { max_gap = "1s" })]] },
  { "a lost message", "sent no install", [[
    c.net:drop_next { from = c:wait_leader(), to = c:followers()[1], type = "{{append|install}}" }
    c:client():put("k", "v")
    c:wait_converged()]] },
  { "a slow disk", "has not synced its disk", [[
    c:wait_converged()
    c:leader().disk:slow "20ms"
    {{c:client():put("k", "v")|kv.sleep "100ms"}}]] },
  { "a pause", "pause had no effect", [[
    local node = c:followers()[1]
    {{|node:stop()}}
    node:pause()
    kv.sleep "100ms"
    node:resume()]] },
  { "a snapshot from the leader", "no snapshot", config = { snapshot_threshold = 2, segment_bytes = 4096 }, [[
    local seen, late, client = observer.watch(c), c:followers()[1], c:client()
    {{late:stop()|}}
    for i = 1, {{40|4}} do client:put("k", ("v"):rep(1000)) c:wait_converged() kv.sleep "50ms" end
    late:start()
    c:wait_converged()
    kv.sleep "100ms"
    assert(seen.snapshot_installed(), "no snapshot")]] },
  { "a retried request", "no retry", [[
    {{c:fault { kind = "lose_response" } |}}
    c:client { via = c:followers()[1] }:put("k", "v")
    assert(observer.retried(c.history), "no retry")]] },
  { "a late copy of a write", "not linearizable", [[
    local client = c:client { id = {{"me"|false}} }
    c:fault { kind = "late", key = "x", after = 2 }
    client:put("x", "1")
    client:put("x", "2")
    client:get "x"
    check.linearizable(c.history)]] },
  { "an asserted cas", "cas k was refused (cas_failed)", [[
    local client = c:client()
    client:put("k", "1")
    assert(client:cas("k", "{{1|0}}", "2"))]] },
  { "an asserted read", "get j was refused (not_found)", [[
    local client = c:client()
    client:put("k", "1")
    assert.is_not_nil(client:get "{{k|j}}")]] },
  { "an asserted check", "no read", [[
    c:client():put("k", "v")
    {{c:client():get "k"|}}
    assert(check.linearizable(c.history))
    assert(check.exactly_once(c.history) and check.no_acked_write_lost(c.history) and check.same_state(c))]] },
  { "a wait for an asserted put", "put k has", [[
    {{|c:stop()}}
    kv.eventually("a put works", "1s", function()
      assert(c:client { timeout = "200ms" }:put("k", "v"))
    end)]] },
  { "a wait with a guarded assertion", "has reached no assertion", [[
    {{c:client():put("k", "v")|}}
    kv.eventually("k is v", "1s", function()
      local read = c:client():get "k"
      if not read.ok then return end
      assert.equal("v", read.value)
    end)]] },
  { "an asserted HTTP request", "GET /ready: the result is 404, but the scenario has not read its `status`", [[
    assert(c:node(1):http("GET", "{{/status|/ready}}"))]] },
  { "an expected HTTP error", "has not read its `status`", [[
    local response = assert(c:node(1):http("GET", "/ready"))
    {{assert.equal(404, response.status)|}}]] },
  { "a scenario that returns a reason", "returned nil: held", [[
    local lock = c:client():lock "l"
    {{assert.is_nil(lock:release())|}}
    return c:client():lock("l", { wait = "100ms" })]] },
  { "a scenario that returns a result", "cas k was refused", [[
    return c:client():cas("k", "{{|0}}", "1")]] },
  { "an invariant that only fetches a value", "has no `return`", [[
    local function is_early(status) return status.term < 100 end
    kv.always("the term is small", function()
      local status = assert(c:node(1):status())
      {{return|}} is_early(status)
    end)]] },
  { "an event with only assertions", "has no `return`", [[
    kv.never("n1 is dead", function()
      {{return c:node(1):state() == "dead"|assert.not_equal("dead", c:node(1):state())}}
    end)]] },
  { "a wait with an assertion and a result", "Expected objects to be equal", [[
    kv.spawn(function() kv.sleep "100ms" c:client():put("k", "{{v|w}}") end)
    kv.eventually("k is v", "{{10s|1s}}", function()
      assert.equal("v", c:client():get("k").value)
      return true
    end)]] },
  { "a condition beside a task with assertions", "before it reached an assertion", [[
    kv.spawn(function() kv.sleep "1h" assert(c:leader()) end)
    {{kv.eventually("a leader", "10s", function() return c:leader() end)|}}]] },
}

-- The scenario is a file, because the verdicts depend on its source code.
local function run(pair, world, version, verdict, text)
  local code <const> = world == "child" and pair.in_child or pair[3]
  assert.is_true(select(2, code:gsub("\n", "")) < LINES_MAX)
  local file <close> = child.file(HEAD .. code:gsub("{{(.-)|(.-)}}", version) .. "\nend")
  expect(verdict, text, dofile(file.path), { nodes = pair.nodes or 3, config = pair.config }, world, version == "%2")
end

for _, world in ipairs { "sim", "child" } do
  describe("in " .. world .. ",", function()
    for i, pair in ipairs(PAIRS) do
      local tag <const> = effort.long_if(i > (world == "sim" and 10 or 1))
      it(pair[1] .. " passes only in its right version" .. tag, function()
        run(pair, world, "%1", "pass")
        run(pair, world, "%2", "no pass", pair[2])
      end)
    end
  end)
end

describe("the output", function()
  it("names each call without an effect, also if another call had one", function()
    local result <const> = expect("pass", "newcomer_spec.lua:", function(c)
      local leader <const>, follower <const> = c:wait_leader(), c:followers()[1]
      c.net:drop_next { from = leader, to = follower }
      c.net:drop_next { from = leader, to = follower, type = "install" }
      c.net:oneway(leader, follower)
      c.net:link(follower, leader, { drop = 1 })
      c.net:heal()
      follower:transfer(leader)
      leader:campaign()
      follower:pause()
      follower:resume()
      c:fault { kind = "slow", times = 3 }
      c:fault { kind = "503", key = "other" }:stop()
      c:client():put("k", "v")
      c:node(4):leave()
      c:node(4):kill { lose_unsynced = true }
      follower.disk:torn_next()
      kv.sleep "100ms"
      follower:kill { lose_unsynced = true }
      leader:join()
    end, { nodes = 4, founders = 3, config = { write_mode = "async" } })
    for _, text in ipairs {
      "sent no install", "transfer had no effect", "campaign had no effect",
      "pause had no effect", "hit only 1 of 3 requests", "because it was stopped before", "n4 does not leave",
      '"n4 loses power" has no effect', "config.write_mode has no effect",
      "was not writing when it lost power", "was a member already", "oneway had no effect", "link had no effect",
    } do assert.matches(text, result.output, 1, true) end
    assert.equal(8, result.counts["calls without effect"])
  end)

  it("shows the timeout_ms of a request without retries", function()
    expect("pass", "gave up after 30 ms", function(c)
      local leader <const>, began <const> = c:wait_leader(), kv.now()
      leader:pause()
      assert.is_false(c:client { via = leader, retry = "none" }:get("k", { timeout_ms = 30 }).ok)
      kv.mark("gave up after %.0f ms", kv.now() - began)
    end)
  end)

  it("has all fields of a failed result in JSON", function()
    expect("pass", nil, function(c)
      c:stop()
      assert.matches('"outcome":"fail"', require("kvserver.json").encode(c:client { timeout = "50ms" }:get "k"))
    end)
  end)
end)
