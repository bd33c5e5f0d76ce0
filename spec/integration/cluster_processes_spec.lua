-- Tests a cluster of three nodes, each in its own process. The specs kill, pause and restart these processes.
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local is_alive = require "spec.support.is_alive"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local function write_until_acknowledged(c, key, value)
  local function attempt()
    local leader = c:leader()
    if not leader then return nil end
    local client <close> = c:client(leader, { timeout_ms = 1000 })
    local result = client:put(key, value)
    return result and result.ok and leader
  end
  return assert(task.wait_until(attempt, 20000), "no write was acknowledged")
end

-- Waits until a different member has replaced the paused leader `old`. Returns the id of the new leader.
local function wait_leader_but(c, old)
  local function other()
    for _, id in ipairs(c.ids) do
      local status = id ~= old and c:status(id)
      if status and status.role == "leader" then return id end
    end
  end
  return assert(task.wait_until(other, 10000), "no other member became leader")
end

describe("a cluster of processes", function()
  it("keeps working after kill -9 of the leader, and brings the killed node up to date when it restarts", function()
    local c <close> = cluster.start()
    local first = c:wait_leader()
    write_until_acknowledged(c, "a", "1")
    c:kill(first)
    local second = write_until_acknowledged(c, "b", "2")
    assert.not_equal(first, second)
    c:restart(first)
    local client <close> = c:client(first, { retry_ms = 20000 })
    wait_until(function() return (client:readyz() or {}).ok end)
    assert.same({ a = "1", b = "2" }, client:mget({ "a", "b" }).values)
    local status, other
    wait_until(function()
      status, other = c:status(first), c:status(second)
      return status and other and status.last_applied == other.last_applied
    end)
    assert.equal(other.state_digest, status.state_digest)
  end)

  it("never returns an old value to a linearizable read at a leader that was paused", function()
    local c <close> = cluster.start()
    local first = c:wait_leader()
    write_until_acknowledged(c, "a", "old")
    -- After the pause, the leader handles reads on existing connections first. It may not know yet that there is a
    -- new leader.
    local readers, reads = {}, {}
    local function close_readers() for _, reader in ipairs(readers) do reader:close() end end
    local _ <close> = setmetatable({}, { __close = close_readers })
    for i = 1, 8 do
      readers[i] = c:client(first, { timeout_ms = 20000 })
      assert.equal("old", readers[i]:get("a", { retry_ms = 20000 }).value)
    end
    c:pause(first)
    for i, reader in ipairs(readers) do reads[i] = task.spawn(function() return reader:get("a") end) end
    local second = wait_leader_but(c, first)
    local client <close> = c:client(second, { client_id = "writer", retry_ms = 20000 })
    assert.is_true(client:put("a", "new").ok)
    c:resume(first)
    for _, read in ipairs(reads) do
      local result = assert(read:join())
      assert.is_true(result.value == "new" or result.status >= 500, result.value)
    end
    local function reads_new()
      local result = readers[1]:get("a")
      assert.not_equal("old", result and result.value)
      return result and result.value == "new"
    end
    wait_until(reads_new)
  end)

  it("has no known leader while its members refuse to report their status", function()
    local c <close> = cluster.start { size = 1 }
    function c.status() return { ok = false, status = 503, leader_hint = { leader_id = "" } } end
    assert.is_nil(c:leader())
  end)

  it("stops with exit code 0 when each node gets a SIGTERM", function()
    local c <close> = cluster.start()
    c:wait_leader()
    for _, id in ipairs(c.ids) do assert.equal(0, c:stop(id).code) end
  end)

  it("ends with the program that started it, even if this program is killed with SIGKILL", function()
    local source = [[
      local c <close> = require("kvserver.cluster").start()
      for _, child in pairs(c.processes) do io.write(child.pid, " ") end
      print "started"
      require("kvserver.task").sleep(60000)
    ]]
    local parent <close> = process.spawn { args = { process.self(), "-" }, stdin = source }
    local pids = parent:wait_line("([%d ]+) started", 20000)
    parent:kill("sigkill")
    for pid in pids:gmatch("%d+") do
      wait_until(function() return not is_alive(pid) end)
    end
  end)
end)

describe("scenarios/cluster.lua", function()
  it("prints how to use the cluster once it has a leader, and stops all nodes on SIGINT", function()
    local host = cluster.own_host()
    local dir <close> = directory.new()
    local data <const> = dir.path .. "/data"
    local script <close> = process.spawn {
      args = { process.self(), "--script", "scenarios/cluster.lua", host, "--data", data },
    }
    local leader = script:wait_line("The leader is (n%d)%.", 20000)
    assert.matches("^n[123]$", leader)
    local commands <const> = script:wait_line("\n(  %S*kvctl put [^\n]*\n[^\n]*\n)", 20000)
    local tried <const> = process.run { args = { "sh", "-ec", commands } }
    assert.same({ 0, "hello" }, { tried.code, tried.stdout:match "%a*$" }, tried.stderr)
    script:kill("sigint")
    local result = assert(script:wait(10000))
    assert.equal(0, result.code)
    assert.matches("curl -L -X PUT http://" .. host .. ":700", result.stdout, 1, true)
    assert.matches("The data is in " .. data .. ".", result.stdout, 1, true)
    assert.same({ "n1", "n2", "n3" }, dir:names "data")
  end)

  local function start(temporary, ...)
    return process.spawn {
      args = { process.self(), "--script", "scenarios/cluster.lua", cluster.own_host(), ... },
      env = { TMPDIR = temporary.path },
    }
  end

  it("writes the logs to files, and shows only that the leader was killed and replaced", function()
    local temporary <close> = directory.new()
    local script <close> = start(temporary, "--memory")
    local leader, logs, pid = script:wait_line("The leader is (n%d)%..*The logs are in (%S+)%.\n.*kill %-9 (%d+)")
    assert.matches("event=started", directory.read_file(("%s/%s.log"):format(logs, leader)))
    assert(uv.kill(tonumber(pid), "sigkill"))
    script:wait_line("\n" .. leader .. " was killed by signal 9%.\n")
    script:wait_line(("\nn[^%s] is the new leader, in term %%d+%%.\n"):format(leader:sub(2)))
    script:kill "sigint"
    local result <const> = assert(script:wait())
    assert.same({ 0, "", {} }, { result.code, result.stderr, temporary:names() })
  end)

  it("shows the log if a log level is given #long", function()
    local temporary <close> = directory.new()
    local script <close> = start(temporary, "--memory", "--log-level", "info")
    script:wait_line "Ctrl%-C stops the nodes"
    script:kill "sigint"
    local log <const> = assert(script:wait()).stderr
    assert.matches("^ts=.* event=leader_known .* event=stopping ", log)
    assert.equal(3, select(2, log:gsub(" event=started ", "")), "expected each line once")
  end)

  it("shows why the nodes did not start", function()
    local temporary <close> = directory.new()
    local result = assert(start(temporary, "--memory", "--colour"):wait())
    assert.equal(1, result.code)
    assert.matches("^n%d: kvserver: %-%-colour: unknown option.*\nThe logs remain in ", result.stderr)
    result = assert(start(temporary, "--data", temporary.path .. "/missing/data"):wait())
    assert.equal(1, result.code)
    assert.matches("^The nodes did not start; data: ENOENT", result.stderr)
  end)
end)
