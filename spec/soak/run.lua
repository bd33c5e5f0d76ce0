--- Runs three real nodes through a long life, with real sizes: imports and deletions, values of changing sizes, keys
-- that expire, etcd's API, backups, restarts, a new member, and a slow disk. Clients write, read and hold a lock all
-- the time.
--
--     make soak ARGS="[--for 30m] [--megabytes 1000] [--only STEP,...] [--election-ms A-B] [--folder DIR]"
--
-- The run fails on a refused write, a wrong read, a lost lock, an election that it has not caused, a stop that takes
-- too long, or memory or disk beyond the rules in "Capacity" (src/manual/reference/capacity.md).
local arguments = require "kvserver.base.arguments"
local life = require "spec.soak.life"
local steps = require "spec.soak.steps"
local values = require "kvserver.base.values"

local names <const> = {}
for i, step in ipairs(steps.ALL) do names[i] = step.name end

local function step_names(text)
  local chosen <const> = {}
  for name in (text .. ","):gmatch "(.-)," do
    if not values.one_of(names)(name) then return nil, "some of " .. table.concat(names, ",") end
    chosen[name] = true
  end
  return chosen
end

local OPTIONS <const> = {
  { flag = "--for", key = "seconds", argument = "DURATION", parse = values.seconds,
    help = "Repeat the steps for this time (default: 30m). Each step runs at least once" },
  { flag = "--megabytes", argument = "N", parse = values.integer(1, 100000),
    help = "Size of the imported keys and values (default: 1000). The other workloads grow in proportion" },
  { flag = "--only", argument = "STEP,...", parse = step_names,
    help = "After the first import, run only these steps: " .. table.concat(names, ", ") },
  { flag = "--election-ms", argument = "A-B", help = "The election timeout of the nodes (default: that of kvserver)" },
  { flag = "--folder", argument = "DIR", help = "Directory for the data of the nodes (default: a new one in TMPDIR)" },
}

io.stdout:setvbuf "line"
local options <const> = arguments.read_script(OPTIONS, arg, "spec/soak/run.lua [OPTIONS]")
options.seconds, options.megabytes, options.say = options.seconds or 1800, options.megabytes or 1000, print
local summary <const>, why <const> = life.run(options)
print(summary and "PASS: " .. summary or "FAIL: " .. why)
os.exit(summary ~= nil, true)
