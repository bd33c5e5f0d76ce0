-- Pins the released command level 2. Data directories and running members of that version exist, so the encodings and
-- the snapshot in this file must never change. A program with level 2 has made the snapshot from this log.
local kvsm = require "native.kvsm"
local types = require "native.types"

local SHARED <const> = -1 -- LEASE_SHARED

local function encode(op, client_id, format, ...)
  return ("<BBI2i8"):pack(1, op, #client_id, #client_id) .. client_id .. ("<" .. format):pack(...)
end

-- Has each operation of level 2, except `members`, whose encoding spec/types/members_spec.lua pins.
local LOG <const> = {
  encode(7, "", "I4", 2), -- level
  encode(11, "a", "i8", 9000), -- lease
  encode(14, "b", "i8I4 i8s4s4 i8s4s4 i8s4s4 i8s4s4", 5000, 4, SHARED, "m1", "1", 2, "m2", "2", 0, "m3", "3",
    SHARED, "m4", "4"), -- mput with a TTL
  encode(14, "c", "i8I4 i8s4s4", 0, 1, 2, "m5", "5"), -- mput with an existing lease
  encode(15, "d", "Bi8i8i8 s4s4", 2, 0, 0, 7000, "t1", "v"), -- put of a missing key, with a TTL
  encode(15, "", "Bi8i8i8 s4s4", 0, 0, 0, 500, "t2", "v"),
  encode(10, "", "I4", 1000), -- time; t2 expires
  encode(12, "e", "i8", 2), -- renew
  encode(11, "", "i8", 500),
  encode(13, "f", "i8", 9), -- release
  encode(4, "g", "I4 s4s4 s4s4 s4s4", 3, "k1", "1", "k2", "2", "k3", "3"), -- mput
  encode(1, "h", "s4s4", "k4", "\xff"), -- put
  encode(2, "i", "s4", "k1"), -- delete
  encode(3, "j", "s4s4s4", "k2", "other", "v"), -- cas
  encode(5, "k", "I4 s4", 1, "k2"), -- mdelete
  encode(8, "l", "Bi8B s4", 2, 1, 2, "k3"), -- delete with a condition
  encode(9, "m", "BI4 BBi8s4s4 BBi8s4s4 BBi8s4s4", 1, 3, 0, 2, 11, "k3", "", 1, 0, 0, "k3", "t",
    2, 2, 0, "k3", ""), -- txn
  encode(9, "n", "BI4 BBi8s4s4", 0, 1, 0, 1, 0, "k1", ""), -- txn with a false condition
}

local SNAPSHOT <const> = [[
{"format":"kvserver-snapshot","version":2,"last_index":18,"level":2,"cluster":"0000000000000000"]] .. [[
,"members_index":0,"members":[]}
{"time_ms":1000}
{"lease":2,"deadline_ms":10000,"ttl_ms":9000}
{"lease":3,"deadline_ms":5000,"ttl_ms":5000,"ends_with_keys":true}
{"lease":5,"deadline_ms":7000,"ttl_ms":7000,"ends_with_keys":true}
{"key":"k3","value":"t","created":11,"modified":17}
{"key":"k4","value_base64":"/w==","created":12,"modified":12}
{"key":"m1","value":"1","created":3,"modified":3,"lease":3}
{"key":"m2","value":"2","created":3,"modified":3,"lease":2}
{"key":"m3","value":"3","created":3,"modified":3}
{"key":"m4","value":"4","created":3,"modified":3,"lease":3}
{"key":"m5","value":"5","created":4,"modified":4,"lease":2}
{"key":"t1","value":"v","created":5,"modified":5,"lease":5}
{"client_id":"a","last_seq":1,"last_index":2,"reply":{"ok":true}}
{"client_id":"b","last_seq":1,"last_index":3,"reply":{"ok":true}}
{"client_id":"c","last_seq":1,"last_index":4,"reply":{"ok":true}}
{"client_id":"d","last_seq":1,"last_index":5,"reply":{"ok":true}}
{"client_id":"e","last_seq":1,"last_index":8,"reply":{"ok":true}}
{"client_id":"f","last_seq":1,"last_index":10,"reply":{"ok":true,"deleted":0}}
{"client_id":"g","last_seq":1,"last_index":11,"reply":{"ok":true}}
{"client_id":"h","last_seq":1,"last_index":12,"reply":{"ok":true}}
{"client_id":"i","last_seq":1,"last_index":13,"reply":{"ok":true,"deleted":1}}
{"client_id":"j","last_seq":1,"last_index":14,"reply":{"ok":false,"err_code":"cas_failed"}}
{"client_id":"k","last_seq":1,"last_index":15,"reply":{"ok":true,"deleted":1}}
{"client_id":"l","last_seq":1,"last_index":16,]] .. [[
"reply":{"ok":false,"err_code":"condition_failed","modified":11}}
{"client_id":"m","last_seq":1,"last_index":17,"reply":{"ok":true,"succeeded":true}}
{"client_id":"n","last_seq":1,"last_index":18,]] .. [[
"reply":{"ok":false,"err_code":"condition_failed","condition":0,"modified":0}}
{"keys":8,"clients":14,"last_index":18,"digest":"0fdf2c24c07f58cc6859fc0cef6e8b2f"}
]]

local function apply_log()
  local sm <const> = kvsm.new()
  for index, bytes in ipairs(LOG) do sm:apply(index, (assert(types.decode_command(bytes)))) end
  return sm
end

describe("the released level 2", function()
  it("keeps the encodings of its commands", function()
    for _, bytes in ipairs(LOG) do assert.equal(bytes, types.encode_command((assert(types.decode_command(bytes))))) end
  end)

  it("keeps the effect of its commands, the text of its snapshots and its digest", function()
    local applied <close> = apply_log()
    local restored <close> = kvsm.new()
    assert.equal(SNAPSHOT, applied:snapshot())
    assert(restored:restore(SNAPSHOT))
    assert.same(applied:stats(), restored:stats())
  end)

  it("has granted leases that a retry still returns after the level has risen", function()
    local sm <close> = apply_log()
    sm:apply(#LOG + 1, { op = "level", level = 3 })
    for retry, index in ipairs { 2, 3, 5 } do
      local result <const> = sm:apply(#LOG + 1 + retry, types.decode_command(LOG[index]))
      assert.same({ "same", index }, { result.replay, result.lease })
    end
  end)
end)
