--- Runs a scenario with a plan (kvserver.scenario.verbs.plan) in a child process, and tells which check has failed.
--
--     local outcome = candidate.run({ file = "mine.lua", seed = 7 }, { name = "mine", plan = plan }, 60000)
--
-- The child (kvserver.scenario.run.children) gets its request as JSON on stdin. It sends a message for each event, so
-- that the parent also learns the faults of a run that ends with a crash of the program.
local children = require "kvserver.scenario.run.children"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local plans = require "kvserver.scenario.verbs.plan"

local M = {}

-- ---- the child ----

local function end_at(world, ms)
  world:sleep(math.max(0, ms - world:now()))
  world:fail { skipped = "the check did not fail in time" }
end

-- Returns the name of the kv.always or kv.never whose failure has this message.
local function condition_of(run, why)
  local found
  for _, property in ipairs(run and run.properties or {}) do
    local name <const> = property.name
    local fits <const> = why == name .. " happened" or why:sub(1, #name + 2) == name .. ": "
    if fits and #name > #(found or "") then found = name end
  end
  return found
end

local function find(list, name)
  for _, scenario in ipairs(list) do
    if scenario.name == name then return scenario end
  end
  error(("the file declares no scenario with the name %q"):format(name), 0)
end

--- Runs the candidate that stdin describes.
-- @tparam table list the declared scenarios
-- @tparam table options the options of the runner
-- @tparam function run_once (scenario, options, seed, listener) -> result
-- @treturn integer the exit code
function M.work(list, options, run_once)
  local request <const> = json.restore_bytes(json.decode(files.read(io.stdin, "stdin", "a")))
  local scenario <const> = find(list, request.name)
  local numbers <const>, faults_count, run = {}, 0, nil
  local function observe(event, value)
    if event == "begin" then
      run = value
      if request.limit_ms then run.cluster.world:spawn(end_at, run.cluster.world, request.limit_ms) end
      return children.send("nodes", #run.cluster:nodes())
    elseif event == "fault" then
      faults_count = faults_count + 1
      numbers[value] = faults_count
    elseif event == "effect" then
      value = { number = numbers[value.fault], text = value.text }
    end
    children.send(event, value)
  end
  options.quiet, options.worker, options.replay = true, true, request.replay
  local planned <const> = plans.apply(scenario, request.plan or scenario.plan or {}, observe)
  local result <const> = run_once(planned, options, options.seed or scenario.seed, function(line)
    children.send("time", line.at)
  end)
  children.send("result", {
    verdict = result.verdict, why = result.why, rule = result.rule, ms = result.ms,
    condition = result.why and condition_of(run, result.why),
  })
  return 0
end

-- ---- the parent ----

local function read_outcome(messages)
  local outcome <const> = { faults = {}, starts = {}, ms = 0, clients = 0, clients_min = 1 }
  for _, message in ipairs(messages) do
    local event <const>, value <const> = message.event, message.value
    if event == "fault" then
      outcome.faults[#outcome.faults + 1], outcome.ms = value, math.max(outcome.ms, value.at)
    elseif event == "effect" then
      outcome.faults[value.number].effect = value.text
    elseif event == "nemesis" then
      outcome.starts[#outcome.starts + 1] = value
    elseif event == "time" then
      outcome.ms = value
    elseif event == "duration" then
      outcome.duration_ms = math.min(outcome.duration_ms or value, value)
    elseif event == "result" then
      for name, field in pairs(value) do outcome[name] = field end
    else
      outcome[event] = math.max(outcome[event] or 0, value)
    end
  end
  return outcome
end

--- Runs a candidate. Cancelling the calling task ends the child.
-- @tparam table how `file`; optionally `seed`, `report` (as the options of the runner) and `cwd`
-- @tparam table request
-- @tparam string request.name the name of the scenario
-- @tparam ?table request.plan (default: the scenario's own plan, if it has one)
-- @tparam ?number request.limit_ms the run is skipped when it reaches this virtual time
-- @tparam ?string request.replay the command that the report gives for repeating the run
-- @tparam number timeout_ms the limit in real time, after which the verdict is "undecided"
-- @treturn table the outcome:
--
--   verdict, why, rule    as in kvserver.scenario.run.execution
--   condition             the name of the kv.always or kv.never that failed
--   has_crashed           true if the program ended during the run
--   ms                    the virtual time at the end; after a crash, the last known time
--   faults                the faults that began, each with a description in `effect` unless it was impossible
--   starts                the time at which each nemesis started
--   nodes, clients        the number of nodes, and of the clients of the largest load
--   clients_min           the number of clients that a load needs
--   duration_ms           the shortest result of kv.duration, or nil
function M.run(how, request, timeout_ms)
  local args <const> = { "--script", how.file, "--candidate" }
  for _, name in ipairs { "seed", "report" } do
    if how[name] then table.move({ "--" .. name, tostring(how[name]) }, 1, 2, #args + 1, args) end
  end
  local ended <const> = children.run {
    arguments = args, stdin = json.encode(request), cwd = how.cwd, timeout_ms = timeout_ms,
  }
  local outcome <const> = read_outcome(ended.messages)
  if ended.has_timed_out then
    outcome.verdict, outcome.why = "undecided", ended.why
  elseif not outcome.verdict then
    outcome.verdict, outcome.why, outcome.has_crashed = "fail", ended.why, true
  end
  return outcome
end

-- Returns "FILE:LINE" if a message begins with a position. An error of Lua, such as indexing nil, is not the same as a
-- failed assertion in the same line.
local function position_of(text)
  local file, line, rest = text:match "^[^:]-([^/:]+):(%d+): (.*)"
  return file and ("%s:%s%s"):format(file, line, rest:find "^attempt to " and " (error)" or "")
end

--- Returns a text that identifies the failed check. Two runs fail in the same way if their texts are equal. The text is
-- the first of these that exists: the name of the condition, the violated rule, the file and line of the assertion, and
-- the first line of the message without its numbers, quotations and parentheses. A rule of the simulator has several
-- checks, so its violations are compared by their messages.
-- @tparam table outcome verdict, why, rule, condition, has_crashed
-- @treturn ?string nil unless the run has failed
function M.check_of(outcome)
  if outcome.verdict ~= "fail" then return nil end
  local line <const> = outcome.why:match "[^\n]*"
  if outcome.condition then
    local rest <const> = line:sub(#outcome.condition + 3)
    return ("condition %s %s"):format(outcome.condition, position_of(rest) or "")
  end
  if outcome.rule and not line:find "^at [%d.]+ s: " then return "rule " .. outcome.rule end
  if outcome.has_crashed then return line end
  return position_of(line) or (line:gsub("%b()", ""):gsub('%b""', "0"):gsub("%d m?s%f[%W]", "0")
    :gsub("[%w_./-]*%d[%w_./-]*", "#"):gsub("#[#, ]*", "# "))
end

return M
