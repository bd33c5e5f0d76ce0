--- Measures `kvctl backup --follow` on three nodes with disks: its effect on writers, its gaps, the rate of a replay,
-- and whether its cost grows with the days of its log. kvctl shares the machine and the disk with the nodes.
local catalog = require "kvserver.admin.saved_log.catalog"
local files = require "kvserver.base.files"
local follow = require "kvserver.admin.saved_log.follow"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local remote = require "kvserver.tools.session.remote"
local task = require "kvserver.task"
local times = require "kvserver.base.times"
local usage = require "spec.bench.usage"
local uv = require "luv"
local wrk = require "spec.bench.wrk"

local KVCTL <const> = process.self():match "^.*/" .. "kvctl"
local CALLERS <const> = 256
local LARGE_CALLERS <const>, LARGE_BYTES <const> = 16, 100000
local PATIENCE_MS <const>, CHECK_MS <const> = 120000, 50
local HOUR_MS <const> = 3600000

local function temporary()
  local path <const> = files.make_temporary "follow"
  return setmetatable({ path = path }, { __close = function() files.remove_tree(path) end })
end

local function endpoints(nodes)
  return ("%s,%s,%s"):format(nodes.addresses.n1, nodes.addresses.n2, nodes.addresses.n3)
end

-- Waits until the newest state of the cluster can be restored, and returns the catalog.
local function await_saved(nodes, path)
  local index <const> = nodes.cluster:status(nodes.leader).commit_index
  return assert(task.wait_until(function()
    task.sleep(CHECK_MS)
    local folder <const> = catalog.folders(path)[1]
    local saved <const> = folder and catalog.read(folder)
    local run <const> = saved and saved.runs[#saved.runs]
    return run and run.bases[1] and run.last_index >= index and saved
  end, PATIENCE_MS))
end

local function start_kvctl(nodes, path)
  local child <const> = process.spawn { args = { KVCTL, "backup", path, "--follow", "--endpoints", endpoints(nodes) } }
  await_saved(nodes, path)
  return child
end

local function seconds_of(...)
  local start_ns <const> = uv.hrtime()
  local result <const> = process.run { args = { KVCTL, ... }, timeout_ms = PATIENCE_MS }
  assert(result.code == 0, result.stderr)
  return (uv.hrtime() - start_ns) / 1e9
end

local function small_values(b)
  local nodes <close> = peers.kvserver { durable = true }
  nodes:fill(wrk.KEYS)
  local alone <const> = wrk.runner(nodes, { method = "PUT", connections = CALLERS })
  local function followed(seconds)
    local dir <close> = temporary()
    local child <close> = start_kvctl(nodes, dir.path)
    local got <const> = alone(seconds)
    local runs <const> = await_saved(nodes, dir.path).runs
    child:destroy()
    local entries <const> = runs[#runs].last_index - runs[#runs].bases[1].index
    got.gaps, got.replayed = #runs - 1, entries / seconds_of("ls", "none/", "--from", dir.path)
    return got
  end
  local got <const> = b:rounds { warm_up = true, { "alone", run = alone }, { "followed", run = followed } }
  b:row { "PUT with --follow, 256 callers", "/s", got.followed.rate, "without", got.alone.rate, at_least = 0.9 }
  b:row { "gaps of --follow in such a round", "", got.followed.gaps, at_most = 0 }
  b:row { "replay of these entries", "/s", got.followed.replayed, at_least = 300000 }
end

-- Writes large values for some time, and returns their number.
local function write_large(nodes, seconds)
  local end_ms <const>, value <const> = task.now_ms() + seconds * 1000, ("x"):rep(LARGE_BYTES)
  local writers <const>, count = {}, 0
  for i = 1, LARGE_CALLERS do
    writers[i] = task.spawn(function()
      local http <close> = nodes.cluster:client(nodes.leader, { timeout_ms = PATIENCE_MS })
      while task.now_ms() < end_ms do
        assert(assert(http:http("PUT", ("/kv/large/%d?raw"):format(i), { body = value })).status == 200)
        count = count + 1
      end
    end)
  end
  for _, writer in ipairs(writers) do writer:join() end
  return count
end

local function large_values(b)
  local nodes <close> = peers.kvserver { durable = true }
  local got <const> = b:rounds { { "followed", run = function(seconds)
    local dir <close> = temporary()
    local _ <close> = start_kvctl(nodes, dir.path)
    local count <const> = write_large(nodes, seconds)
    local runs <const>, lost = await_saved(nodes, dir.path).runs, 0
    for i = 2, #runs do lost = lost + runs[i].first_index - runs[i - 1].last_index end
    return { rate = count / seconds, gaps = #runs - 1, lost_percent = 100 * lost / count }
  end } }
  b:row { "PUT of 100 kB with --follow", "/s", got.followed.rate }
  b:row { "gaps of --follow in such a round", "", got.followed.gaps }
  b:row { "share of these writes in gaps", "%", got.followed.lost_percent }
end

-- Saves a log whose last day ends now. Each day has the same number of entries.
local function save_days(nodes, path, days, entries)
  local real_now <const>, step_ms = times.now, -days * times.DAY_MS
  function times.now() return real_now() + step_ms end
  local node <close> = assert(remote.new(endpoints(nodes), { retry_ms = PATIENCE_MS }))
  local backups = 0
  local follower <const> = task.spawn(follow.run, node, path, { on_backup = function() backups = backups + 1 end })
  local _ <close> = setmetatable({}, { __close = function()
    follower:cancel()
    task.wait_until(function() return follower:status() == "cancelled" end, PATIENCE_MS)
    times.now = real_now
  end })
  local function write(count)
    local goal <const> = nodes.cluster:status(nodes.leader).commit_index + count
    wrk.run(nodes, { method = "PUT", during = function()
      repeat task.sleep(1) until nodes.cluster:status(nodes.leader).commit_index >= goal
    end })
    await_saved(nodes, path)
  end
  for day = 1, days do
    step_ms = (day - 1 - days) * times.DAY_MS + 2 * HOUR_MS
    assert(task.wait_until(function() return backups >= day end, PATIENCE_MS))
    write(entries)
  end
  step_ms = 0
  write(entries // 24)
end

local function many_days(b)
  local nodes <close> = peers.kvserver { durable = true }
  local few <close> = temporary()
  local many <close> = temporary()
  nodes:fill(wrk.KEYS)
  local function measure(dir, days)
    save_days(nodes, dir.path, days, b:keys(200000))
    return b:rounds { { "run", run = function()
      local child <close> = start_kvctl(nodes, dir.path)
      task.sleep(1000)
      local _, peak_mb <const> = usage.memory_mb(child.pid)
      child:destroy()
      return { peak_mb = peak_mb, seconds = seconds_of("history", "none", "--since", "1h ago", "--from", dir.path) }
    end } }.run
  end
  local short <const>, long <const> = measure(few, 2), measure(many, 20)
  b:row { "peak memory of --follow with 20 days of log", "MB", long.peak_mb, "2 days", short.peak_mb, at_most = 1.1 }
  b:row { "history --since for the last hour of these", "s", long.seconds, "2 days", short.seconds, at_most = 1.1 }
end

return { { "follow_small", small_values }, { "follow_large", large_values }, { "follow_days", many_days } }
