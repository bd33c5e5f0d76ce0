--- Runs a command while holding a lock, for `kvctl lock NAME -- COMMAND`.
--
--     os.exit(lock.run(c, "locks/backup", { "./backup.sh" }, { wait = "0s" }) or 1)
--
-- NAME is a key, which exists while the command runs. Its value names the machine and the process that hold the lock.
--
-- The environment variable KVSERVER_LOCK_TOKEN contains a fencing token, which increases with each new holder.
-- If the machine is paused for too long, another command can get the lock. So pass the token to the resource that the
-- lock protects, and let the resource refuse any token below the highest one that it has seen.
--
-- If the lock is lost, the command and its descendants get SIGTERM, and later SIGKILL. If renewals fail, both signals
-- come before the lease can end:
--
--     last renewal was sent                        SIGTERM            SIGKILL   the lease can end
--     |--------------------------------------------|------------------|---------|
--                                                   --kill-after,      a twentieth
--                                                   at most TTL / 3    of the TTL
--
-- A second process sends these signals (src/process/supervisor.h), so they also come if this process is killed or
-- stopped.
--
-- This process forwards the signals that it receives to the command. If this process has received a signal, or if a
-- signal has killed the command, the descendants are terminated in the same way when the command has ended. Then the
-- lock is released. Under nohup, both this process and the command ignore SIGHUP.
local arguments = require "kvserver.base.arguments"
local errors = require "kvserver.errors"
local EXIT = require "kvserver.base.exit_codes"
local program = require "kvserver.program"
local spelling = require "kvserver.base.spelling"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"
local values = require "kvserver.base.values"

local M = {}

local TTL <const>, KILL_AFTER <const> = "10s", "5s"
local GRACE_SHARE_MAX <const> = 1 / 3 -- of the TTL; a longer grace period would leave too little time for renewals
-- SIGKILL comes this long before the lease can end, because signals take time and clocks differ in speed.
local MARGIN_SHARE <const>, MARGIN_MS_MIN <const> = 1 / 20, 50
local TTL_MS_MIN <const> = 500 -- as in the HTTP API
local SIGNALS <const> = { "sighup", "sigint", "sigquit", "sigterm", "sigusr1", "sigusr2" }
local SENT_BY_TERMINAL <const> = { sigint = true, sigquit = true }

local function ttl(text)
  if values.duration(text) and texts.ms(text) >= TTL_MS_MIN then return text end
  return nil, "a duration of at least 500ms, such as 30s or 2m"
end

--- The options, as rows of kvserver.base.arguments.
M.FLAGS = {
  { flag = "--ttl", key = "ttl", argument = "DURATION", parse = ttl,
    help = "If this machine fails, another machine can get the lock after this time (default: 10s)" },
  { flag = "--wait", key = "wait", argument = "DURATION", parse = values.duration,
    help = "Give up if the lock is not free after this time (default: wait until it is free). If no node responds at "
      .. "the start, give up after about 5s, or after this time if it is longer; --timeout of kvctl replaces both" },
  { flag = "--fair", key = "fair",
    help = "Wait in a queue, so that commands with this option run in order of arrival" },
  { flag = "--kill-after", key = "kill_after", argument = "DURATION", parse = values.duration,
    help = "Time between SIGTERM and SIGKILL (default: 5s). SIGKILL comes earlier if the lease can end: if renewals "
      .. "fail, the command gets at most a third of the TTL" },
}

--- The description for help texts.
M.HELP = "Runs a command while holding the lock NAME, so that only one such command runs at a time in the whole "
  .. "cluster. The environment variable KVSERVER_LOCK_TOKEN contains a fencing token, which increases with each new "
  .. "holder."

local function say(format, ...)
  arguments.report_error(format:format(...))
end

-- Forwards signals to the command. Before the command runs, a signal ends the wait for the lock; afterwards, it
-- does not stop the release. If stdin is a terminal, SIGINT and SIGQUIT are not forwarded: the terminal sends them to
-- the command.
local function forward_signals(running)
  for _, name in ipairs(SIGNALS) do
    local number <const> = uv.constants[name:upper()]
    if name ~= "sighup" or not program.ignores_hangup() then
      uv.new_signal():start(name, function()
        if not running.supervisor then
          running.early_signal = number
          return running.acquired:set()
        end
        running.was_signalled = true
        if not SENT_BY_TERMINAL[name] or uv.guess_handle(0) ~= "tty" then running.supervisor:signal(number) end
      end)
    end
  end
end

--- Waits until a field of a supervisor's state is true.
-- @param supervisor a result of program.supervise
-- @tparam string field such as "has_ended"
-- @treturn table the state
function M.await(supervisor, field)
  while not supervisor:state()[field] do
    local changed <const>, poll <const> = task.event(), uv.new_poll(supervisor:descriptor())
    local _ <close> = setmetatable({}, { __close = function() poll:close() end })
    poll:start("r", function()
      poll:stop()
      changed:set()
    end)
    changed:wait()
  end
  return supervisor:state()
end

--- Acquires a lock, runs a command, and releases the lock. Prints all problems. Handles the signals of the process from
-- now on.
-- @param c a client of kvserver.client
-- @tparam string name the key of the lock
-- @tparam {string,...} command the program and its arguments
-- @tparam table given the values of M.FLAGS, and `timeout_s` (the value of --timeout)
-- @treturn ?integer the exit code of the command, or 128 + the number of the signal that ended it. If the lock was
-- lost or its release was refused, 0 becomes 1, or 3 if the cluster did not answer
-- @treturn ?string if the command did not run: "held", "command", or the kind of an error of the client
function M.run(c, name, command, given)
  local ttl_ms <const>, grace_ms <const> = texts.ms(given.ttl, TTL), texts.ms(given.kill_after, KILL_AFTER)
  local margin_ms <const> = math.max(MARGIN_MS_MIN, ttl_ms * MARGIN_SHARE)
  local notice_ms <const> = math.ceil(margin_ms + math.min(grace_ms, ttl_ms * GRACE_SHARE_MAX))
  local running <const> = { acquired = task.event() } -- supervisor, was_signalled, must_end, loss, early_signal
  local lock, kind, text

  -- Returns the limits for the supervisor. The clocks of the supervisor and of the client are the same.
  local function limits()
    local lease_end_ms <const> = lock.renewed_ms + ttl_ms
    return running.must_end and 0 or lease_end_ms - notice_ms, grace_ms, lease_end_ms - margin_ms
  end

  local function update_limits()
    if running.supervisor then running.supervisor:set_limits(limits()) end
  end

  local function on_lost(why)
    if running.loss or not running.supervisor then return end
    running.loss, running.must_end = why, true
    update_limits()
    say("%s: the lock is lost (%s), so the command must end", name, why)
  end

  forward_signals(running)
  local acquiring <const> = task.spawn(function()
    local _ <close> = setmetatable({}, { __close = function() running.acquired:set() end })
    lock, kind, text = c:lock(name, {
      ttl = given.ttl or TTL, wait = given.wait, value = ("%s, process %d"):format(uv.os_gethostname(), uv.os_getpid()),
      notice = notice_ms .. "ms", on_renewed = update_limits, on_lost = on_lost, fair = given.fair,
      timeout = given.timeout_s and math.ceil(given.timeout_s * 1000) .. "ms",
    })
  end)
  running.acquired:wait()
  if running.early_signal then
    acquiring:cancel()
    if lock then lock:release() end
    return EXIT.SIGNALS + running.early_signal
  end
  acquiring:join()
  if not lock then
    say("%s", kind == "held" and text or ("%s: %s: %s"):format(name, kind, text))
    return nil, kind
  end

  uv.os_setenv("KVSERVER_LOCK_NAME", spelling.to_word(name))
  uv.os_setenv("KVSERVER_LOCK_TOKEN", tostring(lock.token))
  local supervisor <const>, problem = program.supervise(command, limits())
  if not supervisor then
    say("%s", problem)
    lock:release()
    return nil, "command"
  end
  running.supervisor = supervisor
  if running.early_signal then supervisor:signal(running.early_signal) end -- it came while the command was started
  local ending <const> = M.await(supervisor, "has_ended")
  if ending.was_terminated then on_lost "timeout" end -- the supervisor can be faster than the task that renews
  running.must_end = running.must_end or running.was_signalled or ending.was_signalled
  if running.must_end then
    update_limits()
    M.await(supervisor, "is_gone")
  end
  running.supervisor = nil
  supervisor:close(not running.must_end)
  local unnoticed <const>, refusal <const> = lock:release()
  if unnoticed and not running.loss then say("%s: the lock was lost (%s) while the command ran", name, unnoticed) end
  if refusal then say("%s: the command has ended, but the lock stays until its TTL ends: %s", name, refusal) end
  local loss <const> = running.loss or unnoticed or refusal
  if not loss or ending.exit_code ~= 0 then return ending.exit_code end
  return errors.is_outage(loss) and EXIT.NO_ANSWER or EXIT.FAILED
end

return M
