-- Tests c:fault with the clients of a scenario, in virtual time.
local check = require "kvserver.check"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"

local function try(f, options)
  local result <const> = execution.run("a scenario", options or {}, function(c)
    f(c, c:wait_leader())
  end, { world = "sim", seed = 1 })
  result.cluster:destroy()
  return result
end

local function run(f, options)
  local result <const> = try(f, options)
  assert.equal("pass", result.verdict, result.why)
end

local function responses(result)
  local list <const> = {}
  for i, attempt in ipairs(result.attempts) do list[i] = attempt.response end
  return table.concat(list, " ")
end

describe("a fault of a request", function()
  -- The kind, what the client gets, whether the write is applied, and the end of the sentence.
  for _, row in ipairs {
    { "lose_request", "closed", false, "was lost, and its connection broke" },
    { "time_out", "timeout", false, "was lost, and its connection stayed silent" },
    { "lose_response", "closed", true, "was applied and its response was lost" },
    { "503", "no_leader", false, "got 503 no_leader, and was not applied" },
    { "504", "timeout", true, "was applied, but got 504 timeout" },
    { "504_unapplied", "timeout", false, "got 504 timeout, and was not applied" },
    { "slow", "ok", true, "was delayed by 300ms" },
    { "kill_before_commit", "closed", false, "reached the leader n1, which failed before the commit" },
    { "kill_after_commit", "closed", true, "was applied, and the leader n1 failed before the response left" },
  } do
    local kind <const>, response <const>, is_applied <const>, text <const> = table.unpack(row)

    it(("of the kind %s gives %s, and %s the write"):format(kind, response, is_applied and "applies" or "drops"),
      function()
        run(function(c, leader)
          local fault <const> = c:fault { kind = kind }
          assert.equal(response, responses(c:client { via = leader, retry = "none" }:put("k", "v")))
          assert.equal("request 1, PUT /kv/k, " .. text, fault.text)
          kv.sleep "2s"
          for _, node in ipairs(c:nodes()) do assert.equal("up", node:state()) end
          assert.equal(kind:find "^kill" == nil, c:leader() == leader)
          assert.equal(is_applied and "v" or nil, c:client():get("k").value)
          check.linearizable(c.history)
        end)
      end)

    it(("of the kind %s does not double a write with a seq"):format(kind), function()
      run(function(c)
        c:fault { kind = kind, path = "/kv/add" }
        assert.equal("1", c:client():add("n").value)
        assert.equal("1", c:client():get("n").value)
      end)
    end)
  end

  it("finds a key inside a batch, with `*` for one part of it", function()
    run(function(c, leader)
      local fault <const> = c:fault { kind = "503", key = "user%73/*/full name", count = 2 }
      local client <const> = c:client { via = leader, retry = "none" }
      for _, key in ipairs { "users/1/full name", "users/1/2/full name", "users/1/full name/x", "users/1" } do
        assert.is_true(client:put(key, "v").ok)
      end
      assert.equal("no_leader", responses(client:mdelete { "other", "users/2/full name" }))
      assert.matches("request 5", fault.text)
    end)
  end)

  it("loses an asynchronous write that the leader has accepted", function()
    run(function(c, leader)
      local fault <const> = c:fault { kind = "kill_before_commit" }
      assert.truthy(c:client { via = leader }:put("k", "v", { mode = "async" }).op_id)
      assert.matches("was accepted, but the leader n1 failed", fault.text)
      c:calm()
      assert.is_nil(c:client():get("k").value)
    end)
  end)

  it("leaves the partitions of the scenario as they are, and restarts a single node", function()
    run(function(c, leader)
      local other <const> = c:others(leader)[1]
      c.net:oneway(leader, other)
      c:fault { kind = "kill_before_commit" }
      c:client { via = leader, retry = "none" }:put("k", "v")
      assert.same({ [leader.id .. " " .. other.id] = true }, c.net.cuts)
      kv.eventually("the restart", "5s", function() return leader:state() == "up" end)
    end)
    run(function(c)
      c:fault { kind = "kill_before_commit" }
      assert.equal("1", c:client():add("n").value)
    end, { nodes = 1 })
  end)

  it("names the first keys of a transaction, shortened and escaped", function()
    run(function(c)
      local function name_of(...)
        local fault <const>, items <const> = c:fault { kind = "slow", path = "/txn" }, {}
        for i, key in ipairs { ... } do items[i] = { put = key, value = "v" } end
        assert(c:connect():txn { ["then"] = items })
        return fault.text:match "^request 1, POST /txn%S* (.*), was delayed"
      end
      assert.equal("(key a)", name_of "a")
      assert.equal(("(keys a\\u{202e}, %s..., c and 2 more)"):format(("b"):rep(57)),
        name_of("a\u{202e}", ("b"):rep(100), "c", "d", "e"))
    end, { nodes = 1 })
  end)

  it("delivers a late request after its retry, or after a number of requests", function()
    run(function(c, leader)
      local fault <const> = c:fault { kind = "late", path = "/kv/add" }
      local client <const> = c:client { via = leader, id = false }
      assert.equal("1", client:add("n").value)
      assert.equal("request 1, POST /kv/add, got no response, but arrived after request 2, POST /kv/add, and was "
        .. "applied", fault.text)
      assert.equal("2", client:get("n").value)

      c:fault { kind = "late", method = "put", after = 2 }
      client:put("k", "first")
      client:put("k", "second")
      assert.equal("first", client:get("k").value)
    end)
  end)

  it("makes a node lag until it has answered a stale read, but does not block other reads", function()
    run(function(c, leader)
      local writer <const>, reader <const> = c:client(), c:client { via = leader }
      writer:put("k", "old")
      local fault <const> = c:fault { kind = "lag", node = leader }
      writer:put("k", "new")
      assert.equal("old", reader:get("k", { read = "stale" }).value)
      assert.matches("was answered by n1, which had lagged", fault.text)
      kv.sleep "500ms"
      assert.equal("new", reader:get("k", { read = "stale" }).value)

      c:fault { kind = "lag", node = leader }
      writer:put("k", "newer")
      local result <const> = reader:get "k"
      assert.same({ "ok", "newer" }, { responses(result), result.value })
    end)
  end)

  for _, kind in ipairs { "pause", "pause_after" } do
    it(("of the kind %s also holds the renewals of a lock, so that another client gets it"):format(kind), function()
      run(function(c)
        local slow <const>, other <const> = c:client { timeout = "60s" }, c:client()
        local lock <const> = assert(slow:lock("lock", { ttl = "3s" }))
        local fault <const> = c:fault { kind = kind, client = slow, path = "/kv/data" }
        kv.spawn(function()
          local _ <const> = assert(other:lock("lock", { ttl = "3s" }))
          other:put("data", "other")
        end)
        slow:put("data", "slow")
        assert.is_false(lock:is_held())
        assert.matches("until its lease had ended", fault.text)
        assert.equal(kind == "pause" and "slow" or "other", other:get("data").value)
      end)
    end)
  end

  it("of the kind pause_overlap lets two clients learn at the same time that they have a lock", function()
    run(function(c)
      local fault <const> = c:fault { kind = "pause_overlap", path = "/kv/lock" }
      local options <const> = { ttl = "3s", if_none_match = "*" }
      local next_holder <const> = kv.spawn(function()
        fault:wait()
        kv.sleep "4s"
        return c:client():put("lock", "second", options).ok and c.world:now()
      end)
      assert.is_true(c:client { timeout = "60s" }:put("lock", "first", options).ok)
      assert.near(c.world:now(), next_holder:join(), 10)
    end)
  end)

  it("of the kind fail_while_waiting spares requests that are answered at once, and hits one that waits", function()
    run(function(c, leader)
      local client <const>, fault <const> = c:client { via = leader }, c:fault { kind = "fail_while_waiting" }
      local first <const> = client:put("k", "1").modified
      local watch <const> = client:watch { key = "k", after = first - 1 }
      assert.equal("1", watch:next().changes[1].value)
      kv.sleep "1s"
      assert.is_nil(fault.text)
      local waiting <const> = kv.spawn(function() return watch:next() end)
      fault:wait()
      assert.matches("GET /watch, was waiting when the leader n1 failed$", fault.text)
      assert.equal("down", leader:state())
      c:client():put("k", "2")
      assert.equal("2", waiting:join().changes[1].value)
      kv.eventually("the restart", "5s", function() return leader:state() == "up" end)
      assert.equal(1, c.counts.fail_while_waiting)
    end)
  end)

  it("of the kind cut_off lets a holder notice the silence before the next one gets the lock", function()
    run(function(c)
      local holder <const>, lost_at = c:client(), nil
      local fault <const> = c:fault { kind = "cut_off", client = holder }
      assert(holder:lock("lock", { ttl = "3s", notice = "1s", on_lost = function() lost_at = c.world:now() end }))
      assert.matches("PUT /kv/lock, was applied, and .* was cut off until its lease had ended$", fault.text)
      local _ <const> = assert(c:client():lock("lock", { ttl = "3s" }))
      local taken_at <const> = c.world:now()
      assert.is_true(lost_at < taken_at)
      assert.is_true(holder:put("k", "v").ok)
      assert.near(1500, c.world:now() - taken_at, 700)
    end)
  end)

  it("of the kind cut_off delivers a request late if its client still waits, and otherwise never", function()
    run(function(c, leader)
      c:fault { kind = "cut_off", lasts = "2s", path = "/kv/k", times = 2 }
      assert.equal("timeout", responses(c:client { via = leader, retry = "none", timeout = "1s" }:put("k", "lost")))
      kv.sleep "2s"
      local began <const> = c.world:now()
      assert.equal("not_found", responses(c:client { via = leader, retry = "none", timeout = "5s" }:get "k"))
      assert.near(2000, c.world:now() - began, 50)
    end)
  end)
end)

describe("c:fault", function()
  it("chooses by client, method, path and count, and does not count a redirect", function()
    run(function(c, leader)
      local client <const> = c:client { via = c:others(leader)[1] }
      c:fault { kind = "503", client = client, method = "PUT", path = "/kv/a b/*", count = 2, times = 2 }
      assert.equal("ok", responses(c:client { via = leader }:put("a b/1", "v")))
      client:put("other", "v")
      client:get "a b/1"
      assert.is_nil(responses(client:put("a b/1", "v")):find "no_leader")
      local _, refusals <const> = responses(client:put("a b/2", "v")):gsub("no_leader", "")
      assert.equal(2, refusals)
    end)
  end)

  it("gives a request to the first fault that chooses it, and the next request to the second", function()
    run(function(c, leader)
      c:fault { kind = "lose_request" }
      c:fault { kind = "503" }
      assert.equal("closed no_leader ok", responses(c:client { via = leader }:put("k", "v")))
    end)
  end)

  it("can be awaited and stopped", function()
    run(function(c)
      local fault <const> = c:fault { kind = "lose_request", times = math.huge }
      local put <const> = kv.spawn(function() return c:client():put("k", "v") end)
      fault:wait()
      kv.sleep "1s"
      assert.is_nil(c.history[1].returned)
      fault:stop()
      assert.equal("ok", put:join().outcome)
    end)
  end)

  it("makes the scenario undecided if the fault never happens", function()
    local result <const> = try(function(c)
      c:fault { kind = "504", method = "PUT", path = "/kv/k", count = 2 }
      c:client():put("k", "v")
    end)
    assert.same({ "undecided", "the fault 504 for request 2 to PUT /kv/k never happened; matching requests: 1" },
      { result.verdict, result.why })
  end)

  it("refuses what it would not use", function()
    run(function(c)
      for text, spec in pairs {
        ["did you mean lose_response"] = { kind = "lose_respons" },
        ["lasts: has no effect on the kind 503"] = { kind = "503", lasts = "1s" },
        ["path: expected a path without a query"] = { kind = "503", path = "/kv/k?raw" },
        ["client: expected a program or a client"] = { kind = "503", client = {} },
        ["times: expected 1 or more"] = { kind = "503", times = 0 },
      } do
        assert.matches(text, select(2, pcall(c.fault, c, spec)), 1, true)
      end
    end)
  end)
end)
