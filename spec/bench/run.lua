--- Runs the benchmarks, and prints the results. The exit code is 1 if a run is broken.
-- See src/manual/reference/benchmarks.md.
--
--     build/kvserver --script spec/bench/run.lua --only main --before ../old/build/kvserver
local arguments = require "kvserver.base.arguments"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local mistake = require "kvserver.base.mistake"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local results = require "spec.bench.results"
local rounds = require "spec.bench.rounds"
local uv = require "luv"
local values = require "kvserver.base.values"

-- Each benchmark is a file that returns a list of parts (see rounds.lua).
local BENCHMARKS <const> = {
  "workloads", "etcd_benchmark", "sick", "failover", "followers", "durable", "http", "restart", "members", "sizing",
  "cluster", "leases", "watch", "crowd", "catchup", "report", "tls", "streams", "consul", "transfer", "simulator",
  "search", "network", "follow", "interfaces",
}
local SETS <const> = {
  main = { "durable", "restart", "members", "sizing" },
  summary = {
    "workloads", "etcd_benchmark", "sick_follower", "crash", "silence", "put", "latency", "throughput", "recovery",
  },
}
local USAGE <const> = "kvserver --script spec/bench/run.lua [OPTIONS]"

local function positive_number(max)
  return function(text)
    local number <const> = tonumber(text)
    if number and number > 0 and number <= max then return number end
    return nil, "a number above 0, and at most " .. max
  end
end

local function parse_rates(text)
  local rates <const> = {}
  for item in (text .. ","):gmatch "(.-)," do
    local rate <const>, expected <const> = positive_number(100)(item)
    if not rate then return nil, "rates with commas, each " .. expected end
    rates[#rates + 1] = rate
  end
  return rates
end

local function parse_program(text)
  local path <const> = uv.fs_realpath(text)
  if path and uv.fs_stat(path).type == "file" and uv.fs_access(path, "X") then return path end
  return nil, "the path of a program"
end

local function list_benchmarks()
  local lines <const> = {}
  for i, benchmark in ipairs(BENCHMARKS) do
    local parts <const> = {}
    for j, part in ipairs(require("spec.bench." .. benchmark)) do parts[j] = part[1] end
    lines[i] = benchmark .. (parts[2] and ": " .. table.concat(parts, ", ") or "")
  end
  return table.concat(lines, "\n")
end

local OPTIONS <const> = {
  { flag = "--only", argument = "NAME,...", is_list = true,
    help = "Benchmarks, or parts of them (default: all). summary, which must stand alone, prints the tables of the "
      .. "manual. main stands for durable, restart, members and sizing. "
      .. "spec/bench/NAME.lua describes each of these:\n"
      .. list_benchmarks() },
  { flag = "--before", argument = "PROGRAM", parse = parse_program,
    help = "Another build of kvserver, which takes part in summary, main, sick, followers, search, simulator, "
      .. "network and interfaces" },
  { flag = "--rounds", argument = "N", parse = values.integer(1, 100), help = "Number of rounds (default: 5)" },
  { flag = "--seconds", argument = "N", parse = values.integer(1, 60),
    help = "Duration of a round that measures a rate (default: 2)" },
  { flag = "--scale", argument = "FACTOR", parse = positive_number(100),
    help = "Multiplies the numbers of keys (default: 1)" },
  { flag = "--join-mbit", argument = "RATE,...", parse = parse_rates, is_list = true,
    help = "network: the rates of a joining member's link, in Mbit/s (default: 5)" },
  { flag = "--join-mb", argument = "SIZE", parse = positive_number(1000),
    help = "network: the data of a joining member, in MB (default: what TCP carries in about 30 s)" },
  { flag = "--link-loss", argument = "PERCENT", parse = positive_number(10),
    help = "network: the share of the packets that are lost in each direction (default: none)" },
  { flag = "--link-queue-ms", argument = "N", parse = values.integer(1, 10000),
    help = "network: the longest wait of a packet for a link with a limited rate (default: 1000 in network_join, "
      .. "60 in network_flood)" },
  { flag = "--link-tls", help = "network: members and clients use TLS" },
  { flag = "--no-peers", help = "Do not run nginx, etcd, Consul and Redis" },
  { flag = "--output", argument = "PATH",
    help = "Write the table to PATH.md, and all rounds to PATH.json (default: build/bench)" },
}
local given <const> = arguments.read_script(OPTIONS, arg, USAGE)
local output <const> = given.output or "build/bench"

local function fail(why)
  arguments.fail(why, arguments.help(OPTIONS, USAGE))
end

-- Returns a list of the selected parts for each benchmark.
local function select_parts()
  local wanted <const>, known <const>, names <const>, selected <const> = {}, {}, { "main", "summary" }, {}
  for name in (given.only or ""):gmatch "[^,]+" do
    if name == "summary" and given.only ~= name then fail "--only: summary has its own table, and must stand alone" end
    for _, member in ipairs(SETS[name] or { name }) do wanted[member] = true end
  end
  for i, benchmark in ipairs(BENCHMARKS) do
    local is_whole <const> = not next(wanted) or wanted[benchmark]
    selected[i], known[benchmark], names[#names + 1] = {}, true, benchmark
    for _, part in ipairs(require("spec.bench." .. benchmark)) do
      if not known[part[1]] then known[part[1]], names[#names + 1] = true, part[1] end
      if is_whole or wanted[part[1]] then table.insert(selected[i], part) end
    end
  end
  for name in pairs(wanted) do
    if not known[name] then fail("--only: " .. mistake.unknown("benchmark", name, names)) end
  end
  return selected
end

-- Replaces a file in one step, so that an interruption leaves the rows that were finished.
local function replace(path, text)
  local file <const> = assert(io.open(path .. ".tmp", "w"))
  assert(file:write(text))
  assert(file:close())
  assert(os.rename(path .. ".tmp", path))
end

local selected <const>, start_ns <const> = select_parts(), uv.hrtime()
local b <const> = rounds.new {
  count = given.rounds or 5, seconds = given.seconds or 2, scale = given.scale or 1,
  is_summary = given.only == "summary", given = given,
  builds = { { name = "own", program = process.self() }, given.before and { name = "before", program = given.before } },
  why_absent = function(program)
    if given.no_peers then return "left out by --no-peers" end
    if program == "etcd" then program = peers.ETCD end
    local is_installed <const> = process.run { args = { "sh", "-c", 'command -v "$0"', program } }.code == 0
    return not is_installed and program .. " is not installed" or nil
  end,
  log = function(line) io.stderr:write(("%4.0f s  %s\n"):format((uv.hrtime() - start_ns) / 1e9, line)) end,
}

local function text_of(rows)
  local versions <const> = {}
  for name, version in pairs(peers.versions) do versions[#versions + 1] = name .. " " .. version end
  table.sort(versions)
  local tables <const> = b.is_summary and results.grouped_markdown(rows) or results.markdown(rows)
  return ("%s\nRounds: %d, of %d s for a rate. Scale of the data: %g. Processors: %d, %s.\n%s"):format(
    tables, b.count, b.seconds, b.scale, #uv.cpu_info(), uv.cpu_info()[1].model,
    versions[1] and ("Versions: %s.\n"):format(table.concat(versions, ", ")) or "")
end

function b.on_row(rows)
  local raw <const> = json.array {}
  local function list(series)
    if not series then return nil end
    local items <const> = json.array {}
    for i, number in ipairs(series) do items[i] = number == results.NOT_DONE and "not done" or number end
    return items
  end
  for i, row in ipairs(rows) do
    raw[i] = {
      part = row.part, figure = row.figure, unit = row.unit, result = results.verdict(row), peer_name = row.peer_name,
      own = list(row.own), own_before = list(row.own and row.own.before), peer = list(row.peer),
      peer_before = list(row.peer and row.peer.before), cpu_us = list(row.cpu_us),
      cpu_us_before = list(row.cpu_us and row.cpu_us.before), peer_cpu_us = list(row.peer_cpu_us),
      limit = list(row.limit),
    }
  end
  replace(output .. ".md", text_of(rows))
  replace(output .. ".json", json.encode(raw) .. "\n")
end

local is_writable <const>, why <const> = pcall(b.on_row, b.rows)
if not is_writable then fail("--output: " .. why:gsub("^.-:%d+: ", "")) end
do
  local root <const> = peers.root()
  local _ <close> = setmetatable({}, { __close = function() files.remove_tree(root) end })
  for _, parts in ipairs(selected) do
    for _, part in ipairs(parts) do b:run(part) end
    b:release()
  end
end
io.write(text_of(b.rows))
os.exit(results.exit_code(b.rows), true)
