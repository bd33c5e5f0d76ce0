--- Lets Lua code that was written for the event loop, such as a user's module, run inside a world.
--
-- A simulation advances only while its tasks wait for it. So a task that waits on the event loop stops the simulation,
-- and never gets a response from a node. The *host* of a world waits in the place of such code. The C functions ask for
-- it (script_call_hosted in src/script/vm/task.h), so the code needs no change. A host can take over two things:
--
--   take_waits   during each wait on the event loop, a simulation continues, and follows the wall clock
--   take_tasks   the tasks of kvserver.task belong to the world. In a simulation, they also use its clock
--
-- The host takes the tasks as soon as the user's code calls kvserver.task in a task of the world. If the code only
-- reads the clock, the host takes the waits, so that this clock advances during them.
local groups = require "kvserver.world.group"
local httpclient = require "kvserver.httpclient"
local loop = require "kvserver.loop"
local mistake = require "kvserver.base.mistake"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local Host, Waker, Handle = {}, {}, {}
Host.__index, Waker.__index, Handle.__index = Host, Waker, Handle

local next <const>, running <const>, status <const> = next, coroutine.running, coroutine.status
local CALLER_LEVEL <const> = 4 -- above `is_called_by_user`, `find` and the C function
local OF_TASKS <const> = { spawn = true, sleep = true, yield = true, now_ms = true, waker = true }
local STEPS <const> = { sleep = true, yield = true, await = true } -- see `step` in kvserver.world.group
local TASK_SOURCE <const> = debug.getinfo(task.event, "S").source
local READS_MAX <const> = 1000000 -- of the clock at one moment; a loop that only reads the clock would never end

local hosts <const> = setmetatable({}, { __mode = "k" }) -- the host of each open world -> its number
local count = 0
local is_bypassed = false -- true while a host itself calls a C function

local BYPASS <const> = setmetatable({}, { __close = function() is_bypassed = false end })

local function bypass(f, ...)
  local _ <close> = BYPASS
  is_bypassed = true
  return f(...)
end

--- Creates the host of a world. It serves the tasks of the world, and the calling coroutine.
-- @param world
-- @return the host. Its owner can replace `start_task`, which gets a task's function, and a function that runs it
function M.new(world)
  local self <const> = setmetatable({
    world = world, threads = setmetatable({ [running()] = true }, { __mode = "k" }), waits_count = 0, failed = {},
    polls_count = 0, has_shown_clock = false,
    replaces = { open = world.virtual }, start_task = function(_, run) return world:spawn(run) end,
  }, Host)
  count = count + 1
  hosts[self] = count
  return self
end

--- Makes a simulation continue while the calling code waits on the event loop.
function Host:take_waits()
  self.threads[running()], self.replaces.await = true, self.world.virtual
end

--- Also takes the tasks. A simulation follows the wall clock while the event loop waits for something, such as a
-- process or a timer of luv, whose callback the code may need.
-- @tparam[opt] boolean is_inside true: the code talks only to the world, so its sleeps need no real time
function Host:take_tasks(is_inside)
  self:take_waits()
  for name in next, OF_TASKS do self.replaces[name] = self.world.virtual or name == "spawn" end
  self.is_inside = self.is_inside or is_inside
end

--- Returns whether the simulation must follow the wall clock, because the hosted code needs the event loop.
-- @treturn boolean
function Host:needs_loop()
  if self.waits_count > 0 then return true end
  local may_await_callback <const> = self.replaces.spawn or self.has_shown_clock and self.polls_count > 0
  if not (may_await_callback and uv.loop_alive()) then return false end
  task.yield() -- a handle that is only closing, such as the timer of the last wait, also keeps the loop alive
  return uv.loop_alive()
end

--- Notes that the user's code polls a condition, which a callback of the event loop may have to fulfil.
-- @return a `<close>` value, to be closed when the polling ends
function Host:begin_poll()
  self.polls_count = self.polls_count + 1
  return setmetatable({}, { __close = function() self.polls_count = self.polls_count - 1 end })
end

--- Ends the hosting.
function Host:close()
  hosts[self] = nil
end

-- ---- finding the host ----

-- Returns whether one of the host's coroutines is running, or has resumed the running one.
local function serves_caller(self)
  if self.world.is_advancing then return false end -- the simulation itself waits, or has stopped for a prompt
  for thread in next, self.threads do
    if status(thread) == "running" or status(thread) == "normal" then return true end
  end
  return false
end

-- Once a task has read the world's clock, the coroutines of tasks must see the same one. The body of a test
-- keeps the real clock until c:connect.
local function may_replace(self, name)
  if self.replaces[name] then return true end
  return self.has_shown_clock and OF_TASKS[name] and self.world.tasks:has_resumed_caller()
end

-- Returns the host of the running task, and true; or else the newest one that serves the caller with this function. If
-- a simulation hosts a cluster of real nodes, a task belongs to both.
local function host_of(name)
  local thread <const>, owner, found = running(), nil, nil
  for host, number in next, hosts do
    if host.world.tasks:has(thread) and (not owner or host.world.virtual) then owner = host end
    local is_newer <const> = not found or number > hosts[found]
    if not owner and is_newer and may_replace(host, name) and serves_caller(host) then found = host end
  end
  return owner or found, owner ~= nil
end

-- In a group, the client library counts as the user's code, because its tasks must end with the group.
local function is_called_by_user(name, group)
  for level = CALLER_LEVEL, math.maxinteger do
    local frame <const> = debug.getinfo(level, "S")
    if not frame then return name == "now_ms" end -- as in coroutine.wrap(task.now_ms)
    if frame.what ~= "C" and frame.source ~= TASK_SOURCE then
      if group then return groups.is_application(frame.source) end
      return not mistake.is_own(frame.source)
    end
  end
end

local function find(name, can_yield)
  if is_bypassed then return nil end
  local host <const>, is_task <const> = host_of(name)
  if not host then return nil end
  local is_virtual <const> = host.world.virtual
  if is_virtual and is_task and not can_yield then -- a function that C code has called, as in string.gsub
    if name ~= "spawn" and name ~= "now_ms" and name ~= "open" then return nil end
  end
  local group <const> = groups.current(host.world)
  if group and can_yield and STEPS[name] and is_called_by_user(name, group) then group.on_step() end
  if not (is_virtual and host.replaces[name]) then -- a real world needs the real tasks for itself
    if not (is_virtual and OF_TASKS[name] or name == "spawn") or not is_called_by_user(name, group) then return nil end
    if name == "now_ms" then
      host:take_waits()
      host.has_shown_clock = true
    else
      host:take_tasks()
    end
  end
  return function(...) return host[name](host, ...) end
end

debug.getregistry()["kvserver.world.host"] = find

-- ---- the event loop ----

-- Ends a wait of the simulation. The caller can also be a libuv callback, or a task of the event loop.
local function settle(self, wait)
  local world <const> = self.world
  if host_of "await" == self then return world.tasks:settle(wait) end
  if not hosts[self] then return end
  world:post(function()
    if not world.follows_wall_clock then
      world.log_once "the scenario has waited for something outside the simulation, so its seed does not repeat the run"
    end
    world.tasks:settle(wait)
  end)
end

-- Makes the simulation follow the wall clock until the result is closed.
local function follow_wall_clock(self)
  self.waits_count = self.waits_count + 1
  return setmetatable({}, { __close = function() self.waits_count = self.waits_count - 1 end })
end

-- Replaces a wait on the event loop. `wait_on_loop` returns when the awaited operation has ended.
function Host:await(wait_on_loop)
  local wait <const> = {}
  local waiter <const> = bypass(loop.spawn, function()
    wait_on_loop()
    settle(self, wait)
  end)
  local _ <close> = follow_wall_clock(self)
  local _ <close> = setmetatable({}, { __close = function() waiter:cancel() end })
  self.world.tasks:wait(wait)
end

-- Replaces httpclient.open. A request to a simulated address would leave this machine.
function Host:open(spec, ...)
  local address <const> = type(spec) == "table" and ("%s:%s"):format(spec.host, spec.port)
  for _, id in ipairs(self.world.ids) do
    if self.world.addresses[id] == address then
      mistake.raise(("%s exists only in the simulation; use the client of c:connect(), or the addresses of "
        .. "c:endpoints()"):format(address))
    end
  end
  return bypass(httpclient.open, spec, ...)
end

-- ---- the functions of kvserver.loop ----

function Host:now_ms()
  local now <const> = groups.read_clock(self.world)
  self.reads_count, self.read_ms = now == self.read_ms and self.reads_count + 1 or 0, now
  if self.reads_count > READS_MAX then
    mistake.raise "task.now_ms: the simulated clock advances only during a wait, such as task.sleep"
  end
  return math.floor(now)
end

-- As on the event loop, time passes even in the shortest wait. Otherwise a loop that polls would stop the clock.
function Host:sleep(ms)
  local _ <close> = not self.is_inside and follow_wall_clock(self)
  groups.sleep(self.world, math.max(ms, 1))
end

function Host:yield()
  self:sleep(0)
end

function Host:waker(timeout_ms)
  return setmetatable({ host = self, at = timeout_ms and self.world:now() + math.max(timeout_ms, 1) }, Waker)
end

function Waker:wake()
  self.is_woken = true
  if self.wait then settle(self.host, self.wait) end
end

function Waker:await()
  if not self.is_woken then
    local _ <close> = not self.host.is_inside and follow_wall_clock(self.host)
    self.wait = { at = self.at }
    self.host.world.tasks:wait(self.wait)
  end
  return self.is_woken == true
end

function Waker:__close()
  self.wait = nil
end

local function leave_group(handle)
  if handle.group then handle.group.unjoined[handle] = nil end
end

-- Unlike with kv.spawn, an error belongs to the code that joins the task.
local function run_task(handle, f, ...)
  handle.thread, handle.group = running(), groups.current(handle.host.world)
  if handle.group then handle.group.unjoined[handle] = true end
  local _ <close> = setmetatable({}, { __close = function()
    if not handle.failure or handle.is_joined or not (handle.results or handle.task.is_killed) then
      return leave_group(handle)
    end
    table.insert(handle.host.failed, handle)
    if handle.is_awaited then return end
    handle.host.world.log_once(("a task of task.spawn has failed: %s"):format(handle.failure.why))
  end })
  handle.results = table.pack(xpcall(f, mistake.keep_in(handle), ...))
  handle.failure = not handle.results[1] and handle.results[2]
end

function Host:spawn(f, ...)
  local handle <const>, given <const> = setmetatable({ host = self }, Handle), table.pack(...)
  handle.task = self.start_task(f, function() run_task(handle, f, table.unpack(given, 1, given.n)) end)
  return handle
end

function Handle:join()
  if self.thread == running() then error("a task cannot join itself", 2) end
  if not groups.current(self.host.world) then self.is_joined = true end -- a worker can die before it gets the error
  self.is_awaited = true
  self.task:join()
  self.is_joined = true
  leave_group(self)
  if not self.results then error("the task was cancelled", 2) end
  if not self.results[1] then error(self.results[2].why, 0) end
  return table.unpack(self.results, 2, self.results.n)
end

function Handle:cancel()
  if self.thread == running() then error("a task cannot cancel itself: return, or raise an error", 2) end
  self.task:cancel()
end

function Handle:status()
  if self.results then return self.results[1] and "done" or "failed" end
  if not self.task:is_running() then return "cancelled" end
  if not self.thread then return "ready" end
  return status(self.thread) == "suspended" and "waiting" or "running"
end

--- Returns the error of the first task of task.spawn that has failed and was not joined, and forgets all such tasks.
-- @treturn ?table the error in `why`, and its `trace` (mistake.trace)
function Host:take_failure()
  local failed <const> = self.failed
  self.failed = {}
  for _, handle in ipairs(failed) do leave_group(handle) end
  for _, handle in ipairs(failed) do
    if not handle.is_joined then return handle.failure end
  end
  return nil
end

return M
