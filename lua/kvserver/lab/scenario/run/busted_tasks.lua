--- Makes a test of busted an error if a task of the event loop has failed during it, and nobody joins this task. The
-- tasks of a world have another judge: kvserver.scenario.run.execution.
--
-- While the spec still has the handle of the task, a hook or a later test can join it. So the end of the test, and the
-- events that follow it, reach busted's output only when this is decided, at the latest at the end of the file. A
-- task that the test has left ready gets its turn after the `after_each` hooks, which may cancel it.
--
--     busted_tasks.attach(core)
local loop = require "kvserver.loop"

local M = {}

local OF_OUTPUT <const> = { file = true, describe = true, test = true, error = true, failure = true, pending = true }

local function is_decided(failures)
  for _, failure in ipairs(failures) do
    if not failure.fate then return false end
  end
  return true
end

-- Publishes the failures that precede an event, and then the event. A failure outside a test belongs to its block.
local function pass_on(publish, event)
  local channel <const>, element <const>, parent <const>, status <const> = table.unpack(event)
  local is_in_test <const> = channel[1] == "test" and channel[2] == "end"
  local block <const> = channel[1] == "test" and parent or element -- busted cannot write a whole block as JSON
  local trace <const> = element.trace or { short_src = element.name, currentline = 0 }
  local blamed <const> = is_in_test and element or { descriptor = block.descriptor, name = block.name, trace = trace }
  for _, failure in ipairs(event.failures) do
    if failure.fate ~= "joined" and status ~= "failure" and status ~= "error" then
      publish({ "error", blamed.descriptor }, blamed, parent, "a task that nobody has joined has failed: "
        .. failure.traceback, trace)
      if is_in_test then event[4] = "error" end
      break
    end
  end
  return publish(table.unpack(event, 1, event.n))
end

--- Watches the tasks during all tests.
-- @tparam table core the core of busted
function M.attach(core)
  local publish <const>, safe <const>, held <const>, failed = core.publish, core.safe, {}, {}
  local in_hooks -- the end of a test that has left a task ready, until its after_each hooks have run
  loop.list_failures(failed)

  local function take_failures(event, lets_run)
    if lets_run and loop.has_ready() then loop.real_yield() end
    event.failures, failed = failed, {}
    loop.list_failures(failed)
    if not is_decided(event.failures) then collectgarbage() end
  end
  local function release(is_last)
    while held[1] and held[1] ~= in_hooks and (is_last or is_decided(held[1].failures)) do
      pass_on(publish, table.remove(held, 1))
    end
  end

  function core.safe(descriptor, ...)
    if in_hooks and descriptor ~= "after_each" then
      take_failures(in_hooks, true)
      in_hooks = nil
      release()
    end
    return safe(descriptor, ...)
  end
  function core.publish(channel, ...)
    local is_end <const> = channel[2] == "end"
    local is_due <const> = failed[1] or held[1] or is_end and loop.has_ready()
    if not OF_OUTPUT[channel[1]] or not is_due then return publish(channel, ...) end
    local event <const>, is_last <const> = table.pack(channel, ...), is_end and channel[1] == "file"
    held[#held + 1], event.failures = event, {}
    if is_end and channel[1] == "test" and loop.has_ready() then
      in_hooks = event
    elseif is_end or channel[2] == "start" then
      take_failures(event, is_last)
    end
    release(is_last)
  end
end

return M
