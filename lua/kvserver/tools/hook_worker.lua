--- The process that runs the file of --hooks. kvserver.node.hooks.supervisor starts it, and describes its descriptors:
--
--     kvserver --run-hooks FILE LUA_BYTES
--
-- The file runs like an admin script, with the additional functions `on` and `every`. One task calls the hooks for the
-- events of the node, in order. Each hook for changes and each timer has a task of its own.
local client = require "kvserver.client"
local console_node = require "kvserver.tools.console.node"
local events = require "kvserver.node.hooks.events"
local EXIT = require "kvserver.base.exit_codes"
local hook_reader = require "kvserver.tools.hook_reader"
local json = require "kvserver.json"
local lines = require "kvserver.base.lines"
local mistake = require "kvserver.base.mistake"
local positions = require "kvserver.node.hooks.positions"
local processgroup = require "kvserver.processgroup"
local program = require "kvserver.program"
local script_file = require "kvserver.base.script_file"
local sessions = require "kvserver.tools.console.session"
local signature = require "kvserver.base.signature"
local statement = require "kvserver.base.statement"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local required <const> = signature.required

local M = {}

local ADMIN <const>, EVENTS_FD <const>, REPORTS_FD <const> = "/dev/fd/3", 4, 5
local POSITIONS_FD <const>, LIFELINE_FD <const> = 6, 7
local TIMEOUT_MS <const> = 600000 -- default time limit for one call of a hook
local ALIVE_MS <const> = 1000 -- time between two signs of life
local RETRY_MS <const> = 10000 -- a command waits this long for a leader
local INTERVAL_MS_MIN <const> = 10
local MESSAGE_BYTES_MAX <const> = 2000
local NICENESS <const> = 5

local registered <const> = {} -- the name of an event -> its hooks
local for_changes <const> = {} -- the hooks for changes that the file adds while it is loaded
local kept <const> = positions.new(positions.file(POSITIONS_FD))
local running <const> = {} -- a hook that is being called -> the deadline of the call
local loaded <const> = task.event()
local silence_ms = 0 -- the longest timeout of all hooks
local node, session

-- ---- reports to the node ----

local function send(report)
  if not uv.fs_write(REPORTS_FD, json.encode(report) .. "\n") then os.exit(EXIT.FAILED) end
end

local function send_error(name, why, is_fatal)
  local text <const> = texts.terminal(why:sub(1, MESSAGE_BYTES_MAX), true)
  send { hook = texts.terminal(name:sub(1, MESSAGE_BYTES_MAX)), why = text, is_fatal = is_fatal }
end

local function give_up(name, why)
  program.set_memory_max(0)
  send_error(name, why, true)
  os.exit(EXIT.FAILED)
end

-- Tells the node that this process is not blocked, and ends the process if a call is overdue.
local function keep_alive()
  while true do
    task.sleep(ALIVE_MS)
    for hook, deadline_ms in pairs(running) do
      if task.now_ms() > deadline_ms then
        give_up(hook.name, ("timeout: the call has taken more than %g s"):format(hook.timeout_ms / 1000))
      end
    end
    if node:why_closed() then give_up("process", "the connection to the node is lost: " .. node:why_closed()) end
    if loaded:is_set() then send { silence_ms = silence_ms } end
  end
end

-- Runs a function of this module. If it fails, for example for lack of memory, hooks would stop silently. So the
-- process ends.
local function guard(name, f, ...)
  local ok <const>, why = pcall(f, ...)
  if not ok then give_up(name, tostring(why)) end
end

-- ---- calling hooks ----

-- Tells once for each hook that the default limit has cut one of its listings. Other hooks may be waiting between two
-- pages, so their cuts stay.
local function note_cuts(hook)
  for name, cut in pairs(session.cuts) do
    if cut.thread == coroutine.running() or coroutine.status(cut.thread) == "dead" then
      session.cuts[name] = nil
      if cut.is_continued_by and not hook.has_noted_cut then
        hook.has_noted_cut = true
        io.stderr:write(texts.terminal(("%s: note: %s"):format(hook.name, cut.note)), "\n")
      end
    end
  end
end

-- Calls a hook, and reports its error. After a lack of memory, the process ends, because variables can keep the memory.
local function call(hook, ...)
  running[hook] = task.now_ms() + hook.timeout_ms
  local _, failure <const> = statement.run(hook.f, ...)
  running[hook] = nil
  note_cuts(hook)
  if not failure then return end
  local why <const> = type(failure) == "table" and failure.message or tostring(failure)
  if hook.is_load or why:find "not enough memory$" then give_up(hook.name, why) end
  send_error(hook.name, failure.traceback and why .. "\n" .. failure.traceback or why)
end

local function follow_events()
  local pipe <const> = uv.new_pipe(false)
  assert(pipe:open(EVENTS_FD))
  local input <const> = lines.open(pipe)
  for line in input.next, input do
    for _, hook in ipairs(registered[json.decode(line).name] or {}) do call(hook, (json.decode(line))) end
  end
  os.exit(EXIT.FAILED) -- the node is gone
end

local function applied_index()
  return assert(node:call "status").applied
end

-- If one large event has used up the memory, skips only that event and similar ones, and passes on the others. This
-- goes on up to the applied index, because each event that is left to the next process could cost a restart with a
-- longer delay. A backlog of small events is skipped as a whole, or the hook might never catch up.
local function skip_what_does_not_fit(hook, position, http, changed, why)
  local applied <const> = applied_index()
  local function skip(last)
    local after <const> = position.after
    position:move(last, 0)
    send_error(hook.name, ("changes after index %d were missed, up to index %d: %s"):format(after, last, why), true)
  end

  local news = hook_reader.read_leading(node.about.address, node.access, position)
  if not news or news.index >= applied or news.last_bytes <= news.leading_bytes then return skip(applied) end
  local large_bytes <const> = news.last_bytes // 2
  while position.after < applied do
    local before <const> = position.after
    if news and (news.events[1] or news.last_bytes >= large_bytes) then
      position:deliver(news, changed)
      if news.index < applied and news.last_bytes >= large_bytes then skip(news.index + 1) end
    else -- at most one small event is left
      local rest <const> = http:changes { prefix = position.prefix, after = before, wait_ms = 0 }
      if rest and rest.ok then position:deliver(rest, changed) end
    end
    if position.after == before then return skip(applied) end
    news = hook_reader.read_leading(node.about.address, node.access, position)
  end
end

local function follow_changes(hook, position)
  local http <const> = client.connect(node.about.address, node.access)
  local function changed(change) call(hook, change) end
  local _, why <const> = pcall(position.follow, position, http, http, {
    changed = changed,
    missed = function(first, last)
      send_error(hook.name, ("changes after index %d were missed, up to index %d, because they are no longer in the "
        .. "history of the node (--watch-history-bytes)"):format(first - 1, last))
    end,
    failed = function(problem) send_error(hook.name, "cannot watch the keys: " .. problem) end,
  })
  -- The next changes do not fit into the memory. They would end each later process, too, and with it all other hooks.
  program.set_memory_max(0)
  skip_what_does_not_fit(hook, position, http, changed, why)
  os.exit(EXIT.FAILED)
end

local function start_hooks_for_changes()
  local prefixes <const> = {}
  for i, hook in ipairs(for_changes) do prefixes[i] = hook.prefix end
  for i, position in ipairs(kept:claim(prefixes)) do
    task.spawn(guard, for_changes[i].name, follow_changes, for_changes[i], position)
  end
end

local function wall_ms()
  local seconds <const>, microseconds = uv.gettimeofday()
  return seconds * 1000 + microseconds // 1000
end

-- Calls a hook whenever the wall clock passes a multiple of the interval. A timer that counted from the start of the
-- process would never fire if the process is restarted more often than that.
local function follow_clock(hook, interval_ms, is_leader_only)
  loaded:wait()
  local last = wall_ms() // interval_ms
  while true do
    task.sleep(math.min(ALIVE_MS, interval_ms - wall_ms() % interval_ms)) -- the clock can be set meanwhile
    local now <const> = wall_ms() // interval_ms
    if now > last and (not is_leader_only or assert(node:call "ping").role == "leader") then
      call(hook)
      last = wall_ms() // interval_ms
    else
      last = now
    end
  end
end

-- ---- on and every ----

local function new_hook(name, f, timeout_ms)
  silence_ms = math.max(silence_ms, timeout_ms or TIMEOUT_MS)
  if loaded:is_set() then send { silence_ms = silence_ms } end
  return { name = name, f = f, timeout_ms = timeout_ms or TIMEOUT_MS }
end

local HOOK <const> = required("hook", "function")
local EVENT <const> = required("event", { choices = { "change", table.unpack(events.NAMES) } })
local INTERVAL <const> = required("interval", "duration")
local check_on <const> = signature.checker("on", { EVENT, HOOK })
local check_on_change <const> = signature.checker("on", { EVENT, required("prefix", "string"), HOOK })
local check_every <const> = signature.checker("every", { INTERVAL, HOOK })
local check_every_with <const> = signature.checker("every", {
  INTERVAL, signature.options { leader_only = "boolean", timeout = "duration" }, HOOK,
})

local function add_functions(environment)
  function environment.on(name, ...)
    (name == "change" and check_on_change or check_on)(name, ...)
    if name ~= "change" then
      registered[name] = registered[name] or {}
      return table.insert(registered[name], new_hook(name, (...)))
    end
    local prefix <const>, f <const> = ...
    local hook <const> = new_hook("change " .. prefix, f)
    hook.prefix = prefix
    if not loaded:is_set() then return table.insert(for_changes, hook) end
    task.spawn(guard, hook.name, follow_changes, hook, kept:temporary(prefix, applied_index()))
  end

  function environment.every(interval, ...)
    local options, f = ...
    if select("#", ...) < 2 then
      check_every(interval, ...)
      options, f = nil, options
    else
      check_every_with(interval, ...)
    end
    options = options or {}
    local interval_ms <const> = math.ceil(texts.ms(interval))
    if interval_ms < INTERVAL_MS_MIN then
      mistake.raise(("every: interval: expected at least %dms, got %s"):format(INTERVAL_MS_MIN, interval))
    end
    local hook <const> = new_hook("every " .. interval, f, options.timeout and math.ceil(texts.ms(options.timeout)))
    task.spawn(guard, hook.name, follow_clock, hook, interval_ms, options.leader_only)
  end
end

-- ---- the process ----

-- Lets the node go first when the machine is short of processor time or memory.
local function give_way()
  uv.os_setpriority(0, math.min(19, (uv.os_getpriority(0) or 0) + NICENESS))
  local file <close> = io.open("/proc/self/oom_score_adj", "w")
  if file then file:write "1000" end
end

-- Gives each task a client with a client_id of its own, so that commands are retried safely during an election.
local function use_retrying_clients()
  local clients <const> = setmetatable({}, { __mode = "k" })
  local options <const> = {}
  for name, value in pairs(node.access) do options[name] = value end
  options.client_id, options.retry_ms = true, RETRY_MS
  function node.http()
    local caller <const> = coroutine.running()
    clients[caller] = clients[caller] or client.connect(node.about.address, options)
    return clients[caller]
  end
end

--- Runs the hooks. Never returns.
-- @tparam string path the file of the hooks
-- @tparam string lua_bytes the memory limit for Lua values
function M.run(path, lua_bytes)
  processgroup.follow(LIFELINE_FD)
  program.outlive_terminal(false)
  give_way()
  uv.os_unsetenv "NOTIFY_SOCKET" -- only the node reports to the service manager
  io.stdout:setvbuf "line"
  local why
  node, why = console_node.attach(ADMIN)
  if not node then give_up("process", why) end
  use_retrying_clients()
  session = sessions.new(node, { rw = true })
  add_functions(session.environment)
  program.set_memory_max(math.tointeger(lua_bytes))
  local chunk <const>, problem = script_file.load(path:find "/" and path or "./" .. path, session.environment)
  if not chunk then give_up("load", problem) end
  task.spawn(guard, "process", keep_alive)
  guard("load", call, { name = "load", f = chunk, timeout_ms = TIMEOUT_MS, is_load = true })
  if silence_ms == 0 then silence_ms = TIMEOUT_MS end
  send { silence_ms = silence_ms }
  loaded:set()
  guard("process", start_hooks_for_changes)
  guard("process", follow_events)
end

return M
