-- Pins the command level 5, which has the commands for Consul's API. Once this level is released, the encodings and the
-- snapshot in this file must never change.
local kvsm = require "native.kvsm"
local types = require "native.types"

local function encode(op, format, ...)
  return ("<BBI2i8"):pack(1, op, 0, 0) .. ("<" .. format):pack(...)
end

local function id(digit) return string.char(digit * 17):rep(16) end
local function uuid(digit) return (("xxxxxxxx-xxxx-xxxx-xxxx-xxxxxxxxxxxx"):gsub("x", ("%x"):format(digit))) end

local function session(digit, ttl_ms, delay_ms, deletes_keys, name)
  return ("<c16 i8i8i8 I4i8B s4s4s4"):pack(id(digit), 0, 0, 0, ttl_ms, delay_ms, deletes_keys, name, "n1", "10s")
end

local function op(verb, key, value, flags, index, holder)
  return ("<Bi8i8 s4s4s4"):pack(verb, flags or 0, index or 0, holder and uuid(holder) or "", key, value or "")
end

local function txn(...) return encode(19, "s4", table.concat { ... }) end

-- Has each operation and each verb of level 5.
local LOG <const> = {
  encode(7, "I4", 5), -- level
  encode(20, "s4", session(10, 10000, 15000, 0, 'a "name"')), -- session_create
  ("<BBI2i8 i8B s4"):pack(2, 20, 0, 0, 7, 0, session(11, 20000, 0, 1, "")), -- with a token
  encode(20, "s4", session(12, 10000, 2000, 0, "")),
  encode(20, "s4", session(13, 10000, 90000, 1, "")),
  txn(op(1, "set", "1", -1), op(2, "cas", "\xff"), op(1, "t/1"), op(1, "d1"), op(1, "d2")), -- set, cas
  txn(op(3, "held", "v", 5, 0, 10), op(3, "free", "v", 0, 0, 10), op(4, "free", "w", 0, 0, 10)), -- lock, unlock
  txn(op(3, "released", "v", 0, 0, 12), op(3, "deleted", "v", 0, 0, 13)),
  txn(op(8, "set"), op(9, "none"), op(10, "t/"), op(11, "set", "", 0, 6), op(12, "held", "", 0, 0, 10), op(13, "none"),
    op(5, "d1"), op(6, "d2", "", 0, 6), op(7, "t/")), -- the reads, the checks and the deletions
  txn(op(1, "set", "1", -1)), -- identical
  txn(op(1, "never"), op(8, "none")), -- fails
  encode(10, "I4", 1000), -- time
  encode(21, "s4", id(10)), -- session_renew
  encode(22, "s4", id(12)), -- session_destroy
  encode(22, "s4", id(13)),
}

local SNAPSHOT <const> = [[
{"format":"kvserver-snapshot","version":2,"last_index":15,"level":5,"cluster":"0000000000000000"]] .. [[
,"members_index":0,"members":[]}
{"time_ms":1000}
{"session":"aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa","created":2,"deadline_ms":21000,"ttl_ms":10000,]] .. [[
"delay_ms":15000,"ttl":"10s","name":"a \"name\"","node":"n1"}
{"session":"bbbbbbbb-bbbb-bbbb-bbbb-bbbbbbbbbbbb","created":3,"deadline_ms":40000,"ttl_ms":20000,]] .. [[
"delay_ms":0,"ttl":"10s","name":"","node":"n1","token":7,"deletes_keys":true}
{"delayed":"deleted","until_ms":61000}
{"delayed":"released","until_ms":3000}
{"key":"cas","value_base64":"/w==","created":6,"modified":6}
{"key":"free","value":"w","created":7,"modified":7,"lock_index":1}
{"key":"held","value":"v","created":7,"modified":7,"flags":5,"lock_index":1,]] .. [[
"session":"aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"}
{"key":"released","value":"v","created":8,"modified":14,"lock_index":1}
{"key":"set","value":"1","created":6,"modified":6,"flags":18446744073709551615}
{"keys":5,"clients":0,"last_index":15,"digest":"338637c43705c22050ed65b0ead0f70e"}
]]

local function apply_log()
  local sm <const> = kvsm.new()
  for index, bytes in ipairs(LOG) do sm:apply(index, bytes) end
  return sm
end

describe("level 5", function()
  it("keeps the encodings of its commands", function()
    for _, bytes in ipairs(LOG) do assert.equal(bytes, types.encode_command((assert(types.decode_command(bytes))))) end
  end)

  it("keeps the effect of its commands, the text of its snapshots and its digest", function()
    local applied <close> = apply_log()
    assert.equal(SNAPSHOT, applied:snapshot())
  end)

  it("continues from a snapshot as it does from the log", function()
    local applied <close> = apply_log()
    local restored <close> = kvsm.new()
    assert(restored:restore(SNAPSHOT, 7))
    for index = #LOG + 1, #LOG + 62 do
      assert.same(applied:stats(), restored:stats())
      for _, sm in ipairs { applied, restored } do sm:apply(index, { op = "time", elapsed_ms = 1000 }) end
    end
    assert.not_matches("session", restored:snapshot())
    assert.not_matches("delayed", restored:snapshot())
  end)

  it("refuses a snapshot in which any byte after the header is changed #long", function()
    local sm <close> = kvsm.new()
    for at = SNAPSHOT:find "\n", #SNAPSHOT do
      for _, bit in ipairs { 1, 32 } do
        local changed <const> = SNAPSHOT:sub(1, at - 1) .. string.char(SNAPSHOT:byte(at) ~ bit) .. SNAPSHOT:sub(at + 1)
        assert(not sm:restore(changed), changed)
      end
    end
  end)

  it("refuses a command that is cut short", function()
    for _, bytes in ipairs(LOG) do
      for len = 0, #bytes - 1 do assert(not types.decode_command(bytes:sub(1, len))) end
    end
  end)
end)
