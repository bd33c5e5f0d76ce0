--- The world "external": each node is a process of another server, which a description (kvserver.servers) knows how to
-- start and to ask. All faults come from outside: signals, relays between the nodes, and a watch of their syncs.
-- kvserver.world lists the functions of all worlds.
--
-- What the server or this world cannot do skips the scenario. That includes reading a field that the server has not
-- reported, because two missing values would compare as equal.
local arguments = require "kvserver.base.arguments"
local bypass = require "kvserver.world.external.bypass"
local diagnosis = require "kvserver.world.external.diagnosis"
local disks = require "kvserver.world.external.disks"
local failure = require "kvserver.world.failure"
local files = require "kvserver.base.files"
local free_ports = require "kvserver.world.free_ports"
local leaders = require "kvserver.world.external.leaders"
local misfits = require "kvserver.world.external.misfits"
local mistake = require "kvserver.base.mistake"
local process = require "kvserver.process"
local processes = require "kvserver.world.processes"
local real = require "kvserver.world.real"
local relays = require "kvserver.world.external.relays"
local requests = require "kvserver.world.external.requests"
local servers = require "kvserver.servers"
local socket_owners = require "kvserver.world.socket_owners"
local statuses = require "kvserver.world.external.statuses"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"
local worlds = require "kvserver.world"

local M = {}

local World = setmetatable({}, { __index = real.World })
World.__index = World

local HOST <const> = "127.0.0.1" -- a server that takes only a port listens here, too
local POLL_MS <const> = 20
local START_WITHIN <const> = "10s"
local END_MS <const>, CONNECT_MS <const> = 10000, 2000
local OUTLIVE_MS <const> = 1000 -- how long a server outside its command may take to follow a kill
local DRIFT_MS_MAX <const> = 10
local LOG_BYTES_MAX <const> = 256 << 20 -- for each start of a node
-- The options of a scenario that say what it wants, and not how kvserver does it.
local PORTABLE <const> = { snapshot_threshold = true, segment_bytes = true }
local ENVIRONMENT <const> = {
  http_proxy = false, HTTP_PROXY = false, https_proxy = false, HTTPS_PROXY = false, all_proxy = false,
  ALL_PROXY = false, PYTHONUNBUFFERED = "1", -- the output of a node that is killed would be lost
}
local ONLY_FROM_KVSERVER <const> = { index = true, modified = true, created = true, deleted = true, replay = true }

local function lacks_watch(_, world)
  return world.disks.why_not
end

-- A feature -> a function that gets the description and the world, and returns why the server lacks the feature.
local LACKS <const> = {
  restart = function(server) return server.memory and "its description has `memory = true`" end,
  wipe = function(server) return not server.wipe and "its description lacks `wipe = true`" end,
  deduplication = function(server) return not server.deduplicates and "its description lacks `deduplicates = true`" end,
  linearizable_reads = function(server) return server.reads == "stale" and 'its description has `reads = "stale"`' end,
  local_reads = function(server) return not server.local_get and "its description has no function `local_get`" end,
  kv_api = function(server) return not server.kv_api and "the server has another HTTP API" end,
  lose_unsynced = lacks_watch, ["disk.slow"] = lacks_watch,
}

-- ---- opening a world ----

local function check_spec(spec)
  local function skip(text, ...) failure.raise { skipped = text:format(...) } end
  for _, key in ipairs(values.sorted_keys(spec.config or {})) do
    if not PORTABLE[key] then skip("config.%s is an option of kvserver, which another server does not have", key) end
  end
  if (spec.founders or spec.nodes) < spec.nodes then skip "the members of another server cannot be changed" end
end

-- Gives each node its ports, and opens their relays.
local function place_nodes(self)
  local further <const> = self.server.ports or {}
  local names <const> = values.sorted_keys(further)
  local has_ports <const>, reserved <const> = pcall(free_ports.reserve, #self.ids * (#names + 1) * 2)
  if has_ports then self.reserved = reserved else self.relays.failure = reserved end -- no node starts after a failure
  local function next_port() return has_ports and table.remove(reserved) or 0 end
  local function place(id, how)
    local port <const> = { host = HOST, port = next_port() }
    port.address = how.same_port and self.host .. ":" .. port.port or HOST .. ":" .. next_port()
    self.relays:open(id, port, how.udp)
    return port
  end
  for _, id in ipairs(self.ids) do
    local node <const> = place(id, {})
    node.id, node.data, node.ports, node.peers = id, self:data_of(id), {}, {}
    node.snapshot_threshold = (self.config.snapshot_threshold or 0) > 0 and self.config.snapshot_threshold or nil
    for _, name in ipairs(names) do node.ports[name] = place(id, further[name]) end
    self.nodes[id], self.addresses[id] = node, HOST .. ":" .. node.port
  end
  -- A peer shows only its relays, so that no command can bypass them.
  for _, id in ipairs(self.ids) do
    local peer <const> = { id = id, address = self.nodes[id].address, ports = {} }
    for name, port in pairs(self.nodes[id].ports) do peer.ports[name] = { address = port.address } end
    for other, node in pairs(self.nodes) do node.peers[#node.peers + 1] = other ~= id and peer or nil end
  end
end

--- Returns the programs of the nodes that are not down.
-- @treturn {table,...}
function World:running_programs()
  local running <const> = {}
  for _, id in ipairs(self.ids) do running[#running + 1] = self.programs[id] end
  return running
end

local function new_relays(self)
  local function node_of(found) return found and found.program.id end
  local function has_port(id, port)
    return self.programs[id] and socket_owners.listening_ports(self.programs[id])[port]
  end
  return relays.new(function(tcp) return node_of(socket_owners.find(self:running_programs(), tcp)) end,
    function(port) return node_of(socket_owners.find_udp(self:running_programs(), port)) end, has_port)
end

--- Opens a world. Does not start any node.
-- @tparam table spec the argument of kvserver.world.open
-- @return the world
function M.open(spec)
  if not spec.server then mistake.raise "the world external needs a server: use --server, or KVSERVER_SERVER" end
  local server <const> = servers.find(spec.server)
  check_spec(spec)
  local self <const> = real.open(World, spec, { name = "external", poll_ms = POLL_MS })
  self.server, self.nodes, self.commands, self.faults_count = server, {}, {}, 0
  self.programs = {} -- id -> id, processes, is_starting, is_paused and code (after its end), while the node is not down
  self.ending = {} -- the set of the nodes that are down, but not cleaned up yet
  self.log_start = {} -- id -> the size that the log file had when the node last started
  self.changes_count = {} -- id -> how often the node has started, ended, paused or resumed
  for _, id in ipairs(self.ids) do self.changes_count[id] = 0 end
  self.env = {}
  for _, part in ipairs { ENVIRONMENT, server.env or {} } do
    for name, value in pairs(part) do self.env[name] = value end
  end
  self.requests_of_server, self.statuses = requests.new(self), statuses.new(self)
  self.relays, self.bypass, self.disks = new_relays(self), bypass.new(self), disks.new(self)
  local ok <const>, why <const> = pcall(place_nodes, self)
  if ok then return self end
  self:close()
  error(why, 0)
end

-- ---- features and verdicts ----

function World:can(feature)
  local why <const> = LACKS[feature] and LACKS[feature](self.server, self)
  if why then return false, why end
  return real.World.can(self, feature)
end

function World:has_operation(name)
  return self.server[name] and true or false
end

--- Skips the scenario, even if it catches the error.
-- @tparam string why
function World:skip(why)
  self:fail { skipped = why }
  failure.raise { skipped = why }
end

--- Ends the scenario, because the description does not fit the server.
-- @tparam string id the node that shows it
-- @tparam string field the field to change
-- @tparam string what what has happened
function World:refuse_description(id, field, what)
  self.misfit = self.misfit or misfits.message(self, id, field, what)
  self:fail { failed = self.misfit }
  failure.raise { failed = self.misfit }
end

function World:guard(result)
  return setmetatable(result, { __index = function(_, name)
    if ONLY_FROM_KVSERVER[name] and not mistake.is_own(debug.getinfo(2, "S").source) then
      self:skip(("the response of this server has no `%s`"):format(name))
    end
  end })
end

World.doubt, World.review = diagnosis.doubt, diagnosis.review

--- Looks for what the requests of a run would hide, once. Its tasks must have ended.
-- @tparam boolean has_failed
function World:conclude(has_failed)
  if self.ended_ms then return end
  self.ended_ms = self:now()
  if self.misfit then return end
  local errors <const> = self.requests_of_server.errors
  self.requests_of_server.errors = {}
  if has_failed then self.statuses:conclude() end
  self.bypass:conclude(has_failed)
  self.requests_of_server.errors, self.misfit = errors, nil -- the errors of these requests explain nothing
end

function World:run(f)
  local ok <const>, why <const>, trace <const> = real.World.run(self, f)
  if not (type(why) == "table" and why.skipped) then self:conclude(not ok) end
  return ok, why, trace
end

-- ---- requests ----

function World:operate(id, op, timeout_ms)
  self.has_read = self.has_read or op.is_read and op.read ~= "stale"
  self.needs_leader = self.needs_leader or not op.is_read
  self.last_operator = coroutine.running()
  local response <const>, why = self.requests_of_server:operate(id, op, timeout_ms)
  self.has_acknowledged = self.has_acknowledged or not op.is_read and response and response.ok
  return response and self:guard(response), why
end

-- A client may wait for a leader, so without the function `ready`, its server is ready as soon as it listens.
local function is_ready(self, id)
  if self:state(id) ~= "up" or self.programs[id].is_starting then return false end
  if self.server.ready then
    local results <const> = self.requests_of_server:call(id, "ready")
    return results and results[1] and true or false
  end
  return self.requests_of_server.channel.may_wait_for_leader or self:answers(id)
end

function World:ready(id)
  if not is_ready(self, id) then return false end
  self.disks:note_ready(id)
  return true
end

--- Returns whether a node answers a read, even with an error.
-- @tparam string id
-- @treturn boolean
function World:answers(id)
  local asked_ms <const> = self:now()
  self.requests_of_server:call(id, "get", nil, { key = "ready" })
  return (self.requests_of_server.channel.answered_ms[id] or -1) >= asked_ms
end

--- Returns the status of a node. The program reads optional fields with rawget, because a missing field skips.
function World:status(id)
  local starts <const> = self.starts[id]
  local status <const> = self:state(id) == "up" and self.statuses:get(id) or nil
  if self.recorder then self.recorder:status(id, status and status.role and status) end
  if not status then return nil end
  status.id, status.starts = id, starts
  return setmetatable(status, { __index = function(_, name)
    if type(name) == "string" then self:skip(("the status of this server has no `%s`"):format(name)) end
  end })
end

World.full_status = World.status

--- Returns the results of `known` in kvserver.world.external.leaders.
function World:leader()
  local id <const>, term <const>, is_outdated <const> = leaders.known(self)
  self.last_leader = id or self.last_leader
  return id, term, is_outdated
end

--- Returns the id and the term of the leader that can commit.
-- @tparam {string,...} among the nodes that may get a write for this
function World:working_leader(among)
  local id <const>, term <const> = leaders.working(self, among)
  self.needs_leader, self.last_leader = not id, id or self.last_leader
  return id, term
end

function World:members()
  local roles <const> = {}
  for _, id in ipairs(self.ids) do roles[id] = "voter" end
  return roles
end

function World:pending()
  return 0, false, false, self.relays.stopped_count
end

function World:snapshots_installed()
  self:need "kvserver"
end

-- ---- processes ----

local function log_path(self, id)
  return ("%s/%s.log"):format(self.directory, id)
end

--- Returns the output of a node.
-- @tparam string id
-- @tparam[opt] integer from a negative number: at most this many bytes at the end, and none before the last start
function World:log(id, from)
  local path <const> = log_path(self, id)
  local file <close> = files.open(path)
  if not file then return "" end
  files.seek(file, path, "set", from and math.max(self.log_start[id], files.seek(file, path, "end") + from) or 0)
  return files.read(file, path, "a")
end

local function command_of(self, id)
  local ok <const>, given <const> = pcall(self.server.command, self.nodes[id])
  if not ok then self:refuse_description(id, "command", "the function `command` has failed: " .. tostring(given)) end
  local words <const>, problem <const> = misfits.words_of(given)
  if not words then
    self:refuse_description(id, "command", 'the function `command` must return a list of words, such as '
      .. '{ "./mykv", "--port", node.port }, but ' .. problem)
  end
  return words
end

local function is_listening(node)
  local tcp <const>, answer <const> = uv.new_tcp(), task.event()
  local _ <close> = setmetatable({}, { __close = function() tcp:close() end })
  tcp:connect(node.host, node.port, function(problem) answer:set(not problem) end)
  return select(2, answer:wait(CONNECT_MS))
end

local function write_log(program, bytes)
  if not bytes or program.log_bytes > LOG_BYTES_MAX then return end
  if program.has_log_error then return end
  program.log_bytes = program.log_bytes + #bytes
  local ending <const> = program.log_bytes > LOG_BYTES_MAX and "\nkvserver: the rest of the output is left out\n" or ""
  local ok, why = program.log:write(bytes, ending)
  if ok then ok, why = program.log:flush() end
  program.has_log_error = not ok
  if not ok then arguments.warn("the log of a node is incomplete: " .. why) end
end

--- Returns the time in which a node must open its port.
-- @treturn string a duration
function World:start_within()
  return self.server.start_within or START_WITHIN
end

-- Returns whether a node has a reason not to listen. Some servers open their port only when they have a leader, and
-- some form a new cluster only with all its nodes.
local function lacks_peers(self, id)
  for _, other in ipairs(self.ids) do
    if self.starts[id] == 1 and self.starts[other] == 0 then return true end
  end
  return not leaders.reaches_majority(self, id)
end

-- Follows a node that has not opened its port while it lacked its peers. Its time limit begins when it has them.
local function await_port(self, program)
  local id <const>, since_ms = program.id, self:now()
  while self.programs[id] == program and not program.code and not is_listening(self.nodes[id]) do
    if lacks_peers(self, id) then
      since_ms = self:now()
    elseif self:now() > since_ms + texts.ms(self:start_within()) then
      local why <const> = misfits.closed_port(self, id, self:start_within())
      if self.starts[id] == 1 then self:refuse_description(id, "command", why) end
      local output <const> = self.disks:explain_end(id, misfits.output(self, id))
      failure.raise { failed = ("%s does not start: %s%s"):format(id, why, output), kind = "late" }
    end
    self:sleep(POLL_MS)
  end
  program.is_starting = false
end

-- Returns whether a node has its peers by now, and is about to open its port.
local function is_any_port_due(self)
  for _, program in ipairs(self:running_programs()) do
    if program.is_starting and not lacks_peers(self, program.id) then return true end
  end
  return false
end

-- Does not wait until the node is ready, because that can need the other nodes. For the same reason, a node that lacks
-- its peers may stay without an open port. It then has `is_starting`, and the start of a peer waits for it.
function World:launch(id)
  if self.starts[id] > 1 then self:need "restart" end
  local node <const>, program <const> = self.nodes[id], { id = id, log_bytes = 0 }
  assert(files.make_directory(node.data))
  local is_new <const> = self.starts[id] == 1 or not files.names(node.data)[1] -- `command` may write a file
  self.commands[id] = command_of(self, id)
  local _ <close> = self.relays:launch(id)
  if self.relays.failure then
    self:fail { failed = self.relays.failure }
    failure.raise { failed = self.relays.failure }
  end
  program.log = assert(io.open(log_path(self, id), "ab"))
  self.log_start[id] = program.log:seek "end"
  program.processes = processes.start {
    args = self.commands[id], env = self.env, on_end = function(code) program.code = code end,
    on_output = function(_, bytes) write_log(program, bytes) end, syncs = self.disks:open(id, is_new),
  }
  self.programs[id] = program
  local within <const>, has_lacked_peers = self:start_within(), false
  self:wait_until(function()
    has_lacked_peers = has_lacked_peers or lacks_peers(self, id)
    return program.code or is_listening(node)
  end, texts.ms(within))
  self.changes_count[id] = self.changes_count[id] + 1
  local is_open <const> = not program.code and is_listening(node)
  if is_open or has_lacked_peers and not program.code then
    if not is_open then
      self.log_once(("%s has not opened its port after %s; it may be waiting for other nodes"):format(id, within))
      program.is_starting = true
      self:spawn(await_port, self, program)
    end
    self.disks:await_ready(id)
    self:wait_until(function() return not is_any_port_due(self) end, texts.ms(within))
    return true
  end
  local why <const> = program.code and ("%s has exited with %d at its start"):format(id, program.code)
    or misfits.closed_port(self, id, within)
  if self.starts[id] == 1 then self:refuse_description(id, "command", why) end
  self:destroy(id)
  return false, why .. self.disks:explain_end(id, misfits.output(self, id))
end

-- A kill can be preempted, and must not clean up the next start.
function World:start(id)
  while self.ending[id] do self:sleep(1) end
  return real.World.start(self, id)
end

function World:state(id)
  local program <const> = self.programs[id]
  if not program then return "down" end
  if not program.code or program.is_stopping then return program.is_paused and "paused" or "up" end
  program.why = program.why
    or ("exit code %d%s"):format(program.code, self.disks:explain_end(id, misfits.output(self, id)))
  return "dead", program.why
end

-- ---- faults ----

local function note_change(self, id)
  self.faults_count, self.changes_count[id] = self.faults_count + 1, self.changes_count[id] + 1
end

local function refuse_outsider(self, id, when)
  self:refuse_description(id, "command", ("%s still answers %s, so the signals for its command do not reach the "
    .. "server, as with `docker run`; the server must be the command, or its descendant"):format(id, when))
end

local function expect_closed_port(self, id, when)
  local function is_closed() return self.programs[id] or not is_listening(self.nodes[id]) end
  if not self:wait_until(is_closed, OUTLIVE_MS) then refuse_outsider(self, id, when) end
end

local function remove(self, id, is_power_cut)
  local program <const> = self.programs[id]
  if not program then return end
  local _ <close> = setmetatable({}, { __close = function() self.ending[id] = nil end })
  self.ending[id] = true
  self.programs[id] = nil
  local function kill() program.processes:destroy() end
  if is_power_cut then self.disks:cut_power(id, kill) else kill() end
  self.disks:close(id)
  note_change(self, id)
  program.log:close()
  self.relays:shut(id)
  self.requests_of_server.channel:forget(id)
end

function World:destroy(id, how)
  if not self.programs[id] then return end
  remove(self, id, how and how.lose_unsynced)
  expect_closed_port(self, id, "after it was killed")
end

-- The signal goes to the process that listens, because a script around it would not pass the signal on. Any exit code
-- is right: a server without a handler ends with the signal, and Consul with 1.
function World:halt(id)
  local program <const> = self.programs[id]
  local pid <const> = socket_owners.listening_ports(program)[self.nodes[id].port]
  program.is_stopping = true
  self.disks:set_delay(id, nil) -- the time for the stop is the server's
  note_change(self, id)
  if pid then uv.kill(pid, "sigterm") else program.processes:terminate() end
  local has_ended <const> = self:wait_until(function() return program.code or pid and process.is_gone(pid) end, END_MS)
  remove(self, id)
  expect_closed_port(self, id, "after it was stopped")
  if not has_ended then
    failure.raise { failed = ("%s did not stop within %d ms of SIGTERM"):format(id, END_MS), kind = "late" }
  end
end

local function set_paused(self, id, is_paused)
  local program <const> = self.programs[id]
  if not program.processes:signal_all(is_paused and "sigstop" or "sigcont") then
    self.trouble = self.trouble or ("kvserver could not %s %s"):format(is_paused and "pause" or "resume", id)
  end
  program.is_paused = is_paused
  note_change(self, id)
end

function World:pause(id)
  if self:state(id) ~= "up" then return end
  local program <const> = self.programs[id]
  set_paused(self, id, true)
  -- The list of ports takes long, and all nodes are started in the same way.
  self.has_own_port = self.has_own_port or socket_owners.listening_ports(program)[self.nodes[id].port] ~= nil
  if not self.has_own_port and self:answers(id) and program.is_paused then
    refuse_outsider(self, id, "while it is paused")
  end
end

function World:resume(id)
  if self:state(id) == "paused" then set_paused(self, id, false) end
end

-- A node that has just sent its status is between two requests. There, a fault would never find work half done.
function World:leave_status()
  local has_other_clients <const> = self.last_operator and self.last_operator ~= coroutine.running()
  if has_other_clients and not self.statuses.are_missing then self:sleep(self.random(DRIFT_MS_MAX)) end
end

function World:plan_kill(how)
  return { last_work = how.last_work, lose_unsynced = how.lose_unsynced and self.disks:can_cut_power() }
end

-- The relays are outside the nodes, so a cut applies at once, also to a node that is paused or down.
local function set_link(self, id, to, link)
  if self.relays:is_cut(id, to) ~= link.cut then
    self.relays:set(id, to, link.cut)
    self.bypass:update()
    self.faults_count = self.faults_count + 1
  end
end

local function set_disk(self, id, state)
  self.disks:set_delay(id, state.slow_ms)
  self.faults_count = self.faults_count + 1
end

function World:pass_on(id, command, ...)
  if command == "link" then set_link(self, id, ...) end
  if command == "disk" then set_disk(self, id, ...) end
  return true
end

-- ---- the end ----

function World:close()
  self:close_shared()
  self.bypass:close()
  for _, id in ipairs(self.ids) do
    remove(self, id)
    self.disks:close(id)
  end
  self.relays:close()
  local _ <close> = self.reserved
  self.reserved = nil
  self:remove_temporary()
end

World.__close = World.close

worlds.add_faults(World, "external")

return M
