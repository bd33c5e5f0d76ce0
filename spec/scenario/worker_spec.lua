-- Tests c:worker and its verbs.
local check = require "kvserver.check"
local client_module = require "kvserver.client"
local execution = require "kvserver.scenario.run.execution"
local kv = require "kvserver.scenario"
local task = require "kvserver.task"
local uv = require "luv"

local function run(world, f, nodes)
  local result <const> = execution.run("a scenario", { nodes = nodes or 1 }, f, { world = world, seed = 1 })
  result.cluster:destroy()
  local texts <const> = {}
  for i, line in ipairs(result.lines) do texts[i] = line.text end
  return result, table.concat(texts, "\n")
end

local function passes(...)
  local result <const>, output <const> = run(...)
  assert.equal("pass", result.verdict, result.why)
  return output
end

local function await(condition)
  return kv.eventually("the worker gets there", "30s", condition)
end

local function on_close(f)
  return setmetatable({}, { __close = f })
end

local function count(set)
  local n = 0
  for _ in next, set do n = n + 1 end
  return n
end

local CLIENTS <const> = {
  { name = "c:connect", new = function(c) return c:connect { client_id = true, retry_ms = 30000 } end },
  { name = "c:client", new = function(c) return c:client() end },
}

for _, world in ipairs { "sim", "inproc", "child" } do
  describe("a worker in " .. world .. (world == "sim" and "" or " #long"), function()
    local function it_passes(name, f)
      it(name, function() passes(world, f) end)
    end

    it("runs no cleanup after a kill, in none of its tasks", function()
      local ran <const>, waiting = {}, 0
      local guard <const> = on_close(function() table.insert(ran, "close") end)
      local function wait()
        local _ <close> = guard
        waiting = waiting + 1
        table.insert(ran, (pcall(kv.sleep, "1h")))
      end
      local function wait_while_unwinding()
        local _ <close> = guard
        local _ <close> = on_close(wait)
        error "expected"
      end
      passes(world, function(c)
        local w <const> = c:worker("w", function()
          kv.spawn(function() task.spawn(wait) end)
          kv.spawn(pcall, wait_while_unwinding)
          coroutine.wrap(function() kv.spawn(wait) end)()
          for _ in next, { 1 }, nil, guard do wait() end
        end)
        await(function() return waiting == 4 end)
        w:kill()
        assert.equal("down", w:state())
      end)
      collectgarbage()
      assert.same({}, ran)
      do local _ <close> = guard end
      assert.same({ "close" }, ran)
    end)

    it_passes("is joined across kills, and returns its results", function(c)
      local lives = 0
      local w <const> = c:worker("w", function()
        lives = lives + 1
        if lives < 3 then kv.sleep "1h" end
        return lives, nil, "last"
      end)
      local joiner <const> = kv.spawn(w.join, w)
      w:kill() -- before its first instruction
      for life = 1, 2 do
        w:start()
        await(function() return lives == life end)
        w:start()
        w:kill()
        kv.sleep "20ms"
      end
      c:calm()
      assert.same({ 3, nil, "last" }, { joiner:join() })
      w:kill()
      c:calm()
      assert.same({ "done", 3 }, { w:state(), lives })
      w:start()
      assert.equal(4, w:join())
    end)

    it_passes("freezes all its tasks in a pause", function(c)
      local ticks <const>, event <const> = { 0, 0, 0 }, task.event()
      local function tick(i, wait, ...)
        while true do
          wait(...)
          ticks[i] = ticks[i] + 1
        end
      end
      local w <const> = c:worker("w", function()
        kv.spawn(tick, 1, kv.sleep, "1ms")
        task.spawn(tick, 2, task.yield)
        event:wait()
        tick(3, task.sleep, 1)
      end)
      await(function() return ticks[1] > 0 end)
      w:pause()
      local before <const> = { table.unpack(ticks) }
      event:set()
      kv.sleep "30ms"
      assert.same({ "paused", before }, { w:state(), ticks })
      c:calm()
      await(function() return ticks[1] > before[1] and ticks[2] > before[2] and ticks[3] > 0 end)
      w:pause()
      w:kill()
      w:start()
      assert.equal("up", w:state())
    end)

    it("can pause and kill itself, and names the line", function()
      local reached, line = 0, nil
      local output <const> = passes(world, function(c)
        local w
        w = c:worker("w", function()
          local _ <close> = on_close(function() reached = -1 end)
          w:pause()
          reached, line = 1, debug.getinfo(1, "l").currentline
          w:kill()
          reached = 2
        end)
        await(function() return w:state() == "paused" end)
        assert.equal(0, reached)
        w:resume()
        await(function() return w:state() == "down" end)
        kv.sleep "10ms"
      end)
      assert.equal(1, reached)
      assert.matches("w is killed at spec/scenario/worker_spec.lua:" .. line + 1, output, 1, true)
    end)

    local function abandons_lock(c, client)
      local lock
      local w <const> = c:worker("w", function()
        local own <close> = assert(client:lock("lock", { ttl = "1s" }))
        lock = own
        kv.sleep "1h"
      end)
      await(function() return lock end)
      local changes <close> = c:client():watch { key = "lock", after = lock.token }
      w:kill()
      assert.equal("expired", changes:next("30s").changes[1].reason)
      assert.is_true(client:put("k", "the client still works").ok)
    end

    it_passes("stops the renewals of a client with real sockets #long", function(c)
      abandons_lock(c, client_module.connect(c:endpoints()[1]))
    end)

    for _, kind in ipairs(CLIENTS) do
      it_passes("neither renews nor releases a lock of " .. kind.name, function(c) abandons_lock(c, kind.new(c)) end)

      it_passes("leaves a request of " .. kind.name .. " under way", function(c)
        local fault <const> = c:fault { kind = "slow", method = "PUT" }
        local w <const> = c:worker("w", function() kind.new(c):put("k", "v") end)
        fault:wait()
        w:kill()
        await(function() return c.kv.get "k" end)
        check.linearizable(c.history)
      end)
    end

    it_passes("leaves no task, timer or socket", function(c)
      local function resources()
        local tasks <const> = c.world.tasks
        if c.world.virtual then return count(tasks.tasks) + #tasks.timers + #c.world.streams.list end
        local folder <const>, files = uv.fs_scandir "/proc/self/fd", 0
        while uv.fs_scandir_next(folder) do files = files + 1 end
        return count(tasks.handles) + files
      end
      uv.new_tcp():close() -- libuv opens a spare descriptor with its first stream
      kv.sleep "250ms"
      local before <const>, threads <const> = resources(), {} -- keeps the garbage collector from cleaning up
      local w <const> = c:worker("w", function()
        kv.spawn(kv.sleep, "1h")
        for _, kind in ipairs(CLIENTS) do kv.spawn(function() kind.new(c):watch("none/"):next "1h" end) end
        for _ = 1, 3 do assert(c:client():put("k", "v").ok) end
        table.insert(threads, (coroutine.running()))
        task.event():wait(3600000)
      end)
      for life = 1, 10 do
        w:start()
        await(function() return threads[life] end)
        w:kill()
      end
      kv.eventually("all is freed", c.world.virtual and "1s" or "20s", function() return resources() <= before end)
    end)

    it_passes("keeps the connections of other tasks open at a kill", function(c)
      local w <const> = c:worker("w", function() kv.sleep "1h" end)
      local put <const> = kv.spawn(function()
        kv.spawn(w.kill, w)
        return c:client { retry = "none" }:put("k", "v").ok
      end)
      assert.is_true(put:join())
    end)

    it("fails the scenario with its error", function()
      local result <const> = run(world, function(c)
        c:worker("w", function() error "a bug" end)
        kv.sleep "30s"
      end)
      assert.matches("^fail .*a bug", result.verdict .. " " .. result.why)
    end)

    it("fails the scenario with an error whose cleanup a kill interrupts", function()
      for _, spawn in ipairs { kv.spawn, task.spawn } do
        local result <const> = run(world, function(c)
          local has_failed = false
          local w <const> = c:worker("w", function()
            spawn(function()
              local _ <close> = on_close(function() kv.sleep "1h" end)
              has_failed = true
              error "a bug"
            end)
          end)
          await(function() return has_failed end)
          w:kill()
        end)
        assert.matches("^fail .*a bug", result.verdict .. " " .. tostring(result.why))
      end
    end)

    it("makes the run undecided if it is killed inside its own coroutine", function()
      local result <const> = run(world, function(c)
        local is_inside, has_left = false, false
        local w <const> = c:worker("w", function()
          coroutine.wrap(function()
            is_inside = true
            while not has_left do kv.sleep "1ms" end
          end)()
          kv.sleep "1h"
        end)
        await(function() return is_inside end)
        has_left = true
        w:kill()
        error "the scenario must not rely on this kill"
      end)
      assert.matches("^undecided w could not be killed", result.verdict .. " " .. result.why)
    end)
  end)
end

describe("a worker", function()
  it("leaves no doubt if it is killed before its assertion", function()
    passes("sim", function(c)
      local w <const> = c:worker("w", function()
        kv.sleep "1h"
        assert(false)
      end)
      kv.sleep "1s"
      w:kill()
    end)
  end)

  it("leaves a doubt about a misread failure only if it has got a response since then", function()
    for verdict, carries_on in pairs { pass = false, undecided = true } do
      assert.equal(verdict, run("sim", function(c)
        c:fault { kind = "503" }
        local w <const> = c:worker("w", function()
          local value <const> = c:client { retry = "none" }:get("k").value
          if carries_on then c.kv.put("copy", value or "") end
          kv.sleep "1h"
        end)
        kv.sleep "1s"
        w:kill()
      end).verdict)
    end
  end)

  it("takes its load with it at a kill", function()
    passes("sim", function(c)
      local w <const> = c:worker("w", function() c:load { clients = 1, think = "20ms", pinned_readers = true } end)
      kv.sleep "200ms"
      w:kill()
      local operations <const> = #c.history
      kv.sleep "200ms"
      assert.equal(operations, #c.history)
    end)
  end)

  it("is restarted or resumed when a nemesis stops", function()
    passes("sim", function(c)
      local nemesis <const> = c:nemesis { requests = { every = "10ms" } }
      local killed <const> = c:worker("killed", function() kv.sleep "1h" end)
      local paused <const> = c:worker("paused", function() kv.sleep "1h" end)
      repeat c.kv.put("k", "v") until nemesis.counts.requests
      killed:kill()
      paused:pause()
      nemesis:stop()
      assert.same({ "up", "up" }, { killed:state(), paused:state() })
    end)
  end)

  it("gets the whole time limit of kv.eventually despite a pause", function()
    passes("sim", function(c)
      local w <const> = c:worker("w", function() kv.eventually("k", "1s", function() return c.kv.get "k" end) end)
      kv.sleep "10ms"
      w:pause()
      kv.sleep "2s"
      w:resume()
      kv.sleep "10ms"
      c.kv.put("k", "v")
      w:join()
    end)
  end)

  it("gets the whole timeout of c:client despite a pause", function()
    passes("sim", function(c)
      c:stop()
      local w <const> = c:worker("w", function() return c:client { timeout = "1s" }:put("k", "v").ok end)
      kv.sleep "10ms"
      w:pause()
      c:start()
      kv.sleep "2s"
      c:fault { kind = "lose_request" }
      w:resume()
      assert.is_true(w:join())
    end)
  end)

  it("leaves no doubt about a load that is killed with it", function()
    passes("sim", function(c)
      local load
      local w <const> = c:worker("w", function() load = c:load { clients = 1, watchers = 1, think = "20ms" } end)
      w:join()
      w:kill()
      w:start()
      kv.sleep "300ms"
      load:stop()
      check.watches(c.history)
    end)
  end)

  it("fails the scenario with the error of a task if it is killed while it joins this task", function()
    assert.matches("a bug", run("sim", function(c)
      local w <const> = c:worker("w", function()
        task.spawn(function()
          local _ <close> = on_close(function() kv.sleep "1h" end)
          error "a bug"
        end):join()
      end)
      kv.sleep "10ms"
      w:kill()
    end).why or "")
  end)

  it("can handle the error of a task that it joins", function()
    assert.not_matches("has failed", passes("sim", function(c)
      c:worker("w", function()
        local failing <const> = task.spawn(error, "expected")
        assert.is_false(pcall(failing.join, failing))
      end):join()
    end))
  end)

  it("gives up its open operation at a kill", function()
    passes("sim", function(c)
      local w <const> = c:worker("w", function() c.kv.put("k", "v") end)
      c:fault { kind = "slow" }:wait()
      w:kill()
      assert.same({ "unknown", kv.now() }, { c.history[1].outcome, c.history[1].gave_up })
    end)
  end)

  it("gets the whole time limit of c.kv despite a pause", function()
    passes("sim", function(c)
      local fault <const> = c:fault { kind = "503", times = 3 }
      local w <const> = c:worker("w", function() c.kv.put("k", "v") end)
      fault:wait()
      w:pause()
      kv.sleep "10s"
      w:resume()
      w:join()
    end)
  end)

  it("adds up its pauses for the time limit of c.kv, and ignores a repeated pause", function()
    passes("sim", function(c)
      local fault <const> = c:fault { kind = "503", times = 3 }
      local w <const> = c:worker("w", function() c.kv.put("k", "v") end)
      fault:wait()
      for _ = 1, 2 do
        w:pause()
        kv.sleep "6s"
        w:pause()
        w:resume()
      end
      w:join()
    end)
  end)

  it("does not excuse the misread failure of another task at a kill", function()
    assert.equal("undecided", run("sim", function(c)
      c:fault { kind = "503" }
      local w <const> = c:worker("w", function() kv.sleep "1h" end)
      local _ = c:client { retry = "none" }:get("k").value
      w:kill()
    end).verdict)
  end)

  it("appears in the output with its requests, and with the line in which it waits", function()
    local line
    local output <const> = passes("sim", function(c)
      local w <const> = c:worker("mailer", function()
        line = debug.getinfo(1, "l").currentline
        c:connect():put("k", "v")
      end)
      c:fault { kind = "slow" }:wait()
      w:kill()
      w:pause()
    end)
    assert.matches("mailer: request 1, PUT /kv/k", output, 1, true)
    assert.matches("mailer is killed at spec/scenario/worker_spec.lua:" .. line + 1, output, 1, true)
    assert.matches("mailer is not paused, because it is down", output, 1, true)
  end)

  it("starts again after it has returned and was paused", function()
    passes("sim", function(c)
      local w <const> = c:worker("w", function() kv.spawn(kv.sleep, "1h") end)
      w:join()
      w:pause()
      w:start()
      assert.equal("up", w:state())
    end)
  end)

  it("cannot join itself", function()
    assert.matches("a worker cannot wait for itself", run("sim", function(c)
      local w
      w = c:worker("w", function() w:join() end)
      w:join()
    end).why)
  end)

  it("sleeps in virtual time with kvserver.task", function()
    passes("sim", function(c)
      c:worker("w", function() task.sleep(1000) end)
      kv.sleep "1ms"
      assert.equal(0, c.world.hosting.waits_count)
    end)
  end)

  it("owns a task that its coroutine starts after a wait", function()
    passes("sim", function(c)
      local has_escaped = false
      local w <const> = c:worker("w", coroutine.wrap(function()
        kv.sleep "50ms"
        kv.spawn(function()
          kv.sleep "100ms"
          has_escaped = true
        end)
      end))
      kv.sleep "10ms"
      w:join()
      w:kill()
      kv.sleep "200ms"
      assert.is_false(has_escaped)
    end)
  end)
end)

describe("workers on a cluster that tests share", function()
  local c, of_block, of_test
  setup(function()
    c = kv.cluster { nodes = 1, seed = 1 }
    of_block = c:worker("of the block", function() kv.sleep "1h" end)
  end)

  for i = 1, 2 do
    it("end with the test or block that has created them, " .. i, function()
      c:calm()
      assert.equal("up", of_block:state())
      assert.equal("done", of_test and of_test:state() or "done")
      of_test = c:worker("of the test", function() kv.sleep "1h" end)
      of_test:kill()
      c:worker("holder", function() assert(c:connect():lock("lock", { ttl = "1s", wait = "3s" })) end):join()
      of_block:kill()
      of_block:start()
    end)
  end
end)
