-- Tests `kvserver --restore`, which creates a new cluster from a backup, or from the data directory of one node.
local child = require "spec.support.child"
local closed_port = require "spec.support.closed_port"
local datadir = require "kvserver.datadir"
local directory = require "spec.support.directory"
local disk = require "native.disk"
local http = require "spec.support.http"
local json = require "kvserver.json"
local process = require "kvserver.process"
local sanitizer = require "spec.support.sanitizer"
local terminal = require "spec.support.terminal"
local types = require "native.types"
local wait_until = require "spec.support.wait_until"
local wal = require "native.wal"
local uv = require "luv"

local INDEX_STEP <const> = 1000000000000
local SECOND_US <const> = 1000000
local YEAR_US <const> = 365 * 24 * 3600 * SECOND_US
local NOW_US <const> = 1800000000 * SECOND_US -- January 2027
local SEGMENT_BYTES <const> = 4096

local function node_on(path, more)
  local options = { data = path, segment_bytes = SEGMENT_BYTES }
  for name, value in pairs(more or {}) do options[name] = value end
  return http.node(options)
end

local function restore(source, path, more)
  local options = { data = path, listen = closed_port.ADDRESS }
  for name, value in pairs(more or {}) do options[name] = value end
  return datadir.restore(options, source)
end

local function content(path)
  local node <close> = node_on(path)
  return node:ask("GET /kv?limit=1000").body
end

-- Writes some keys and takes a backup. Returns:
-- - a directory that contains the backup
-- - the listing of the keys
-- - the response to GET /backup
local function with_backup()
  local dir = directory.new()
  local node <close> = http.node()
  for i = 1, 30 do node:put("k" .. i, ("v"):rep(i)) end
  assert.equal(200, node:ask("PUT /kv/last", '{"client_id":"c","seq":7,"value":"1"}').status)
  local backup = node:ask "GET /backup"
  dir:write("backup", backup.body)
  return dir, node:ask("GET /kv?limit=1000").body, backup
end

describe("a restore from a backup", function()
  it("creates a cluster with the same keys, one member and a much higher index", function()
    local dir <close>, keys, backup = with_backup()
    local report = assert(restore(dir.path .. "/backup", dir.path .. "/new", { id = "x1" }))
    local index <const> = math.tointeger(backup.headers["x-raft-index"])
    assert.same({ index, 31, 1 }, { report.source_index, report.keys, report.clients })
    assert.is_true(report.index > index + INDEX_STEP)
    assert.not_equal(backup.headers["x-cluster"], report.cluster)
    assert.equal(datadir.check_snapshot(dir.path, "backup").keys_digest, report.keys_digest)
    local node <close> = node_on(dir.path .. "/new", { id = "x1" })
    assert.equal(keys, node:ask("GET /kv?limit=1000").body)
    assert.equal("same", node:ask("PUT /kv/last", '{"client_id":"c","seq":7,"value":"2"}').headers["x-replay"])
    assert.equal(410, node:ask("GET /watch?prefix=&after=" .. index).status)
    local again = node:ask "GET /backup"
    assert.equal(report.cluster, again.headers["x-cluster"])
    assert.is_true(math.tointeger(again.headers["x-raft-index"]) > report.index)
  end)

  it("gives each new directory its own disk number and cluster number", function()
    local dir <close> = with_backup()
    local a = assert(restore(dir.path .. "/backup", dir.path .. "/a"))
    local b = assert(restore(dir.path .. "/backup", dir.path .. "/b"))
    assert.not_equal(a.cluster, b.cluster)
    assert.not_equal(dir:read("a/FORMAT"):match '"number":"(%x+)"', dir:read("b/FORMAT"):match '"number":"(%x+)"')
  end)

  it("refuses a damaged or incomplete backup, and can then be retried with a valid one", function()
    local dir <close> = with_backup()
    local whole <const> = dir:read "backup"
    for text, why in pairs {
      [whole:sub(1, -3)] = "line 34: the snapshot ends before its last line is complete",
      [whole:sub(1, 1000)] = "the snapshot ends before its last line is complete",
      [whole:gsub('"vvv"', '"vvw"')] = "digest: does not match the content of the snapshot",
      [""] = "line 1: the snapshot ends before its last line is complete",
      ['{"ok":false,"err_code":"no_leader"}\n'] = "line 1: this is not the header of a snapshot",
    } do
      dir:write("bad", text)
      local report, status, message = restore(dir.path .. "/bad", dir.path .. "/new")
      assert.same({ nil, "corrupt" }, { report, status })
      assert.matches(dir.path .. "/bad: ", message, 1, true)
      assert.matches(why, message, 1, true)
    end
    assert(restore(dir.path .. "/backup", dir.path .. "/new"))
  end)

  it("leaves no partial snapshot if the disk refuses a write", function()
    if sanitizer.name() == "tsan" then return end -- ThreadSanitizer must write a larger file at its start
    local dir <close> = with_backup()
    local result <const> = process.run { args = { "prlimit", "--fsize=1024", process.self(),
      "--restore", dir.path .. "/backup", "--data", dir.path .. "/new", "--listen", closed_port.ADDRESS } }
    assert.is_true(result.code > 0)
    assert.matches("write snap/%S+: File too large", result.stderr)
    assert.same({}, dir:names "new/snap")
  end)

  it("refuses a target directory that has data, and leaves that directory unchanged", function()
    local dir <close>, keys = with_backup()
    assert(restore(dir.path .. "/backup", dir.path .. "/new"))
    local before <const> = dir:read "new/FORMAT"
    local _, status, message = restore(dir.path .. "/backup", dir.path .. "/new")
    assert.same({ "invalid", dir.path .. "/new: the directory has the data of a node; "
      .. "choose an empty or new directory with --data" }, { status, message })
    assert.equal(before, dir:read "new/FORMAT")
    assert.equal(keys, content(dir.path .. "/new"))
    _, status, message = restore(dir.path .. "/backup", dir.path)
    assert.equal("invalid", status)
    assert.matches("it contains other files (", message, 1, true)
    assert(uv.fs_mkdir(dir.path .. "/snaps", 448))
    assert(uv.fs_mkdir(dir.path .. "/snaps/snap", 448))
    dir:write("snaps/snap/0000000000000001-0000000000000001.snap", "precious")
    _, status, message = restore(dir.path .. "/backup", dir.path .. "/snaps")
    assert.equal("invalid", status)
    assert.matches("the directory has snapshots (snap)", message, 1, true)
  end)

  it("can be retried after a crash at any step; no node can start from an incomplete directory", function()
    local dir <close>, keys = with_backup()
    assert(restore(dir.path .. "/backup", dir.path .. "/done"))
    local format <const>, snapshot <const> = dir:read "done/FORMAT", dir:names("done/snap")[1]
    local steps <const> = {
      function() end,
      function(path) dir:write(path .. "/FORMAT.tmp", format:sub(1, 10)) end,
      function(path) dir:write(path .. "/FORMAT.tmp", format) end,
      function(path) dir:write(path .. "/snap/writing-1.tmp", "{") end,
      function(path) dir:write(path .. "/snap/" .. snapshot, dir:read("done/snap/" .. snapshot)) end,
    }
    for last = 1, #steps do
      local path <const> = "step" .. last
      assert(uv.fs_mkdir(dir.path .. "/" .. path, 448))
      assert(uv.fs_mkdir(dir.path .. "/" .. path .. "/snap", 448))
      dir:write(path .. "/LOCK", "")
      for step = 1, last do steps[step](path) end
      local started = child.run { "--listen", "127.0.0.1:0", "--data", dir.path .. "/" .. path }
      assert.equal(4, started.code)
      assert.matches("the directory has an unfinished restore; run kvserver --restore again", started.stderr, 1, true)
      assert(restore(dir.path .. "/backup", dir.path .. "/" .. path))
      assert.equal(1, #dir:names(path .. "/snap"))
      assert.equal(keys, content(dir.path .. "/" .. path))
    end
  end)
end)

describe("the index of a restored cluster", function()
  -- Restores a backup at the given time, and uses the cluster. Saves a backup of this cluster in the file `name`.
  -- Returns the first and the last index of the cluster, and the numbers of a new lease and a new token.
  local function live(dir, source, name, now_us, indices)
    local data <const> = ("%s/%s.data"):format(dir.path, name)
    local options <const> = { data = data, listen = closed_port.ADDRESS }
    local report <const> = assert(datadir.restore(options, dir.path .. "/" .. source, now_us, indices))
    local node <close> = node_on(data, { tokens = true })
    local function ask(line, body)
      local response <const> = node:ask(line, body, { "Authorization: Bearer " .. node.server:console_secret() })
      assert(response.status < 300, response.body)
      return response
    end
    local lease <const> = json.decode(ask("POST /leases", '{"ttl_ms":600000}').body).lease
    local secret <const> = json.decode(ask("POST /tokens", json.encode { id = name, admin = true }).body).secret
    node:ask("PUT /kv/k", json.encode { value = "", client_id = name, seq = 1 }, { "Authorization: Bearer " .. secret })
    local backup <const> = ask "GET /backup"
    dir:write(name, backup.body)
    return {
      first = report.index, last = math.tointeger(backup.headers["x-raft-index"]), is_ahead = report.is_ahead,
      lease = lease, token = math.tointeger(backup.body:match('"client_id":"' .. name .. '","token":(%d+)')),
    }
  end

  local function assert_ascending(clusters)
    for i = 2, #clusters do assert.is_true(clusters[i].first > clusters[i - 1].last, "restore " .. i) end
  end

  it("is above all indices of earlier restores: of the same backup, of a newer one, or of an older one", function()
    local dir <close> = with_backup()
    local clusters <const> = {}
    for i, source in ipairs { "backup", "backup", "b2", "b2", "backup", "b4" } do
      clusters[i] = live(dir, source, "b" .. i, NOW_US + i * SECOND_US)
      assert.is_false(clusters[i].is_ahead)
    end
    assert_ascending(clusters)
  end)

  it("gives new leases and tokens higher numbers than an earlier restore has given", function()
    local dir <close> = with_backup()
    local before = { lease = 0, token = 0 }
    for i, source in ipairs { "backup", "backup", "b1", "b1" } do
      local cluster <const> = live(dir, source, "b" .. i, NOW_US + i * SECOND_US)
      assert.is_true(cluster.lease > before.lease and cluster.token > before.token, "restore " .. i)
      before = cluster
    end
  end)

  it("keeps growing after a restore with a clock that was years ahead", function()
    local dir <close> = with_backup()
    local clusters <const> = { live(dir, "backup", "b1", NOW_US + 20 * YEAR_US) }
    for i, source in ipairs { "b1", "b1", "b3" } do
      clusters[i + 1] = live(dir, source, "b" .. i + 1, NOW_US + i * SECOND_US)
      assert.is_true(clusters[i + 1].is_ahead)
    end
    assert_ascending(clusters)
  end)

  it("is not derived from a clock that is obviously wrong", function()
    local dir <close> = with_backup()
    for _, now_us in ipairs { 0, 30 * YEAR_US, NOW_US + 200 * YEAR_US } do
      local _, status, message = datadir.restore({ data = dir.path .. "/new" }, dir.path .. "/backup", now_us)
      assert.equal("invalid", status)
      assert.matches("^the clock of this machine is wrong; set the date and time", message)
    end
    assert.same({ "backup" }, dir:names())
  end)

  it("has at most 14 digits for twenty years, also after several restores", function()
    local dir <close> = with_backup()
    live(dir, "backup", "b1", NOW_US)
    assert.is_true(live(dir, "b1", "b2", NOW_US + 20 * YEAR_US).last < 1e14)
  end)

  it("stays large once it is large, and cannot go back to small", function()
    local dir <close> = with_backup()
    local clusters <const> = { live(dir, "backup", "b1", NOW_US, "large"), live(dir, "b1", "b2", NOW_US + SECOND_US) }
    assert.equal(SECOND_US, clusters[2].first - clusters[1].first)
    local _, status, message = datadir.restore({ data = dir.path .. "/new" }, dir.path .. "/b2", NOW_US, "small")
    assert.equal("invalid", status)
    assert.matches("is too high for --revisions small", message, 1, true)
  end)

  it("stays below 2^52", function()
    local dir <close> = with_backup()
    assert.is_true(live(dir, "backup", "late", NOW_US + 136 * YEAR_US, "large").last < 1 << 52)
    local _, status, message = datadir.restore({ data = dir.path .. "/new" }, dir.path .. "/late", NOW_US + YEAR_US)
    assert.equal("invalid", status)
    assert.matches("is too high for a restore", message, 1, true)
  end)
end)

describe("a restore from the data directory of a node", function()
  it("restores all entries in this directory, and does not change the directory", function()
    local dir <close> = directory.new()
    local old <const> = dir.path .. "/old"
    local keys
    do
      local node <close> = node_on(old)
      for i = 1, 20 do node:put("k" .. i, "1") end
      assert.is_true(node.server:snapshot())
      wait_until(function() return node.server:status().snapshot_index > 0 end)
      for i = 10, 40 do node:put("k" .. i, ("2"):rep(200)) end
      keys = node:ask("GET /kv?limit=1000").body
      local _, status, message = restore(old, dir.path .. "/new")
      assert.same({ "invalid", ("%s: in use by process %d; stop that node first"):format(old, uv.os_getpid()) },
        { status, message })
    end
    local names <const> = { dir:names "old", dir:names "old/wal", dir:names "old/snap", dir:read "old/FORMAT" }
    local report = assert(restore(old, dir.path .. "/new"))
    assert.equal(31, report.log_entries)
    assert.same(names, { dir:names "old", dir:names "old/wal", dir:names "old/snap", dir:read "old/FORMAT" })
    assert.equal(keys, content(dir.path .. "/new"))
  end)

  -- Appends entries of one term to the log. Each entry writes a key that begins with `name`.
  local function append(log, term, name, count)
    local entries = {}
    for i = 1, count do
      entries[i] = { index = log:last_index() + i, term = term,
        command = types.encode_command { op = "put", key = name .. i, value = "" } }
    end
    assert(log:append(entries))
  end

  it("omits entries that a later leader has replaced", function()
    local dir <close> = directory.new()
    do
      local node <close> = node_on(dir.path .. "/old")
      node:put("first", "")
    end
    local on <close> = disk.open(dir.path .. "/old")
    local log <close> = assert(wal.open(on, { segment_bytes = SEGMENT_BYTES }))
    local number = 0
    local function sync()
      number = number + 1
      log:sync(number)
      while log:step() or log:step_spare() do end
    end
    sync()
    local kept <const> = log:last_index()
    append(log, 2, "lost", 100)
    sync()
    log:delete_from(kept + 3)
    append(log, 3, "lost-too", 50)
    sync()
    log:delete_from(kept + 3)
    sync()
    append(log, 4, "new", 2)
    sync()
    log:close()
    assert(restore(dir.path .. "/old", dir.path .. "/new"))
    local found = {}
    for key in content(dir.path .. "/new"):gmatch '"key":"([^"]+)"' do found[#found + 1] = key end
    assert.same({ "first", "lost1", "lost2", "new1", "new2" }, found)
  end)

  it("advises a copy without LOG_END if the end of the log is lost, and a snapshot if the whole log is", function()
    local dir <close> = directory.new()
    local old <const>, new <const> = dir.path .. "/old", dir.path .. "/new"
    do
      local node <close> = node_on(old)
      for i = 1, 3 do node:put("k" .. i, ("1"):rep(3000)) end
    end
    assert(os.remove(dir.path .. "/" .. dir:last_segment "old/"))
    assert.matches("or restore a copy of the directory without LOG_END,", select(3, restore(old, new)))
    for _, name in ipairs(dir:names "old/wal") do assert(os.remove(old .. "/wal/" .. name)) end
    assert.matches("or restore a snapshot from snap/,", select(3, restore(old, new)))
  end)

  it("is refused if the log or the snapshot is damaged, or if there is no data", function()
    local dir <close> = directory.new()
    do
      local node <close> = node_on(dir.path .. "/old")
      for i = 1, 20 do node:put("k" .. i, ("1"):rep(500)) end
      assert.is_true(node.server:snapshot())
      wait_until(function() return node.server:status().snapshot_index > 0 end)
      node:put("last", "1") -- this write succeeds only after the record of the snapshot is durable
    end
    local snapshot <const> = "old/snap/" .. dir:names("old/snap")[1]
    local whole <const> = dir:read(snapshot)
    dir:write(snapshot, whole:sub(1, 100))
    local _, status, message = restore(dir.path .. "/old", dir.path .. "/new")
    assert.equal("corrupt", status)
    assert.matches("/old: snap/%x+%-%x+%.snap: line 1: ", message)
    os.remove(dir.path .. "/" .. snapshot)
    _, status, message = restore(dir.path .. "/old", dir.path .. "/new")
    assert.equal("corrupt", status)
    assert.matches("the log needs the snapshot of index", message, 1, true)
    dir:write(snapshot, whole)
    local segment <const> = dir:last_segment "old/"
    dir:write(segment, ("x"):rep(512) .. dir:read(segment):sub(513))
    _, status, message = restore(dir.path .. "/old", dir.path .. "/new")
    assert.equal("corrupt", status)
    assert.equal(("%s/old: %s at offset 0: the head of the segment is damaged; use the directory of another node, or "
      .. "restore a snapshot from snap/, which lacks the newest writes"):format(dir.path, segment:sub(5)), message)
    assert(uv.fs_mkdir(dir.path .. "/empty", 448))
    _, status, message = restore(dir.path .. "/empty", dir.path .. "/new")
    assert.same({ "invalid", dir.path .. "/empty: expected a data directory, or a backup file" }, { status, message })
    assert(restore(dir.path .. "/" .. snapshot, dir.path .. "/new"))
  end)
end)

describe("a restore", function()
  -- Restores a directory whose log has these entries.
  local function restore_log(dir, entries)
    do
      local d <close> = assert(disk.open(dir.path .. "/old", "make"))
      local w <close> = assert(wal.open(d, { segment_bytes = SEGMENT_BYTES }))
      w:make_space()
      assert(w:save { term = 1 } and w:append(entries) and w:sync(1))
      while w:step() or w:step_spare() do end
    end
    return restore(dir.path .. "/old", dir.path .. "/new")
  end

  for role, name in pairs { source = "old", target = "new" } do
    it(("says why it cannot lock the %s directory"):format(role), function()
      local dir <close> = directory.new()
      local path <const> = dir.path .. "/" .. name
      assert(uv.fs_mkdir(path, tonumber("700", 8)))
      assert(uv.fs_symlink("LOCK", path .. "/LOCK"))
      local report, status, message = restore(dir.path .. "/old", dir.path .. "/new")
      assert.same({ nil, "io" }, { report, status })
      assert.matches(path .. ": open LOCK: ", message, 1, true)
    end)
  end

  it("refuses the directory of a node that never belonged to a cluster", function()
    local dir <close> = directory.new()
    assert.matches("there is no data to restore", select(3, restore_log(dir, {})))
  end)

  it("refuses a log with a command of a newer version, instead of leaving the command out", function()
    local dir <close> = directory.new()
    local report, status, message = restore_log(dir, {
      { index = 1, term = 1, command = ("<BBI2i8"):pack(1, 99, 0, 0) },
      { index = 2, term = 1, command = types.encode_command { op = "put", key = "k", value = "v" } },
    })
    assert.same({ nil, "unsupported" }, { report, status })
    assert.matches("unknown operation 99", message)
  end)

  it("does not wait for a backup from a terminal", function()
    local dir <close> = directory.new()
    local t <close> = terminal.start { uv.exepath(), "--restore", "-", "--data", dir.path .. "/new" }
    t:expect "standard input is a terminal"
    assert.is_true(t:wait() > 0)
  end)
end)

describe("the first start after a restore", function()
  local function log_of_start(path, id)
    local node <close> = child.node { "--data", path, "--id", id, "--fixed-leader", id }
    node:kill "sigterm"
    return assert(node:wait(60000)).stderr
  end

  it("logs the source, unlike later starts #long", function()
    local dir <close> = with_backup()
    local report <const> = assert(restore(dir.path .. "/./backup", dir.path .. "/new", { fixed_leader = "n1" }))
    local line <const> = "event=restored source=%s/backup source_index=%d\n"
    assert.matches(line:format(uv.fs_realpath(dir.path), report.source_index), log_of_start(dir.path .. "/new", "n1"),
      1, true)
    assert.not_matches("event=restored", log_of_start(dir.path .. "/new", "n1"))
  end)

  it("logs the end of a long path with any bytes, also with the longest id #long", function()
    local dir <close> = with_backup()
    local id <const>, source <const> = ("n"):rep(63), dir.path .. "/" .. ('"\\\n\xff'):rep(60) .. "end"
    assert(os.rename(dir.path .. "/backup", source))
    assert(restore(source, dir.path .. "/new", { id = id, fixed_leader = id }))
    assert.matches("event=restored source=%.%.%.%?+end ", log_of_start(dir.path .. "/new", id))
  end)
end)
