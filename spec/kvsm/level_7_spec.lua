-- Pins the command level 7, which has the commands and the state for etcd's API. Once this level is released, the
-- encodings, the snapshot and the digest in this file must never change.
local etcd_txn = require "spec.support.etcd_txn"
local kvsm = require "native.kvsm"
local past = require "native.past"
local types = require "native.types"

local function txn(items) return ("<BBI2i8 s4"):pack(1, 24, 0, 0, items) end

local TXN <const> = txn("\0\0\0\2\1a\0" .. "\0\1\2\xac\2\1a\0" .. "\0\2\1\2\1a\0" .. "\0\3\3\0\1a\1x" .. "\0\4\0\0\1a\0"
  .. "\1\5\1\5\1a\0" .. "\1\5\0\0\1b\1v" .. "\1\5\0\0\1c\0" .. "\1\7\0\0\0\0" .. "\2\6\0\0\1a\1z")
local COMPACT <const> = ("<BBI2i8 i8"):pack(1, 25, 0, 0, 6)
local PUT <const> = { op = "put", key = "a", value = "old" }
local LOG <const> = {
  PUT, PUT, PUT, { op = "level", level = 7 }, { op = "lease", ttl_ms = 900 }, TXN,
  txn("\1\5\2\0\1a\3new" .. "\1\6\0\0\2b\0\1\xff"), COMPACT,
}

local SNAPSHOT <const> = [[
{"format":"kvserver-snapshot","version":2,"last_index":8,"level":7,"cluster":"0000000000000000"]] .. [[
,"members_index":0,"members":[],"since":4,"sessions_index":4,"last_change":7,"mark":6}
{"lease":5,"deadline_ms":900,"ttl_ms":900}
{"deletion":"Yw==","index":7}
{"key":"a","value":"new","created":1,"modified":7,"writes":4,"lease":5}
{"key":"b","value":"v","created":6,"modified":6}
{"keys":2,"clients":0,"last_index":8,"digest":"5f836f2335a8e0100f3aec160a1be988"}
]]

describe("level 7", function()
  it("keeps the encodings of its commands", function()
    assert.equal(COMPACT, types.encode_command { op = "compact", mark = 6 })
    assert.equal(TXN, types.encode_command(etcd_txn {
      { compare = "a", version = 2 }, { compare = "a", created = 300, is = "<" },
      { compare = "a", modified = 2, is = ">" }, { compare = "a", value = "x", is = "~=" },
      { compare = "a", lease = 0 }, { put = "a", keeps_value = true, lease = 5 }, { put = "b", value = "v" },
      { put = "c" }, { read = true }, { delete = "a", before = "z", otherwise = true },
    }))
  end)

  it("refuses items that are cut off, unknown, misplaced, out of order, or too many", function()
    local delete <const> = "\1\6\0\0\1a\0"
    assert(types.decode_command(txn(delete:rep(128))))
    for _, items in ipairs {
      delete:sub(1, -2), "\1\6\0\0\9a\0", "\3\6\0\0\1a\0", "\1\8\0\0\1a\0", "\0\0\4\0\1a\0", "\0\5\0\0\1a\0",
      "\1\0\0\0\1a\0", "\2\6\0\0\1a\0" .. delete, delete:rep(129),
    } do
      assert.is_nil((types.decode_command(txn(items))))
    end
  end)

  it("keeps the effect of its commands, the text of its snapshots and its digest", function()
    for restored_at = 0, #LOG do
      local sm <close> = kvsm.new()
      for index, command in ipairs(LOG) do
        assert.is_true(sm:apply(index, command).ok)
        if index == restored_at then assert(sm:restore(sm:snapshot())) end
      end
      assert.equal(SNAPSHOT, sm:snapshot())
      assert.same({ 7, 6, 6 }, { past.info(sm).last_change, past.info(sm).mark, sm:stats().bytes })
    end
  end)

  it("records one range of deleted keys for each part of a large deletion, and counts values in a part", function()
    local sm <close> = kvsm.new()
    sm:apply(1, { op = "level", level = 7 })
    for n = 1, 4096 + 600 do
      sm:apply(1 + n, { op = "put", key = ("k%04d"):format(n), value = ("x"):rep(n > 4096 and 2032 or 0) })
    end
    sm:apply(5000, etcd_txn { { delete = "k", before = "l" } })
    assert.matches('"deletion":"azQ2OTY=","from":"azQ2MDk="', sm:snapshot(), 1, true) -- k4609 to k4696
    assert.equal("c149cf619c4a06a7eb993bf6ceb67cc7", sm:stats().digest)
  end)

  it("refuses a snapshot in which any byte of what it adds is changed", function()
    local sm <close> = kvsm.new()
    assert(sm:restore(SNAPSHOT))
    for at = SNAPSHOT:find ',"last_change"', #SNAPSHOT do
      for _, bit in ipairs { 1, 32 } do
        local changed <const> = SNAPSHOT:sub(1, at - 1) .. string.char(SNAPSHOT:byte(at) ~ bit) .. SNAPSHOT:sub(at + 1)
        assert(not sm:restore(changed), changed)
      end
    end
  end)
end)
