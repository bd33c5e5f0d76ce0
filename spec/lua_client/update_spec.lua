-- Tests `update` of kvserver.client, of the clients of scenarios, and of c.kv.
local check = require "kvserver.check"
local client = require "kvserver.client"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local task = require "kvserver.task"
local verdicts = require "spec.support.verdicts"

local function increment(value)
  return tostring((value or 0) + 1)
end

local function passes(f, options)
  return verdicts.expect("pass", nil, f, options or { nodes = 1 })
end

-- Returns the `update` of a client in the form of c.kv.update.
local function through(own)
  return function(key, change)
    local result <const> = assert(own:update(key, change))
    assert(result.ok, result.err_code)
    return result.value
  end
end

for name, open in pairs {
  ["kvserver.client"] = function(c) return through(c:connect { client_id = true, retry_ms = 30000 }) end,
  ["kvserver.client without an id"] = function(c) return through(c:connect { retry_ms = 30000 }) end,
  ["c:client"] = function(c) return through(c:client()) end,
  ["c:client without an id"] = function(c) return through(c:client { id = false, read = "stale" }) end,
  ["c.kv"] = function(c) return c.kv.update end,
} do
  describe("update of " .. name, function()
    it("begins again after the key was created, changed or deleted, and stores any bytes", function()
      passes(function(c)
        local seen <const>, others <const> = {}, { "", "\xff\0" }
        assert.equal("\xfe", open(c)("k", function(value)
          seen[#seen + 1] = value or false
          if others[#seen] then c.kv.put("k", others[#seen]) else c.kv.delete "k" end
          return "\xfe"
        end))
        assert.same({ { false, "", "\xff\0", false }, "\xfe" }, { seen, c.kv.get "k" })
        for _, op in ipairs(c.history) do assert.is_nil(op.stale) end
      end, { nodes = 1, config = { read_policy = "stale", write_mode = "async" } })
    end)

    it("keeps the lease, and begins again if the lease expires before the write", function()
      passes(function(c)
        local update <const>, lease <const> = open(c), c.kv.put("k", "5", { ttl = "500ms" }).lease
        assert.same({ "6", lease }, { update("k", increment), c:client():get("k").lease })
        assert.equal("1", update("k", function(value)
          kv.eventually("the key expires", "5s", function() return not c.kv.get "k" end)
          return increment(value)
        end))
        assert.is_nil(c:client():get("k").lease)
        check.linearizable(c.history)
      end)
    end)

    it("applies the change of each task once, although responses are lost", function()
      passes(function(c)
        local update <const>, tasks <const> = open(c), {}
        c:fault { kind = "lose_response", method = "PUT", times = 3 }
        for i = 1, 4 do tasks[i] = kv.spawn(function() return update("k", increment) end) end
        for i = 1, 4 do tasks[i] = tasks[i]:join() end
        table.sort(tasks)
        assert.same({ { "1", "2", "3", "4" }, "4" }, { tasks, c.kv.get "k" })
        check.linearizable(c.history)
        check.exactly_once(c.history)
      end)
    end)

    it("writes nothing if the change fails or returns no string", function()
      passes(function(c)
        local update <const> = open(c)
        assert.error_matches(function() update("k", function() end) end, "expected a string.*got nil")
        assert.error_matches(function() update("k", function() return 1 end) end, "got number")
        assert.error_matches(function() update("k", function() error "sold out" end) end, "sold out")
        assert.error_matches(function() update("k", "v") end, "change: expected a function")
        assert.is_nil(c.kv.get "k")
      end)
    end)
  end)
end

describe("update", function()
  it("reports an unknown outcome if the client does not retry", function()
    passes(function(c)
      c:wait_leader()
      c:fault { kind = "lose_response", method = "PUT", times = 2 }
      assert.equal("closed", (select(2, c:connect():update("k", increment))))
      assert.equal("unknown", c:client { retry = "none" }:update("k", increment).outcome)
      assert.equal("2", c.kv.get "k")
    end)
  end)

  it("does not disturb another write of its client, and reuses its own id", function()
    passes(function(c)
      local node <const> = c:wait_leader()
      for i, own in ipairs { c:client(), c:connect { client_id = true } } do
        local slow <const> = c:fault { kind = "slow", method = "PUT", lasts = "200ms" }
        local put <const> = kv.spawn(function() return own:put("p" .. i, "v") end)
        slow:wait()
        for _ = 1, 3 do assert.is_true(own:update("k", increment).ok) end
        assert.same({ true, "v", 2 * i }, { put:join().ok, c.kv.get("p" .. i), node:status().clients })
      end
    end)
  end)

  it("passes its options to the read and to the write", function()
    passes(function(c)
      c:wait_leader()
      for _, method in ipairs { "GET", "PUT" } do c:fault { kind = "lose_response", method = method } end
      assert.equal("1", assert(c:connect():update("k", increment, { retry_ms = 5000 })).value)
    end)
  end)

  it("raises an error of the change unaltered, so that kv.eventually tries again", function()
    passes(function(c)
      kv.spawn(function()
        kv.sleep "1s"
        c.kv.put("k", "1")
      end)
      kv.eventually("the key exists", "5s", function()
        return c.kv.update("k", function(value) return value or error "not yet" end)
      end)
    end)
  end)

  it("and add are undecided if a scenario only tests their failure for truth", function()
    for _, f in ipairs {
      function(own) if own:update("k", increment) then kv.sleep "1ms" end end,
      function(own) if own:add("k") then kv.sleep "1ms" end end,
    } do
      verdicts.expect("undecided", nil, function(c)
        c:wait_leader():kill()
        f(c:client { retry = "none" })
        c:start()
        assert.is_nil(c.kv.get "k")
      end, { nodes = 1 })
    end
  end)

  it("has no effect after it was cancelled and its client has written again", function()
    passes(function(c)
      c:wait_leader()
      local own <const> = c:connect { client_id = true }
      local slow <const> = c:fault { kind = "slow", method = "PUT", lasts = "200ms" }
      local call <const> = task.spawn(own.update, own, "k", increment)
      slow:wait()
      call:cancel()
      assert.is_true(own:delete("k").ok)
      task.sleep(300)
      assert.is_nil(c.kv.get "k")
    end)
  end)

  -- Returns a client with ten abandoned updates, and the list of its later writes. Each of these takes 100 ms.
  local function with_backlog(c)
    local sent <const>, is_down = {}, true
    local own <const> = c:connect { timeout_ms = 250, retry_ms = 0 }
    function own.http(_, method)
      if method == "GET" then return { status = 200, headers = {}, body = '{"ok":true,"value":"1","modified":3}' } end
      task.sleep(100)
      if is_down then return nil, "timeout", "no response" end
      sent[#sent + 1] = method
      return { status = 200, headers = {}, body = '{"ok":true}' }
    end
    local tasks <const> = {}
    for i = 1, 10 do tasks[i] = task.spawn(own.update, own, "k", increment) end
    for i = 1, 10 do tasks[i]:join() end
    is_down = false
    return own, sent
  end

  it("is cancelled within the time limits of later writes, which keep their progress", function()
    passes(function(c)
      local own <const>, sent <const> = with_backlog(c)
      assert.same({ "timeout", 3 }, { select(2, own:put("k", "v")), #sent })
      assert.same({ "timeout", 8 }, { select(2, own:put("k", "v", { retry_ms = 200 })), #sent })
      assert.same({ true, 11 }, { own:put("k", "v").ok, #sent })
    end)
  end)

  it("is cancelled by only one of several later writes", function()
    passes(function(c)
      local own <const>, sent <const> = with_backlog(c)
      local other <const> = task.spawn(own.put, own, "a", "v", { retry_ms = 5000 })
      assert.same({ true, true }, { own:put("b", "v", { retry_ms = 5000 }).ok, other:join().ok })
      assert.is_true(#sent <= 13) -- both writes wait for the last cancellation
    end)
  end)

  it("does not let a scenario pass that takes its failure for a success", function()
    for text, f in pairs {
      ["update k has failed"] = function(c) assert(c:client { retry = "none" }:update("k", error)) end,
      ["kv.update: connect"] = function(c) c.kv.update("k", error) end,
    } do
      verdicts.expect("fail", text, function(c)
        c:node(1):kill()
        f(c)
      end, { nodes = 1 })
    end
  end)

  it("repeats its pauses with the seed", function()
    local ends <const> = {}
    for run = 1, 2 do
      passes(function(c)
        local tasks <const> = {}
        for i = 1, 6 do tasks[i] = kv.spawn(function() c.kv.update("k", increment) end) end
        for i = 1, 6 do tasks[i]:join() end
        assert.equal("6", c.kv.get "k")
        ends[run] = kv.now()
      end)
    end
    assert.equal(ends[1], ends[2])
  end)

  -- Returns a client whose node has this entry, and refuses each write because of its lease.
  local function with_entry(entry)
    local function request(_, sent)
      if sent.method == "GET" then return { status = 200, headers = {}, body = json.encode(entry) } end
      return { status = 404, headers = {}, body = '{"ok":false,"err_code":"lease_not_found"}' }
    end
    return client.connect("node.invalid:7000", { open = function() return { request = request } end })
  end

  it("gives up if the key stays although its lease is refused", function()
    local c <const> = with_entry { ok = true, value = "1", modified = 3, lease = 3 }
    assert.equal("lease_not_found", c:update("k", increment).err_code)
  end)

  it("waits for its write even if the node's default for it is asynchronous", function()
    local function request(_, sent)
      if sent.method == "GET" then
        return { status = 200, headers = {}, body = '{"ok":true,"value":"1","modified":3}' }
      end
      return { status = sent.target:find "mode=sync" and 200 or 202, headers = {}, body = '{"ok":true}' }
    end
    local c <const> = client.connect("node.invalid:7000", { open = function() return { request = request } end })
    assert.equal(200, c:update("k", increment).status)
  end)

  it("does not write without a version", function()
    assert.equal("bad_response", (select(2, with_entry { ok = true, value = "1" }:update("k", increment))))
  end)
end)
