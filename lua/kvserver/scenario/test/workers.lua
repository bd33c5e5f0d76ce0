--- Gives each run of a search a child process, so that runs can overlap, and that a crash ends only one of them.
--
--     local pool <close> = workers.new(options)   -- in the parent
--     local result = pool:run(fault, "20s")
--
--     workers.serve(options)                      -- in the child, which is `kvserver --test --worker LIMIT`
local children = require "kvserver.scenario.run.children"
local files = require "kvserver.base.files"
local report = require "kvserver.scenario.run.report"
local run = require "kvserver.scenario.test.run"
local texts = require "kvserver.base.texts"
local uv = require "luv"

local M = {}

local Pool = {}
Pool.__index = Pool

local MARGIN_MS <const> = 120000

--- The main function of a worker. Runs the command once, and sends the result to the parent.
-- @tparam table options as kvserver.scenario.test.run takes them
function M.serve(options)
  local result <const> = run.once(options)
  children.send("result", {
    name = result.name, world = result.world, verdict = result.verdict, why = result.why, wall_ms = result.wall_ms,
    replay = result.replay, kept = result.kept, ending = result.ending, has_fault = result.has_fault,
    requests = not options.fault[1].kind and result.requests or nil,
  })
end

--- Creates a pool, with a temporary folder for the files of its runs.
-- @tparam table options the options of `kvserver --test`
-- @return the pool, a `<close>` value
function M.new(options)
  return setmetatable({ options = options, folder = files.make_temporary "test", runs_count = 0 }, Pool)
end

--- Removes the files of all runs.
function Pool:close()
  files.remove_tree(self.folder)
end

Pool.__close = Pool.close

--- Runs the command once.
-- @tparam table fault of kvserver.scenario.test.spec
-- @tparam string limit the time for the command
-- @tparam function is_cancelled
-- @treturn ?table the result of kvserver.scenario.test.run; nil if `is_cancelled` has returned true before the end
function Pool:run(fault, limit, is_cancelled)
  if is_cancelled() then return nil end
  self.runs_count = self.runs_count + 1
  local folder <const>, list <const> = ("%s/%d"):format(self.folder, self.runs_count), {}
  assert(files.make_directory(folder))
  assert(files.make_directory(folder .. "/tmp"))
  for _, part in ipairs {
    run.arguments(self.options, { fault }), { "--worker", limit, "--report", folder .. "/report", "--" },
    self.options.words,
  } do
    table.move(part, 1, #part, #list + 1, list)
  end
  local ended <const> = children.run {
    arguments = list, env = { TMPDIR = folder .. "/tmp" }, is_cancelled = is_cancelled,
    timeout_ms = (run.longest_ms and run.longest_ms(setmetatable({ limit = limit }, { __index = self.options }))
      or texts.ms(limit)) + MARGIN_MS,
  }
  if not ended then return nil end
  if ended.has_timed_out or not ended.messages[1] then
    error(("the run of %s has failed: %s"):format(run.name { fault }, ended.why), 0)
  end
  local result <const> = ended.messages[1].value
  result.folder = folder
  if result.verdict ~= "fail" and fault.kind then self:discard(result) end
  return result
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
