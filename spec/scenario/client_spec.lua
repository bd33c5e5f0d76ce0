-- Tests the clients and the load generator of the scenario language in the simulated world. The specs cover redirects,
-- retries, and the recorded history.
local check = require "kvserver.check"
local kv = require "kvserver.scenario"

local function in_cluster(f, options)
  local c <close> = kv.cluster(options or {})
  local ok, why = c.world:run(function()
    c:start()
    f(c, c:wait_leader())
  end)
  if not ok then error(type(why) == "table" and why.failed or why, 0) end
end

-- Sends a write that is applied only after its timeout. Returns the client, which does not know the outcome.
local function client_with_unknown_write(c, leader)
  local client <const> = c:client { via = leader, retry = "none", timeout = "100ms" }
  for _, other in ipairs(c:others(leader)) do c.net:hold { from = other, to = leader } end
  assert.equal("unknown", client:put("k", "v").outcome)
  c.net:release()
  c:wait_converged()
  return client
end

describe("a value of a megabyte", function()
  it("is written and read in the first attempt, and in less than half a second", function()
    in_cluster(function(c, leader)
      local client <const>, value <const>, began <const> = c:client { via = leader }, ("v"):rep(1000000), c.world:now()
      assert.equal(1, #client:put("k", value).attempts)
      assert.is_true(client:get("k").value == value)
      assert.is_true(c.world:now() - began < 500)
    end)
  end)
end)

describe("the option ttl", function()
  it("makes the keys of a transaction and of mput expire", function()
    in_cluster(function(c)
      assert.is_true(c:client():txn({ ["then"] = { { put = "a", value = "1", ttl = "2s" } } }).ok)
      assert.is_true(c:client():mput({ { key = "b", value = "1", ttl = "2s" } }).ok)
      assert.is_true(c.kv.txn({}, { { put = "c", value = "1", ttl = "2s" } }))
      c.kv.mput { { key = "d", value = "1", ttl = "2s" } }
      assert.equal(4, #c.kv.scan())
      c.world:sleep(3000)
      assert.equal(0, #c.kv.scan())
    end)
  end)
end)

local function attempts_of(response)
  local steps = {}
  for i, attempt in ipairs(response.attempts) do steps[i] = attempt.node .. " " .. attempt.response end
  return table.concat(steps, ", ")
end

describe("a client in a scenario", function()
  it("adds to a counter, whose repeated values do not fail the checks", function()
    in_cluster(function(c)
      local client <const> = c:client()
      for _, by in ipairs { 1, 1, -1 } do assert.equal(client:add("n", by).value, client:get("n").value) end
      assert.equal("out_of_range", client:add("n", 5, { max = 5 }).err_code)
      assert.equal("2", client:txn { ["then"] = { { add = "n" } } }.results[1].value)
      assert.equal("3", client:outcome(client:add("n", 1, { mode = "async" })).value)
      client:put("k", "no counter")
      client:get "k"
      for _, name in ipairs { "linearizable", "exactly_once", "no_acked_write_lost" } do check[name](c.history) end
    end)
  end)

  it("follows the leader hint, and sends later requests to that leader", function()
    in_cluster(function(c, leader)
      local client = c:client { via = nil }
      client:put("k", "a")
      assert.equal(leader.id .. " ok", attempts_of(client:put("k", "b")))
    end)
  end)

  it("records a refused write as not applied, and an unknown server error as an unknown outcome", function()
    in_cluster(function(c)
      for _, row in ipairs {
        { 429, "too_many_requests", "fail" }, { 401, "unauthorized", "fail" }, { 403, "forbidden", "fail" },
        { 404, "not_found", "fail" }, { 422, "new_error", "fail" }, { 500, "internal", "unknown" },
      } do
        c.world.operate = function() return { ok = false, status = row[1], err_code = row[2] } end
        assert.equal(row[3], c:client({ timeout = "100ms" }):put("k", "v").outcome, row[2])
        assert.equal(row[3], c.history[#c.history].outcome, row[2])
      end
    end)
  end)

  it("retries a write after the error too_many_requests", function()
    in_cluster(function(c, leader)
      c.world.operate = function(world)
        world.operate = nil
        return { ok = false, status = 429, err_code = "too_many_requests" }
      end
      local written <const> = c:client({ via = leader }):put("k", "v")
      assert.equal(("%s too_many_requests, %s ok"):format(leader.id, leader.id), attempts_of(written))
    end)
  end)

  it("sends each request to its `via` node first", function()
    in_cluster(function(c, leader)
      local follower = c:followers()[1]
      local client = c:client { via = follower }
      for _ = 1, 2 do
        assert.equal(("%s not_leader, %s ok"):format(follower, leader), attempts_of(client:put("k", "v")))
      end
      assert.equal(follower.id .. " ok", attempts_of(client:get "k"))
    end)
  end)

  it("returns the fields of the response, the outcome, and the node that sent the response", function()
    in_cluster(function(c, leader)
      local client = c:client()
      assert.equal("ok", client:cas("k", "", "a").outcome)
      local refused = client:cas("k", "other", "b")
      assert.same({ "ok", false, "cas_failed", leader.id },
        { refused.outcome, refused.ok, refused.err_code, refused.node })
      assert.equal("a", client:get("k").value)
      assert.equal(1, client:delete("k").deleted)
      client:mput { { key = "x", value = "1" }, { key = "y", value = "2" } }
      assert.same({ x = "1", y = "2" }, client:mget({ "x", "y", "z" }).values)
      assert.equal(2, client:mdelete({ "x", "y" }).deleted)
    end)
  end)

  it("records each operation in the history, with one record per key of a batch", function()
    in_cluster(function(c)
      local client = c:client { id = "me" }
      client:put("k", "a")
      client:mget { "k", "l" }
      client:get("k", { read = "stale" })
      local put, first, second, stale = table.unpack(c.history)
      assert.same({ "me", "put", "k", "a", "ok", 1 },
        { put.client, put.kind, put.key, put.value, put.outcome, put.seq })
      assert.is_true(put.called <= put.returned)
      assert.same({ "k", "a", "l" }, { first.key, first.saw, second.key })
      assert.is_nil(second.saw)
      assert.equal(first.batch, second.batch)
      assert.is_true(stale.stale)
    end)
  end)

  it("retries with the same seq while the outcome is unknown, and records all attempts", function()
    in_cluster(function(c, leader)
      local client = c:client { timeout = "20s" }
      client:put("k", "before")
      for _, other in ipairs(c:others(leader)) do c.net:oneway(other, leader) end
      local put = client:put("k", "v")
      assert.equal("ok", put.outcome)
      assert.not_equal(leader.id, put.node)
      local op = c.history[2]
      assert.is_true(#op.attempts > 1)
      assert.same({ leader.id, "timeout" }, { op.attempts[1].node, op.attempts[1].response })
      assert.equal(2, op.seq)
    end)
  end)

  it("records an unanswered write with an unknown outcome and no end time if retries are disabled", function()
    in_cluster(function(c, leader)
      c.net:isolate(leader)
      local put = c:client({ via = leader, retry = "none", timeout = "200ms" }):put("k", "v")
      assert.equal("unknown", put.outcome)
      assert.equal("unknown", c.history[1].outcome)
      assert.is_nil(c.history[1].returned)
      local get = c:client({ via = leader, retry = "none", timeout = "200ms" }):get "k"
      assert.equal("fail", get.outcome)
    end)
  end)

  it("returns the outcome 'fail' for a request to a stopped node, because the request had no effect", function()
    in_cluster(function(c, leader)
      leader:kill()
      local put = c:client({ via = leader, retry = "none" }):put("k", "v")
      assert.same({ "fail", "connect" }, { put.outcome, put.err_code })
    end)
  end)

  it("can retry a write, which is neither applied again nor recorded as a new operation", function()
    in_cluster(function(c)
      local client = c:client()
      client:put("k", "mine")
      c:client():put("k", "of another")
      local count = #c.history
      assert.equal("same", client:again().replay)
      client:put("l", "x")
      assert.equal("older", client:again(1).replay)
      assert.equal(count + 1, #c.history)
      assert.equal("of another", client:get("k").value)
      assert.has_error(function() client:again(9) end)
    end)
  end)

  it("determines the unknown outcome of a write by retrying the write", function()
    in_cluster(function(c, leader)
      local client = client_with_unknown_write(c, leader)
      assert.equal("ok", client:again().outcome)
      assert.equal("ok", c.history[1].outcome)
      assert.is_number(c.history[1].returned)
    end)
  end)

  it("cannot determine the unknown outcome of a write once it has sent a newer write", function()
    in_cluster(function(c, leader)
      local client = client_with_unknown_write(c, leader)
      assert.equal("ok", client:put("k", "w").outcome)
      local again <const> = client:again(1)
      assert.same({ "older", "unknown", "seq_used" }, { again.replay, again.outcome, again.err_code })
      assert.equal("unknown", c.history[1].outcome)
    end)
  end)

  it("records an asynchronous write as unknown until it fetches the result", function()
    in_cluster(function(c, leader)
      local client = c:client { via = leader }
      local written = client:put("k", "v", { mode = "async" })
      local op = c.history[1]
      assert.same({ "unknown", leader.id, written.op_id }, { written.outcome, written.node, op.op_id })
      assert.same({ "unknown", nil }, { op.outcome, op.returned })
      local result = client:outcome(written)
      assert.same({ "ok", true, "ok" }, { result.outcome, result.ok, op.outcome })
      assert.is_number(result.index)
      assert.is_true(op.returned > op.called)
      assert.equal(1, #c.history)
    end)
  end)

  it("gets the same results for asynchronous writes as for synchronous writes", function()
    in_cluster(function(c)
      local client, async = c:client(), { mode = "async" }
      local function result_of(written) return client:outcome(written) end
      result_of(client:put("k", "a", async))
      local refused = result_of(client:cas("k", "other", "b", async))
      assert.same({ "ok", false, "cas_failed" }, { refused.outcome, refused.ok, refused.err_code })
      assert.is_false(c.history[2].saw)
      result_of(client:mput({ { key = "x", value = "1" }, { key = "y", value = "2" } }, async))
      assert.equal(1, result_of(client:delete("k", async)).deleted)
      assert.equal(2, result_of(client:mdelete({ "x", "y" }, async)).deleted)
      assert.is_true(c.history[#c.history].saw)
    end)
  end)

  it("can fetch the result of an asynchronous write again after a timeout", function()
    in_cluster(function(c, leader)
      local client = c:client { via = leader, retry = "none" }
      for _, other in ipairs(c:others(leader)) do c.net:hold { from = other, to = leader } end
      local written = client:put("k", "v", { mode = "async" })
      local early = client:outcome(written, { within = "50ms" })
      assert.same({ "unknown", "pending" }, { early.outcome, early.err_code })
      c.net:release()
      assert.equal("ok", client:outcome(written).outcome)
      assert.equal("ok", c.history[1].outcome)
    end)
  end)

  it("cannot fetch the result of an asynchronous write after a restart of the node that accepted it", function()
    in_cluster(function(c, leader)
      local client = c:client { via = leader }
      local written = client:put("k", "v", { mode = "async" })
      leader:kill()
      local down = client:outcome(written, { within = "50ms" })
      assert.same({ "unknown", "connect" }, { down.outcome, down.err_code })
      leader:start()
      local up = client:outcome(written)
      assert.same({ "unknown", "not_found" }, { up.outcome, up.err_code })
      assert.same({ "unknown", nil }, { c.history[1].outcome, c.history[1].returned })
      assert.equal("ok", client:again().outcome) -- retries the write with the same seq, but synchronously
      assert.equal("ok", c.history[1].outcome)
    end)
  end)

  it("records an asynchronous write as failed when another leader has replaced its entry", function()
    in_cluster(function(c, leader)
      local client = c:client { via = leader, retry = "none" }
      c.net:isolate(leader)
      local written = client:put("k", "v", { mode = "async" })
      local successor = c:wait_leader { among = c:others(leader) }
      assert.equal("ok", c:client({ via = successor }):put("k", "w").outcome)
      c.net:heal()
      c:wait_converged()
      local result = client:outcome(written)
      assert.same({ "fail", "not_leader", "fail" }, { result.outcome, result.err_code, c.history[1].outcome })
    end)
  end)

  it("keeps an asynchronous write unknown if only the entry of its retry is replaced", function()
    in_cluster(function(c, leader)
      local client = c:client { via = leader }
      c:fault { kind = "lose_response" }
      kv.spawn(function()
        kv.sleep "15ms" -- the first attempt is committed, and the client has not retried yet
        c.net:isolate(leader)
      end)
      local written = client:put("k", "v", { mode = "async" })
      local successor = c:wait_leader { among = c:others(leader) }
      assert.equal("v", c:client({ via = successor }):get("k").value)
      c.net:heal()
      c:wait_converged()
      local result = client:outcome(written)
      assert.same({ "unknown", "not_leader", "unknown" }, { result.outcome, result.err_code, c.history[1].outcome })
    end)
  end)

  it("rejects an unknown mode, and a request for the result of a synchronous write", function()
    in_cluster(function(c)
      local client = c:client()
      local function lazy() client:put("k", "v", { mode = "lazy" }) end
      assert.error_matches(lazy, 'expected one of sync, async, got "lazy"')
      local written = client:put("k", "v")
      assert.error_matches(function() client:outcome(written) end, "expected the result of an asynchronous write")
    end)
  end)

  it("rejects an unknown retry policy", function()
    in_cluster(function(c)
      assert.error_matches(function() c:client { retry = "often" } end, 'expected one of same_seq, none, got "often"')
    end)
  end)
end)

describe("the load of a scenario", function()
  it("sends the operations of its mix, writes no value twice, and stops on request", function()
    in_cluster(function(c)
      local load = c:load { clients = 3, keys = 4, mix = { put = 2, get = 1, mput = 1 } }
      kv.sleep "500ms"
      load:stop()
      local stats, seen = load:stats(), {}
      assert.is_true(stats.operations > 50)
      assert.equal(0, stats.unknown + stats.fail)
      assert.is_true(stats.put > stats.get)
      assert.is_nil(stats.cas)
      for _, op in ipairs(load.history) do
        if op.value then
          assert.is_nil(seen[op.value])
          seen[op.value] = true
        end
        assert.matches("^k[1-4]$", op.key)
      end
      local count = #load.history
      c.world:sleep(200)
      assert.equal(count, #load.history)
    end)
  end)

  it("fetches the results of its asynchronous writes", function()
    in_cluster(function(c)
      local load = c:load { clients = 3, keys = 4, mix = { put = 2, cas = 1, delete = 1, mput = 1 }, async = 0.5 }
      kv.sleep "500ms"
      load:stop()
      local count = 0
      for _, op in ipairs(load.history) do
        assert.equal("ok", op.outcome)
        if op.op_id then count = count + 1 end
      end
      assert.is_true(count > 10 and count < #load.history)
    end)
  end)

  it("sends the same operations if the seed is the same", function()
    local function history_with(seed)
      local list = {}
      in_cluster(function(c)
        local load = c:load { clients = 2, keys = 4 }
        c.world:sleep(200)
        load:stop()
        for i, op in ipairs(load.history) do
          list[i] = ("%s %s %s %.3f"):format(op.client, op.kind, op.key, op.returned)
        end
      end, { seed = seed })
      return table.concat(list, "\n")
    end
    assert.equal(history_with(3), history_with(3))
    assert.not_equal(history_with(3), history_with(4))
  end)

  it("rejects a mix that is empty or contains unknown operations", function()
    in_cluster(function(c)
      assert.error_matches(function() c:load { mix = { push = 1 } } end, "mix.push: unknown option")
      assert.error_matches(function() c:load { mix = { put = 0 } } end, "expected frequencies with a sum above 0")
    end)
  end)
end)

describe("conditional writes, transactions and keys that expire", function()
  it("are recorded so that the history can be checked", function()
    in_cluster(function(c)
      local client <const> = c:client()
      local first <const> = client:put("a", "1", { if_none_match = "*" })
      assert.equal("ok", client:put("a", "2", { if_match = first.modified }).outcome)
      assert.equal("condition_failed", client:put("a", "3", { if_match = first.modified }).err_code)
      assert.equal(0, client:delete("none", { if_match = "*" }).modified)
      assert.is_true(client:txn({
        ["if"] = { { key = "a", value = "2" }, { key = "b", exists = false } },
        ["then"] = { { put = "a", value = "4" }, { put = "b", value = "5" }, { get = "a" } },
      }).succeeded)
      assert.is_false(client:txn({ ["if"] = { { key = "a", modified = 1 } }, ["then"] = { { put = "a", value = "6" } },
        ["else"] = { { get = "a" } } }).succeeded)
      client:put("a", "7", { ttl_ms = 500 })
      kv.sleep "3s"
      assert.is_nil(client:get("a").value)
      check.linearizable(c.history)
      check.no_acked_write_lost(c.history)
      c.history[3].saw = true -- pretends that the node wrote the key although the version did not match
      assert.error(function() check.linearizable(c.history) end)
    end)
  end)
end)

describe("the load of a scenario", function()
  it("can include locks, which appear in the history as conditional writes #long", function()
    in_cluster(function(c)
      local load <const> = c:load { mix = { get = 1, lock = 1 }, keys = 2, watchers = 1 }
      kv.sleep "5s"
      load:stop()
      local acquired, refused = 0, 0
      for _, op in ipairs(c.history) do
        if op.condition and op.outcome == "ok" then
          if op.saw then acquired = acquired + 1 else refused = refused + 1 end
        end
      end
      assert.is_true(acquired > 10 and refused > 10)
      check.linearizable(c.history)
      check.watches(c.history)
    end)
  end)

  it("can include conditional writes, transactions and keys that expire #long", function()
    in_cluster(function(c)
      local load <const> = c:load { mix = { get = 1, update = 1, txn = 1, expire = 1 }, keys = 4 }
      kv.sleep "3s"
      load:stop()
      local refused, applied, expired = 0, 0, 0
      for _, op in ipairs(c.history) do
        if op.condition and not op.skipped and op.outcome == "ok" then
          if op.saw then applied = applied + 1 else refused = refused + 1 end
        end
        if op.expires then expired = expired + 1 end
      end
      assert.is_true(refused > 10 and applied > 10 and expired > 10)
      check.linearizable(c.history)
      for _, op in ipairs(c.history) do
        if op.kind == "put" and op.condition and op.saw == false then op.saw = true end
      end
      assert.error(function() check.linearizable(c.history) end)
    end)
  end)

  it("can include leases, prefixes and watchers; a check detects missing and duplicate events", function()
    in_cluster(function(c)
      local load <const> = c:load {
        clients = 3, keys = 12, watchers = 2, async = 0.3,
        mix = { put = 2, get = 2, cas = 1, mput = 1, txn = 1, delete_prefix = 1, lease = 4 },
      }
      kv.sleep "1s"
      load:stop()
      local leased, prefixes = 0, 0
      for _, op in ipairs(c.history) do
        if op.expires and op.outcome == "ok" then leased = leased + 1 end
        if op.is_prefix and op.saw then prefixes = prefixes + 1 end
      end
      assert.is_true(leased > 0 and prefixes > 0)
      check.linearizable(c.history)
      check.no_acked_write_lost(c.history)
      check.watches(c.history)
      local watch <const> = c.history.watches[2]
      local events <const> = watch.events
      watch.events = { events[1], events[1] }
      assert.matches("got index %d+ after", select(2, pcall(check.watches, c.history)).failed)
      watch.events = { events[#events] }
      assert.matches("missed the write", select(2, pcall(check.watches, c.history)).failed)
    end)
  end)
end)

describe("client:delete_prefix", function()
  it("raises an error for the empty prefix without `all`", function()
    in_cluster(function(c)
      local client <const> = c:client()
      client:put("a", "v")
      assert.error_matches(function() client:delete_prefix "" end, "add all = true")
      assert.equal(1, client:delete_prefix("", { all = true }).deleted)
    end)
  end)

  it("is checked as a delete of each key with the prefix, unless its limit leaves some keys undeleted", function()
    in_cluster(function(c)
      local client <const> = c:client()
      for _, key in ipairs { "a1", "a2", "a3", "b" } do client:put(key, "v") end
      assert.is_true(client:delete_prefix("a", { limit = 1 }).more)
      assert.equal("v", client:get("a2").value)
      assert.equal(2, client:delete_prefix("a").deleted)
      assert.equal("v", client:get("b").value)
      assert.is_nil(client:get("a3").value)
      check.linearizable(c.history)
      c.history[#c.history].saw = "v"
      assert.error(function() check.linearizable(c.history) end)
    end)
  end)
end)

describe("a lock in a scenario", function()
  -- Acquires the lock "l". Returns the lock, and a table that gets the reason and the time of its loss.
  local function take(c, options)
    local lost <const> = {}
    options.on_lost = function(why) lost.why, lost.at = why, c.world:now() end
    return assert(c:client():lock("l", options)), lost
  end

  it("is lost within two seconds if its key is deleted or overwritten, even with a long TTL", function()
    in_cluster(function(c)
      local client <const> = c:client()
      for _, change in ipairs { "delete", "put" } do
        local lock <const>, lost = take(c, { ttl = "1h" })
        client:put("progress", "1", { lease = lock.lease })
        if change == "put" then client:put("l", "other") else client:delete "l" end
        c.world:sleep(2000)
        assert.is_string(lost.why, change)
        assert.is_false(lock:is_held())
      end
    end)
  end)

  it("deletes the other keys of its lease when it is released, even after its key was overwritten", function()
    in_cluster(function(c)
      local client <const>, lock <const> = c:client(), take(c, { ttl = "1h" })
      client:put("progress", "1", { lease = lock.lease })
      client:put("l", "other")
      c.world:sleep(2000)
      assert.equal("1", client:get("progress").value)
      lock:release()
      assert.same({ "not_found", "other" }, { client:get("progress").err_code, client:get("l").value })
    end)
  end)

  -- Delays the response to each write, also to a retry.
  local function delay_writes(world, delay_ms)
    local operate <const> = world.operate
    function world.operate(_, node, request, timeout_ms)
      local response <const>, why = operate(world, node, request, timeout_ms)
      if request.is_read or not response or response.err_code == "not_leader" then return response, why end
      world:sleep(math.min(delay_ms, timeout_ms))
      if delay_ms > timeout_ms then return nil, "timeout" end
      return response
    end
  end

  it("is acquired, kept and refused to others if commits are slow #long", function()
    for ttl, commit_ms in pairs { ["3s"] = 700, ["10s"] = 2200, ["60s"] = 4500 } do
      in_cluster(function(c)
        delay_writes(c.world, commit_ms)
        local lock <const>, lost = take(c, { ttl = ttl, wait = "20s" })
        assert.equal("held", select(2, c:client():lock("l", { ttl = ttl, wait = "0s" })))
        c.world:sleep(2 * lock.ttl_ms)
        assert.same({ {}, true }, { lost, lock:is_held() })
      end)
    end
  end)

  it("is kept if commits become slow, and is given up in time if they become too slow", function()
    in_cluster(function(c)
      local lock <const>, lost = take(c, { ttl = "10s", notice = "3s" })
      delay_writes(c.world, 1500)
      c.world:sleep(20000)
      assert.same({ {}, true }, { lost, lock:is_held() })
      delay_writes(c.world, 60000)
      c.world:sleep(10000)
      assert.equal("timeout", lost.why)
      assert.is_true(lost.at <= lock.renewed_ms + 7100)
    end)
  end)

  it("is kept if its holder writes the key with the same lease", function()
    in_cluster(function(c)
      local lock <const> = take(c, { ttl = "2s" })
      c:client():put("l", "half done", { lease = lock.lease })
      c.world:sleep(5000)
      assert.is_true(lock:is_held())
    end)
  end)

  it("is kept while the nodes refuse its token for a part of the TTL", function()
    in_cluster(function(c)
      local lock <const> = take(c, { ttl = "10s" })
      c.world.operate = function() return { ok = false, status = 401, err_code = "unauthorized" } end
      c.world:sleep(7000)
      c.world.operate = nil
      c.world:sleep(10000)
      assert.is_true(lock:is_held())
    end)
  end)

  it("is given up `notice` before its lease can end, if no node responds", function()
    in_cluster(function(c)
      local lock <const>, lost = take(c, { ttl = "10s", notice = "4s" })
      for _, node in ipairs(c:nodes()) do node:pause() end
      c.world:sleep(10000)
      assert.near(6000, lost.at - lock.renewed_ms, 5)
    end)
  end)

  it("goes to a waiting client whose watch reports nothing", function()
    in_cluster(function(c)
      local lock <const>, operate <const> = take(c, { ttl = "1h" }), c.world.operate
      c.world.operate = function(world, id, op, timeout_ms)
        if op.op ~= "watch" then return operate(world, id, op, timeout_ms) end
        world:sleep(op.wait_ms)
        return { ok = true, events = {}, index = op.after }
      end
      local waiter <const> = c.world:spawn(function() return c:client():lock("l", { wait = "10s" }) end)
      c.world:sleep(1000)
      lock:release()
      assert.is_table((waiter:join()))
    end)
  end)
end)
