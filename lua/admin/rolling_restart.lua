--- Restarts the nodes of a cluster one after the other, while the cluster serves requests:
--
--     kvserver --console n1.data -f rolling_restart.lua [TARGET...]
--
-- A TARGET is the data directory or admin socket of a node on this machine. Without a TARGET, the script restarts all
-- members of the cluster that the console is attached to. All members must then run on this machine. After each
-- restart, the script waits until the node is ready and has caught up. The leader is restarted last, and transfers its
-- leadership before it stops. The script stops at the first problem.
--
-- Before the first restart, the script checks that the options of each member on this machine name another member. A
-- member without such an option would not start again.
--
-- During the restarts, a client keeps writing to a key of its own, and deletes this key at the end. The script reports
-- the longest time without an acknowledged write, and how many writes failed.
local addresses = require "kvserver.node.addresses"
local client = require "kvserver.client"
local mistake = require "kvserver.base.mistake"
local options = require "kvserver.node.options"
local task = require "kvserver.task"
local uv = require "luv"

local HEALTHY_MS <const> = 20000 -- timeout for all members to agree on a leader, and for each node to become ready
local RESTART_STEP_MS <const> = 60000 -- timeout for each step after a restart: responding, becoming ready, catching up
local ATTEMPT_MS <const> = 1000 -- timeout of a write at one member, before the client tries the next member
local WRITE_MS <const> = 15000 -- timeout of a write with all its attempts
local PAUSE_MS <const> = 5 -- pause between two writes

local function say(format, ...)
  io.stderr:write(format:format(...), "\n")
end

local function fail(format, ...)
  error(format:format(...), 0)
end

-- Calls `f` like pcall, but cancels the call after the timeout. Commands have no timeout of their own, so they would
-- wait forever for a node that hangs.
local function pcall_within(timeout_ms, f)
  local returned <const> = task.event()
  local call <const> = task.spawn(function() returned:set(pcall(f)) end)
  local _ <close> = setmetatable({}, { __close = function() call:cancel() end })
  local results <const> = table.pack(returned:wait(timeout_ms))
  if not results[1] then return false, "a node does not respond" end
  return table.unpack(results, 2, results.n)
end

-- Calls a function that sends commands, and returns its first result. Fails if the node does not respond in time.
local function ask(what, f)
  local ok <const>, result = pcall_within(HEALTHY_MS, f)
  if not ok then fail("%s: %s", what, result) end
  return result
end

-- Waits until `condition` returns a true value. While the condition does not hold, the function `condition` returns nil
-- or false, and a message. If its third result is true, the wait fails at once. An error raised by `condition` does not
-- end the wait, because the admin socket is closed while a node restarts.
local function wait(what, timeout_ms, condition)
  local why, hopeless = "timeout", false
  local function holds()
    local ok <const>, result, problem, for_good = pcall_within(timeout_ms, condition)
    why = not ok and tostring(result) or problem or why
    hopeless = ok and not result and for_good
    return ok and result or hopeless
  end
  local result <const> = task.wait_until(holds, timeout_ms)
  if hopeless then fail("gave up waiting until %s: %s", what, why) end
  return result or fail("timeout after %d s while waiting until %s: %s", timeout_ms // 1000, what, why)
end

-- ---- choosing the nodes ----

-- Asks a node for the members. Returns a list of {id =, address =}, and a text that identifies the cluster.
local function members_of(commands)
  local list, names = {}, {}
  for i, row in ipairs(ask("cannot list the members", commands.raft.peers)) do
    list[i] = { id = row.id, address = row.address }
    names[i] = row.id .. "=" .. row.address
  end
  return list, table.concat(names, ",")
end

-- Returns a table id -> admin socket, for the members on this machine. Recognizes the cluster by its list of members
-- with their addresses, because a different cluster may use the same ids.
local function find_sockets(peers)
  local found <const> = {}
  for _, node in ipairs(nodes()) do
    if node.peers == peers then found[node.id] = node.path end
  end
  return found
end

-- Returns the admin sockets of all members, which must run on this machine.
local function all_sockets(members, found)
  local targets, missing = {}, {}
  for _, member in ipairs(members) do
    targets[#targets + 1] = found[member.id]
    if not found[member.id] then missing[#missing + 1] = member.id end
  end
  if #missing > 0 then
    fail("cannot find %s: each member must run on this machine, and this user must have access to its admin socket. "
      .. "To restart only some members, give their data directories as arguments", table.concat(missing, ", "))
  end
  return targets
end

-- Connects to all targets. Returns a table id -> {id =, path =, commands =}.
local function attach_all(targets, peers)
  local attached <const> = {}
  for _, target in ipairs(targets) do
    local there <const> = connect(target)
    if select(2, members_of(there)) ~= peers then
      fail("%s: this is a node of another cluster; expected a node of the cluster that the console is attached to",
        target)
    end
    attached[there.about.id] = { id = there.about.id, path = target, commands = there }
  end
  return attached
end

-- ---- the options of the nodes ----

-- Returns the options with which a node runs, in the form of kvserver.node.config.
local function options_of(id, commands)
  local running <const> = {}
  for _, row in ipairs(ask("cannot read the options of " .. id, commands.config)) do running[row.name] = row.value end
  running.peers = running.peers and options.by_key.peers.parse(running.peers)
  return running
end

-- Fails if a member would refuse to start with its options. Only the admin socket shows the options of a node.
local function check_options(members, attached, found)
  local problems <const> = {}
  for _, member in ipairs(members) do
    local id <const> = member.id
    local commands <const> = attached[id] and attached[id].commands or found[id] and connect(found[id])
    if commands then
      problems[#problems + 1] = addresses.check_others(members, options_of(id, commands))
      if not attached[id] then commands.close() end
    else
      say("cannot check that %s has --join or --peers, because its admin socket is not on this machine", id)
    end
  end
  if not problems[1] then return end
  fail("no node was restarted. First correct the options of each of these members, and restart it by hand, one at a "
    .. "time:\n%s", table.concat(problems, "\n"))
end

-- ---- the state of the nodes ----

-- Returns the id of the leader if all members respond and agree on the leader; otherwise nil and a message.
local function agreed_leader(commands)
  local rows <const> = commands.status "all"
  local leader
  for _, row in ipairs(rows) do
    if row.response ~= "ok" then return nil, ("%s does not respond: %s"):format(row.id, row.response) end
    if not row.leader_id or row.leader_id == "" then return nil, row.id .. " knows no leader" end
    if leader and row.leader_id ~= leader then return nil, "the members do not agree on a leader" end
    leader = row.leader_id
  end
  return leader
end

local function wait_healthy(attached, commands)
  local leader <const> = wait("the cluster is healthy", HEALTHY_MS, function() return agreed_leader(commands) end)
  for id, node in pairs(attached) do
    wait(id .. " is ready", HEALTHY_MS, function()
      local health <const> = node.commands.health()
      return health.ready, health.reason
    end)
  end
  return leader
end

-- ---- restarting ----

-- Waits until the node has restarted, and connects to it. A restart does not change the process id, so only `uptime_ms`
-- shows whether the node has restarted.
local function reconnect(node, pid, since_ms)
  return wait(node.id .. " is back", RESTART_STEP_MS, function()
    if not uv.kill(pid, 0) then return nil, "its process has ended; see its log", true end
    local there <const> = connect(node.path)
    if there.status().uptime_ms <= task.now_ms() - since_ms then return there end
    there.close()
    return nil, "it has not stopped yet"
  end)
end

local function restart(node)
  local start_ms <const>, pid = task.now_ms(), node.commands.about.pid
  ask("cannot restart " .. node.id, node.commands.node.restart)
  node.commands.close()
  node.commands = reconnect(node, pid, start_ms)
  local there <const> = node.commands
  wait(node.id .. " is ready", RESTART_STEP_MS, function()
    local health <const> = there.health()
    return health.ready, health.reason
  end)
  wait(node.id .. " has caught up", RESTART_STEP_MS, function()
    local lag
    for _, row in ipairs(there.status "all") do
      if row.id == node.id then lag = row.trails_leader_by end
    end
    return lag == 0, ("it lacks %s entries of the leader's log"):format(lag or "an unknown number of")
  end)
  say("%s is back and ready after %d ms", node.id, task.now_ms() - start_ms)
end

-- ---- the client ----

local function keep_writing(probe)
  local last_ms = task.now_ms()
  while not probe.over do
    local response <const> = probe.client:put(probe.key, tostring(probe.writes))
    local now_ms <const> = task.now_ms()
    probe.longest_ms = math.max(probe.longest_ms, now_ms - last_ms)
    if response and response.ok then
      probe.writes, last_ms = probe.writes + 1, now_ms
    else
      probe.failed = probe.failed + 1
    end
    task.sleep(PAUSE_MS)
  end
end

local function start_probe(members)
  local name <const>, endpoints = ("rolling_restart/%d-%d"):format(uv.os_getpid(), uv.hrtime()), {}
  for i, member in ipairs(members) do endpoints[i] = member.address end
  local how <const> = { client_id = name, timeout_ms = ATTEMPT_MS, retry_ms = WRITE_MS }
  for option, value in pairs(access) do how[option] = value end
  local probe <const> = {
    key = name, writes = 0, failed = 0, longest_ms = 0, client = client.connect(table.concat(endpoints, ","), how),
  }
  probe.task = task.spawn(keep_writing, probe)
  return setmetatable(probe, { __close = function()
    probe.over = true
    probe.task:join()
    probe.client:delete(name)
    probe.client:close()
  end })
end

-- ---- the script ----

if not about then
  mistake.raise "rolling_restart.lua needs a console: kvserver --console TARGET -f rolling_restart.lua"
end
local members <const>, peers <const> = members_of { raft = raft }
local sockets <const> = find_sockets(peers)
local attached <const> = attach_all(#arg > 0 and arg or all_sockets(members, sockets), peers)
local first_leader <const> = wait_healthy(attached, { status = status })
check_options(members, attached, sockets)
local followers, order = {}, {}
for id in pairs(attached) do
  if id ~= first_leader then followers[#followers + 1] = id end
end
table.sort(followers)
table.move(followers, 1, #followers, 1, order)
if attached[first_leader] then order[#order + 1] = first_leader end
say("%d members, the leader is %s; restarting %s", #members, first_leader, table.concat(order, ", "))

local report <const> = { restarted = 0 }
do
  local probe <close> = start_probe(members)
  for _, id in ipairs(order) do
    local node <const> = attached[id]
    wait_healthy(attached, node.commands)
    restart(node)
    report.restarted = report.restarted + 1
  end
  wait_healthy(attached, attached[order[#order]].commands)
  report.writes, report.retries, report.failed = probe.writes, probe.client.retries, probe.failed
  report.longest_without_a_write_ms = probe.longest_ms
end
return setmetatable(report, {
  columns = { "restarted", "longest_without_a_write_ms", "writes", "retries", "failed" },
})
