--- Runs child processes, and collects their output.
--
--     local process = require "kvserver.process"
--     local result = process.run { args = { "/bin/echo", "hello" }, timeout_ms = 5000 }
--     assert(result.code == 0 and result.stdout == "hello\n")
--
--     local node <close> = process.spawn { args = { process.self(), "--listen", "127.0.0.1:0" } }
--     local port = node:wait_line("ready on http://[^:]+:(%d+)", 5000)
--
-- A child is killed when its handle is closed. If this program ends without closing the handle, for example after a
-- SIGKILL, the children keep running. Only children that run the same kvserver program end with their parent.
local files = require "kvserver.base.files"
local loop = require "kvserver.loop"
local mistake = require "kvserver.base.mistake"
local program = require "kvserver.program"
local signature = require "kvserver.base.signature"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local TIMEOUT_MS_DEFAULT <const> = 30000
local KILL_TIMEOUT_MS <const> = 5000 -- time to wait for a killed process to end; a busy machine can be slow
local STDERR <const> = 2
local LOG_MODE <const> = 420 -- rw-r--r--

local Process = {}
Process.__index = Process

--- Returns the path of the running kvserver.
-- @treturn string
function M.self()
  return program.path()
end

--- Returns the environment for a child, in the form that luv takes.
-- @tparam string path the program of the child
-- @tparam[opt] table extra name -> value, added to the environment of this process; false removes a variable
-- @treturn {string,...} "NAME=VALUE"
function M.environment(path, extra)
  local merged = uv.os_environ()
  for name, value in pairs(extra or {}) do merged[name] = value or nil end
  -- KVSERVER_PARENT_PID makes a kvserver end when its parent ends. Other programs do not get this variable, because
  -- their children would inherit it.
  if path == M.self() then merged.KVSERVER_PARENT_PID = tostring(uv.os_getpid()) end
  local list = {}
  for name, value in pairs(merged) do list[#list + 1] = name .. "=" .. value end
  table.sort(list)
  return list
end

local function collect(self, pipe, name)
  self[name] = ""
  pipe:read_start(function(_, data)
    if data then
      self[name] = self[name] .. data
    else
      pipe:close()
      self.open_pipes = self.open_pipes - 1
    end
    self:changed()
  end)
end

local function feed(pipe, text)
  if text ~= "" then pipe:write(text) end
  pipe:shutdown(function() pipe:close() end)
end

function Process:changed()
  if self.exit_status and self.open_pipes == 0 then self.ended:set() end
  for waker in pairs(self.waiters) do waker:wake() end
end

-- Returns three values:
--   * the stderr for a child
--   * the pipe from which this process reads that stderr, or nil
--   * a file descriptor that the caller must close after starting the child, or nil
local function open_stderr(wanted)
  if wanted == "inherit" then return STDERR end
  if wanted then
    local fd <const>, why = uv.fs_open(wanted.path, "a", LOG_MODE)
    return fd or mistake.raise(why), nil, fd
  end
  local pipe <const> = uv.new_pipe(false)
  return pipe, pipe
end

--- Starts a child.
-- @tparam table spec
-- @tparam {string,...} spec.args the program and its arguments
-- @tparam string spec.stdin the input of the child (default: empty)
-- @tparam boolean spec.keeps_stdin true: the input stays open for `write`
-- @tparam table spec.env name -> value, added to the inherited environment; false removes a variable
-- @tparam string spec.cwd the working directory
-- @tparam string|table spec.stderr "inherit" uses the stderr of this process, and {path =} appends to a file. By
-- default, the output is collected
-- @tparam boolean spec.detached true: Ctrl-C in the terminal does not end the child
-- @tparam number spec.timeout_ms the default timeout of `wait` and `wait_line` (default: 30000)
-- @return the handle of the child, a `<close>` value
function M.spawn(spec)
  if not spec.args[1] then mistake.raise "args: expected a program and its arguments, got an empty list" end
  local stderr, stderr_pipe, stderr_file = open_stderr(spec.stderr)
  local stdin, stdout = uv.new_pipe(false), uv.new_pipe(false)
  local self = setmetatable({
    open_pipes = stderr_pipe and 2 or 1, stderr = "", ended = task.event(),
    waiters = setmetatable({}, { __mode = "k" }), timeout_ms = spec.timeout_ms or TIMEOUT_MS_DEFAULT,
  }, Process)
  local handle, pid = uv.spawn(spec.args[1], {
    args = table.pack(table.unpack(spec.args, 2)),
    stdio = { stdin, stdout, stderr },
    env = M.environment(spec.args[1], spec.env),
    cwd = spec.cwd,
    detached = spec.detached,
  }, function(code, signal)
    self.exit_status = { code = code, signal = signal }
    self.handle:close()
    if self.stdin then self.stdin:close() end
    self:changed()
  end)
  if stderr_file then uv.fs_close(stderr_file) end
  if not handle then
    for _, pipe in pairs { stdin, stdout, stderr_pipe } do pipe:close() end
    mistake.raise(("%s: %s"):format(spec.args[1], pid))
  end
  self.handle, self.pid = handle, pid
  collect(self, stdout, "stdout")
  if stderr_pipe then collect(self, stderr_pipe, "stderr") end
  if spec.keeps_stdin then
    self.stdin = stdin
    if spec.stdin then self:write(spec.stdin) end
  else
    feed(stdin, spec.stdin or "")
  end
  return self
end

--- Adds to the input of a child that was started with `keeps_stdin`, if it has not ended.
-- @tparam string text
function Process:write(text)
  if not self.stdin then mistake.raise "Process:write: expected a child that was started with keeps_stdin" end
  if not self.exit_status and text ~= "" then self.stdin:write(text) end
end

--- Sends a signal to the child, if it has not ended.
-- @tparam[opt="sigkill"] string signal "sigterm", "sigint", ...
function Process:kill(signal)
  if self.exit_status then return end
  if signal == "sigstop" then M.pause(self.pid) else self.handle:kill(signal or "sigkill") end
end

--- Sends SIGSTOP to a process, and to each of its threads.
-- @tparam integer pid
-- @treturn boolean false if the process has not got the signal
function M.pause(pid)
  -- The kernel gives the signal of a process to one thread, and the others keep running until that thread has handled
  -- it. A thread that waits for a disk does so only afterwards.
  if not uv.kill(pid, "sigstop") then return false end
  local threads <const> = files.visible_names(("/proc/%d/task"):format(pid))
  for _, thread in ipairs(threads) do program.stop_thread(pid, tonumber(thread)) end
  return true
end

--- Returns whether a process has released its ports and files. This is the case if the process no longer exists, or is
-- a zombie without other threads.
-- @tparam integer pid
-- @treturn boolean
function M.is_gone(pid)
  local file <close> = io.open(("/proc/%d/stat"):format(pid))
  local state, rest = (file and file:read "a" or ""):match "%) (%a) (.*)"
  if not state then return true end
  local threads <const> = rest:match(("%S+ "):rep(16) .. "(%d+)")
  return state == "Z" and tonumber(threads) <= 1
end

--- Kills the child and blocks until it has ended. The ports and files of the child are then free. This function does
-- not use the event loop, so it also works while this program is exiting.
function Process:destroy()
  self:kill()
  local tries = 0
  while not self.exit_status and not M.is_gone(self.pid) and tries < KILL_TIMEOUT_MS do
    tries = tries + 1
    uv.sleep(1)
  end
end

--- Waits until the child has ended and this process has read all of its output.
-- @tparam[opt] number timeout_ms
-- @treturn ?table code, signal, stdout, stderr; or nil and "timeout"
function Process:wait(timeout_ms)
  if not self.ended:wait(timeout_ms or self.timeout_ms) then return nil, "timeout" end
  return {
    code = self.exit_status.code, signal = self.exit_status.signal, stdout = self.stdout, stderr = self.stderr,
  }
end

--- Waits until the stdout of the child matches a Lua pattern. Raises an error after a timeout, or if the child ends.
-- @tparam string pattern
-- @tparam[opt] number timeout_ms
-- @return the results of string.match
function Process:wait_line(pattern, timeout_ms)
  local deadline_ms <const> = task.now_ms() + (timeout_ms or self.timeout_ms)
  while true do
    local found = table.pack(self.stdout:match(pattern))
    if found[1] then return table.unpack(found, 1, found.n) end
    local left_ms = deadline_ms - task.now_ms()
    if left_ms <= 0 or self.ended:is_set() then
      local limit = self.ended:is_set() and "before it ended" or "in time"
      error(("process %d did not print %q %s\nstdout: %s\nstderr: %s"):format(self.pid, pattern, limit, self.stdout,
        self.stderr), 2)
    end
    local waker <close> = loop.waker(left_ms)
    self.waiters[waker] = true
    waker:await()
    self.waiters[waker] = nil
  end
end

function Process:__close()
  self:kill()
end

--- Runs a program, and waits until it exits. After a timeout, kills the program and raises an error.
-- @tparam table spec the options of M.spawn
-- @treturn table code, signal, stdout, stderr
function M.run(spec)
  local child <close> = M.spawn(spec)
  local result, why = child:wait()
  if not result then
    error(("%s: %s\nstdout: %s\nstderr: %s"):format(table.concat(spec.args, " "), why, child.stdout, child.stderr), 2)
  end
  return result
end

local FIELDS <const> = {
  args = { items = "word" }, stdin = "string", env = { values = { any_of = { "word", "boolean" } } }, cwd = "string",
  stderr = { any_of = { { choices = { "inherit" } }, { fields = { path = "string" }, needs = { "path" } } } },
  detached = "boolean", keeps_stdin = "boolean", timeout_ms = "number",
}
local SPEC <const> = signature.required("spec", { fields = FIELDS, needs = { "args" } })
local TIMEOUT <const> = signature.optional("timeout_ms", "number")

signature.functions(M, "process.", { spawn = { SPEC }, run = { SPEC } })
signature.methods(Process, "Process:", {
  kill = { signature.optional("signal", "word") },
  wait = { TIMEOUT },
  write = { signature.required("text", "string") },
  wait_line = { signature.required("pattern", "pattern"), TIMEOUT },
})

return M
