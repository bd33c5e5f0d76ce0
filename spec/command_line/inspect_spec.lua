local child = require "spec.support.child"
local directories = require "spec.support.directory"
local disk = require "native.disk"
local inspector = require "kvserver.tools.inspect.directory"
local json = require "kvserver.json"
local kvsm = require "native.kvsm"
local snapshots = require "native.snapshots"
local types = require "native.types"
local uv = require "luv"
local wal = require "native.wal"

local FORMAT <const> = '{"format":2,"id":"n2","number":"000000000000000b","starts":3,"fixed_leader":""}\n'
local SEGMENT_BYTES <const> = 4096

-- ---- creating the data directory of a node ----

local home, directory, d -- a temporary directory, its path, and a disk object for this path

local function put(name, bytes)
  local file <close> = assert(d:open(name, "create"))
  assert(file:write(0, bytes))
end

local function overwrite(name, offset, bytes)
  local file <close> = assert(d:open(name, "write"))
  assert(file:write(offset, bytes))
end

local function commands(term, first, count, bytes)
  local entries = {}
  for position = 1, count do
    entries[position] = { index = first + position - 1, term = term, command = ("x"):rep(bytes) }
  end
  return entries
end

-- Returns an encoded command that contains a configuration. `numbers` maps each member's id to its disk number.
local function configuration(cluster, numbers)
  local ids, parts = {}, {}
  for id in pairs(numbers) do ids[#ids + 1] = id end
  table.sort(ids)
  for _, id in ipairs(ids) do
    parts[#parts + 1] = string.pack("<I8I8I8I8I1s1s1I2", numbers[id], 1, 1, 1, id == "n3" and 2 or 1, id,
      "host", 7000)
  end
  return types.encode_command {
    op = "members", value = string.pack("<I8I1", cluster, #ids) .. table.concat(parts),
  }
end

local function write_log(jobs)
  local w <close> = assert(wal.open(d, { segment_bytes = SEGMENT_BYTES }))
  for number, job in ipairs(jobs) do
    job(w)
    assert(w:sync(number))
    while w:step() or w:step_spare() do end
  end
  assert.is_nil(w:failure())
end

-- Writes a log of two segments. The first has a hard state and entries 1 to 3; the second has entries 4 and 5.
local function small_log()
  write_log {
    function(w)
      assert(w:save { term = 2, voted_for = 3 })
      assert(w:append(commands(1, 1, 2, 600)))
      assert(w:append(commands(2, 3, 1, 600)))
    end,
    function(w) assert(w:append(commands(2, 4, 2, 1000))) end,
  }
end

local function snapshot_of(index, keys)
  local sm <close> = kvsm.new()
  for position = 1, keys do
    sm:apply(position, { op = "put", client_id = "c", seq = position, key = ("k%03d"):format(position), value = "v" })
  end
  sm:apply_noop(index)
  return sm:snapshot()
end

local function save_snapshot(index, term, keys)
  local store <close> = assert(snapshots.open(d))
  assert(store:save(index, term, snapshot_of(index, keys)))
end

before_each(function()
  home = directories.new()
  directory = home.path
  d = assert(disk.open(directory))
  put("FORMAT", FORMAT)
end)
after_each(function()
  d:close()
  home:remove()
end)

-- ---- running --inspect ----

local function inspect(...)
  return child.run { "--inspect", directory, ... }
end

local function report(code)
  local result = inspect "--json"
  assert.equal(code, result.code, result.stderr)
  assert.equal("", result.stderr)
  local decoded = assert(json.decode(result.stdout))
  assert.equal(code == 0, decoded.ok)
  return decoded
end

-- Inspects the directory in this process, and returns the report.
local function look()
  return (assert(inspector.look(directory)))
end

-- Returns the only problem of the report. Fails if the report has none or several.
local function problem()
  local problems = look().problems
  assert.equal(1, #problems, table.concat(problems, "\n"))
  return problems[1]
end

describe("kvserver --inspect", function()
  it("reports the log of a directory: its segments, its records and its final state", function()
    small_log()
    local found = report(0)
    assert.same({ "n2", "000000000000000b", 3 }, { found.format.id, found.format.number, found.format.starts })
    local log = found.log
    assert.same({ "whole", 1, 5, 2, 0 },
      { log.verdict, log.first_index, log.last_index, log.last_term, log.snapshot_index })
    assert.same({ term = 2, voted_for = "0000000000000003" }, log.hard_state)
    assert.equal(2, #log.segments)
    local first, second = log.segments[1], log.segments[2]
    assert.same({ "wal/0000000000000001.wal", 1, 1, 0, 1, 3, 3 }, { first.file, first.sequence, first.first_index,
      first.previous_term, first.batches, first.records, first.entries })
    assert.same({ "wal/0000000000000002.wal", 4, 2, 1, 2 },
      { second.file, second.first_index, second.previous_term, second.batches, second.entries })
    assert.same({ term = 2, voted_for = "0000000000000003" }, second.hard_state)
    assert.matches("^" .. ("%x"):rep(16) .. "$", first.segment_id)
    assert.not_equal(first.segment_id, second.segment_id)
    local kinds = {}
    for position, record in ipairs(found.records) do kinds[position] = record.type end
    assert.same({ "hard_state", "entries", "entries", "entries" }, kinds)
    local entries = found.records[4]
    assert.same({ 2, 4, 5, 2, 2, 2 }, { entries.sequence, entries.first_index, entries.last_index, entries.first_term,
      entries.last_term, entries.count })
    assert.is_true(entries.bytes > 2000)
    assert.same({ 0, 0 }, { #found.problems, #found.snapshots })
  end)

  it("prints the report as text", function()
    small_log()
    save_snapshot(3, 2, 2)
    local result = inspect()
    assert.same({ 0, "" }, { result.code, result.stderr })
    for _, text in ipairs {
      "format 2, node n2, number 000000000000000b, 3 starts\n", "log: whole\n",
      "entries 1 to 5, last term 2; term 2, voted for 0000000000000003;",
      "wal/0000000000000001.wal: 4096 bytes, id ", "1 batch, 3 records, 3 entries\n",
      "hard_state term 2, voted for 0000000000000003\n", "entries    3, term 2, ", "entries    4 to 5, term 2, ",
      "snapshots: 1\n", "index 3, term 2, 2 keys, 1 client, digest ", "verdict: a node can start from this directory\n",
    } do
      assert.matches(text, result.stdout, 1, true)
    end
  end)

  it("shows the last configuration in the log, and the ids of the members in votes", function()
    write_log {
      function(w)
        assert(w:save { term = 1, voted_for = 0xa })
        assert(w:append { { index = 1, term = 1, command = configuration(5, { n1 = 0xa, n2 = 0xb }) } })
        assert(w:append { { index = 2, term = 1, command = configuration(5, { n1 = 0xa }) } })
        assert(w:delete_from(2))
        assert(w:append { { index = 2, term = 2, command = configuration(5, { n1 = 0xa, n2 = 0xb, n3 = 0xc }) } })
        assert(w:save { term = 3, voted_for = 0xc })
        assert(w:append { { index = 3, term = 3, command = configuration(5, { n1 = 0xa }) } })
        assert(w:delete_from(3))
      end,
    }
    local found <const> = report(0)
    assert.same({ "0000000000000005", "n3" }, { found.cluster, found.log.hard_state.voted_for })
    assert.same({ { id = "n1", address = "host:7000", role = "voter", number = "000000000000000a" },
      { id = "n2", address = "host:7000", role = "voter", number = "000000000000000b" },
      { id = "n3", address = "host:7000", role = "learner", number = "000000000000000c" } }, found.members)
    local text <const> = inspect().stdout
    assert.matches("\ncluster 0000000000000005: n1 at host:7000, n2 at host:7000, n3 at host:7000 (learner)\n", text, 1,
      true)
    assert.matches("hard_state term 1, voted for n1\n", text, 1, true)
    assert.matches("hard_state term 3, voted for n3\n", text, 1, true)
  end)

  it("shows the configuration of the newest snapshot if the log has none", function()
    local sm <close> = kvsm.new()
    sm:apply(1, types.decode_command(configuration(5, { n1 = 0xa, n2 = 0xb })))
    sm:apply_noop(3)
    local store <close> = assert(snapshots.open(d))
    assert(store:save(3, 2, sm:snapshot()))
    write_log { function(w)
      assert(w:reset(3, 2))
      assert(w:save { term = 2, voted_for = 0xb })
    end }
    local found <const> = report(0)
    assert.same({ "0000000000000005", 2, "n2" }, { found.cluster, #found.members, found.log.hard_state.voted_for })
  end)

  it("reports every kind of record", function()
    write_log {
      function(w)
        assert(w:append(commands(1, 1, 3, 10)))
        assert(w:delete_from(3))
        assert(w:record_snapshot(2, 1))
        assert(w:reset(40, 5))
      end,
    }
    local w = assert(wal.open(d, { segment_bytes = SEGMENT_BYTES }))
    assert(w:seal())
    save_snapshot(40, 5, 1)
    local found = report(0)
    local log, kinds = found.log, {}
    for position, record in ipairs(found.records) do kinds[position] = record.type end
    assert.equal("sealed", log.verdict)
    assert.same({ 41, 40, 40, 5 }, { log.first_index, log.last_index, log.snapshot_index, log.snapshot_term })
    assert.same({ "seal", "reset" }, { kinds[#kinds], kinds[#kinds - 1] })
    local text = inspect().stdout
    for _, line in ipairs {
      "entries    removes all entries from 3 on\n", "snapshot   index 2, term 1\n",
      "reset      index 40, term 5\n", "seal\n",
      "  no entries after the snapshot: last entry 40, last term 5; ",
    } do
      assert.matches(line, text, 1, true)
    end
  end)

  it("prints the last entry and term of the newest snapshot if the log ends earlier or has a lower term", function()
    save_snapshot(3, 1, 2)
    assert.matches("log: empty\n  the newest snapshot replaces the log: last entry 3, last term 1\n",
      inspect().stdout, 1, true)
    small_log()
    for _, case in ipairs { { 4, 3 }, { 40, 3 } } do
      save_snapshot(case[1], case[2], 2)
      assert.matches(("  the newest snapshot replaces the log: last entry %d, last term %d; term 2, "):format(
        case[1], case[2]), inspect().stdout, 1, true)
    end
  end)

  it("reports the last 100 records of a log by default, and all records with --records", function()
    write_log {
      function(w)
        for number = 1, 75 do
          assert(w:append(commands(1, number, 1, 10)))
          assert(w:save { term = number })
        end
      end,
    }
    local found = report(0)
    assert.same({ 100, 50, 150 }, { #found.records, found.log.records_left_out, found.log.records })
    assert.equal(75, found.records[100].hard_state.term)
    assert.equal(26, found.records[1].first_index)
    assert.matches("without the first 50; --records shows all", inspect().stdout, 1, true)
    local all = json.decode(inspect("--json", "--records").stdout)
    assert.same({ 150, 0 }, { #all.records, all.log.records_left_out })
    assert.equal(1, all.records[1].first_index)
  end)

  it("reports snapshots with the number of their keys and clients", function()
    save_snapshot(20, 2, 4)
    save_snapshot(30, 3, 7)
    local found = look().snapshots
    assert.same({ "snap/0000000000000014-0000000000000002.snap", 20, 2, 4, 1, true },
      { found[1].file, found[1].index, found[1].term, found[1].keys, found[1].clients, found[1].valid })
    assert.same({ 30, 3, 7 }, { found[2].index, found[2].term, found[2].keys })
    assert.matches(('"digest":"%s"}'):format(found[2].digest), snapshot_of(30, 7), 1, true)
    assert.not_equal(found[1].digest, found[2].digest)
  end)

  it("does not change the directory: it takes no lock, and does not delete temporary files", function()
    small_log()
    save_snapshot(3, 2, 2)
    put("snap/writing-7.tmp", "x")
    put("wal/filling-9.tmp", "x")
    local function all()
      local seen = {}
      for _, folder in ipairs { ".", "wal", "snap" } do
        for _, name in ipairs(d:list(folder)) do
          local about = uv.fs_stat(("%s/%s/%s"):format(directory, folder, name))
          seen[folder .. "/" .. name] = ("%d %d %d"):format(about.size, about.mtime.sec, about.mtime.nsec)
        end
      end
      return seen
    end
    local before = all()
    assert.equal(0, inspect().code)
    assert.same(before, all())
    assert.is_nil(before["./LOCK"])
  end)

  it("reports the pid of the process that uses the directory", function()
    small_log()
    assert.is_nil(look().in_use_by)
    assert(d:lock())
    assert.equal(uv.os_getpid(), report(0).in_use_by)
    assert.matches(("in use by process %d"):format(uv.os_getpid()), inspect().stdout, 1, true)
    d:close()
    d = assert(disk.open(directory))
    assert.is_nil(look().in_use_by)
  end)
end)

describe("kvserver --inspect of a damaged directory", function()
  it("reports where a starting node would truncate a torn last batch, and does not count this as a problem", function()
    small_log()
    local whole, records = inspector.look(directory)
    local last = records[#records]
    overwrite(whole.log.segments[2].file, last.offset + 100, "?")
    local log = report(0).log
    assert.same({ "torn", "wal/0000000000000002.wal", last.offset - 24 }, { log.verdict, log.file, log.offset })
    assert.is_true(log.cut_bytes > 2000)
    assert.equal(3, log.last_index)
    assert.matches(("log: torn: wal/0000000000000002.wal at offset %d; the next start will cut off"):format(
      last.offset - 24), inspect().stdout, 1, true)
  end)

  it("reports the damaged file, the offset, the reason and what to do, and exits with 4", function()
    small_log()
    overwrite("wal/0000000000000001.wal", 700, "?")
    local found = report(4)
    assert.same({ "damaged", "wal/0000000000000001.wal", 512 }, { found.log.verdict, found.log.file, found.log.offset })
    assert.equal("a batch is damaged, and later batches exist", found.log.reason)
    assert.matches("^wal/0000000000000001%.wal at offset 512: a batch is damaged, .*, move the data directory away",
      found.problems[1])
    assert.equal(1, #found.log.segments)
    local result = inspect()
    assert.equal(4, result.code)
    assert.matches("problem: wal/0000000000000001.wal at offset 512: ", result.stdout, 1, true)
    assert.matches("verdict: a node refuses this directory\n$", result.stdout)
  end)

  it("reports a missing log segment, and files that do not belong to a data directory", function()
    small_log()
    put("wal/notes.txt", "x")
    assert.equal("wal/notes.txt: this file does not belong to the log; move it elsewhere", problem())
    d:remove("wal/notes.txt")
    assert(d:make_directory("snap"))
    put("snap/notes.txt", "x")
    assert.equal("snap/notes.txt: this file is not a snapshot; move it elsewhere", problem())
    d:remove("snap/notes.txt")
    d:remove("wal/0000000000000001.wal")
    assert.matches("^wal/0000000000000002.wal at offset 0: entries between the newest snapshot and this segment are " ..
      "missing", problem())
  end)

  it("reports a snapshot that is damaged or truncated, or whose index does not match its name", function()
    local name <const> = "snap/000000000000001e-0000000000000003.snap"
    local text <const> = snapshot_of(30, 7)
    assert(d:make_directory("snap"))
    for _, case in ipairs {
      { (text:gsub('"k004","value":"v"', '"k004","value":"w"', 1)),
        "line 10: digest: does not match the content of the snapshot" },
      { text:sub(1, -2), "line %d+: the snapshot ends before its last line is complete" },
      { text:sub(1, 100), "line %d+: the snapshot ends before its last line is complete" },
      { "", "line 1: the snapshot ends before its last line is complete" },
      { snapshot_of(29, 7), "its content has index 29, but its name has index 30" },
    } do
      put(name, case[1])
      assert.matches(("^snap/000000000000001e%%-0000000000000003%%.snap: %s; keep the data"):format(case[2]), problem())
      local snapshot = look().snapshots[1]
      assert.is_false(snapshot.valid)
      d:remove(name)
    end
  end)

  it("reports two snapshots with the same index", function()
    assert(d:make_directory("snap"))
    for term = 2, 3 do put(("snap/%016x-%016x.snap"):format(9, term), snapshot_of(9, 1)) end
    assert.matches("^snap/0000000000000009%-0000000000000003.snap: there is another snapshot of the same", problem())
  end)

  it("reports a log whose snapshot is missing", function()
    small_log()
    save_snapshot(3, 2, 2)
    write_log { function(w) assert(w:record_snapshot(4, 2)) end }
    assert.matches("^the snapshot of index 4, term 2 is missing, but the log needs it", problem())
    save_snapshot(4, 2, 2)
    assert.is_true(look().ok)
  end)

  it("reports a FORMAT file that is missing or damaged, or has a different version", function()
    small_log()
    d:remove("FORMAT")
    assert.equal("FORMAT: missing", report(4).problems[1])
    for _, case in ipairs {
      { "{", "^FORMAT: Expected .*, move the data directory away" },
      { "[]", "^FORMAT: expected the fields format, id" },
      { '{"format":2}', "^FORMAT: expected the fields format, id, number and starts; keep" },
      { '{"format":2,"id":"n1","number":"?","starts":1}', "^FORMAT: expected the fields format, id" },
      { '{"format":2,"id":"n1","number":"0a"}', "^FORMAT: expected the fields format, id, number and starts" },
      { '{"format":1,"id":"n1","peers":[1]}', "^FORMAT: expected the fields format, id and peers" },
      { '{"format":3}', "^FORMAT: the directory has format 3, this version supports only 2" },
    } do
      put("FORMAT", case[1])
      assert.matches(case[2], problem())
      d:remove("FORMAT")
    end
  end)

  it("exits with 4 if the path does not exist, and reports a directory that is not a data directory", function()
    local result <const> = child.run { "--inspect", directory .. "/nothing", "--json" }
    assert.same({ 4, "" }, { result.code, result.stdout })
    assert.matches("^kvserver: /.*: the directory cannot be opened: %a", result.stderr)
    d:remove("FORMAT")
    put("holiday.jpg", "x")
    assert.equal("FORMAT: missing", problem())
    d:remove("holiday.jpg")
    assert.is_true(look().empty)
    assert.matches(": empty: no node has used it yet\n", inspect().stdout, 1, true)
  end)
end)

describe("--json and --records", function()
  it("are usage errors without --inspect", function()
    for _, flag in ipairs { "--json", "--records" } do
      local result = child.run { flag }
      assert.equal(2, result.code)
      assert.matches(flag .. ": expected together with --inspect", result.stderr, 1, true)
    end
  end)
end)
