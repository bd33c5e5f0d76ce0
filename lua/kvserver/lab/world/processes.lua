--- The processes of one program of a scenario, or of one node of another server.
--
--     this process -> keeper (kvserver --run-program) -> supervisor (src/process/supervisor.h) -> command -> ...
--
-- The supervisor adopts orphans, so it knows even a daemon that has left its session. The keeper gives the supervisor
-- the environment and the pipes of the program. If this process dies, the kernel kills the keeper, and the supervisor
-- then kills the rest.
local diagnostics = require "kvserver.base.diagnostics"
local EXIT = require "kvserver.base.exit_codes"
local files = require "kvserver.base.files"
local mistake = require "kvserver.base.mistake"
local process = require "kvserver.process"
local power = require "kvserver.power"
local program = require "kvserver.program"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local Processes = {}
Processes.__index = Processes

local NEVER_MS <const> = 1 << 52
local LEFTOVERS_MS <const> = 20
local WAIT_MS <const> = 5000 -- for a process to start or to end; a busy machine can be slow
local SYNCS_FD <const> = 3

local function refuse(why)
  diagnostics.error("kvserver: " .. why)
  os.exit(EXIT.CANNOT_EXECUTE)
end

--- The main function of the keeper. Runs a command, kills what it leaves behind, and exits with its exit code.
-- @tparam string ... the command
function M.keep(...)
  local supervisor <const>, why = program.supervise({ ... }, NEVER_MS, 0, NEVER_MS)
  if not supervisor then refuse(why) end
  local ended <const>, gone <const>, poll <const> = task.event(), task.event(), uv.new_poll(supervisor:descriptor())
  poll:start("r", function()
    local state <const> = supervisor:state()
    if state.has_ended then ended:set() end
    if state.is_gone then gone:set() end
  end)
  ended:wait()
  gone:wait(LEFTOVERS_MS) -- if nothing is left, the supervisor ends by itself, which saves a search
  poll:close()
  local code <const> = supervisor:state().exit_code
  supervisor:close(false)
  os.exit(code, true)
end

--- The same for a command whose syncs are watched.
-- @tparam string ... the command
function M.keep_watched(...)
  local ok <const>, why <const> = power.report_syncs(SYNCS_FD)
  if not ok then refuse(why) end
  return M.keep(...)
end

local function close_input(self)
  if self.input then self.input:close() end
  self.input = nil
end

local function changed(self)
  if self.code then close_input(self) end
  if self.code and not next(self.pipes) then self.on_end(self.code) end
end

-- Returns the end of a pipe that the program writes to. Unlike with a socket, the program can open /dev/stdout.
local function open_output(self, name, on_output)
  local ends <const>, pipe <const> = assert(uv.pipe({ nonblock = true }, { nonblock = false })), uv.new_pipe(false)
  pipe:open(ends.read)
  self.pipes[name] = pipe
  pipe:read_start(function(_, bytes)
    on_output(name, bytes)
    if bytes then return end
    pipe:close()
    self.pipes[name] = nil
    changed(self)
  end)
  return ends.write
end

-- Returns the end of a pipe from which the program reads a text.
local function open_input(self, text)
  local ends <const> = assert(uv.pipe({ nonblock = false }, { nonblock = true }))
  self.input = uv.new_pipe(false)
  self.input:open(ends.write)
  self.input:write(text, function() close_input(self) end)
  return ends.read
end

--- Starts a command.
-- @tparam table spec
-- @tparam {string,...} spec.args the command
-- @tparam table spec.env name -> value, added to the inherited environment; false removes a variable
-- @tparam ?string spec.cwd
-- @tparam ?string spec.stdin its input (default: empty)
-- @tparam ?integer spec.syncs a descriptor of `watch_syncs` in kvserver.power, which this function takes
-- @tparam function spec.on_output a libuv callback: gets "stdout" or "stderr", and bytes or nil at their end
-- @tparam function spec.on_end a libuv callback: gets the exit code, after all output
-- @return the processes
function M.start(spec)
  local self <const> = setmetatable({ pipes = {}, on_end = spec.on_end }, Processes)
  local stdout <const> = open_output(self, "stdout", spec.on_output)
  local stderr <const> = open_output(self, "stderr", spec.on_output)
  local stdin <const> = spec.stdin and spec.stdin ~= "" and open_input(self, spec.stdin) or nil
  local stdio <const> = { stdin, stdout, stderr }
  stdio[SYNCS_FD + 1] = spec.syncs
  self.keeper, self.pid = uv.spawn(process.self(), {
    args = { spec.syncs and "--run-watched" or "--run-program", table.unpack(spec.args) }, stdio = stdio,
    env = process.environment(process.self(), spec.env), cwd = spec.cwd, detached = true,
  }, function(code, signal)
    self.keeper:close()
    self.code = signal ~= 0 and EXIT.SIGNALS + signal or code
    changed(self)
  end)
  for _, fd in pairs(stdio) do uv.fs_close(fd) end
  if self.keeper then return self end
  close_input(self)
  mistake.raise(("cannot start %s: %s"):format(spec.args[1], self.pid))
end

-- Blocks until a condition holds, for at most WAIT_MS.
local function block_until(condition)
  for _ = 1, WAIT_MS do
    if condition() then return end
    uv.sleep(1)
  end
end

-- Returns the command and its descendants, and the supervisor. Waits for a command that is about to start. Other
-- children of the keeper are left out: when it exits, it waits for ever for a sanitizer's process that was killed.
local function find(self)
  local pids = {}
  block_until(function()
    if self.code or process.is_gone(self.pid) then return true end
    self.supervisor = self.supervisor or program.descendants(self.pid)[1]
    pids = self.supervisor and program.descendants(self.supervisor) or {}
    return pids[1] ~= nil
  end)
  return pids, pids[1] and self.supervisor
end

-- Returns the children of a process, if the kernel lists them.
local function children_of(pid)
  local folder <const>, pids <const> = ("/proc/%d/task/"):format(pid), {}
  for _, thread in ipairs(files.visible_names(folder)) do
    local file <close> = io.open(folder .. thread .. "/children")
    for digits in (file and file:read "a" or ""):gmatch "%d+" do pids[#pids + 1] = tonumber(digits) end
  end
  return pids
end

--- Returns the command and its descendants, parents first, within microseconds. The list is empty if the kernel does
-- not list children, and it can miss a process that starts or is adopted meanwhile.
-- @tparam[opt] function visit gets each process before its children are listed
-- @treturn {integer,...}
function Processes:walk(visit)
  if self.code then return {} end
  self.supervisor = self.supervisor or children_of(self.pid)[1]
  local pids <const> = self.supervisor and children_of(self.supervisor) or {}
  for _, pid in ipairs(pids) do -- the list grows
    if visit then visit(pid) end
    local children <const> = children_of(pid)
    table.move(children, 1, #children, #pids + 1, pids)
  end
  return pids
end

-- Stops the processes at once, and returns them. `find` misses none, but it reads all processes of the machine.
-- Meanwhile no client sends a request, so the signal would always find the program idle.
local function freeze(self)
  return self:walk(process.pause)
end

local function send_signal(pid, signal)
  if signal == "sigstop" then return process.pause(pid) end
  return uv.kill(pid, signal) ~= nil
end

--- Sends a signal to all processes, also to those that start meanwhile.
-- @tparam string signal "sigstop", "sigcont" or "sigkill"
-- @treturn boolean false if a program that still runs has not got the signal
function Processes:signal_all(signal)
  local has_signal <const>, is_sent = {}, false
  local function send(pids)
    local is_complete = true
    for _, pid in ipairs(pids) do
      if not has_signal[pid] then is_sent = send_signal(pid, signal) or is_sent end
      is_complete, has_signal[pid] = is_complete and has_signal[pid], true
    end
    return is_complete
  end
  if signal ~= "sigcont" then send(freeze(self)) end
  for _ = 1, WAIT_MS do
    if send((find(self))) or signal == "sigcont" then break end
  end
  return is_sent or self.code ~= nil or process.is_gone(self.pid)
end

--- Sends SIGTERM to the command alone.
function Processes:terminate()
  local _, supervisor <const> = find(self)
  if supervisor then uv.kill(supervisor, "sigterm") end
end

-- A coroutine is not preempted, so no callback closes a pipe meanwhile.
local function disconnect(self)
  coroutine.wrap(function()
    self.on_end = function() end
    for _, pipe in pairs(self.pipes) do pipe:close() end
    self.pipes = {}
    close_input(self)
  end)()
end

--- Kills all processes, and blocks until they have ended. No callback runs afterwards.
function Processes:destroy()
  disconnect(self)
  self:signal_all "sigkill"
  block_until(function() return self.code or process.is_gone(self.pid) end)
end

--- Like `destroy`, but leaves the search and the wait to the keeper, if the command has started.
function Processes:abandon()
  disconnect(self)
  local pids <const> = freeze(self)
  for _, pid in ipairs(pids) do uv.kill(pid, "sigkill") end
  if not pids[1] and not self.code then self:destroy() end
end

return M
