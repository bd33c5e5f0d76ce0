--- Runs the commands of one run of `kvserver --test` in their order, and judges how they end:
--
--     setup -> daemons and COMMAND, with faults -> the faults end -> retry -> check -> the daemons end -> the data
--
-- An *honest error* is an exit code that the options accept. A crash is none, so only the check can excuse it.
-- A kill by a fault is always accepted.
local data = require "kvserver.scenario.test.data"
local execution = require "kvserver.scenario.run.execution"
local EXIT = require "kvserver.base.exit_codes"
local failure = require "kvserver.world.failure"
local faults = require "kvserver.scenario.verbs.fault"
local kinds = require "kvserver.scenario.program.fault_kinds"
local leases = require "kvserver.scenario.test.leases"
local programs = require "kvserver.scenario.program"
local texts = require "kvserver.base.texts"
local values = require "kvserver.base.values"

local M = {}

local Commands = {}
Commands.__index = Commands

--- The name of COMMAND in messages and in the report.
M.NAME = "your program"

local SIGNAL_MAX <const>, SIGKILL <const> = 64, 9
local CRASH_SIGNALS <const> = { [4] = true, [5] = true, [6] = true, [7] = true, [8] = true, [11] = true, [31] = true }
local NAMES_NO_PROGRAM <const> = { done = true, esac = true, exit = true, fi = true, wait = true }
local OUTPUT_BYTES <const> = 16 << 10
local DAEMON_STOP_MS <const> = 3000
local LATE_WRITES_MS <const> = 10000
local UNREADABLE <const> = "the data cannot be read for --same-data: %s; --no-same-data leaves out the comparison"
local AFTER_KILL_MS <const> = 200 -- the last requests of a killed program can still take or renew a lease
local REAL_WAIT_MS <const> = 35000 -- a longer wait for a lease or a restart is skipped
local DAEMON_WAIT_MS <const> = 310000 -- the same before a restart, if skipping would let a daemon's lease expire
local MARKER_MS <const> = 300000 -- a lease up to this length always counts as a lock
local LEASE_MARGIN_MS <const> = 500
local AFTER_LEASE_SHARE <const> = 0.5 -- of its limit, which a command still gets when a lease has ended

--- Returns an upper bound for the real time that the commands of a run take.
-- @tparam table options the options of `kvserver --test`, with `limit`
-- @treturn number
function M.longest_ms(options)
  local count <const> = 1 + (options.setup and 1 or 0) + (options.retry and 1 or 0) + (options.check and 1 or 0)
  return count * (texts.ms(options.limit) * (1 + 2 * AFTER_LEASE_SHARE) + 2 * REAL_WAIT_MS)
end

--- Prepares the commands of a run.
-- @tparam table options as for `once` of kvserver.scenario.test.run
-- @tparam table env the variables that all commands get
-- @tparam function replay_of returns the command line that repeats the run with this value for --timeout
-- @return the commands. `play` sets `ending`, `has_fault`, `guess`, `data` and `differences` of that function
function M.new(options, env, replay_of)
  return setmetatable({
    options = options, env = env, replay_of = replay_of, started = {}, daemons = {}, has_fault = false,
  }, Commands)
end

-- ---- verdicts ----

local function has_fault(self)
  for _, fault in ipairs(faults.of(self.cluster).list) do
    if fault.text then return true end
  end
  return false
end

local function set_ending(self, kind, program)
  local excerpt <const> = program.code ~= 0 and program.out:excerpt() or {}
  self.has_fault = has_fault(self)
  self.ending = {
    kind = kind, code = program.code, output = texts.printable(program:output():sub(-OUTPUT_BYTES)),
    tests = excerpt.tests, crash = excerpt.crash, command_code = self.command and self.command.code,
    is_allowed = self.is_allowed,
  }
end

-- Returns what has happened before a failure: the faults, and an honest error of COMMAND.
local function story_of(self, culprit)
  local parts <const> = {}
  for _, program in ipairs(self.started) do
    local story <const> = faults.story(program)
    if story then parts[#parts + 1] = program == self.command and story or ("%s: %s"):format(program.name, story) end
  end
  if self.is_allowed and not self.is_killed and culprit ~= self.command then
    parts[#parts + 1] = ("%s exited with %d"):format(M.NAME, self.command.code)
  end
  if self.has_left_lease and not self.has_kept_lease then parts[#parts + 1] = "its leases expired" end
  if self.has_kept_lease then parts[#parts + 1] = "a lease of over 5 minutes had not expired" end
  if self.restart_after then parts[#parts + 1] = "it was restarted after " .. self.restart_after end
  return parts[1] and table.concat(parts, "; ")
end

local function fail(self, kind, program, what)
  set_ending(self, kind, program)
  what = what or ("exited with %d"):format(program.code)
  local why <const> = programs.failure(program, what, story_of(self, program))
  for _, other in ipairs(self.started) do -- a check often fails silently, and the victim of the fault knows why
    local lines <const> = other ~= program and faults.story(other) and other.out:excerpt().lines or {}
    if lines[1] then
      why.failed = ("%s\nthe output of %s:\n| %s"):format(why.failed, other.name, table.concat(lines, "\n| "))
    end
  end
  failure.raise(why)
end

local function kind_of(code)
  return code > EXIT.SIGNALS and code <= EXIT.SIGNALS + SIGNAL_MAX and "signal" or "exit"
end

-- Returns whether an exit code other than 0 is an honest error. --allow-exit names these codes; without it, the answer
-- is `is_judged_later`.
local function is_honest(self, program, is_judged_later)
  local allowed <const> = self.options["allow-exit"] or {}
  if program.out:excerpt().crash then return false end
  for _, code in ipairs(allowed) do
    if code == program.code then return true end
  end
  return not allowed[1] and is_judged_later and not CRASH_SIGNALS[program.code - EXIT.SIGNALS]
end

-- A daemon that fails before any fault is broken, whatever the options allow.
local function judge_daemons(self)
  for _, daemon in ipairs(self.daemons) do
    if daemon.code and daemon.code ~= 0 and not daemon.is_judged then
      daemon.is_judged = has_fault(self) and is_honest(self, daemon, self.options.check ~= nil)
      if not daemon.is_judged then fail(self, "daemon", daemon) end
    end
  end
end

-- ---- one command ----

local function start(self, name, words, more_env)
  local env <const> = more_env or {}
  for variable, value in pairs(self.env) do env[variable] = value end
  local program <const> = self.cluster:program { name = name, env = env, may_fail = true, table.unpack(words) }
  program.is_killable = name == M.NAME
  table.insert(self.started, program)
  return program
end

local function shell(line)
  return { "sh", "-c", line }
end

local function wait_until(self, condition)
  self.world:wait_until(function()
    judge_daemons(self)
    return condition()
  end, math.huge)
end

local function never() return false end

-- Waits until no time is left, or until `is_over` returns true. For a long wait, the programs are paused, so that the
-- simulation runs at full speed.
local function pass_time(self, left_ms, is_over)
  local real_ms = REAL_WAIT_MS
  for _, daemon in ipairs((self.is_killed or self.restart_after) and self.daemons or {}) do
    if next(daemon.leases) then real_ms = DAEMON_WAIT_MS end
  end
  if left_ms() <= real_ms then return wait_until(self, function() return is_over() or left_ms() <= 0 end) end
  local paused <const> = {}
  for _, program in ipairs(self.started) do paused[#paused + 1] = program:is_running() and program or nil end
  for _, program in ipairs(paused) do program:pause() end
  while left_ms() > 0 do self.world:sleep(left_ms()) end
  for _, program in ipairs(paused) do program:resume() end
end

-- Waits until the leases that nobody renews have ended, or until `is_over` returns true. `is_wanted` selects them.
local function await_leases(self, since, is_over, is_wanted)
  local function left_ms() return self.leases:end_ms(since, is_wanted) + LEASE_MARGIN_MS - self.world:now() end
  if left_ms() <= 0 then return end
  self.cluster.log("a lease can last another %s", texts.duration(left_ms()))
  pass_time(self, left_ms, is_over)
end

local function is_any_held_up(self)
  for _, program in ipairs(self.started) do
    if (next(program.cuts) or program.is_held) and program:is_running() then return true end
  end
  return false
end

-- Waits for the end of a command. The time in which a fault pauses or cuts off any program does not count. Unless
-- --timeout is given, the time that the command may have waited for a lease is added.
local function await(self, program)
  local world <const>, limit_ms <const> = self.world, texts.ms(self.options.limit)
  local started_ms, within = programs.own_time(program), self.options.limit
  local checked_ms = started_ms
  local function has_ended() return program.code ~= nil end
  wait_until(self, function()
    local now_ms <const> = programs.own_time(program)
    if is_any_held_up(self) then started_ms = started_ms + now_ms - checked_ms end
    checked_ms = now_ms
    return has_ended() or now_ms >= started_ms + limit_ms
  end)
  if not has_ended() and not self.options.timeout then
    local since <const>, extra_ms <const> = world:now(), AFTER_LEASE_SHARE * limit_ms
    -- The clock of a program misses skipped time, so skipping a long lease helps only a program that asks for news.
    local function can_help()
      return self.leases:end_ms(since) - since <= REAL_WAIT_MS or self.leases:are_watched(since - extra_ms)
    end
    wait_until(self, function() return has_ended() or can_help() or world:now() >= since + extra_ms end)
    if not has_ended() and can_help() then
      await_leases(self, since, has_ended)
      local end_ms <const> = self.leases:end_ms(since)
      local deadline_ms <const> = end_ms > 0 and end_ms + extra_ms or 0
      wait_until(self, function() return has_ended() or world:now() >= deadline_ms end)
      if deadline_ms > since then within = ("%ds"):format((programs.own_time(program) - started_ms) // 1000) end
    end
  end
  if has_ended() then return program.code end
  self.cluster.run.replay = self.replay_of(within)
  fail(self, "hang", program, "did not end within " .. within)
end

-- ---- the run ----

-- Returns a name such as "patroni" for `cd db && A=1 exec /usr/bin/patroni n1.yml`, which no other command has.
local function daemon_name(self, line)
  local plain <const> = line:gsub("%b''", "_"):gsub('%b""', "_"):gsub("%$%b()", "_"):gsub("[<>]&", ">"):gsub("%s+$", "")
  local name
  for word in plain:match "[^;&|\n]*$":gmatch "%S+" do
    if not name and word ~= "exec" and word ~= "env" and not word:find "^[%w_]+=" then name = word:match "[^/]*$" end
  end
  if not name or not name:find "^%a[%w_.-]*$" or NAMES_NO_PROGRAM[name] then name = "daemon" end
  local taken <const> = { retry = true, check = true }
  for _, program in ipairs(self.started) do taken[program.name] = true end
  local unique, count = name, 1
  while taken[unique] do unique, count = ("%s-%d"):format(name, count + 1), count + 1 end
  return unique
end

local function stop_daemons(self)
  local function have_ended()
    for _, daemon in ipairs(self.daemons) do
      if daemon:is_running() then return false end
    end
    return true
  end
  for _, daemon in ipairs(self.daemons) do
    while daemon.pauses > 0 do daemon:resume() end
    daemon.processes:terminate()
  end
  self.world:wait_until(have_ended, DAEMON_STOP_MS)
  for _, daemon in ipairs(self.daemons) do daemon:kill() end
end

-- Lets the cluster recover, so that the retry and the check see no fault.
local function recover(self)
  local cluster <const> = self.cluster
  wait_until(self, function()
    for _, node in ipairs(cluster.list) do
      if node:state() ~= "up" then return false end
    end
    for _, daemon in ipairs(self.daemons) do
      if daemon:is_running() and faults.of(cluster):affects(daemon) then return false end
    end
    return not faults.of(cluster):has_request_of(self.command) -- a write can arrive after its sender has ended
  end)
  cluster:wait_converged()
end

-- Returns whether a key that the program usually rewrites is still in its first state, apart from renewals.
local function is_still_claimed(self, key, usual)
  local left <const> = self.left_data[key]
  if not left then return false end
  if not left.is_rewritten then return true end
  for _, op in ipairs(self.cluster.history) do
    if op.key == key and op.value then return left.hash == data.hash(op.value) and left.hash ~= usual.hash end
  end
  return false
end

-- A long lease is a lock if it holds a Consul lock, or if a run without faults removes or replaces one of its keys.
-- Otherwise it holds data, such as a deduplication marker, which the retry must still find.
local function is_lock(self, lease)
  if lease.lasts_ms <= MARKER_MS then return true end
  local entries <const> = self.options.expected and self.options.expected.entries or self.options.usual_data
  if not entries then
    if self.options.worker then return true end
    self.needs_expected = true
    failure.raise { skipped = "a long lease needs a run without faults" }
  end
  for key, put in pairs(lease.keys) do
    local usual <const> = entries[key] or {}
    if put.lock or not usual.expires then return true end
    if usual.is_rewritten and is_still_claimed(self, key, usual) then return true end
  end
  self.has_kept_lease = true
  return false
end

-- Returns a key that will expire, or whose Consul lock will. Prefers the one that COMMAND has written last.
local function expiring_key(self)
  local history <const>, is_locked <const> = self.cluster.history, {}
  for _, op in ipairs(history) do
    if op.lock and op.saw then is_locked[op.key] = op.lock == "acquire" end
  end
  local function expires(key)
    local entry <const> = self.left_data[key]
    return entry and (entry.expires or is_locked[key])
  end
  for i = #history, 1, -1 do
    local op <const> = history[i]
    if op.client == M.NAME and op.kind ~= "get" and expires(op.key) then return op.key end
  end
  for _, key in ipairs(values.sorted_keys(self.left_data)) do
    if expires(key) then return key end
  end
  return nil
end

-- Only the user knows when the program restarts. So if a key can expire meanwhile, the output admits the guess.
local function await_guessed_restart(self)
  local function is_wanted(lease)
    if self.is_killed then return lease.sender == self.command and is_lock(self, lease) end
    return not self.options.kill or is_lock(self, lease)
  end
  local now <const> = self.world:now()
  self.left_data = {}
  if self.is_killed or self.options.kill then self.left_data = data.read(self.cluster) or {} end
  local key <const> = expiring_key(self)
  self.has_left_lease = self.is_killed and self.leases:end_ms(now, is_wanted) > now
  await_leases(self, now, never, is_wanted)
  self.guess = key and { key = key, ms = self.world:now() - now }
end

local function run_retry(self)
  self.restart_after = self.options.restart_after
  if self.restart_after then
    local due_ms <const> = self.world:now() + texts.ms(self.restart_after)
    pass_time(self, function() return due_ms - self.world:now() end, never)
  else
    await_guessed_restart(self)
  end
  local retry <const> = start(self, "retry", self.options.words)
  if await(self, retry) ~= 0 then fail(self, "retry", retry) end
  return retry
end

local function run_check(self, last)
  assert(io.open(last.out.path, "a")):close() -- a program without output has no file yet
  local check <const> = start(self, "check", shell(self.options.check),
    { KVSERVER_EXIT = tostring(last.code), KVSERVER_OUTPUT = last.out.path })
  if await(self, check) == 0 then return end
  if last.code ~= 0 and not self.is_allowed then fail(self, kind_of(last.code), last) end -- its crash says more
  fail(self, "check", check)
end

-- After a success, keeps the data of a run without faults, or compares that of another run. A program can have its own
-- code for a success, such as "something was changed".
local function look_at_data(self, code)
  local options <const>, expected <const> = self.options, self.options.expected
  local is_usual <const> = options.worker and not options.fault[1].kind
  if not (is_usual or expected and self.has_fault and (code == 0 or code == expected.code)) then return end
  self.world:wait_until(function()
    for _, program in ipairs(self.started) do
      if faults.of(self.cluster):has_request_of(program) then return false end
    end
    return true
  end, LATE_WRITES_MS)
  local found <const>, why <const> = data.read(self.cluster)
  if not found then return options.same_data and execution.undecided(UNREADABLE:format(why)) end
  self.data, self.differences = is_usual and found or nil, not is_usual and data.compare(expected, found) or nil
  if not (self.differences and options.same_data) then return end
  local lines <const>, story <const> = data.lines(self.differences), story_of(self)
  self.ending.kind, self.ending.output = "data", lines[1]
  failure.raise {
    failed = ("%s%s succeeded, but left other data:\n%s"):format(story and story .. "; then " or "",
      self.is_retried and "the retry" or M.NAME, table.concat(lines, "\n")),
  }
end

--- Runs the commands. Raises the failure of the run.
-- @param cluster
-- @tparam function begin_faults called after the setup
function Commands:play(cluster, begin_faults)
  local options <const> = self.options
  local has_kill = false
  for _, fault in ipairs(options.fault or {}) do
    if fault.kind and kinds[fault.kind].kills then has_kill = true end
  end
  self.cluster, self.world, self.leases = cluster, cluster.world, leases.follow(cluster, has_kill)
  if options.setup then
    local setup <const> = start(self, "setup", shell(options.setup))
    if await(self, setup) ~= 0 then fail(self, "setup", setup) end
  end

  begin_faults()
  for i, line in ipairs(options.daemon or {}) do self.daemons[i] = start(self, daemon_name(self, line), shell(line)) end
  self.command = start(self, M.NAME, options.words)
  local code <const> = await(self, self.command)
  faults.of(cluster):finish()
  local may_retry <const> = options.retry and has_fault(self)
  self.is_killed = self.command.is_killed and code == EXIT.SIGNALS + SIGKILL -- it can have exited a moment earlier
  if self.is_killed then
    self.is_allowed = true
    self.world:sleep(AFTER_KILL_MS)
  elseif code ~= 0 then
    self.is_allowed = is_honest(self, self.command, may_retry or options.check ~= nil) or nil
    local is_left_to_check <const> = options.check and not (options["allow-exit"] or {})[1]
    if not self.is_allowed and not is_left_to_check then fail(self, kind_of(code), self.command) end
  end

  self.is_retried = may_retry and self.is_allowed
  if self.is_retried or options.check then recover(self) end
  local last <const> = self.is_retried and run_retry(self) or self.command
  if options.check then run_check(self, last) end
  set_ending(self, self.is_killed and "kill" or kind_of(code), self.command)
  stop_daemons(self)
  look_at_data(self, last.code)
end

return M
