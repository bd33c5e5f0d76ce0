local disk = require "native.disk"
local types = require "native.types"
local wal = require "native.wal"
local wal_world = require "spec.raft.storage.wal_world"

local overwrite <const> = require("spec.raft.storage.wal_bytes").overwrite

local function segment(sequence) return ("wal/%016x.wal"):format(sequence) end

-- Returns a small log in three segments. The last segment has several batches.
local function small()
  local world = wal_world.new()
  for round = 1, 9 do
    if round % 3 == 1 then world:save { term = round, voted_for = round } end
    world:append { term = round, commands = { ("%d"):format(round):rep(round == 4 and 1800 or 700 - 20 * round), "x" } }
    world:sync()
    world:settle()
  end
  world:kill()
  return world
end

-- Returns the state of the log after each batch. The state at [0] is the empty log.
local function states_of(world)
  local states = { [0] = wal_world.model() }
  for position, state in ipairs(world.states) do states[position] = state end
  return states
end

local function opens_as(on, model)
  local w <close> = assert(wal_world.open(on))
  return wal_world.same(w, model)
end

local function read(on, name, offset, len)
  local file <close> = on:open(name, "read")
  return file:read(offset, len)
end

describe("the last segment of a write-ahead log", function()
  local world, batches, states

  before_each(function()
    world = small()
    local report = wal.scan(world.disk)
    batches, states = report.batches, states_of(world)
    assert.equal(#states, #batches)
    assert.equal(3, #report.segments)
  end)
  after_each(function() world.disk:close() end)

  it("is refused if its head is truncated", function()
    for size = 0, 511, 73 do
      local copy <close> = world.disk:clone()
      assert.is_true(copy:cut(segment(3), size))
      local w, status, message = wal_world.open(copy)
      assert.same({ nil, "corrupt" }, { w, status })
      assert.matches("^wal/0000000000000003%.wal at offset 0: the head of the segment is damaged", message)
    end
  end)

  it("is reported as torn if its last batch is damaged; the report has the offset and length of the batch", function()
    local last = batches[#batches]
    overwrite(world.disk, segment(3), last.offset + 30, "?")
    local report = wal.scan(world.disk)
    assert.equal("torn", report.verdict)
    assert.same({ segment(3), last.offset }, { report.file, report.offset })
    assert.equal((24 + last.bytes + 7) // 8 * 8, report.cut_bytes)
  end)

  it("is refused if a valid batch follows an invalid batch; the message has the offset of the invalid batch", function()
    local damaged = batches[#batches - 1]
    overwrite(world.disk, segment(3), damaged.offset + 30, "?")
    local w, status, message = wal_world.open(world.disk)
    assert.same({ nil, "corrupt" }, { w, status })
    assert.matches(("^wal/0000000000000003%%.wal at offset %d: a batch is damaged"):format(damaged.offset), message)
  end)

  it("does not return a torn batch that recovery has dropped, even if its bytes become valid again", function()
    local last = batches[#batches]
    local whole = read(world.disk, segment(3), last.offset, 24 + last.bytes)
    overwrite(world.disk, segment(3), last.offset + 30, "?")
    assert.is_true(opens_as(world.disk, states[#states - 1]))
    overwrite(world.disk, segment(3), last.offset, whole)
    assert.is_true(opens_as(world.disk, states[#states - 1]))
  end)

  it("can be opened repeatedly with a torn batch, always with the same state", function()
    overwrite(world.disk, segment(3), batches[#batches].offset + 30, "?")
    for _ = 1, 5 do assert.is_true(opens_as(world.disk, states[#states - 1])) end
    assert.is_true(#wal.scan(world.disk).segments > 3)
  end)
end)

describe("a write-ahead log's directory", function()
  local world

  before_each(function() world = small() end)
  after_each(function() world.disk:close() end)

  local function refusal()
    local w, status, message = wal_world.open(world.disk)
    assert.same({ nil, "corrupt" }, { w, status })
    return message
  end

  for what, change in pairs {
    ["belongs to a data directory of format 1"] = { at = 8, byte = "\1" },
    ["does not continue the previous one"] = { at = 65, byte = "\99" }, -- the term
  } do
    it("is refused if a segment with a valid head " .. what, function()
      local head = read(world.disk, segment(2), 0, 504)
      head = head:sub(1, change.at - 1) .. change.byte .. head:sub(change.at + 1)
      overwrite(world.disk, segment(2), 0, head .. ("<i8"):pack(types.hash(head)))
      assert.matches("^wal/0000000000000002%.wal at offset 0: the segment " .. what, refusal())
    end)
  end

  it("is refused if a segment in the middle is missing", function()
    world.disk:remove(segment(2))
    assert.matches("^wal/0000000000000002%.wal at offset 0: the segment is missing", refusal())
  end)

  it("is refused if the first segment is missing and no snapshot covers it", function()
    world.disk:remove(segment(1))
    assert.matches("^wal/0000000000000002%.wal at offset 0: entries between the newest snapshot and this " ..
      "segment are missing", refusal())
  end)

  it("is refused if two segments are swapped", function()
    world.disk:rename(segment(2), "wal/spare-99.wal")
    world.disk:rename(segment(1), segment(2))
    world.disk:rename("wal/spare-99.wal", segment(1))
    assert.matches("^wal/0000000000000001%.wal at offset 0: the head belongs to a different segment", refusal())
  end)

  it("is refused if a segment is replaced with a segment from a different log", function()
    local other = small()
    other.disk:close()
    other = wal_world.new { seed = 77 }
    for round = 1, 7 do
      other:append { term = round, commands = { ("y"):rep(round == 4 and 1800 or 500) } }
      other:sync()
      other:settle()
    end
    other:kill()
    local bytes = read(other.disk, segment(2), 0, 4096)
    other.disk:close()
    overwrite(world.disk, segment(2), 0, bytes)
    assert.matches("^wal/000000000000000[12]%.wal at offset %d+: ", refusal())
  end)

  it("is refused if it contains a file that does not belong to the log; the message says to move this file", function()
    for _, name in ipairs { "wal/notes.txt", "wal/1.wal", "wal/spare-01.wal", "wal/000000000000000A.wal" } do
      world.disk:open(name, "create"):close()
      assert.equal(name .. ": this file does not belong to the log; move it elsewhere", refusal())
      world.disk:remove(name)
    end
  end)

  it("is cleaned of spare segments that are incomplete or too small", function()
    local file <close> = world.disk:open("wal/filling-7.tmp", "create")
    file:write(0, "abc")
    local short <close> = world.disk:open("wal/spare-8.wal", "create")
    short:write(0, "abc")
    assert.is_true(opens_as(world.disk, world.now))
    local report = wal.scan(world.disk)
    assert.same({}, report.fillings)
    for _, number in ipairs(report.spares) do assert.not_equal(8, number) end
  end)
end)

describe("a reused segment", function()
  it("has a new `segment_id`, even if the log starts with the same random seed each time", function()
    local world <close> = wal_world.new()
    local ids, renamed = {}, 0
    for round = 1, 40 do
      world:append { term = 1, commands = { ("r%d"):format(round):rep(200), ("s"):rep(800) } }
      world:sync()
      world:settle()
      world:record_snapshot(world.now.last)
      world:sync()
      world:settle()
      world:truncate_prefix(world.now.last)
      world:settle()
      if round % 3 == 0 then
        world:kill()
        assert.is_true(world:open())
        assert.is_true(world:adopt())
      end
      for _, head in ipairs(wal.scan(world.disk).heads) do
        assert.is_true(ids[head.segment_id] == nil or ids[head.segment_id] == head.sequence)
        ids[head.segment_id] = head.sequence
      end
      renamed = world.disk:calls("rename")
    end
    assert.is_true(renamed > 30)
    assert.is_true(world.w:first_index() > 70)
  end)

  it("does not return a valid batch from its previous use", function()
    local world <close> = wal_world.new()
    world:append { term = 1, commands = { ("old"):rep(300) } }
    world:sync()
    world:settle()
    world:kill()
    -- Keep the old batch, but replace the head of the segment with a head that has a different `segment_id`.
    local old = read(world.disk, segment(1), 512, 3584)
    local other = wal_world.new { seed = 5 }
    other:kill()
    local head = read(other.disk, segment(1), 0, 512)
    other.disk:close()
    overwrite(world.disk, segment(1), 0, head .. old)
    assert.is_true(opens_as(world.disk, wal_world.model()))
  end)
end)

describe("a valid batch in the wrong place", function()
  it("is treated as damage if it replaces the last batch", function()
    local world <close> = wal_world.new()
    for vote = 1, 2 do
      world:save { term = 1, voted_for = vote }
      world:sync()
      world:step()
    end
    world:kill()
    local batches = wal.scan(world.disk).batches
    assert.equal(batches[1].bytes, batches[2].bytes)
    overwrite(world.disk, segment(1), batches[2].offset, read(world.disk, segment(1), batches[1].offset, 40))
    local w, status, message = wal_world.open(world.disk)
    assert.same({ nil, "corrupt" }, { w, status })
    assert.matches(("at offset %d: a batch is damaged"):format(batches[2].offset), message)
  end)

  it("is treated as damage if it replaces a batch in the middle", function()
    local world <close> = wal_world.new()
    for vote = 1, 3 do
      world:save { term = 1, voted_for = vote }
      world:sync()
      world:step()
    end
    world:kill()
    local batches = wal.scan(world.disk).batches
    overwrite(world.disk, segment(1), batches[2].offset, read(world.disk, segment(1), batches[1].offset, 40))
    local w, status = wal_world.open(world.disk)
    assert.same({ nil, "corrupt" }, { w, status })
  end)
end)

describe("a forged segment", function()
  local HARD_STATE <const>, SEAL <const> = ("<BI8I8"):pack(1, 1, 0), "\5"

  for _, case in ipairs {
    { "a record of an unknown type", "\99", "a valid batch contains a malformed record" },
    { "an incomplete record", HARD_STATE:sub(1, -2), "a valid batch contains a malformed record" },
    { "a record after the seal", SEAL .. HARD_STATE, "a record follows the seal" },
    { "a record before the seal", SEAL, "the seal is not alone in its batch" },
    { "only zeros", ("\0"):rep(255), "a valid batch contains a malformed record", before = "" },
  } do
    local title <const>, records <const>, why <const> = table.unpack(case)
    it("is refused if a batch with a correct checksum has " .. title, function()
      local world <close> = wal_world.new()
      world:kill()
      local head <const> = read(world.disk, segment(1), 0, 512)
      local segment_id <const> = ("<i8"):unpack(head, 9)
      -- Above 240 bytes, XXH3-64 is the low half of XXH3-128.
      local payload <const> = (case.before or HARD_STATE:rep(15)) .. records
      local checked <const> = ("<I4I4c8"):pack(#payload, segment_id & 0xffffffff, head:sub(-8)) .. payload
      local batch <const> = ("<i8"):pack(tonumber(types.hash_hex(checked, segment_id):sub(17), 16)) .. checked
      overwrite(world.disk, segment(1), #head, batch)
      local w, status, message = wal_world.open(world.disk)
      assert.same({ nil, "corrupt" }, { w, status })
      assert.matches(("at offset %d: %s"):format(#head + #batch - #records, why), message, 1, true)
    end)
  end

  -- The batches with a wrong length also have a wrong checksum.
  it("is reported as torn if a batch has a wrong length", function()
    local world <close> = wal_world.new()
    world:kill()
    local tag = read(world.disk, segment(1), 8, 4) -- the lower half of the segment's `segment_id`
    for _, bytes in ipairs { 0xffffffff, 0x7fffffff, 3561, 3560, 0 } do
      local claim = ("<I8I4c4I8"):pack(1, bytes, tag, 2)
      overwrite(world.disk, segment(1), 512, claim)
      local report = wal.scan(world.disk)
      assert.equal("torn", report.verdict)
      assert.is_true(report.cut_bytes <= 3584)
    end
  end)

  it("is reported as damaged if it is larger than 1 GiB #long", function()
    local directory = os.tmpname()
    os.remove(directory)
    local real <close> = disk.open(directory, "make")
    real:make_directory("wal")
    do
      local file <close> = real:open(segment(1), "create")
      file:truncate((1 << 30) + 1)
    end
    local report = wal.scan(real)
    real:remove(segment(1))
    os.execute(("rm -r '%s'"):format(directory))
    assert.equal("damaged", report.verdict)
    assert.equal("the file is too large for a segment", report.what)
  end)
end)
