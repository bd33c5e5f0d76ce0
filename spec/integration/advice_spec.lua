-- Causes each refused start on one node and on all, follows the message, and checks the keys (src/base/advice.h).
local backup = require "kvserver.node.backup"
local child = require "spec.support.child"
local client = require "kvserver.client"
local closed_port = require "spec.support.closed_port"
local cluster = require "kvserver.cluster"
local directory = require "spec.support.directory"
local inspect = require "kvserver.tools.inspect.directory"
local process = require "kvserver.process"
local wait_until = require "spec.support.wait_until"

local TIMEOUT_MS <const> = 60000
local ONE <const>, MOST <const>, ALL <const> = { "n3" }, { "n2", "n3" }, { "n1", "n2", "n3" }

local dir, c, keys

-- ---- the cluster ----

-- Runs a command in the directory that contains the data directories. ID in the command stands for `id`.
local function shell(command, id)
  assert(os.execute(("cd '%s' && %s"):format(dir.path, (command:gsub("ID", id or "")))))
end

local function path_of(name) return dir.path .. "/" .. name end

local function ask(id, method, target)
  local http <close> = client.connect(c.addresses[id])
  return http:http(method, target)
end

local function readiness(id)
  local http <close> = client.connect(c.addresses[id])
  return http:readyz() or {}
end

local function wait_ready(id)
  wait_until(function() return readiness(id).ok end, 20)
end

-- Starts a node with other options than those of the cluster.
local function spawn(id, data, ...)
  c.processes[id] = process.spawn {
    args = { process.self(), "--id", id, "--listen", c.addresses[id], "--data", path_of(data), ... },
  }
end

local function start_stopped()
  for _, id in ipairs(ALL) do
    if not c.processes[id] then c:spawn(id) end
  end
end

local function kill_running()
  for id in pairs(c.processes) do c:kill(id) end
end

local function assert_keys(ids)
  for _, id in ipairs(ids) do
    wait_ready(id)
    local http <close> = client.connect(c.addresses[id], { retry_ms = TIMEOUT_MS })
    for _, key in ipairs(keys) do assert.equal("v", http:get(key).value, id .. " lacks " .. key) end
  end
end

local function write(key, ids)
  local http <close> = c:client((c:wait_leader()), { client_id = key, retry_ms = TIMEOUT_MS })
  assert.is_true(http:put(key, "v").ok)
  keys[#keys + 1] = key
  assert_keys(ids or ALL)
end

local function take_snapshot(id)
  local index <const> = c:status(id).last_applied
  ask(id, "POST", "/snapshot")
  wait_until(function() return c:status(id).snapshot_index >= index end)
end

-- Starts three nodes, which have one key in a snapshot and one in the log, and makes a backup.
local function fill()
  c = cluster.start { data = dir.path, options = { "--segment-bytes", "65536" } }
  write "early"
  for _, id in ipairs(ALL) do take_snapshot(id) end
  write "late"
  dir:write("backup", ask("n1", "GET", "/backup?read=stale").body)
end

local function refusal_of(node)
  local ended <const> = assert(node:wait(TIMEOUT_MS))
  assert.equal(4, ended.code, ended.stderr)
  return ended.stderr:match "([^\n]*)\n$"
end

-- ---- the operator ----

local function restore(source, id, target)
  return child.run { "--restore", path_of(source), "--data", path_of(target), "--id", id, "--listen", c.addresses[id] }
end

local function newest_first()
  local ids <const>, logs <const> = { table.unpack(ALL) }, {}
  for _, id in ipairs(ids) do logs[id] = inspect.look(path_of(id)).log end
  table.sort(ids, function(a, b)
    local field <const> = logs[a].last_term == logs[b].last_term and "last_index" or "last_term"
    return (logs[a][field] or 0) > (logs[b][field] or 0)
  end)
  return ids
end

-- Returns the first directory that --restore can read, and its last index. Follows the advice of a failed restore.
local function readable_directory(ids)
  for _, id in ipairs(ids) do
    local source, result = id, restore(id, "n1", "trial-" .. id)
    if result.stderr:find "a copy of the directory without LOG_END" then
      shell("cp -a ID ID.cut && rm ID.cut/LOG_END", id)
      source = id .. ".cut"
      result = restore(source, "n1", "trial-" .. source)
      assert.equal(0, result.code, result.stderr)
    end
    if result.code == 0 then return source, inspect.look(path_of(source)).log.last_index end
  end
  return nil, 0
end

-- Returns the backup or the valid snapshot with the highest index, and this index.
local function newest_file()
  local source, index = "backup", backup.look(path_of "backup").index
  for _, id in ipairs(ALL) do
    for _, snapshot in ipairs(inspect.look(path_of(id)).snapshots) do
      if snapshot.valid and snapshot.index > index then source, index = id .. "/" .. snapshot.file, snapshot.index end
    end
  end
  return source, index
end

local function choose_source(message)
  if message:find "a directory that was not rolled back" then return "n1" end
  assert.matches("the highest last term, then the highest entry", message)
  local source <const>, index <const> = readable_directory(newest_first())
  local file <const>, file_index <const> = newest_file()
  if not source then return file end
  if file_index > index and message:find "a backup or a file in snap/ that has a higher index" then return file end
  return source
end

local function restore_cluster(source)
  assert.equal(0, restore(source, "n1", "new").code)
  spawn("n1", "new", "--join", c.addresses.n2)
  wait_ready "n1"
  for _, id in ipairs(MOST) do spawn(id, "new-" .. id, "--join", c.addresses.n1) end
end

-- Takes the first step that the message offers for this situation. Without a condition, a step applies to all nodes.
local function recover(message, refused, row)
  local offers_restore <const> = message:find "If no majority of the voters can start, .*%-%-restore"
  if #refused > 1 and offers_restore then
    kill_running()
    local source <const> = choose_source(message)
    assert.equal(row.needs_backup or false, source == "backup")
    restore_cluster(source)
  else
    assert.matches("all data from the other members", message)
    for _, id in ipairs(refused) do shell("mv ID ID.old", id) end
    start_stopped()
  end
end

local function join_named_node(message, refused)
  local address <const> = assert(message:match "an empty directory and %-%-join ([%d.:]+)")
  for _, id in ipairs(refused) do spawn(id, "new-" .. id, "--join", address) end
end

-- ---- the refusals ----

local function make_older_copies(ids)
  for round = 1, 3 do
    c:stop(table.unpack(ids))
    for _, id in ipairs(ids) do shell("[ -e ID.copy ] || cp -a ID ID.copy", id) end
    start_stopped()
    write("after-copy-" .. round)
  end
end

local function leave_first_node_behind()
  c:stop "n1"
  write("missed", MOST)
  for _, id in ipairs(MOST) do take_snapshot(id) end
end

-- Makes a write that the backup lacks, and cuts the log inside a later write.
local function prepare_cut()
  write "after-backup"
  write "cut-off"
  keys[#keys] = nil
end

local function cut_log(id)
  local file <const> = id .. "/" .. table.remove(inspect.look(path_of(id)).log.segments).file
  local bytes <const> = dir:read(file)
  dir:write(file, bytes:sub(1, (bytes:find("cut-off", 1, true))))
end

local function restore_in_place(id)
  shell("mv ID ID.old", id)
  assert.equal(0, restore("backup", id, id).code)
end

-- If a backup is restored on all nodes, the first one to start keeps running.
local function restore_first_node()
  kill_running()
  restore_in_place "n1"
  spawn("n1", "n1", "--join", closed_port.ADDRESS)
  wait_ready "n1"
end

-- Each row has these fields:
--   says          a pattern for the message
--   prepare       runs while the cluster is healthy
--   cause         a command or a function for each affected node, which is stopped
--   start         starts an affected node; default: as usual
--   follow        a command for each affected node, or a function that also starts the nodes; default: `recover`
--   on            the sets of affected nodes; default: ONE and ALL. Some refusals need nodes that are not affected
--   needs_backup  --restore cannot read an affected directory
local REFUSALS <const> = {
  { "a damaged FORMAT", says = "FORMAT: ", cause = "echo x >ID/FORMAT" },
  { "a missing FORMAT", says = "FORMAT: the file is missing", cause = "rm ID/FORMAT" },
  { "only a log and a snapshot", says = "FORMAT: the file is missing", cause = "rm ID/FORMAT* ID/LOG_END" },
  { "only a snapshot", says = "has the snapshot of a node", cause = "rm -r ID/FORMAT ID/wal", needs_backup = true },
  { "only a snapshot and FORMAT.tmp", says = "has the snapshot of a node", cause = "rm -r ID/FORMAT ID/wal ID/LOG_END",
    needs_backup = true },
  { "only the snapshot of a node that was refused", says = "has the snapshot of a node", needs_backup = true,
    cause = [[cd ID && rm -r FORMAT wal LOG_END &&
      sed -i 's/"starts":1/"starts":0/; s/,"check":"[^"]*"//' FORMAT.tmp]] },
  { "data in a subdirectory", says = "other files %(kvdata%).*an empty one only for a new node",
    cause = "mv ID kvdata && mkdir ID && mv kvdata ID", follow = "mv ID/kvdata . && mv -T kvdata ID" },
  { "a missing log", says = "all segments in wal/ are missing", cause = "rm -r ID/wal", needs_backup = true },
  { "a damaged log", says = "head of the segment", cause = "truncate -s 9 ID/wal/0*", needs_backup = true },
  { "a damaged log whose snapshot is newer than the intact node", says = "head of the segment", on = { MOST },
    prepare = leave_first_node_behind, cause = "truncate -s 9 ID/wal/0*" },
  { "a cut log", says = "more was durable", prepare = prepare_cut, cause = cut_log },
  { "a missing snapshot", says = "its file is missing", cause = "rm ID/snap/*", needs_backup = true },
  { "a damaged snapshot", says = "the snapshot of index", cause = "truncate -s 99 ID/snap/*", needs_backup = true },
  { "two snapshots of one index", says = "another snapshot has the same index", needs_backup = true,
    cause = "cd ID/snap && for f in *; do cp $f ${f%-*}-0000000000000099.snap; done" },
  { "a foreign file", says = "wal/notes: .*move it elsewhere", cause = "touch ID/wal/notes",
    follow = "mv ID/wal/notes ID.notes" },
  { "a missing disk", says = "mount its disk.*an empty one only for a new node", follow = start_stopped,
    start = function(id) spawn(id, "disk/" .. id) end },
  { "another id", says = "start the node with %-%-id n%d.*an empty one only for a new node", follow = start_stopped,
    start = function(id) spawn(id, ({ n1 = "n2", n2 = "n3", n3 = "n1" })[id]) end, on = { ALL } },
  { "another fixed leader", says = "use the original %-%-fixed%-leader", follow = start_stopped,
    start = function(id) spawn(id, id, "--fixed-leader", id) end },
  { "older copies that have held an election", says = "older copy", on = { MOST },
    prepare = function(ids)
      make_older_copies(ids)
      kill_running()
      for _, id in ipairs(ids) do shell("rm -r ID && mv ID.copy ID", id) end
      for _, id in ipairs(ids) do c:spawn(id) end
      for _ = 1, inspect.look(path_of "n1").log.last_term do -- their term must exceed that of the intact node
        local leader <const> = c:wait_leader()
        local http <close> = c:client(leader, { retry_ms = TIMEOUT_MS })
        http:transfer_leadership(leader == "n2" and "n3" or "n2")
      end
      kill_running()
      assert.not_equal("n1", newest_first()[1])
      c:spawn "n1"
    end },
  { "an older copy", says = "older copy", on = { ONE, MOST }, cause = "rm -r ID && mv ID.copy ID",
    prepare = make_older_copies },
  { "the directory of another cluster", says = "belongs to the cluster .*choose the right directory", on = { ONE },
    follow = "mv ID ID.old && mv ID.right ID",
    cause = function(id)
      local other <close> = cluster.start { data = path_of "other", idle = true }
      other.addresses[id], other.founders[id] = c.addresses[id], c.addresses[id]
      c:stop("n1", "n2") -- they would claim the address
      for _, member in ipairs(ALL) do other:spawn(member) end
      wait_ready(id)
      other:stop(table.unpack(ALL))
      shell("mv ID ID.right && mv other/ID ID", id)
      for _, member in ipairs { "n1", "n2" } do c:restart(member) end
    end },
  { "a restore beside the cluster", says = "cluster of its own.*which lists the id", on = { ONE },
    cause = restore_in_place, start = function(id) spawn(id, id) end, follow = join_named_node },
  { "a restore everywhere, with --peers,", says = "cluster of its own.*is in %-%-peers", on = { MOST },
    prepare = restore_first_node, cause = restore_in_place, follow = join_named_node },
  { "a restore everywhere, with --join,", says = "has run alone.*%-%-restore.*an empty directory", on = { MOST },
    prepare = restore_first_node, cause = restore_in_place,
    start = function(id) spawn(id, id, "--join", c.addresses.n1) end,
    follow = function(_, ids)
      for _, id in ipairs(ids) do spawn(id, "new-" .. id, "--join", c.addresses.n1) end
    end },
}

local function apply(step, id)
  if type(step) == "string" then return shell(step, id) end
  return step and step(id)
end

describe("the advice #long", function()
  before_each(function() dir, c, keys = directory.new(), nil, {} end)
  after_each(function()
    if c then c:close() end
    dir:remove()
  end)

  for _, row in ipairs(REFUSALS) do
    for _, ids in ipairs(row.on or { ONE, ALL }) do
      it(("keeps the keys after %s on %d of 3 nodes"):format(row[1], #ids), function()
        fill()
        if row.prepare then row.prepare(ids) end
        for _, id in ipairs(ids) do
          if c.processes[id] then c:stop(id) end
        end
        local message
        for _, id in ipairs(ids) do
          apply(row.cause, id)
          if row.start then row.start(id) else c:spawn(id) end
          message, c.processes[id] = refusal_of(c.processes[id]), nil
          assert.matches(row.says, message)
        end
        if type(row.follow) == "string" then
          for _, id in ipairs(ids) do shell(row.follow, id) end
          start_stopped()
        else
          (row.follow or recover)(message, ids, row)
        end
        assert_keys(ALL)
      end)
    end
  end

  it("gives a separate cluster to the copy of each running node", function()
    fill()
    c:stop(table.unpack(ALL))
    for _, id in ipairs(ALL) do shell("cp -a ID ID.copy", id) end
    start_stopped()
    assert_keys(ALL)
    c.addresses.copy = cluster.own_host() .. ":7001"
    for _, id in ipairs(ALL) do
      local copy <close> = process.spawn {
        args = { process.self(), "--id", id, "--listen", c.addresses.copy, "--data", path_of(id .. ".copy"), "--join",
          c.addresses[id] },
      }
      assert.matches("is a copy, .*%-%-restore", refusal_of(copy))
      assert.equal(0, restore(id .. ".copy", "copy", id .. ".new").code)
      spawn("copy", id .. ".new")
      assert_keys { "copy" }
      c:kill "copy"
    end
    assert_keys(ALL)
  end)

  it("is complete after the longest path", function()
    local path = dir.path
    while #path < 3900 do path = path .. "/" .. ("d"):rep(100) end
    shell("mkdir -p ID && echo x >ID/FORMAT", path)
    assert.matches("FORMAT: .*%-%-restore.* the other members\n$", child.run { "--data", path }.stderr)
    assert.matches("new directory with %-%-data\n$", child.run { "--restore", dir.path, "--data", path }.stderr)
  end)

  it("does not let a restore delete the snapshot of a node that has lost FORMAT and its log", function()
    fill()
    c:stop "n3"
    shell "rm -r n3/FORMAT n3/wal n3/LOG_END"
    assert.equal(4, restore("backup", "n3", "n3").code)
    assert.equal(1, #dir:names "n3/snap")
  end)

  describe("of the only voter with data", function()
    local function diagnosis()
      start_stopped()
      local reply <const> = wait_until(function()
        local now <const> = readiness "n1"
        return (now.err_msg or ""):find "%-%-restore" and now
      end, 20)
      assert.equal("no_leader", reply.reason)
      assert.matches("may lag, .* missing$", reply.err_msg)
      wait_until(function() return c.processes.n1.stderr:find "event=voters_empty members=n2,n3 [^\n]*may lag" end)
      return reply.err_msg
    end

    local function unmount()
      fill()
      c:stop(table.unpack(MOST))
      for _, id in ipairs(MOST) do shell("mv ID ID.disk", id) end
      wait_until(function() return readiness("n1").reason == "no_leader" end, 20)
      assert.matches("empty data directories.*check the mounts.*%-%-restore", diagnosis())
      assert.matches("check its mounts.*see the server log$", readiness("n2").err_msg)
    end

    it("ends when a disk is mounted again", function()
      unmount()
      c:stop "n2"
      shell "rm -r n2 && mv n2.disk n2"
      start_stopped()
      assert_keys(ALL)
    end)

    it("keeps the keys if the disks are lost", function()
      unmount()
      kill_running()
      assert.equal("n1", newest_first()[1])
      restore_cluster "n1"
      assert_keys(ALL)
    end)

    it("names no directory with --memory, and keeps the keys", function()
      c = cluster.start {}
      write "key"
      c:stop(table.unpack(MOST))
      wait_until(function() return readiness("n1").reason == "no_leader" end, 20)
      local message <const> = diagnosis()
      assert.not_matches("director", message)
      dir:write("backup", ask("n1", message:match "(GET) ([^;]+)").body)
      kill_running()
      restore_cluster "backup"
      assert_keys(ALL)
    end)
  end)
end)
