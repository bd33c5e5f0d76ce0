-- Tests that the exit codes and the dry runs of kvctl tell the truth, and that each verb obeys --timeout. Most specs
-- run the verbs in this process, in virtual time.
local arguments = require "kvserver.base.arguments"
local client = require "kvserver.client"
local cluster = require "kvserver.cluster"
local ctl = require "kvserver.tools.ctl"
local directory = require "spec.support.directory"
local fake_server = require "spec.io.fake_server"
local json = require "kvserver.json"
local KVCTL = require("spec.support.kvctl").PATH
local nodes = require "spec.support.nodes"
local process = require "kvserver.process"
local relay = require "spec.support.relay"
local server = require "kvserver.server"
local sessions = require "kvserver.tools.session"
local task = require "kvserver.task"
local uv = require "luv"
local verbs = require "kvserver.tools.ctl.verbs"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local WAIT_MS <const> = 120000

-- Runs a command line in this process. Returns the exit code, and all that the command has printed.
local function kvctl(address, line)
  local list <const>, printed <const> = { "--endpoints", address }, {}
  for word in line:gmatch "%S+" do list[#list + 1] = word end
  local function keep(_, text)
    printed[#printed + 1] = text
    return true
  end
  local write <const>, warn <const>, stdout <const> = sessions.write, arguments.warn, io.stdout
  local report_error <const> = arguments.report_error
  local _ <close> = setmetatable({}, { __close = function()
    sessions.write, arguments.warn, arguments.report_error = write, warn, report_error
    rawset(io, "stdout", stdout)
  end })
  sessions.write, arguments.warn = keep, function(text) keep(nil, text .. "\n") end
  arguments.report_error = arguments.warn
  rawset(io, "stdout", { write = keep, flush = function() return true end })
  local code <const>, why = ctl.execute(assert(ctl.read(list)))
  return code, table.concat(printed) .. (why or "")
end

describe("each verb of kvctl", function()
  local WORDS <const> = { duration = "1m", count = "1", index = "1", integer = "1" }
  -- These verbs show or change the state of one node, so they can do without a leader.
  local NEED_NO_LEADER <const> = {
    status = 0, ping = 0, ["raft peers"] = 0, ["raft snapshot"] = 0, ["ops get"] = 1,
    clients = 0,
  }
  local dir
  setup(function()
    dir = directory.new()
    dir:write("keys", "a=1\n")
    dir:write("txn", '{"then":[{"put":"a","value":"1"}]}')
  end)
  teardown(function() dir:remove() end)

  -- Returns the arguments of a verb. They follow from its parameters, unless it needs a file, a command or a flag.
  local function arguments_of(verb, address)
    local special <const> = {
      backup = dir.path .. "/backup", import = dir.path .. "/keys", txn = dir.path .. "/txn", lock = "l -- true",
      watch = "a", ["member set"] = "n1 --role reader", copy = "a b", move = "a b", undo = "1",
    }
    local words <const> = {}
    for _, parameter in ipairs(verb.parameters) do
      words[#words + 1] = parameter.kind == "endpoint" and address or WORDS[parameter.kind] or "n1"
    end
    return special[verb.name] or table.concat(words, " ")
  end

  local function walk(address, exceptions)
    local wrong <const> = {}
    for _, verb in ipairs(verbs.list) do
      local elapsed_ms <const> = virtual_time.stopwatch()
      local line <const> = ("--timeout 1s %s %s"):format(verb.name, arguments_of(verb, address))
      local code <const>, output = kvctl(address, line)
      if code ~= (exceptions[verb.name] or 3) or elapsed_ms() > 2500 then -- the last attempt can take another second
        wrong[#wrong + 1] = ("%s: %d after %d ms: %s"):format(line, code, elapsed_ms(), output)
      end
    end
    assert.same({}, wrong)
  end

  it("exits with 3 within --timeout if no node runs", function()
    local _ <close> = virtual_time.start()
    walk(cluster.own_host() .. ":7000", {})
  end)

  it("exits with 3 within --timeout if the node is silent, or responds only to /healthz #long", function()
    local c <close> = nodes.cluster { heartbeat_ms = 500, election_ms = "2000-4000" }
    local leader <const> = c:wait_leader()
    for _, pattern in ipairs { "^$", "^GET /healthz" } do
      local silent <close> = relay.open(c.peers[leader], function(data, is_request)
        return is_request and not data:find(pattern) and "drop"
      end)
      walk(silent.address, {})
    end
  end)

  it("exits with 3 within --timeout if the cluster has no leader #long", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    c:crash(leader)
    c:crash(others[2])
    wait_until(function() return c.servers[others[1]]:status().leader_id == "" end)
    walk(c.peers[others[1]], NEED_NO_LEADER)
  end)
end)

describe("kvctl", function()
  it("sends no further request if its timer expires a fraction of a millisecond before --timeout", function()
    local c <close> = nodes.cluster()
    local requests_count = 0
    local silent <close> = relay.open(c.peers[c:wait_leader()], function(data, is_request)
      if not is_request or data:find "^GET /healthz" then return nil end
      requests_count = requests_count + 1
      return "drop"
    end)
    local hrtime <const> = uv.hrtime
    local _ <close> = setmetatable({}, { __close = function() uv.hrtime = hrtime end })
    function uv.hrtime() return hrtime() + (requests_count == 0 and 400000 or 0) end
    assert.equal(3, (kvctl(silent.address, "--timeout 1s get a")))
    assert.equal(1, requests_count)
  end)

  it("waits for a node that starts within an explicit --timeout", function()
    local _ <close> = virtual_time.start()
    local address <const> = cluster.own_host() .. ":7000"
    local starting <const> = task.spawn(function()
      task.sleep(3000)
      return assert(server.start { listen = address })
    end)
    local code <const> = kvctl(address, "put a 1 --timeout 5s")
    local _ <close> = starting:join()
    assert.equal(0, code)
  end)

  it("shortens its last attempt, so that it ends with --timeout", function()
    local _ <close> = virtual_time.start()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local silent <close> = relay.open("127.0.0.1:" .. node:port(), function(data)
      return data:find "^GET /kv" and "drop"
    end)
    local elapsed_ms <const> = virtual_time.stopwatch()
    assert.equal(3, (kvctl(silent.address, "get a --timeout 7s")))
    assert.is_true(elapsed_ms() >= 7000 and elapsed_ms() < 8000)
  end)

  it("exits with 1 if the leader needs more than a second for each refusal #long", function()
    local c <close> = nodes.cluster { election_ms = "400-700" }
    local leader <const>, others <const> = c:wait_leader()
    c:crash(others[1])
    task.sleep(2000)
    for _, case in ipairs {
      { "member add n4 " .. c.peers[others[1]], "unreachable" }, { "member rm " .. others[2], "would_lose_quorum" },
      { "raft transfer " .. others[1], "unreachable" },
    } do
      for _, timeout in ipairs { "", " --timeout 2s" } do
        local code <const>, output = kvctl(c.peers[leader], case[1] .. timeout)
        assert.same({ 1, case[2] }, { code, output:match ": ([%l_]+)" }, output)
      end
    end
  end)

  it("does not wait twice for a silent leader that is also the next endpoint", function()
    local _ <close> = virtual_time.start()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local silent <close> = fake_server.start(function() end)
    local follower <close> = fake_server.start(function(connection, input)
      connection:write(input:match ".* (/%S*) HTTP/1" == "/healthz" and "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
        or ("HTTP/1.1 307 Moved\r\nLocation: http://127.0.0.1:%d/\r\nContent-Length: 0\r\n\r\n"):format(silent.port))
    end)
    local endpoints <const> = ("127.0.0.1:%d"):rep(3, ","):format(follower.port, silent.port, node:port())
    assert.same({ 0, "" }, { kvctl(endpoints, "put a 1") })
    assert.same({ 0, "a = 1\n" }, { kvctl(endpoints, "get --prefix a") })
  end)

  it("lets an attempt last as long as data flows, in both directions #long", function()
    local _ <close> = virtual_time.start()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local dir <close> = directory.new()
    local value <const>, requests = ("x"):rep(1000000), 0
    local slow <close> = relay.open("127.0.0.1:" .. node:port(), function(data)
      if data:find "^%u+ /kv/a" then requests = requests + 1 end
      task.sleep(#data // 500)
    end)
    local elapsed_ms <const> = virtual_time.stopwatch()
    assert.same({ 0, "" }, { kvctl(slow.address, ("put a %s --timeout 1500ms"):format(value)) })
    local code <const>, output = kvctl(slow.address, "get a --timeout 1s")
    assert.same({ 0, true, 2 }, { code, output == value, requests })
    assert.equal(0, (kvctl(slow.address, ("backup %s/backup --timeout 1s"):format(dir.path))))
    assert.is_true(elapsed_ms() > 5500)
  end)

  it("exits with 0 for an asynchronous write that is pending, and with 1 for an unknown one", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    for _, id in ipairs(others) do c:crash(id) end
    local id <const> = c:client(leader):put("a", "1", { mode = "async" }).op_id
    local code <const>, output = kvctl(c.peers[leader], "ops get -o json " .. id)
    assert.same({ 0, false }, { code, json.decode(output).ready })
    assert.equal(1, (kvctl(c.peers[leader], "ops get " .. id .. "0")))
  end)

  it("exits with 0 after a lost response, and does its work once", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    local direct <const> = c:client(leader)
    assert.is_true(direct:put("gone", "1").ok and direct:create_token({ id = "old", admin = true }).ok)
    local lease <const> = direct:grant_lease(3600000).lease
    local state
    local lossy <close> = relay.open(c.peers[leader], function(data, is_request)
      if state == "armed" and is_request and not data:find "^GET" then state = "sent" end
      if state ~= "sent" or is_request then return nil end
      state = "lost"
      return "cut"
    end)
    for _, case in ipairs {
      { "add n", "^1\n$" }, { "put a 1 --create" }, { "cas a 1 2" }, { "del gone", "^1\n$" }, { "raft snapshot" },
      { "lease release " .. lease }, { "token rm old" }, { "raft transfer " .. leader },
      { "member set --role reader " .. others[1] }, { "member rm " .. others[1] },
    } do
      state = "armed"
      local code <const>, output = kvctl(lossy.address, case[1])
      assert.same({ case[1], 0, "lost" }, { case[1], code, state }, output)
      assert.matches(case[2] or "", output)
    end
  end)

  for _, role in ipairs { "leader", "follower" } do
    it("exits with 0 when it removes the " .. role .. " that it talks to, and lists the other members", function()
      local c <close> = nodes.cluster()
      local leader <const>, others <const> = c:wait_leader()
      local id <const> = role == "leader" and leader or others[1]
      local code <const>, output = kvctl(c.peers[id], "member rm -o json " .. id)
      assert.equal(0, code, output)
      local members <const> = json.decode(output)
      assert.is_true(#members == 2 and members[1].id ~= id and members[2].id ~= id, output)
    end)
  end

  it("reports an outage, and no held lock, if the cluster fails while it waits for a lock #long", function()
    for _, limit in ipairs { "--timeout 2s", "--wait 9s" } do
      local c <close> = nodes.cluster()
      local leader <const>, others <const> = c:wait_leader()
      assert.is_true(c:client(leader):put("l", "held").ok)
      local waiting <const> = task.spawn(kvctl, c.peers[others[1]], "lock " .. limit .. " l -- true")
      task.sleep(1000)
      c:crash(leader)
      c:crash(others[2])
      assert.equal(3, (waiting:join()))
    end
  end)
end)

describe("a lock", function()
  it("is renewed in time at another address if responses trickle", function()
    local _ <close> = virtual_time.start()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local lock
    local slow <close> = relay.open("127.0.0.1:" .. node:port(), function(_, is_request)
      return lock and not is_request and "trickle"
    end)
    local c <close> = client.connect(slow.address)
    lock = assert(c:lock("l", { ttl = "6s" }))
    task.sleep(10000)
    assert.is_true(lock:is_held())
    lock:release()
  end)

  it("is not left behind if its task is cancelled before the response that grants it", function()
    local _ <close> = virtual_time.start()
    local node <close> = assert(server.start { listen = "127.0.0.1:0" })
    local granted <const> = task.event()
    local late <close> = relay.open("127.0.0.1:" .. node:port(), function(data, is_request)
      if is_request or granted:is_set() or not data:find '"lease":' then return end
      granted:set()
      task.sleep(100)
    end)
    local c <close> = client.connect(late.address)
    local acquiring <const> = task.spawn(c.lock, c, "l", { ttl = "1h" })
    granted:wait()
    assert.equal(1, node:stats().keys)
    acquiring:cancel()
    assert.same({ 0, 0 }, { node:stats().keys, node:stats().leases })
  end)
end)

describe("the dry run of a membership change", function()
  it("fails exactly where the change fails, with the same message, and changes nothing #long", function()
    local c <close> = nodes.cluster()
    local leader <const>, others <const> = c:wait_leader()
    local running <const>, down <const> = table.unpack(others)
    local stranger <close> = assert(server.start { id = "n4", listen = c.host .. ":7004" })
    wait_until(function() return not stranger:status().not_ready end)
    c:crash(down)
    local address <const> = c.peers[leader] .. "," .. c.peers[down]
    for _, case in ipairs {
      { "rm " .. running, "would_lose_quorum" }, { "rm " .. leader, "would_lose_quorum" }, { "rm n22", "not_found" },
      { "set --role reader " .. running, "would_lose_quorum" }, { "set n22 --role reader", "not_found" },
      { "set " .. running, "bad_request" }, { ("set %s --address %s"):format(running, c.peers[down]), "unreachable" },
      { "add n5 " .. c.peers[down], "unreachable" }, { ("add %s %s"):format(running, c.peers[down]), "id_used" },
      { ("add n4 %s:7004"):format(c.host), "foreign" }, { "add n/5 " .. c.peers[down], "bad_request" },
      { "rm " .. down }, { "rm " .. leader },
    } do
      local line <const>, before <const> = "--timeout 3s member " .. case[1], c.servers[leader]:status()
      local code <const>, output = kvctl(address, line .. " --dry-run")
      local after <const> = c.servers[leader]:status()
      assert.same({ before.last_index, before.term }, { after.last_index, after.term }, line)
      local real_code <const>, real_output = kvctl(address, line)
      assert.same({ case[2] and 1 or 0, case[2] and 1 or 0 }, { code, real_code }, line .. output .. real_output)
      if case[2] then assert.same({ case[2], real_output }, { output:match "^member %a+: ([%l_]+)", output }) end
      task.sleep(nodes.ELECTION_OVER_MS)
    end
  end)
end)

describe("the process of kvctl", function()
  local node, address
  setup(function()
    node = assert(server.start { listen = "127.0.0.1:0" })
    address = "127.0.0.1:" .. node:port()
  end)
  teardown(function() node:close() end)

  local function shell(script)
    return process.run {
      args = { "bash", "-c", script, KVCTL }, env = { KVSERVER_ENDPOINTS = address }, timeout_ms = WAIT_MS,
    }
  end

  it("exits with 0 if nobody reads the report of a write, but not if the output is the work", function()
    local result <const> = shell [[
      exec 3> >(:); wait $!
      for line in "add n" "get n" "token create t --admin"; do "$0" --timeout 1m $line >&3; echo $?; done
      "$0" --timeout 1m get n]]
    assert.same({ "0\n141\n141\n1", "" }, { result.stdout, result.stderr })
  end)

  it("never exits with 0 after it has lost its lock, even if the command does #long", function()
    for _, case in ipairs {
      { [[trap "exit 0" TERM; "$0" del l; while :; do sleep 0.1; done]], 1 }, { [[trap "" TERM; "$0" del l]], 1 },
      { [[trap "" TERM; "$0" put m other]], 1, "m" }, { [[trap "" TERM; "$0" del l; exit 7]], 7 },
    } do
      local result <const> = shell(([["$0" lock --timeout 1m --ttl 1h --kill-after 1m %s -- sh -c '%s' "$0"]])
        :format(case[3] or "l", case[1]:gsub('"%$0"', "%0 --timeout 1m")))
      assert.equal(case[2], result.code, case[1])
      assert.matches("the lock %a+ lost", result.stderr)
    end
  end)
end)

describe("the console", function()
  it("exits with 1 if a statement finds no leader, and names the kind of the error", function()
    local c <close> = nodes.cluster { real_time = true }
    local leader <const>, others <const> = c:wait_leader()
    c:crash(leader)
    c:crash(others[2])
    wait_until(function() return c.servers[others[1]]:status().leader_id == "" end)
    local function run(statement)
      local result <const> = process.run {
        args = { process.self(), "--console", c.peers[others[1]], "--rw", "-o", "json", "-e", statement },
        timeout_ms = WAIT_MS,
      }
      return { result.code, json.decode(result.stderr).err_code }
    end
    assert.equal(1, run("kv.put('a', '1')")[1])
    assert.is_string(run("kv.get('a')")[2])
    assert.same({ 1 }, run "error('kv.get: no_leader: only a text', 0)")
  end)
end)
