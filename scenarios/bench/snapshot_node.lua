--- Runs a node for snapshot measurements: `kvserver snapshot_node.lua FILE`. Each signal starts a job:
--
--   * SIGUSR1: the node takes a snapshot, and FILE becomes a link to the snapshot.
--   * SIGUSR2: the node reads and checks the snapshot in FILE.
--
-- After each job, the node prints the line `job NUMBER snapshot|restore BYTES SECONDS`.
--
-- The node has its own process because the benchmark starts other programs. Each fork makes all memory pages of the
-- benchmark copy-on-write, which would slow down a node in the same process.
local client = require "kvserver.client"
local datadir = require "kvserver.datadir"
local server = require "kvserver.server"
local task = require "kvserver.task"
local uv = require "luv"

local SNAPSHOT_MS <const> = 60000

local data <const> = arg[1] .. ".data"
local node <close> = assert(server.start { listen = "127.0.0.1:0", data = data, snapshot_threshold = 0 })
local jobs = 0

local function seconds_since(start_ns)
  return (uv.hrtime() - start_ns) / 1e9
end

local function link_to_newest(path)
  uv.fs_unlink(path)
  local status <const> = node:status()
  local name <const> = ("%s/snap/%016x-%016x.snap"):format(data, status.snapshot_index, status.snapshot_term)
  assert(uv.fs_link(name, path))
  return uv.fs_stat(path).size
end

-- Takes a snapshot. Returns its size in bytes and the duration in seconds. Writes a key first, because a node does not
-- take two snapshots of the same state.
local function snapshot(path)
  local writer <close> = client.connect("127.0.0.1:" .. node:port())
  assert(writer:put("a write", "before").ok)
  local before <const> = node:status().snapshot_index
  local start_ns <const> = uv.hrtime()
  assert(node:snapshot())
  assert(task.wait_until(function() return node:status().snapshot_index > before end, SNAPSHOT_MS))
  local seconds <const> = seconds_since(start_ns)
  return link_to_newest(path), seconds
end

local function restore(path)
  local directory <const>, name <const> = path:match("^(.*)/([^/]+)$")
  local start_ns <const> = uv.hrtime()
  local found <const> = assert(datadir.check_snapshot(directory, name))
  assert(not found.what, found.what)
  return found.bytes, seconds_since(start_ns)
end

local function on_signal(signal, name, job)
  local handle = uv.new_signal()
  handle:start(signal, function()
    task.spawn(function()
      local bytes, seconds = job(arg[1])
      collectgarbage()
      jobs = jobs + 1
      print(("job %d %s %d %.4f"):format(jobs, name, bytes, seconds))
      io.stdout:flush()
    end)
  end)
end

on_signal("sigusr1", "snapshot", snapshot)
on_signal("sigusr2", "restore", restore)
assert(task.wait_until(function() return node:status().role == "leader" end, 5000))
print(("ready on http://127.0.0.1:%d"):format(node:port()))
io.stdout:flush()
task.event():wait()
