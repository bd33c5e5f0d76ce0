--- Runs the table of habits and bugs (rows.lua). Exits with 1 if a verdict is not true.
--
--     kvserver --script spec/external/raft/run.lua
--     kvserver --script spec/external/raft/run.lua --rows '^votes_blindly' --seeds 1..5
--
-- Run it in the root of the project. The reports of offending rows stay in the temporary directory.
local arguments = require "kvserver.base.arguments"
local files = require "kvserver.base.files"
local judge = require "spec.external.raft.judge"
local rows = require "spec.external.raft.rows"
local runner = require "kvserver.scenario.run.runner"
local task = require "kvserver.task"
local values = require "kvserver.base.values"

local JOBS <const>, JOBS_MAX <const> = 12, 200
local VERDICTS <const> = { "PASS", "FAIL", "UNDECIDED", "SKIPPED" }

local options <const> = arguments.read_script({
  { flag = "--rows", argument = "PATTERN", help = "Run only the rows whose name matches this Lua pattern" },
  { flag = "--seeds", argument = "A..B", parse = runner.range, help = "Run each row with these seeds (default: 1..1)" },
  { flag = "--jobs", argument = "N", parse = values.integer(1, JOBS_MAX),
    help = ("Number of rows that run in parallel (default: %d)"):format(JOBS) },
  { flag = "--verbose", help = "Print the verdicts of each row" },
}, arg, "kvserver --script spec/external/raft/run.lua [OPTIONS]")

local queue <const>, seeds <const> = {}, options.seeds or { first = 1, last = 1 }
for seed = seeds.first, seeds.last do
  for _, row in ipairs(rows.all()) do
    if row.name:find(options.rows or "") then queue[#queue + 1] = { row = row, seed = seed } end
  end
end
if not queue[1] then arguments.fail("--rows: no row matches " .. options.rows, "") end

local counts <const> = { habits = {}, bugs = {} } -- verdict -> the number of scenarios
local runs_count <const>, start_ms <const>, offences_count = #queue, task.now_ms(), 0

local function run(row, seed)
  local folder <const>, begin_ms <const> = files.make_temporary "habits", task.now_ms()
  local outcome <const> = judge.run(row, { seed = seed, folder = folder })
  local own <const>, verdicts <const> = row.habit and counts.habits or counts.bugs, {}
  for i, result in ipairs(outcome.results) do
    verdicts[i] = result.verdict
    if row.habit or i == #outcome.results then own[result.verdict] = (own[result.verdict] or 0) + 1 end
  end
  local line <const> = ("%s, seed %d, %d s: %s"):format(row.name, seed, (task.now_ms() - begin_ms) // 1000,
    table.concat(verdicts, " "))
  if outcome.offence then
    offences_count = offences_count + 1
    return print(("WRONG %s\n%s"):format(line, (outcome.offence:gsub("[^\n]+", "  %0"))))
  end
  if options.verbose then print("ok    " .. line) end
  files.remove_tree(folder)
end

io.stdout:setvbuf "line"
local workers <const> = {}
for i = 1, options.jobs or JOBS do
  workers[i] = task.spawn(function()
    for job in function() return table.remove(queue, 1) end do run(job.row, job.seed) end
  end)
end
for _, worker in ipairs(workers) do worker:join() end

for _, kind in ipairs { "habits", "bugs" } do
  local parts <const> = {}
  for i, verdict in ipairs(VERDICTS) do parts[i] = ("%d %s"):format(counts[kind][verdict] or 0, verdict) end
  print(("%-7s %s"):format(kind .. ":", table.concat(parts, ", ")))
end
print(("%d of %d rows are wrong, after %d s"):format(offences_count, runs_count, (task.now_ms() - start_ms) // 1000))
os.exit(offences_count == 0 and 0 or 1, true)
