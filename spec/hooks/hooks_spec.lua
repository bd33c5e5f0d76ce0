-- Tests --hooks with real processes, and runs the examples of src/manual/hooks.md.
local admin = require "kvserver.admin.socket"
local admin_client = require "kvserver.admin_client"
local child = require "spec.support.child"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local log = require "kvserver.log"
local process = require "kvserver.process"
local server = require "kvserver.server"
local supervisor = require "kvserver.node.hooks.supervisor"
local task = require "kvserver.task"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local ELECTION <const> = "6000-9000" -- a stall of the machine causes no election

local EXAMPLES <const> = {}
for block in examples.open("src/manual/hooks.md").text:gmatch "\n```lua\n(.-)```" do EXAMPLES[#EXAMPLES + 1] = block end

local function count(text, pattern) return select(2, text:gsub(pattern, "")) end

-- Waits until the log of a process has a pattern `times` times.
local function wait_log(node, pattern, times)
  assert(task.wait_until(function() return count(node.stderr, pattern) >= (times or 1) end, TIMEOUT_MS),
    ("expected %s in: %s"):format(pattern, node.stderr))
  return node.stderr:match(".*" .. pattern)
end

local function wait_value(c, key, value)
  wait_until(function() return (c:get(key) or {}).value == value end)
end

local function metric(c, name)
  return tonumber(c:http("GET", "/metrics").body:match("\nkvserver_hook_" .. name .. "_total (%d+)"))
end

local function has_ended(pid)
  local file <close> = io.open(("/proc/%s/stat"):format(pid))
  return not (file and file:read "a" or ""):find "%) [^ZX]"
end

describe("--hooks", function()
  local dir, node, c
  before_each(function() dir, node, c = directory.new(), nil, nil end)
  after_each(function()
    if c then c:close() end
    if node then node:destroy() end
    dir:remove()
  end)

  local function start(text, options, env)
    dir:write("hooks.lua", text)
    node = child.node({ "--hooks", "hooks.lua", table.unpack(options or { "--memory" }) },
      { cwd = dir.path, env = env })
    c = client.connect("127.0.0.1:" .. node.port, { timeout_ms = TIMEOUT_MS })
  end

  local function reload(text)
    dir:write("hooks.new", text) -- a process that is restarted meanwhile must not load an empty file
    assert(os.rename(dir.path .. "/hooks.new", dir.path .. "/hooks.lua"))
    node:kill "sighup"
  end

  it("runs the examples of its page", function()
    assert.equal(3, #EXAMPLES)
    dir:write("app.conf", "port=0")
    start(EXAMPLES[1] .. EXAMPLES[3])
    c:put("config/app", "port=1")
    wait_value(c, "leader", "n1")
    wait_value(c, "seen/config/app", "put")
    wait_until(function() return c:get("heartbeat").lease end)
    wait_until(function() return dir:read "app.conf" == "port=1" end)
    c:put("down/n7", "")
    reload(EXAMPLES[2])
    wait_until(function() return c:get("down/n7").err_code == "not_found" end)
    assert.equal(0, metric(c, "errors"))
  end)

  it("has an example whose copy of a key survives errors, and is made up for", function()
    dir:write("app.conf", "port=1")
    local timers <const>, value, target = {}, nil, nil
    local function path_of(name) return dir.path .. "/" .. name end
    assert(load(EXAMPLES[3], "example", "t", setmetatable({
      on = function() end, every = function(interval, f) timers[interval] = f end,
      status = function() return { id = "n1" } end,
      kv = { get = function() return value == nil and error("no_leader", 0) or value or nil end },
      io = { open = function(name, mode) return io.open(target or path_of(name), mode) end },
      os = {
        execute = function(command) return os.execute(("cd %s && %s"):format(dir.path, command)) end,
        rename = function(from, to) return os.rename(path_of(from), path_of(to)) end,
      },
    }, { __index = _G })))()
    assert.has_error(timers["200ms"], "no_leader")
    value, target = "port=2", "/dev/full"
    assert.error_matches(timers["200ms"], "No space left")
    assert.equal("port=1", dir:read "app.conf")
    target = nil
    timers["200ms"]()
    assert.equal("port=2", dir:read "app.conf")
    value = false -- the key was deleted
    timers["1m"]()
    timers["200ms"]()
    assert.same({ { "app.conf" }, "port=2" }, { dir:names(), dir:read "app.conf" })
  end)

  it("keeps the node from starting if the file is missing or has a syntax error", function()
    dir:write("hooks.lua", '\non("leader", function()')
    for name, why in pairs { ["hooks.lua"] = "lua:2: 'end' expected", none = "No such file", ["."] = "directory" } do
      local result <const> = child.run { "--data", dir.path .. "/data", "--hooks", dir.path .. "/" .. name }
      assert.equal(2, result.code)
      assert.matches("^kvserver: %-%-hooks: .*" .. why, result.stderr)
    end
    assert.same({ "hooks.lua" }, dir:names())
  end)

  it("passes each change once and in order, also after an error, and counts the error", function()
    start [[on("change", "a/", function(change)
      print(change.op, change.key, change.value or change.reason)
      assert(change.value ~= "bad", "a bad value")
    end)]]
    c:mput { ["a/1"] = "bad", ["a/2"] = "good", b = "" }
    c:delete "a/1"
    wait_log(node, "deleted")
    wait_log(node, 'event=failed [^\n]*hooks.lua:3: a bad value')
    local printed <const> = {}
    for line in node.stderr:gmatch 'event=output line="([^"]*)"' do printed[#printed + 1] = line:gsub("\\t", " ") end
    assert.same({ "put a/1 bad", "put a/2 good", "delete a/1 deleted" }, printed)
    assert.same({ 1, 0 }, { metric(c, "errors"), metric(c, "restarts") })
  end)

  it("passes a change that was sent before the node was ready", function()
    local address <const> = cluster.own_host() .. ":7001"
    dir:write("hooks.lua", 'on("change", "k", function(change) print("got " .. change.value) end)')
    local early <close> = process.spawn {
      cwd = dir.path, args = { process.self(), "--listen", address, "--data", "d", "--hooks", "hooks.lua" },
    }
    local writer <close> = client.connect(address, { timeout_ms = TIMEOUT_MS })
    wait_until(function() return (writer:put("k", "early") or {}).ok end)
    wait_log(early, "got early")
  end)

  it("keeps the old hooks if the file has a syntax error after SIGHUP", function()
    start 'on("change", "in", function(change) kv.put("out", change.value) end)'
    wait_log(node, "event=loaded")
    reload "on("
    wait_log(node, "the file was not loaded again")
    c:put("in", "1")
    wait_value(c, "out", "1")
    assert.equal(1, count(node.stderr, "event=loaded"))
  end)

  it("names a wrong argument, and restarts with a growing delay", function()
    start 'on("leeder", print)'
    wait_log(node, "hooks.lua:1: on: event: [^\n]*leader")
    wait_log(node, "event=restarting delay_ms=250\n.*event=restarting delay_ms=500\n")
    reload 'every("1h", { leader = true }, print)'
    wait_log(node, "every: leader: unknown option")
  end)

  it("gives a restarted process the role again, and the changes that it has missed", function()
    start [[on("leader", function() print "leads" end)
      on("change", "k", function(change) print("got " .. change.value) end)]]
    wait_log(node, "line=leads")
    uv.kill(math.tointeger(wait_log(node, "event=loaded [^\n]*pid=(%d+)")), "sigkill")
    wait_log(node, "the process has ended with signal 9")
    c:put("k", "meanwhile")
    wait_log(node, "got meanwhile")
    wait_log(node, "line=leads", 2)
  end)

  -- A file whose hook prints each value. It returns from the value "stuck" only if the file `go` existed before.
  local PRINTER <const> = [[on("change", "k", function(change)
    local may_return <close> = io.open "go"
    print("got " .. change.value)
    if change.value == "stuck" and not may_return then require("kvserver.task").sleep(1e9) end
  end)]]

  local function values_printed()
    local list <const> = {}
    for value in node.stderr:gmatch 'line="got (%w+)' do list[#list + 1] = value end
    return table.concat(list, " ")
  end

  for how, restart in pairs {
    ["a reload"] = function() reload('on("change", "other", print) ' .. PRINTER) end,
    ["a crash"] = function() uv.kill(math.tointeger(wait_log(node, "event=loaded [^\n]*pid=(%d+)")), "sigkill") end,
    ["a file that fails to load"] = function()
      reload 'error "broken"'
      wait_log(node, "event=failed [^\n]*broken")
      reload(PRINTER)
    end,
  } do
    it("repeats the interrupted call, and continues with the later changes, after " .. how, function()
      start(PRINTER)
      c:mput { k1 = "first", k2 = "stuck", k3 = "second" }
      c:put("k", "third")
      wait_log(node, "got stuck")
      dir:write("go", "")
      restart()
      c:put("k", "last")
      wait_log(node, "got last")
      assert.equal("first stuck stuck second third last", values_printed())
    end)
  end

  it("gives a hook that was removed and added again no old changes", function()
    start(PRINTER)
    c:put("k", "first")
    wait_log(node, "got first")
    reload 'on("change", "k2", function() print "other hook" end)'
    wait_log(node, "event=loaded", 2)
    c:put("k2", "unwatched")
    wait_log(node, "other hook")
    reload(PRINTER)
    wait_log(node, "event=loaded", 3)
    c:put("k", "last")
    wait_log(node, "got last")
    assert.equal("first last", values_printed())
  end)

  it("lets closures of one function run side by side, and miss no change if their order changes", function()
    local text <const> = [[for _, port in ipairs { %s } do
      on("change", "k", function(change)
        while port == 1 and not io.open(change.value) do require("kvserver.task").sleep(10) end
        print(port .. " has " .. change.key)
        change.key = "overwritten"
      end)
    end]]
    start(text:format "2, 1")
    c:mput { k1 = "go", k2 = "go" }
    wait_log(node, "2 has k2")
    reload(text:format "1, 2")
    wait_log(node, "event=loaded", 2)
    dir:write("go", "")
    c:put("k3", "go on")
    c:put("k4", "go on")
    wait_log(node, "2 has k4")
    dir:write("go on", "")
    wait_log(node, "1 has k4")
    assert.same({ 4, 4 }, { count(node.stderr, "1 has"), count(node.stderr, "1 has k") })
  end)

  for name, order in pairs {
    ["one order"] = "1, 2, 3", ["changing orders"] = "n % 3 + 1, (n + 1) % 3 + 1, (n + 2) % 3 + 1",
  } do
    it(("skips a change that is fatal for the fastest of closures in %s #long"):format(name), function()
      start(([[local n = tonumber(kv.add "starts")
        for _, port in ipairs { %s } do
          on("change", "k", function(change)
            print(port .. " begins")
            if port ~= 2 then require("kvserver.task").sleep(n == 1 and 1e9 or 20) end
            if port == 2 and change.value == "fatal" then print "is fatal" os.exit(1) end
            print(port .. " has " .. change.value)
          end)
        end]]):format(order))
      c:put("k", "first")
      wait_log(node, "%d begins", 3)
      for _, value in ipairs { "second", "fatal", "last" } do c:put("k", value) end
      for port = 1, 3 do
        for _, value in ipairs { "first", "second", "last" } do wait_log(node, port .. " has " .. value) end
      end
      assert.same({ 3, 1 }, { count(node.stderr, "is fatal"), count(node.stderr, "were missed") })
      if name == "one order" then
        assert.same({ 1, 1 }, { count(node.stderr, "1 has fatal"), count(node.stderr, "3 has fatal") })
      end
    end)
  end

  it("gives a hook that another hook adds no earlier changes", function()
    start('on("change", "add", function() ' .. PRINTER .. ' print "is added" end)')
    c:put("k", "earlier")
    c:put("add", "")
    wait_log(node, "is added")
    c:put("k", "last")
    wait_log(node, "got last")
    assert.equal("last", values_printed())
  end)

  local ON_DISK <const> = { "--data", "d" }

  local function stop(signal)
    c:close()
    node:kill(signal)
    assert(node:wait(TIMEOUT_MS))
    node:destroy()
  end

  -- Leaves a data directory whose hook has got "first", was interrupted at "stuck", and lacks "second".
  local function leave_backlog(signal)
    start(PRINTER, ON_DISK)
    c:mput { k1 = "first", k2 = "stuck", k3 = "second" }
    wait_log(node, "got stuck")
    stop(signal)
    dir:write("go", "")
  end

  local function values_after_start(options)
    start(PRINTER, options or ON_DISK)
    c:put("k", "last")
    wait_log(node, "got last")
    return values_printed()
  end

  for signal, tag in pairs { sigterm = "", sigkill = " #long" } do
    it(("continues with the interrupted call after the node has got %s%s"):format(signal, tag), function()
      leave_backlog(signal)
      assert.equal("stuck second last", values_after_start())
      assert.equal(0, metric(c, "errors"))
    end)
  end

  it("keeps the positions through a start that fails, and a run whose file fails to load #long", function()
    leave_backlog "sigterm"
    local taken <close> = assert(server.start { listen = "127.0.0.1:0" })
    assert.equal(1, child.run {
      "--listen", "127.0.0.1:" .. taken:port(), "--data", dir.path .. "/d", "--hooks", dir.path .. "/hooks.lua",
    }.code)
    start('error "broken"', ON_DISK)
    wait_log(node, "event=failed [^\n]*broken")
    stop "sigterm"
    assert.equal("stuck second last", values_after_start())
  end)

  it("keeps the positions if the node has rewritten FORMAT #long", function()
    start(PRINTER, ON_DISK)
    c:put("k", "stuck")
    wait_log(node, "got stuck")
    assert(os.remove(dir.path .. "/d/FORMAT"))
    wait_log(node, "event=format_repaired")
    stop "sigterm"
    dir:write("go", "")
    assert.equal("stuck last", values_after_start())
  end)

  it("starts at the present after a run without --hooks", function()
    leave_backlog "sigterm"
    node = child.node(ON_DISK, { cwd = dir.path })
    stop "sigterm"
    assert.equal("last", values_after_start())
    assert.equal(0, metric(c, "errors"))
  end)

  it("starts at the present in a restored directory, even beside the old positions #long", function()
    leave_backlog "sigterm"
    assert(uv.fs_mkdir(dir.path .. "/new", tonumber("700", 8)))
    dir:write("new/HOOKS", dir:read "d/HOOKS")
    assert.equal(0, child.run { "--restore", dir.path .. "/d", "--data", dir.path .. "/new" }.code)
    assert.equal("last", values_after_start { "--data", "new" })
    assert.equal(0, metric(c, "errors"))
  end)

  it("runs only the other hooks until it can read the positions, and then misses no change #long", function()
    leave_backlog "sigterm"
    local path <const> = dir.path .. "/d/HOOKS"
    assert(os.rename(path, dir.path .. "/saved"))
    assert(uv.fs_symlink("HOOKS", path))
    start(PRINTER .. ' on("leader", function() print "leads" end)', ON_DISK)
    wait_log(node, "level=error [^\n]*d/HOOKS: cannot read the positions %(too many symbolic links")
    wait_log(node, "line=leads")
    c:put("k", "last")
    assert(os.rename(dir.path .. "/saved", path))
    wait_log(node, "got last")
    assert.same({ "stuck second last", 1 }, { values_printed(), metric(c, "errors") })
  end)

  it("reports a file of positions that it cannot write, and runs the hooks #long", function()
    leave_backlog "sigterm"
    assert(os.remove(dir.path .. "/d/HOOKS"))
    assert(uv.fs_symlink("missing/HOOKS", dir.path .. "/d/HOOKS"))
    assert.equal("last", values_after_start())
    wait_log(node, "level=error [^\n]*d/HOOKS: cannot store the positions")
  end)

  it("skips a change after three interrupted calls, and reports it", function()
    start(PRINTER)
    local index <const> = c:mput { k1 = "stuck", k2 = "last" }.index
    for times = 1, 3 do
      wait_log(node, "got stuck", times)
      node:kill "sighup"
    end
    wait_log(node, "got last")
    wait_log(node, ("level=error [^\n]*after index %d were missed, up to index %d: change 1 [^\n]*interrupted 3 times")
      :format(index - 1, index))
    assert.equal("stuck stuck stuck last", values_printed())
  end)

  it("counts the calls that have ended the node #long", function()
    local text <const> = [[on("change", "k", function(change)
      if change.value == "fatal" then os.execute(("kill -KILL %d; sleep 600"):format(require("luv").os_getppid())) end
      print("got " .. change.value)
    end)]]
    start('while not io.open "go" do require("kvserver.task").sleep(10) end ' .. text, ON_DISK)
    c:mput { k1 = "fatal", k2 = "last" }
    dir:write("go", "")
    for _ = 1, 3 do
      assert(node:wait(TIMEOUT_MS))
      c:close()
      node:destroy()
      start(text, ON_DISK)
    end
    wait_log(node, "got last")
    wait_log(node, "interrupted 3 times")
  end)

  it("lets a fatal change cost one longer delay, and no change of another hook #long", function()
    start [[local task = require "kvserver.task"
      local is_called
      on("change", "k", function(change)
        if change.value ~= "fatal" then return print "goes on" end
        if tonumber(kv.add "first") < 3 then task.wait_until(function() return is_called end, 1e9) end
        os.exit(1)
      end)
      on("change", "k1", function()
        is_called = tonumber(kv.add "second") < 3
        task.sleep(is_called and 1e9 or 200)
        print "has returned"
      end)]]
    c:mput { k1 = "fatal", k2 = "harmless" }
    wait_log(node, "goes on")
    wait_log(node, "has returned")
    assert.equal(1, count(node.stderr, "were missed"))
    assert.equal(3, count(node.stderr, "event=restarting delay_ms=250\n"))
  end)

  it("reports and skips only a change that does not fit into the memory, without a restart", function()
    start(PRINTER, { "--memory", "--script-memory-bytes", "8000000", "--max-value-bytes", "7000000" })
    local index <const> = assert(c:mput { k1 = "first", k2 = ("v"):rep(4100000), k3 = "last" }.index)
    wait_log(node, ("event=failed [^\n]*missed, up to index %d: change 2 [^\n]*not enough memory"):format(index))
    wait_log(node, "got last")
    assert.same({ "first last", 0 }, { values_printed(), metric(c, "restarts") })
  end)

  it("passes on a change that takes over a third of the memory #long", function()
    start('on("change", "k", function(change) print("got " .. #change.value) end)',
      { "--memory", "--script-memory-bytes", "16000000", "--max-value-bytes", "6000000" })
    assert(c:put("k", ("v"):rep(6000000)).ok)
    assert.equal("6000000", wait_log(node, "got (%d+)"))
  end)

  it("passes a backlog and an event that are larger than the memory to three hooks #long", function()
    start([[while not kv.get "go" do require("kvserver.task").sleep(10) end
      for _ = 1, 3 do
        local calls = 0
        on("change", "k", function(change)
          calls = calls + 1
          if change.key == "klast" then print("calls " .. calls) end
        end)
      end]], { "--memory", "--script-memory-bytes", "8000000" })
    for batch = 1, 10 do
      local entries <const> = {}
      for i = 1, 1000 do entries[("k/%d/%d/"):format(batch, i) .. ("x"):rep(900)] = "" end
      assert(c:mput(entries).ok)
    end
    assert.equal(200, c:http("DELETE", "/v1/kv/k/?recurse").status)
    c:mput { go = "", klast = "" }
    wait_log(node, "calls 20001", 3)
    assert.equal(0, metric(c, "errors"))
  end)

  it("runs timers between the blocking calls of a backlog #long", function()
    start [[local has_begun, has_ticked
      every("10ms", function() has_ticked = has_begun end)
      on("change", "k", function(change)
        has_begun = true
        if change.key == "k1" then os.execute "sleep 1.1" else print("got " .. tostring(has_ticked)) end
      end)]]
    c:mput { k1 = "", k2 = "" }
    assert.equal("true", wait_log(node, "got (%a+)"))
  end)

  it("continues inside an event after the node has disconnected a busy hook #long", function()
    start([[local calls = 0
      on("change", "k", function(change)
        calls = calls + 1
        if calls == 1 then print "is busy" end
        while not kv.get "go" do require("kvserver.task").sleep(10) end
        print("got " .. change.key:sub(2) .. "of" .. calls)
      end)]], {
        "--memory", "--idle-timeout-ms", "1000", "--max-body-bytes", "33554432", "--script-memory-bytes", "16000000",
      })
    local entries <const>, expected <const> = {}, {}
    for i = 1, 30 do entries[("k%02d"):format(i)], expected[i] = ("v"):rep(900000), ("%02dof%d"):format(i, i) end
    assert(c:mput(entries).ok)
    wait_log(node, "is busy")
    wait_until(function() return c:http("GET", "/metrics").body:find "\nkvserver_watch_watchers 0\n" end)
    c:put("go", "")
    wait_log(node, "got 30")
    assert.same({ table.concat(expected, " "), 0 }, { values_printed(), metric(c, "errors") })
  end)

  it("fetches from another member what its node's history has lost in a crash #long", function()
    dir:write("hooks.lua", (PRINTER:gsub('"go"', ("%q"):format(dir.path .. "/go"))))
    local nodes <close> = cluster.start { data = dir.path .. "/nodes", options = function(id)
      return id == "n1" and { "--hooks", dir.path .. "/hooks.lua", "--snapshot-threshold", "2" } or {}
    end }
    local writer <close> = nodes:client("n2", { client_id = true, timeout_ms = TIMEOUT_MS, retry_ms = TIMEOUT_MS })
    wait_until(function() return writer:put("k0", "first") and nodes.processes.n1.stderr:find "got first" end)
    local index <const> = writer:mput { k1 = "stuck", k2 = "second" }.index
    wait_log(nodes.processes.n1, "got stuck")
    wait_until(function() return writer:put("other", ("v"):rep(1000)) and nodes:status("n1").snapshot_index > index end)
    nodes:kill "n1"
    dir:write("go", "")
    nodes:restart "n1"
    wait_log(nodes.processes.n1, "got stuck.*got second")
    local asker <close> = nodes:client("n1", { timeout_ms = TIMEOUT_MS })
    assert.equal(410, asker:http("GET", "/watch?prefix=k&wait=0ms&after=" .. index - 1).status)
  end)

  it("reports the exit code of a command that fails in the example of its page #long", function()
    start(EXAMPLES[3], nil, { PATH = dir.path })
    c:put("config/app", "port=1")
    assert.matches("sync failed: exit 127", wait_log(node, "event=failed ([^\n]*)\n"))
  end)

  for _, signal in ipairs { "sigterm", "sigkill" } do
    it("ends a blocked process and its commands when the node gets " .. signal, function()
      start 'os.execute "echo pids $PPID $$; exec sleep 600"'
      local hooks <const>, command <const> = wait_log(node, "pids (%d+) (%d+)")
      assert.is_false(has_ended(command))
      node:kill(signal)
      assert.equal(0, assert(node:wait(TIMEOUT_MS)).code)
      wait_until(function() return has_ended(hooks) and has_ended(command) end)
    end)
  end

  it("reports a full disk", function()
    start('on("disk_full", function(event) print(event.id .. " is full") end)',
      { "--data", "d", "--enable-faults", "--segment-bytes", "65536" })
    local socket <close> = assert(admin_client.connect(dir.path .. "/d/admin.sock", TIMEOUT_MS))
    assert(socket:call("fault.disk", { full = true }))
    wait_until(function() return c:put("k", ("v"):rep(16384)).err_code == "disk_full" end)
    wait_log(node, "n1 is full")
  end)

  it("can write with --tokens, and with TLS", function()
    local text <const> = 'on("change", "k", function() print(kv.get "k") end) kv.put("k", "written")'
    assert.equal(0, child.run { "--pki", dir.path .. "/pki", "n1=127.0.0.1" }.code)
    for _, options in ipairs {
      {},
      { "--tls-required", "--tls-ca", "pki/ca.pem", "--tls-cert", "pki/n1/cert.pem", "--tls-key", "pki/n1/key.pem" },
    } do
      dir:write("hooks.lua", text)
      local secured <close> = process.spawn { cwd = dir.path, args = {
        process.self(), "--listen", "127.0.0.1:0", "--memory", "--tokens", "--hooks", "hooks.lua",
        table.unpack(options),
      } }
      wait_log(secured, "event=output line=written")
    end
  end)

  it("takes backups with the shipped example, and keeps the newest", function()
    start(directory.read_file "lua/install/backup-hooks.lua", nil,
      { KVSERVER_BACKUP_EVERY = "50ms", KVSERVER_BACKUP_KEEP = "2" })
    c:put("k", "v")
    wait_log(node, "with 1 keys", 4)
    reload ""
    wait_log(node, "event=loaded", 2)
    local kept <const> = {}
    for _, name in ipairs(dir:names "backups") do kept[#kept + 1] = name:match "^kvserver.*" end
    assert(#kept == 2 or #kept == 3, "the reload can interrupt a backup before it deletes the oldest")
    assert.equal(0, child.run { "--inspect", dir.path .. "/backups/" .. kept[1] }.code)
    assert.equal(0, metric(c, "errors"))
  end)

  it("takes a backup that is larger than the memory for Lua #long", function()
    start('on("change", "go", function() print("keys " .. backup("kv.backup").keys) end)',
      { "--memory", "--script-memory-bytes", "8000000" })
    for i = 1, 32 do assert(c:put("k" .. i, ("v"):rep(500000)).ok) end
    c:put("go", "")
    assert.equal("33", wait_log(node, 'line="keys (%d+)'))
    assert.equal(0, metric(c, "errors"))
  end)

  it("changes neither the term nor the results of clients if a hook loops, allocates without end or crashes", function()
    local path <const> = dir.path .. "/hooks.lua"
    dir:write("hooks.lua", "")
    local nodes <close> = cluster.start { size = 3, founders = 1, options = function(id)
      local own <const> = id == "n1" and { "--hooks", path, "--script-memory-bytes", "16000000" } or {}
      return { "--memory", "--election-ms", ELECTION, table.unpack(own) }
    end }
    nodes:restart "n2"
    nodes:restart "n3"
    local leader <const> = nodes.processes.n1
    local writer <close> = nodes:client("n1", { timeout_ms = TIMEOUT_MS })
    wait_until(function() return count(writer:http("GET", "/cluster").body, '"voter"') == 3 end)
    local term <const>, sum = writer:status().term, 0
    for i, row in ipairs {
      { "while true do end" },
      { 'string.rep("a", 99):find(string.rep("a*", 99) .. "b")' },
      { "all = {} while true do all[#all + 1] = {} end", "not enough memory" },
      { 'os.execute "kill -KILL $PPID"', "ended with signal 9" },
      { "os.exit(3)", "ended with exit code 3" },
      { 'while true do print "flood" end' },
    } do
      dir:write("hooks.lua", ('on("leader", function() print "begins %d" %s end)'):format(i, row[1]))
      leader:kill "sighup"
      wait_log(leader, "begins " .. i)
      if row[2] then wait_log(leader, "event=failed [^\n]*" .. row[2]) end
      for _ = 1, 5 do
        sum = sum + 1
        assert.equal(tostring(sum), writer:add("n").value)
      end
    end
    for _, id in ipairs(nodes.ids) do assert.equal(term, nodes:status(id).term) end
  end)

  it("runs a timer with leader_only at the leader alone, and reports the new roles after a transfer #long", function()
    dir:write("hooks.lua", [[
      for _, name in ipairs { "leader", "follower" } do on(name, function() print("is " .. name) end) end
      local function printer(text, times)
        return function() times = times - 1 if times >= 0 then print(text) end end
      end
      every("20ms", { leader_only = true }, printer("leads", 1))
      every("50ms", printer("ticks", 2))]])
    local nodes <close> = cluster.start {
      size = 2, founders = 1, options = { "--memory", "--election-ms", ELECTION, "--hooks", dir.path .. "/hooks.lua" },
    }
    nodes:restart "n2"
    local n1 <const>, n2 <const> = nodes.processes.n1, nodes.processes.n2
    wait_log(n1, "line=leads")
    wait_log(n2, "is follower")
    wait_log(n2, "line=ticks", 2)
    assert.not_matches("line=leads", n2.stderr)
    local asker <close> = nodes:client("n1", { timeout_ms = TIMEOUT_MS })
    wait_until(function() return asker:transfer_leadership("n2").ok end)
    wait_log(n1, "is follower")
    wait_log(n2, "is leader")
  end)
end)

describe("the process of the hooks", function()
  -- Runs hooks for a node in this process, with other limits, until the log has a pattern.
  local function expect_failure(text, changed, pattern)
    local file <close> = child.file(text)
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local config <const> = { id = "n1", hooks = file.path, election_ms = "300-600", script_memory_bytes = 0 }
    local socket <close> = assert(admin.listen { node = node, config = config })
    local limits <const> = setmetatable(changed, { __index = supervisor.LIMITS })
    local hooks <close> = supervisor.start(node, config, socket, node:status(), limits)
    wait_until(function() return log.recent(1, "module=hooks event=failed .*" .. pattern)[1] end)
    hooks:stop()
  end

  it("is restarted if a call exceeds its timeout", function()
    expect_failure('every("10ms", { timeout = "1ms" }, function() require("kvserver.task").sleep(1e9) end)',
      { grace_ms = TIMEOUT_MS }, "the call has taken more than 0.001 s")
  end)

  it("is killed if a call blocks it for too long", function()
    expect_failure('every("10ms", { timeout = "1ms" }, function() os.execute "sleep 600" end)',
      { grace_ms = 1500 }, "has blocked the process for more than 0.001 s")
  end)

  it("is killed if it is too large", function()
    local limits <const> = { other_bytes = (1 << 20) - supervisor.LIMITS.lua_bytes }
    expect_failure("", limits, "has used more than 1 MiB of memory")
  end)
end)
