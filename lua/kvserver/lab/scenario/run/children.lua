--- Runs scenarios in child processes, for searches, --shrink and --test. A crash of the program then ends only one run,
-- and several runs can use several processors.
--
--     children.send("result", { verdict = "pass" })   -- in the child
--
--     children.in_parallel(jobs, function()           -- in the parent
--       local ended = children.run { arguments = { "--script", "mine.lua", "--worker" }, timeout_ms = 60000 }
--       for _, message in ipairs(ended.messages) do print(message.event, message.value.verdict) end
--     end)
--
-- A child that does many short jobs calls M.serve, and its parent M.start and M.ask. This saves a start for each job.
-- If each job needs a process of its own, M.forking saves most of that time.
--
-- A child prints each message at once, as a line of JSON. So the parent also gets the messages from before a crash.
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local process = require "kvserver.process"
local script_file = require "kvserver.base.script_file"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local PREFIX <const> = "\1child " -- distinguishes the messages from other lines that a scenario prints
local MESSAGE <const> = PREFIX .. "([^\n]+)\n"
local FORK_ENDED <const> = "\n\1ended (%d+) (%d+)\n" -- see src/script/vm/forks.h
local STDIN <const> = 0
local POLL_MS <const> = 100 -- the interval at which `is_cancelled` is called

--- Sends a message from a child to its parent.
-- @tparam string event what the message is about
-- @param value anything that kvserver.json can encode
function M.send(event, value)
  io.stdout:write(PREFIX, json.encode { event = event, value = value }, "\n")
  io.stdout:flush()
end

local function why_it_ended(ended)
  local output <const> = ended.stderr ~= "" and ended.stderr or ended.stdout:gsub(MESSAGE, "")
  return ended.stderr:match "[^\n]*check failed[^\n]*"
    or ("the program ended with exit code %d, signal %d\n%s"):format(ended.code, ended.signal, output)
end

-- Returns the result of M.run. `ended` is that of Process:wait.
local function result_of(ended, stdout, timeout_ms)
  local messages <const> = {}
  for line in stdout:gmatch(MESSAGE) do messages[#messages + 1] = json.decode(line) end
  return {
    messages = messages, has_succeeded = ended ~= nil and ended.code == 0 and ended.signal == 0,
    has_timed_out = not ended, output = (stdout:gsub(MESSAGE, "")),
    why = ended and why_it_ended(ended) or ("the program did not end within %.0f s"):format(timeout_ms / 1000),
  }
end

--- Runs this program in a child process, and waits for its end. Cancelling the calling task kills the child.
-- @tparam table spec
-- @tparam {string,...} spec.arguments
-- @tparam number spec.timeout_ms the child is killed after this time
-- @tparam ?string spec.stdin
-- @tparam ?string spec.cwd
-- @treturn table
--
--   messages       {{event=, value=}, ...}
--   output         the rest of its stdout
--   has_succeeded  whether the child has exited with 0
--   has_timed_out  whether the child was killed after `timeout_ms`
--   why            how the child has ended, for the case that its messages do not explain this
function M.run(spec)
  local child <close> = process.spawn {
    args = { process.self(), table.unpack(spec.arguments) }, stdin = spec.stdin, cwd = spec.cwd, detached = true,
  }
  local ended <const> = child:wait(spec.timeout_ms)
  return result_of(ended, child.stdout, spec.timeout_ms)
end

local Forking = {}
Forking.__index = Forking

local function kill(self)
  if self.child then self.child:kill() end
  self.child = nil
end

--- Prepares many runs of this program, one after the other. Each run has a new process, which is forked from one that
-- has loaded the built-in modules. The runs get Ctrl-C, too.
-- @tparam {string,...} arguments the first arguments of each run
-- @tparam[opt] table how
-- @tparam ?table how.env further variables of their environment
-- @tparam ?string how.cwd
-- @tparam ?boolean how.keeps_errors true: their stderr is only a part of `why`; otherwise it is that of this process
-- @treturn table a `<close>` value with the method `run`; closing it kills the current run
function M.forking(arguments, how)
  how = how or {}
  local self <const> = setmetatable({ spec = {
    args = { process.self(), "--fork-per-line", table.unpack(arguments) }, env = {}, cwd = how.cwd, keeps_stdin = true,
    stderr = not how.keeps_errors and "inherit" or nil,
  } }, Forking)
  for name, value in pairs(how.env or {}) do self.spec.env[name] = value end
  if script_file.piped_text then
    self.folder = files.make_temporary "script"
    self.spec.env[script_file.COPY_VARIABLE] = self.folder .. "/script.lua"
    files.write(self.folder .. "/script.lua", script_file.piped_text)
  end
  return self
end

--- Runs the program once, and waits for its end.
-- @tparam string words the further arguments, separated by spaces
-- @tparam number timeout_ms the run is killed after this time
-- @treturn table as for M.run
function Forking:run(words, timeout_ms)
  self.child = self.child or process.spawn(self.spec)
  local child <const> = self.child
  child.stdout, child.stderr = "", ""
  child:write(words .. "\n")
  local has_ended <const>, code, signal = pcall(child.wait_line, child, FORK_ENDED, timeout_ms)
  local stdout <const> = child.stdout:gsub(FORK_ENDED, "")
  if has_ended then
    return result_of({ code = tonumber(code), signal = tonumber(signal), stdout = stdout, stderr = child.stderr },
      stdout)
  end
  local ended <const> = child:wait(0) -- the forking process itself can have been killed
  kill(self)
  return result_of(ended, stdout, timeout_ms)
end

--- Ends the forking process, and waits for it. Only then does `time` count the processor time of the runs.
function Forking:finish()
  local child <const> = self.child
  kill(self)
  if child then child:wait() end
end

function Forking:__close()
  kill(self)
  if self.folder then files.remove_tree(self.folder) end
end

--- In a child, answers each job of M.ask, until the parent ends.
-- @tparam function answer gets a job, and returns the answer; both are values that kvserver.json can encode
function M.serve(answer)
  local input <const>, text, arrived, is_over = uv.new_pipe(false), "", task.event(), false
  input:open(STDIN)
  input:read_start(function(_, bytes)
    text, is_over = text .. (bytes or ""), not bytes
    if is_over or text:sub(-1) == "\n" then arrived:set() end
  end)
  while arrived:wait() and not is_over do
    local job <const> = json.decode(text)
    text, arrived = "", task.event()
    M.send("answer", answer(job))
    if is_over then break end
  end
  input:close()
end

--- Starts this program as a child that calls M.serve.
-- @tparam {string,...} arguments
-- @return the child (kvserver.process)
function M.start(arguments)
  return process.spawn { args = { process.self(), table.unpack(arguments) }, keeps_stdin = true, detached = true }
end

--- Gives a job to a child of M.start, and waits for its answer. If there is none, the child has ended.
-- @param child
-- @param job
-- @tparam number timeout_ms the child is killed after this time
-- @tparam function is_cancelled if it returns true, the child gets SIGINT, so that it can end its own children
-- @return the answer; nil if the job was cancelled; or nil and how the child has ended
function M.ask(child, job, timeout_ms, is_cancelled)
  local deadline_ms <const> = task.now_ms() + timeout_ms
  child.stdout, child.stderr = "", ""
  child:write(json.encode(job) .. "\n")
  while task.now_ms() < deadline_ms do
    if is_cancelled() then
      child:kill "sigint"
      child:wait()
      child:destroy()
      return nil
    end
    local has_answered <const>, line <const> = pcall(child.wait_line, child, MESSAGE, POLL_MS)
    if has_answered then return json.decode(line).value end
    local ended <const> = child:wait(0)
    if ended then return nil, why_it_ended(ended) end
  end
  child:destroy()
  return nil, ("the program did not end within %.0f s"):format(timeout_ms / 1000)
end

local Workers = {}

function Workers:__close()
  for _, worker in ipairs(self) do worker:cancel() end
end

--- Returns an empty list for tasks, a `<close>` value that cancels them.
-- @treturn table
function M.tasks()
  return setmetatable({}, Workers)
end

--- Calls a function in several tasks, and waits for all of them. They end with the calling task.
-- @tparam integer jobs the number of tasks
-- @tparam function work runs one child after the other, as long as there is work
-- @param ... the arguments of `work`
function M.in_parallel(jobs, work, ...)
  local workers <close> = M.tasks()
  for i = 1, jobs do workers[i] = task.spawn(work, ...) end
  for _, worker in ipairs(workers) do worker:join() end
end

return M
