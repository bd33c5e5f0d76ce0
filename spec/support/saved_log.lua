--- Runs `kvctl backup --follow` and its readers in this process, with wall clocks that the spec can set: `w.step_ms`
-- moves all of them, `w.own_error_ms` that of kvctl, and `w.node_error_ms` that of the node.
--
--     local w <close> = saved_log.world()
--     w:follow { keep = 2 }
--     w:save(w.node:put("a", "1"))
--     assert.same({ a = "1" }, w:keys())
local arguments = require "kvserver.base.arguments"
local catalog = require "kvserver.admin.saved_log.catalog"
local changes = require "kvserver.admin.saved_log.changes"
local clocks = require "kvserver.admin.clocks"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local follow = require "kvserver.admin.saved_log.follow"
local http = require "spec.support.http"
local kvsm = require "native.kvsm"
local process = require "kvserver.process"
local remote = require "kvserver.tools.session.remote"
local report = require "kvserver.admin.saved_log.report"
local saved_state = require "kvserver.admin.saved_log.state"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local times = require "kvserver.base.times"
local types = require "kvserver.types"
local uv = require "luv"
local wait_until = require "spec.support.wait_until"

local M = {}

local PATIENCE_MS <const>, CHECK_MS <const> = 60000, 20

--- Collects the warnings of this process.
-- @treturn table a `<close>` value: the list of the warnings
function M.capture_warnings()
  local warn <const> = arguments.warn
  local list <const> = setmetatable({}, { __close = function() arguments.warn = warn end })
  function arguments.warn(text) list[#list + 1] = text end
  return list
end

--- Replaces a function of a module. The replacement gets the original function before the arguments.
-- @return a `<close>` value that puts the original back
function M.replace(module, name, replacement)
  local original <const> = module[name]
  module[name] = function(...) return replacement(original, ...) end
  return setmetatable({}, { __close = function() module[name] = original end })
end

--- Records the writes and syncs that Lua makes through luv.
-- @treturn table a `<close>` value: a list of texts such as "sync SAVED"
function M.record_disk()
  local steps <const>, replaced <const> = {}, {}
  for name, word in pairs { fs_write = "write ", fs_fsync = "sync ", fs_fdatasync = "sync " } do
    replaced[name] = M.replace(uv, name, function(original, fd, ...)
      steps[#steps + 1] = word .. uv.fs_readlink("/proc/self/fd/" .. fd):match "[^/]*$"
      return original(fd, ...)
    end)
  end
  return setmetatable(steps, { __close = function()
    for _, one in pairs(replaced) do local _ <close> = one end
  end })
end

--- Returns the keys and values of a saved state.
function M.keys(path, at)
  local state <close> = saved_state.open(path, at)
  local keys <const> = {}
  for key, value in state:entries "" do keys[key] = value end
  return keys
end

--- Returns the digest of a saved state, at the command level of this version.
function M.digest(path, at)
  local state <close> = saved_state.open(path, at)
  local file <close> = spool.open()
  local sm <close> = kvsm.new()
  state:write(file)
  assert(sm:restore(file.stream:read "a"))
  sm:apply(state.index + 1, { op = "level", level = types.command_level })
  return sm:stats().digest
end

--- Returns the changes of all keys in a saved log.
function M.changes(path, since)
  local all <const> = {}
  changes.list({ from = path, prefix = "", since = since and times.point(since) }, function(page)
    table.move(page, 1, #page, #all + 1, all)
  end)
  return all
end

--- Returns the message of the error that a function must raise.
function M.refusal(f, ...)
  local ok <const>, why <const> = pcall(f, ...)
  assert(not ok, "expected an error")
  return tostring(why)
end

--- Returns the last index that a folder can restore, if it has a backup for the end of its log.
function M.last_index(folder)
  local runs <const> = folder and catalog.read(folder).runs or {}
  return runs[1] and runs[#runs].bases[1] and runs[#runs].last_index
end

local World = {}
World.__index = World

--- Starts a node with a data directory. `world.path` is the directory for the saved log.
-- @tparam[opt] table options further options of the node
function M.world(options)
  local self <const> = setmetatable({
    dir = directory.new(), address = cluster.own_host() .. ":7001", warnings = M.capture_warnings(), step_ms = 0,
    own_error_ms = 0, node_error_ms = 0, real_now = times.now,
  }, World)
  self.path = self.dir.path .. "/saved"
  function times.now() return self.real_now() + self.step_ms + self.own_error_ms end
  self.node_clock = M.replace(clocks, "reading", function(read, ...)
    local reading <const>, ms <const> = read(...), self.step_ms + self.node_error_ms
    return reading and { name = reading.name, least_ms = reading.least_ms + ms, most_ms = reading.most_ms + ms }
  end)
  self:start_node(options)
  return self
end

function World:start_node(options)
  local all <const> = { data = self.dir.path .. "/data", listen = self.address, segment_bytes = 65536 }
  for name, value in pairs(options or {}) do all[name] = value end
  self.node = http.node(all)
end

function World:stop_node()
  self.node:__close()
  self.node = nil
end

--- Replaces a directory of the world with a copy of another one.
function World:copy(from, to)
  files.remove_tree(self.dir.path .. "/" .. to)
  assert(process.run { args = { "cp", "-a", from, to }, cwd = self.dir.path }.code == 0)
end

--- Starts to follow. If that ends with an error, `world.failure` has it.
-- @tparam[opt] table options `keep`, `endpoints`, `retry_ms`
function World:follow(options)
  options = options or {}
  self.failure, self.deleted = nil, {}
  self.follower = task.spawn(function()
    local node <close> = assert(remote.new(options.endpoints or self.address, {
      retry_ms = options.retry_ms or PATIENCE_MS, timeout_ms = 5000, is_bounded = true,
    }))
    self.failure = select(2, pcall(follow.run, node, self.path, {
      keep = options.keep, on_backup = function() end, on_deleted = function(path) table.insert(self.deleted, path) end,
    }))
  end)
end

function World:stop_following()
  local follower <const> = self.follower
  self.follower = nil
  follower:cancel()
  wait_until(function() return follower:status() == "cancelled" or follower:status() == "done" end)
  self.failure = nil
end

--- Waits for a condition, and fails at once if --follow has ended.
function World:wait(condition)
  return wait_until(function() return self.failure and error(tostring(self.failure), 0) or condition() end, CHECK_MS)
end

--- Returns the folder with the highest name.
function World:folder()
  local found <const> = catalog.folders(self.path)
  return found[#found]
end

function World:catalog()
  return catalog.read(self:folder())
end

--- Waits until an index can be restored (default: the node's last one), and returns it.
function World:save(index, folder)
  index = index or self.node.server:stats().last_applied
  self:wait(function() return (M.last_index(folder or self:folder()) or -1) >= index end)
  return index
end

--- Returns the present time, once the log has been saved beyond it.
function World:saved_moment()
  local moment_ms <const> = times.now() + 1
  self:wait(function()
    local list <const> = self:catalog().files
    local ending <const> = list[#list].ending
    return ending.asked_ms > moment_ms and ending.time_ms <= times.now() + 1
  end)
  return times.text(moment_ms)
end

--- Makes the node drop its log, except for the tail that its snapshot_threshold gives.
function World:drop_log()
  local index <const> = self.node.server:stats().last_applied
  wait_until(function() return self.node:ask("POST /snapshot").status == 200 end)
  wait_until(function() return self.node.server:status().snapshot_index >= index end)
end

function World:keys(at)
  return M.keys(self.path, at)
end

function World:inspect()
  return report.look(self.path)
end

--- Returns whether a warning has matched a pattern.
function World:has_warned(pattern)
  return table.concat(self.warnings, "\n"):find(pattern) ~= nil
end

function World:__close()
  if self.follower then self:stop_following() end
  if self.node then self:stop_node() end
  times.now = self.real_now
  local _ <close> = self.node_clock
  local _ <close> = self.warnings
  self.dir:remove()
end

return M
