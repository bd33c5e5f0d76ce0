--- `kvctl backup DIR --follow`: saves the log of a cluster, and the backups at which its replays begin.
--
--     follow.run(node, "/var/backups/kvserver", { keep = 14, on_backup = print, on_deleted = print })
--
-- Three tasks share a folder: one polls the cluster and appends, one syncs, and one takes backups. The polls wait for
-- neither of the others, because the nodes keep only a short log. An error in any task ends the program, so that it
-- never seems to work while it saves nothing.
local arguments = require "kvserver.base.arguments"
local backup = require "kvserver.admin.transfer.backup"
local backups = require "kvserver.admin.saved_log.backups"
local catalog = require "kvserver.admin.saved_log.catalog"
local endpoints = require "kvserver.admin.endpoints"
local errors = require "kvserver.errors"
local feed = require "kvserver.admin.saved_log.feed"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local program = require "kvserver.program"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local times = require "kvserver.base.times"
local uv = require "luv"
local writer = require "kvserver.admin.saved_log.writer"

local M = {}

local PRIVATE_DIRECTORY <const>, PRIVATE_FILE <const> = tonumber("700", 8), tonumber("600", 8)
local LOCK_NAME <const> = "follow.lock"
local FILE_BYTES <const> = 1 << 26
local PAUSE_MS <const> = 100
local BUSY_BYTES <const>, BUSY_PAUSE_MS <const> = 1 << 15, 20 -- a busy node soon drops what it has just committed
local COMMIT_PAUSE_MS <const> = 200
local BACKUP_ATTEMPTS <const> = 3
local REST_FACTOR <const> = 10 -- many gaps must not keep the cluster busy with backups

-- ---- the directory ----

local function make_directory(path)
  local made <const>, why <const>, code <const> = uv.fs_mkdir(path, PRIVATE_DIRECTORY)
  if not made and code ~= "EEXIST" then error(("%s: %s"):format(path, why:match "^%u+: ([^:]+)" or why), 0) end
  if (uv.fs_stat(path) or {}).type ~= "directory" then error(path .. ": --follow needs a directory", 0) end
  if made then spool.sync_directory(path .. "/..") end
end

-- Returns a `<close>` value that holds the lock.
local function lock_directory(directory)
  make_directory(directory)
  if catalog.is_data_directory(directory) then
    error(directory .. ": is the data directory of a node; use a directory of its own, on another machine", 0)
  end
  if catalog.folders(directory)[1] == directory then
    error(directory .. ": is one folder of a saved log; name the directory above it", 0)
  end
  local fd <const>, why <const> = uv.fs_open(directory .. "/" .. LOCK_NAME, "a", PRIVATE_FILE)
  if not fd then error(("%s: cannot create a file: %s"):format(directory, why:match "^%u+: ([^:]+)" or why), 0) end
  local is_locked <const>, problem <const> = program.lock_file(fd)
  if not is_locked then
    uv.fs_close(fd)
    error(("%s: %s"):format(directory, problem and "cannot lock it: " .. problem
      or "another kvctl backup --follow is using this directory"), 0)
  end
  return setmetatable({}, { __close = function() uv.fs_close(fd) end })
end

local function last_folder_number(directory, cluster)
  local last = 1
  for _, name in ipairs(files.names(directory)) do
    local its_cluster <const>, number <const> = catalog.parse_folder_name(name)
    if its_cluster == cluster then last = math.max(last, number) end
  end
  return last
end

-- ---- polling ----

-- Returns whether a reply continues the history that ends at `last`, which has an `index` and its `fingerprints`.
local function continues(last, reply)
  local state <const> = reply.state
  if state.index == last.index then
    return state.digest == last.digest or state.digest_version ~= last.digest_version
  end
  local bytes <const> = math.min(#last.fingerprints, #reply.fingerprints)
  return state.index > last.index and (bytes == 0 or last.fingerprints:sub(-bytes) == reply.fingerprints:sub(-bytes))
end

local function current_position(source)
  local reply <const> = source:read()
  reply.state.fingerprints = reply.fingerprints
  return reply.state
end

local function skip_gap(self)
  local start <const> = current_position(self.source)
  if start.index <= self.position.index then return "rolled_back" end
  arguments.warn(("gap: the nodes have dropped entries before they were saved; the log lacks the indices %d to %d")
    :format(self.position.index + 1, start.index))
  self.writer:begin_file(start)
  self.position = start
  return "busy"
end

-- Saves the entries up to the state that the first reply of a poll has reported. Returns "idle", "busy", "behind" or
-- "rolled_back".
local function save_poll(self, reply)
  local from <const>, goal <const> = self.position, reply.state
  local since_ms = math.min(from.asked_ms, goal.time_ms)
  if goal.time_ms < from.time_ms then -- the clock was set back, but the times within a file must not decrease
    since_ms = 0
    self.writer:begin_file(setmetatable({ asked_ms = since_ms, time_ms = goal.time_ms }, { __index = from }))
  end
  local last, pace = from, #reply.entries >= BUSY_BYTES and "busy" or "idle"
  while last.index < goal.index do
    if last ~= from then
      pace, reply = "behind", self.source:read(last.index, goal.index)
      if not reply then return skip_gap(self) end
      if not continues(last, reply) then return "rolled_back" end
    end
    local count <const>, fingerprints <const> = format.measure(reply.entries, last.fingerprints)
    if (count or 0) == 0 or last.index + count > goal.index then error("the node has sent invalid entries", 0) end
    local record <const> = {
      after = last.index, last = last.index + count, entries = reply.entries, since_ms = since_ms,
      time_ms = goal.time_ms,
    }
    self.writer:append(record, record.last == goal.index and goal or nil)
    last = { index = record.last, fingerprints = fingerprints }
  end
  goal.fingerprints = last.fingerprints
  self.position = goal
  self.writer:advance(goal)
  return pace
end

-- ---- backups ----

-- Runs a function in the task that polls, after a poll that begins later than this call.
local function after_next_poll(self, f)
  self.request = { run = f, done = task.event() }
  self.wake:set()
  self.request.done:wait()
end

local function download(self)
  for attempt = 1, BACKUP_ATTEMPTS do
    self.source:share_node()
    local ok <const>, result <const>, found <const> = pcall(backup.write, self.node, self.folder .. "/")
    if ok then return result, found end
    if attempt == BACKUP_ATTEMPTS or not errors.is_outage(errors.kind_of(result)) then error(result, 0) end
    arguments.warn(("the backup has failed, and is tried again: %s"):format(result))
  end
end

local function prune(self)
  if not self.options.keep then return end
  for _, path in ipairs(backups.prune(self.saved, self.options.keep)) do self.options.on_deleted(path) end
end

local function take_backup(self, kind)
  if self.writer:record_bytes() > 0 then -- a replay then needs no older file, and `--keep` can delete them
    after_next_poll(self, function() self.writer:begin_file(self.position) end)
  end
  local time_ms <const> = times.now()
  local result <const>, found <const> = download(self)
  -- The next poll shows that the backup belongs to this history. Only then may it become the base of a replay.
  local is_listed = false
  after_next_poll(self, function()
    is_listed = found.cluster == self.source.cluster and found.index <= self.position.index
    if not is_listed then return end
    self.writer:begin_file(self.position, {
      kind = kind, name = result.path:match "[^/]*$", index = found.index, digest = found.digest, time_ms = time_ms,
    })
  end)
  if not is_listed then error(result.path .. ": the backup is from another cluster than the log", 0) end
  self.options.on_backup(result)
  self.saved = catalog.read(self.folder)
  prune(self)
end

local function keep_backups(self)
  while true do
    local kind <const>, start_ms <const> = backups.due(self.saved, self.writer.run_start), task.now_ms()
    if kind then take_backup(self, kind) end
    task.sleep(kind == "extra" and REST_FACTOR * (task.now_ms() - start_ms) or PAUSE_MS)
  end
end

-- ---- one history ----

local function keep_durable(self)
  while true do
    self.writer:commit()
    task.sleep(COMMIT_PAUSE_MS)
  end
end

-- Returns when the cluster was rolled back.
local function keep_polling(self, reply)
  local request
  while true do
    local pace <const> = reply and save_poll(self, reply) or skip_gap(self)
    if pace == "rolled_back" then return end
    if request then
      request.run()
      request.done:set()
    elseif self.writer:record_bytes() >= FILE_BYTES then
      self.writer:begin_file(self.position)
    end
    if pace ~= "behind" then self.wake:wait(pace == "busy" and BUSY_PAUSE_MS or PAUSE_MS) end
    request, self.request, self.wake = self.request, nil, task.event()
    reply = self.source:read(self.position.index)
    if reply and not continues(self.position, reply) then return end
  end
end

-- Runs functions as tasks, until the first one returns or fails. Then cancels the others.
local function race(...)
  local over <const>, tasks <const> = task.event(), {}
  local _ <close> = setmetatable({}, { __close = function()
    for _, one in ipairs(tasks) do one:cancel() end
  end })
  for i, f in ipairs { ... } do tasks[i] = task.spawn(function() over:set(pcall(f)) end) end
  local _, ok <const>, why <const> = over:wait()
  if not ok then error(why, 0) end
end

-- Saves the log in one folder. Returns when the cluster turns out to have another history than the folder.
local function follow_history(self)
  make_directory(self.folder)
  self.saved = catalog.read(self.folder)
  local resumed <const>, loss <const> = writer.resume(self.saved)
  self.position = resumed or current_position(self.source)
  local reply <const> = self.source:read(self.position.index)
  if resumed and reply and not continues(resumed, reply) then return end
  if loss and self.saved.last_sequence > 0 then
    arguments.warn(loss .. "; the entries are fetched again if the nodes still have them")
  end
  prune(self) -- first, because a lower --keep is the remedy for a full disk
  local out <close> = writer.open(self.saved, resumed, { cluster = self.source.cluster, node = self.node })
  self.writer, self.wake = out, task.event()
  out:begin_file(self.position)
  race(function() keep_polling(self, reply) end, function() keep_durable(self) end, function() keep_backups(self) end)
end

--- Saves the log until an error or a signal.
-- @param connection the connection of a console (see kvserver.tools.console.node)
-- @tparam string directory
-- @tparam table options
-- @tparam ?integer options.keep the number of daily backups that stay (default: nothing is deleted)
-- @tparam function options.on_backup gets the result of each backup (see kvserver.admin.transfer.backup)
-- @tparam function options.on_deleted gets the path of each deleted backup
function M.run(connection, directory, options)
  directory = directory:gsub("(.)/+$", "%1")
  local _ <close> = lock_directory(directory)
  local node <close> = endpoints.of_one_cluster(connection)
  local source <close> = feed.open(node)
  source:read()
  for number = last_folder_number(directory, source.cluster), math.maxinteger do
    local folder <const> = directory .. "/" .. catalog.folder_name(source.cluster, number)
    follow_history { folder = folder, node = node, source = source, options = options }
    arguments.warn(("the cluster was rolled back, so its log no longer continues that in %s; saving it in %s")
      :format(folder, catalog.folder_name(source.cluster, number + 1)))
  end
end

return M
