--- Runs a command while holding a lock, so that only one such command runs at a time in the whole cluster:
--
--     kvserver lock.lua [OPTIONS] NAME -- COMMAND [ARG...]
--     kvserver lock.lua --wait 0s locks/backup -- ./backup.sh
--
-- NAME is a key, which exists while the command runs. Its value names the machine and the process that hold the lock.
--
-- The environment variable KVSERVER_LOCK_TOKEN contains a fencing token, which increases with each new holder.
-- If the machine is paused for too long, another command can get the lock. So pass the token to the resource that the
-- lock protects, and let the resource refuse any token below the highest one that it has seen.
--
-- If the lock is lost, the command and its descendants get SIGTERM, and later SIGKILL. This process forwards the
-- signals that it receives to the command. If this process has received a signal, or if a signal has killed the
-- command, the descendants are terminated in the same way when the command has ended. Then the lock is released. If
-- this process is killed by SIGKILL, only the command gets SIGTERM.
--
-- Exit code:
-- * If the command exited: the exit code of the command.
-- * If a signal ended the command: 128 + the number of the signal.
-- * If the command did not run: 1 (the lock was not free in time), 2 (wrong command line) or 3 (no connection).
local arguments = require "kvserver.arguments"
local client = require "kvserver.client"
local files = require "kvserver.files"
local options = require "kvserver.options"
local program = require "kvserver.program"
local task = require "kvserver.task"
local texts = require "kvserver.texts"
local uv = require "luv"

local EXIT_HELD <const>, EXIT_NO_CONNECTION <const>, SIGNAL_CODES <const> = 1, 3, 128
local ENDPOINTS <const> = "127.0.0.1:7000"
local KILL_AFTER <const> = "5s"
local KILL_WAIT_MS <const> = 10000 -- a process can survive SIGKILL, for example if it belongs to another user
local POLL_MS <const> = 50 -- pause between two checks whether the terminated processes have ended
local SIGNALS <const> = { "sighup", "sigint", "sigquit", "sigterm", "sigusr1", "sigusr2" }
local SENT_BY_TERMINAL <const> = { sigint = true, sigquit = true }

local function duration(text)
  local ok <const> = pcall(texts.ms, text)
  if ok then return text end
  return nil, "a duration such as 30s or 2m"
end

local function endpoints(text)
  for address in text:gmatch "[^,]*" do
    if not options.address(address) then return nil, "HOST:PORT,..." end
  end
  return text
end

local ROWS <const> = {
  { flag = "--ttl", key = "ttl", argument = "DURATION", parse = duration,
    help = "If this machine fails, another machine can get the lock after this time (default: 10s)" },
  { flag = "--wait", key = "wait", argument = "DURATION", parse = duration,
    help = "Give up if the lock is not free after this time (default: never)" },
  { flag = "--endpoints", key = "endpoints", argument = "HOST:PORT,...", parse = endpoints,
    environment = "KVSERVER_ENDPOINTS",
    help = "One or more nodes of the cluster (default: 127.0.0.1:7000)" },
  { flag = "--ca", key = "ca", argument = "FILE", environment = "KVSERVER_CA",
    help = "Use TLS, and trust the certificate authorities in this PEM file" },
  { flag = "--kill-after", key = "kill_after", argument = "DURATION", parse = duration,
    help = "Time between SIGTERM and SIGKILL, for example if the lock is lost (default: 5s)" },
  { flag = "--help", key = "help", help = "Print this text and exit" },
}

local function say(format, ...)
  io.stderr:write("kvserver: ", format:format(...), "\n")
end

-- Reads the command line. Returns the options, the name of the lock, and the command.
local function read(list)
  local help <const> = arguments.help(ROWS, "kvserver lock.lua [OPTIONS] NAME -- COMMAND [ARG...]",
    "Runs a command while holding the lock NAME, so that only one such command runs at a time in the whole cluster. "
    .. "The environment variable KVSERVER_LOCK_TOKEN contains a fencing token, which increases with each new holder.")
  local words_at = 1
  while list[words_at] and list[words_at]:find "^%-" do
    words_at = select(3, arguments.read_option(ROWS, list, words_at)) or #list + 1
  end
  local given <const>, why = arguments.read(ROWS, table.move(list, 1, words_at - 1, 1, {}))
  if not given then arguments.fail(why, help) end
  if given.help then
    print(help)
    os.exit(0, true)
  end
  local command_at <const> = list[words_at + 1] == "--" and words_at + 2 or words_at + 1
  if not list[command_at] then arguments.fail("expected the name of a lock and a command", help) end
  return given, list[words_at], table.move(list, command_at, #list, 1, {})
end

-- Returns the set of the pids of all running descendants of this process. Orphans are included, because this process
-- adopts them. A process group would be simpler, but it would take the command out of the job control of the shell.
-- The processes in the set `excluded` and their descendants are left out.
local function find_descendants(excluded)
  local own <const>, children, found = math.tointeger(uv.os_getpid()), {}, {}
  if uv.fs_readlink "/proc/self" ~= tostring(own) then return found end -- /proc is missing, or has other pids
  for _, name in ipairs(files.names "/proc") do
    local file <close> = name:find "^%d+$" and io.open(("/proc/%s/stat"):format(name)) or nil
    local state, parent = (file and file:read "a" or ""):match "^.*%) (%a) (%d+) "
    if state and state ~= "Z" then
      parent = math.tointeger(parent)
      children[parent] = children[parent] or {}
      table.insert(children[parent], math.tointeger(name))
    end
  end
  local function add_children(parent)
    for _, pid in ipairs(children[parent] or {}) do
      if not excluded[pid] then
        found[pid] = true
        add_children(pid)
      end
    end
  end
  add_children(own)
  return found
end

-- Sends SIGTERM to the command and its descendants, and SIGKILL to those that still run after `grace_ms`. Returns when
-- all have ended, or KILL_WAIT_MS after the first SIGKILL.
local function terminate(running, grace_ms)
  local kill_ms <const>, signal = task.now_ms() + grace_ms, "sigterm"
  repeat
    local processes = find_descendants(running.inherited)
    -- One search misses a process whose parent starts it and ends during the search.
    if not next(processes) then processes = find_descendants(running.inherited) end
    if not running.ended:is_set() then processes[running.pid] = true end
    if not next(processes) then return end
    for pid in pairs(signal and processes or {}) do uv.kill(pid, signal) end
    local was_killed <const> = signal == "sigkill"
    task.sleep(POLL_MS)
    signal = task.now_ms() >= kill_ms and "sigkill" or nil
  until was_killed and task.now_ms() >= kill_ms + KILL_WAIT_MS
end

-- Forwards signals to the command, whose process is `running.handle`. Without this handle, a signal ends this process.
-- If stdin is a terminal, SIGINT and SIGQUIT are not forwarded: the terminal sends them to the command.
local function forward_signals(running)
  for _, name in ipairs(SIGNALS) do
    local handle <const> = uv.new_signal()
    handle:start(name, function()
      if not running.handle then os.exit(SIGNAL_CODES + uv.constants[name:upper()], true) end
      running.was_signalled = true
      if running.ended:is_set() then return end
      if not SENT_BY_TERMINAL[name] or uv.guess_handle(0) ~= "tty" then running.handle:kill(name) end
    end)
  end
end

-- Starts the command. setpriv makes the kernel send SIGTERM to the command when this process dies.
local function start(running, command, name, token)
  local env <const> = { "KVSERVER_LOCK_NAME=" .. name, "KVSERVER_LOCK_TOKEN=" .. token }
  for key, value in pairs(uv.os_environ()) do
    if not key:find "^KVSERVER_LOCK_" then env[#env + 1] = key .. "=" .. value end
  end
  running.inherited = find_descendants {} -- for example the `tee` in: lock.lua ... > >(tee log)
  program.adopt_orphans()
  uv.new_signal():start("sigchld", function() program.reap_orphans(running.pid) end)
  local handle <const>, why = uv.spawn("setpriv", {
    args = { "--pdeathsig", "TERM", "--", table.unpack(command) }, stdio = { 0, 1, 2 }, env = env,
  }, function(code, signal)
    running.was_signalled = running.was_signalled or signal > 0
    running.ended:set(signal > 0 and SIGNAL_CODES + signal or code)
  end)
  if not handle then error(("cannot start setpriv (from the package util-linux): %s"):format(why), 0) end
  running.handle, running.pid = handle, handle:get_pid()
end

local given <const>, name, command = read(arg)
local running <const> = { ended = task.event() }
local function start_terminating()
  running.terminating = running.terminating or task.spawn(terminate, running, texts.ms(given.kill_after, KILL_AFTER))
end
forward_signals(running)

local c <close> = client.connect(given.endpoints or ENDPOINTS, { ca = given.ca })
local lock <const>, kind, text = c:lock(name, {
  ttl = given.ttl, wait = given.wait, value = ("%s, process %d"):format(uv.os_gethostname(), uv.os_getpid()),
  on_lost = function(why)
    say("%s: the lock is lost (%s), so the command must end", name, why)
    start_terminating()
  end,
})
if not lock then
  say("%s", kind == "held" and text or ("%s: %s: %s"):format(name, kind, text))
  os.exit(kind == "held" and EXIT_HELD or EXIT_NO_CONNECTION, true)
end
start(running, command, name, lock.token)
local _ <const>, code = running.ended:wait()
if running.was_signalled then start_terminating() end
if running.terminating then running.terminating:join() end
running.handle = nil
lock:release()
os.exit(code, true)
