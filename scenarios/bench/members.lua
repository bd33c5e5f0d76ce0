--- Measures, in a cluster with 1,000,000 keys:
--
--   * the speed of backups and restores
--   * the time until a new member becomes a voter
--   * how much a backup or a joining member slows down client writes

local fill = require "scenarios.bench.fill"
local goals = require "scenarios.bench.goals"
local peers = require "scenarios.bench.peers"
local process = require "kvserver.process"
local task = require "kvserver.task"
local uv = require "luv"
local wrk = require "scenarios.bench.wrk"

local ALL_KEYS <const> = 1000000
local CONNECTIONS <const> = 8
-- Pause between two requests on a connection; all clients together send about 2,000 requests/s.
local PAUSE_MS <const> = 3
local LOAD_SECONDS <const> = 20
local JOIN_MS <const> = 60000
local MB <const> = 1e6

local nodes <close> = peers.durable(peers.disk(), 4, {}, 3)
local leader <const> = nodes.cluster.addresses[nodes.leader]

local function run_load(during)
  return wrk.run(nodes.url, {
    method = "PUT", connections = CONNECTIONS, seconds = LOAD_SECONDS, keys = ALL_KEYS, pause_ms = PAUSE_MS,
  }, during)
end

local function seconds_of(f)
  local start_ns <const> = uv.hrtime()
  f()
  return (uv.hrtime() - start_ns) / 1e9
end

-- Runs a program, and returns its speed in MB/s. `bytes` is the amount of data that the program processes; if it is
-- nil, the program must print this number.
local function speed_of(args, bytes)
  local ended
  local seconds <const> = seconds_of(function() ended = process.run { args = args, timeout_ms = JOIN_MS } end)
  assert(ended.code == 0, ended.stderr)
  return (bytes or tonumber(ended.stdout)) / MB / seconds
end

-- Downloads a backup to the file `path`. Returns the speed in MB/s. If `path` is nil, the backup is discarded, so that
-- the download does not slow down the disk of the nodes.
local function back_up(path)
  return speed_of { "curl", "-sSf", "-o", path or "/dev/null", "-w", "%{size_download}", leader .. "/backup" }
end

-- Downloads a backup and restores it. Returns the speed of the restore in MB/s.
local function restore()
  local path <const> = nodes.directory .. "/backup"
  back_up(path)
  -- Sync the backup now, so that the restore does not have to wait until the backup is on disk.
  process.run { args = { "sync", "-f", path }, timeout_ms = JOIN_MS }
  local restore_args <const> = { process.self(), "--restore", path, "--data", nodes.directory .. "/restored" }
  return speed_of(restore_args, uv.fs_stat(path).size)
end

local function add_member()
  nodes.cluster:spawn "n4"
  assert(task.wait_until(function()
    local client <close> = nodes.cluster:client("n4", { timeout_ms = 1000 })
    local ready <const> = client:readyz()
    return ready and ready.ok
  end, JOIN_MS), "the new member did not become ready in time")
end

print(("members: %d keys"):format(ALL_KEYS))
fill.run(leader, ALL_KEYS)
goals.at_least("backup without load", back_up(), 200, "%.0f MB/s")
goals.at_least("restore", restore(), 200, "%.0f MB/s")

run_load()
local before <const> = run_load()
goals.note("rate of PUT under load", ("%.0f/s"):format(before.rate))
local speed
local during_backup <const> = run_load(function() speed = back_up() end)
goals.at_least("backup under load", speed, 50, "%.0f MB/s")
goals.at_most("p99 of PUT, ratio during/before a backup", during_backup.p99_us / before.p99_us, 2, "%.2fx")

local seconds
local during_join <const> = run_load(function() seconds = seconds_of(add_member) end)
goals.at_most("time until a new member becomes a voter", seconds, 20, "%.1f s")
goals.at_most("p99 of PUT, ratio during/before a join", during_join.p99_us / before.p99_us, 2, "%.2fx")
os.exit(goals.all_met())
