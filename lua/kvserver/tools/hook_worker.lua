--- The process that runs the file of --hooks. kvserver.node.hooks.supervisor starts it, and describes its descriptors:
--
--     kvserver --run-hooks FILE LUA_BYTES [DATA_DIRECTORY]
--
-- The file runs like an admin script, with the additional functions `on` and `every`. One task calls the hooks for the
-- events of the node, in order. Each hook for changes and each timer has a task of its own.
local client = require "kvserver.client"
local console_node = require "kvserver.tools.session.node"
local events = require "kvserver.node.hooks.events"
local EXIT = require "kvserver.base.exit_codes"
local feed = require "kvserver.node.hooks.feed"
local json = require "kvserver.json"
local lines = require "kvserver.base.lines"
local mistake = require "kvserver.base.mistake"
local positions = require "kvserver.node.hooks.positions"
local processgroup = require "kvserver.processgroup"
local program = require "kvserver.program"
local reader = require "kvserver.node.hooks.reader"
local script_file = require "kvserver.base.script_file"
local sessions = require "kvserver.tools.session"
local signature = require "kvserver.base.signature"
local statement = require "kvserver.base.statement"
local task = require "kvserver.task"
local task_clients = require "kvserver.tools.session.task_clients"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local required <const> = signature.required

local M = {}

local ADMIN <const>, EVENTS_FD <const>, REPORTS_FD <const> = "/dev/fd/3", 4, 5
local POSITIONS_FD <const>, LIFELINE_FD <const> = 6, 7
local TIMEOUT_MS <const> = 600000 -- default time limit for one call of a hook
local ALIVE_MS <const> = 1000 -- time between two signs of life
local RETRY_MS <const> = 10000 -- a command waits this long for a leader
local START_POLL_MS <const> = 20
local READ_RETRY_MS <const> = 1000 -- after the positions could not be read
local HEAD_START_MS <const> = 5000 -- how long the other hooks for changes wait for the last attempt of a call
local INTERVAL_MS_MIN <const> = 10
local MESSAGE_BYTES_MAX <const> = 2000
local NICENESS <const> = 5

local registered <const> = {} -- the name of an event -> its hooks
local for_changes <const> = {} -- the hooks for changes that the file adds while it is loaded
local running <const> = {} -- a hook that is being called -> the deadline of the call
local loaded <const> = task.event()
local silence_ms = 0 -- the longest timeout of all hooks
local alive_due_ms = math.huge -- when keep_alive should run next
local node, session, kept, change_bytes_max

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
    alive_due_ms = task.now_ms() + ALIVE_MS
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
  local ok <const>, result = pcall(f, ...)
  if not ok then give_up(name, tostring(result)) end
  return result
end

-- ---- calling hooks ----

-- Calls a hook, and reports its error. After a lack of memory, the process ends, because variables can keep the memory.
local function call(hook, ...)
  running[hook] = task.now_ms() + hook.timeout_ms
  local _, failure <const> = statement.run(hook.f, ...)
  running[hook] = nil
  if next(session.cuts) then session.cuts = {} end -- these notes are for a person at a console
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

-- ---- hooks for changes ----

local function connect_for_changes(id, address)
  local options <const> = {}
  for name, value in pairs(node.access) do options[name] = value end
  options.open, options.members = reader.open, { [address] = id }
  return client.connect(address, options)
end

local function other_members()
  local list <const> = {}
  for _, peer in ipairs(assert(node:call "raft.peers")) do
    local function connect() return connect_for_changes(peer.id, peer.address) end
    if peer.id ~= node.about.id then list[#list + 1] = connect end
  end
  return list
end

local function nodes_for_changes()
  local own <const> = connect_for_changes(node.about.id, node.about.address)
  return { own = own, others = other_members, change_bytes_max = change_bytes_max }
end

local function call_for_change(hook, change)
  -- A backlog of blocking calls must not starve the other hooks, or look to the node like one endless call.
  if task.now_ms() > alive_due_ms then task.sleep(1) end
  call(hook, change)
end

local function callbacks_for_changes(name, changed)
  return {
    changed = changed,
    missed = function(first, last, why)
      send_error(name, ("changes after index %d were missed, up to index %d: %s"):format(first - 1, last, why))
    end,
    failed = function(problem) send_error(name, "cannot watch the keys: " .. problem) end,
    repeating = function(has_begun) send { repeats = has_begun and 1 or -1 } end,
  }
end

local function follow_changes(hook, position)
  local function changed(change) call_for_change(hook, change) end
  feed.follow(position, nodes_for_changes(), callbacks_for_changes(hook.name, changed))
end

-- Runs a group of hooks that cannot be told apart (see Positions:claim). Any of them may have ended the last process.
-- So they take turns, with one position, until they have passed the interrupted calls. Otherwise the fatal hook could
-- run ahead of the slowest again and again, and its attempts would never add up.
local function follow_changes_of_group(group, claimed, joint)
  local function changed(change)
    -- The order alternates. So if the file adds its hooks in a fixed order, those after a fatal one get the change.
    local is_reversed <const> = joint.attempts % 2 == 0
    for turn = 1, #group do
      local copy <const> = {}
      for name, value in pairs(change) do copy[name] = value end
      call_for_change(for_changes[group[is_reversed and #group + 1 - turn or turn]], copy)
    end
  end
  local nodes <const> = nodes_for_changes()
  feed.repeat_interrupted(joint, nodes, callbacks_for_changes(for_changes[group[1]].name, changed), group.interrupted)
  nodes.own:close()
  for _, i in ipairs(group) do task.spawn(guard, for_changes[i].name, follow_changes, for_changes[i], claimed[i]) end
end

local function wait_for_positions()
  while not kept:is_ready() do task.sleep(START_POLL_MS) end
end

local function follow_changes_from(hook, after)
  wait_for_positions()
  follow_changes(hook, kept:temporary(hook.prefix, after))
end

-- A call that ends the process also interrupts the calls of other hooks. So that these do not lose their changes, the
-- calls that have one attempt left run first, one at a time.
local function start_hooks_for_changes(claimed)
  wait_for_positions()
  claimed = claimed or kept:claim(for_changes)
  while not claimed do
    task.sleep(READ_RETRY_MS)
    claimed = kept:claim(for_changes)
  end
  local last_chance <const>, others <const> = feed.ATTEMPTS_MAX - 1, {}
  for i, position in ipairs(claimed) do
    local group <const> = position.group
    if group[1] == i then
      local members <const> = {}
      for k, number in ipairs(group) do members[k] = claimed[number] end
      local joint <const> = positions.join(members)
      local function start() task.spawn(guard, for_changes[i].name, follow_changes_of_group, group, claimed, joint) end
      if joint.attempts == last_chance then
        start()
        task.wait_until(function() return joint.attempts < last_chance end, HEAD_START_MS)
      else
        others[#others + 1] = start
      end
    end
  end
  for _, start in ipairs(others) do start() end
end

-- ---- timers ----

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
    local has_code <const>, code = pcall(string.dump, f, true) -- fails for a function in C, or a callable table
    hook.prefix, hook.code = prefix, has_code and code or ""
    if not loaded:is_set() then return table.insert(for_changes, hook) end
    task.spawn(guard, hook.name, follow_changes_from, hook, assert(node:call "status").applied)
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

--- Runs the hooks. Never returns.
-- @tparam string path the file of the hooks
-- @tparam string lua_bytes the memory limit for Lua values
-- @tparam[opt] string data the absolute path of the node's data directory
function M.run(path, lua_bytes, data)
  processgroup.follow(LIFELINE_FD)
  program.outlive_terminal(false)
  give_way()
  uv.os_unsetenv "NOTIFY_SOCKET" -- only the node reports to the service manager
  io.stdout:setvbuf "line"
  local why
  node, why = console_node.attach(ADMIN)
  if not node then give_up("process", why) end
  local clients <const> = task_clients.new(node.about.address, node.access, RETRY_MS)
  function node.http() return clients:own() end
  local file <const> = data and data .. "/" .. positions.FILE_NAME
  kept = positions.new(positions.file(POSITIONS_FD), file and positions.file(file), function(problem)
    send_error("process", ("%s: %s"):format(file, problem))
  end)
  change_bytes_max = math.tointeger(lua_bytes) // 2 -- the text of a change and its value are in memory together
  session = sessions.new(node, { rw = true })
  add_functions(session.environment)
  program.set_memory_max(math.tointeger(lua_bytes))
  local chunk <const>, problem = script_file.load(path:find "/" and path or "./" .. path, session.environment)
  if not chunk then give_up("load", problem) end
  task.spawn(guard, "process", keep_alive)
  guard("load", call, { name = "load", f = chunk, timeout_ms = TIMEOUT_MS, is_load = true })
  if silence_ms == 0 then silence_ms = TIMEOUT_MS end
  loaded:set()
  -- If possible, the positions are stored before the node logs that the hooks are loaded.
  local claimed <const> = kept:is_ready() and guard("process", kept.claim, kept, for_changes)
  send { silence_ms = silence_ms }
  task.spawn(guard, "process", start_hooks_for_changes, claimed)
  guard("process", follow_events)
end

return M
