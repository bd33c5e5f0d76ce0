-- Reads the stored directory of each version of the saved log (formats/write.sh), intact and with damage.
local changes = require "kvserver.admin.saved_log.changes"
local directory = require "spec.support.directory"
local effort = require "spec.support.effort"
local errors = require "kvserver.errors"
local files = require "kvserver.base.files"
local format = require "kvserver.admin.saved_log.format"
local json = require "kvserver.json"
local process = require "kvserver.process"
local report = require "kvserver.admin.saved_log.report"
local saved_log = require "spec.support.saved_log"
local types = require "kvserver.types"
local uv = require "luv"

local RANGES <const>, GAP <const>, NEWEST <const> = { { 4, 8 }, { 10, 12 } }, 9, 12
local refusal <const> = saved_log.refusal

local function bytes_of(value)
  return type(value) == "table" and types.base64_decode(value.base64) or value
end

local function line_of(change)
  local previous <const> = change.previous ~= json.null and change.previous or {}
  return ("%d %s %s %q %q %s"):format(change.index, change.op, change.key, bytes_of(change.value),
    bytes_of(previous.value), previous.modified)
end

describe("a saved log of version 1", function()
  local dir, path, folder, states, history, warnings
  before_each(function()
    dir, states, history, warnings = directory.new(), {}, {}, saved_log.capture_warnings()
    assert.equal(0, process.run({ args = { "tar", "-C", dir.path, "-xzf", "spec/saved_log/formats/1.tar.gz" } }).code)
    path, folder = dir.path .. "/saved", "saved/" .. dir:names("saved")[2] .. "/"
    for _, name in ipairs(dir:names "states") do
      local keys <const> = {}
      for _, entry in ipairs(json.decode(dir:read("states/" .. name))) do keys[entry.key] = bytes_of(entry.value) end
      states[tonumber(name:match "%d+")] = keys
    end
    for line in dir:read("history"):gmatch "[^\n]+" do
      local change <const> = json.decode(line)
      local is_saved <const> = change.index > RANGES[1][1] and change.index ~= GAP and change.index ~= RANGES[2][1]
      if is_saved then history[#history + 1] = line_of(change) end
    end
  end)
  after_each(function()
    local _ <close> = warnings
    dir:remove()
  end)

  local function listed_changes()
    local lines <const> = {}
    for i, change in ipairs(saved_log.changes(path)) do lines[i] = line_of(change) end
    return lines
  end

  local function ranges_of(found)
    local list <const> = {}
    for i, range in ipairs(found.ranges) do list[i] = { range.first_index, range.last_index } end
    return list
  end

  -- Each reader must give the right result, or an error that names the directory. Returns the report.
  local function check_readers(what)
    local found <const>, restorable <const> = report.look(path), {}
    for _, range in ipairs(found.ranges) do
      for index = range.first_index, range.last_index do restorable[index] = true end
    end
    for index = RANGES[1][1], NEWEST + 1 do -- the last round reads the newest state
      local first_warning <const> = #warnings + 1
      local ok <const>, keys <const> = pcall(saved_log.keys, path, index <= NEWEST and index or nil)
      if ok then
        local reached = index
        if index > NEWEST then -- a copy of a live directory has an earlier last state, which the reader names
          reached = tonumber(table.concat(warnings, "\n", first_warning):match "reached index (%d+)")
          assert.equal(found.ranges[#found.ranges].last_index, reached, what)
        end
        assert.same(states[reached], keys, what)
      else
        assert.matches(path, tostring(keys), 1, true, what)
        assert.is_nil(restorable[index], what)
      end
    end
    local ok <const>, lines <const> = pcall(listed_changes)
    if ok then assert.same(history, lines, what) else assert.matches(path, tostring(lines), 1, true, what) end
    return found
  end

  -- Calls `damage` with the content of each file and each offset, and checks the readers with its result.
  local function sweep(damage)
    local count = 0
    for _, name in ipairs(dir:names(folder)) do
      local intact <const> = dir:read(folder .. name)
      for offset = #intact - 1, 0, -effort.choose(151, 1) do
        local damaged <const> = damage(intact, offset)
        dir:write(folder .. name, damaged)
        local what <const> = ("%s at %d"):format(name, offset)
        local found <const> = check_readers(what)
        -- Readers of backups accept other line ends, and a missing last one.
        if not (name:find "%.backup$" and damaged .. "\n" == intact) then
          assert.matches(name, table.concat(found.problems, "\n"), 1, true, what)
          assert.is_false(found.ok, what)
        end
        count = count + 1
      end
      dir:write(folder .. name, intact)
    end
    assert.is_true(count > 50)
  end

  it("has the states and the changes that the node had", function()
    local found <const> = check_readers "intact"
    assert.same({ true, RANGES }, { found.ok, ranges_of(found) })
    assert.same(history, listed_changes())
    for _, change in ipairs(saved_log.changes(path)) do assert.equal("ops", change.token) end
    assert.matches("outside the saved ranges", refusal(saved_log.keys, path, GAP))
  end)

  it("gives no wrong result after a flipped bit, and --inspect names the file", function()
    sweep(function(text, offset)
      return text:sub(1, offset) .. string.char(text:byte(offset + 1) ~ 1 << offset % 8) .. text:sub(offset + 2)
    end)
  end)

  it("gives no wrong result after a cut, and --inspect names the file", function()
    sweep(function(text, offset) return text:sub(1, offset) end)
  end)

  it("gives no wrong result without a file, and --inspect notices each loss except that of the oldest data", function()
    local unnoticed <const> = {}
    for _, name in ipairs(dir:names(folder)) do
      local intact <const> = dir:read(folder .. name)
      assert(os.remove(dir.path .. "/" .. folder .. name))
      local is_oldest_backup <const> = name:find "%.backup$" and not unnoticed[2]
      local whole <const> = history
      history = is_oldest_backup and { table.unpack(whole, RANGES[1][2] - RANGES[1][1] + 1) } or whole
      if check_readers(name).ok then unnoticed[#unnoticed + 1] = name:match "^%d+" or "backup" end
      history = whole
      dir:write(folder .. name, intact)
    end
    assert.same({ "0000000001", "backup" }, unnoticed)
  end)

  it("has no damage if a crash has left a torn record, or the beginning of a file", function()
    local last <const> = folder .. format.log_name(6)
    dir:write(last, dir:read(last) .. ("\0"):rep(200))
    dir:write(folder .. format.log_name(7), dir:read(last):sub(1, 100))
    local found <const> = check_readers "torn"
    assert.same({ true, RANGES }, { found.ok, ranges_of(found) })
  end)

  it("takes no backup as a base that the log does not list", function()
    local names <const> = dir:names(folder)
    dir:write(folder .. names[#names], dir:read(folder .. names[#names - 1]))
    assert.matches("replaced by another backup", refusal(saved_log.keys, path, NEWEST))
    assert.is_false(check_readers("replaced").ok)
  end)

  it("gives no state and no change before the next digest has matched", function()
    local name <const> = folder .. format.log_name(3)
    local file <const> = format.read_head(dir.path .. "/" .. name, 3)
    file.path, file.ending = dir.path .. "/" .. name, { index = RANGES[1][2] }
    local stream <close> = format.open(file.path)
    local record <const> = format.records(file, stream)()
    assert.equal(2, record.last - record.after)
    record.digest = ("0"):rep(32)
    dir:write(name, dir:read(name):sub(1, format.HEAD_BYTES) .. format.encode_record(record, record))
    assert.matches("differs from the cluster", refusal(saved_log.keys, path, record.after + 1))
    local seen <const> = {}
    refusal(changes.list, { from = path, prefix = "" }, function(page)
      for _, change in ipairs(page) do seen[change.index] = true end
    end)
    assert.same({ [5] = true, [6] = true, [11] = true, [12] = true }, seen)
    assert.same({ { 4, record.after }, RANGES[2] }, ranges_of(check_readers "digest"))
  end)

  it("gives an error that is no damage if a file cannot be read or examined", function()
    local function check_failure(name)
      local ok <const>, why <const> = pcall(report.look, path)
      assert.same({ false, "string" }, { ok, type(why) }, name)
      assert.matches(name, why, 1, true)
    end
    for _, name in ipairs(dir:names(folder)) do
      local file <const> = dir.path .. "/" .. folder .. name
      if name:find "%.backup$" then
        local _ <close> = saved_log.replace(uv, "fs_stat", function(stat, wanted)
          if wanted == file then return nil, "EIO: i/o error", "EIO" end
          return stat(wanted)
        end)
        check_failure(name)
      end
      assert(os.rename(file, dir.path .. "/intact") and uv.fs_mkdir(file, format.MODE)) -- each read fails
      check_failure(name)
      assert(os.remove(file) and os.rename(dir.path .. "/intact", file))
    end
  end)

  it("is told from a newer version, which is no damage", function()
    local prefix <const> = ("<c12 I4"):pack("kvserver-log", 2)
    dir:write(folder .. format.END_NAME, prefix .. ("<i8"):pack(types.hash(prefix)))
    local _, why <const> = pcall(report.look, path)
    assert.matches("version 2; use a newer", why)
    assert.is_nil(errors.kind_of(why))
  end)
end)

describe("--follow", function()
  for title, damage in pairs {
    ["the last file was cut"] = function(w, name) w.dir:write(name, w.dir:read(name):sub(1, -2)) end,
    ["the last file was lost"] = function(w, name) files.remove_tree(w.dir.path .. "/" .. name) end,
    ["the record of the end was lost"] = function(w) files.remove_tree(w:folder() .. "/" .. format.END_NAME) end,
  } do
    it("warns and fetches the entries again if " .. title, function()
      local w <close> = saved_log.world()
      w:follow()
      w:save()
      w:stop_following()
      w:follow()
      w:save(w.node:put("a", "1"))
      w:stop_following()
      local list <const> = w:catalog().files
      damage(w, list[#list].path:sub(#w.dir.path + 2))
      assert.is_false(w:inspect().ok)
      if title == "the record of the end was lost" then
        refusal(w.keys, w)
      else
        assert.same({}, w:keys())
        assert.is_true(w:has_warned "this is the last complete state")
      end
      w:follow()
      w:wait(function() return w:has_warned "fetched again" end)
      w:save(w.node:put("b", "2"))
      local found <const> = w:inspect()
      assert.same({ true, 1, { a = "1", b = "2" } }, { found.ok, #found.ranges, w:keys() })
    end)
  end
end)
