-- Tests kvctl lock with real processes.
local certificates = require "spec.support.certificates"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local is_alive = require "spec.support.is_alive"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local program = require "kvserver.program"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local SOON_MS <const> = 30000

local function arguments(address, ...)
  return { kvctl.PATH, "lock", "--endpoints", address, ... }
end

local function run(address, ...)
  return process.run { args = arguments(address, ...), timeout_ms = SOON_MS }
end

local function spawn(address, ...)
  return process.spawn { args = arguments(address, ...) }
end

describe("kvctl lock", function()
  local nodes <const> = cluster.start { size = 1 }
  local address <const> = nodes.addresses.n1
  local c <const> = client.connect(address)

  -- Specs that wait for a TTL run at the same time. A stall of a few seconds does not end a lease with this TTL.
  local TTL <const> = "8s"
  local waiting <const> = {}

  local function it_waits(title, body)
    local number <const> = #waiting + 1
    waiting[number] = body
    it(title, function() assert(waiting[number]:join()) end)
  end

  setup(function()
    for number, body in ipairs(waiting) do waiting[number] = task.spawn(pcall, body) end
  end)

  teardown(function()
    for _, each in ipairs(waiting) do each:cancel() end
    c:close()
    nodes:close()
  end)

  it("runs a command with a fencing token, and releases the lock when the command ends", function()
    local done <const> = run(address, "a", "--", "sh", "-c", 'echo "$KVSERVER_LOCK_NAME $KVSERVER_LOCK_TOKEN"')
    assert.same({ 0, "" }, { done.code, done.stderr })
    local token <const> = tonumber(done.stdout:match "^a (%d+)\n$")
    local again <const> = run(address, "a", "--", "printenv", "KVSERVER_LOCK_TOKEN")
    assert.is_true(token > 0 and tonumber(again.stdout) > token)
    assert.equal("not_found", c:get("a").err_code)
  end)

  it("exits with the exit code of the command", function()
    assert.equal(7, run(address, "a", "--", "sh", "-c", "exit 7").code)
    assert.equal(128 + 9, run(address, "a", "--", "sh", "-c", "kill -9 $$").code)
    local missing <const> = run(address, "a", "--", "/no/such/program")
    assert.equal(127, missing.code)
    assert.matches("/no/such/program", missing.stderr, 1, true)
  end)

  it("does not run the command if the lock does not become free in time", function()
    local holder <close> = spawn(address, "--ttl", "1m", "taken", "--", "sleep", "60")
    wait_until(function() return c:get("taken").ok end)
    assert.matches(("process %d$"):format(holder.pid), c:get("taken").value)
    local done <const> = run(address, "--wait", "100ms", "taken", "--", "echo", "no")
    assert.same({ 1, "", "kvctl: taken: another client has this lock\n" }, { done.code, done.stdout, done.stderr })
  end)

  it("ends the command of a killed holder, and runs the next command when the lease has ended #long", function()
    local holder <const> = spawn(address, "--ttl", "1m", "b", "--", "sh", "-c", "echo $$; exec sleep 60")
    local command <const> = holder:wait_line "^(%d+)\n"
    local next_one <const> = spawn(address, "b", "--", "echo", "mine")
    holder:kill()
    wait_until(function() return not is_alive(command) end)
    assert.equal("", next_one.stdout)
    assert.is_true(c:release_lease(c:get("b").lease).ok)
    assert.same({ 0, "mine\n" }, { next_one:wait().code, next_one.stdout })
  end)

  it("waits in a queue with --fair, and leaves the queue at a signal", function()
    local function ticket() return c:scan { prefix = "fair#queue/" }.entries[1] end
    local _ <close> = assert(c:lock("fair", { ttl = "1m" }))
    local waiter <close> = spawn(address, "--fair", "fair", "--", "true")
    wait_until(ticket)
    waiter:kill "sigterm"
    assert.equal(128 + 15, assert(waiter:wait(SOON_MS)).code)
    assert.is_nil(ticket())
  end)

  it("passes signals on to the command", function()
    for name, number in pairs { sigterm = 15, sigint = 2, sighup = 1, sigusr1 = 10 } do
      local holder <const> = spawn(address, "a", "--", "sh", "-c", "echo begun; exec sleep 60")
      holder:wait_line "begun"
      holder:kill(name)
      assert.equal(128 + number, assert(holder:wait(SOON_MS)).code, name)
      assert.equal("not_found", c:get("a").err_code)
    end
  end)

  it("terminates the command if the lock is lost, with SIGKILL if necessary", function()
    for _, row in ipairs { { "exit 5", "1m", 5 }, { "", "300ms", 128 + 9 } } do
      local reaction <const>, kill_after <const>, code <const> = table.unpack(row)
      local source <const> = ("trap '%s' TERM; echo begun; while :; do sleep 0.1; done"):format(reaction)
      local holder <close> = spawn(address, "--ttl", "1m", "--kill-after", kill_after, "a", "--", "bash", "-c", source)
      holder:wait_line "begun"
      c:release_lease(c:get("a").lease)
      local done <const> = assert(holder:wait(SOON_MS))
      assert.equal(code, done.code)
      assert.matches("a: the lock is lost (lease_not_found), so the command must end", done.stderr, 1, true)
    end
  end)

  -- The outer shell dies from SIGTERM. The inner shell ignores this signal.
  local NESTED <const> = [[sh -c 'trap "" TERM; echo $$; exec sleep 60'; true]]

  it("ends the processes that the command has started, before it releases the lock after a signal", function()
    local holder <close> = spawn(address, "--ttl", "1m", "--kill-after", "300ms", "c", "--", "sh", "-c", NESTED)
    local inner <const> = holder:wait_line "^(%d+)\n"
    holder:kill "sigterm"
    wait_until(function() return c:get("c").err_code == "not_found" end)
    assert.is_false(is_alive(inner))
    assert.equal(128 + 15, assert(holder:wait(SOON_MS)).code)
  end)

  it("ends the processes that the command has started if the lock is lost", function()
    local holder <close> = spawn(address, "--ttl", "1m", "--kill-after", "300ms", "d", "--", "sh", "-c", NESTED)
    local inner <const> = holder:wait_line "^(%d+)\n"
    c:release_lease(c:get("d").lease or 1)
    assert.equal(128 + 15, assert(holder:wait(SOON_MS)).code)
    assert.is_false(is_alive(inner))
    assert.matches("^kvctl: d: the lock is lost[^\n]*\n$", holder.stderr)
  end)

  it("ends the background processes of a command that is killed, but not of one that exits", function()
    for ending, survives in pairs { ["kill -9 $$"] = false, ["exit 255"] = true } do
      local done <const> = run(address, "e", "--", "sh", "-c", "sleep 60 >/dev/null 2>&1 & echo $!; " .. ending)
      local background <const> = math.tointeger(tonumber(done.stdout))
      local is_running <const> = is_alive(background)
      if is_running then uv.kill(background, "sigkill") end
      assert.equal(survives, is_running, ending)
    end
  end)

  it("does not end the children that it had before the command started", function()
    local done <const> = process.run { timeout_ms = SOON_MS, args = {
      "sh", "-c", 'sleep 60 >/dev/null 2>&1 & echo $!; exec "$@"', "sh",
      table.unpack(arguments(address, "g", "--", "sh", "-c", "kill -9 $$")),
    } }
    local inherited <const> = math.tointeger(tonumber(done.stdout))
    assert.is_true(is_alive(inherited))
    uv.kill(inherited, "sigkill")
  end)

  it("leaves no zombies while the command runs", function()
    local holder <close> = spawn(address, "f", "--", "sh", "-c", "(true & echo $!); exec sleep 600")
    local orphan <const> = holder:wait_line "^(%d+)\n"
    wait_until(function() return not uv.fs_stat("/proc/" .. orphan) end)
  end)

  it("exits soon after the command if the cluster is gone, even with a long TTL #long", function()
    local other <close> = cluster.start { size = 1 }
    local holder <close> = spawn(other.addresses.n1, "--ttl", "1h", "a", "--", "sh", "-c", "echo $$; exec sleep 60")
    local command <const> = holder:wait_line "^(%d+)\n"
    other:kill "n1"
    assert(uv.kill(math.tointeger(command), "sigterm"))
    assert.equal(128 + 15, assert(holder:wait(SOON_MS)).code)
  end)

  it_waits("terminates the command if kvctl lock was suspended for longer than the TTL", function()
    local holder <const> = spawn(address, "--ttl", TTL, "s", "--", "sh", "-c", "echo begun; exec sleep 60")
    holder:wait_line "begun"
    holder:kill "sigstop"
    wait_until(function() return c:get("s").err_code == "not_found" end, 100)
    holder:kill "sigcont"
    local done <const> = assert(holder:wait(SOON_MS))
    assert.equal(128 + 15, done.code)
    assert.matches("s: the lock is lost", done.stderr, 1, true)
  end)

  it("uses a lock that counts a suspension of the machine against its TTL", function()
    local lock <close>, suspended_ms <const> = assert(c:lock("asleep", { ttl = "1h" })), program.suspended_ms
    local _ <close> = setmetatable({}, { __close = function() program.suspended_ms = suspended_ms end })
    assert.is_true(lock:is_held())
    function program.suspended_ms() return suspended_ms() + 3600000 end
    assert.is_false(lock:is_held())
  end)

  it("ignores SIGHUP under nohup, and so does the command", function()
    local done <const> = process.run { timeout_ms = SOON_MS, detached = true, args = {
      "nohup", table.unpack(arguments(address, "h", "--", "sh", "-c", "kill -HUP 0; echo done")),
    } }
    assert.same({ 0, "done\n" }, { done.code, done.stdout })
  end)

  it("passes its other descriptors on to the command", function()
    local done <const> = process.run { timeout_ms = SOON_MS, args = {
      "sh", "-c", 'exec "$@" 3>&1', "sh", table.unpack(arguments(address, "h", "--", "sh", "-c", "echo three >&3")),
    } }
    assert.same({ 0, "three\n" }, { done.code, done.stdout })
  end)

  for _, signal in ipairs { "sigkill", "sigstop" } do
    it_waits(("kills the command before the next holder starts, if kvctl gets %s"):format(signal:upper()), function()
      local holder <close> = spawn(address, "--ttl", TTL, "--kill-after", "1h", signal, "--", "sh", "-c", NESTED)
      local inner <const> = holder:wait_line "^(%d+)\n"
      holder:kill(signal)
      assert.equal(0, run(address, signal, "--", "test", "!", "-e", "/proc/" .. inner).code)
    end)
  end

  it("kills the processes of the command if the supervisor is killed", function()
    local holder <close> = spawn(address, "i", "--", "sh", "-c", "echo $PPID; " .. NESTED)
    local supervisor <const>, inner = holder:wait_line "^(%d+)\n(%d+)\n"
    assert(uv.kill(math.tointeger(supervisor), "sigkill"))
    assert.equal(128 + 9, assert(holder:wait(SOON_MS)).code)
    assert.same({ false, "not_found" }, { is_alive(inner), c:get("i").err_code })
  end)

  it_waits("kills the command if the node hangs, even if --kill-after is longer than the TTL", function()
    local other <close> = process.spawn { args = { process.self(), "--memory", "--listen", "127.0.0.1:0" } }
    local at <const> = other:wait_line "ready on http://(127.0.0.1:%d+)"
    local holder <close> = spawn(at, "--ttl", TTL, "--kill-after", "1h", "a", "--", "sh", "-c", NESTED)
    local inner <const> = holder:wait_line "^(%d+)\n"
    other:kill "sigstop"
    assert.matches("a: the lock is lost", assert(holder:wait(SOON_MS)).stderr, 1, true)
    assert.is_false(is_alive(inner))
  end)

  it_waits("keeps the lock after the leader was killed, even if --endpoints lists only the leader", function()
    local home <close> = directory.new()
    local three <close> = cluster.start { data = home.path }
    local leader <const> = three:wait_leader()
    local holder <close> = spawn(three.addresses[leader], "--ttl", TTL, "--kill-after", "100ms", "a", "--", "sh", "-c",
      'echo begun; until [ -e "$0" ]; do sleep 0.1; done', home.path .. "/end")
    holder:wait_line "begun"
    three:kill(leader)
    -- The lock outlives a newer key with the same TTL only if kvctl lock renews its lease at the new leader.
    local reader <close> = three:client(three:wait_leader(), { client_id = true, retry_ms = SOON_MS })
    assert.is_true(reader:put("witness", "", { ttl = TTL }).ok)
    wait_until(function() return reader:get("witness").err_code == "not_found" end, 100)
    assert.is_true(reader:get("a").ok)
    home:write("end", "")
    local done <const> = assert(holder:wait(SOON_MS))
    assert.same({ 0, "" }, { done.code, done.stderr })
    assert.equal("not_found", reader:get("a").err_code)
  end)

  it("prints an error if the arguments are wrong, or if the cluster does not respond", function()
    local mistakes <const> = {
      {}, { "a" }, { "a", "--" }, { "--ttl", "soon", "a", "--", "true" }, { "--tll", "1s", "a", "--", "true" },
      { "--ttl", "499ms", "a", "--", "true" },
    }
    for _, words in ipairs(mistakes) do
      local wrong <const> = run(address, table.unpack(words))
      assert.equal(2, wrong.code)
      assert.matches("kvctl help lock", wrong.stderr, 1, true)
    end
    assert.matches("KVSERVER_LOCK_TOKEN", run(address, "--help").stdout, 1, true)
    assert.matches("If no node responds at the start, give up", (run(address, "--help").stdout:gsub("%s+", " ")))
    local nobody <const> = run(closed_port.ADDRESS, "a", "--", "true")
    assert.equal(3, nobody.code)
    assert.matches("^kvctl: a: connect", nobody.stderr)
  end)
end)

describe("kvctl lock with a token", function()
  -- Runs a command under the lock locks/a, and calls `meanwhile` with an admin's client. Returns the result of kvctl,
  -- and the keys that remain.
  local function hold(meanwhile)
    local node <close> = assert(server.start { listen = "127.0.0.1:0", tokens = true })
    local at <const>, dir <close> = "127.0.0.1:" .. node:port(), directory.new()
    local admin <close> = client.connect(at,
      { token = node:console_secret(), timeout_ms = SOON_MS, retry_ms = SOON_MS })
    local secret <const> = admin:create_token({ id = "app", grants = { ["locks/"] = "rw" } }).secret
    local holder <close> = process.spawn {
      args = arguments(at, "--ttl", "1h", "locks/a", "--", "sh", "-c",
        "echo held; until [ -e go ]; do sleep 0.01; done"),
      env = { KVSERVER_TOKEN = secret }, cwd = dir.path, timeout_ms = SOON_MS,
    }
    holder:wait_line "held"
    meanwhile(admin)
    dir:write("go", "")
    local result <const>, keys <const> = assert(holder:wait()), {}
    for i, entry in ipairs(admin:scan({ prefix = "" }).entries) do keys[i] = entry.key end
    return result, keys
  end

  it("releases its lock although another's key is on its lease #long", function()
    local result <const>, keys <const> = hold(function(admin)
      assert.is_true(admin:put("other", "1", { lease = admin:get("locks/a").lease }).ok)
    end)
    assert.same({ 0, "", { "other" } }, { result.code, result.stderr, keys })
  end)

  it("exits with 1 if the release is refused #long", function()
    local result <const>, keys <const> = hold(function(admin) assert.is_true(admin:remove_token("app").ok) end)
    assert.same({ 1, { "locks/a" } }, { result.code, keys })
    assert.matches("unauthorized", result.stderr)
  end)
end)

describe("kvctl lock with a node that requires TLS", function()
  it("trusts the certificate authority in the file given with --ca #long", function()
    local pki <close> = certificates.new { "n1" }
    local node <close> = assert(server.start(pki:options("n1", { listen = "127.0.0.1:0", tls_required = true })))
    local at <const> = "127.0.0.1:" .. node:port()
    assert.same({ 0, "done\n" }, { run(at, "--ca", pki:path "ca.pem", "a", "--", "echo", "done").code,
      run(at, "--ca", pki:path "ca.pem", "a", "--", "echo", "done").stdout })
    assert.equal(1, run(at, "a", "--", "echo", "done").code)
  end)
end)
