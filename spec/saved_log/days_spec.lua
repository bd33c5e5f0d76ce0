-- Tests what depends on the wall clock of `kvctl backup --follow`: daily backups, --keep, and reads at a time.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local replay = require "kvserver.admin.saved_log.replay"
local saved_log = require "spec.support.saved_log"
local times = require "kvserver.base.times"
local uv = require "luv"

local HOUR_MS <const> = 3600000
local refusal <const> = saved_log.refusal

local function backup_files(w)
  local count = 0
  for _, name in ipairs(files.names(w:folder())) do count = count + (name:find "%.backup$" and 1 or 0) end
  return count
end

local function newest_backup(w)
  local list <const> = w:catalog().backups
  return list[#list]
end

-- Writes a key, and lets a day pass. Returns the index of the write, which is that of the new backup.
local function pass_day(w, value)
  local index <const>, before <const> = w:save(w.node:put("day", value)), newest_backup(w).name
  w.step_ms = w.step_ms + times.DAY_MS
  w:wait(function() return newest_backup(w).name ~= before end)
  return index
end

local function make_gap(w, options)
  w:stop_following()
  w.node:put("gap", "1")
  w:drop_log()
  w:follow(options)
  return w:save()
end

describe("--follow", function()
  it("takes a backup every day, and deletes nothing without --keep", function()
    local w <close> = saved_log.world()
    w:follow()
    local first <const> = w:save()
    w.step_ms = times.DAY_MS - HOUR_MS
    w:saved_moment()
    assert.equal(1, backup_files(w))
    pass_day(w, "1")
    w:saved_moment()
    assert.same({ 2, first }, { backup_files(w), w:inspect().ranges[1].first_index })
  end)

  it("keeps the newest backups with --keep, and the log back to the oldest one", function()
    local w <close> = saved_log.world()
    w:follow { keep = 2 }
    w:save()
    w:save(w.node:put("secret", "password"))
    w.node:ask "DELETE /kv/secret"
    local oldest <const> = pass_day(w, "1")
    local between <const> = w.node:put("day", "between")
    pass_day(w, "2")
    w:wait(function() return w.deleted[1] and w:catalog().files[1].start.index == oldest end)
    local found <const> = w:inspect()
    assert.same({ true, 2, oldest, 1 }, { found.ok, backup_files(w), found.ranges[1].first_index, #w.deleted })
    assert.same({ day = "between" }, w:keys(between))
    assert.matches("outside the saved ranges", refusal(w.keys, w, oldest - 1))
    for _, name in ipairs(files.list(w.path)) do
      assert.not_matches("password", w.dir:read("saved/" .. name))
    end
  end)

  it("deletes old backups at its start, if --keep is lower than before", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    pass_day(w, "1")
    w:stop_following()
    w:follow { keep = 1 }
    w:wait(function() return w.deleted[1] end)
    assert.equal(1, backup_files(w))
  end)

  it("keeps each range of the day however many gaps follow", function()
    local w <close> = saved_log.world { snapshot_threshold = 0 }
    w:follow { keep = 2 }
    local starts <const> = { w:save() }
    for i = 2, 4 do starts[i] = make_gap(w, { keep = 2 }) end
    w:saved_moment()
    local found <const> = w:inspect()
    assert.same({ true, {} }, { found.ok, w.deleted })
    for i, index in ipairs(starts) do assert.equal(index, found.ranges[i].first_index) end
  end)

  it("gives up its oldest extra backup on a full disk, and continues #long", function()
    local w <close> = saved_log.world { snapshot_threshold = 0 }
    w:follow { keep = 2 }
    w:save()
    make_gap(w, { keep = 2 })
    local oldest <const> = newest_backup(w).path
    make_gap(w, { keep = 2 })
    local _ <close> = saved_log.replace(uv, "fs_write", function(write, fd, text, ...)
      if text:find("large", 1, true) and uv.fs_stat(oldest) then return nil, "ENOSPC: no space left on device" end
      return write(fd, text, ...)
    end)
    w:save(w.node:put("large", "1"))
    assert.same({ { oldest }, "1", true }, { w.deleted, w:keys().large, w:inspect().ok })
    assert.is_true(w:has_warned "error: .*no space left on device; deleted the extra backup")
  end)

  it("takes a cut last file for a live copy, but not one with a wrong byte #long", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    w:save(w.node:put("a", "1"))
    w:save(w.node:put("a", "2"))
    w:stop_following()
    local list <const> = w:catalog().files
    local path <const> = list[#list].path
    local bytes <const> = directory.read_file(path)
    files.write(path, bytes:sub(1, -2))
    assert.same({ a = "1" }, w:keys())
    files.write(path, bytes:sub(1, -2) .. string.char(bytes:byte(-1) ~ 1))
    assert.matches("choose an earlier index", refusal(w.keys, w))
  end)

  it("replaces a backup that is damaged, and --inspect reports the gap #long", function()
    local w <close> = saved_log.world()
    w:follow { keep = 2 }
    local first <const>, path <const> = w:save(), newest_backup(w).path
    local index <const> = w:save(w.node:put("a", "1"))
    w.dir:write(path:sub(#w.dir.path + 2), "{")
    w:wait(function() return newest_backup(w).path ~= path end)
    local gap <const> = w:inspect().gaps[1]
    assert.same({ { a = "1" }, first, index - 1 }, { w:keys(), gap.first_index, gap.last_index })
    assert.is_true(w:has_warned "the backup is damaged")
  end)

  it("replaces a backup that was deleted, and with --keep deletes an old one that the log does not list", function()
    local w <close> = saved_log.world()
    w:follow { keep = 1 }
    w:save()
    local first <const> = newest_backup(w)
    w:save(w.node:put("a", "1"))
    local unlisted <const> = first.path:gsub("kvserver%-%d%d%d%d([^/]*)$", "kvserver-2001%1")
    assert(uv.fs_rename(first.path, unlisted))
    w:wait(function() return w.deleted[1] end)
    assert.same({ { unlisted }, { a = "1" } }, { w.deleted, w:keys() })
  end)
end)

describe("a replay", function()
  it("is complete although --keep deletes its files meanwhile", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    w:save(w.node:put("a", "1"))
    w:stop_following()
    w:follow()
    local last <const> = w:save(w.node:put("a", "2"))
    w:stop_following()
    local _ <close> = saved_log.replace(replay, "load", function(load, ...)
      load(...)
      files.remove_tree(w.path)
    end)
    assert.same({ a = "2" }, w:keys(last))
  end)

  it("begins again if --keep has deleted its backup before it was opened", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    local first <const> = newest_backup(w).path
    local index <const> = pass_day(w, "1")
    w:stop_following()
    local _ <close> = saved_log.replace(replay, "to_index", function(to_index, ...)
      uv.fs_unlink(first)
      return to_index(...)
    end)
    assert.matches("outside the saved ranges.*index " .. index, refusal(w.keys, w, index - 1))
  end)
end)

describe("a time", function()
  it("selects the last state that is known to have existed then, and the changes since", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    local index <const> = w:save(w.node:put("a", "1"))
    local moment <const> = w:saved_moment()
    w:save(w.node:put("a", "2"))
    assert.same({ a = "1" }, w:keys(moment))
    assert.same({ ("reached index %d, the state at %s"):format(index, moment) }, { table.unpack(w.warnings) })
    local later <const> = saved_log.changes(w.path, moment)
    assert.same({ 1, "2" }, { #later, later[1].value })
    assert.is_true(moment <= later[1].not_before and later[1].not_before < later[1].time)
    assert.same({ a = "2" }, w:keys(later[1].time))
    assert.equal(1, #saved_log.changes(w.path, later[1].time))
    w:stop_following()
    local range <const> = w:inspect().ranges[1]
    assert.same({ {}, { a = "2" } }, { w:keys(range.first_time), w:keys(range.last_time) })
    for _, ms in ipairs { times.parse(range.first_time) - HOUR_MS, times.parse(range.last_time) + 1 } do
      local why <const> = refusal(w.keys, w, times.text(ms))
      assert.matches("outside the saved ranges.*" .. range.last_time:gsub("%p", "%%%0"), why)
    end
  end)

  it("is refused with two indices if kvctl was away then, unless nothing has changed meanwhile", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    for _, is_changed in ipairs { false, true } do
      w:stop_following()
      local moment <const> = times.text(times.now() + HOUR_MS)
      if is_changed then w.node:put("a", "1") end
      w.step_ms = w.step_ms + 2 * HOUR_MS
      w:follow()
      w:saved_moment()
      if is_changed then
        local before <const>, after <const> = refusal(w.keys, w, moment):match "saved late.*index (%d+) .*index (%d+) "
        assert.same({ {}, { a = "1" } }, { w:keys(before), w:keys(after) })
      else
        assert.same({}, w:keys(moment))
      end
    end
  end)

  it("that the clock has skipped is refused with the index of the jump, unless it occurs later", function()
    local w <close> = saved_log.world()
    w:follow()
    local index <const> = w:save(w.node:put("a", "1"))
    local skipped <const> = times.text(times.now() + HOUR_MS)
    w.step_ms = 2 * HOUR_MS
    w:saved_moment()
    w:save(w.node:put("a", "2"))
    assert.matches(("clock has jumped over .* at index %d;"):format(index), refusal(w.keys, w, skipped))
    assert.same({ { a = "1" }, { a = "2" } }, { w:keys(index), w:keys(w:saved_moment()) })
    w.step_ms = HOUR_MS // 2 -- a corrected clock passes through the skipped times
    w:saved_moment()
    w:save(w.node:put("a", "3"))
    assert.same({ a = "3" }, w:keys(w:saved_moment()))
  end)

  it("has no lower bound for a change during which the clock was set back", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save()
    w:stop_following()
    local index <const> = w.node:put("a", "1")
    w.step_ms = -HOUR_MS
    w:follow()
    w:save(index)
    assert.equal(times.text(0), saved_log.changes(w.path)[1].not_before)
  end)

  it("is not skipped by an outage, in which the monotonic clock advances, too", function()
    local w <close> = saved_log.world()
    local _ <close> = saved_log.replace(uv, "hrtime", function(hrtime) return hrtime() + w.step_ms * 1000000 end)
    w:follow()
    w:save()
    local moment <const> = times.text(times.now() + HOUR_MS)
    w.step_ms = 2 * HOUR_MS
    w:saved_moment()
    assert.same({ {}, false }, { w:keys(moment), w:has_warned "warning" })
  end)

  it("is refused if it occurred twice, because the clock was set back", function()
    local w <close> = saved_log.world()
    w:follow()
    w:save(w.node:put("a", "1"))
    local once <const> = w:saved_moment()
    w:stop_following()
    w.step_ms = 2 * HOUR_MS
    w:follow()
    w:saved_moment()
    w.step_ms = HOUR_MS
    w:saved_moment()
    w:save(w.node:put("a", "2"))
    local twice <const> = w:saved_moment()
    w.step_ms = 3 * HOUR_MS
    w:saved_moment() -- the time up to the next poll belongs to the jump
    assert.same({ { a = "1" }, { a = "2" } }, { w:keys(once), w:keys(w:saved_moment()) })
    assert.matches("occurred twice, because the clock", refusal(w.keys, w, twice))
    local found <const> = w:inspect()
    assert.same({ true, 1, 1 }, { found.ok, #found.ranges, #found.backups })
  end)
end)
