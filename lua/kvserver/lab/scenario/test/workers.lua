--- Does the runs of a search in child processes, so that they can overlap. A worker does one run after the other, each
-- with a new cluster, because starting a worker costs as much as a short run.
--
--     local pool <close> = workers.new(options)   -- in the parent
--     local result = pool:run(fault, "20s")
--
--     workers.serve(options)                      -- in the child, which is `kvserver --test --worker`
local children = require "kvserver.scenario.run.children"
local files = require "kvserver.base.files"
local free_ports = require "kvserver.world.free_ports"
local report = require "kvserver.scenario.run.report"
local run = require "kvserver.scenario.test.run"
local specs = require "kvserver.scenario.test.spec"
local uv = require "luv"

local M = {}

local Pool = {}
Pool.__index = Pool

local MARGIN_MS <const> = 120000 -- beyond the time for a run and its repetition in real time

--- The main function of a worker. Does the runs that the parent asks for.
-- @tparam table options the options of `kvserver --test`
function M.serve(options)
  children.serve(function(job)
    options.fault, options.limit, options.ports = { assert(specs.parse(job.fault)) }, job.limit, job.ports
    options.report, options.expected = job.folder .. "/report", job.expected
    assert(uv.os_setenv("TMPDIR", job.folder .. "/tmp"))
    local result <const> = run.once(options)
    return {
      name = result.name, world = result.world, verdict = result.verdict, why = result.why, wall_ms = result.wall_ms,
      replay = result.replay, kept = result.kept, ending = result.ending, has_fault = result.has_fault,
      has_lost_update = result.has_lost_update, requests = not options.fault[1].kind and result.requests or nil,
      data = result.data, differences = result.differences, guess = result.guess,
    }
  end)
end

--- Creates a pool, with a temporary folder for the files of its runs.
-- @tparam table options the options of `kvserver --test`
-- @return the pool, a `<close>` value
function M.new(options)
  local arguments <const> = run.arguments(options, {})
  table.move({ "--worker", "--", table.unpack(options.words) }, 1, #options.words + 2, #arguments + 1, arguments)
  return setmetatable({
    options = options, arguments = arguments, folder = files.make_temporary "test", runs_count = 0, workers = {},
    idle = {},
  }, Pool)
end

-- Does not use the event loop, because this process may be exiting.
function Pool:__close()
  for worker in pairs(self.workers) do worker:destroy() end
  self.workers, self.idle = {}, {}
  files.remove_tree(self.folder)
end

--- Ends the workers, and removes the files of all runs. Waits for the workers, so that no zombie is left.
function Pool:close()
  for worker in pairs(self.workers) do worker:kill() end
  for worker in pairs(self.workers) do worker:wait() end
  self:__close()
end

--- Runs the command once.
-- @tparam table fault of kvserver.scenario.test.spec
-- @tparam string limit the time for the command
-- @tparam function is_cancelled
-- @tparam[opt] table expected the data of the runs without faults (kvserver.scenario.test.data)
-- @treturn ?table the result of kvserver.scenario.test.run; nil if `is_cancelled` has returned true before the end
-- @raise if the worker dies or hangs
function Pool:run(fault, limit, is_cancelled, expected)
  if is_cancelled() then return nil end
  self.runs_count = self.runs_count + 1
  local folder <const> = ("%s/%d"):format(self.folder, self.runs_count)
  assert(files.make_directory(folder))
  assert(files.make_directory(folder .. "/tmp"))
  local ports <close> = free_ports.reserve(run.PORTS_COUNT)
  local worker <const> = table.remove(self.idle) or children.start(self.arguments)
  self.workers[worker] = true
  local result <const>, why <const> = children.ask(worker,
    { fault = specs.text(fault), limit = limit, folder = folder, ports = { table.unpack(ports) }, expected = expected },
    2 * run.longest_ms(setmetatable({ limit = limit }, { __index = self.options })) + MARGIN_MS, is_cancelled)
  if not result then
    self.workers[worker] = nil
    return why and error(("the worker process that ran %s %s"):format(run.name { fault },
      why:match "^the program (.-)%s*$" or "has crashed: " .. why), 0)
  end
  table.insert(self.idle, worker)
  result.folder = folder
  if result.verdict ~= "fail" and fault.kind then self:discard(result) end
  return result
end

--- Returns whether a processor has nothing to do at this moment.
-- @treturn boolean
function Pool.has_idle_processor()
  local file <close> = io.open "/proc/loadavg"
  local running <const> = tonumber((file and file:read "a" or ""):match "(%d+)/")
  return running ~= nil and running - 1 < uv.available_parallelism() -- one of them is this process
end

--- Removes the files of a run whose report is not needed.
-- @tparam table result
function Pool.discard(_, result)
  files.remove_tree(result.folder)
end

--- Copies the report of a run to where the user expects it, and sets `kept` in the result.
-- @tparam table result
-- @tparam string name for the folder
function Pool:publish(result, name)
  local folder <close> = report.open({ report = self.options.report, world = "sim" }, { name = name }, run.SEED)
  for _, file in ipairs(files.names(result.kept)) do
    assert(uv.fs_copyfile(result.kept .. "/" .. file, folder.path .. "/" .. file))
  end
  report.close(folder, result)
end

return M
