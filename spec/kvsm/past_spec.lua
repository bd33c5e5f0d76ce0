-- Tests the previous entries of the history, and the reads that use them (src/kvsm/overlay.h).
local effort = require "spec.support.effort"
local etcd_txn = require "spec.support.etcd_txn"
local past = require "native.past"
local seeded = require "spec.support.seeded"
local state_machine = require "spec.support.state_machine"

local function machine(history_bytes)
  local sm <const>, apply <const> = state_machine.open { history_bytes = history_bytes }
  apply { op = "level", level = 7 }
  return sm, apply
end

local function put(key, value) return { op = "put", key = key, value = value } end

local function fill(count, value, ttl_ms)
  local entries <const> = {}
  for n = 1, count do entries[n] = { key = ("k%04d"):format(n), value = value, ttl_ms = ttl_ms } end
  return { op = ttl_ms and "mput_leased" or "mput", entries = entries }
end

local DELETE_ALL <const> = { op = "delete_prefix", prefix = "k", limit = 10000 }

describe("the previous entries", function()
  it("of a large deletion do not shorten the reach of a watch, or of reads of other keys", function()
    local sm <close>, apply = machine(4096)
    apply(fill(10, ("x"):rep(1000)))
    apply(put("a", "1"))
    apply(DELETE_ALL)
    apply(put("a", "2"))
    assert.same({ 3, 2, 4 }, { #sm:changes(2), past.info(sm).start, past.info(sm).past_start })
    assert.is_false(past.previous(sm, 3)[1])
    assert.same({ nil, "compacted" }, { past.read(sm, { at = 3 }) })
    assert.same({ "a=1 3 3 1 0" }, past.read(sm, { at = 3, before = "b" }).ascending)
  end)

  it("leave a change at most 17 bytes beside its key and value, even with a lease after a restore", function()
    local sm <close>, apply = machine(1 << 20)
    sm:apply_noop(1 << 47)
    for _ = 1, 3 do
      local before <const>, entries <const> = past.info(sm), past.read(sm, {}).ascending
      apply(fill(1000, "v", 900))
      assert.is_true(past.info(sm).bytes - before.bytes <= 1000 * (17 + #"k0001v"))
      assert.same(entries, past.read(sm, { at = before.last_change }).ascending)
    end
  end)

  it("are removed with their changes", function()
    local sm <close>, apply = machine(4096)
    for _ = 1, 2 do apply(put("a", "1")) end
    assert.is_true(past.info(sm).previous_bytes > 0)
    for n = 1, 5 do apply(put("k" .. n, ("x"):rep(1000))) end
    assert.equal(0, past.info(sm).previous_bytes)
  end)

  it("begin at the last change of a snapshot, even if it interrupts a command", function()
    local sm <close>, apply = machine(1 << 20)
    local other <close>, apply_other = machine(1 << 20)
    apply(fill(600, "v"))
    assert.is_nil(sm:apply_part(3, DELETE_ALL))
    for _ = 2, 5 do apply_other(put("a", "1")) end
    other:apply_noop(9)
    assert(sm:restore(other:snapshot()))
    apply(put("a", "2"))
    assert.same({ nil, 5 }, { sm:changes(4) })
    assert.same({ nil, "compacted" }, { past.read(sm, { at = 4 }) })
    assert.same({ "a=1 2 5 4 0" }, past.read(sm, { at = 5 }).ascending)
  end)

  it("are read from a future index on, although earlier changes come and go meanwhile", function()
    local sm <close>, apply = machine(1000)
    assert.same({ "a=100 2 100 99 0" }, past.previous(sm, 100, function()
      for index = 2, 101 do apply(put("a", tostring(index))) end
    end))
  end)
end)

describe("the key filter", function()
  it("is freed with the changes", function()
    local sm <close>, apply = machine(100000)
    local batch <const> = fill(1000, ("x"):rep(20))
    for _ = 0, 11 do apply(batch) end
    assert.same({ false, true }, { past.has_filter(sm, 1), past.has_filter(sm, 9) })
    apply(fill(1000, ("x"):rep(100)))
    assert.is_false(past.has_filter(sm, 11))
    for _ = 12, 13 do apply(batch) end
    assert.is_true(past.has_filter(sm, 13))
    assert(sm:restore(sm:snapshot()))
    assert.is_false(past.has_filter(sm, 13))
  end)

  it("does not lead a read into a command that is still being applied", function()
    local sm <close>, apply = machine(1 << 20)
    apply(fill(2000, "old"))
    apply(fill(600, ("x"):rep(100)))
    local parts = 0
    while not sm:apply_part(4, fill(2000, ("y"):rep(100))) do
      assert.equal("k1000=old 2 2 1 0", past.read(sm, { at = 2, first = "k1000", before = "" }).first)
      parts = parts + 1
    end
    assert.is_true(parts > 1)
  end)
end)

describe("a read at an index", function()
  it("takes several steps, and is exact or compacted if writes come between them", function()
    local sm <close>, apply = machine(1 << 20)
    apply(fill(2000, "old"))
    local expected <const> = past.read(sm, {}).ascending
    apply(DELETE_ALL)
    local found <const> = past.read(sm, { at = 2, meanwhile = function() apply(fill(2100, "new")) end })
    assert.same(expected, found.ascending)
    assert.is_true(found.steps >= 4)
    local function flood() apply(put("a", ("x"):rep(400000))) end
    assert.same({ nil, "compacted" }, { past.read(sm, { at = 2, meanwhile = flood }) })
  end)

  it("needs memory only once for each changed key of its range, and fails at the limit", function()
    local sm <close>, apply = machine(1 << 20)
    for _ = 1, 4 do apply(fill(1000, ("x"):rep(100))) end
    assert.equal(1000, past.read(sm, { at = 2, memory_bytes = 200000 }).count)
    assert.same({ nil, "memory" }, { past.read(sm, { at = 2, memory_bytes = 150000 }) })
    assert.equal(9, past.read(sm, { at = 2, before = "k0010", memory_bytes = 2000 }).count)
    assert.equal(1000, past.read(sm, { at = 5, memory_bytes = 0 }).count)
  end)

  local function has(range, key)
    return key == range.first and range.before == "" or key >= range.first and key < range.before
  end

  -- 5,000 keys make a tree of three levels.
  for _, size in ipairs { { keys = 12, bytes = 1000, rounds = 400 }, { keys = 5000, bytes = 20000, rounds = 60 } } do
    local tag <const> = effort.long_if(size.keys > 12)
    it(("agrees with a model of %d keys, in both directions%s"):format(size.keys, tag), seeded.run(function(random)
      local sm <close>, apply = machine(size.bytes)
      local LEASE <const> = apply({ op = "lease", ttl_ms = 900 }).lease
      local keys <const>, newest <const> = {}, {} -- each version of a key links to the `older` one
      local index, exact, compacted = LEASE + 1, 0, 0

      local function write(key, value, lease)
        local old <const> = newest[key].text and newest[key] or { created = index, writes = 0 }
        newest[key] = { index = index, created = old.created, writes = old.writes + 1, older = newest[key],
          text = value and ("%s=%s %d %d %d %d"):format(key, value, old.created, index, old.writes + 1, lease) }
      end
      local function random_range(width)
        local function bound(n) return ("k%04d"):format(n) .. random.pick { "", "", "\0", "\xff" } end
        local n <const> = random.int(0, #keys)
        return { first = bound(n), before = random.chance(15) and "" or bound(n + random.int(-1, width)) }
      end
      local function change()
        index = index + 1
        if random.chance(25) then
          local range <const> = random_range(#keys // 30 + 3)
          for _, key in ipairs(keys) do
            if has(range, key) and newest[key].text then write(key) end
          end
          return etcd_txn { { delete = range.first, before = range.before } }
        end
        local entries <const> = {}
        for at = 1, random.int(1, #keys // 50 + 3) do
          entries[at] = { key = random.pick(keys), value = tostring(index):rep(random.int(0, 20)) }
          entries[at].lease = random.chance(30) and LEASE or nil
          write(entries[at].key, entries[at].value, entries[at].lease or 0)
        end
        return { op = "mput_leased", entries = entries }
      end
      local function expect(read)
        local texts, first = {}, nil
        for _, key in ipairs(keys) do
          local version, is_shown = newest[key], has(read, key)
          while version.index > read.at do version = version.older end
          for _, range in ipairs(read.hidden) do -- these hide only the keys of the view
            if version == newest[key] and has(range, key) then is_shown = false end
          end
          if is_shown then texts[#texts + 1] = version.text end
          if is_shown and key == read.first then first = version.text end
        end
        return texts, first
      end

      for n, entry in ipairs(fill(size.keys, "v").entries) do
        keys[n], newest[entry.key] = entry.key, { index = 0 }
        write(entry.key, "v", 0)
      end
      apply(fill(size.keys, "v"))
      for _ = 1, size.rounds do
        assert.is_true(apply(change()).ok)
        local read <const> = random.chance(20) and { first = "", before = "\xff" } or random_range(#keys // 2)
        read.at = random.int(math.max(1, past.info(sm).past_start - 4), index)
        read.hidden = random.chance(30) and { random_range(#keys // 4), random_range(3) } or {}
        local found <const>, why <const> = past.read(sm, read)
        if found then
          local texts <const>, first <const> = expect(read)
          local reversed <const> = {}
          for at = 1, #texts do reversed[at] = texts[#texts + 1 - at] end
          assert.same({ table.concat(texts, "\n"), table.concat(reversed, "\n"), #texts, first },
            { table.concat(found.ascending, "\n"), table.concat(found.descending, "\n"), found.count, found.first })
          exact = exact + 1
        else
          assert.is_true(why == "compacted" and read.at < past.info(sm).past_start)
          compacted = compacted + 1
        end
      end
      assert.is_true(exact > size.rounds // 3 and compacted > 0)
    end))
  end
end)
