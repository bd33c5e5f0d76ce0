-- Tests additions to counters in the state machine (src/kvsm/apply/kvsm_add.c).
local kvsm = require "native.kvsm"
local state_machine = require "spec.support.state_machine"
local types = require "native.types"

local MIN <const>, MAX <const> = math.mininteger, math.maxinteger

describe("an add", function()
  local sm, apply
  before_each(function()
    sm, apply = state_machine.open { history_bytes = 65536 }
    apply { op = "level", level = 5 }
  end)
  after_each(function() sm:close() end)

  local function add(command)
    command.op, command.key = "add", command.key or "n"
    local result <const> = apply(command)
    return result.sum or result.err_code
  end

  it("begins at 0, and stores the sum as decimal text", function()
    assert.same({ 1, 6, -4, -4, 0 }, { add {}, add { by = 5 }, add { by = -10 }, add { by = 0 }, add { by = 4 } })
    assert.same({ "0", 2, 6 }, { sm:get "n" })
  end)

  it("reaches both ends of 64 bits, and goes no further", function()
    assert.same({ MAX, "out_of_range", -1, "out_of_range" },
      { add { by = MAX }, add {}, add { by = MIN }, add { by = MIN } })
    assert.same({ MIN, "out_of_range" }, { add { by = MIN + 1 }, add { by = -1 } })
    assert.equal("-9223372036854775808", (sm:get "n"))
  end)

  it("allows a sum at a bound, and changes nothing beyond it", function()
    assert.equal("out_of_range", add { by = -1, min = 0, ttl_ms = 500 })
    assert.same({ 0, 0 }, { sm:stats().keys, sm:leases().leases })
    assert.same({ 2, "out_of_range", 0 }, { add { by = 2, max = 2 }, add { max = 2 }, add { by = -2, min = 0 } })
  end)

  it("refuses a value that is not the plain form of a 64-bit integer", function()
    for _, value in ipairs {
      "", "-", "x", "1.0", "1e3", " 1", "1\n", "+1", "01", "-0", "1\0", "9223372036854775808", "-9223372036854775809",
    } do
      local modified <const> = apply { op = "put", key = "n", value = value }.modified
      assert.equal("not_a_number", add {})
      assert.same({ value, 2, modified }, { sm:get "n" })
    end
  end)

  it("sets a TTL only on a key that it creates, and never extends it", function()
    add { ttl_ms = 1000 }
    apply { op = "put", key = "permanent", value = "1" }
    apply { op = "time", elapsed_ms = 900 }
    assert.same({ 2, 3, 2 }, { add { ttl_ms = 1000 }, add {}, add { key = "permanent", ttl_ms = 500 } })
    apply { op = "txn", ["then"] = { { add = "n", ttl_ms = 1000 }, { add = "new", ttl_ms = 700 } } }
    assert.equal(2, sm:leases().leases)
    apply { op = "time", elapsed_ms = 101 }
    assert.same({ permanent = "2", new = "1" }, sm:mget { "n", "permanent", "new" })
    apply { op = "time", elapsed_ms = 600 }
    assert.same({ permanent = "2" }, sm:mget { "n", "permanent", "new" })
  end)

  it("keeps the flags and the holder of a key", function()
    local session <const> = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa"
    apply { op = "session_create", session = session, ttl_ms = 10000, delay_ms = 0, name = "", node = "", ttl = "10s" }
    apply { op = "consul_txn", ops = { { verb = "lock", key = "n", value = "1", flags = 7, session = session } } }
    assert.equal(2, add {})
    assert.same({ flags = 7, lock_index = 1, session = session }, sm:marks "n")
  end)

  it("makes a whole transaction fail, even after many other operations", function()
    apply { op = "put", key = "text", value = "x" }
    local digest <const>, operations = sm:stats().digest, {}
    for i = 1, 1500 do operations[i] = i % 2 == 0 and { add = "k" .. i } or { put = "k" .. i, value = "" } end
    operations[1501] = { add = "text" }
    local failed <const> = apply { op = "txn", ["if"] = { { key = "text", exists = true } }, ["then"] = operations }
    assert.same({ "not_a_number", 1500, digest }, { failed.err_code, failed.operation, sm:stats().digest })
    operations[1501] = nil
    assert.equal("1", apply { op = "txn", ["then"] = operations }.results[1500].value)
  end)

  it("can fail only in the branch that is executed", function()
    local function txn(exists)
      return apply { op = "txn", ["if"] = { { key = "x", exists = exists } },
        ["then"] = { { get = "n" }, { add = "n", max = 0 } }, ["else"] = { { add = "n", by = 3 }, { get = "n" } } }
    end
    assert.same({ { value = "3", modified = 2 }, { value = "3", modified = 2 } }, txn(true).results)
    local failed <const> = txn(false)
    assert.same({ "out_of_range", 1 }, { failed.err_code, failed.operation })
  end)
end)

-- Once level 5 is released, these encodings and this snapshot must never change.
describe("the additions of level 5", function()
  local function encode(op, client, format, ...)
    return ("<BBI2i8"):pack(1, op, #client, 1) .. client .. ("<" .. format):pack(...)
  end
  local function addition(by, max) return ("<i8i8i8"):pack(by, MIN, max or MAX) end
  local function txn(client, key, by, max)
    return encode(9, client, "BI4 BBi8s4s4", 4, 1, 1, 3, 0, key, addition(by, max))
  end

  local LOG <const> = {
    encode(7, "", "I4", 5), encode(1, "", "s4s4", "text", "x"),
    encode(23, "a", "i8s4s4", 500, "n", addition(MIN)), encode(23, "b", "i8s4s4", 0, "n", addition(-1)),
    encode(23, "c", "i8s4s4", 0, "text", addition(1)), txn("d", "m", 2), txn("e", "m", 1, 2), txn("f", "text", 1),
  }
  local SNAPSHOT <const> = [[
{"format":"kvserver-snapshot","version":2,"last_index":8,"level":5,"cluster":"0000000000000000"]] .. [[
,"members_index":0,"members":[]}
{"lease":3,"deadline_ms":500,"ttl_ms":500,"ends_with_keys":true}
{"key":"m","value":"2","created":6,"modified":6}
{"key":"n","value":"-9223372036854775808","created":3,"modified":3,"lease":3}
{"key":"text","value":"x","created":2,"modified":2}
{"client_id":"a","last_seq":1,"last_index":3,"reply":{"ok":true,"value":-9223372036854775808}}
{"client_id":"b","last_seq":1,"last_index":4,"reply":{"ok":false,"err_code":"out_of_range"}}
{"client_id":"c","last_seq":1,"last_index":5,"reply":{"ok":false,"err_code":"not_a_number"}}
{"client_id":"d","last_seq":1,"last_index":6,"reply":{"ok":true,"succeeded":true}}
{"client_id":"e","last_seq":1,"last_index":7,"reply":{"ok":false,"err_code":"out_of_range","operation":0}}
{"client_id":"f","last_seq":1,"last_index":8,"reply":{"ok":false,"err_code":"not_a_number","operation":0}}
{"keys":3,"clients":6,"last_index":8,"digest":"5ed4f28aedee3253170bd0c49187d2dd"}
]]

  it("keep their encodings", function()
    for _, bytes in ipairs(LOG) do
      assert.equal(bytes, types.encode_command((assert(types.decode_command(bytes)))))
      for len = 0, #bytes - 1 do assert(not types.decode_command(bytes:sub(1, len))) end
    end
  end)

  it("give a retry the first result, also after a snapshot", function()
    local applied <close>, first = kvsm.new(), {}
    for index, bytes in ipairs(LOG) do first[index] = applied:apply(index, bytes) end
    assert.equal(SNAPSHOT, applied:snapshot())
    local restored <close> = kvsm.new()
    assert(restored:restore(SNAPSHOT, 7))
    for index = 3, #LOG do
      first[index].replay, first[index].results = "same", nil
      for _, sm in ipairs { applied, restored } do assert.same(first[index], sm:apply(#LOG + index, LOG[index])) end
    end
    assert.same(applied:stats(), restored:stats())
  end)

  it("are not restored from a snapshot with a changed byte", function()
    local sm <close> = kvsm.new()
    for at = SNAPSHOT:find '{"client_id"', #SNAPSHOT do
      local changed <const> = SNAPSHOT:sub(1, at - 1) .. string.char(SNAPSHOT:byte(at) ~ 1) .. SNAPSHOT:sub(at + 1)
      assert(not sm:restore(changed), changed)
    end
  end)
end)
