-- Tests the order of the writes and syncs in a folder, and which files --keep deletes. The positions are made up.
local backups = require "kvserver.admin.saved_log.backups"
local catalog = require "kvserver.admin.saved_log.catalog"
local changes = require "kvserver.admin.saved_log.changes"
local datadir = require "kvserver.datadir"
local directory = require "spec.support.directory"
local format = require "kvserver.admin.saved_log.format"
local saved_log = require "spec.support.saved_log"
local timeline = require "kvserver.admin.saved_log.timeline"
local times = require "kvserver.base.times"
local uv = require "luv"
local writer = require "kvserver.admin.saved_log.writer"

local NO_OP <const> = ("<i8 I4"):pack(1, 0)
local DAY_MS <const>, START_MS <const> = times.DAY_MS, 1800000000000
local refusal <const> = saved_log.refusal

local function position(index, time_ms)
  return {
    index = index, level = 1, digest_version = 2, digest = ("0"):rep(32), members = 1, fingerprints = "", asked_ms = 1,
    time_ms = time_ms or 2,
  }
end

-- A backup in these specs contains only its index.
local function begin_check()
  local text = ""
  return setmetatable({
    feed = function(_, piece)
      text = text .. piece
      return true
    end,
    finish = function() return { index = tonumber(text), what = not tonumber(text) and "no index" or nil } end,
  }, { __close = function() end })
end

describe("a folder", function()
  local dir, out, stub, warnings
  local function open()
    if out then out:__close() end
    local saved <const> = catalog.read(dir.path)
    out = writer.open(saved, writer.resume(saved), { cluster = ("a"):rep(16) })
  end
  before_each(function()
    dir, out = directory.new(), nil
    stub, warnings = saved_log.replace(datadir, "begin_check", begin_check), saved_log.capture_warnings()
    open()
    out:begin_file(position(1))
  end)
  after_each(function()
    local _ <close> = stub
    local _ <close> = warnings
    out:__close()
    dir:remove()
  end)

  local function append(index, time_ms)
    local ending <const> = position(index, time_ms)
    out:append({ after = index - 1, last = index, entries = NO_OP, since_ms = 1, time_ms = ending.time_ms }, ending)
    out:advance(ending)
  end

  local function list_backup(at, name, kind, index, time_ms)
    dir:write(name, tostring(index))
    out:begin_file(position(at), { name = name, kind = kind, index = index, time_ms = time_ms or 0 })
  end

  local function prune(keep, now_ms)
    local deleted <const> = {}
    backups.prune(catalog.read(dir.path, true), keep, position(1, now_ms), function(path)
      deleted[#deleted + 1] = path:match "[^/]*$"
    end)
    return deleted
  end

  local function due(saved)
    return backups.due(saved or catalog.read(dir.path, true), 1, position(1, times.now()))
  end

  local function names()
    return (table.concat(dir:names(), " "):gsub("0*(%d+)%.kvlog", "%1"))
  end

  describe("is written", function()
    local function steps_of(f)
      local steps <close> = saved_log.record_disk()
      f()
      return (table.concat(steps, ", "):gsub("0*(%d+)%.kvlog", "%1"):gsub("kvserver%-spec%-%w+", "folder"))
    end

    it("so that SAVED never names what is not durable, and a file is complete before the next one begins", function()
      assert.equal("write 1, sync 1, write SAVED, sync SAVED, write 2, sync folder, sync 2, write SAVED, sync SAVED",
        steps_of(function()
          append(2)
          out:begin_file(position(2))
        end))
    end)

    it("without a sync if only the time has advanced", function()
      out:advance(position(1))
      assert.equal("write SAVED", steps_of(function() out:commit() end))
    end)

    it("only after its last file is synced, if SAVED was lost", function()
      append(2)
      out:commit()
      assert(os.remove(dir.path .. "/SAVED"))
      assert.matches("^sync 1, sync ", steps_of(open))
      assert.equal(2, catalog.read(dir.path).runs[1].last_index)
    end)

    it("no further after a sync has failed, although the next one would succeed", function()
      append(2)
      do
        local _ <close> = saved_log.replace(uv, "fs_fdatasync", function() return nil, "EIO: i/o error" end)
        assert.matches("kvlog: i/o error", refusal(out.commit, out))
      end
      refusal(out.commit, out)
      assert.equal(1, catalog.read(dir.path).runs[1].last_index)
    end)

    for _, name in ipairs { "SAVED", format.log_name(1) } do
      it(("no further after %s was deleted"):format(name), function()
        append(2)
        assert(os.remove(dir.path .. "/" .. name))
        assert.matches(name .. ": the file was deleted", refusal(out.commit, out), 1, true)
      end)
    end

    it("without the file that a crash has left unfinished", function()
      dir:write(format.log_name(2), "kvserver")
      open()
      out:begin_file(position(1))
      assert.same({ "1 3 SAVED", {} }, { names(), catalog.read(dir.path).problems })
    end)
  end)

  it("is read again if a file begins meanwhile", function()
    local has_begun = false
    local _ <close> = saved_log.replace(format, "read_end", function(read_end, path)
      local ending <const> = read_end(path)
      if not has_begun then
        has_begun = true
        out:begin_file(position(1))
        append(2)
        out:commit()
      end
      return ending
    end)
    local saved <const> = catalog.read(dir.path)
    assert.same({ {}, 2 }, { saved.problems, saved.runs[1].last_index })
  end)

  it("keeps the log from its oldest backup on, although a later file lists that backup", function()
    list_backup(1, "old", "daily", 1)
    append(2)
    out:begin_file(position(2))
    append(3)
    append(4)
    list_backup(4, "new", "daily", 3)
    assert.same({ "old" }, prune(1))
    assert.equal("3 4 SAVED new", names())
  end)

  it("keeps its last backup if the next one is listed only by an unfinished file", function()
    list_backup(1, "old", "daily", 1)
    local ending <const> = dir:read "SAVED"
    list_backup(1, "new", "daily", 1)
    dir:write("SAVED", ending)
    assert.same({}, prune(1))
  end)

  it("does not count a missing backup for --keep, and deletes an extra one before the oldest daily one", function()
    list_backup(1, "extra", "extra", 1)
    for day = 1, 3 do list_backup(1, "day" .. day, "daily", 1, day * DAY_MS) end
    assert(os.remove(dir.path .. "/day2"))
    assert.same({ "extra" }, prune(2, 3 * DAY_MS))
  end)

  describe("with --keep 3", function()
    -- Lists a daily backup for each of these days, named by its place, and prunes at the time of the last one.
    local function prune_after(days)
      local time_ms
      for i, day in ipairs(days) do
        time_ms = START_MS + math.floor(day * DAY_MS)
        list_backup(1, "b" .. i, "daily", 1, time_ms)
      end
      return table.concat(prune(3, time_ms), " ")
    end

    for title, case in pairs {
      ["keeps two days"] = { { 0, 1, 2, 3 }, "b1" },
      ["counts no day for a backup that replaces another one"] = { { 0, 1, 2, 2.1, 2.2 }, "" },
      ["counts no day for a clock that is a year ahead"] = { { 0, 1, 2, 367 }, "" },
      ["counts no day for a clock that was a year ahead"] = { { 0, 1, 366, 2 }, "" },
      ["counts no day for a clock that was behind"] = { { 0, 1, -9, -8, 2 }, "" },
      ["goes on after the clock was set back for good"] = { { 365, 0, 1, 2 }, "b1" },
      ["counts one day for a longer pause"] = { { 0, 7, 14, 21 }, "b1" },
    } do
      it(title, function() assert.equal(case[2], prune_after(case[1])) end)
    end

    it("keeps a further day while the clocks disagree", function()
      local now_ms <const> = times.now()
      for day = 1, 5 do list_backup(1, "b" .. day, "daily", 1, now_ms + (day - 5) * DAY_MS) end
      assert.same({ "b1" }, prune(3, 0))
    end)

    it("keeps the backup before a damaged one", function()
      for day = 1, 5 do list_backup(1, "b" .. day, "daily", 1, day * DAY_MS) end
      dir:write("b3", "x")
      assert.same({ "b1" }, prune(3, 5 * DAY_MS))
      assert.matches("b3: the backup is damaged", warnings[1])
    end)

    it("verifies the oldest backup that stays, even if it was good before", function()
      for day = 1, 5 do list_backup(1, "b" .. day, "daily", 1, day * DAY_MS) end
      dir:write("b3", "x")
      backups.trust(dir.path .. "/b3") -- like bit rot, which changes neither the size nor the time of a file
      assert.same({ "b1" }, prune(3, 5 * DAY_MS))
    end)

    it("leaves no hole in the log after a file that it cannot delete", function()
      local _ <close> = saved_log.replace(uv, "fs_unlink", function(unlink, path, done)
        if path:find "01%.kvlog$" then return done "EPERM: operation not permitted" end
        return unlink(path, done)
      end)
      assert.equal("b1 b2", prune_after { 0, 1, 2, 3, 4 })
      assert.matches("^1 2 3 4 5 6 ", names())
    end)

    it("reports a backup that it cannot delete, and deletes the others", function()
      local _ <close> = saved_log.replace(uv, "fs_unlink", function(unlink, path, done)
        if path:find "b1$" then return done "EPERM: operation not permitted" end
        return unlink(path, done)
      end)
      assert.equal("b2", prune_after { 0, 1, 2, 3, 4 })
      assert.matches("cannot delete .*b1: operation not permitted", warnings[1])
    end)
  end)

  it("gives up its extra backups oldest first, but not the last one that verifies", function()
    for _, name in ipairs { "first", "good", "damaged" } do list_backup(1, name, "extra", 1) end
    dir:write("damaged", "x")
    local function give_up() return (backups.give_up_extra(catalog.read(dir.path)) or "/"):match "[^/]*$" end
    assert.same({ "first", "damaged", "" }, { give_up(), give_up(), give_up() })
  end)

  it("ignores a few records beyond SAVED, but reports and continues many", function()
    local ending <const> = dir:read "SAVED"
    local function outdate(first, last)
      for index = first, last do append(index) end
      out:commit()
      dir:write("SAVED", ending)
      return catalog.read(dir.path)
    end
    local saved = outdate(2, 10)
    assert.same({ 1, {} }, { saved.last_index, saved.problems })
    saved = outdate(11, 60)
    assert.same({ 60, {} }, { saved.last_index, saved.problems })
    assert.matches("SAVED: the file is outdated: it ends at index 1, .* up to index 60", saved.outdated_end)
    open()
    saved = catalog.read(dir.path)
    assert.same({ 60, {} }, { saved.last_index, saved.problems, saved.outdated_end })
  end)

  it("counts a few records beyond SAVED if they span seconds", function()
    local ending <const> = dir:read "SAVED"
    append(2)
    append(3, 5000)
    out:commit()
    dir:write("SAVED", ending)
    assert.equal(3, catalog.read(dir.path).last_index)
  end)

  it("gives --follow the file in which its newest daily backup begins", function()
    append(2)
    append(3)
    list_backup(3, "day", "daily", 2)
    assert.equal(2, catalog.read(dir.path, true).runs[1].bases[1].index)
  end)

  it("needs no daily backup if the one of today precedes one with a wrong time", function()
    list_backup(1, "today", "daily", 1, times.now())
    list_backup(1, "wrong", "daily", 1, times.now() + 30 * times.DAY_MS)
    local saved <const> = catalog.read(dir.path, true)
    assert.is_nil(due(saved))
    do -- the question comes ten times per second
      local _ <close> = saved_log.replace(catalog, "walk_back", error)
      assert.is_nil(due(saved))
    end
    assert(os.remove(dir.path .. "/today"))
    assert.equal("daily", due())
  end)

  it("needs daily backups again after its clock was set back by days", function()
    for day = 0, 3 do list_backup(1, "day" .. day, "daily", 1, times.now() + day * 2 * times.DAY_MS) end
    assert.equal("daily", due())
  end)

  it("has no state for a time in a gap, even if a clock that was behind has then skipped this time", function()
    out:begin_file(position(5, 100))
    out:begin_file(position(5, 200))
    local saved <const> = catalog.read(dir.path)
    assert.is_nil(timeline.state_at(saved, 50))
    assert.error_matches(function() timeline.state_at(saved, 150) end, "has jumped over .* at index 5;")
  end)

  it("gives --follow only the files since its newest daily backup", function()
    for day = 2, 5 do
      append(day)
      list_backup(day, "day" .. day, "daily", day)
    end
    assert.same({ 1, 5 }, { #catalog.read(dir.path, true).files, #catalog.read(dir.path).files })
  end)

  it("needs a daily backup if the last one is a day old, or a day in the future", function()
    for number, case in ipairs { { -1.1, "daily" }, { 1.1, "daily" }, { 0.9 } } do
      list_backup(1, "day" .. number, "daily", 1, times.now() + math.floor(case[1] * times.DAY_MS))
      assert.equal(case[2], due())
    end
  end)
end)

describe("the history", function()
  it("reports a gap at its end, which has no backup yet", function()
    local w <close> = saved_log.world()
    w:follow()
    local last <const> = w:save(w.node:put("a", "1"))
    w:stop_following()
    do
      local saved <const> = w:catalog()
      local out <close> = writer.open(saved, writer.resume(saved), { cluster = saved.cluster })
      out:begin_file(position(last + 5))
    end
    changes.list({ from = w.path, key = "a" }, function() end)
    assert.same({ ("gap: the changes at the indices %d to %d are unknown"):format(last + 1, last + 5) },
      { table.unpack(w.warnings) })
    assert.same({ a = "1" }, w:keys())
    assert.is_true(w:has_warned(("last complete state.* %d to %d"):format(last + 1, last + 5)))
  end)
end)
