--- Makes a test of busted an error if a task of the event loop has failed during it, and nobody joins this task. The
-- tasks of a world have another judge: kvserver.scenario.run.execution.
--
-- While the spec still has the handle of the task, a hook or a later test can join it. So the end of the test, and the
-- events that follow it, reach busted's output only when this is decided, at the latest at the end of the file.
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
  local blamed <const> = channel[1] == "test" and not is_in_test and parent or element
  for _, failure in ipairs(event.failures) do
    if failure.fate ~= "joined" and status ~= "failure" and status ~= "error" then
      publish({ "error", blamed.descriptor }, blamed, parent, "a task that nobody has joined has failed: "
        .. failure.traceback, blamed.trace or { short_src = blamed.name, currentline = 0 })
      if is_in_test then event[4] = "error" end
      break
    end
  end
  return publish(table.unpack(event, 1, event.n))
end

--- Watches the tasks during all tests.
-- @tparam table core the core of busted
function M.attach(core)
  local publish <const>, held <const>, failed = core.publish, {}, {}
  loop.list_failures(failed)
  function core.publish(channel, ...)
    if channel[1] == "test" and channel[2] == "end" then loop.yield_to_ready() end -- lets the newest tasks begin
    if not OF_OUTPUT[channel[1]] or not (failed[1] or held[1]) then return publish(channel, ...) end
    local event <const> = table.pack(channel, ...)
    held[#held + 1], event.failures = event, {}
    if channel[2] == "start" or channel[2] == "end" then
      event.failures, failed = failed, {}
      loop.list_failures(failed)
      if not is_decided(event.failures) then collectgarbage() end
    end
    local is_last <const> = channel[1] == "file" and channel[2] == "end"
    while held[1] and (is_last or is_decided(held[1].failures)) do pass_on(publish, table.remove(held, 1)) end
  end
end

return M
