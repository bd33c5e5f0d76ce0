--- The table of all admin commands. Each command is run by the admin socket (kvserver.admin.socket) or by the console.
-- The manual is generated from this table. The console gets the table from its node. The functions, help and completion
-- of the console are derived from the table, and so are the verbs of kvctl (kvserver.tools.ctl.verbs). The rows for
-- keys are in kvserver.admin.commands.keys.
--
-- To add a command, add a row:
--
--     name       "raft.log"
--     takes      the signature of the command (kvserver.base.signature). The field `arguments` is derived from it, and
--     has
--                the parameter list for the help: "[from [, to]]"
--     summary    one line
--     help       details, in sentences
--     returns    the result of a call in the console
--     example    a valid statement that uses the command; a spec runs it
--     columns    names of fields of the result, in the order in which the console shows them
--     completes  what the Tab key completes as the first argument: "command", "level", "node" or "option"
--     writes     true: the console needs --rw. If the command has a function `run`, the node logs each use
--     faults     true: the node needs --enable-faults
--     prints     true: the result is a text that the console prints without quotes
--     shows      true: the command shows results while it runs, so it also gets the session of the console
--     run        function(context, ...) -> result; raises errors as strings. If a row has no `run`, the console runs
--                the command itself (kvserver.tools.console.commands)
local bindings = require "kvserver.base.bindings"
local client = require "kvserver.client.signatures"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local key_rows = require "kvserver.admin.commands.keys"
local log = require "kvserver.log"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local program = require "kvserver.program"
local released = require "kvserver.base.released"
local signature = require "kvserver.base.signature"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"
local version = require "kvserver.version"

local M = {}

-- ---- the context of commands ----

local Context = {}
Context.__index = Context

--- Creates the state that all commands of one admin socket share.
-- @param socket the admin socket (see kvserver.admin.socket)
-- @tparam table given the options of kvserver.admin.socket.listen
-- @return the context; the caller must close it
function M.context(socket, given)
  return setmetatable({
    socket = socket, node = given.node, config = given.config, restart = given.restart, stop = given.stop,
    program = given.program, start_ms = task.now_ms(), temporary = {},
  }, Context)
end

-- Undoes a temporary change. Returns false if no change has this name.
function Context:finish(name)
  local entry <const> = self.temporary[name]
  if not entry then return false end
  self.temporary[name] = nil
  entry.undo()
  log.write("warn", "admin", "undone", { name = name })
  return true
end

-- Registers a temporary change, and calls `undo` after `for_ms`. If `for_ms` is nil, the change stays until `finish` is
-- called. Replaces an earlier change with the same name.
function Context:keep(name, for_ms, undo)
  local entry <const> = { undo = undo }
  self.temporary[name] = entry
  if not for_ms then return end
  task.spawn(function()
    task.sleep(for_ms)
    if self.temporary[name] == entry then self:finish(name) end
  end)
end

function Context:close()
  self.temporary = {}
end

local DAY_MS <const> = 24 * 3600 * 1000

-- Splits the options of a command. Returns the options except `for_`, and `for_` in milliseconds.
local function take_duration(given)
  if not given then return nil end
  local rest <const>, ms <const> = {}, given.for_ and math.ceil(texts.ms(given.for_)) or nil
  if ms and (ms == 0 or ms > DAY_MS) then
    error(('for_: expected more than "0s" and at most "24h", got "%s"'):format(given.for_), 0)
  end
  for name, value in pairs(given) do rest[name] = value end
  rest.for_ = nil
  return rest, ms
end

-- ---- the node and its cluster ----

local STATUS_COLUMNS <const> = {
  "id", "role", "term", "leader_id", "ready", "applied", "commit", "last", "lag", "snapshot_index", "keys", "clients",
  "leases", "leases_late_ms", "watchers", "watch_events", "watch_first_index", "disk_bytes", "fsync_p99_us",
  "uptime_ms", "version",
}

-- Returns the members of the cluster, sorted by id. If the node belongs to no cluster yet, returns the nodes listed in
-- --peers, or only this node if --peers is not set.
local function members_of(context)
  local known <const>, config, members = context.node:members(), context.config, {}
  if known then return known.members end
  local addresses <const> = config.peers or { [config.id] = config.listen or "" }
  for i, id in ipairs(values.sorted_keys(addresses)) do members[i] = { id = id, address = addresses[id] } end
  return members
end

-- Returns the HTTP address by which other processes on this machine can reach the node.
local function address_of(context)
  local host <const> = (context.config.listen or "127.0.0.1:0"):match "^(.+):%d+$"
  local everywhere <const> = { ["0.0.0.0"] = "127.0.0.1", ["[::]"] = "[::1]" }
  return ("%s:%d"):format(everywhere[host] or host, context.node:port())
end

local function ping(context)
  local ids <const>, status = {}, context.node:status()
  for i, member in ipairs(members_of(context)) do ids[i] = member.id end
  return {
    id = context.config.id, role = status.role, term = status.term, leader_id = status.leader_id,
    cluster = table.concat(ids, ","), members = #ids, address = address_of(context),
    pid = math.tointeger(uv.os_getpid()), version = version,
  }
end

local function status(context, which)
  if which then error("status: only the console can ask all members; use GET /status at each of them", 0) end
  local node <const>, data = context.node, context.config.data
  local now <const>, stats, fsync = node:status(), node:stats(), node:durations().fsync
  local result <const> = {
    id = context.config.id, role = now.role, term = now.term, leader_id = now.leader_id, ready = now.not_ready == nil,
    applied = now.last_applied, commit = now.commit_index, last = now.last_index,
    lag = now.commit_index - now.last_applied, snapshot_index = now.snapshot_index, keys = stats.keys,
    clients = stats.clients, leases = stats.leases, leases_late_ms = stats.leases_late_ms, watchers = stats.watchers,
    watch_events = stats.watch_events, watch_first_index = stats.watch_first_index,
    disk_bytes = data and files.tree_bytes(data),
    fsync_p99_us = fsync.count > 0 and fsync.p99_us or nil, uptime_ms = task.now_ms() - context.start_ms,
    version = version,
  }
  return context.connection.console and result or released.status(result, now, stats)
end

local function health(context)
  local now <const> = context.node:status()
  return {
    ready = now.not_ready == nil, reason = now.not_ready, behind = now.behind, next_action = now.next_action,
  }
end

-- Returns the options of kvserver.client that give the console all rights. With TLS, the options name the certificate
-- files of the node, because members have all rights. With tokens, the options also contain a secret that only this
-- node knows.
local function access_of(context)
  local config <const>, secret = context.config, context.node:console_secret()
  local access <const> = {
    token = secret ~= "" and secret or nil,
    members = { [address_of(context)] = config.id }, -- the certificate may name a host instead of this address
  }
  for _, name in ipairs { "ca", "cert", "key" } do
    local path <const> = config["tls_" .. name]
    access[name] = path and (uv.fs_realpath(path) or path)
  end
  return access
end

local function attach(context, user, pid)
  context.connection.console = { user = tostring(user), pid = pid }
  local about <const>, rows = ping(context), {}
  for i, row in ipairs(M.rows) do
    rows[i] = {}
    for name, value in pairs(row) do rows[i][name] = name ~= "run" and name ~= "takes" and value or nil end
  end
  about.commands = rows
  about.access = access_of(context)
  -- With TLS, the console prefers the certificate, which is valid at all nodes. But a public one gives no rights.
  if not context.node:is_certified() then about.uncertified = { token = about.access.token } end
  return about
end

local function who(context)
  local rows <const> = json.array {}
  for connection in pairs(context.socket.connections) do
    local console <const> = connection.console
    if console then
      rows[#rows + 1] = { user = console.user, pid = console.pid, since_ms = task.now_ms() - connection.start_ms }
    end
  end
  table.sort(rows, function(a, b) return a.since_ms > b.since_ms end)
  return rows
end

--- The maximum number of records that the command `sessions` returns.
M.CLIENTS_MAX = 1000

local function sessions(context, prefix)
  local clients <const> = context.node:clients(prefix, M.CLIENTS_MAX)
  for _, one in ipairs(clients) do one.last_seq = tostring(one.last_seq) end
  return json.array(clients)
end

-- ---- consensus ----

local LAST_ENTRIES <const> = 20

-- Formats all 64 bits of an integer as a decimal number. Returns nil for nil.
local function unsigned(number)
  if not number or number >= 0 then return number and tostring(number) end
  local tens <const> = (number >> 1) // 5
  return ("%d%d"):format(tens, number - tens * 10)
end

local function raft_log(context, from, to)
  local last <const> = context.node:status().last_index
  local entries <const>, why = context.node:raft_log(from or math.max(1, (to or last) - LAST_ENTRIES + 1), to)
  if not entries then error(why, 0) end
  for _, entry in ipairs(entries) do
    entry.seq = unsigned(entry.seq)
    for _, op in ipairs(entry.ops or {}) do op.flags, op.index = unsigned(op.flags), unsigned(op.index) end
  end
  return json.array(entries)
end

local function raft_peers(context)
  local now <const>, known = context.node:status(), {}
  for _, peer in ipairs(context.node:raft().peers) do known[peer.id] = peer end
  local rows <const> = json.array {}
  for i, member in ipairs(members_of(context)) do
    local id <const> = member.id
    local row <const> = known[id] or {}
    row.id, row.address = id, id == context.config.id and address_of(context) or member.address
    row.role = id == context.config.id and now.role or id == now.leader_id and "leader" or nil
    if row.match_index then row.trails_leader_by = math.max(0, now.last_index - row.match_index) end
    rows[i] = row
  end
  return rows
end

local function raft_timers(context)
  local now <const> = context.node:raft()
  return {
    heartbeat_ms = context.config.heartbeat_ms, election_ms = context.config.election_ms,
    leader_silent_ms = now.leader_silent_ms, campaign_in_ms = now.campaign_in_ms,
  }
end

local function raft_votes(context)
  local now <const>, votes, voters = context.node:status(), context.node:raft(), 0
  for _, member in ipairs(members_of(context)) do
    if (member.role or "voter") == "voter" then voters = voters + 1 end
  end
  return {
    term = now.term, role = now.role, voted_for = votes.voted_for, granted = json.array(votes.granted),
    needed = voters // 2 + 1,
  }
end

local NO_SNAPSHOT <const> = {
  overloaded = "another snapshot is being taken, or a large command is being applied; try again",
  invalid = "the newest snapshot covers all applied entries", io = "the node has failed, or is stopping",
}
local NO_TRANSFER <const> = {
  not_found = "expected the id of a voter", invalid = "this node is already the leader",
  overloaded = "this member cannot serve as the leader now; its /readyz names the cause; wait, or choose another one",
}

local function raft_snapshot(context)
  local begun <const>, why = context.node:snapshot()
  return begun or error(NO_SNAPSHOT[why] or why, 0)
end

local function raft_transfer(context, id)
  local begun <const>, why = context.node:transfer(id)
  if begun then return true end
  local leader <const> = context.node:status().leader_id
  NO_TRANSFER.not_leader = "this node is not the leader" .. (leader ~= "" and "; the leader is " .. leader or "")
  error(NO_TRANSFER[why] or why, 0)
end

-- ---- options and the log ----

local LIVE <const> = { log_format = true, log_level = true, script_memory_bytes = true }

local function set_option(context, name, value)
  context.config[name] = value
  if name == "script_memory_bytes" then return program.set_memory_max(value) end
  log.configure(context.config.log_level, context.config.log_format)
end

local function config_show(context)
  local rows <const> = json.array {}
  for _, row in ipairs(options.rows) do
    local value = context.config[row.key]
    if type(value) == "table" then
      local parts <const> = {}
      for i, key in ipairs(values.sorted_keys(value)) do parts[i] = key .. "=" .. value[key] end
      value = table.concat(parts, ",")
    end
    if not row.flag_only then
      rows[#rows + 1] = { name = row.key, value = value, live = LIVE[row.key] == true, default = row.default }
    end
  end
  return rows
end

local function config_set(context, name, value)
  local row <const> = options.by_key[name]
  local live <const> = values.sorted_keys(LIVE)
  if not row then
    error(mistake.unknown("option", name, values.sorted_keys(options.by_key)), 0)
  elseif not LIVE[name] then
    error(("%s: needs a restart; only %s can change while the node runs"):format(name, table.concat(live, ", ")), 0)
  end
  local checked <const>, why = values.check(row, value, name)
  if checked == nil then error(why, 0) end
  local old <const> = context.config[name]
  context.temporary[name] = nil -- keeps the expiry of a temporary log.level from overwriting the new value
  set_option(context, name, checked)
  return { name = name, old = old, new = checked, survives_restart = false }
end

local function log_level(context, level, how)
  local _, for_ms <const> = take_duration(how)
  context:finish "log_level" -- ends an earlier temporary level, so that `set.old` is the permanent level
  local set <const> = config_set(context, "log_level", level)
  if for_ms then context:keep("log_level", for_ms, function() set_option(context, "log_level", set.old) end) end
  return { old = set.old, new = set.new, for_ms = for_ms }
end

--- Selects lines of the log, for the command log.tail.
-- @tparam {string,...} lines
-- @tparam ?string pattern a Lua pattern that the lines must match
-- @tparam ?integer count the maximum number of lines; the newest ones are selected
-- @treturn {string,...}
function M.tail(lines, pattern, count)
  local found <const> = {}
  for _, line in ipairs(lines) do
    if not pattern or line:find(pattern) then found[#found + 1] = line end
  end
  return table.move(found, count and math.max(1, #found - count + 1) or 1, #found, 1, {})
end

local function log_tail(_, how)
  how = how or {}
  return json.array(M.tail(log.recent(), how.grep, how.lines))
end

-- ---- faults ----

-- Default duration (`for_`) of a fault that a console injects. Faults from other programs have no default time limit.
local FAULT_MS <const> = 60000
local FAULT_COLUMNS <const> = { "fault", "for_ms" }

local function use_fault(context, name, for_ms, begin, undo)
  begin()
  for_ms = for_ms or context.connection.console and FAULT_MS or nil
  context:keep(name, for_ms, undo)
  return { fault = name, for_ms = for_ms }
end

local function fault_link(context, peer, how)
  local state <const>, for_ms = take_duration(how)
  local node <const> = context.node
  return use_fault(context, "fault.link " .. tostring(peer), for_ms, function() node:fault_link(peer, state) end,
    function() node:fault_link(peer) end)
end

local function fault_drop_next(context, peer, kind, count, how)
  local _, for_ms <const> = take_duration(how)
  local node <const> = context.node
  return use_fault(context, ("fault.drop_next %s %s"):format(tostring(peer), tostring(kind or "any")), for_ms,
    function() node:fault_drop_next(peer, kind, count) end, function() node:fault_drop_next(peer, kind, 0) end)
end

local function fault_hold(context, peer, how)
  local _, for_ms <const> = take_duration(how)
  local node <const> = context.node
  return use_fault(context, "fault.hold " .. tostring(peer), for_ms, function() node:fault_hold(peer) end,
    function() node:fault_release(peer) end)
end

local function fault_release(context, peer)
  context.node:fault_release(peer)
  return true
end

local function fault_disk(context, how)
  local state <const>, for_ms = take_duration(how)
  local node <const> = context.node
  return use_fault(context, "fault.disk", for_ms, function() node:fault_disk(state) end,
    function() node:fault_disk {} end)
end

local function fault_heal(context)
  local count = 0
  for _, name in ipairs(values.sorted_keys(context.temporary)) do
    if name:find "^fault%." and context:finish(name) then count = count + 1 end
  end
  return count
end

-- Undoes the writes that were not synced, and kills the process in the same step, so that no client gets a response
-- that depends on an undone write.
local function fault_lose_power(context)
  local ok <const>, _, why = context.node:fault_lose()
  if not ok then error(why, 0) end
  uv.kill(uv.os_getpid(), "sigkill")
end

-- ---- the process ----

-- Schedules `f` to run after the response is sent. `f` also runs if sending fails.
local function end_process(context, f)
  context.afterwards = f or error("this node runs inside another program; only that program can stop it", 0)
  return true
end

local function node_restart(context)
  if context.program and not uv.fs_access(context.program, "X") then
    error(context.program .. ": this program file no longer exists; install the program at this path again", 0)
  end
  return end_process(context, context.restart)
end

local function node_stop(context)
  return end_process(context, context.stop)
end

-- ---- the table ----

local ENDS <const> = "The option for_ sets how long the fault lasts (default: one minute). fault.heal() ends "
  .. "the fault earlier."

local DRY_RUN <const> = "With dry_run, the command only shows the members after the change."
local CONSUL_KEY_COLUMNS <const> = { "key", "session", "name", "flags", "lock_index", "created", "modified" }
local MEMBER_COLUMNS <const> = {
  "id", "address", "role", "number", "version", "match_index", "last_contact_ms", "reachable", "note",
}

local optional <const>, required <const>, with <const> = signature.optional, signature.required, signature.options
local ID <const>, PEER <const> = required("id", "string"), required("peer", "string")
local LEASE <const> = required("lease", "count")
local FOR <const> = { for_ = "duration" }
local MEMBER_CHANGE <const> = { role = { choices = { "voter", "reader" } }, dry_run = "boolean" }

M.rows = {
  { name = "help", takes = { optional("command", "string") }, example = "help('kv.put')", completes = "command",
    prints = true, summary = "Lists all commands, or explains one of them", returns = "nothing",
    help = "With the name of a group, as in help('raft'), the command explains all commands of the group." },
  { name = "apropos", takes = { required("word", "string") },
    example = "apropos('snapshot')", columns = { "command", "summary" },
    summary = "Finds commands whose help contains a word", returns = "a list of records",
    help = "The search is case-insensitive." },

  { name = "status", takes = { optional("which", { choices = { "all" } }) },
    run = status, example = "status()", columns = STATUS_COLUMNS,
    summary = "Shows the state of this node, or of all nodes",
    returns = "a record; with 'all' a list of records, one per member",
    help = "lag: the number of committed entries that are not applied yet. With 'all', the console asks every member "
      .. "over HTTP, with a timeout of one second. response: ok, or why the member did not respond. trails_leader_by: "
      .. "the number of entries of the leader's log that a member lacks. The command works without a leader." },
  { name = "health", takes = {}, run = health, example = "health()",
    columns = { "ready", "reason", "behind", "next_action" },
    summary = "Shows whether this node is ready to serve, as GET /readyz does",
    returns = "a record with the field ready; if ready is false, also the reason, the number of missing entries, "
      .. "and what to do",
    help = "The command works without a leader." },
  { name = "ping", takes = {}, run = ping, example = "ping()",
    columns = { "id", "role", "term", "leader_id", "cluster", "members", "address", "pid", "version" },
    summary = "Shows the id, role and address of this node", returns = "a record",
    help = "cluster: the ids of all members." },
  { name = "who", takes = {}, run = who, example = "who()", columns = { "user", "pid", "since_ms" },
    summary = "Lists the consoles that are attached to this node", returns = "a list of records",
    help = "Each console sends its user and pid; the node does not check them." },

  { name = "lease.grant", takes = { required("ttl", "duration") }, writes = true, example = "lease.grant('1m')",
    columns = { "lease", "ttl_ms" }, summary = "Creates a lease",
    returns = "a record with the number of the lease and its TTL",
    help = "kv.put(key, value, {lease=}) adds keys to the lease. These keys are deleted when the lease ends." },
  { name = "lease.get", takes = { LEASE }, example = "lease.get(1)",
    columns = { "lease", "ttl_ms", "expires_in_ms", "keys_count", "keys" }, summary = "Shows a lease",
    returns = "a record; nil if the lease does not exist",
    help = "keys: the first 100 keys of the lease. keys_count: the total number of its keys." },
  { name = "lease.renew", takes = { LEASE }, writes = true, example = "lease.renew(lease.grant('1m').lease)",
    columns = { "lease", "ttl_ms" }, summary = "Renews a lease for its whole TTL",
    returns = "a record with the number of the lease and its TTL",
    help = "The command fails if the lease has already ended." },
  { name = "lease.release", takes = { LEASE }, writes = true, example = "lease.release(lease.grant('1m').lease)",
    columns = { "deleted" }, summary = "Ends a lease and deletes its keys",
    returns = "a record with the number of deleted keys", help = "" },
  { name = "ops.get", takes = { ID }, example = "ops.get('n1-6f1d0c2b9a3e4857-1')",
    summary = "Shows the result of an asynchronous write", returns = "a record; nil if the id is unknown or expired",
    help = "ready: whether the result is known. The command sends GET /ops/{id}." },
  { name = "sessions", takes = { optional("prefix", "word") }, run = sessions, example = "sessions()",
    columns = { "client_id", "last_seq", "last_index", "reply", "deleted" },
    summary = "Lists the last write of each client, which the cluster stores so that a retry is not applied twice",
    returns = "a list of at most 1000 records",
    help = "The list is sorted by client_id. reply: the result of the write with the sequence number last_seq. A "
      .. "retry of this write gets the same result. For the sessions of Consul's API, see consul.sessions." },
  { name = "consul.sessions", takes = {}, example = "consul.sessions()",
    columns = { "session", "name", "node", "ttl", "lock_delay_ms", "behavior", "created" },
    summary = "Lists the sessions of Consul's API", returns = "a list of records, oldest first",
    help = "A session ends after twice its ttl without a renewal. behavior: whether its keys are then released or "
      .. "deleted. A token without admin rights sees only the sessions that it may use." },
  { name = "consul.locks", takes = { optional("prefix", "string") }, example = "consul.locks('service/')",
    columns = CONSUL_KEY_COLUMNS, summary = "Lists the keys that a session of Consul's API holds",
    returns = "a list of records, as consul.key returns them",
    help = "The command reads all keys and values with the prefix, so give a prefix if the store is large." },
  { name = "consul.key", takes = { required("key", "string") }, example = "consul.key('greeting')",
    columns = CONSUL_KEY_COLUMNS,
    summary = "Shows the holder and the flags of a key", returns = "a record; nil if the key does not exist",
    help = "session and name: the holder, if there is one. flags is a string, because it has 64 bits." },

  { name = "cluster", takes = {}, example = "cluster()", columns = MEMBER_COLUMNS,
    summary = "Lists the members of the cluster", returns = "a list of records",
    help = "role: voters elect the leader and acknowledge writes. A learner becomes a voter when it has caught up. A "
      .. "reader never votes. number: the number that identifies the data directory of the member." },
  { name = "cluster.add", takes = { ID, required("address", "endpoint"), with(MEMBER_CHANGE) }, writes = true,
    example = "cluster.add('n4', '10.0.0.4:7000', { dry_run = true })", columns = MEMBER_COLUMNS,
    summary = "Adds a member", returns = "the members after the change",
    help = "Start the new node with --join before you call this command. Unless it is a reader, the node becomes a "
      .. "voter when it has caught up. " .. DRY_RUN },
  { name = "cluster.set", takes = { ID, with(MEMBER_CHANGE, { address = "endpoint" }) },
    writes = true, completes = "node",
    example = "cluster.set('n2', { role = 'reader', dry_run = true })", columns = MEMBER_COLUMNS,
    summary = "Changes the address or the role of a member", returns = "the members after the change",
    help = "role: 'voter' or 'reader'. " .. DRY_RUN },
  { name = "cluster.remove", takes = { ID, with { dry_run = "boolean" } }, writes = true, completes = "node",
    example = "cluster.remove('n2', { dry_run = true })", columns = MEMBER_COLUMNS,
    summary = "Removes a member", returns = "the members after the change",
    help = "The leader refuses the change if it cannot reach a majority of the remaining voters. " .. DRY_RUN },

  { name = "token.list", takes = {}, example = "token.list()",
    columns = { "id", "grants", "admin", "expires_in_ms", "old_secret_expires_in_ms" },
    summary = "Lists the access tokens", returns = "a list of records, without secrets",
    help = "A node started with --tokens refuses requests without a token." },
  { name = "token.create", takes = { ID, with(client.TOKEN) }, writes = true,
    example = "token.create('app', { grants = { ['app/'] = 'rw', ['conf/'] = 'r' } })", columns = { "id", "secret" },
    summary = "Creates an access token",
    returns = "a record with the id and the secret of the token; the secret is shown only once",
    help = "grants: a table that maps a prefix to the rights (r, w or rw) for all keys with this prefix. The prefix "
      .. "'' means all keys. admin=true: all rights, also for members, tokens and backups." },
  { name = "token.rotate", takes = { ID, with { expires_in_ms = "integer" } },
    writes = true, example = "token.rotate('app')",
    columns = { "id", "secret" }, summary = "Creates a new secret for a token",
    returns = "a record with the id and the new secret", help = "The old secret is valid for another hour." },
  { name = "token.remove", takes = { ID }, writes = true, example = "token.remove('app')",
    summary = "Removes an access token", returns = "the remaining tokens", help = "Its secrets become invalid." },
  { name = "token.reset", takes = { ID }, writes = true, example = "token.reset('ops')",
    columns = { "id", "secret" }, summary = "Creates an admin token, and removes all other tokens",
    returns = "a record with the id and the secret of the only remaining token",
    help = "Use this command after the secret of an admin token has leaked. All old secrets become invalid at once." },

  { name = "raft.peers", takes = {}, run = raft_peers, example = "raft.peers()",
    columns = { "id", "address", "role", "match_index", "next_index", "inflight", "last_contact_ms",
      "trails_leader_by" },
    summary = "Lists the members of the cluster, and how much of the leader's log each has",
    returns = "a list of records",
    help = "Only the leader knows the progress of the members. At other nodes, match_index and the following "
      .. "columns are empty." },
  { name = "raft.log", takes = { optional("from", "index"), optional("to", "index") },
    run = raft_log, example = "raft.log(1, 10)",
    columns = { "index", "term", "op", "key", "value", "expected", "entries", "keys", "cluster", "members", "client_id",
      "seq" },
    summary = "Shows entries of this node's log", returns = "a list of at most 1000 records",
    help = "Without from, the command shows the last 20 entries. The node removes old entries from its log after a "
      .. "snapshot." },
  { name = "raft.timers", takes = {}, run = raft_timers, example = "raft.timers()",
    columns = { "heartbeat_ms", "election_ms", "leader_silent_ms", "campaign_in_ms" },
    summary = "Shows the timing of heartbeats and elections", returns = "a record",
    help = "leader_silent_ms: time since the last message of the leader. campaign_in_ms: time until this node starts "
      .. "an election if the leader stays silent. Both are 0 at the leader." },
  { name = "raft.votes", takes = {}, run = raft_votes, example = "raft.votes()",
    columns = { "term", "role", "voted_for", "granted", "needed" },
    summary = "Shows the votes that this node has cast and received in the current term", returns = "a record",
    help = "granted: the members that voted for this node. needed: the number of votes required to win an election." },
  { name = "raft.snapshot", takes = {}, writes = true, run = raft_snapshot, example = "raft.snapshot()",
    columns = { "snapshot_index" }, summary = "Takes a snapshot of this node's state now",
    returns = "a record with the last index that the snapshot covers",
    help = "The console waits until the snapshot is on disk." },
  { name = "raft.transfer", takes = { ID }, writes = true, run = raft_transfer, example = "raft.transfer('n2')",
    completes = "node", columns = { "leader_id", "term" }, summary = "Transfers the leadership to another member",
    returns = "a record with the new leader and its term",
    help = "The command works only at the leader. The console waits up to five seconds for the other member to "
      .. "become the leader." },

  { name = "config", takes = {}, run = config_show, example = "config()",
    columns = { "name", "value", "live", "default" }, summary = "Lists the options of this node",
    returns = "a list of records", help = "live: config.set can change the option while the node runs." },
  { name = "config.set", takes = { required("name", "string"), required("value", "any") },
    writes = true, run = config_set, completes = "option",
    example = "config.set('log_level', 'warn')", columns = { "name", "old", "new", "survives_restart" },
    summary = "Changes an option while the node runs", returns = "a record with the old and the new value",
    help = "The change is lost when the node restarts, because the configuration file stays the same." },
  { name = "log.level", takes = { required("level", "string"), with(FOR) },
    writes = true, run = log_level, completes = "level",
    example = "log.level('debug', { for_ = '5m' })", columns = { "old", "new", "for_ms" },
    summary = "Sets the log level", returns = "a record with the old and the new level",
    help = "With for_, the node restores the old level after this time. Levels: debug, info, warn, error." },
  { name = "log.tail", takes = { with { grep = "pattern", lines = "count" } },
    run = log_tail, example = "log.tail { lines = 5 }",
    prints = true, summary = "Prints the newest lines of the log", returns = "nothing",
    help = "grep is a Lua pattern. lines is 20 by default. The node keeps about a thousand lines in memory." },

  { name = "fault.link", takes = { PEER, with(bindings.LINK_FAULTS, FOR) },
    writes = true, faults = true, run = fault_link, completes = "node", columns = FAULT_COLUMNS,
    example = "fault.link('n2', { cut = true, for_ = '1s' })", returns = "a record with the fault and its duration",
    summary = "Delays, drops, duplicates or reorders the messages from this node to another member",
    help = "drop, dup and reorder are probabilities from 0 to 1. " .. ENDS },
  { name = "fault.drop_next",
    takes = { PEER, optional("type", { choices = bindings.MESSAGE_TYPES }), optional("count", "count"), with(FOR) },
    writes = true, faults = true,
    run = fault_drop_next, completes = "node", columns = FAULT_COLUMNS,
    example = "fault.drop_next('n2', 'append', 1, { for_ = '1s' })",
    returns = "a record with the fault and its duration",
    summary = "Drops the next messages from this node to another member",
    help = "type: append, vote_reply, install, ..., or any (default). count: the number of messages (default: 1). "
      .. ENDS },
  { name = "fault.hold", takes = { PEER, with(FOR) }, writes = true, faults = true, run = fault_hold,
    completes = "node", columns = FAULT_COLUMNS, example = "fault.hold('n2', { for_ = '1s' })",
    returns = "a record with the fault and its duration",
    summary = "Holds back the messages from this node to another member", help = ENDS },
  { name = "fault.release", takes = { PEER }, writes = true, faults = true, run = fault_release, completes = "node",
    example = "fault.release('n2')", returns = "true", summary = "Delivers the messages that fault.hold held back",
    help = "" },
  { name = "fault.disk", takes = { required("options", with(bindings.DISK_FAULTS, FOR).kind) }, writes = true,
    faults = true, run = fault_disk, columns = FAULT_COLUMNS, example = "fault.disk { slow_ms = 1, for_ = '1s' }",
    returns = "a record with the fault and its duration", summary = "Makes the disk of this node full, slow or faulty",
    help = "slow_ms: the delay of each sync. fail_sync: the syncs fail, so the node exits. torn_next: a part of the "
      .. "last write survives fault.lose_power(). " .. ENDS },
  { name = "fault.get", takes = {}, faults = true, run = function(context) return context.node:faults() end,
    example = "fault.get()", summary = "Shows the faults of this node, and how often each took effect",
    returns = "a record", help = "" },
  { name = "fault.heal", takes = {}, writes = true, faults = true, run = fault_heal, example = "fault.heal()",
    summary = "Ends all faults now", returns = "the number of faults that were active", help = "" },
  { name = "fault.lose_power", takes = {}, writes = true, faults = true, run = fault_lose_power,
    example = "fault.lose_power()", summary = "Simulates a power cut of this node", returns = "never",
    help = "All changes that were not synced to disk are undone, and the process kills itself." },

  { name = "node.restart", takes = {}, writes = true, run = node_restart, example = "node.restart()",
    summary = "Stops this node cleanly and starts it again", returns = "true, before the node stops",
    help = "The node keeps its process id, arguments and environment. If the program file was replaced, the new "
      .. "program runs." },
  { name = "node.stop", takes = {}, writes = true, run = node_stop, example = "node.stop()",
    summary = "Stops this node cleanly, as SIGTERM does", returns = "true, before the node stops",
    help = "A leader first transfers its leadership. The node waits up to 1.5 seconds in total for the transfer and "
      .. "the requests in flight." },
}

local KEYS_POSITION <const> = 7 -- in the help, the commands for keys follow `who`
for i, row in ipairs(key_rows) do table.insert(M.rows, KEYS_POSITION + i - 1, row) end

M.by_name = {}
for _, row in ipairs(M.rows) do M.by_name[row.name], row.arguments = row, signature.text(row.takes) end

-- ---- running commands ----

--- Returns an error as text, without its position in the Lua files of kvserver.
-- @param why an error value
-- @treturn string
function M.reason(why)
  local text <const> = mistake.text_of(why) or tostring(why):gsub("^[^%s:]+%.lua:%d+: ", "")
  return text:match "^bad argument #%d+ to '.-' %((.*)%)$" or text
end

local function log_command(context, fields)
  if context.config.tokens then return log.audit(fields.why and "command_failed" or "command", fields) end
  if not fields.why then log.write("warn", "admin", "command", fields) end
end

-- In JSON, null means that an argument or an option is absent.
local function without_nulls(value)
  if value == json.null then return nil end
  if type(value) ~= "table" then return value end
  local copy <const> = {}
  for name, item in next, value do
    if item ~= json.null then copy[name] = item end
  end
  return copy
end

--- Runs a command. Raises an error if the command fails.
-- @param context the result of M.context. The field `connection` is the connection of the request
-- @param name the name of the command
-- @tparam ?table list the arguments, decoded from JSON
-- @return a value that can be written as JSON
function M.run(context, name, list)
  if list == json.null then list = nil end
  if list ~= nil and (type(list) ~= "table" or #list == 0 and next(list)) then error("args: expected an array", 0) end
  if name == "attach" then return attach(context, table.unpack(list or {})) end
  if type(name) ~= "string" then error("do: expected the name of a command", 0) end
  local former <const> = released.admin_commands[name]
  if former then return former(function(...) return M.run(context, ...) end, list) end
  local row <const> = M.by_name[released.command_name(name)]
  if not row then
    error(("do: unknown command %q%s"):format(name, mistake.suggestion(name, values.sorted_keys(M.by_name))), 0)
  end
  if not row.run then error(row.name .. ": only the console has this command; use the HTTP API", 0) end
  if row.faults and not context.config.enable_faults then
    error("faults are not enabled: the node was started without --enable-faults", 0)
  end
  local arguments <const> = { n = #(list or {}) }
  for i, value in ipairs(list or {}) do arguments[i] = without_nulls(value) end
  local problem <const> = signature.problem(row.takes, table.unpack(arguments, 1, arguments.n))
  if problem then error(problem, 0) end
  if not row.writes then return row.run(context, table.unpack(arguments, 1, arguments.n)) end
  -- The command is logged before it runs, because it may end the process.
  local connection <const> = context.connection
  local fields <const> = {
    ["do"] = row.name, args = json.encode(json.array(list or {})),
    user = connection.console and connection.console.user, uid = connection.uid, pid = connection.pid,
  }
  log_command(context, fields)
  local ok <const>, result = pcall(row.run, context, table.unpack(arguments, 1, arguments.n))
  if ok then return result end
  fields.why = M.reason(result)
  log_command(context, fields)
  error(result, 0)
end

return M
