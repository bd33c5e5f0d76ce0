--- Measures a backup, a restore and a joining member, in a durable cluster with 1,000,000 keys. The parts share one
-- cluster per build. Also measures kvctl du.
local files = require "kvserver.base.files"
local fill = require "spec.bench.fill"
local json = require "kvserver.json"
local peers = require "spec.bench.peers"
local process = require "kvserver.process"
local results = require "spec.bench.results"
local task = require "kvserver.task"
local uv = require "luv"
local wrk = require "spec.bench.wrk"

local KEYS <const> = 1000000
local DU_KEYS <const>, DU_VALUE_BYTES <const> = 10000000, 16
local KVCTL <const> = process.self():match "^.*/" .. "kvctl"

-- Returns the clusters, by build.
local function clusters(b)
  local all <const> = {}
  for _, build in ipairs(b.builds) do
    local nodes <const> = b:keep(build, peers.kvserver, { build = build, size = 4, founders = 3, durable = true })
    if not nodes.keys then
      nodes.keys = b:keys(KEYS)
      nodes:fill(nodes.keys)
      nodes:settle()
      wrk.run(nodes, { method = "PUT", seconds = 1, keys = nodes.keys }) -- the first overwrite of a key is slower
    end
    all[build] = nodes
  end
  return all
end

-- Sends about 2,000 PUTs per second, first for `seconds` to a quiet cluster, and then for as long as `work` runs.
local function disturb(nodes, seconds, work)
  local options <const> = { method = "PUT", connections = 8, pause_ms = 3, keys = nodes.keys, seconds = seconds }
  local quiet <const> = wrk.run(nodes, options)
  options.during = work
  local busy <const> = wrk.run(nodes, options)
  busy.quiet_p99_ms = quiet.p99_ms
  return busy
end

-- Downloads a backup. Returns its size in MB.
local function download(nodes, path)
  return peers.execute("curl", "-sSf", "-o", path, "-w", "%{size_download}", nodes.url .. "/backup") / 1e6
end

-- Compares kvctl du with a backup, both beside a load. It has a cluster of its own, with more and smaller keys.
local function du(b)
  local nodes <close> = peers.kvserver { durable = true }
  nodes.keys = b:keys(DU_KEYS)
  fill.run(nodes.address, nodes.keys, { value_bytes = DU_VALUE_BYTES })
  nodes:settle()
  local function repeated(work)
    return function(seconds)
      local count = 0
      local busy <const> = disturb(nodes, seconds, function()
        local end_ms <const> = task.now_ms() + seconds * 1000
        repeat
          work()
          count = count + 1
        until task.now_ms() >= end_ms
      end)
      busy.each_s = busy.seconds / count
      return busy
    end
  end
  local got <const> = b:rounds {
    { "du", run = repeated(function()
      local rows <const> = peers.execute(KVCTL, "du", "--endpoints", nodes.address, "-o", "json")
      assert(json.decode(rows)[1].keys == nodes.keys, rows)
    end) },
    { "backup", run = repeated(function() download(nodes, "/dev/null") end) },
  }
  b:row { ("kvctl du over %s keys"):format(results.number(nodes.keys)), "s", got.du.each_s, "backup",
    got.backup.each_s, at_most = 1 }
  b:row { "p99 of PUT meanwhile", "ms", got.du.p99_ms, "no du", got.du.quiet_p99_ms, at_most = 3 }
end

local function backup(b)
  local all <const> = clusters(b)
  local got <const> = b:rounds { { "own", per_build = true, run = function(seconds, build)
    local mb = 0
    local busy <const> = disturb(all[build], seconds, function()
      -- One backup can be too short for a p99. It is discarded, because a real client has its own disk.
      local end_ms <const> = task.now_ms() + seconds * 1000
      repeat mb = mb + download(all[build], "/dev/null") until task.now_ms() >= end_ms
    end)
    busy.speed = mb / busy.seconds
    return busy
  end } }.own
  b:row { ("p99 of PUT while a backup of %s keys is downloaded"):format(results.number(b:keys(KEYS))), "ms",
    got.p99_ms, "no backup", got.quiet_p99_ms, at_most = 2 }
  b:row { "speed of this backup", "MB/s", got.speed, at_least = 50 }
end

local function join(b)
  local all <const> = clusters(b)
  local got <const> = b:rounds { { "own", per_build = true, run = function(seconds, build)
    local nodes <const> = all[build]
    local busy <const> = disturb(nodes, seconds, function() nodes:join "n4" end)
    fill.check(setmetatable({ address = nodes.cluster.addresses.n4 }, { __index = nodes }), nodes.keys)
    local admin <close> = nodes.cluster:client(nodes.leader)
    assert(assert(admin:remove_member "n4").ok, "the new member was not removed")
    nodes.cluster:kill "n4"
    nodes.cluster:wipe "n4"
    nodes:settle()
    return busy
  end } }.own
  b:row { ("p99 of PUT while a member joins, %s keys"):format(results.number(b:keys(KEYS))), "ms", got.p99_ms,
    "no join", got.quiet_p99_ms, at_most = 2 }
  b:row { "time until this member is a voter", "s", got.seconds, at_most = 20 }
end

local function restore(b)
  local all <const> = clusters(b)
  local got <const> = b:rounds { { "own", per_build = true, run = function(_, build)
    local keys <const>, path <const> = all[build].keys, all[build].directory .. "/backup"
    if not uv.fs_stat(path) then download(all[build], path) end
    local node <close> = peers.kvserver { build = build, size = 1, durable = true, idle = true }
    peers.sync()
    local _, seconds <const> = peers.execute(build.program, "--restore", path, "--data", node.directory .. "/n1",
      "--id", "n1", "--listen", node.address)
    local _, write_s <const> = peers.execute("dd", "bs=1M", "conv=fsync", "if=" .. path, "of=" .. path .. ".copy")
    files.remove_tree(path .. ".copy")
    node:timed_start(keys) -- the first start of a restored node is slower, because the node listens for its old cluster
    node:kill()
    local restart_s <const> = node:timed_start(keys)
    return { seconds = seconds, limit_s = restart_s + write_s, speed = uv.fs_stat(path).size / 1e6 / seconds }
  end } }.own
  b:row { ("--restore of %s keys"):format(results.number(b:keys(KEYS))), "s", got.seconds,
    "a restart from this snapshot, plus dd with fsync", got.limit_s, at_most = 1 }
  b:row { "speed of this restore", "MB/s", got.speed }
end

return {
  { "backup", backup, shares = true }, { "restore", restore, shares = true }, { "join", join, shares = true },
  { "du", du },
}
