--- Compares the throughput of one node and of nginx. Also measures the node's memory use and the cost of snapshots. The
-- arguments select parts of the benchmark: throughput, memory, snapshot.

local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local loop = require "kvserver.loop"
local peers = require "scenarios.bench.peers"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local ROUNDS <const> = 3
local ROUND_SECONDS <const> = 5
local HOT_KEYS <const> = 100000
local ALL_KEYS <const> = 1000000
local MB <const> = 1000000

-- ---- throughput ----

local function compare(method, nginx, node)
  local options = { method = method, connections = 64, seconds = ROUND_SECONDS, keys = HOT_KEYS }
  local theirs, ours = {}, {}
  for round = 1, ROUNDS do
    theirs[round] = wrk.run(nginx.url, options)
    ours[round] = wrk.run(node.url, options)
  end
  wrk.show(method .. ", nginx", theirs)
  wrk.show(method .. ", kvserver", ours)
  local ratio <const> = wrk.median(ours, "rate") / wrk.median(theirs, "rate")
  goals.at_least(method .. ", kvserver relative to nginx", ratio, 0.7, "%.2fx")
end

local function throughput()
  print(("throughput: 64 connections, %d keys"):format(HOT_KEYS))
  local nginx <close> = peers.nginx()
  local node <close> = peers.node()
  fill.run(node.address, HOT_KEYS)
  compare("GET", nginx, node)
  compare("PUT", nginx, node)
end

-- ---- memory ----

-- Size of one write in the log: the key and the value, each preceded by its length. The measured node keeps its log
-- in memory.
local LOGGED_BYTES <const> = 4 + 16 + 4 + fill.VALUE_BYTES

local function memory()
  print(("memory: %d keys"):format(ALL_KEYS))
  -- Snapshots are disabled and the watch history is small, because both features need additional memory.
  local node <close> = peers.node("--snapshot-threshold", "0", "--watch-history-bytes", "4096")
  goals.note("memory of a new node", ("%.1f MB"):format(peers.rss_bytes(node.process.pid) / MB))
  fill.run(node.address, ALL_KEYS)
  local bytes = peers.rss_bytes(node.process.pid)
  goals.note("memory with all keys", ("%.1f MB"):format(bytes / MB))
  goals.note("bytes per key in the in-memory log", ("%d"):format(LOGGED_BYTES))
  goals.at_most("bytes of memory per key, excluding the log", bytes / ALL_KEYS - LOGGED_BYTES, 330, "%.0f")
end

-- ---- snapshots ----

-- Makes the node write (sigusr1) or read (sigusr2) a snapshot. Returns the size of the snapshot in bytes and the time
-- in seconds.
local function run_job(node, signal)
  node.jobs = node.jobs + 1
  node.process:kill(signal)
  local bytes, seconds = node.process:wait_line(("job %d %%l+ (%%d+) ([%%d.]+)\n"):format(node.jobs), 60000)
  return tonumber(bytes), tonumber(seconds)
end

-- Measures PUTs, and calls `during` while the load runs.
local function probe(node, during)
  return wrk.run(node.url, { method = "PUT", connections = 4, seconds = ROUND_SECONDS, keys = ALL_KEYS }, function(load)
    loop.sleep(500)
    during()
    if load.exit_status then error("the load ended before the snapshot or copy was done; increase ROUND_SECONDS") end
  end)
end

-- Copies a snapshot file. The copy causes as many writes to the disk as taking the snapshot does.
local function copy(from, to)
  assert(os.execute(("nice dd bs=64k conv=fsync status=none 'if=%s' 'of=%s'"):format(from, to)))
end

local function worst_request(node, file)
  local idle, busy, copying, seconds = {}, {}, {}, {}
  for round = 1, ROUNDS do
    idle[round] = probe(node, function() end)
    busy[round] = probe(node, function() seconds[round] = select(2, run_job(node, "sigusr1")) end)
    copying[round] = probe(node, function() copy(file, file .. ".copy") end)
    os.remove(file .. ".copy")
  end
  for _, row in ipairs {
    { "slowest PUT of each round, without a snapshot", idle }, { "slowest PUT, during a snapshot", busy },
    { "slowest PUT, while dd copies a snapshot", copying },
  } do
    local results <const> = row[2]
    goals.note(row[1], ("%.1f %.1f %.1f ms"):format(results[1].max_us / 1000, results[2].max_us / 1000,
      results[3].max_us / 1000))
  end
  goals.note("duration of a snapshot under load", ("%.2f s"):format(goals.median(seconds)))
  goals.at_most("slowest PUT: increase during a snapshot, medians",
    (wrk.median(busy, "max_us") - wrk.median(idle, "max_us")) / 1000, 10, "%.1f ms")
end

local function write_and_read(node)
  local write_seconds, read_seconds, bytes = {}, {}, nil
  for round = 1, ROUNDS do
    bytes, write_seconds[round] = run_job(node, "sigusr1")
    read_seconds[round] = select(2, run_job(node, "sigusr2"))
  end
  goals.note("snapshot, size", ("%.1f MB"):format(bytes / MB))
  goals.at_least("snapshot, MB/s", bytes / MB / goals.median(write_seconds), 200, "%.0f")
  goals.at_least("restore, MB/s", bytes / MB / goals.median(read_seconds), 200, "%.0f")
end

local function snapshot()
  print(("snapshots: %d keys"):format(ALL_KEYS))
  local directory = assert(uv.fs_mkdtemp(uv.os_tmpdir() .. "/kvserver-bench-XXXXXX"))
  local _ <close> = setmetatable({}, { __close = function() os.execute(("rm -rf '%s'"):format(directory)) end })
  local file = directory .. "/state.snap"
  local node <close> = peers.snapshot_node(file)
  fill.run(node.address, ALL_KEYS)
  worst_request(node, file)
  local before = peers.rss_bytes(node.process.pid)
  write_and_read(node)
  local _, highest = peers.rss_bytes(node.process.pid)
  goals.note("memory: before the snapshots without load, and peak", ("%.0f, %.0f MB"):format(before / MB, highest / MB))
end

goals.run_parts { { "throughput", throughput }, { "memory", memory }, { "snapshot", snapshot } }
