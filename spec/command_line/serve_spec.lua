-- Tests `kvserver` as a server: its output, its reaction to signals, and failed starts.

local child = require "spec.support.child"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local metrics = require "spec.support.metrics"
local http = require "spec.support.http"
local httpclient = require "kvserver.httpclient"
local process = require "kvserver.process"
local surroundings = require "spec.support.surroundings"
local task = require "kvserver.task"
local uv = require "luv"

local READY <const> = "^kvserver n1 ready on http://127%.0%.0%.1:(%d+)\n$"

local function start(...)
  local node = process.spawn { args = { process.self(), "--listen", "127.0.0.1:0", ... } }
  return node, tonumber(node:wait_line(READY, 20000))
end

describe("kvserver", function()
  it("logs nothing after its fatal error message", function()
    local result <const> = child.run_script [[
      local log = require "kvserver.log"
      LOGS_AT_EXIT = setmetatable({}, { __gc = function() log.write("warn", "loop", "slow_turn") end })
      require("kvserver.tools.cli").main("kvserver", "--listen", "127.0.0.1:0", "--data", "/dev/null/data")]]
    assert.is_true(result.code ~= 0)
    assert.matches("^kvserver: /dev/null/data[^\n]*\n$", result.stderr)
  end)

  it("prints one line when it is ready, and exits with 0 on SIGINT and SIGTERM", function()
    for _, signal in ipairs { "sigint", "sigterm" } do
      local node <close>, port = start("--memory")
      local c <close> = client.connect("127.0.0.1:" .. port)
      assert.is_true(c:put("k", "v").ok)
      assert.are.equal("leader", c:status().role)
      node:kill(signal)
      local result = assert(node:wait(20000))
      assert.are.same({ 0, 0 }, { result.code, result.signal })
      assert.matches(READY, result.stdout)
    end
  end)

  it("exits immediately with 130 on a second signal", function()
    local node <close>, port = start("--memory")
    -- This read waits for an index that is never reached, so the node stops only at the end of its grace period.
    local waiting <close> = httpclient.open { port = port }
    waiting:start { target = "/kv/k?min_index=1000000" }
    local c <close> = client.connect("127.0.0.1:" .. port)
    assert.is_true(c:healthz().ok)
    for _, signal in ipairs { "sigstop", "sigint", "sigterm", "sigcont" } do node:kill(signal) end
    local result = assert(node:wait(20000))
    assert.are.same({ 130, 0 }, { result.code, result.signal })
  end)

  it("exits on SIGTERM even if its disk hangs, and keeps all acknowledged writes", function()
    local around <close> = surroundings.new {}
    local data <const> = around.dir.path .. "/data"
    local how <const> = { args = { process.self(), "--listen", "127.0.0.1:0", "--data", data }, env = around.env }
    local node <close> = process.spawn(how)
    local c <close> = client.connect("127.0.0.1:" .. node:wait_line(READY, 20000))
    assert.is_true(c:put("k", "v").ok)
    around:hang_disk()
    local writer <const> = task.spawn(c.put, c, "k", "lost")
    node:kill "sigterm"
    assert.equal(0, assert(node:wait(20000)).code)
    writer:join()
    os.remove(around.dir.path .. "/hang")
    local again <close> = process.spawn(how)
    local reader <close> = client.connect("127.0.0.1:" .. again:wait_line(READY, 20000))
    assert.is_true(reader:get("k").ok)
    again:kill()
  end)

  -- ThreadSanitizer's own _exit waits for a second, and would then report the finished log thread as leaked.
  it("exits with 0 if its disk recovers just after the time limit of the stop #long", function()
    local around <close> = surroundings.new {}
    local node <close> = process.spawn {
      args = { process.self(), "--listen", "127.0.0.1:0", "--data", around.dir.path .. "/data" }, env = around.env,
    }
    local c <close> = httpclient.open { port = tonumber(node:wait_line(READY, 20000)) }
    around:hang_disk()
    assert.equal(202, c:request { method = "PUT", target = "/kv/k?raw&mode=async", body = "v" }.status)
    node:kill "sigterm"
    node:wait(2300)
    os.remove(around.dir.path .. "/hang")
    local result <const> = assert(node:wait(20000))
    assert.equal(0, result.code, result.stderr)
  end)

  it("exits after node.stop() even if its disk hangs", function()
    local around <close> = surroundings.new {}
    local data <const> = around.dir.path .. "/data"
    local node <close> = process.spawn {
      args = { process.self(), "--listen", "127.0.0.1:0", "--data", data }, env = around.env,
    }
    node:wait_line(READY, 20000)
    local operator <close> = console.attach(data .. "/admin.sock", { rw = true })
    around:hang_disk()
    operator:run "node.stop()"
    assert.equal(0, assert(node:wait(20000)).code)
  end)

  it("exits on SIGTERM even if its loop is blocked", function()
    local node <close> = child.spawn_script [[
      require("kvserver.log").print = function()
        io.stdout:write("blocked\n"):flush()
        while true do require("luv").sleep(1000) end
      end
      require("kvserver.tools.cli").main("kvserver", "--listen", "127.0.0.1:0", "--memory")]]
    node:wait_line("blocked\n", 20000)
    node:kill "sigterm"
    local result <const> = assert(node:wait(20000))
    assert.same({ 0, 0 }, { result.code, result.signal })
  end)

  it("exits with 1 if its address is in use, and names the address", function()
    local node <close>, port = start("--memory")
    local result = child.run { "--memory", "--listen", "127.0.0.1:" .. port }
    assert.are.equal(1, result.code)
    assert.are.equal("", result.stdout)
    assert.matches(("127.0.0.1:%d: address already in use"):format(port), result.stderr, 1, true)
    node:kill()
  end)

  it("starts and restarts without /proc, and omits the metrics that it normally reads from /proc", function()
    local around <close> = surroundings.new { hide = "/proc" }
    local data <const> = around.dir.path .. "/data"
    local node <close> = process.spawn {
      args = { process.self(), "--listen", "127.0.0.1:0", "--data", data }, env = around.env,
    }
    local port <const> = node:wait_line(READY, 20000)
    local c <close> = client.connect("127.0.0.1:" .. port)
    local page <const> = c:http("GET", "/metrics").body
    assert.matches("process_cpu_seconds_total", page, 1, true)
    assert.not_matches("process_resident_memory_bytes", page, 1, true)
    local operator <close> = console.attach(data .. "/admin.sock", { rw = true })
    operator:run "node.restart()"
    node:wait_line("\nkvserver n1 ready on ", 20000)
    node:kill "sigterm"
    assert.equal(0, assert(node:wait(20000)).code)
  end)

  it("reads its options from a configuration file, and lets flags override them", function()
    local file <close> = child.file("return { id = 'x', max_key_bytes = 3, memory = true, read_policy = 'stale' }")
    local node <close>, port = start("--config", file.path, "--id", "n1")
    local c <close> = client.connect("127.0.0.1:" .. port)
    assert.are.equal("n1", c:status().id)
    assert.are.equal("stale", c:status().read_policy)
    assert.are.equal("too_large", c:put("four", "v").err_code)
    assert.is_true(c:put("key", "v").ok)
    node:kill()
  end)
end)

-- Returns a full FIFO that this process holds open for reading and writing.
local function full_fifo()
  local dir = directory.new()
  local path = dir.path .. "/fifo"
  assert(os.execute(("mkfifo '%s'"):format(path)))
  local flags = uv.constants.O_RDWR | uv.constants.O_NONBLOCK
  local fd = assert(uv.fs_open(path, flags, 0))
  for _, size in ipairs { 4096, 1 } do
    while uv.fs_write(fd, ("x"):rep(size), -1) do end
  end
  local function drain()
    local pieces = {}
    while true do
      local piece = uv.fs_read(fd, 65536, -1)
      if not piece then return table.concat(pieces) end
      pieces[#pieces + 1] = piece
    end
  end
  return setmetatable({ path = path, drain = drain }, { __close = function() uv.fs_close(fd) dir:remove() end })
end

describe("a node whose stderr is a full pipe", function()
  -- Sends a request over a connection that exceeds the limit for clients. The node refuses the request and logs the
  -- refusal.
  local function connect_one_too_many(port)
    local connection <close> = http.connect(port)
    connection:send(http.request "GET /status")
    assert.matches("^HTTP/1.1 503 ", connection:rest())
  end

  it("keeps serving, and logs the number of dropped lines once the pipe has free space", function()
    local fifo <close> = full_fifo()
    local node <close> = process.spawn {
      args = { process.self(), "--listen", "127.0.0.1:0", "--memory", "--max-connections", "1" },
      stderr = { path = fifo.path },
    }
    local port = tonumber(node:wait_line(READY, 20000))
    local function storm()
      local c <close> = client.connect("127.0.0.1:" .. port)
      assert(task.wait_until(function() return c:put("k", "v").ok end, 20000)) -- the old connection may still be open
      local function count_dropped()
        return metrics.read(c:http("GET", "/metrics").body):value "kvserver_log_lines_dropped_total"
      end
      local before <const> = count_dropped()
      connect_one_too_many(port)
      assert.is_true(c:put("k", "w").ok)
      return count_dropped(), before
    end
    local first <const>, second = storm(), storm()
    assert.is_true(first >= 1 and second > first)
    -- On a busy machine, the node can log a slow turn at any moment. So the count is final only after the drain.
    local filler <const> = fifo:drain()
    local after <const>, dropped = storm()
    assert.equal(dropped, after)
    assert.matches("^x+ts=%S+ level=warn [^\n]* dropped_lines=" .. dropped .. "\n", filler .. fifo:drain())
    node:kill("sigterm")
    assert.equal(0, assert(node:wait(20000)).code)
  end)
end)

describe("a node whose stdout is a full pipe", function()
  it("keeps serving, and prints its ready message once the pipe has free space", function()
    local fifo <close> = full_fifo()
    local address <const> = cluster.own_host() .. ":7001"
    local node <close> = process.spawn {
      args = { "/bin/sh", "-c", 'exec "$0" --memory --listen "$1" >"$2"', process.self(), address, fifo.path },
    }
    local c <close> = client.connect(address)
    assert(task.wait_until(function()
      local response <const> = c:put("k", "v")
      return response and response.ok
    end, 20000))
    local text = ""
    assert(task.wait_until(function()
      text = text .. fifo:drain()
      return text:find "\n"
    end, 20000))
    assert.equal(("kvserver n1 ready on http://%s\n"):format(address), text:match "^x+(.*)$")
    node:kill "sigterm"
    assert.equal(0, assert(node:wait(20000)).code)
  end)
end)

describe("scenarios/smoke.lua", function()
  it("passes", function()
    local result = child.run { "--script", "scenarios/smoke.lua" }
    assert.are.equal("", result.stderr)
    assert.are.equal(0, result.code)
  end)

  it("exits with 1 if an assertion fails, and shows the file, the line and both values", function()
    local source = directory.read_file("scenarios/smoke.lua")
    local broken, count = source:gsub('"hello"', '"broken"', 1)
    assert.are.equal(1, count)
    local file <close> = child.file(broken)
    local result = child.run { file.path }
    assert.are.equal(1, result.code)
    assert.matches(file.path .. ":%d+: Expected objects to be equal", result.stderr)
    assert.matches("broken", result.stderr, 1, true)
    assert.matches("hello", result.stderr, 1, true)
  end)
end)
