-- Pins the command level 8. Once this level is released, the encodings and effects in this file must never change.
local kvsm = require "native.kvsm"
local types = require "native.types"

local function clients_of(sm)
  local ids <const> = {}
  for id in sm:snapshot():gmatch '{"client_id":"(%w+)"' do ids[#ids + 1] = id end
  return ids
end

describe("the command forget", function()
  it("keeps its encoding", function()
    assert.equal(("<BBI2i8 i8"):pack(1, 26, 0, 0, 6), types.encode_command { op = "forget", mark = 6 })
  end)

  it("removes the clients whose last request is not after its mark, and nothing else", function()
    local sm <close> = kvsm.new()
    local twin <close> = kvsm.new()
    for index = 1, 2000 do
      local id <const> = index == 2000 and "c1" or "c" .. index
      sm:apply(index, { op = "put", key = "k", value = "v", client_id = id, seq = index })
      twin:apply(index, { op = "put", key = "k", value = "v", client_id = index > 1997 and id or "", seq = index })
    end
    assert.is_true(sm:apply(2001, { op = "forget", mark = 1997 }).ok)
    twin:apply(2001, { op = "forget", mark = 0 })
    assert.same({ "c1", "c1998", "c1999" }, clients_of(sm))
    assert.same(twin:stats(), sm:stats())
  end)
end)
