-- Pins the command level 10. Once this level is released, the encodings and effects in this file must never change.
local kvsm = require "native.kvsm"
local types = require "native.types"

local FURTHER <const>, STEP <const> = 1 << 52, 1 << 17 -- LEASE_FURTHER and LEASE_STEP of src/types/command.h

local function chosen(lease) return { op = "chosen_lease", lease = lease, ttl_ms = 5000 } end

local function started()
  local sm <const> = kvsm.new()
  sm:apply(1, { op = "level", level = 10 })
  return sm
end

local function leases_of(sm)
  local ids <const> = {}
  for id in sm:snapshot():gmatch '\n{"lease":(%d+)' do ids[#ids + 1] = math.tointeger(id) end
  return ids
end

describe("the command chosen_lease", function()
  it("keeps its encoding", function()
    assert.equal(("<BBI2i8 i8i8"):pack(1, 28, 0, 0, FURTHER, 5000), types.encode_command(chosen(FURTHER)))
  end)

  it("takes only a number from 2^52 to below 2^53, and a valid TTL", function()
    local sm <close> = started()
    for i, case in ipairs { { 0, 5000 }, { FURTHER - 1, 5000 }, { 2 * FURTHER, 5000 }, { FURTHER, 499 } } do
      assert.equal("bad_request", sm:apply(1 + i, ("<BBI2i8 i8i8"):pack(1, 28, 0, 0, case[1], case[2])).err_code)
    end
    assert.is_true(sm:apply(6, chosen(FURTHER)).ok and sm:apply(7, chosen(2 * FURTHER - 1)).ok)
    assert.same({ FURTHER, 2 * FURTHER - 1 }, leases_of(sm))
  end)

  it("leaves a lease with this number as it is", function()
    local sm <close> = started()
    sm:apply(2, chosen(FURTHER))
    local digest <const> = sm:stats().digest
    assert.equal("condition_failed", sm:apply(3, { op = "chosen_lease", lease = FURTHER, ttl_ms = 9000 }).err_code)
    assert.equal(digest, sm:stats().digest)
  end)

  it("takes a number that later grants then skip, also after a snapshot", function()
    local two <const> = { op = "txn", ["then"] = {
      { put = "a", value = "", ttl_ms = 5000 }, { put = "b", value = "", ttl_ms = 5000 },
    } }
    for _, grant in ipairs { { op = "unique_lease", ttl_ms = 5000 }, two } do
      local twin <close> = started()
      assert.is_true(twin:apply(3, grant).ok)
      local planned <const> = table.remove(leases_of(twin))
      assert.is_true(planned >= FURTHER + 3 * STEP)
      local sm <close> = started()
      sm:apply(2, chosen(planned))
      local copy <close> = kvsm.new()
      assert(copy:restore(sm:snapshot()))
      assert.is_true(copy:apply(3, grant).ok)
      assert.same({ planned, planned + 1 }, { table.unpack(leases_of(copy), #leases_of(twin)) })
    end
  end)
end)
