local directory = require "spec.support.directory"
local disk = require "native.disk"
local members = require "native.members"
local types = require "native.types"
local uv = require "luv"
local wal = require "native.wal"
local wal_bytes = require "spec.raft.storage.wal_bytes"
local wal_world = require "spec.raft.storage.wal_world"

local OPTIONS <const> = { segment_bytes = 4096, cache_bytes = 1 << 20, seed = 3 }

local function entries(from, term, ...)
  local list = {}
  for position, command in ipairs { ... } do
    list[position] = { index = from + position - 1, term = term, command = command }
  end
  return list
end

-- Runs all pending jobs.
local function settle(w)
  while w:step() or w:step_spare() do end
end

local function with(options)
  return setmetatable(options, { __index = OPTIONS })
end

describe("a write-ahead log as the storage of a node", function()
  local d, w

  before_each(function()
    d = disk.simulate { seed = 1 }
    w = assert(wal.open(d, OPTIONS))
    w:make_space()
    settle(w)
  end)
  after_each(function()
    w:close()
    d:close()
  end)

  local function again()
    w:close()
    w = assert(wal.open(d, OPTIONS))
  end

  it("makes a missing spare before it removes the segments of an earlier start", function()
    for index = 1, 8 do
      w:append(entries(index, 1, ("v"):rep(3000)))
      w:sync(index)
      settle(w)
    end
    again()
    w:make_space()
    settle(w)
    w:record_snapshot(8, 1)
    w:sync(1)
    settle(w)
    local function count(pattern)
      return select(2, table.concat(d:list "wal", " "):gsub(pattern, ""))
    end
    w:truncate_prefix(8)
    for index = 9, 10 do -- uses up the spare, while the removal of the first segment is not complete
      w:append(entries(index, 1, ("v"):rep(3000)))
      w:sync(index)
      while w:step() do end
    end
    assert.equal(0, count "spare")
    assert.is_true(w:step_spare() and w:step_spare())
    assert.equal(1, count "spare")
    assert.is_true(count "%.wal" > 5)
  end)

  it("starts empty and without a vote", function()
    assert.same({ 1, 0 }, { w:first_index(), w:last_index() })
    assert.same({ term = 0 }, w:load())
    assert.same({ 0, 0 }, { w:snapshot() })
    assert.same({ nil, "not_found" }, { w:term_at(0) })
  end)

  it("returns appended entries, also after a restart [TestWAL_AppendReadRange_AfterRestart]", function()
    w:append(entries(1, 1, "a", "", "c"))
    w:append(entries(4, 2, ("d"):rep(500)))
    for _ = 1, 2 do
      assert.same({ 1, 4 }, { w:first_index(), w:last_index() })
      assert.same(entries(1, 1, "a", "", "c"), w:read(1, 3))
      assert.same(entries(4, 2, ("d"):rep(500)), w:read(4, 4))
      assert.same({ 1, 2 }, { w:term_at(3), w:term_at(4) })
      assert.same({ nil, "not_found" }, { w:term_at(5) })
      assert.same({ nil, "not_found" }, { w:read(4, 5) })
      w:sync(1)
      settle(w)
      again()
    end
  end)

  it("refuses gaps, duplicate entries and decreasing terms", function()
    w:append(entries(1, 3, "a", "b"))
    for _, from in ipairs { 1, 2, 4 } do assert.same({ nil, "invalid" }, { w:append(entries(from, 3, "x")) }) end
    assert.same({ nil, "invalid" }, { w:append(entries(3, 2, "x")) })
    assert.same({ nil, "invalid" }, { w:append { { index = 3, term = 3 }, { index = 5, term = 3 } } })
    assert.same({ nil, "invalid" }, { w:save { term = -1 } })
    w:save { term = 4 }
    assert.same({ nil, "invalid" }, { w:save { term = 3 } })
    assert.equal(2, w:last_index())
  end)

  it("deletes a suffix and accepts other entries in its place, also after a restart", function()
    w:append(entries(1, 1, "a", "b", "c"))
    w:sync(1)
    settle(w)
    assert.is_true(w:delete_from(4))
    assert.is_true(w:delete_from(2))
    assert.is_true(w:append(entries(2, 2, "B")))
    w:sync(2)
    settle(w)
    for _ = 1, 2 do
      assert.same({ 2, 2 }, { w:last_index(), w:term_at(2) })
      assert.same("B", w:read(2, 2)[1].command)
      again()
    end
  end)

  it("finds each of a thousand entries, wherever a suffix or a prefix was deleted", function()
    local terms = {}
    local function append_up_to(last, term)
      for index = w:last_index() + 1, last do
        assert(w:append(entries(index, term, tostring(index))))
        terms[index] = term
      end
    end
    for term, index in ipairs { 254, 255, 256, 257, 511, 1023 } do -- the positions are stored in blocks of 256
      append_up_to(index + 300, 2 * term)
      assert(w:delete_from(index + 1))
      assert(w:truncate_prefix(index))
      append_up_to(index + 300, 2 * term + 1)
      local expected = {}
      for at = index + 1, index + 300 do expected[at - index] = entries(at, terms[at], tostring(at))[1] end
      assert.same(expected, w:read(index + 1, index + 300))
      assert.equal(terms[index], w:term_at(index))
    end
  end)

  it("keeps the term and the vote, also after a restart", function()
    w:set_current_term(7)
    w:vote(3)
    w:sync(1)
    settle(w)
    again()
    assert.same({ term = 7, voted_for = 3 }, w:load())
    w:save { term = 8, voted_for = -3 }
    w:sync(1)
    settle(w)
    again()
    assert.same({ term = 8, voted_for = -3 }, w:load())
  end)

  it("limits a batch to the given number of bytes, but includes at least one entry", function()
    w:append(entries(1, 1, "c1", "c2", "c3", "c4")) -- each entry has a head of 12 bytes and a command of 2 bytes
    assert.same({ 1, 1, 2, 3 },
      { w:batch_end(1, 4, 0), w:batch_end(1, 4, 27), w:batch_end(1, 4, 28), w:batch_end(2, 3, 1000) })
  end)

  it("finds the last configuration in a range of entries, also after a restart", function()
    local member <const> = {
      id = "n1", host = "h", port = 1, number = 1, start = 0, version = 0, level = 1, role = "voter",
    }
    local command <const> = types.encode_command { op = "members", value = members.encode { cluster = 1, member } }
    w:append(entries(1, 1, "a", command, "b", command))
    w:delete_from(4)
    w:append(entries(4, 2, "c"))
    w:sync(1)
    settle(w)
    for _ = 1, 2 do
      assert.same({ 2, 0, 2, 0 },
        { w:last_members(1, 4), w:last_members(3, 4), w:last_members(2, 2), w:last_members(1, 1) })
      again()
    end
  end)

  it("reports the size of any range of entries, also after deletions and a restart", function()
    w:append(entries(1, 1, "a", "bb", "ccc", "dddd"))
    w:delete_from(3)
    w:append(entries(3, 2, ("C"):rep(100), ""))
    w:sync(1)
    settle(w)
    for _ = 1, 2 do
      assert.same({ 13, 14, 112, 12 }, { w:bytes(1, 1), w:bytes(2, 2), w:bytes(3, 3), w:bytes(4, 4) })
      assert.same({ 151, 138, 124, 0 }, { w:bytes(1, 4), w:bytes(2, 4), w:bytes(3, 4), w:bytes(3, 2) })
      again()
    end
    w:truncate_prefix(2)
    w:append(entries(5, 2, "e"))
    assert.same({ 137, 25 }, { w:bytes(3, 5), w:bytes(4, 5) })
  end)

  it("deletes a prefix, but keeps the term of the last deleted entry [TestLogStore_TruncatePrefix]", function()
    w:append(entries(1, 1, "a", "b"))
    w:append(entries(3, 2, "c", "d"))
    assert.is_true(w:truncate_prefix(0))
    assert.is_true(w:truncate_prefix(3))
    assert.same({ 4, 4 }, { w:first_index(), w:last_index() })
    assert.same({ 2, 2 }, { w:term_at(3), w:term_at(4) })
    assert.same({ nil, "not_found" }, { w:term_at(2) })
    assert.same({ nil, "not_found" }, { w:read(3, 4) })
    assert.same({ nil, "not_found" }, { w:truncate_prefix(5) })
    assert.same({ nil, "invalid" }, { w:delete_from(3) })
    assert.is_true(w:truncate_prefix(1))
    assert.equal(4, w:first_index())
    assert.is_true(w:truncate_prefix(4))
    assert.same({ 5, 4, 2 }, { w:first_index(), w:last_index(), w:term_at(4) })
    assert.is_true(w:append(entries(5, 2, "e")))
    assert.same(entries(5, 2, "e"), w:read(5, 5))
  end)

  it("records the newest snapshot and refuses older ones, also after a restart", function()
    w:append(entries(1, 1, "a", "b", "c"))
    assert.is_true(w:record_snapshot(2, 1))
    assert.same({ nil, "invalid" }, { w:record_snapshot(2, 1) })
    assert.same({ nil, "invalid" }, { w:record_snapshot(1, 1) })
    assert.same({ nil, "invalid" }, { w:record_snapshot(4, 1) })
    assert.same({ nil, "invalid" }, { w:record_snapshot(3, 2) })
    assert.same({ nil, "invalid" }, { w:delete_from(2) })
    w:sync(1)
    settle(w)
    again()
    assert.same({ 2, 1 }, { w:snapshot() })
    assert.equal(3, w:last_index())
  end)

  it("can be reset to an empty log that begins after a snapshot, and keeps this state after a restart", function()
    w:append(entries(1, 1, "a", "b", "c"))
    assert.is_true(w:reset(2, 5))
    assert.same({ nil, "invalid" }, { w:reset(2, 5) })
    assert.same({ nil, "invalid" }, { w:delete_from(2) })
    assert.same({ nil, "invalid" }, { w:append(entries(3, 4, "x")) })
    assert.is_true(w:append(entries(3, 5, "C")))
    w:sync(1)
    settle(w)
    for _ = 1, 2 do
      assert.same({ 3, 3, 5 }, { w:first_index(), w:last_index(), w:term_at(2) })
      assert.same({ 2, 5 }, { w:snapshot() })
      assert.same(entries(3, 5, "C"), w:read(3, 3))
      again()
    end
  end)
end)

describe("a write-ahead log's jobs", function()
  local d, w

  before_each(function()
    d = disk.simulate { seed = 1 }
    w = assert(wal.open(d, OPTIONS))
    w:make_space()
    settle(w)
  end)
  after_each(function()
    w:close()
    d:close()
  end)

  it("run one at a time, and the next job writes all entries that have arrived meanwhile", function()
    w:append(entries(1, 1, "a"))
    w:sync(1)
    for number = 2, 10 do
      w:append(entries(number, 1, "b"))
      w:sync(number)
    end
    local calls = d:calls()
    assert.is_true(w:step())
    assert.same({ 1, 1 }, { w:take_completed() })
    assert.is_nil(w:take_completed())
    assert.equal(calls + 2, d:calls())
    assert.is_true(w:step())
    assert.equal(calls + 4, d:calls())
    assert.same({ 10, 10 }, { w:take_completed() }) -- completes all earlier syncs, too
    assert.is_nil(w:take_completed())
    assert.is_false(w:job())
  end)

  it("complete a sync only after job_done, and report the last index at the time of the sync request", function()
    w:append(entries(1, 1, "a", "b"))
    w:sync(1)
    w:delete_from(2)
    w:sync(2)
    w:append(entries(2, 2, "c", "d"))
    assert.is_nil(w:take_completed())
    w:run_job()
    assert.is_nil(w:take_completed())
    w:job_done()
    assert.same({ 1, 2 }, { w:take_completed() })
    w:step()
    assert.same({ 2, 1 }, { w:take_completed() })
  end)

  it("are not needed for a sync without new changes: such a sync only waits for earlier syncs", function()
    w:sync(1)
    assert.is_false(w:job())
    assert.same({ 1, 0 }, { w:take_completed() })
    w:append(entries(1, 1, "a"))
    w:sync(2)
    w:sync(3)
    assert.is_nil(w:take_completed())
    w:step()
    assert.same({ 3, 1 }, { w:take_completed() })
    assert.is_false(w:job())
  end)

  it("sync a new segment under a temporary name, rename it and sync its directory, in this order", function()
    w:append(entries(1, 1, ("a"):rep(3000)))
    w:sync(1)
    settle(w)
    w:append(entries(2, 1, ("b"):rep(3000)))
    w:sync(2)
    d:trace_start()
    w:step()
    local calls = {}
    for call in d:trace():gmatch("(%S+)[^\n]*\n") do calls[#calls + 1] = call end
    assert.same({ "open", "write", "write", "rename", "sync", "rename", "sync_directory" },
      table.move(calls, 1, 7, 1, {}))
    assert.same({ 2, 2 }, { w:take_completed() })
  end)

  it("write only within the allocated size of a segment", function()
    for index = 1, 60 do
      w:append(entries(index, 1, ("x"):rep(index * 50)))
      w:sync(index)
      d:trace_start()
      w:step()
      for name, offset, len in d:trace():gmatch("write (%S+) (%d+) (%d+)") do
        assert.is_true(offset + len <= 4096, name)
      end
      settle(w)
    end
  end)

  it("wait for a larger segment if a batch does not fit into the existing segments", function()
    local large = ("x"):rep(20000)
    w:append(entries(1, 1, large))
    w:sync(1)
    assert.is_false(w:job())
    settle(w)
    assert.same({ 1, 1 }, { w:take_completed() })
    w:close()
    w = assert(wal.open(d, OPTIONS))
    assert.equal(large, w:read(1, 1)[1].command)
  end)

  it("get a segment that is large enough even if the batch grows while that segment is created", function()
    for number = 1, 2 do
      w:append(entries(number, 1, ("x"):rep(3000)))
      w:sync(number)
      settle(w)
    end
    w:record_snapshot(2, 1)
    w:sync(3)
    settle(w)
    w:truncate_prefix(2)
    settle(w) -- now there are two spare segments: a new one, and the reused first segment
    w:append(entries(3, 1, ("x"):rep(5000)))
    w:make_space()
    w:append(entries(4, 1, ("x"):rep(5000)))
    w:sync(4)
    settle(w)
    local newest
    for number in function() return w:take_completed() end do newest = number end
    assert.equal(4, newest)
  end)
end)

describe("a batch of a write-ahead log", function()
  local SEGMENT <const> = "wal/0000000000000001.wal"
  local HEADS_BYTES <const> = 24 + 21 + 12 -- the heads of a batch, of its record and of its entry

  it("fills a page that it begins with zeros, but only within the segment, and leaves no gap", function()
    local d <close> = disk.simulate { seed = 1 }
    local options <const> = with { segment_bytes = 3 * 4096 - 512 }
    local w <close> = assert(wal.open(d, options))
    wal_bytes.overwrite(d, SEGMENT, 512, ("?"):rep(options.segment_bytes - 512))
    local written = {}
    local function bytes_after_batch(bytes)
      written[#written + 1] = entries(#written + 1, 1, ("x"):rep(bytes - HEADS_BYTES))[1]
      w:append { written[#written] }
      w:sync(#written)
      settle(w)
      return wal_bytes.read(d, SEGMENT):match "[^x]*$"
    end
    assert.equal(("?"):rep(options.segment_bytes - 1512), bytes_after_batch(1000))
    assert.equal(("\0"):rep(8192 - 4512) .. ("?"):rep(4096 - 512), bytes_after_batch(3000))
    assert.equal(("\0"):rep(8192 - 5512) .. ("?"):rep(4096 - 512), bytes_after_batch(1000))
    assert.equal(("?"):rep(options.segment_bytes - 8512), bytes_after_batch(3000))
    local copy <close> = d:clone()
    local reopened <close> = assert(wal.open(copy, options))
    assert.same(written, reopened:read(1, 4))
  end)
end)

describe("reading from a write-ahead log", function()
  it("uses a cache of limited size, and reads older entries from disk", function()
    local d <close> = disk.simulate { seed = 1 }
    local w <close> = assert(wal.open(d, with { cache_bytes = 2000 }))
    w:make_space()
    for index = 1, 100 do
      w:append(entries(index, 1, ("%d,"):format(index):rep(40)))
      w:sync(index)
      settle(w)
    end
    local reads = d:calls("read")
    assert.equal(6, #w:read(95, 100))
    assert.equal(reads, d:calls("read"))
    local list = w:read(1, 100)
    assert.is_true(d:calls("read") > reads)
    for index, entry in ipairs(list) do assert.equal(("%d,"):format(index):rep(40), entry.command) end
  end)

  it("needs at most four open files, no matter how many segments are read", function()
    local home <close> = directory.new()
    local d <close> = disk.open(home.path)
    local w <close> = assert(wal.open(d, with { cache_bytes = 0 }))
    w:make_space()
    for index = 1, 30 do
      w:append(entries(index, 1, ("%d,"):format(index):rep(900)))
      w:sync(index)
      settle(w)
    end
    local function open_files()
      local listing <const>, count = assert(uv.fs_scandir("/proc/self/fd")), 0
      while uv.fs_scandir_next(listing) do count = count + 1 end
      return count
    end
    local before <const> = open_files()
    for index = 1, 30 do assert.equal(("%d,"):format(index):rep(900), w:read(index, index)[1].command) end
    assert.is_true(#d:list("wal") > 20)
    assert.is_true(open_files() - before <= 4)
  end)

  it("reports damage if an entry on disk is corrupt, and keeps working", function()
    local d <close> = disk.simulate { seed = 1 }
    local w <close> = assert(wal.open(d, with { cache_bytes = 0 }))
    w:append(entries(1, 1, ("a"):rep(100), ("b"):rep(100)))
    w:sync(1)
    settle(w)
    assert.equal(2, #w:read(1, 2))
    d:flip("wal/0000000000000001.wal", 512 + 24 + 21 + 50, 3)
    assert.equal(1, #w:read(2, 2))
    assert.same({ nil, "corrupt" }, { w:read(1, 1) })
    assert.equal(2, w:damaged_until())
    assert.is_nil(w:failure())
    assert.is_true(w:sync(2))
  end)
end)

describe("a write-ahead log's space", function()
  local d, w

  -- Opens a log on a disk that has no space for another spare segment.
  local function full()
    d = disk.simulate { seed = 1 }
    w = assert(wal.open(d, OPTIONS))
    w:make_space()
    settle(w)
    d:set_capacity(d:used_bytes())
  end

  after_each(function()
    if w then w:close() end
    if d then d:close() end
    d, w = nil, nil
  end)

  it("holds as many bytes as `space` reports, even if no spare segment can be created", function()
    full()
    local index, admitted = 0, 0
    while w:space() > 12 do
      local command = ("x"):rep(math.min(w:space() - 12, 300))
      index = index + 1
      w:append(entries(index, 1, command))
      w:sync(index)
      assert.is_true(w:job())
      settle(w)
      assert.same({ index, index }, { w:take_completed() })
      admitted = admitted + #command
    end
    assert.is_true(w:disk_full())
    assert.is_true(admitted > 4500)
    -- Votes and the no-ops of new terms still fit, because the log reserves space for them.
    for term = 2, 5 do
      index = index + 1
      w:save { term = term, voted_for = 1 }
      w:append(entries(index, term, ""))
      w:sync(index)
      settle(w)
      assert.same({ index, index }, { w:take_completed() })
    end
  end)

  it("shrinks on a full disk, and grows again once there is free space", function()
    full()
    local ahead = w:space()
    for index = 1, 6 do
      w:append(entries(index, 1, ("x"):rep(800)))
      w:sync(index)
      settle(w)
    end
    assert.is_true(w:disk_full())
    assert.is_true(w:space() < ahead)
    d:set_capacity(nil)
    w:make_space()
    settle(w)
    assert.equal(ahead, w:space())
  end)

  it("grows on request for an entry that is larger than a spare segment, unless the disk is full", function()
    full()
    d:set_capacity(nil)
    for _, bytes in ipairs { 5000, 100000, 3000000 } do
      assert.is_true(w:space() < bytes)
      w:want_space(bytes)
      settle(w)
      assert.is_true(w:space() >= bytes)
      w:append(entries(w:last_index() + 1, 1, ("x"):rep(bytes - 12)))
      w:sync(w:last_index())
      assert.is_true(w:job()) -- the job need not wait for a spare segment
      settle(w)
    end
    d:set_capacity(d:used_bytes() + 50000)
    w:want_space(100000)
    settle(w)
    assert.is_true(w:disk_full())
    w:append(entries(w:last_index() + 1, 1, "small"))
    w:sync(4)
    assert.is_true(w:job())
    w:make_space() -- there is enough space for normal entries
    assert.is_false(w:disk_full())
  end)

  it("grows for entries of increasing size, even if there are already several spare segments", function()
    full()
    d:set_capacity(nil)
    for bytes = 5000, 60000, 5000 do
      w:want_space(bytes)
      settle(w)
      assert.is_true(w:space() >= bytes, bytes)
    end
  end)

  it("stays the same if the disk has no space for a larger spare segment", function()
    full()
    d:set_capacity(nil)
    for bytes = 5000, 15000, 5000 do
      w:want_space(bytes)
      settle(w)
    end
    local space <const> = w:space()
    d:set_capacity(d:used_bytes())
    w:want_space(100000)
    settle(w)
    assert.is_true(w:disk_full())
    assert.equal(space, w:space())
  end)

  it("grows by smaller segments as the disk fills up, and leaves the reserved space free", function()
    d = disk.simulate { seed = 1 }
    d:set_capacity(1000000)
    w = assert(wal.open(d, with { segment_bytes = 262144 }))
    w:reserve(200000)
    w:make_space()
    settle(w)
    while w:space() > 1012 do
      w:append(entries(w:last_index() + 1, 1, ("x"):rep(1000)))
      w:sync(w:last_index())
      settle(w)
    end
    assert.is_true(w:disk_full())
    assert.is_true(d:free_bytes() >= 200000 and d:free_bytes() < 200000 + 262144 / 16)
    local sizes, segments = {}, wal.scan(d).segments
    for position, sequence in ipairs(segments) do
      local file <close> = d:open(("wal/%016x.wal"):format(sequence), "read")
      sizes[position] = file:size()
      assert.is_true(position < 3 or sizes[position] <= sizes[position - 1])
    end
    assert.is_true(#sizes >= 8 and sizes[#sizes] == 262144 / 16)
  end)

  it("is reported as low while the log uses most of the disk, until a snapshot covers the log", function()
    d = disk.simulate { seed = 1 }
    d:set_capacity(1000000)
    w = assert(wal.open(d, with { segment_bytes = 65536 }))
    w:reserve(10000)
    w:make_space()
    settle(w)
    local shorts = 0
    for index = 1, 5000 do
      assert.is_true(w:space() >= 1012, index)
      w:append(entries(index, 1, ("x"):rep(1000)))
      w:sync(index)
      settle(w)
      if w:is_short(index) then
        shorts = shorts + 1
        assert.is_true(d:free_bytes() > 100000)
        assert.is_true(w:record_snapshot(index, 1))
        assert.is_true(w:truncate_prefix(index))
        assert.is_false(w:is_short(index))
        w:sync(index)
        settle(w)
      end
    end
    assert.is_true(shorts > 5 and shorts < 15, shorts)
  end)

  it("excludes the space for entries that are not written yet", function()
    full()
    local space = w:space()
    w:append(entries(1, 1, ("x"):rep(1000)))
    assert.is_true(w:space() <= space - 1000)
    assert.is_true(w:space() > space - 1100)
    w:sync(1)
    w:append(entries(2, 1, ("x"):rep(500)))
    assert.is_true(w:space() <= space - 500)
    w:step()
    w:sync(2)
    w:step()
    w:append(entries(3, 1, ("x"):rep(1000)))
    w:append(entries(4, 1, ("x"):rep(1000)))
    local left = w:space()
    w:sync(3)
    assert.is_true(w:space() >= left)
  end)

  it("can be used up; batches then wait until the disk has free space", function()
    full()
    local waited
    for index = 1, 20 do
      w:append(entries(index, 1, ("x"):rep(600)))
      w:sync(index)
      settle(w)
      if w:take_completed() == nil then waited = waited or index end
    end
    assert.is_true(waited > 5)
    assert.same({ true, 0 }, { w:disk_full(), w:space() })
    assert.is_nil(w:failure())
    local tries = d:calls("free_bytes")
    w:sync(21)
    assert.equal(tries, d:calls("free_bytes"))
    w:make_space()
    settle(w)
    assert.equal(tries + 1, d:calls("free_bytes"))
    assert.is_true(w:disk_full())
    d:set_capacity(nil)
    w:make_space()
    settle(w)
    assert.is_false(w:disk_full())
    assert.equal(21, (w:take_completed()))
    w:close()
    w = assert(wal.open(d, OPTIONS))
    assert.equal(20, w:last_index())
  end)

  it("is regained from segments that a snapshot covers, so that the directory stays small", function()
    local world <close> = wal_world.new { cache_bytes = 0 }
    local most = 0
    for round = 1, 100 do
      world:append { term = 1, commands = { ("x"):rep(900) } }
      world:sync()
      world:settle()
      if round % 5 == 0 then
        world:record_snapshot(world.now.last)
        world:sync()
        world:settle()
        world:truncate_prefix(world.now.last - 2)
        world:settle()
      end
      most = math.max(most, #world.disk:list("wal"))
    end
    assert.is_true(most <= 6)
    assert.same({ true }, { world:crash() })
    assert.same({ 100, 100 }, { world.w:last_index(), (world.w:snapshot()) })
  end)

  it("is not regained before the record of the snapshot is durable", function()
    local world <close> = wal_world.new()
    for _ = 1, 10 do
      world:append { term = 1, commands = { ("x"):rep(900) } }
      world:sync()
      world:settle()
    end
    world:record_snapshot(10)
    world:truncate_prefix(10)
    world:settle()
    assert.equal(1, wal.scan(world.disk).segments[1])
    assert.same({ true }, { world:crash() })
    assert.same({ 1, 10 }, { world.w:first_index(), world.w:last_index() })
  end)
end)

describe("opening and closing a write-ahead log", function()
  it("fails if the configured segment size is too small or too large", function()
    local d <close> = disk.simulate()
    for _, bytes in ipairs { 0, 4095, (1 << 30) + 1 } do
      local w, status, message = wal.open(d, with { segment_bytes = bytes })
      assert.same({ nil, "invalid" }, { w, status })
      assert.matches("4096 to 1073741824", message)
    end
  end)

  it("writes pending entries, and then the seal that marks a clean shutdown", function()
    local d <close> = disk.simulate()
    local w = assert(wal.open(d, OPTIONS))
    w:append(entries(1, 1, "a"))
    assert.is_true(w:seal())
    local report = wal.scan(d)
    assert.same({ "sealed", 1 }, { report.verdict, report.state.last_index })
    assert.same({ "entries", "seal" }, { report.records[1].type, report.records[2].type })
    assert.equal(2, #report.batches)
  end)

  it("works on a full disk, because the log continues in the free part of its last segment", function()
    local d <close> = disk.simulate { seed = 1 }
    do
      local w <close> = assert(wal.open(d, with { segment_bytes = 65536 }))
      w:append(entries(1, 1, "a"))
      w:sync(1)
      settle(w)
    end
    for _, name in ipairs(d:list("wal")) do
      if name:find "spare" then d:remove("wal/" .. name) end
    end
    d:set_capacity(d:used_bytes())
    for _ = 1, 3 do
      local w <close> = assert(wal.open(d, with { segment_bytes = 65536 }))
      assert.same({ 1, "a" }, { w:last_index(), w:read(1, 1)[1].command })
      assert.is_true(w:save { term = w:load().term + 1 })
      w:sync(1)
      settle(w)
      assert.is_not_nil(w:take_completed())
    end
  end)

  it("uses little disk space, no matter how often the log is reopened", function()
    local d <close> = disk.simulate()
    for index = 1, 50 do
      local w <close> = assert(wal.open(d, OPTIONS))
      assert.equal(index - 1, w:last_index())
      w:append(entries(index, 1, "a"))
      w:sync(1)
      settle(w)
    end
    assert.is_true(d:used_bytes() < 50 * 1100 + 2 * 4096)
  end)

end)

describe("a scan of a write-ahead log", function()
  it("writes nothing, and reports not_found if there is no log", function()
    local d <close> = disk.simulate()
    assert.same({ nil, "not_found" }, table.move({ wal.scan(d) }, 1, 2, 1, {}))
    local w <close> = assert(wal.open(d, OPTIONS))
    w:append(entries(1, 1, "a"))
    w:sync(1)
    settle(w)
    local writes, syncs = d:calls("write"), d:calls("sync")
    local report = wal.scan(d)
    assert.same({ "whole", 1 }, { report.verdict, report.state.last_index })
    assert.same({ writes, syncs }, { d:calls("write"), d:calls("sync") })
  end)
end)
