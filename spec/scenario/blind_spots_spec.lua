-- Tests the lines "not tested:" of a scenario that passes.
local blind_spots = require "kvserver.scenario.verbs.blind_spots"
local directory = require "spec.support.directory"
local execution = require "kvserver.scenario.run.execution"
local json = require "kvserver.json"
local kv = require "kvserver.scenario"
local process = require "kvserver.process"
local uv = require "luv"

local function spots_of(f)
  local result <const> = execution.run("a scenario", { nodes = 1 }, f, { world = "sim", seed = 1 })
  result.cluster:destroy()
  assert.equal("pass", result.verdict, result.why)
  return table.concat(blind_spots.lines(result.blind_spots), "\n")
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
          kv.spawn(function()
            kv.sleep "50ms"
            c.kv.put("k", "v")
          end)
        end)
        c:worker("other", function() while true do kv.sleep "1ms" end end)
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
    for _, name in ipairs { "first", "second" } do assert.matches("not tested: tasks of " .. name, done.stderr) end
  end)

  it("is printed once for a seed or a range, and keeps the exit code of --strict", function()
    local dir <close> = directory.new()
    dir:write("s.lua", [[
      local kv = require "kvserver.scenario"
      kv.scenario("s", { nodes = 1 }, function(c)
        c:worker("w", function()
          kv.spawn(function()
            kv.sleep "50ms"
            c.kv.put("k", "v")
          end)
        end)
        c:worker("other", function() while true do kv.sleep "1ms" end end)
        c:nemesis { workers = { kinds = { "pause" } } }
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
