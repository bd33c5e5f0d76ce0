-- Tests LOG_END, and the check of the files of an open log.
local disk = require "native.disk"
local log = require "kvserver.log"
local wal = require "native.wal"
local wal_bytes = require "spec.raft.storage.wal_bytes"

local OPTIONS <const> = { segment_bytes = 4096, cache_bytes = 0, seed = 3, records_end = true }
local OLDER_VERSION <const> = { segment_bytes = 4096, cache_bytes = 0, seed = 4 }
local ENTRIES <const> = 25

local function settle(w)
  while w:step() or w:step_spare() do end
end

-- Makes each of `count` new entries durable in a batch of its own.
local function write(w, count)
  for _ = 1, count do
    local index <const> = w:last_index() + 1
    assert(w:append { { index = index, term = 1, command = ("c"):rep(300) } })
    assert(w:sync(index))
    settle(w)
    assert.equal(index, (w:take_completed()))
  end
end

-- Returns a disk, and an open log on it with several segments.
local function written()
  local d <const> = disk.simulate { seed = 1 }
  local w <const> = assert(wal.open(d, OPTIONS))
  w:make_space()
  write(w, ENTRIES)
  return d, w
end

local function segments_of(d)
  local names <const> = {}
  for i, head in ipairs(wal.scan(d).heads) do names[i] = head.file end
  return names
end

local function assert_refused(d, what)
  local report <const> = wal.scan(d)
  assert.equal("damaged", report.verdict)
  assert.matches(what, report.what)
  assert.same({ nil, "corrupt", report.error }, { wal.open(d, OPTIONS) })
end

local function last_index_at_start(d)
  local w <close> = assert(wal.open(d, OPTIONS))
  return w:last_index()
end

setup(function() log.configure("none", "logfmt") end)
teardown(function() log.configure("error", "logfmt") end)

describe("a log with LOG_END", function()
  local d, w, last

  before_each(function()
    d, w = written()
    last = table.remove(segments_of(d))
  end)
  after_each(function()
    w:close()
    d:close()
  end)

  it("is refused if its last segment or all segments come from another log with the same entries", function()
    w:close()
    local other <close> = disk.simulate { seed = 1 }
    local twin <close> = assert(wal.open(other, OLDER_VERSION))
    twin:make_space()
    write(twin, ENTRIES)
    wal_bytes.overwrite(d, last, 0, wal_bytes.read(other, last))
    assert.equal("damaged", wal.scan(d).verdict)
    for _, name in ipairs(segments_of(other)) do wal_bytes.overwrite(d, name, 0, wal_bytes.read(other, name)) end
    assert_refused(d, "the segment is not the one that LOG_END names")
  end)

  for _, ending in ipairs { "close", "seal" } do
    it("is refused if its last segment is cut or zeroed at the beginning of any batch, after " .. ending, function()
      w[ending](w)
      local report <const>, tried = wal.scan(d), 0
      for _, batch in ipairs(report.batches) do
        if batch.sequence == #report.segments then
          local cut <close>, zeroed <const> = d:clone(), d:clone()
          assert(cut:cut(last, batch.offset))
          assert_refused(cut, "more was durable")
          wal_bytes.overwrite(zeroed, last, batch.offset, ("\0"):rep(4096 - batch.offset))
          assert_refused(zeroed, "more was durable")
          zeroed:close()
          tried = tried + 1
        end
      end
      assert.is_true(tried > 3)
    end)
  end

  it("is refused if its last segment is missing, or all of them", function()
    w:close()
    local names <const> = segments_of(d)
    for i = #names, 1, -1 do
      assert(d:remove(names[i]))
      assert_refused(d, "the segment is missing")
    end
  end)

  it("is refused if it has lost only a vote", function()
    local before <const> = wal_bytes.read(d, last)
    assert(w:save { term = 2, voted_for = 1 })
    assert(w:sync(ENTRIES + 1))
    settle(w)
    w:close()
    wal_bytes.overwrite(d, last, 0, before)
    assert_refused(d, "more was durable")
  end)

  it("opens whole if LOG_END is flipped, cut or missing, and writes the file again", function()
    w:close()
    local function flip(copy) return copy:flip("LOG_END", 31, 6) end
    local function cut(copy) return copy:cut("LOG_END", 0) end
    local function remove(copy) return copy:remove "LOG_END" end
    for _, damage in ipairs { flip, cut, remove } do
      local copy <close> = d:clone()
      assert(damage(copy))
      assert.equal(ENTRIES, last_index_at_start(copy))
      assert(copy:remove(table.remove(segments_of(copy))))
      assert_refused(copy, "the segment is missing")
    end
  end)

  it("opens after a version without LOG_END has continued it", function()
    w:close()
    local older <const> = assert(wal.open(d, OLDER_VERSION))
    older:make_space()
    write(older, 3)
    older:close()
    assert.equal(ENTRIES + 3, last_index_at_start(d))
  end)

  it("syncs once per batch", function()
    local before <const> = d:calls "sync"
    write(w, 2)
    assert.equal(before + 2, d:calls "sync")
  end)

  it("is durable after a check of the files", function()
    assert(d:sync_directory())
    assert(d:sync_directory "wal")
    assert.equal(1, d:unsynced())
    w:check()
    assert.equal(0, d:unsynced())
  end)
end)

describe("an open log", function()
  local DAMAGES <const> = {
    removed = function(d, name) assert(d:remove(name)) end,
    cut = function(d, name) assert(d:cut(name, 1000)) end,
    zeroed = function(d, name) wal_bytes.overwrite(d, name, 512, ("\0"):rep(4096 - 512)) end,
  }
  for how, damage in pairs(DAMAGES) do
    it(("notices that any of its segments was %s, and is whole again after a snapshot"):format(how), function()
      for position = 1, 3 do
        local d, w = written()
        local names <const> = segments_of(d)
        assert.equal(3, #names)
        w:check()
        assert.equal(0, w:damaged_until())
        damage(d, names[position])
        w:check()
        settle(w)
        local index <const> = w:damaged_until()
        assert.is_true(index > 0 and (index == ENTRIES) == (position == 3))
        assert(w:record_snapshot(index, 1))
        assert(w:truncate_prefix(index))
        write(w, 1)
        w:check()
        assert.equal(0, w:damaged_until())
        w:close()
        assert.equal(ENTRIES + 1, last_index_at_start(d))
        d:close()
      end
    end)
  end

  it("notices zeros in its current segment although later batches follow them", function()
    local d, w = written()
    w:check()
    DAMAGES.zeroed(d, table.remove(segments_of(d)))
    write(w, 1)
    w:check()
    assert.is_true(w:damaged_until() > ENTRIES)
    w:close()
    d:close()
  end)

  it("continues if its spares or LOG_END are removed", function()
    local d, w = written()
    for _, name in ipairs(d:list "wal") do
      if name:find "^spare" then assert(d:remove("wal/" .. name)) end
    end
    assert(d:remove "LOG_END")
    w:check()
    write(w, ENTRIES)
    w:close()
    local copy <close> = d:clone()
    assert.equal(2 * ENTRIES, last_index_at_start(copy))
    assert(d:remove(table.remove(segments_of(d))))
    assert_refused(d, "the segment is missing")
    d:close()
  end)
end)
