-- Pins what the command level 6 adds to the state for Consul's API. Once this level is released, the snapshot and the
-- digest in this file must never change.
local kvsm = require "native.kvsm"
local state_machine = require "spec.support.state_machine"

local SESSION <const> = ("<c16 i8i8i8 I4i8B s4s4s4"):pack(("\xaa"):rep(16), 0, 0, 0, 0, 0, 0, "", "n1", "")

local LOG <const> = {
  { op = "put", key = "early", value = "" }, { op = "delete", key = "early" }, { op = "level", level = 6 },
  ("<BBI2i8 s4"):pack(1, 20, 0, 0, SESSION), -- session_create without a TTL
  { op = "put", key = "late", value = "" }, { op = "delete", key = "late" }, { op = "delete", key = "never" },
}

local SNAPSHOT <const> = [[
{"format":"kvserver-snapshot","version":2,"last_index":7,"level":6,"cluster":"0000000000000000"]] .. [[
,"members_index":0,"members":[],"since":3,"sessions_index":4}
{"session":"aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa","created":4,"deadline_ms":0,"ttl_ms":0,]] .. [[
"delay_ms":0,"ttl":"","name":"","node":"n1"}
{"deletion":"bGF0ZQ==","index":6}
{"keys":0,"clients":0,"last_index":7,"digest":"48a05cdb0467981ad22bf2035df235b3"}
]]

describe("level 6", function()
  it("keeps the effect of its commands, the text of its snapshots and its digest", function()
    local sm <close> = kvsm.new()
    for index, command in ipairs(LOG) do sm:apply(index, command) end
    assert.equal(SNAPSHOT, sm:snapshot())
  end)

  it("refuses a snapshot in which any byte of what it adds is changed", function()
    local sm <close> = kvsm.new()
    assert(sm:restore(SNAPSHOT))
    for at = SNAPSHOT:find ',"since"', #SNAPSHOT do
      for _, bit in ipairs { 1, 32 } do
        local changed <const> = SNAPSHOT:sub(1, at - 1) .. string.char(SNAPSHOT:byte(at) ~ bit) .. SNAPSHOT:sub(at + 1)
        assert(not sm:restore(changed), changed)
      end
    end
  end)

  it("refuses a snapshot with a deletion after a key", function()
    local sm <close> = kvsm.new()
    local text <const> = SNAPSHOT:gsub('{"deletion"', '{"key":"k","value":"","created":1,"modified":1}\n%0')
    assert.matches("^line 4: deletion: expected .* before the first key", select(2, sm:restore(text)))
  end)

  it("joins the range of a large deletion with the earlier ranges that overlap it", function()
    local sm <close>, apply = state_machine.open()
    local filler <const> = {} -- after 4,096 keys, a deletion records ranges
    for n = 1, 4096 do filler[n] = { key = "a" .. n, value = "" } end
    -- Deletes two keys as one range. Returns the last range in the snapshot, and its distance from the last index.
    local function delete(first, last)
      apply { op = "mput", entries = filler }
      apply { op = "mput", entries = { { key = first, value = "" }, { key = last, value = "" } } }
      assert.equal(4098, apply({ op = "delete_prefix", prefix = "", limit = 10000 }).deleted)
      assert(sm:restore(sm:snapshot())) -- a snapshot with ranges that overlap is refused
      local to, from, index = sm:snapshot():match '.*{"deletion":"(.-)","from":"(.-)","index":(%d+)'
      return { from, to, sm:stats().last_applied - index }
    end
    apply { op = "level", level = 7 }
    assert.same({ "bQ==", "cA==", 0 }, delete("m", "p"))
    assert.same({ "bQ==", "cA==", 0 }, delete("n", "o")) -- m to p
    assert.same({ "cg==", "dA==", 0 }, delete("r", "t"))
    assert.same({ "bQ==", "dA==", 0 }, delete("p", "r")) -- m to t
  end)

  it("joins the same ranges of deleted keys, whether it continues from a snapshot or from the log", function()
    local applied <close> = kvsm.new()
    local restored <close> = kvsm.new()
    local index = 1
    applied:apply(index, { op = "level", level = 6 })
    for n = 1, 9000 do
      if n % 3000 == 1 then
        assert.is_true(#applied:snapshot() <= applied:snapshot_bytes_max())
        assert(restored:restore(applied:snapshot()))
      end
      local key <const> = ("%s%x"):format(("é"):rep(n % 3 * 64), n * 2654435761 % (1 << 32))
      for _, command in ipairs { { op = "put", key = key, value = "" }, { op = "delete", key = key } } do
        index = index + 1
        for _, sm in ipairs { applied, restored } do sm:apply(index, command) end
      end
    end
    assert.equal(applied:snapshot(), restored:snapshot())
    assert.matches('"from"', applied:snapshot())
    assert.equal("2506034b5f7325cdddd26e9a6304b6de", applied:stats().digest)
  end)

  it("joins ranges that have more than 256 branches, because one range spans two first bytes", function()
    local sm <close>, apply = state_machine.open()
    local function put(key) apply { op = "put", key = key, value = "" } end
    apply { op = "level", level = 6 }
    for n = 1, 4400 do put("a\u{10ffff}" .. n) end
    put "b\1"
    apply { op = "delete_prefix", prefix = "", limit = 10000 }
    for n = 1, 16 do
      for code = 2, 127 + 30 do
        for _, first in ipairs { "a", "b" } do
          local key <const> = first .. utf8.char(code < 128 and code or (code - 126) * 64) .. n
          put(key)
          apply { op = "delete", key = key }
        end
      end
    end
    assert.is_true(select(2, sm:snapshot():gsub('"deletion"', "")) <= 4096)
    assert(sm:restore(sm:snapshot()))
  end)
end)
