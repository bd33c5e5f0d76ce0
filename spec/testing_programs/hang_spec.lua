-- Tests when a run of `kvserver --test` calls a program hung. The program is a fake, so all times are virtual.
local commands = require "kvserver.scenario.test.commands"
local execution = require "kvserver.scenario.run.execution"
local faults = require "kvserver.scenario.verbs.fault"
local outputs = require "kvserver.scenario.program.output"

require "kvserver.scenario"

local function fake_program(c, name)
  local self <const> = faults.sender(name)
  self.world, self.out, self.pauses, self.paused_ms = c.world, outputs.new(c.world, name), 0, 0
  function self.output() return "" end
  function self.is_running() return self.code == nil end
  function self.pause() self.pauses, self.paused_at = 1, c.world:now() end
  function self.resume() self.pauses, self.paused_ms = 0, self.paused_ms + c.world:now() - self.paused_at end
  return self
end

-- Runs `body(c, send, program)` as the program, with a limit of 4 s. `send` takes the meaning of a request. Returns the
-- reason of the failure, the command that repeats the run, and whether the program was paused. `daemon` starts a fake
-- daemon.
local function run(body, timeout, daemon)
  local program
  local result <const> = execution.run("hang", { timeout = "1h" }, function(c)
    function c.program(_, spec)
      if spec.name ~= commands.NAME then return daemon(c, fake_program(c, spec.name)) end
      program = fake_program(c, spec.name)
      c.world:spawn(function()
        body(c, function(meaning) faults.of(c).observers[1] { meaning = meaning, target = "/" } end, program)
        program.code = 0
      end)
      return program
    end
    local options <const> = { words = { "fake" }, limit = timeout or "4s", timeout = timeout }
    options.daemon = daemon and { "cd x; A='b; c' exec ./bin/server --id 1 2>&1" }
    commands.new(options, {}, function(time) return "--timeout " .. time end):play(c, function() end)
  end, { world = "sim", seed = 1 })
  result.cluster:destroy()
  return result.why, result.replay, program.paused_ms > 0
end

local function lease(seconds)
  return { lease = { path = "/leases/1", lasts_ms = seconds * 1000 } }
end

local function waits(lease_s, wait_s)
  return function(c, send)
    send(lease(lease_s))
    c.world:sleep(wait_s * 1000)
  end
end

local function polls(lease_s, wait_s)
  return function(c, send)
    send(lease(lease_s))
    for _ = 1, wait_s do
      c.world:sleep(1000)
      send {}
    end
  end
end

describe("the time limit of a command", function()
  it("lets a program wait for a lease, in real time unless the lease is long #long", function()
    assert.same({ [3] = false }, { run(waits(20, 21)) })
    assert.same({ [3] = true }, { run(polls(45, 46)) })
  end)

  it("is not extended for a lock that was released", function()
    for _, meanings in ipairs {
      { lease(20), { consul = true, keys = { "k" }, ends_lease = "/leases/1" } },
      { { etcd = true, writes = true, waits = true }, { etcd = true, writes = true } },
    } do
      assert.equal("your program did not end within 4s", (run(function(c, send)
        for _, meaning in ipairs(meanings) do send(meaning) end
        polls(0, 10)(c, function() send {} end)
      end)))
    end
  end)

  it("lets a program wait for a lock delay, also of a session without a TTL", function()
    assert.is_nil((run(function(c, send)
      send { ends_lease = "/v1/session/info/a", lock_delay_ms = 15000 }
      c.world:sleep(16000)
    end)))
  end)

  it("lets a program wait for a lease that an election has started again #long", function()
    assert.is_nil((run(function(c, send)
      send(lease(20))
      c.world:sleep(10000)
      c:leader():transfer(c:followers()[1])
      c.world:sleep(20000)
    end)))
  end)

  it("finds a hang soon after the lease, and repeats the time that it has waited", function()
    assert.same({ "your program did not end within 22s", "--timeout 22s", false }, { run(waits(20, 1000)) })
    assert.same({ "your program did not end within 5s", "--timeout 5s", true }, { run(polls(45, 1000)) })
  end)

  it("does not wait for a long lease if the program asks for no news", function()
    assert.same({ "your program did not end within 4s", "--timeout 4s", false }, { run(waits(3600, 1000)) })
  end)

  it("is not extended by a lease that has ended, was given up, or is still renewed", function()
    assert.matches("within 4s$", (run(waits(1, 1000))))
    assert.matches("within 4s$", (run(function(c, send)
      send(lease(20))
      send { ends_lease = "/leases/1" }
      c.world:sleep(1000000)
    end)))
    assert.matches("within 4s$", (run(function(c, send)
      while true do
        send(lease(20))
        c.world:sleep(5000)
      end
    end)))
  end)

  it("does not count the time in which a daemon is paused", function()
    assert.matches("^server exited with 3", (run(waits(0, 1000), nil, function(c, daemon)
      daemon.is_held = true
      c.world:spawn(function()
        c.world:sleep(10000)
        daemon.is_held = false
        c.world:sleep(3000)
        daemon.code = 3
      end)
      return daemon
    end)))
  end)

  it("does not count the time in which the program is cut off #long", function()
    local function cut_then_works(work_ms)
      return function(c, _, program)
        program.cuts[function() return true end] = 1
        c.world:sleep(10000)
        program.cuts = {}
        c.world:sleep(work_ms)
      end
    end
    assert.is_nil((run(cut_then_works(2000), "3s")))
    assert.matches("within 3s$", (run(cut_then_works(4000), "3s")))
  end)

  it("is exact with --timeout", function()
    assert.matches("within 3s$", (run(waits(20, 21), "3s")))
  end)
end)

describe("a daemon that does not end", function()
  it("gets SIGTERM after the program, and SIGKILL 3 s later", function()
    local terminated_at, killed_at, ended_at
    assert.is_nil((run(function(c)
      c.world:sleep(1000)
      ended_at = c.world:now()
    end, nil, function(c, daemon)
      daemon.processes = { terminate = function() terminated_at = c.world:now() end }
      function daemon.kill() killed_at = c.world:now() end
      return daemon
    end)))
    assert.is_true(terminated_at >= ended_at)
    assert.near(3000, killed_at - terminated_at, 50)
  end)
end)

describe("the wait for the long lease of a killed command", function()
  it("does not pause a daemon that has a lease of its own #long", function()
    local programs <const> = {}
    local result <const> = execution.run("kill", { timeout = "1h" }, function(c)
      function c.program(_, spec)
        local program <const> = fake_program(c, spec.name)
        programs[spec.name] = program
        if spec.name == "server" then
          program.leases["/leases/2"] = 10000
        elseif spec.name == "retry" then
          program.code = 1
        else
          faults.of(c).list[1] = { text = "killed" }
          faults.of(c).observers[1] { meaning = lease(45), sender = program }
          program.is_killed, program.code = true, 137
        end
        return program
      end
      commands.new({ words = { "fake" }, limit = "4s", retry = true, daemon = { "server" } }, {})
        :play(c, function() end)
    end, { world = "sim", seed = 1 })
    result.cluster:destroy()
    assert.equal("its leases expired; then retry exited with 1", result.why)
    assert.equal(0, programs.server.paused_ms)
  end)
end)
