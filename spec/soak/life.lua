--- Runs the steps of `make soak` one after the other, beside the clients and the checks that never pause.
--
--     local summary, why = life.run { seconds = 1800, megabytes = 1000, say = print }
local clients = require "spec.soak.clients"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local nodes = require "spec.soak.nodes"
local steps = require "spec.soak.steps"
local task = require "kvserver.task"

local M = {}

local function run_steps(cluster, options)
  local start_ms <const>, done = task.now_ms(), 0
  local data <const> = { bytes = options.megabytes * 1000000, imports = 0, round = 0 }
  local function run(name, step)
    cluster.step = name
    local begin_ms <const> = task.now_ms()
    local remark <const> = step(cluster, data)
    done = done + 1
    options.say(("%6.0f s  %-13s %5.1f s  %s%s"):format((task.now_ms() - start_ms) / 1000, name,
      (task.now_ms() - begin_ms) / 1000, cluster:take_figures(), remark and "; " .. remark or ""))
  end
  local function is_over() return task.now_ms() - start_ms >= options.seconds * 1000 end

  cluster:found()
  local steady <close> = clients.start(cluster)
  run("import", steps.import)
  repeat
    data.round = data.round + 1
    for _, step in ipairs(steps.ALL) do
      if data.round > 1 and is_over() then break end
      if not options.only or options.only[step.name] then run(step.name, step.run) end
    end
  until is_over()
  cluster.step = "the last checks"
  steady:finish()
  steps.check(cluster, data)
  return ("%d steps in %.0f s, %s"):format(done, (task.now_ms() - start_ms) / 1000, cluster:summary())
end

--- Runs a cluster through its life. After a failure, the logs of the nodes stay in their directory.
-- @tparam table options `seconds`, `megabytes`, `only` (name of a step -> true), `election_ms` and `folder`, as in
-- spec/soak/run.lua; `say`: a function that gets a line after each step
-- @treturn ?string a summary; nil after a failure
-- @treturn ?string the reason for the failure
function M.run(options)
  local folder <const> = directory.new(options.folder)
  local cluster <const> = nodes.new(folder.path, options.election_ms and { "--election-ms", options.election_ms } or {})
  local summary
  cluster:spawn(function()
    summary = run_steps(cluster, options)
    cluster.ended:set()
  end)
  local _, why <const> = cluster.ended:wait()
  cluster:close()
  if not why then
    folder:remove()
    return summary
  end
  for _, name in ipairs(folder:names()) do
    if not name:find "%.log$" then files.remove_tree(folder.path .. "/" .. name) end
  end
  return nil, ("during %s: %s\nThe logs of the nodes are in %s"):format(cluster.step, why, folder.path)
end

return M
