--- The node's side of --hooks: starts the process that runs the hooks (kvserver.tools.hook_worker), sends it the
-- events, logs its errors and its output, and starts it again when it ends. No code of the hooks runs in the node.
--
--     assert(supervisor.check(config.hooks))
--     local hooks <close> = supervisor.start(node, config, socket, first_status)
--
-- The node never waits for the child, and reads from it at a limited rate. The descriptors of the child are:
--
--   0     /dev/null
--   1, 2  its output
--   3     a connection to the admin commands (kvserver.admin.socket)
--   4     events from the node, as JSON Lines
--   5     reports to the node, as JSON Lines: {hook=, why=, is_fatal=} for an error, {silence_ms=} as a sign of life,
--         {repeats=} with 1 or -1 when the repetition of an interrupted call begins or ends
--   6     the positions of the hooks for changes (kvserver.node.hooks.positions)
--   7     the lifeline (kvserver.processgroup)
local events = require "kvserver.node.hooks.events"
local json = require "kvserver.json"
local lines = require "kvserver.base.lines"
local log = require "kvserver.log"
local positions = require "kvserver.node.hooks.positions"
local processgroup = require "kvserver.processgroup"
local program = require "kvserver.program"
local script_file = require "kvserver.base.script_file"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local MIB <const> = 1 << 20
local FILE_BYTES_MAX <const> = MIB -- the node compiles the file, which must not take long
local LINE_BYTES_MAX <const> = 16384
local LINES_PER_TICK <const> = 50 -- a child that writes more has to wait
local QUEUE_BYTES_MAX <const> = 65536 -- of events that the child has not read; the pipe holds further ones
local DRAIN_MS <const> = 200 -- how long the node waits for the last lines of a child, and for its end

--- The limits of the child. Specs can pass other limits to M.start.
M.LIMITS = {
  tick_ms = 50, -- time between two looks at the node and the child
  lua_bytes = 256 * MIB, -- memory for Lua values, unless --script-memory-bytes is set
  other_bytes = 768 * MIB, -- the resident memory can exceed the limit for Lua values by this much
  load_ms = 600000, -- time until the first sign of life
  grace_ms = 5000, -- a sign of life may be this late
  delay_min_ms = 250, delay_max_ms = 60000, -- the delay before a restart doubles from the first to the second
  steady_ms = 60000, -- a child that has run for this time is restarted with the shortest delay
}

--- Checks the syntax of a file of hooks. Does not run it.
-- @tparam string path
-- @treturn ?boolean true; or nil and a message
function M.check(path)
  local about <const> = uv.fs_stat(path)
  if about and about.type ~= "file" then return nil, ("%s: expected a file, got a %s"):format(path, about.type) end
  local text <const>, why = script_file.read(path, FILE_BYTES_MAX)
  if not text then return nil, why end
  local chunk <const>, problem = load(script_file.without_shebang(text), "@" .. path, "t", {})
  return chunk and true, problem
end

-- Returns the path of the running program. After an upgrade has replaced the file, only /proc still has this version.
local function own_program()
  local path <const> = program.path()
  local named <const>, running <const> = uv.fs_stat(path), uv.fs_stat "/proc/self/exe"
  local is_replaced <const> = running and not (named and named.ino == running.ino and named.dev == running.dev)
  return is_replaced and "/proc/self/exe" or path
end

local function resident_bytes(pid)
  local file <close> = io.open(("/proc/%d/status"):format(pid))
  return tonumber((file and file:read "a" or ""):match "VmRSS:%s*(%d+)" or 0) * 1024
end

local function stream_of(fd)
  local pipe <const> = uv.new_pipe(false)
  assert(pipe:open(fd))
  return pipe
end

local Hooks = {}
Hooks.__index = Hooks

local function report_error(self, hook, why)
  self.node:count_hook "error"
  log.write("error", "hooks", "failed", { hook = hook, why = why })
end

-- ---- one child ----

local function read_lines(self, stream, take)
  local input <const> = lines.open(stream, LINE_BYTES_MAX)
  for count = 1, math.maxinteger do
    local line <const> = input:next() or input.too_long and input:take(LINE_BYTES_MAX)
    if not line then return end
    take(line)
    if count % LINES_PER_TICK == 0 then task.sleep(self.limits.tick_ms) end
  end
end

local function take_output(line)
  log.write("info", "hooks", "output", { line = line })
end

local function take_report(self, child, line)
  local report <const> = json.decode(line)
  if type(report) ~= "table" then return end
  if report.why then
    child.has_explained = report.is_fatal
    report_error(self, tostring(report.hook), tostring(report.why))
  elseif math.type(report.repeats) then
    child.repeats = child.repeats + report.repeats
  elseif math.type(report.silence_ms) then
    if not child.is_loaded then log.write("info", "hooks", "loaded", { file = self.config.hooks, pid = child.pid }) end
    child.is_loaded, child.silent_ms, child.silence_ms = true, 0, report.silence_ms
  end
end

-- Starts a child. Returns it; or nil and a message.
local function start_child(self)
  if not self.positions then
    local fd <const>, why = processgroup.memory_file()
    if not fd then return nil, why end
    self.positions_fd, self.positions = fd, positions.new(positions.file(fd))
  end
  local null <const>, why_null = uv.fs_open("/dev/null", "r", 0)
  if not null then return nil, why_null end
  local ours <const>, theirs <const> = {}, {}
  local function connect(name, is_written, pair, why)
    if not pair then return why end
    local ends <const> = pair.read and { pair.read, pair.write } or pair
    ours[name], theirs[name] = ends[is_written and 2 or 1], ends[is_written and 1 or 2]
  end
  local why, pid = connect("admin", false, uv.socketpair()) or connect("output", false, uv.pipe())
    or connect("events", true, uv.pipe()) or connect("reports", false, uv.pipe())
    or connect("lifeline", true, uv.pipe()), nil
  if not why then
    local arguments <const> = { own_program(), "--run-hooks", self.config.hooks, tostring(self.lua_bytes), self.data }
    pid, why = processgroup.start(arguments, {
      null, theirs.output, theirs.output, theirs.admin, theirs.events, theirs.reports, self.positions_fd,
      theirs.lifeline,
    })
  end
  uv.fs_close(null)
  for name, fd in pairs(theirs) do
    uv.fs_close(fd)
    if not pid then uv.fs_close(ours[name]) end
  end
  if not pid then return nil, why end
  local child <const> = {
    pid = pid, lifeline = ours.lifeline, silent_ms = 0, silence_ms = self.limits.load_ms, repeats = 0,
    output = stream_of(ours.output), events = stream_of(ours.events), reports = stream_of(ours.reports),
  }
  self.socket:adopt(stream_of(ours.admin))
  child.readers = {
    task.spawn(read_lines, self, child.reports, function(line) take_report(self, child, line) end),
    task.spawn(read_lines, self, child.output, take_output),
  }
  return child
end

-- Kills the child and its commands. Does not wait.
local function kill(child)
  if not child.lifeline then return end
  if not child.ending then uv.kill(-child.pid, "sigkill") end
  uv.fs_close(child.lifeline)
  child.lifeline = nil
end

local function has_ended(child)
  child.ending = child.ending or processgroup.reap(child.pid)
  return child.ending
end

-- Waits for the end of a killed child, logs its last lines, and closes its pipes.
local function release(self, child)
  while not has_ended(child) do task.sleep(self.limits.tick_ms) end
  for _, reader in ipairs(child.readers) do
    task.wait_until(function() return reader:status() == "done" end, DRAIN_MS)
    reader:cancel()
  end
  for _, name in ipairs { "output", "events", "reports" } do child[name]:close() end
end

-- Sends events to the child until it ends, exceeds a limit, or must load the file again. Returns a message if the child
-- has exceeded a limit.
local function attend(self, child)
  local limits <const>, node <const> = self.limits, self.node
  local seen <const> = events.new(self.config.id, math.tointeger(self.config.election_ms:match "%d+$"))
  local bytes_max <const> = self.lua_bytes + limits.other_bytes
  repeat
    local status <const> = node:status()
    self.positions:look(status, self.first_status, self.series)
    for _, event in ipairs(seen:look(status, node:raft().peers, task.now_ms())) do
      child.events:write(json.encode(event) .. "\n")
    end
    if child.events:get_write_queue_size() > QUEUE_BYTES_MAX then return "the hooks are too slow for their events" end
    if resident_bytes(child.pid) > bytes_max then
      return ("the process has used more than %d MiB of memory"):format(bytes_max // MIB)
    end
    child.silent_ms = child.silent_ms + limits.tick_ms -- the time for which the node itself is paused does not count
    if child.silent_ms > child.silence_ms + limits.grace_ms then
      return ("timeout: a hook has blocked the process for more than %g s"):format(child.silence_ms / 1000)
    end
  until self.reload:wait(limits.tick_ms) or has_ended(child)
end

-- ---- all children ----

local function supervise(self)
  local limits <const> = self.limits
  local delay_ms = limits.delay_min_ms
  while true do
    self.reload = task.event()
    local start_ms <const> = task.now_ms()
    local child, why = start_child(self)
    self.child = child
    if child then
      why = attend(self, child)
      kill(child)
      local applied <const> = self.node:status().last_applied
      release(self, child)
      self.positions:note_end(applied)
    end
    -- The attempts for one change are limited, so together they count as one failure.
    local was_repeating <const> = child and child.repeats > 0
    if not self.reload:is_set() then
      if task.now_ms() - start_ms >= limits.steady_ms then delay_ms = limits.delay_min_ms end
      if why or not child.has_explained then
        report_error(self, "process", why or "the process has ended with " .. child.ending)
      end
      self.node:count_hook "restart"
      local wait_ms <const> = was_repeating and limits.delay_min_ms or delay_ms
      log.write("warn", "hooks", "restarting", { delay_ms = wait_ms })
      self.reload:wait(wait_ms)
    end
    if self.reload:is_set() then
      delay_ms = limits.delay_min_ms
    elseif not was_repeating then
      delay_ms = math.min(2 * delay_ms, limits.delay_max_ms)
    end
  end
end

--- Loads the file again, in a new process. If the file has a syntax error, the old hooks keep running.
function Hooks:load_again()
  local ok <const>, why = M.check(self.config.hooks)
  if ok then return self.reload:set() end
  report_error(self, "load", why .. "; the file was not loaded again")
end

--- Ends the hooks, and the commands that they have started. Later calls do nothing.
function Hooks:close()
  if self.signal:is_closing() then return end
  self.signal:close()
  self.task:cancel()
  if self.child then kill(self.child) end
  if self.positions then uv.fs_close(self.positions_fd) end
end

Hooks.__close = Hooks.close

--- Ends the hooks as `close` does, and waits a moment for their process. So a node that restarts leaves no zombie.
function Hooks:stop()
  self:close()
  if self.child then task.wait_until(function() return has_ended(self.child) end, DRAIN_MS) end
end

--- Starts the hooks of a node. SIGHUP loads their file again.
-- @param node the running node (see kvserver.server)
-- @tparam table config the result of kvserver.node.config.complete
-- @param socket the admin socket of the node (see kvserver.admin.socket)
-- @tparam table first_status the result of node:status() when the node had just started
-- @tparam[opt=M.LIMITS] table limits
-- @return the hooks, a `<close>` value
function M.start(node, config, socket, first_status, limits)
  limits = limits or M.LIMITS
  local self <const> = setmetatable({
    node = node, config = config, socket = socket, limits = limits, reload = task.event(), signal = uv.new_signal(),
    lua_bytes = config.script_memory_bytes > 0 and config.script_memory_bytes or limits.lua_bytes,
    first_status = first_status, series = node:standing().hooks_since,
    data = config.data and (uv.fs_realpath(config.data) or config.data), -- a hook can change its working directory
  }, Hooks)
  self.signal:start("sighup", function() task.spawn(self.load_again, self) end)
  self.task = task.spawn(supervise, self)
  return self
end

return M
