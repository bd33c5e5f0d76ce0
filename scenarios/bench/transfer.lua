--- Imports and exports 1,000,000 keys with kvctl, on three nodes with disks. Measures the time and the memory of kvctl,
-- and checks that the keys come back byte for byte. `--keys N` sets another number; `--formats` selects formats.
local arguments = require "kvserver.arguments"
local cluster = require "kvserver.cluster"
local files = require "kvserver.files"
local goals = require "scenarios.bench.goals"
local options = require "kvserver.options"
local process = require "kvserver.process"
local usage = require "scenarios.bench.usage"
local uv = require "luv"

local KEYS <const> = 1000000
local IMPORT_S <const>, EXPORT_S <const>, MEMORY_MB <const> = 15, 5, 100 -- the goals for KEYS keys
local SAMPLE_MS <const> = 10
local STEP <const> = 1000003 -- a prime; the input has the keys in a mixed order, which needs the search for duplicates

local given <const> = arguments.read_script({
  { flag = "--keys", argument = "N", parse = options.integer(1, STEP - 1), help = "Number of keys (default: 1000000)" },
  { flag = "--value-bytes", argument = "N", parse = options.integer(12, 4096), help = "Value size (default: 100)" },
  { flag = "--formats", argument = "NAME,...", is_list = true, help = "Formats (default: jsonl,csv,env,consul)" },
}, arg, "kvserver scenarios/bench/transfer.lua [OPTIONS]")
local count <const>, padding <const> = given.keys or KEYS, ("v"):rep((given.value_bytes or 100) - 12)
local folder <const> = files.make_temporary "transfer"
local _ <close> = setmetatable({}, { __close = function() files.remove_tree(folder) end })

local function write_keys(name, step)
  local file <close> = assert(io.open(folder .. "/" .. name, "w"))
  for i = 1, count do
    local number <const> = (i - 1) * step % count
    assert(file:write(('{"key":"key-%012d","value":"%012d%s"}\n'):format(number, number, padding)))
  end
end

-- Runs kvctl with its output in a file. Prints its time, its processor time and its peak memory.
local function measure(label, goal_s, address, output, ...)
  local start_ns <const>, peak_kb, cpu_s = uv.hrtime(), 0, 0
  local child <close> = process.spawn { cwd = folder, env = { KVSERVER_ENDPOINTS = address, OUTPUT = output },
    args = { "/bin/sh", "-c", 'exec "$0" "$@" >"$OUTPUT"', process.self():match "^.*/" .. "kvctl", ... } }
  local result
  repeat
    local status <close> = io.open(("/proc/%d/status"):format(child.pid))
    local kb <const> = status and (status:read "a" or ""):match "VmHWM:%s*(%d+)"
    if kb then peak_kb, cpu_s = tonumber(kb), usage.of({ child.pid }, folder).cpu_s end
    result = child:wait(SAMPLE_MS)
  until result
  assert(result.code == 0, result.stderr)
  goals.at_most(label .. ", time", (uv.hrtime() - start_ns) / 1e9, goal_s * count / KEYS, "%.2f s")
  goals.note(label .. ", processor time of kvctl", ("%.2f s"):format(cpu_s))
  goals.at_most(label .. ", memory of kvctl", peak_kb * 1024 / 1e6, MEMORY_MB, "%.0f MB")
end

-- Imports a file into a new cluster, and exports it in these formats. The export as JSON Lines must have all keys.
local function round(label, input, formats)
  files.remove_tree(folder .. "/data")
  local nodes <close> = cluster.start { options = { "--log-level", "error" }, data = folder .. "/data" }
  local address <const> = nodes.addresses[nodes:wait_leader()]
  measure("import of " .. label, IMPORT_S, address, "summary", "import", input)
  for _, format in ipairs(formats) do
    measure("export as " .. format, EXPORT_S, address, "export." .. format, "export", "--format", format)
  end
  local same <const> = process.run { cwd = folder, timeout_ms = 600000, args = { "/bin/sh", "-c",
    '"$0" export --endpoints "$1" | cmp - sorted', process.self():match "^.*/" .. "kvctl", address } }
  assert(same.code == 0, "the keys differ: " .. same.stdout .. same.stderr)
end

local formats <const> = {}
for name in (given.formats or "jsonl,csv,env,consul"):gmatch "[^,]+" do formats[#formats + 1] = name end
write_keys("sorted", 1)
write_keys("mixed", STEP)
print(("%d keys, with values of %d bytes"):format(count, #padding + 12))
round("jsonl in a mixed order", "mixed", formats)
for _, format in ipairs(formats) do round(format, "export." .. format, {}) end
os.exit(goals.all_met(), true)
