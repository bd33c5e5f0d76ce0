--- `kvctl backup DIR --follow`: saves the log of a cluster, and the backups at which its replays begin.
--
--     follow.run(node, "/var/backups/kvserver", { keep = 14, on_backup = print, on_deleted = print })
--
-- Three tasks share a folder: one polls the cluster and appends, one syncs, and one takes backups. The polls wait for
-- neither of the others, because the nodes keep only a short log. An error in any task ends the program, so that it
-- never seems to work while it saves nothing. Only a full disk restarts the tasks, if `--keep` can make room.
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
local timeline = require "kvserver.admin.saved_log.timeline"
local uv = require "luv"
local writer = require "kvserver.admin.saved_log.writer"

local M = {}

--- A new log file begins after this size.
M.FILE_BYTES = 1 << 26

local PRIVATE_DIRECTORY <const> = tonumber("700", 8)
local LOCK_NAME <const> = "follow.lock"
local PAUSE_MS <const> = 100
local BUSY_BYTES <const>, BUSY_PAUSE_MS <const> = 1 << 15, 20 -- a busy node soon drops what it has just committed
local COMMIT_PAUSE_MS <const> = 200
local BACKUP_ATTEMPTS <const>, BACKUP_RETRY_MS <const>, BACKUP_RETRY_MS_MAX <const> = 3, 2000, 600000
local REST_FACTOR <const> = 10 -- many gaps must not keep the cluster busy with backups
local ROLLED_BACK <const> = {} -- the error that ends the log in a folder
-- The causes in the messages of the system, and of kvserver.admin.transfer.space.
local FULL_DISK <const> = { "no space left on device", "quota exceeded", "needs the rest of this disk" }

-- ---- the directory ----

local function make_directory(path)
  local made <const>, why <const>, code <const> = uv.fs_mkdir(path, PRIVATE_DIRECTORY)
  if not made and code ~= "EEXIST" then error(("%s: %s"):format(path, files.reason(why)), 0) end
  if (files.stat(path) or {}).type ~= "directory" then error(path .. ": --follow needs a directory", 0) end
  if made then spool.sync_directory(path .. "/..") end
end

local function check_directory(directory)
  if catalog.is_data_directory(directory) then
    error(directory .. ": is the data directory of a node; use a directory of its own, on another machine", 0)
  end
  if catalog.is_folder(directory) then
    error(directory .. ": is one folder of a saved log; name the directory above it", 0)
  end
end

-- Returns a `<close>` value that holds the lock; nil and a message if the file system has no such locks.
local function lock(directory, path, mode)
  local fd <const>, why <const> = uv.fs_open(path, mode, format.MODE)
  if not fd then error(("%s: %s"):format(path, files.reason(why)), 0) end
  local is_locked <const>, problem <const> = program.lock_file(fd)
  if is_locked then return setmetatable({}, { __close = function() uv.fs_close(fd) end }) end
  uv.fs_close(fd)
  if problem then return nil, problem end
  error(directory .. ": another kvctl backup --follow is using this directory", 0)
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

-- Returns whether a reply continues the history that ends at a position.
local function continues(last, reply)
  local state <const> = reply.state
  if state.index < last.index then return false end
  if reply.members ~= 0 and last.members and reply.members ~= last.members then return false end
  if state.index == last.index then
    return state.digest == last.digest or state.digest_version ~= last.digest_version
  end
  local bytes <const> = math.min(#last.fingerprints, #reply.fingerprints)
  return bytes == 0 or last.fingerprints:sub(-bytes) == reply.fingerprints:sub(-bytes)
end

local function current_position(source)
  local reply <const> = source:read()
  reply.state.fingerprints = reply.fingerprints
  return reply.state
end

-- Returns the entries after a position, up to the index `limit`; nil if the nodes have dropped them. Raises ROLLED_BACK
-- if the cluster has another history.
local function read_after(source, last, limit)
  local reply <const> = source:read(last.index, limit)
  if not continues(last, reply or source:read(last.index, last.index)) then error(ROLLED_BACK) end
  return reply
end

local function skip_gap(self)
  local start <const> = current_position(self.source)
  if start.index <= self.position.index then error(ROLLED_BACK) end
  arguments.warn(("the nodes have dropped entries before they were saved; nothing after index %d can be restored until "
    .. "the next backup"):format(self.position.index))
  self.writer:begin_file(start)
  self.position = start
end

-- Begins a file if the time has jumped since the last poll, or has become known or unknown, so that the times of each
-- file are continuous. After a small step back, the time stands still instead.
local function note_clock_step(self, goal)
  local from <const> = self.position
  local step_ms <const> = goal.time_ms - from.time_ms
  local skipped_ms <const> = from.monotonic_ms and step_ms - (goal.monotonic_ms - from.monotonic_ms) or 0
  local is_back <const> = step_ms < -timeline.PRECISION_MS
  local becomes_known <const> = from.time_ms == timeline.NO_TIME and goal.time_ms ~= timeline.NO_TIME
  if not is_back and not becomes_known and skipped_ms <= timeline.PRECISION_MS then
    goal.time_ms = math.max(goal.time_ms, from.time_ms)
    return
  end
  if is_back then from.asked_ms = timeline.NO_TIME end
  from.time_ms = goal.time_ms
  self.writer:begin_file(from)
end

-- Saves the entries up to the state that the first reply of a poll has reported. Returns the pause before the next
-- poll.
local function save_poll(self, reply)
  local goal <const> = reply.state
  note_clock_step(self, goal)
  local last, pause_ms = self.position, #reply.entries >= BUSY_BYTES and BUSY_PAUSE_MS or PAUSE_MS
  while last.index < goal.index do
    if last ~= self.position then pause_ms, reply = 0, read_after(self.source, last, goal.index) end
    if not reply then return skip_gap(self) end
    local count <const>, fingerprints <const> = format.measure(reply.entries, last.fingerprints)
    if (count or 0) == 0 or last.index + count > goal.index then error("the node has sent invalid entries", 0) end
    local record <const> = {
      after = last.index, last = last.index + count, entries = reply.entries, since_ms = self.position.asked_ms,
      time_ms = goal.time_ms,
    }
    self.writer:append(record, record.last == goal.index and goal or nil)
    last = { index = record.last, fingerprints = fingerprints }
  end
  goal.fingerprints = last.fingerprints
  self.position = goal
  self.writer:advance(goal)
  return pause_ms
end

-- ---- backups ----

-- Runs a function in the task that polls, after a poll that begins later than this call.
local function after_next_poll(self, f)
  self.request = { run = f, done = task.event() }
  self.wake:set()
  self.request.done:wait()
end

-- Retries without a limit only while an older base keeps the log restorable.
local function download(self)
  for attempt = 1, math.maxinteger do
    self.source:share_node()
    local ok <const>, result <const>, found <const> = pcall(backup.write, self.node, self.folder .. "/")
    if ok then return result, found end
    local may_repeat <const> = attempt < BACKUP_ATTEMPTS or backups.has_base(self.saved, self.writer.run_start)
    if not (may_repeat and errors.is_outage(errors.kind_of(result))) then error(result, 0) end
    arguments.warn(("the backup has failed, and is tried again: %s"):format(result))
    task.sleep(math.min((attempt - 1) * BACKUP_RETRY_MS, BACKUP_RETRY_MS_MAX))
  end
end

-- Returns whether a file was deleted. Old files do no harm, so a failure does not end the saving.
local function prune(self)
  local keep <const> = self.options.keep
  if not keep then return false end
  local ok <const>, result <const> = pcall(backups.prune, self.saved, keep, self.position, self.options.on_deleted)
  if not ok then arguments.warn(("error: cannot delete old files: %s; saving continues"):format(result)) end
  return ok and result
end

-- Reports the gap that a new backup has ended. Its extent is unknown before, because replays begin only at backups.
local function report_gap(self, path)
  local restorable
  for _, run in ipairs(catalog.read(self.folder).runs) do
    local base <const> = run.bases[1]
    if base and base.path == path and restorable and restorable + 1 < base.index then
      arguments.warn(("gap: the log cannot restore the indices %d to %d"):format(restorable + 1, base.index - 1))
    end
    if base then restorable = run.last_index end
  end
end

local function take_backup(self, kind)
  if self.writer:record_bytes() > 0 then -- a replay then needs no older file, and `--keep` can delete them
    after_next_poll(self, function() self.writer:begin_file(self.position) end)
  end
  local result <const>, found <const> = download(self)
  -- The next poll shows that the backup belongs to this history. Only then may it become the base of a replay.
  local is_listed = false
  after_next_poll(self, function()
    is_listed = found.cluster == self.source.cluster and found.index <= self.position.index
    if not is_listed then return end
    self.writer:begin_file(self.position, {
      kind = kind, name = result.path:match "[^/]*$", index = found.index, digest = found.digest,
      time_ms = backups.time_at(self.position),
    })
  end)
  if not is_listed then error(result.path .. ": the backup is from another cluster than the log", 0) end
  backups.trust(result.path)
  if not backups.has_base(self.saved, self.writer.run_start) then report_gap(self, result.path) end
  self.options.on_backup(result)
  self.saved = catalog.read(self.folder, true)
  prune(self)
end

-- Damage in the log since the newest good backup would make all further entries useless, so it counts as a gap.
local function check_recent_log(self)
  local run <const> = self.saved.runs[#self.saved.runs]
  local base
  for i = run and #run.bases or 0, 1, -1 do
    if not base and backups.is_good(run.bases[i]) then base = run.bases[i] end
  end
  if not base then return end
  for i = catalog.first_file(run, base.index), #run.files - 1 do -- writer.resume has read the last file
    local ok <const>, why <const> = pcall(format.check, run.files[i])
    if not ok and not errors.kind_of(why) then error(why, 0) end
    if not ok then
      arguments.warn(why.message .. "; taking a new backup")
      self.writer.run_start = math.max(self.writer.run_start, run.files[i].ending.index)
    end
  end
end

local function keep_backups(self)
  after_next_poll(self, function() end) -- until then, the position has the time of the previous process
  check_recent_log(self)
  prune(self)
  while true do
    local kind <const> = backups.due(self.saved, self.writer.run_start, self.position)
    local start_ms <const> = task.now_ms()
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

local function keep_polling(self, reply)
  local request
  while true do
    local pause_ms
    if reply then pause_ms = save_poll(self, reply) else skip_gap(self) end
    if request then
      request.run()
      request.done:set()
    elseif self.writer:record_bytes() >= M.FILE_BYTES then
      self.writer:begin_file(self.position)
    end
    if (pause_ms or 0) > 0 then self.wake:wait(pause_ms) end
    request, self.request, self.wake = self.request, nil, task.event()
    reply = read_after(self.source, self.position)
  end
end

-- Runs functions as tasks, until the first one fails. Then cancels the others, and raises its error.
local function race(...)
  local over <const>, tasks <const> = task.event(), {}
  local _ <close> = setmetatable({}, { __close = function()
    for _, one in ipairs(tasks) do one:cancel() end
  end })
  for i, f in ipairs { ... } do tasks[i] = task.spawn(function() over:set(select(2, pcall(f))) end) end
  error(select(2, over:wait()), 0)
end

-- Saves the log in one folder, until an error.
local function follow_history(self)
  make_directory(self.folder)
  self.saved = catalog.read(self.folder, true)
  local resumed <const>, loss <const> = writer.resume(self.saved)
  self.position = resumed or current_position(self.source)
  local reply <const> = read_after(self.source, self.position)
  if loss and self.saved.last_sequence > 0 then
    arguments.warn(loss .. "; the entries are fetched again if the nodes still have them")
  end
  local out <close> = writer.open(self.saved, resumed, { cluster = self.source.cluster, node = self.node })
  self.writer, self.wake = out, task.event()
  out:begin_file(self.position)
  race(function() keep_polling(self, reply) end, function() keep_durable(self) end, function() keep_backups(self) end)
end

local function is_full_disk(why)
  for _, cause in ipairs(FULL_DISK) do
    if tostring(why):lower():find(cause, 1, true) then return true end
  end
  return false
end

-- Deletes what has expired, or else an extra backup. Returns false if nothing can go.
local function make_room(self, why)
  if not (self.options.keep and self.position) then return false end
  self.saved = catalog.read(self.folder, true)
  if prune(self) then
    arguments.warn(("error: %s; deleted expired files, and saving continues"):format(why))
    return true
  end
  local path <const> = backups.give_up_extra(self.saved)
  if not path then return false end
  arguments.warn(("error: %s; deleted the extra backup %s, so the moments that needed it are lost. Saving continues; "
    .. "free some space, or lower --keep"):format(why, path))
  self.options.on_deleted(path)
  return true
end

-- Saves the log in one folder, and returns the error that ends it. After a full disk, it begins as after a crash.
local function follow_folder(node, cluster, folder, options)
  while true do
    local source <close> = feed.open(node)
    source.cluster = cluster
    local self <const> = { folder = folder, node = node, source = source, options = options }
    local _, why <const> = pcall(follow_history, self)
    if not (is_full_disk(why) and make_room(self, why)) then return why end
  end
end

local function find_cluster(node)
  local source <close> = feed.open(node)
  source:read()
  return source.cluster
end

--- Saves the log until an error or a signal.
-- @param connection the connection of a console (see kvserver.tools.session.node)
-- @tparam string directory
-- @tparam table options
-- @tparam ?integer options.keep each moment of the last `keep` - 1 days stays (default: nothing is deleted)
-- @tparam function options.on_backup gets the result of each backup (see kvserver.admin.transfer.backup)
-- @tparam function options.on_deleted gets the path of each deleted backup
function M.run(connection, directory, options)
  directory = directory:gsub("(.)/+$", "%1")
  make_directory(directory)
  check_directory(directory)
  -- Only the lock of a file reaches other machines, and only that of the directory survives a careless `rm`.
  local _ <close> = lock(directory, directory, "r")
  local file_lock <close>, problem <const> = lock(directory, directory .. "/" .. LOCK_NAME, "a")
  if not file_lock then error(("%s: cannot lock it: %s"):format(directory, problem), 0) end
  local node <close> = endpoints.of_one_cluster(connection)
  local cluster <const> = find_cluster(node)
  for number = last_folder_number(directory, cluster), math.maxinteger do
    local folder <const> = directory .. "/" .. catalog.folder_name(cluster, number)
    local why <const> = follow_folder(node, cluster, folder, options)
    if why ~= ROLLED_BACK then error(why, 0) end
    arguments.warn(("the cluster was rolled back, so its log no longer continues that in %s; saving it in %s")
      :format(folder, catalog.folder_name(cluster, number + 1)))
  end
end

return M
