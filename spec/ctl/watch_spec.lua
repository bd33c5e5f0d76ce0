-- Tests `kvctl watch` (lua/kvserver/tools/ctl/watch.lua), and runs the loop of src/manual/recipes.md. No test depends
-- on the length of a pause: a burst either is in the history already, or ends with --count.
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local ctl = require "kvserver.tools.ctl"
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local http = require "spec.support.http"
local json = require "kvserver.json"
local kvctl = require "spec.support.kvctl"
local process = require "kvserver.process"
local server = require "kvserver.server"
local sessions = require "kvserver.tools.session"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local KVCTL <const> = process.self():match "^.*/" .. "kvctl"
local TIMEOUT_MS <const> = 120000
local SHOW <const> = 'echo "$KVSERVER_OP $KVSERVER_KEY $(cat)"'

local page <const> = examples.open "src/manual/recipes.md"

-- Starts a shell in a directory. Its kvctl has this --timeout.
local function start_shell(script, dir, address, timeout)
  dir:write("kvctl", ('#!/bin/sh\nexec %s --timeout %s "$@"\n'):format(texts.shell_word(KVCTL), timeout))
  assert(uv.fs_chmod(dir.path .. "/kvctl", tonumber("700", 8)))
  return process.spawn {
    args = { "bash", "--norc", "-c", "exec 2>&1; " .. script }, cwd = dir.path, timeout_ms = TIMEOUT_MS,
    env = { PATH = dir.path .. ":" .. os.getenv "PATH", KVSERVER_ENDPOINTS = address }, detached = true,
  }
end

describe("the loop of src/manual/recipes.md", function()
  it("keeps its file while the cluster has no leader, and then follows the key", function()
    local dir <close> = directory.new()
    local nodes <close> = cluster.start { size = 2, data = dir.path .. "/data" }
    local c <close> = nodes:client("n1", { client_id = true, timeout_ms = TIMEOUT_MS, retry_ms = TIMEOUT_MS })
    assert(c:put("config/app", "port=1").ok)
    nodes:kill "n2"
    dir:write("app.conf", "port=0")
    local loop <const> = start_shell(page:blocks("Configuration with reload")[1], dir, c.host .. ":" .. c.port, "1s")
    finally(function() uv.kill(-loop.pid, "sigkill") end)
    loop:wait_line "kvctl: "
    assert.equal("port=0", dir:read "app.conf")
    nodes:restart "n2"
    loop:wait_line "reload the program now"
    assert.equal("port=1", dir:read "app.conf")
    assert(c:put("config/app", "port=2").ok)
    wait_until(function() return dir:read "app.conf" == "port=2" end)
  end)
end)

describe("the output of kvctl watch", function()
  it("has one header in CSV, and is written in whole records that a pipe takes at once", function()
    local node <close> = http.node()
    local c <close> = client.connect(node:url(), { timeout_ms = TIMEOUT_MS })
    local entries <const>, writes <const>, write <const> = {}, {}, sessions.write
    for i = 1, 300 do entries[i] = { key = "k" .. i, value = ('v"\n'):rep(20) } end
    assert(c:mput(entries).ok)
    local _ <close> = setmetatable({}, { __close = function() sessions.write = write end })
    function sessions.write(_, text)
      writes[#writes + 1] = text
      if #writes == 1 then assert(c:put("k", "later").ok) end -- it needs another response
    end
    assert.equal(0, (ctl.execute(assert(ctl.read {
      "watch", "--prefix", "k", "--after", "1", "--count", "301", "-o", "csv", "--endpoints", node:url(),
    }))))
    for _, text in ipairs(writes) do assert.is_true(#text <= 4096 and text:sub(-2) == ",\n") end
    local _, lines <const> = table.concat(writes):gsub("\n", "")
    assert.equal(1 + 300 * 21 + 1, lines)
  end)
end)

describe("kvctl watch --for", function()
  it("exits with 3 if its time ends while the cluster cannot answer #long", function()
    local dir <close> = directory.new()
    local nodes <close> = cluster.start { size = 2, data = dir.path .. "/data" }
    local c <close> = nodes:client("n1", { timeout_ms = TIMEOUT_MS })
    nodes:kill "n2"
    wait_until(function() return select(2, c:changes { key = "k", wait_ms = 0 }) == "no_leader" end)
    local shell <close> = start_shell("kvctl watch k --after 1000 --for 2s", dir, c.host .. ":" .. c.port, "1m")
    assert.equal(3, assert(shell:wait()).code, shell.stdout)
  end)
end)

describe("kvctl watch", function()
  local node, c, dir, running
  before_each(function()
    node = assert(server.start { listen = "127.0.0.1:0" })
    c, dir = client.connect("127.0.0.1:" .. node:port(), { timeout_ms = TIMEOUT_MS }), directory.new()
  end)
  after_each(function()
    if running then running:destroy() end
    c:close()
    node:close()
    dir:remove()
  end)

  local function start(...)
    running = process.spawn {
      args = { KVCTL, "--endpoints", "127.0.0.1:" .. node:port(), "--timeout", "1m", "watch", ... }, cwd = dir.path,
      timeout_ms = TIMEOUT_MS,
    }
    return running
  end

  -- Returns the output of a watch that must end by itself, without the indices.
  local function output_of(watch)
    local result <const> = assert(watch:wait())
    assert.same({ 0, "" }, { result.code, result.stderr })
    return (result.stdout:gsub("%f[^\n\0]%d+ ", ""))
  end

  it("prints each change, and with --settle only the last change of each key", function()
    assert.is_true(c:put("db/host", "db1").ok)
    assert.is_true(c:put("db/port", "5432").ok)
    assert.is_true(c:put("db/host", "db2").ok)
    for option, expected in pairs {
      [""] = "put db/host = db1\nput db/port = 5432\nput db/host = db2\n",
      ["--settle 1s"] = "put db/port = 5432\nput db/host = db2\n",
    } do
      local command <const> = ("kvctl watch --prefix db/ --after 0 --count 3 %s | cut -d ' ' -f 2-"):format(option)
      local shell <close> = start_shell(command, dir, "127.0.0.1:" .. node:port(), "1m")
      assert.equal(expected, assert(shell:wait()).stdout)
    end
  end)

  it("ends after --count changes, also in the middle of one command's changes", function()
    c:put("a/1", "x")
    c:mput { ["a/2"] = "y", ["a/3"] = "z" }
    assert.equal("put a/1 = x\nput a/2 = y\n", output_of(start("--prefix", "a/", "--after", 0, "--count", 2)))
  end)

  it("asks the cluster once, however short the time of --for is", function()
    c:put("k", "v")
    assert.equal("put k = v\n", output_of(start("k", "--after", 0, "--for", "0s")))
  end)

  it("begins with the current value of a key with --now, and does not count it", function()
    c:put("k", "old")
    local modified <const> = c:put("k", "current").modified
    c:put("other", "")
    start("k", "--now", "--count", 1, "-o", "json"):wait_line "\n"
    assert.same({ index = modified, op = "put", key = "k", value = "current" }, json.decode(running.stdout))
    c:delete "k"
    assert.equal("delete", json.decode(output_of(running):match "\n(.*)").op)
  end)

  it("waits for a missing key with --now", function()
    start("k", "--now", "--count", 1, "--", "sh", "-c", SHOW)
    wait_until(function() return node:stats().watchers > 0 end)
    c:put("k", "first")
    assert.equal("put k first\n", output_of(running))
  end)

  it("neither misses nor repeats a write that happens between two pages of --now", function()
    local entries <const> = {}
    for i = 1, 1002 do entries[("a/%04d"):format(i)] = ("v"):rep(1000) end
    c:mput(entries)
    -- The first page does not fit into the pipe, so kvctl reads the second one only after the file `go` exists.
    running = process.spawn { cwd = dir.path, timeout_ms = TIMEOUT_MS, args = { "sh", "-c", [[
      "$0" --endpoints "$1" --timeout 1m watch --prefix a/ --now --count 3 |
        { read -r line; echo "$line"; until [ -e go ]; do sleep 0.01; done; cat; }]],
      KVCTL, "127.0.0.1:" .. node:port() } }
    running:wait_line "\n"
    c:put("a/0001", "new")
    c:put("a/1001", "new")
    c:delete "a/1002"
    dir:write("go", "")
    local output <const> = output_of(running):gsub(" = v+", "")
    assert.equal(1003, select(2, output:gsub("\n", "")))
    assert.matches("\nput a/1000\nput a/0001 = new\nput a/1001 = new\ndelete a/1002\n$", output)
  end)

  it("runs the command once per burst with --settle, for the last change", function()
    for i = 1, 5 do c:put("a/" .. i, "v" .. i) end
    start("--prefix", "a/", "--after", 0, "--settle", "10ms", "--count", 7, "--", "sh", "-c", SHOW):wait_line "\n"
    c:mdelete { "a/1", "a/2" }
    assert.equal("put a/5 v5\ndelete a/2 \n", output_of(running))
  end)

  it("runs the command at once for all values of --now, and then waits for the end of a burst", function()
    c:mput { ["a/1"] = "x", ["a/2"] = "y" }
    start("--prefix", "a/", "--now", "--settle", "1h", "--count", 3, "--", "sh", "-c", SHOW):wait_line "\n"
    for i = 1, 3 do
      c:put("a/1", "v" .. i)
      wait_until(function() return node:stats().watch_events >= i end)
    end
    assert.equal("put a/2 y\nput a/1 v3\n", output_of(running))
  end)

  it("prints the last change of each key in a burst", function()
    for i, key in ipairs { "a", "b", "c", "a" } do c:put(key, "v" .. i) end
    assert.equal("put b = v2\nput c = v3\nput a = v4\n",
      output_of(start("--prefix", "", "--after", 0, "--settle", "1h", "--count", 4)))
  end)

  it("exits with 1 if changes are missing #long", function()
    local short <close> = http.node { watch_history_bytes = 65536 }
    for _ = 1, 3 do short:put("k", ("x"):rep(60000)) end
    local result <const> = kvctl.run({ endpoints = short:url() }, "watch", "k", "--after", "1")
    assert.equal(1, result.code)
    assert.matches("no longer in the cluster's history", result.stderr)
  end)

  it("exits with 1 for an index beyond the end of the log", function()
    local result <const> = assert(start("k", "--after", 1000):wait())
    assert.equal(1, result.code)
    assert.matches("the cluster has not reached this index", result.stderr)
  end)

  for _, signal in ipairs { "sigint", "sigterm", "sighup" } do
    it("ends its command and the command's children at " .. signal .. ", and lets them clean up", function()
      c:put("k", "v")
      local command <const>, child <const> = start("k", "--now", "--", "sh", "-c", [[
        trap 'echo >cleaned; exit' TERM
        sh -c 'echo "pids $PPID $$"; exec sleep 600' & wait]]):wait_line "pids (%d+) (%d+)\n"
      running:kill(signal)
      local result <const> = assert(running:wait())
      assert.is_true(result.code ~= 0 or result.signal ~= 0)
      assert.same({ true, true, "\n" },
        { process.is_gone(tonumber(command)), process.is_gone(tonumber(child)), dir:read "cleaned" })
    end)
  end

  it("ends its command and the command's orphans if it is killed", function()
    c:put("k", "v")
    local command <const>, orphan <const> = start("k", "--now", "--", "sh", "-c", [[
      echo "pids $$ $(sleep 600 >/dev/null & echo $!)"; exec sleep 600]]):wait_line "pids (%d+) (%d+)\n"
    running:kill "sigkill"
    wait_until(function() return process.is_gone(tonumber(command)) and process.is_gone(tonumber(orphan)) end)
  end)

  it("neither ends nor adopts a daemon that a finished command has started", function()
    c:mput { k1 = "sleep 600 >/dev/null 2>&1 & echo daemon $!", k2 = "echo next" }
    local daemon <const> = math.tointeger(start("--prefix", "k", "--now", "--", "sh"):wait_line "daemon (%d+)\n")
    finally(function() uv.kill(daemon, "sigkill") end)
    running:wait_line "next"
    local state <const>, parent <const> = directory.read_file(("/proc/%d/stat"):format(daemon)):match "%) (%a) (%d+)"
    assert.not_equal("Z", state)
    assert.not_equal(running.pid, tonumber(parent))
  end)

  it("handles the received changes after a failure, and names the --after that repeats the failed one", function()
    for _, key in ipairs { "k1", "k2", "k3" } do c:put(key, "v") end
    local command <const> = '[ $KVSERVER_KEY != k2 ] || [ -e repaired ] && echo $KVSERVER_KEY'
    local result <const> = assert(start("--prefix", "k", "--after", 0, "--", "sh", "-c", command):wait())
    assert.same({ 1, "k1\nk3\n" }, { result.code, result.stdout })
    local after <const> = assert(result.stderr:match "key k2 is not handled; resume with %-%-after (%d+)\n$")
    running:destroy()
    dir:write("repaired", "")
    assert.equal("k2\nk3\n",
      output_of(start("--prefix", "k", "--after", after, "--count", 2, "--", "sh", "-c", command)))
  end)

  it("handles all keys of --now after a failure, and names the oldest failed change", function()
    local oldest <const> = c:put("k2", "exit 1").modified
    c:mput { k1 = "exit 1", k3 = "echo handled" }
    local result <const> = assert(start("--prefix", "k", "--now", "--", "sh"):wait())
    assert.same({ 1, "handled\n" }, { result.code, result.stdout })
    assert.matches(("key k2 is not handled; resume with --now, or with --after %d "):format(oldest - 1), result.stderr,
      1, true)
  end)

  it("exits with 1 if the command for a burst fails", function()
    local index <const> = c:put("k", "exit 1").modified
    local result <const> = assert(start("k", "--after", 0, "--settle", "1ms", "--", "sh"):wait())
    assert.same({ 1, index - 1 }, { result.code, tonumber(result.stderr:match "%-%-after (%d+)") })
  end)

  for name, output in pairs { KVSERVER_VALUE = "ran 2\n", KVSERVER_PREVIOUS = "ran 1\n" } do
    it("does not run a command that names " .. name .. " if the value does not fit", function()
      c:put("k", ("x"):rep(65537))
      c:put("k", "small")
      local command <const> = (': "$%s"; [ $(wc -c) = 5 ] && echo ran 2 || echo ran 1'):format(name)
      local result <const> = assert(start("k", "--after", 0, "--previous", "--", "sh", "-c", command):wait())
      assert.same({ 1, output }, { result.code, result.stdout })
      assert.matches(name .. " cannot hold", result.stderr, 1, true)
    end)
  end

  it("reports each command that fails, and ends at once if the command cannot be executed", function()
    c:mput { k1 = "exit 127", k2 = "kill -KILL $$" }
    local result = assert(start("--prefix", "k", "--after", 0, "--count", 2, "--", "sh"):wait())
    assert.equal(1, result.code)
    assert.matches("exit code 127, for the key k1\n.*ended by signal 9, for the key k2\n", result.stderr)
    running:destroy()
    result = assert(start("k1", "--now", "--", "./missing"):wait())
    assert.equal(1, result.code)
    assert.matches("./missing: No such file.*resume with %-%-now\n$", result.stderr)
  end)

  it("refuses options that contradict each other or have no effect", function()
    assert.matches("--now and --after", select(2, ctl.read { "watch", "k", "--now", "--after", "1" }), 1, true)
    assert.matches("--count: expected", select(2, ctl.read { "watch", "k", "--count", "0" }), 1, true)
    assert.matches("--settle: expected", select(2, ctl.read { "watch", "k", "--settle", "1" }), 1, true)
  end)
end)
