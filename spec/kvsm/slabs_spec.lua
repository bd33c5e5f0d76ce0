-- slabs.run checks the alignment and the content of every block. With AddressSanitizer, all blocks come from malloc.
local slabs = require "native.slabs"

local REGION_BYTES <const> = 2 << 20

describe("slabs", function()
  it("keep blocks of all sizes apart, and keep only a few slabs when the blocks are freed", function()
    local held <const> = slabs.run {
      { allocate = 9000, from = 1, to = 9000 }, { free = 3 }, { allocate = 50000, from = 1, to = 300 }, { free = 2 },
      { allocate = 1000, from = 8000, to = 8300 }, { allocate = 400, from = 32600, to = 32900 }, { free = 2 },
      { allocate = 400, from = 32600, to = 32900 }, { free = 1 },
    }
    assert.is_true(held[9] <= 2 * REGION_BYTES)
  end)

  it("need little more memory than the blocks have", function()
    local held <const> = slabs.run { { allocate = 100000, from = 138, to = 138 }, { free = 1 } }
    assert.is_true(held[1] <= 7 * REGION_BYTES)
  end)

  it("reuse freed blocks between used ones", function()
    local held <const> = slabs.run {
      { allocate = 100000, from = 100, to = 100 }, { free = 2 }, { allocate = 50000, from = 97, to = 100 },
      { free = 1 },
    }
    assert.equal(held[1], held[3])
  end)

  it("reuse an empty slab for another size", function()
    local held <const> = slabs.run {
      { allocate = 15000, from = 100, to = 100 }, { free = 1 }, { allocate = 1500, from = 1000, to = 1000 },
      { free = 1 },
    }
    assert.equal(held[1], held[3])
  end)
end)
