-- Pins the command level 9. Once this level is released, the encodings and effects in this file must never change.
local binary_keys = require "spec.support.binary_keys"
local etcd_txn = require "spec.support.etcd_txn"
local kvsm = require "native.kvsm"
local seeded = require "spec.support.seeded"
local types = require "native.types"

local function filled(keys)
  local sm <const> = kvsm.new()
  sm:apply(1, { op = "level", level = 9 })
  for i, key in ipairs(keys) do
    assert(sm:apply(1 + i, { op = "put", key = key, value = "", binary_keys = true }).ok)
  end
  return sm
end

describe("a command with binary keys", function()
  it("has a flag in its op code, and is invalid without it", function()
    local put <const> = { op = "put", key = "\xff", value = "v", binary_keys = true }
    assert.equal(("<BBI2i8 s4s4"):pack(1, 129, 0, 0, "\xff", "v"), types.encode_command(put))
    local sm <close> = filled {}
    assert.equal("bad_request", sm:apply(2, ("<BBI2i8 s4s4"):pack(1, 1, 0, 0, "\xff", "v")).err_code)
  end)

  it("deletes without an end at a NUL, while 0xff stays a bound", function()
    local sm <close> = filled { "a", "b", "\xfe", "\xff", "\xff\xff" }
    local endless <const> = etcd_txn { { delete = "b", before = "\0" } }
    assert.equal("bad_request", sm:apply(10, endless).err_code)
    sm:apply(11, etcd_txn { { delete = "b", before = "\xff" } })
    assert.same({ "a", "\xff", "\xff\xff" }, binary_keys.column((sm:scan {})))
    endless.binary_keys = true
    sm:apply(12, endless)
    assert.same({ "a" }, binary_keys.column((sm:scan {})))
    assert.matches('{"deletion":"/wA=","from":"/w==","index":12}', sm:snapshot(), 1, true)
  end)
end)

describe("a snapshot with binary keys", function()
  it("comes back whole, and stays within the estimate of its size", seeded.run(function(random)
    local keys <const> = binary_keys.draw(random, 2000)
    keys[#keys + 1] = ("\xff"):rep(65535)
    local sm <close> = filled(keys)
    local copy <close> = kvsm.new()
    assert(copy:restore(sm:snapshot(), 1000))
    assert.same(keys, binary_keys.column((copy:scan { limit = #keys })))
    assert.same(sm:stats(), copy:stats())
    assert.is_true(#sm:snapshot() <= sm:snapshot_bytes_max())
    for _, key in ipairs(keys) do assert.equal(binary_keys.spell(key), types.spell_key(key)) end
  end))

  it("is refused with another spelling, or below level 9", function()
    local sm <close> = filled { "p/\xff" }
    local text <const> = sm:snapshot()
    assert.matches('\n{"key":"p/\\u0000%FF",', text, 1, true)
    for old, new in pairs { FF = "ff", ["/\\u0000"] = "\\u0000%%2F", ['"level":9'] = '"level":8' } do
      assert.matches("line 2: key: ", select(2, sm:restore((text:gsub(old, new)))))
    end
  end)
end)
