-- Tests the lines "not tested:" of a scenario that passes.
local blind_spots = require "kvserver.scenario.verbs.blind_spots"
local directory = require "spec.support.directory"
local execution = require "kvserver.scenario.run.execution"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local process = require "kvserver.process"
local uv = require "luv"

local function found_by(f)
  local result <const> = execution.run("a scenario", { nodes = 1 }, f, { world = "sim", seed = 1 })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
  return result.blind_spots
end

-- Returns the lines, except for the one that each nemesis with the default pauses has.
local function spots_of(f)
  local found <const> = found_by(f)
  found.pauses = nil
  return table.concat(blind_spots.lines(found), "\n")
end

local function idle()
  for ms = 10, math.maxinteger, 10 do kv.sleep(ms .. "ms") end
end

-- Starts a worker, and later a nemesis. Another worker makes sure that there are faults.
local function under_nemesis(options, work, time)
  return spots_of(function(c)
    c:worker("other", idle)
    c:worker("w", function() work(c) end)
    kv.sleep "50ms"
    local nemesis <const> = c:nemesis { workers = options }
    kv.sleep(time or "500ms")
    nemesis:stop()
  end)
end

describe("the tasks of a worker that has returned", function()
  local function with_task(f, ...)
    local given <const> = { ... }
    return under_nemesis({}, function(c)
      kv.spawn(function()
        kv.sleep "100ms"
        c.kv[f](table.unpack(given))
      end)
    end)
  end

  it("are a blind spot if they write", function()
    assert.matches("^not tested: tasks of w wrote after it had returned", with_task("put", "k", "v"))
  end)

  it("are none if they only read, or renew a lock", function()
    assert.equal("", with_task("get", "k"))
    assert.equal("", under_nemesis({}, function(c) assert(c:connect():lock("l", { ttl = "1s" })) end))
  end)
end)

describe("the lease of a worker", function()
  local TAKE <const> = {
    connect = function(c, ttl) c:connect():lock("l", { ttl = ttl }) end,
    client = function(c, ttl) c:client():lock("l", { ttl = ttl }) end,
    txn = function(c) c.kv.txn({ { key = "l", exists = false } }, { { put = "l", value = "", ttl_ms = 10000 } }) end,
    put = function(c, ttl) c.kv.put("cache", "v", { ttl = ttl }) end,
  }
  for _, row in ipairs {
    { "connect", "31s", is_blind = true }, { "client", "31s", is_blind = true }, { "txn", "10s", is_blind = true },
    { "connect", "30s" }, { "client", "30s" }, { "put", "60s" }, { "connect", "60s", kind = "kill" },
    { "connect", "3s", lasts = "2s", is_blind = true }, { "connect", "60s", lasts = "60s" },
    { "connect", "20s", time = "5s", is_blind = true },
    -- A long pause can last almost 30 s, although none in this run does.
    { "connect", "29s", lasts = "2s", long_pauses = true },
    { "connect", "30s", lasts = "2s", long_pauses = true, is_blind = true },
  } do
    local how <const>, ttl <const>, kind <const> = row[1], row[2], row.kind or "pause"
    local length <const> = (row.lasts or "the default length") .. (row.long_pauses and " and long pauses" or "")
    local title <const> = ("from %s for %s, with a %s of %s,"):format(how, ttl, kind, length)
    it(title .. (row.is_blind and " is a blind spot" or " is no blind spot"), function()
      local text <const> = under_nemesis({ kinds = { kind }, lasts = row.lasts, long_pauses = row.long_pauses },
        function(c)
          TAKE[how](c, ttl)
          idle()
        end, row.time or "62s")
      assert.matches(row.is_blind and ("^not tested: no pause outlasts the lease of %s that w"):format(ttl) or "^$",
        text)
    end)
  end

  it("is named by the longest TTL that the worker has got", function()
    assert.matches("the lease of 90s", under_nemesis({ kinds = { "pause" } }, function(c)
      local client <const> = c:client()
      kv.sleep "60ms"
      client:put("a", "v", { ttl = "90s", if_none_match = "*" })
      assert.is_false(client:put("a", "v", { ttl = "1h", if_none_match = "*" }).ok)
      client:put("b", "v", { ttl = "60s", if_none_match = "*" })
      idle()
    end))
  end)

  it("is a blind spot if the nemesis stops less than its TTL after it was first taken", function()
    assert.matches("the lease of 20s", under_nemesis({ kinds = { "pause" } }, function(c)
      c:connect():lock("short", { ttl = "1s" }):release()
      kv.sleep "10s"
      TAKE.connect(c, "20s")
      while true do kv.sleep "100ms" end
    end, "29s"))
  end)

  it("is a blind spot if the scenario ends during the pause that waits for it", function()
    assert.matches("the lease of 20s", spots_of(function(c)
      c:worker("w", function()
        TAKE.connect(c, "20s")
        idle()
      end)
      c:nemesis { workers = { kinds = { "pause" } } }
      kv.sleep "5s"
    end))
  end)

  it("is no blind spot if the scenario has taken it, or has paused the worker for long enough", function()
    assert.equal("", spots_of(function(c)
      c.kv.put("own", "v", { ttl = "1h", if_none_match = "*" })
      local w <const> = c:worker("w", function()
        c.kv.put("l", "v", { ttl = "1s", if_none_match = "*" })
        idle()
      end)
      local nemesis <const> = c:nemesis { workers = { kinds = { "pause" }, lasts = "10ms" } }
      kv.sleep "200ms"
      nemesis:stop()
      w:pause()
      kv.sleep "2s"
      w:resume()
    end))
  end)
end)

describe("the length of the pauses", function()
  local function line_of(options, finish)
    return found_by(function(c)
      local w <const> = c:worker("w", idle)
      local nemesis <const> = c:nemesis { workers = options }
      kv.sleep "3s"
      nemesis:stop()
      if finish then finish(w) end
    end).pauses
  end

  it("is a blind spot with the defaults, which names the longest pause and the option", function()
    assert.matches("^the longest pause of a worker was 0%.%d+ s; .*long_pauses = true", line_of {})
    assert.matches("was 7%.000 s", line_of({ every = "100ms" }, function(w)
      w:pause()
      kv.sleep "7s"
      w:resume()
    end))
  end)

  it("is none if the scenario has chosen it, or if there are no pauses", function()
    for name, value in pairs { long_pauses = false, lasts = "1ms", kinds = { "kill" } } do
      assert.is_nil(line_of { [name] = value })
    end
    assert.is_nil(line_of { long_pauses = true })
  end)

  it("includes a pause that lasts until the end", function()
    assert.matches("was [45]%.%d+ s", found_by(function(c)
      c:worker("w", function()
        c:client():lock("l", { ttl = "20s" })
        idle()
      end)
      c:nemesis { workers = { kinds = { "pause" } } }
      kv.sleep "5s"
    end).pauses)
  end)

  it("is the longest of all seeds", function()
    local all <const> = {}
    for _, seconds in ipairs { 9, 10, 2 } do blind_spots.merge(all, { pauses = ("was %.3f s"):format(seconds) }) end
    assert.same({ pauses = "was 10.000 s" }, all)
  end)
end)

describe("a refused conditional write", function()
  local IF_MISSING <const> = { { key = "k", exists = false } }
  local WRITES <const> = {
    cas = function(client) return client:cas("k", "", "x") end,
    put = function(client) return client:put("k", "x", { if_none_match = "*" }) end,
    delete = function(client) return client:delete("k", { if_match = 1 }) end,
    add = function(client) return client:add("k", 1, { max = 1 }) end,
    txn = function(client) return client:txn { ["if"] = IF_MISSING, ["then"] = { { put = "k", value = "x" } } } end,
  }
  local function after_put(f)
    return spots_of(function(c)
      c.kv.put("k", "1")
      f(c:client(), c)
    end)
  end

  for name, write in pairs(WRITES) do
    it(("of %s is a blind spot until any field of its result is read"):format(name), function()
      local line
      local text <const> = after_put(function(client)
        line = debug.getinfo(1, "l").currentline + 1
        write(client)
        write(client)
      end)
      assert.matches(("^not tested: [^\n]*_spec.lua:%d: [^\n]* nobody has read[^\n]*$"):format(line), text)
      assert.equal("", after_put(function(client)
        local results <const> = { write(client), write(client), write(client), (write(client)) }
        assert.equal("ok", results[1].outcome)
        assert.equal("n1", results[2].node)
        assert.is_nil(results[3].absent)
        assert.matches('"node":"n1"', json.encode(results[4]))
      end))
    end)
  end

  it("is still reported after its task has ended, and does not keep that task in memory", function()
    local threads <const> = setmetatable({}, { __mode = "k" })
    assert.matches("nobody has read", after_put(function(client)
      kv.spawn(function()
        threads[coroutine.running()] = true
        WRITES.cas(client)
      end):join()
      kv.spawn(function() client:get "k" end):join()
      collectgarbage()
      assert.is_nil(next(threads))
    end))
  end)

  it("keeps all fields of its result after `ok` is read", function()
    after_put(function(client)
      local result <const> = WRITES.cas(client)
      assert.is_false(result.ok)
      assert.equal("n1", result.node)
      assert.is_number(result.index)
    end)
  end)

  it("is none in a load, in c.kv, or if the transaction writes in its other branch", function()
    assert.equal("", after_put(function(client, c)
      client:get "missing"
      c.kv.cas("k", "", "x")
      c.kv.txn(IF_MISSING, { { put = "k", value = "x" } })
      client:txn { ["if"] = IF_MISSING, ["then"] = { { delete = "a" } }, ["else"] = { { delete = "b" } } }
      local load <const> = c:load { clients = 2, mix = { mine = WRITES.cas, other = WRITES.txn } }
      kv.sleep "50ms"
      load:stop()
    end))
  end)

  it("forgets a field that the scenario has cleared", function()
    after_put(function(client)
      local result <const> = WRITES.cas(client)
      result.node = nil
      assert.same({ false, "nil" }, { result.ok, tostring(result.node) })
    end)
  end)

  it("is none if a kill has kept the worker from reading it", function()
    assert.equal("", after_put(function(client, c)
      local w <const> = c:worker("w", function()
        local result <const> = WRITES.cas(client)
        kv.sleep "1s"
        assert.is_false(result.ok)
      end)
      kv.sleep "500ms"
      w:kill()
    end))
  end)
end)

describe("a module", function()
  local COUNTER <const> = "local n = 0 return function() n = n + 1 end"
  for name, row in pairs {
    ["with a local variable is a blind spot"] = { COUNTER, is_blind = true },
    ["with a field is a blind spot"] = { "return { batch = {} }", is_blind = true },
    ["with only functions is none"] = {
      'local task, M = require "kvserver.task", {} function M.f() task.sleep(1) print(M.f) end return M',
    },
    ["that the worker reloads is none"] = { COUNTER, reloads = true },
    ["that the scenario has loaded first is none"] = { COUNTER, is_loaded = true },
    ["of an installed library is none"] = { COUNTER, folder = "share/lua/5.4" },
    ["of a worker that is only paused is none"] = { COUNTER, fault = "pause" },
  } do
    it(name, function()
      local dir <close>, path <const> = directory.new(), package.path
      local folder <const> = row.folder or "own"
      assert.equal(0, process.run { args = { "mkdir", "-p", folder }, cwd = dir.path }.code)
      dir:write(folder .. "/users_module.lua", row[1])
      package.path = ("%s/%s/?.lua"):format(dir.path, folder)
      finally(function() package.path, package.loaded.users_module = path, nil end)
      local text <const> = spots_of(function(c)
        if row.is_loaded then require "users_module" end
        local w <const> = c:worker("w", function()
          if row.reloads then package.loaded.users_module = nil end
          require "users_module"
          idle()
        end)
        kv.sleep "1ms"
        w[row.fault or "kill"](w)
        c:calm()
      end)
      assert.matches(row.is_blind and "^not tested: the variables of the module users_module" or "^$", text)
    end)
  end
end)

describe("a blind spot", function()
  it("is printed under busted, for a scenario and for a kv.cluster", function()
    local dir <close> = directory.new()
    dir:write("s_spec.lua", [[
      local kv = require "kvserver.scenario"
      local function hold(c, name)
        c:worker(name, function()
          c:connect():lock("l", { ttl = "1m" })
          while true do kv.sleep "1ms" end
        end)
        kv.sleep "20ms"
        local nemesis = c:nemesis { workers = { kinds = { "pause" } } }
        kv.sleep "100ms"
        nemesis:stop()
      end
      kv.scenario("s", { nodes = 1 }, function(c) hold(c, "first") end)
      it("t", function()
        local c <close> = kv.cluster { nodes = 1 }
        c:start()
        hold(c, "second")
      end)]])
    local done <const> = process.run {
      args = { process.self(), uv.cwd() .. "/spec/support/run_busted.lua", "--ignore-lua", "--seed=1", "s_spec.lua" },
      cwd = dir.path, timeout_ms = 60000,
    }
    assert.equal(0, done.code, done.stdout .. done.stderr)
    for _, name in ipairs { "first", "second" } do assert.matches("not tested: [^\n]* that " .. name, done.stderr) end
  end)

  it("is printed once for a seed or a range, and keeps the exit code of --strict", function()
    local dir <close> = directory.new()
    dir:write("s.lua", [[
      local kv = require "kvserver.scenario"
      kv.scenario("s", { nodes = 1 }, function(c)
        c:worker("w", function()
          c:connect():lock("l", { ttl = math.random(40, 90) .. "s" })
          while true do kv.sleep "1ms" end
        end)
        kv.sleep "20ms"
        c:nemesis { workers = { kinds = { "pause" }, long_pauses = false } }
        kv.sleep "100ms"
      end)]])
    for _, seeds in ipairs { "--seed=1", "--seeds=1..3" } do
      local done <const> = process.run {
        args = { process.self(), "--script", "s.lua", seeds, "--strict" }, cwd = dir.path, timeout_ms = 60000,
      }
      assert.same({ 0, 1 }, { done.code, (select(2, done.stdout:gsub("\n  not tested: ", ""))) }, done.stdout)
    end
  end)
end)
