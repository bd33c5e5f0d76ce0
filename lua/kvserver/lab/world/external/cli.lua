--- The channel on which the world "external" reaches a server through its command-line client: the function `run` of
-- a description. kvserver.world.external.requests lists what a channel has.
local EXIT = require "kvserver.base.exit_codes"
local misfits = require "kvserver.world.external.misfits"
local processes = require "kvserver.world.processes"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local Channel = {}
Channel.__index = Channel

local OUTPUT_BYTES_MAX <const> = 16 << 20
local TIMEOUT_MS <const> = 5000 -- a client can need seconds to start
local LINE_BYTES_MAX <const> = 200

--- Creates the channel of a world.
-- @param world
-- @return the channel
function M.new(world)
  return setmetatable({ world = world, answered_ms = {}, timeout_ms = TIMEOUT_MS, may_wait_for_leader = true }, Channel)
end

local function is_program(path)
  return (uv.fs_stat(path) or {}).type == "file" and uv.fs_access(path, "X")
end

local function can_execute(name, env)
  if name:find "/" then return is_program(name) end
  for folder in (tostring(env.PATH or os.getenv "PATH" or "/bin:/usr/bin") .. ":"):gmatch "([^:]*):" do
    if is_program((folder == "" and "." or folder) .. "/" .. name) then return true end
  end
  return false
end

-- Returns `code`, `stdout` and `stderr`; or nil, an error kind and the reason. Nothing of the command outlives it.
local function run(words, stdin, env, timeout_ms)
  local ended <const>, parts <const>, size = task.event(), { stdout = {}, stderr = {} }, 0
  local client <const> = processes.start {
    args = words, env = env, stdin = stdin, on_end = function(code) ended:set(code) end,
    on_output = function(stream, bytes)
      size = size + #(bytes or "")
      if size <= OUTPUT_BYTES_MAX then parts[stream][#parts[stream] + 1] = bytes else ended:set() end
    end,
  }
  local _ <close> = setmetatable({}, { __close = function() client:abandon() end })
  local is_in_time <const>, code <const> = ended:wait(timeout_ms)
  if size > OUTPUT_BYTES_MAX then
    return nil, "closed", ("it has printed more than %d MiB"):format(OUTPUT_BYTES_MAX >> 20)
  end
  if not is_in_time then return nil, "timeout", "it did not end within " .. texts.duration(timeout_ms) end
  return { code = code, stdout = table.concat(parts.stdout), stderr = table.concat(parts.stderr) }
end

function Channel:send(_, timeout_ms, given, stdin)
  local words <const>, problem <const> = misfits.words_of(given)
  if not words then error("run: expected a list of words, but " .. problem, 0) end
  if stdin ~= nil and type(stdin) ~= "string" then error("run: stdin: expected a string, got a " .. type(stdin), 0) end
  local line <const> = texts.short(misfits.command_line(words), LINE_BYTES_MAX, LINE_BYTES_MAX)
  local began_ms <const> = self.world:now()
  local result <const>, kind <const>, why <const> = run(words, stdin, self.world.env, timeout_ms)
  if not result then return nil, { kind = kind, head = line .. " was killed", text = why } end
  local could_not_start <const> = result.code == EXIT.NOT_FOUND or result.code == EXIT.CANNOT_EXECUTE
  if could_not_start and not can_execute(words[1], self.world.env) then
    return nil, { misfit = "the client " .. misfits.command_line { words[1] } .. " is missing, or cannot be executed" }
  end
  self.has_succeeded = self.has_succeeded or result.code == 0
  self.start_ms = math.min(self.start_ms or math.huge, self.world:now() - began_ms)
  return result, { head = ("%s exited with %d"):format(line, result.code), text = result.stderr .. result.stdout }
end

-- An exit code does not tell a client that has found no server from one that reports a missing key.
function Channel:call(id, f, run_client, op)
  local node <const> = self.world.nodes[id]
  if not op then return f(run_client, node) end
  local outcome <const>, detail <const> = f(run_client, op, node)
  if outcome == "ok" or outcome == "redirect" then self.answered_ms[id] = self.world:now() end
  return outcome, detail
end

-- The client may fail at each follower, so only its failure at all nodes points to the description. The functions
-- `ready` and `status` may run other commands, so they count only if no operation was tried.
function Channel:never_answered()
  local field <const>, summary <const>, is_operation <const> = self.world.requests_of_server:last_call()
  if not field or next(self.answered_ms) or self.has_succeeded and not is_operation then return nil end
  return field, "the client has never succeeded\n" .. summary
end

function Channel.forget() end

return M
