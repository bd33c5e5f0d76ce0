-- Tests the admin socket: its requests and responses, its limits, and its socket file.
local admin = require "kvserver.admin.socket"
local admin_client = require "kvserver.admin_client"
local child = require "spec.support.child"
local client = require "kvserver.client"
local clock = require "native.clock"
local closed_port = require "spec.support.closed_port"
local directory = require "spec.support.directory"
local dispatch = require "kvserver.admin.dispatch"
local json = require "kvserver.json"
local nodes = require "spec.support.nodes"
local own_address = require "spec.support.own_address"
local process = require "kvserver.process"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"
local virtual_time = require "spec.support.virtual_time"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local CONNECTIONS_MAX <const> = 64 -- maximum number of connections, as in lua/kvserver/admin/socket.lua

-- Starts a node in this process, opens an admin socket in a new directory, and connects a client to the socket.
local function world(options, send_timeout_ms)
  local all = { listen = "127.0.0.1:0" }
  for name, value in pairs(options or {}) do all[name] = value end
  local dir <const> = directory.new()
  local path <const> = dir.path .. "/admin.sock"
  local node <const> = assert(server.start(all))
  if not all.peers then wait_until(function() return node:status().last_applied == 2 end) end
  local complete <const> = { id = "n1", log_format = "logfmt", enable_faults = all.enable_faults }
  local socket <const> = assert(admin.listen {
    path = path, node = node, config = complete, send_timeout_ms = send_timeout_ms,
  })
  local asker <const> = assert(admin_client.connect(path))
  return setmetatable({ dir = dir, path = path, node = node, socket = socket, client = asker }, {
    __close = function()
      asker:close()
      socket:close()
      node:close()
      dir:remove()
    end,
  })
end

-- Opens a raw connection. After read(), `got` collects the received bytes, and `ended` is set at the end of the stream.
local function connect(path)
  local self <const> = { pipe = uv.new_pipe(false), got = "", ended = false }
  local connected <const> = task.event()
  self.pipe:connect(path, function(failed) connected:set(failed) end)
  assert(select("#", connected:wait(TIMEOUT_MS)) > 0)
  function self.read()
    self.pipe:read_start(function(_, data)
      self.got = self.got .. (data or "")
      self.ended = data == nil
    end)
  end
  return setmetatable(self, { __close = function() self.pipe:close() end })
end

-- Sends the text over a new connection. Returns all bytes that are received until the server closes the connection.
local function talk(path, text)
  local connection <close> = connect(path)
  connection.read()
  connection.pipe:write(text)
  connection.pipe:shutdown()
  wait_until(function() return connection.ended end)
  return connection.got
end

describe("the admin socket", function()
  it("returns the identity and the status of its node", function()
    local w <close> = world()
    local about <const> = w.client:call "ping"
    assert.same({ "n1", uv.os_getpid(), require "kvserver.version", "n1", 1, "127.0.0.1:" .. w.node:port() },
      { about.id, about.pid, about.version, about.cluster, about.members, about.address })
    local c <close> = client.connect { port = w.node:port() }
    assert.is_true(c:put("k", "v").ok)
    local status <const> = w.client:call "status"
    assert.same({ "n1", "leader", 3, 1 }, { status.id, status.role, status.applied, status.keys })
  end)

  it("returns log entries, with binary values in base64", function()
    local w <close> = world()
    local c <close> = client.connect { port = w.node:port() }
    c:put("a", "\xff\0")
    c:mput { { key = "b", value = "1" }, { key = "c", value = "\xfe" } }
    assert.matches('"op":"put","seq":"0","term":1,"value_base64":"/wA="}',
      talk(w.path, '{"do":"raft.log","args":[3,3]}'), 1, true)
    local entries <const> = w.client:call("raft.log", 3)
    assert.same({ "put", "\xff\0", 0 }, { entries[1].op, entries[1].value, entries[1].seq })
    assert.same({ { key = "b", value = "1" }, { key = "c", value = "\xfe" } }, entries[2].entries)
    assert.equal('{"ok":true,"result":[]}\n', talk(w.path, '{"do":"raft.log","args":[5]}'))
  end)

  it("returns the 64 bits of Consul's flags and indices in a log entry as unsigned numbers in strings", function()
    local w <close> = world()
    local c <close> = client.connect { port = w.node:port() }
    c:http("PUT", "/v1/kv/a?flags=18446744073709551615&cas=7")
    local op <const> = json.decode(talk(w.path, '{"do":"raft.log","args":[3,3]}')).result[1].ops[1]
    assert.same({ "18446744073709551615", "7" }, { op.flags, op.index })
  end)

  it("takes snapshots, and returns an error if a snapshot or a leadership transfer is not possible", function()
    local w <close> = world()
    assert.is_true(w.client:call "raft.snapshot")
    wait_until(function() return w.client:call("status").snapshot_index == 2 end)
    assert.same({ nil, "the newest snapshot covers all applied entries" }, { w.client:call "raft.snapshot" })
    assert.same({ nil, "this node is already the leader" }, { w.client:call("raft.transfer", "n1") })
    assert.same({ nil, "expected the id of a voter" }, { w.client:call("raft.transfer", "n2") })
  end)

  it("answers pipelined requests in order, even if the last line has no line break", function()
    local w <close> = world()
    local lines = {}
    for i = 1, 200 do lines[i] = ('{"do":"%d"}'):format(i) end
    local number = 0
    for line in talk(w.path, table.concat(lines, "\n")):gmatch("[^\n]+") do
      number = number + 1
      assert.equal(('do: unknown command "%d"'):format(number), json.decode(line).err_msg)
    end
    assert.equal(200, number)
  end)

  local refused <const> = {
    { "a line that is not JSON", "hello", "request: " },
    { "an empty line", "", "request: " },
    { "a value that is not an object", "7", "request: expected an object" },
    { "an object without a command", "{}", "do: expected the name of a command" },
    { "a command that is not a string", '{"do":[]}', "do: expected the name of a command" },
    { "an unknown command", '{"do":"reboot"}', 'do: unknown command "reboot"' },
    { "a command with the name of a metamethod", '{"do":"__index"}', 'do: unknown command "__index"' },
    { "arguments that are not an array", '{"do":"ping","args":7}', "args: expected an array" },
    { "a command of the console", '{"do":"kv.get","args":["a"]}', "kv.get: only the console has this command" },
    { "an argument of the wrong type", '{"do":"raft.log","args":["x"]}',
      'from: expected an integer of 0 or more, got "x"' },
    { "an unknown log level", '{"do":"log.level","args":["loud"]}',
      'log_level: expected one of debug, info, warn, error, got "loud"' },
    { "fault.link without --enable-faults", '{"do":"fault.link","args":["n2"]}',
      "faults are not enabled: the node was started without --enable-faults" },
    { "fault.get without --enable-faults", '{"do":"fault.get"}', "faults are not enabled" },
  }
  describe("with an invalid request", function()
    local w
    setup(function() w = world() end)
    teardown(function() getmetatable(w).__close() end)

    for _, case in ipairs(refused) do
      local name <const>, line <const>, message <const> = table.unpack(case)
      it(("refuses %s, and keeps the connection open"):format(name), function()
        local first, second = talk(w.path, line .. '\n{"do":"ping"}\n'):match("^([^\n]*)\n([^\n]*)\n$")
        local response = json.decode(first)
        assert.is_false(response.ok)
        assert.matches(message, response.err_msg, 1, true)
        assert.is_nil(response.err_msg:match("%.lua"))
        assert.is_true(json.decode(second).ok)
      end)
    end

    it("refuses a request that is too long, and closes the connection", function()
      local message <const> = '{"err_msg":"request: expected a line of up to 65536 bytes","ok":false}\n'
      assert.equal(message, talk(w.path, (" "):rep(65537)))
      assert.equal(message, talk(w.path, (" "):rep(65537) .. '\n{"do":"ping"}\n'))
      assert.matches('^{"ok":true', talk(w.path, '{"do":"ping"}' .. (" "):rep(65536 - #'{"do":"ping"}') .. "\n"))
    end)

    it("refuses connections above the limit until other connections are closed", function()
      local connections = {}
      local path <const> = w.path .. ".hidden" -- keeps the consoles of other specs from using up connections
      assert(os.rename(w.path, path))
      finally(function() os.rename(path, w.path) end)
      wait_until(function() return w.socket.count == 1 end) -- the connection of w.client
      for i = 1, CONNECTIONS_MAX - 1 do connections[i] = connect(path) end
      wait_until(function() return w.socket.count == CONNECTIONS_MAX end)
      assert.equal('{"err_msg":"too many connections: the limit is 64","ok":false}\n', talk(path, ""))
      for _, connection in ipairs(connections) do connection.pipe:close() end
      wait_until(function() return w.socket.count == 1 end)
      assert.matches('^{"ok":true', talk(path, '{"do":"ping"}\n'))
    end)
  end)

  it("does not block the event loop while many clients request large responses", function()
    local _ <close> = virtual_time.start()
    local w <close> = world()
    local c <close> = client.connect { port = w.node:port() }
    for _ = 1, 8 do c:put("k", ("v"):rep(1 << 20)) end
    local greedy <const> = {}
    for i = 1, 20 do
      greedy[i] = connect(w.path)
      greedy[i].read()
    end
    local run <const>, turns <const>, in_turn, most = dispatch.run, uv.new_check(), 0, 0
    finally(function()
      dispatch.run = run
      turns:close()
    end)
    turns:start(function() in_turn = 0 end)
    function dispatch.run(...)
      local entries <const> = run(...)
      clock.advance(10 * #entries) -- as if a megabyte took this long
      in_turn = in_turn + #entries
      most = math.max(most, in_turn)
      return entries
    end
    for _, connection in ipairs(greedy) do connection.pipe:write(('{"do":"raft.log","args":[2]}\n'):rep(5)) end
    wait_until(function() return most > 4 or select(2, greedy[1].got:gsub("\n", "")) == 5 end)
    for _, connection in ipairs(greedy) do connection.pipe:close() end
    assert.is_true(most > 0 and most <= 4, most .. " entries were read in one turn of the loop")
  end)

  it("is not blocked by clients that read no responses, and buffers only one response for each client", function()
    local w <close> = world()
    local c <close> = client.connect { port = w.node:port() }
    for _ = 1, 4 do c:put("k", ("v"):rep(1 << 20)) end
    collectgarbage()
    local before_kb <const>, lazy = collectgarbage "count", {}
    for i = 1, 10 do
      lazy[i] = connect(w.path)
      lazy[i].pipe:write(('{"do":"raft.log","args":[3]}\n'):rep(1000))
    end
    for _ = 1, 20 do assert.equal("n1", w.client:call("ping").id) end
    collectgarbage()
    assert.is_true(collectgarbage "count" - before_kb < 10 * 2048)
    for _, connection in ipairs(lazy) do connection.pipe:close() end
    wait_until(function() return w.socket.count == 1 end)
  end)

  it("closes a connection if the client does not read the response in time", function()
    local w <close> = world(nil, 20)
    local c <close> = client.connect { port = w.node:port() }
    c:put("k", ("v"):rep(1 << 20))
    local lazy <close> = connect(w.path)
    wait_until(function() return w.socket.count == 2 end)
    lazy.pipe:write '{"do":"raft.log","args":[3]}\n'
    wait_until(function() return w.socket.count == 1 end)
  end)

  it("sets, shows and removes the faults of its node", function()
    local w <close> = world { enable_faults = true, peers = { n1 = "127.0.0.1:0", n2 = closed_port.ADDRESS } }
    assert.same({ fault = "fault.link n2" }, w.client:call("fault.link", "n2", { cut = true, drop = 0.25 }))
    assert.is_table(w.client:call("fault.drop_next", "n2", nil, 3))
    assert.is_table(w.client:call("fault.hold", "n2"))
    local link = w.client:call("fault.get").links.n2
    assert.same({ true, 0.25, true, 3 }, { link.cut, link.drop, link.held, link.drop_next.any })
    assert.same({ nil, "delay: unknown option (did you mean delay_ms?)" },
      { w.client:call("fault.link", "n2", { delay = 1 }) })
    assert.same({ nil, 'expected another member of the cluster, got "n3"' }, { w.client:call("fault.hold", "n3") })
    assert.is_true(w.client:call("fault.release", "n2"))
    assert.is_table(w.client:call("fault.link", "n2", nil))
    link = w.client:call("fault.get").links.n2
    assert.same({ false, 0, false, {} }, { link.cut, link.drop, link.held, link.drop_next })
  end)

  it("transfers leadership", function()
    local c <close> = nodes.cluster()
    local leader, followers = c:wait_leader()
    local dir <close> = directory.new()
    local socket <close> = assert(admin.listen { path = dir.path .. "/a", node = c.servers[leader],
      config = { id = leader } })
    local asker <close> = assert(admin_client.connect(socket.path))
    wait_until(function() return asker:call("raft.transfer", followers[1]) end)
    wait_until(function() return c:leader() == followers[1] end)
    assert.same({ nil, "this node is not the leader; the leader is " .. followers[1] },
      { asker:call("raft.transfer", followers[2]) })
  end)
end)

describe("the file of the admin socket", function()
  local function listen(path)
    local node <const> = { port = function() return 1 end }
    function node.status() return {} end
    function node.members() return nil end
    return admin.listen { path = path, node = node, config = { id = "n1" } }
  end

  it("is accessible only to its owner, and is deleted when the socket is closed", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/a"
    local socket <const> = assert(listen(path))
    assert.equal(tonumber("600", 8), uv.fs_lstat(path).mode & tonumber("777", 8))
    socket:close()
    assert.is_nil((uv.fs_lstat(path)))
  end)

  it("is not replaced if another process listens on it", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/a"
    local socket <close> = assert(listen(path))
    assert.same({ nil, path .. ": another process listens on this socket; stop that process, or choose another path" },
      { listen(path) })
    assert.same("n1", assert(admin_client.connect(socket.path)):call("ping").id)
  end)

  it("is replaced if the process that created it has ended", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/a"
    local fd <const> = assert(require("kvserver.unixsocket").bind(path))
    assert(uv.fs_close(fd))
    local socket <close> = assert(listen(path))
    assert.same("n1", assert(admin_client.connect(socket.path)):call("ping").id)
  end)

  it("is not created if a file that is not a socket exists at its path", function()
    local dir <close> = directory.new()
    dir:write("a", "precious")
    assert.same({ nil, dir.path .. "/a: this path exists and is not a socket; move the file away, or choose another "
      .. "path" }, { listen(dir.path .. "/a") })
    assert.equal("precious", dir:read("a"))
  end)

  it("is not deleted when an older socket with the same path is closed", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/a"
    local socket <const> = assert(listen(path))
    assert(uv.fs_unlink(path))
    local other <close> = assert(listen(path))
    socket:close()
    assert.same("n1", assert(admin_client.connect(other.path)):call("ping").id)
  end)

  it("is not created if its path is longer than 107 bytes", function()
    local path <const> = "/tmp/" .. ("x"):rep(103)
    assert.same({ nil, path .. ": the path of a socket must have at most 107 bytes" }, { listen(path) })
  end)
end)

describe("a client of the admin socket", function()
  it("returns an error if it cannot connect", function()
    local dir <close> = directory.new()
    local c, why = admin_client.connect(dir.path .. "/none")
    assert.is_nil(c)
    assert.equal(dir.path .. "/none: this socket does not exist", why)
  end)

  -- Returns a process of another user that listens on the socket `a`. Makes the directory writable for all users.
  local function listen_as(uid, dir)
    assert(uv.fs_chmod(dir.path, 511))
    local listener <const> = process.spawn { args = { "/usr/bin/setpriv", "--reuid", uid, "--regid", uid,
      "--clear-groups", process.self(), "-" }, stdin = ([[
        local uv <const> = require "luv"
        local pipe <const> = uv.new_pipe(false)
        assert(pipe:open(assert(require("kvserver.unixsocket").bind "%s/a")))
        assert(pipe:listen(1, function() end))
        print "ready"
        require("kvserver.task").sleep(60000)
      ]]):format(dir.path) }
    listener:wait_line("ready", 10000)
    return listener
  end

  local NOBODY <const>, STRANGER <const> = 65534, 64381
  for _, row in ipairs {
    { "trusts a service whose files systemd stores as those of nobody", mode = "700", is_trusted = true },
    { "refuses a socket that another user has left in a directory of nobody", mode = "700", socket = STRANGER },
    { "refuses a socket in a directory of nobody to which its group can write", mode = "770" },
    { "refuses a socket in a directory of nobody to which others can write", mode = "1707" },
    { "refuses a socket of nobody in a directory of a third user", mode = "700", directory = STRANGER + 1 },
    { "refuses a link to a socket in a directory of nobody", mode = "700", name = "link" },
  } do
    it("as root, " .. row[1], function()
      if uv.getuid() ~= 0 then return end
      local dir <close> = directory.new()
      local _ <close> = listen_as(tostring(STRANGER), dir)
      assert(uv.fs_symlink("a", dir.path .. "/link"))
      assert(uv.fs_lchown(dir.path .. "/link", NOBODY, NOBODY))
      assert(uv.fs_chown(dir.path .. "/a", row.socket or NOBODY, NOBODY))
      assert(uv.fs_chown(dir.path, row.directory or NOBODY, NOBODY))
      assert(uv.fs_chmod(dir.path, tonumber(row.mode, 8)))
      local c <close>, why = admin_client.connect(dir.path .. "/" .. (row.name or "a"))
      if row.is_trusted then return assert(c, why) end
      assert.matches("belongs to a process of another user (uid 64381)", why, 1, true)
    end)
  end

  it("refuses a different user's socket, unless the client runs as root and that user owns the directory", function()
    if uv.getuid() ~= 0 then return end
    local dir <close> = directory.new()
    local _ <close> = listen_as("65534", dir)
    assert.same({ nil, dir.path .. "/a: this socket belongs to a process of another user (uid 65534); check the "
      .. "path, or run the command as that user" },
      { admin_client.connect(dir.path .. "/a") })
    assert(uv.fs_chown(dir.path, 65534, 65534))
    local c <close> = assert(admin_client.connect(dir.path .. "/a"))
    assert.is_nil(c.why_closed)
  end)

  it("as another user than root, refuses the socket of a user who owns its directory", function()
    if uv.getuid() ~= 0 then return end
    local dir <close> = directory.new()
    local _ <close> = listen_as(tostring(STRANGER), dir)
    assert(uv.fs_chown(dir.path, STRANGER, STRANGER))
    assert(uv.fs_chmod(dir.path .. "/a", 511))
    local result <const> = process.run { args = { "/usr/bin/setpriv", "--reuid", tostring(NOBODY), "--regid",
      tostring(NOBODY), "--clear-groups", process.self(), "--console", dir.path .. "/a", "-e", "status()" } }
    assert.matches("belongs to a process of another user (uid 64381)", result.stderr, 1, true)
  end)

  it("returns an error for pending and later requests when the node closes the socket", function()
    local w <close> = world()
    local asked <const> = task.spawn(function() return w.client:call("ping") end)
    task.yield()
    w.socket:close "the node restarts"
    assert.same({ nil, "the node restarts" }, { asked:join() })
    wait_until(function() return w.client.why_closed end)
    assert.is_nil((w.client:call "ping"))
  end)

  it("returns nil and 'timeout' if there is no response in time", function()
    local dir <close> = directory.new()
    local silent <const> = uv.new_pipe(false)
    assert(silent:bind(dir.path .. "/a"))
    assert(silent:listen(1, function() end))
    local c <close> = assert(admin_client.connect(dir.path .. "/a", 50))
    assert.same({ nil, "timeout" }, { c:call("ping") })
    silent:close()
  end)
end)

describe("kvserver's admin socket", function()
  it("is in the data directory, is deleted by a clean stop, and is replaced after SIGKILL", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/d/admin.sock"
    do
      local node <close> = child.node({ "--data", dir.path .. "/d" }, { host = own_address.HOST })
      local c <close> = assert(admin_client.connect(path))
      assert.equal(node.pid, c:call("ping").pid)
      node:kill("sigterm")
      assert.equal(0, assert(node:wait(TIMEOUT_MS)).code)
      assert.is_nil((uv.fs_lstat(path)))
    end
    do
      local node <close> = child.node({ "--data", dir.path .. "/d" }, { host = own_address.HOST })
      node:kill()
      node:wait(TIMEOUT_MS)
      assert.truthy(uv.fs_lstat(path))
    end
    local node <close> = child.node({ "--data", dir.path .. "/d" }, { host = own_address.HOST })
    local c <close> = assert(admin_client.connect(path))
    assert.equal(node.pid, c:call("ping").pid)
  end)

  it("is skipped with a log message if its path in the data directory is too long or is a directory", function()
    local dir <close> = directory.new()
    for _, name in ipairs { ("x"):rep(97), "d" } do
      local data <const> = dir.path .. "/" .. name
      assert(uv.fs_mkdir(data, 448))
      assert(uv.fs_mkdir(data .. "/admin.sock", 448))
      local node <close> = child.node { "--data", data }
      wait_until(function() return node.stderr:find("no_socket", 1, true) end)
    end
  end)

  it("is created at the path of --admin-socket, and can set the log level and faults", function()
    local dir <close> = directory.new()
    local path <const> = dir.path .. "/a"
    local node <close> = child.node { "--memory", "--admin-socket", path, "--enable-faults", "--log-format", "json" }
    local c <close> = assert(admin_client.connect(path))
    assert.same({}, c:call("fault.get").links)
    assert.same({ nil, 'expected another member of the cluster, got "n2"' }, { c:call("fault.hold", "n2") })
    wait_until(function()
      local line = node.stderr:match('[^\n]*"event":"command"[^\n]*')
      return line and line:find('"args":"[\\"n2\\"]"', 1, true) and line:find('"do":"fault.hold"', 1, true)
    end)
    assert.is_table(c:call("log.level", "error"))
    c:call("fault.hold", "n3")
    assert.is_table(c:call("log.level", "info"))
    c:call("fault.hold", "n4")
    wait_until(function() return node.stderr:find("n4", 1, true) end)
    assert.is_nil(node.stderr:find("n3", 1, true))
  end)

  it("makes the start fail if the path of --admin-socket cannot be used", function()
    local file <close> = child.file("precious")
    local result = child.run { "--memory", "--listen", "127.0.0.1:0", "--admin-socket", file.path }
    assert.equal(1, result.code)
    assert.equal("", result.stdout)
    assert.matches(file.path .. ": this path exists and is not a socket", result.stderr, 1, true)
  end)
end)
