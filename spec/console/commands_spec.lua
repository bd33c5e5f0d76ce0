-- Tests the examples, results and errors of the console commands in a cluster of three nodes.
local admin = require "kvserver.admin.socket"
local admin_commands = require "kvserver.admin.commands"
local client = require "kvserver.client"
local config = require "kvserver.node.config"
local console = require "spec.support.console"
local directory = require "spec.support.directory"
local log = require "kvserver.log"
local nodes = require "spec.support.nodes"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"


local World = {}
World.__index = World

-- Makes n1 the leader.
function World:lead()
  wait_until(function()
    local leader <const> = self.cluster:leader()
    if leader and leader ~= "n1" then self.cluster.servers[leader]:transfer "n1" end
    return leader == "n1"
  end)
end

-- Opens an admin socket for a node, and attaches a console with --rw to it. Returns both.
function World:console(id)
  local complete <const> = assert(config.complete { id = id, peers = self.cluster.peers, memory = true,
    enable_faults = true, log_level = "error" })
  local socket <const> = assert(admin.listen {
    path = ("%s/%s"):format(self.dir.path, id), node = self.cluster.servers[id], config = complete,
    restart = function() self.acts[#self.acts + 1] = "restart" end,
    stop = function() self.acts[#self.acts + 1] = "stop" end,
  })
  self.closing[#self.closing + 1] = socket
  local attached <const> = console.attach(socket.path, { rw = true })
  self.closing[#self.closing + 1] = attached
  return attached, socket
end

function World:close()
  for i = #self.closing, 1, -1 do self.closing[i]:close() end
  getmetatable(self.cluster).__close(self.cluster)
  self.dir:remove()
  log.configure, log.write = self.log.configure, self.log.write
end

-- Replaces the log functions of this process, so that its log events are recorded instead of written.
local function keep_log()
  local kept <const> = { configure = log.configure, write = log.write, written = {} }
  function log.configure(...) kept.configured = { ... } end
  function log.write(_, _, event, fields) kept.written[#kept.written + 1] = { event = event, fields = fields } end
  return kept
end

local function new_world()
  local dir <const> = directory.new()
  local self <const> = setmetatable({
    cluster = nodes.cluster({ enable_faults = true, read_policy = "stale" }, { n1 = { data = dir.path .. "/data" } }),
    dir = dir, closing = {}, acts = {}, log = keep_log(),
  }, World)
  self.cluster:wait_leader()
  self:lead()
  return self
end

-- Runs the example of a row while n1 is the leader. Returns its result.
local function run_example(w, c, row)
  w:lead()
  assert(uv.os_setenv("VISUAL", "true"))
  local _ <close> = setmetatable({}, { __close = function() uv.os_unsetenv "VISUAL" end })
  return c:run((row.example:gsub("/var/backups", w.dir.path)))
end

describe("commands of a console with a URL", function()
  local w, c
  setup(function()
    w = new_world()
    c = console.attach(w.cluster.peers.n1, { rw = true })
    w.closing[1] = c
  end)
  teardown(function() w:close() end)

  for _, row in ipairs(admin_commands.http_rows) do
    it("run their example without an error: " .. row.example, function() run_example(w, c, row) end)
  end
end)

describe("commands of the console", function()
  local w, c, other
  setup(function()
    w = new_world()
    c, other = w:console "n1", w:console "n2"
  end)
  teardown(function() w:close() end)

  for _, row in ipairs(admin_commands.rows) do
    if row.name ~= "fault.lose_power" then -- this command ends the process
      it("run their example without an error: " .. row.example, function()
        local result <const> = run_example(w, c, row)
        local known <const> = {}
        for _, column in ipairs(row.columns or {}) do known[column] = true end
        for name in pairs(row.columns and type(result) == "table" and (result[1] or result) or {}) do
          assert.is_true(known[name], name .. " is missing in `columns`")
        end
        c:run "fault.heal()"
      end)
    end
  end

  it("return a result before they restart or stop the process", function()
    w.acts = {}
    assert.is_true(c:run "node.restart()")
    wait_until(function() return #w.acts == 1 end)
    assert.is_true(c:run "node.stop()")
    wait_until(function() return #w.acts == 2 end)
    assert.same({ "restart", "stop" }, w.acts)
  end)

  it("read and write keys on any node", function()
    w:lead()
    assert.equal("integer", math.type(other:run("kv.put('k', '\\xff\\0')").index))
    assert.equal("\xff\0", c:run "kv.get('k')")
    assert.is_false(other:run "kv.cas('k', 'x', 'y')")
    assert.is_true(other:run "kv.cas('k', '\\xff\\0', 'y')")
    assert.same({ "y", nil }, { other:run "kv.get('k'), kv.get('none')" })
    assert.equal(1, other:run("kv.delete('k')").deleted)
    assert.equal(0, other:run("kv.delete('k')").deleted)
  end)

  it("write several keys, count, and delete by prefix", function()
    w:lead()
    other:run "kv.mput { ['m/a'] = '1', ['m/b'] = '9007199254740992' }"
    assert.same({ 2, 9007199254740993 }, { c:run "kv.add('m/a'), kv.add('m/b', 1, { min = 0 })" })
    assert.matches("kv.add: out_of_range", c:fail "kv.add('m/a', -3, { min = 0 })", 1, true)
    assert.matches("needs a single key", c:fail "kv.delete({ prefix = 'm/' }, { if_match = 3 })", 1, true)
    assert.equal(2, other:run("kv.delete { prefix = 'm/' }").deleted)
  end)

  it("show changes, create leases, and write keys that expire", function()
    w:lead()
    local lease <const> = c:run("lease.grant('1m')").lease
    local first <const> = c:run(("kv.put('w1', 'a', { lease = %d })"):format(lease))
    assert.equal(lease, first.lease)
    assert.same({ 60000, 1, { "w1" } }, { c:run(("lease.get(%d).ttl_ms"):format(lease)),
      other:run(("lease.get(%d).keys_count"):format(lease)), other:run(("lease.get(%d).keys"):format(lease)) })
    assert.is_true(c:run("kv.put('w2', 'b', { ttl = '5m' })").lease > lease)
    assert.equal(1, c:run(("lease.release(%d)"):format(lease)).deleted)
    assert.is_nil((other:run(("lease.get(%d)"):format(lease))))
    assert.matches("lease.renew: lease_not_found", c:fail(("lease.renew(%d)"):format(lease)), 1, true)
    other:run(("kv.watch { prefix = 'w', after = %d, for_ = '300ms' }"):format(first.index - 1))
    assert.equal(first.index, other.shown[1].index)
    for _, change in ipairs(other.shown) do change.index = nil end
    assert.same({
      { op = "put", key = "w1", value = "a" }, { op = "put", key = "w2", value = "b" },
      { op = "delete", key = "w1", reason = "deleted" },
    }, other.shown)
    assert.matches('kv.put: ttl: expected a duration', c:fail "kv.put('a', 'b', { ttl = 5 })", 1, true)
  end)

  it("scan and count keys", function()
    c:run "for i = 1, 7 do kv.put('s' .. i, tostring(i)) end"
    local entries <const>, after = other:run "kv.scan { prefix = 's', after = 's1', limit = 2 }"
    assert.same({ { "s2", "2" }, { "s3", "3" } }, { { entries[1].key, entries[1].value }, { entries[2].key,
      entries[2].value } })
    assert.same({ 1, entries[2].modified }, { entries[2].created - entries[1].created, entries[2].created })
    assert.is_nil(other:run("kv.scan { prefix = 's', keys_only = true }")[1].value)
    assert.equal("s3", after)
    assert.equal(7, other:run "kv.count('s')")
    assert.equal(c:run "status().keys", other:run "kv.count()")
    assert.matches("kv.scan: limt: unknown option (did you mean limit?)", c:fail "kv.scan { limt = 1 }", 1, true)
  end)

  it("show the state of this node, and of all nodes", function()
    w:lead()
    local own <const> = c:run "status()"
    assert.same({ "n1", "leader", "n1", true, 0 }, { own.id, own.role, own.leader_id, own.ready, own.lag })
    assert.same({}, c:run "apropos('no such word')")
    local all <const> = other:run "status('all')"
    assert.same({ "n1", "n2", "n3" }, { all[1].id, all[2].id, all[3].id })
    assert.same({ "ok", "ok", "ok" }, { all[1].response, all[2].response, all[3].response })
    assert.equal(0, all[1].trails_leader_by)
    assert.is_true(c:run "health().ready")
  end)

  it("show the peers, votes and timers of Raft", function()
    w:lead()
    local peers <const> = c:run "raft.peers()"
    assert.same({ "n1", "leader", w.cluster.peers.n1 }, { peers[1].id, peers[1].role, peers[1].address })
    assert.equal("integer", math.type(peers[2].match_index))
    local votes <const> = c:run "raft.votes()"
    assert.same({ "leader", "n1", 2 }, { votes.role, votes.voted_for, votes.needed })
    assert.is_true(#votes.granted >= 2)
    local timers <const> = other:run "raft.timers()"
    assert.is_true(timers.campaign_in_ms > 0 and timers.campaign_in_ms <= 400)
    assert.is_true(timers.leader_silent_ms < 400)
  end)

  it("show log entries without loss, even binary values and 64-bit integers", function()
    local asker <const> = w.cluster:client("n1", { client_id = "spec-\u{e9}" })
    assert.is_true(asker:put("logged", "\xff\0", { seq = math.maxinteger }).ok)
    local last -- the last put; while a lease exists, the leader can append a `time` entry after it
    for _, entry in ipairs(c:run "raft.log()") do
      if entry.op == "put" then last = entry end
    end
    assert.same({ "put", "logged", "\xff\0", "spec-\u{e9}", math.maxinteger },
      { last.op, last.key, last.value, last.client_id, last.seq })
    assert.equal(math.maxinteger, c:run("sessions('spec-')")[1].last_seq)
  end)

  it("fail with an error that explains the cause", function()
    w:lead()
    local cases <const> = {
      { other, "raft.transfer('n3')", "console:1: raft.transfer: this node is not the leader; the leader is n1" },
      { c, "raft.transfer('n9')", "console:1: raft.transfer: expected the id of a voter" },
      { c, "raft.transfer('n1')", "console:1: raft.transfer: this node is already the leader" },
      { c, "raft.log(0)", "console:1: raft.log: expected 1 or more" },
      { c, "kv.get()", "console:1: kv.get: key: expected a string, got nil" },
      { c, "config.set('log_leve', 'warn')",
        "console:1: config.set: log_leve: unknown option (did you mean log_level?)" },
      { c, "config.set('log_level', 'loud')",
        'console:1: config.set: log_level: expected one of debug, info, warn, error, got "loud"' },
      { c, "log.level('debug', { for_ = 'ever' })",
        'console:1: log.level: for_: expected a duration such as "80ms", "30s" or "5m", got "ever"' },
      { c, "help('kv.gte')", "console:1: help: kv.gte: unknown command (did you mean kv.get?)" },
      { c, "status('some')", 'console:1: status: which: expected "all", got "some"' },
      { c, "fault.hold('n1')", 'console:1: fault.hold: expected another member of the cluster, got "n1"' },
    }
    for _, case in ipairs(cases) do assert.equal(case[3], case[1]:fail(case[2])) end
    assert.matches("needs a restart; only log_format, log_level", c:fail "config.set('listen', 'x')", 1, true)
  end)

  it("change options at runtime, and can restore the log level after a given time", function()
    c:run "config.set('log_level', 'error')"
    local set <const> = c:run "config.set('log_level', 'warn')"
    assert.same({ "warn", "logfmt" }, w.log.configured)
    assert.same({ name = "log_level", old = "error", new = "warn", survives_restart = false }, set)
    assert.same({ old = "warn", new = "error", for_ms = 30 }, c:run "log.level('error', { for_ = '30ms' })")
    local function level() -- returns the log level that config() shows
      return c:run "for _, row in ipairs(config()) do if row.name == 'log_level' then return row.value end end"
    end
    wait_until(function() return level() == "warn" end)
    c:run "log.level('error', { for_ = '30ms' })"
    c:run "config.set('log_level', 'error')" -- a level that is set before the 30 ms have passed is kept
    c:run "fault.link('n2', { for_ = '60ms' })"
    wait_until(function() return w.log.written[#w.log.written].event == "undone" end)
    assert.equal("error", level())
    c:run "log.level('debug', { for_ = '1m' }) log.level('warn', { for_ = '1ms' })"
    wait_until(function() return level() == "error" end) -- the level that was set before both calls is restored
  end)

  it("list the clients and the last write of each client", function()
    local asker <const> = w.cluster:client("n1", { client_id = "client-7" })
    assert.is_true(asker:put("by", "me").ok)
    local clients <const> = c:run "sessions('client-')"
    assert.same({ "client-7", 1, "ok" }, { clients[1].client_id, clients[1].last_seq, clients[1].reply })
    assert.equal(1, #clients)
    assert.is_nil(c:run "ops.get('n1-6f1d0c2b9a3e4857-1')")
  end)

  it("list more clients than one response of the node has", function()
    local own <close> = console.world()
    local http <close> = client.connect({ port = own.node:port() }, { retry_ms = 60000 })
    for i = 1, 1001 do
      assert.is_true(http:delete("k", { client_id = "c" .. i, seq = 1, mode = i < 1001 and "async" or "sync" }).ok)
    end
    assert.same({ 1001, 1001, "c999" }, { own:console():run "#sessions(), #sessions 'c', sessions()[1001].client_id" })
  end)

  it("show the result of an asynchronous write", function()
    local id <const> = w.cluster:client("n1"):put("async", "1", { mode = "async" }).op_id
    wait_until(function() return c:run(("ops.get(%q).ready"):format(id)) end)
    assert.same({ ok = true }, c:run(("ops.get(%q).result"):format(id)))
  end)

  it("list the attached consoles", function()
    local second <const> = console.attach(w.closing[1].path)
    local list <const> = c:run "who()"
    assert.equal(2, #list)
    assert.same({ require("luv").os_getpid(), true }, { list[1].pid, list[1].since_ms >= list[2].since_ms })
    second:close()
  end)

  it("inject faults, and can remove them after a given time", function()
    w:lead()
    local before <const> = #w.log.written
    assert.is_true(c:run "fault.link('n2', { cut = true, for_ = '5m' }) return fault.get().links.n2.cut")
    local logged <const> = w.log.written[before + 1]
    assert.same({ "command", "fault.link", '["n2",{"cut":true,"for_":"5m"}]' },
      { logged.event, logged.fields["do"], logged.fields.args })
    c:run "fault.link('n2', { cut = true, for_ = '50ms' })"
    wait_until(function() return not c:run "fault.get().links.n2.cut" end)
    c:run "fault.link('n2', { cut = true, for_ = '1ms' }) fault.link('n2', { cut = true })"
    c:run "fault.hold('n3', { for_ = '20ms' })"
    wait_until(function() return not c:run "fault.get().links.n3.held" end)
    assert.is_true(c:run "fault.get().links.n2.cut") -- the later call, without for_, replaced the first one
    c:run "fault.hold('n3') fault.link('n2', { delay_ms = 3 })"
    assert.same({ true, 3 }, { c:run "fault.get().links.n3.held, fault.get().links.n2.delay_ms" })
    assert.equal(2, c:run "fault.heal()")
    assert.same({ false, 0 }, { c:run "fault.get().links.n3.held, fault.get().links.n2.delay_ms" })
  end)

  it("print help", function()
    c.printed = {}
    c:run "help('kv.put') help() help('raft')"
    assert.matches("^kv.put%(key, value .*%)\nSets a key%.\n.*Needs a console with %-%-rw", c.printed[1])
    for _, row in ipairs(admin_commands.rows) do assert.matches(row.summary, c.printed[2], 1, true) end
    assert.matches("raft.transfer(id)\n", c.printed[3], 1, true)
    assert.equal("raft.snapshot", c:run "apropos('SNAPSHOT of this')[1].command")
  end)
end)

describe("commands on a node without a leader", function()
  local w, c
  setup(function()
    w = new_world()
    c = w:console "n3"
    w.cluster:crash "n1"
    w.cluster:crash "n2"
    wait_until(function() return c:run "status().leader_id" == "" end)
  end)
  teardown(function() w:close() end)

  it("show the state of this node and report the nodes that do not answer", function()
    c.node:refresh()
    assert.same({ "n3", "" }, { c.node.about.id, c.node.about.leader_id })
    local all <const> = c:run "status('all')"
    assert.same({ "n1", "n2", "n3" }, { all[1].id, all[2].id, all[3].id })
    assert.matches("^connect: ", all[1].response)
    assert.equal("ok", all[3].response)
    assert.is_nil(all[3].trails_leader_by)
    local health <const> = c:run "health()"
    assert.same({ false, "no leader is known" }, { health.ready, health.reason })
    assert.matches("majority of the members", health.next_action, 1, true)
  end)

  it("neither write nor read keys, even if the node was started with --read-policy stale", function()
    for _, command in ipairs {
      "kv.put('a', '1')", "kv.get('a')", "kv.scan()", "kv.count()", "kv.count('a')", "lease.get(1)",
    } do
      assert.matches(": no_leader: ", c:fail(command), 1, true)
    end
  end)
end)

describe("commands that write", function()
  it("are refused in a read-only console", function()
    local w <close> = console.world()
    local c <close> = w:console()
    local read_only <const> = "this console is read-only: start it with --rw, or type \\rw, to allow writes"
    assert.equal("console:1: kv.put: " .. read_only, c:fail "kv.put('a', '1')")
    assert.equal("console:1: node.stop: " .. read_only, c:fail "node.stop()")
    c.rw = true
    assert.matches("node.stop: this node runs inside another program", c:fail "node.stop()", 1, true)
  end)

  it("return their result, even on a node whose writes are asynchronous by default", function()
    local w <close> = console.world { write_mode = "async" }
    local c <close> = w:console { rw = true }
    assert.is_true(c:run "kv.put('a', '1').index > 0")
    assert.same({ false, "1" }, { c:run "kv.cas('a', 'other', '2'), kv.get('a')" })
    assert.same({ true, "2" }, { c:run "kv.cas('a', '1', '2'), kv.get('a')" })
    assert.same({ true, { { value = "2", modified = c:run("kv.scan('a')")[1].modified } } },
      { c:run "kv.txn({{key='a', value='2'}}, {{get='a'}})" })
    assert.is_false(c:run "kv.txn({{key='a', exists=false}}, {{delete='a'}})")
    assert.same({ false, { { deleted = 0 } } }, { c:run "kv.txn({{key='a', exists=false}}, {}, {{delete='b'}})" })
    assert.equal(1, c:run "kv.delete('a').deleted")
  end)
end)

describe("fault commands", function()
  it("are refused if the node was started without --enable-faults", function()
    local w <close> = console.world()
    local c <close> = w:console { rw = true }
    assert.equal("console:1: fault.link: faults are not enabled: the node was started without --enable-faults",
      c:fail "fault.link('n2', { cut = true })")
  end)
end)
