-- Tests c:invariant.
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local expect = require("spec.support.verdicts").expect
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local process = require "kvserver.process"
local uv = require "luv"

local SNAPSHOTS <const> = { nodes = 3, config = { snapshot_threshold = 10 } }

local function open_bank(c)
  c.kv.mput { ["account/a"] = "60", ["account/b"] = "40" }
  c:invariant("sum", "account/", function(keys) return (keys["account/a"] or 0) + keys["account/b"] == 100 end)
end

local function transfer(c)
  c.kv.txn({}, { { add = "account/a", by = -1 }, { add = "account/b", by = 1 } })
end

local function transfer_in_two_writes(c)
  c.kv.add("account/a", -1)
  c.kv.add("account/b", 1)
end

-- Returns the list in which an invariant notes the value of the key "n" in each state.
local function note_states(c)
  local seen <const> = {}
  c:invariant("notes", "n", function(keys)
    table.insert(seen, keys.n or "none")
    return true
  end)
  return seen
end

local function numbers(last)
  local list <const> = { "none" }
  for i = 1, last do list[i + 1] = tostring(i) end
  return list
end

local function cut_power(c)
  for _, node in ipairs(c:nodes()) do node:kill { lose_unsynced = true } end
end

describe("c:invariant", function()
  for _, world in ipairs { "sim", "inproc", "child" } do
    it("fails at a state between the last two writes, and shows it, in " .. world .. effort.long_if(world ~= "sim"),
      function()
        local index
        local result <const> = expect("fail", "sum: does not hold", function(c)
          open_bank(c)
          index = c.kv.mput({ ["account/a"] = "59", ["account/b"] = "41" }).index
          transfer_in_two_writes(c)
        end, nil, world)
        local shown <const>, rest <const> = result.why:match "\nlog index (%d+): (.*)"
        assert.equal('put account/a = "58" (was "59")\nkeys: account/a = "58", account/b = "41"', rest)
        assert.is_true(tonumber(shown) == index + 1 or world ~= "sim" and tonumber(shown) > index) -- after an election
      end)

    it("sees each state once and in order while nodes fail, in " .. world .. effort.long_if(world ~= "sim"), function()
      local seen
      expect("pass", "notes: checked states: 61", function(c)
        seen = note_states(c)
        for round = 1, 3 do
          for _ = 1, 20 do c.kv.add "n" end
          if round == 1 then c.net:isolate(c:wait_leader()) end
          if round == 2 and kv.eventually("it has caught up", "60s", function() return #seen == 41 end) then
            cut_power(c)
          end
          c:calm()
        end
        c:stop()
      end, { nodes = 3, config = { snapshot_threshold = 10, tokens = true } }, world)
      assert.same(numbers(60), seen)
    end)
  end

  local function judge(verdict, text, prefix, f)
    expect(verdict, text, function(c)
      c.kv.mput { ["k/1"] = "x", ["k/k"] = "x" }
      c:invariant("few", prefix, f)
    end, { nodes = 1 })
  end

  it("does not pass if its function takes the keys for a list, or omits their prefix", function()
    judge("undecided", "use pairs", "k/", function(keys) return #keys <= 1 end)
    judge("fail", "use pairs", "k/", function(keys) return #keys == 2 end)
    judge("undecided", "use pairs", "k/", function(keys)
      for _, value in ipairs(keys) do assert.equal("y", value) end
      return true
    end)
    judge("undecided", 'few: it reads "k" without the prefix; use "k/k"', "k/", function(keys) return not keys.k end)
    judge("undecided", 'use "k/1"', "k", function(keys) return not keys["1"] end)
  end)

  it("accepts table helpers, missing keys, and the length of an empty table", function()
    local function is_list(t) return #t > 0 or t[1] ~= nil end
    expect("pass", nil, function(c)
      c:invariant("few", "none/", function(keys) return #keys == 0 end, { may_be_empty = true })
    end)
    judge("pass", nil, "k/", function(keys)
      keys[1] = "own"
      return #keys == 1
    end)
    judge("pass", nil, "k", function(keys)
      assert.same({ ["k/1"] = "x", ["k/k"] = "x" }, keys)
      assert.equal('{"k/1":"x","k/k":"x"}', json.encode(keys))
      return not (is_list(keys) or keys.k or keys.other)
    end)
    judge("fail", "[k/1] = 'x'", "k/", function(keys) assert.same({}, keys) end)
  end)

  it("checks the state at its call, and raises the failure there", function()
    expect("fail", 'no keys: 1 key\nlog index 3: the keys as they were read\nkeys: a = "1"', function(c)
      c.kv.put("a", "1")
      c:invariant("no keys", "", function(keys) return next(keys) == nil, "1 key" end)
      error "the call has returned"
    end)
  end)

  it("takes a transaction and a batch for one state, and ignores other keys", function()
    expect("pass", "sum: checked states: 3", function(c)
      open_bank(c)
      transfer(c)
      c.kv.put("other", "1")
      c.kv.mput { ["account/a"] = "1", ["account/b"] = "99" }
    end)
  end)

  it("sees an expiry and a deletion", function()
    expect("fail", 'delete account/a (expired) (was "60")\nkeys: account/b = "40"', function(c)
      open_bank(c)
      c.kv.put("account/a", "60", { ttl = "500ms" })
      kv.eventually("it expires", "5s", function() return not c.kv.get "account/a" end)
      c.kv.put("account/a", "60")
    end)
  end)

  it("gives its function a new table with the exact bytes", function()
    expect("pass", "bytes: checked states: 2", function(c)
      c.kv.put("a", "\xff\0")
      c:invariant("bytes", "", function(keys)
        assert.equal("\xff\0", keys.a)
        keys.a = nil
      end)
      c.kv.put("b", "\xfe")
    end)
  end)

  it("takes assertions, and is undecided if it has reached none", function()
    local function scenario(key)
      return function(c)
        c:invariant("positive", "n/", function(keys)
          for _, value in pairs(keys) do assert.is_true(tonumber(value) > 0) end
        end)
        c.kv.put(key, "-1")
      end
    end
    expect("fail", 'put n/1 = "-1"', scenario "n/1")
    expect("undecided", "positive: its function has no `return`, and has reached no assertion", scenario "other")
  end)

  it("is undecided if no key has ever had its prefix, unless that is intended", function()
    local function with(prefix, options)
      return function(c)
        c:invariant("any", prefix, function() return true end, options)
        c.kv.put("a", "1")
        c.kv.delete "a"
      end
    end
    expect("pass", nil, with "a")
    expect("undecided", 'any: no key has had the prefix "b"; if that is intended, pass { may_be_empty', with "b")
    expect("pass", nil, with("b", { may_be_empty = true }))
  end)

  it("reads more keys than one page has, and shows 20 of them, with those of the write #long", function()
    local result <const> = expect("fail", 'k/00019 = "1", k/10400 = "2", and 10480 more', function(c)
      for first = 1, 10500, 500 do
        local keys <const> = {}
        for i = first, first + 499 do keys[("k/%05d"):format(i)] = "1" end
        c.kv.mput(keys)
      end
      c:invariant("one", "k/", function(keys) return keys["k/10400"] == "1" end)
      c.kv.put("k/10400", "2")
    end, { nodes = 1 })
    assert.matches('put k/10400 = "2" (was "1")', result.why, 1, true)
  end)

  it("misses no state while its function waits, even beyond the end and the timeout of the scenario", function()
    expect("fail", 'put n = "3"', function(c)
      c:invariant("slow", "n", function(keys)
        if keys.n then kv.sleep "2s" end
        return keys.n ~= "3"
      end)
      for _ = 1, 40 do c.kv.add "n" end
      cut_power(c)
      c:start()
    end, { nodes = 3, timeout = "3s", config = SNAPSHOTS.config })
  end)

  it("does not end while the task of the conditions checks the last state", function()
    expect("fail", 'put n = "1"', function(c)
      c:invariant("slow", "n", function(keys)
        if keys.n and not c.kv.get "began" then
          c.kv.put("began", "yes")
          kv.sleep "2s"
          return false
        end
        return true
      end)
      c.kv.add "n"
      kv.sleep "500ms"
    end)
  end)

  it("follows the keys to a cluster whose members are all new", function()
    local seen
    expect("pass", nil, function(c)
      seen = note_states(c)
      for _ = 1, 30 do c.kv.add "n" end
      c:node(2):join()
      c:node(1):leave()
      for _ = 1, 5 do c.kv.add "n" end
    end, { nodes = 2, founders = 1, config = SNAPSHOTS.config })
    assert.same(numbers(35), seen)
  end)

  it("sends no request that the history has", function()
    expect("pass", nil, function(c)
      open_bank(c)
      local before <const> = #c.history
      kv.sleep "5s"
      assert.equal(before, #c.history)
    end)
  end)

  it("finds a violation just before c:stop, and after a restart", function()
    expect("fail", "sum: does not hold", function(c)
      open_bank(c)
      transfer_in_two_writes(c)
      c:stop()
    end)
    expect("fail", "sum: does not hold", function(c)
      open_bank(c)
      c:stop()
      c:start()
      transfer_in_two_writes(c)
    end)
  end)

  it("sees the states that are committed while c:stop stops the nodes #long", function()
    for delay_ms = 0, 9 do
      local seen, sum = nil, 0
      expect("pass", nil, function(c)
        open_bank(c)
        seen = note_states(c)
        if delay_ms % 2 == 0 then c:wait_leader().disk:slow "150ms" end -- it commits after the followers have stopped
        c:load { clients = 4, mix = { count = function(client)
          sum = math.max(sum, tonumber(client:add("n").value) or 0)
        end } }
        kv.sleep((200 + 7 * delay_ms) .. "ms")
        c:stop()
      end)
      assert.is_true(sum > 0 and tonumber(seen[#seen]) >= sum)
    end
  end)

  it("is undecided if a single node has acknowledged a write while it stopped", function()
    expect("undecided", "stop the load before c:stop()", function(c)
      note_states(c)
      c:node(1).disk:slow "400ms"
      c:load { clients = 8, mix = { count = function(client) client:add "n" end } }
      kv.sleep "300ms"
      c:stop()
    end, { nodes = 1 })
  end)

  it("counts although the scenario ends while a task still declares it", function()
    expect("fail", "never: does not hold", function(c)
      kv.spawn(function() c:invariant("never", "", function() return false end) end)
      kv.sleep "0ms"
    end)
  end)

  it("begins with the committed state, and not with that of a leader that was cut off", function()
    expect("pass", nil, function(c)
      local old <const> = c:wait_leader()
      c.net:isolate(old)
      old:pause()
      c:wait_leader { among = c:others(old) }
      c.kv.put("n", "1")
      c.net:partition { { c:node(1) }, { c:node(2) }, { c:node(3) } }
      kv.spawn(function()
        kv.sleep "2s"
        c:calm()
      end)
      kv.sleep "1s"
      old:resume()
      c:invariant("present", "n", function(keys) return keys.n == "1" end)
    end)
  end)

  it("takes the changes from another node if the first one that answers lacks them", function()
    local seen
    expect("pass", nil, function(c)
      seen = note_states(c)
      local leader <const> = c:wait_leader()
      c.kv.add "n"
      leader:pause()
      c:wait_leader { among = c:others(leader) }
      for _ = 1, 40 do c.kv.add "n" end
      kv.sleep "300ms"
      cut_power(c)
      c:start()
    end, SNAPSHOTS)
    assert.same(numbers(41), seen)
  end)

  it("refuses a prefix that is not a key, and skips another server", function()
    expect("fail", "c:invariant: bad_request: prefix", function(c) c:invariant("bytes", "\xff", next) end)
    expect("skipped", "kvserver", function(c)
      function c.world.can() return false, "this needs kvserver's own nodes" end
      c:invariant("other", "", next)
    end)
  end)

  it("waits for an election at the end", function()
    expect("pass", nil, function(c)
      open_bank(c)
      transfer(c)
      c:wait_leader():kill()
    end)
  end)

  for name, ending in pairs {
    ["all nodes are killed"] = cut_power,
    ["all nodes are killed after a stop and a start"] = function(c)
      c:stop()
      c:start()
      cut_power(c)
    end,
    ["no link works"] = function(c) c.net:partition { { c:node(1) }, { c:node(2) }, { c:node(3) } } end,
  } do
    it("is undecided if " .. name .. " at the end #long", function()
      expect("undecided", "may be unchecked: the cluster had no leader at the end", function(c)
        open_bank(c)
        transfer(c)
        ending(c)
      end, { nodes = 3, timeout = "5s" })
    end)
  end

  it("is undecided if there is no leader at its call, and checks the later states", function()
    local function scenario(value)
      return function(c)
        cut_power(c)
        c:invariant("small", "n", function(keys) return keys.n ~= "9" end)
        c:start()
        kv.sleep "1s"
        c.kv.put("n", value)
      end
    end
    expect("undecided", "small: the first states are unchecked", scenario "1")
    expect("fail", 'put n = "9"', scenario "9")
  end)

  it("is undecided if a write does not fit into the history, and checks the later states", function()
    local function scenario(value)
      return function(c)
        c:invariant("small", "n", function(keys) return keys.n ~= "9" end)
        c.kv.put("n", ("x"):rep(100000))
        c.kv.put("n", "1")
        kv.sleep "1s"
        c.kv.put("n", value)
      end
    end
    local options <const> = { nodes = 3, config = { watch_history_bytes = 65536 } }
    expect("undecided", "small: states after log index 2 are unchecked: no running member", scenario "2", options)
    expect("fail", 'put n = "9" (was "1")', scenario "9", options)
  end)

  it("is undecided if a member that is down may have the missing changes #long", function()
    expect("undecided", "may be unchecked: no running member", function(c)
      note_states(c)
      c:others(c:wait_leader())[1]:kill()
      c.kv.put("n", ("x"):rep(100000))
    end, { nodes = 3, config = { watch_history_bytes = 65536 } })
  end)

  it("forgets a key that was deleted among the missing changes", function()
    expect("undecided", "are unchecked", function(c)
      c.kv.put("n/old", "1")
      c:invariant("one key", "n/", function(keys) return not (keys["n/old"] and keys["n/new"]) end)
      c.kv.txn({}, { { delete = "n/old" }, { put = "n/new", value = ("x"):rep(100000) } })
    end, { nodes = 3, config = { watch_history_bytes = 65536 } })
  end)

  it("is undecided if the nodes form another cluster, whose log is already longer", function()
    expect("undecided", "have formed another cluster", function(c)
      open_bank(c)
      c:node(1):restart()
      for _ = 1, 10 do c.kv.add "account/a" end
    end, { nodes = 1, config = { memory = true } }, "inproc")
  end)

  it("ends with c:destroy of a kv.cluster", function()
    local c <const> = kv.cluster { nodes = 3 }
    open_bank(c)
    transfer_in_two_writes(c)
    assert.error_matches(function() c:destroy() end, "sum: does not hold")
    assert.error_matches(function() c:invariant("late", "", next) end, "c:invariant: the cluster has ended")
  end)

  it("fails only the test of busted that has the violation, and ends with the block that has declared it #long",
    function()
    local dir <close> = directory.new()
    dir:write("my_spec.lua", [[
      local kv = require "kvserver.scenario"
      local c = kv.cluster { nodes = 3 }
      local function flash(key) c.kv.put(key, "1") c.kv.put(key, "2") c.kv.put(key, "3") c.kv.delete(key) end
      describe("shared", function()
        setup(function()
          c:invariant("of setup", "a", function(keys)
            if keys.a == "1" then kv.sleep "1s" end -- the test ends meanwhile, and its later states wait
            return not keys.a
          end)
        end)
        it("first", function() flash "a" end)
        it("second", function()
          c:invariant("of test", "b", function(keys) return not keys.b end, { may_be_empty = true })
        end)
        it("third", function() flash "b" end)
        it("fourth", function() flash "a" end)
      end)
      describe("later", function() it("fifth", function() flash "a" end) end)
    ]])
    local done <const> = process.run {
      args = { uv.fs_realpath(process.self()), arg[0], "--ignore-lua", "my_spec.lua" },
      cwd = dir.path, timeout_ms = 120000, env = { LUA_CPATH = ";;", TMPDIR = dir.path },
    }
    assert.matches("3 successes / 2 failures / 0 errors / 0 pending", done.stdout)
    assert.matches("shared first\n[^\n]*of setup: does not hold.*shared fourth\n[^\n]*of setup: does not", done.stdout)
  end)
end)

describe("an invariant over a key with the name n", function()
  local function verdict_with(condition)
    local result <const> = require("kvserver.scenario.run.execution").run("a scenario", { nodes = 1 }, function(c)
      c.kv.put("p/n", "1")
      c:invariant("it holds", "p/", condition)
    end, { world = "sim", seed = 1 })
    result.cluster:destroy()
    return result.verdict
  end

  it("lets a table helper look for a length, but notices its own omission of the prefix", function()
    local function is_list(t) return (t.n or #t) > 0 end
    assert.equal("pass", verdict_with(function(keys) return not is_list(keys) end))
    assert.equal("undecided", verdict_with(function(keys) return keys.n ~= "1" end))
  end)
end)
