--- Kills nodes again and again while clients read and write, with and without simulated power cuts. Every
-- acknowledged write must survive, and the history of the clients must be linearizable.
--
--     kvserver --script spec/torture/run.lua [--calls N] [--rounds N] [--size 1|3] [--disk kept|lossy] [--seed N]
--         [--folder DIR]
--
-- First, a single node is killed at many of its disk calls, in a new run for each call. With --calls N, the node is
-- killed at:
--
--   * the first N calls that change file names or sync a directory
--   * N calls of any kind
--   * the calls that reuse a log segment
--
-- Then nodes are killed at random times, in several rounds. --rounds is the number of rounds for each combination of
-- cluster size (--size) and kind of disk (--disk).
local arguments = require "kvserver.base.arguments"
local rounds = require "spec.torture.rounds"
local sweep = require "spec.torture.sweep"
local values = require "kvserver.base.values"

local OPTIONS <const> = {
  { flag = "--calls", argument = "N", parse = values.integer(0, 1000000),
    help = "Kill a single node at each of its first N disk calls that change file names or sync a directory. Also kill "
      .. "it at N disk calls of any kind (default: 100)" },
  { flag = "--rounds", argument = "N", parse = values.integer(0, 1000000),
    help = "Number of rounds for each combination of --size and --disk (default: 50)" },
  { flag = "--size", argument = "1|3", parse = values.integer(1, 3),
    help = "Number of nodes (default: first 1, then 3)" },
  { flag = "--disk", argument = "KIND", choices = { "kept", "lossy" },
    help = "kept: a kill loses no written data; lossy: a kill loses all data that was not synced (default: both)" },
  { flag = "--seed", argument = "N", parse = values.integer(0, math.maxinteger),
    help = "Seed of all random choices (default: random, and printed)" },
  { flag = "--folder", argument = "DIR", help = "Directory for the data of the nodes (default: a new one in TMPDIR)" },
}
local REUSED_CALLS <const> = 45
local OTHER_CALLS_STEP <const> = 3

-- Kills a single node at many of its disk calls. Returns whether all acknowledged writes survived.
local function run_calls(options)
  local last <const> = options.calls
  local ok, count = pcall(function()
    return sweep.run { first = 1, last = REUSED_CALLS, names = true, reused = true, folder = options.folder }
      + sweep.run { first = 1, last = last, names = true, folder = options.folder }
      + sweep.run { first = 1, last = OTHER_CALLS_STEP * last, step = OTHER_CALLS_STEP, folder = options.folder }
  end)
  if ok then
    print(("1 node, lossy disk: killed at %d calls; no acknowledged write was lost"):format(count))
  else
    print("1 node, lossy disk: FAILED: " .. count)
    print("run again: kvserver --script spec/torture/run.lua --size 1 --disk lossy --rounds 0 --calls " .. last)
  end
  return ok
end

local function run_rounds(options, size, disk)
  local ok, counts = pcall(rounds.run, {
    size = size, rounds = options.rounds, lossy = disk == "lossy", seed = options.seed, folder = options.folder,
  })
  local what <const> = ("%d node%s, %s disk%s"):format(size, size == 1 and "" or "s", disk, size == 1 and "" or "s")
  if ok then
    print(("%s: %d rounds, %d kills, %d operations, %d unsynced changes lost; " ..
      "all %d acknowledged writes survived"):format(what, options.rounds, counts.kills, counts.operations, counts.lost,
      counts.acknowledged))
    return true
  end
  print(("%s: FAILED: %s"):format(what, counts))
  print(("run again: kvserver --script spec/torture/run.lua --size %d --disk %s --rounds %d --seed %d"):format(size,
    disk, options.rounds, options.seed))
  return false
end

io.stdout:setvbuf("line")
local options <const> = arguments.read_script(OPTIONS, arg, "spec/torture/run.lua [OPTIONS]")
options.calls, options.rounds, options.seed = options.calls or 100, options.rounds or 50, options.seed or os.time()
local passed = true
if options.calls > 0 and options.size ~= 3 and options.disk ~= "kept" then passed = run_calls(options) end
for _, size in ipairs(options.size and { options.size } or { 1, 3 }) do
  for _, disk in ipairs(options.disk and { options.disk } or { "kept", "lossy" }) do
    if options.rounds > 0 then passed = run_rounds(options, size, disk) and passed end
  end
end
os.exit(passed, true)
