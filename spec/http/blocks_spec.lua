local blocks = require "native.blocks"
local heap = require "native.heap"
local sanitizer = require "spec.support.sanitizer"

local BYTES_MAX <const> = 800 -- more than the largest block that the cache keeps
local MIB <const> = 1 << 20

describe("the cache of small blocks", function()
  it("gives each caller a block of its own that is large enough, also from blocks that malloc has made", function()
    for bytes = 1, BYTES_MAX do blocks.give(blocks.malloc(bytes)) end
    blocks.give(nil)
    for _ = 1, 2 do
      local taken <const> = {}
      for bytes = 0, BYTES_MAX do
        local block <const>, usable <const> = blocks.take(bytes)
        assert(usable >= bytes, ("asked for %d bytes, got %d"):format(bytes, usable))
        assert(not taken[block], "two callers have the same block")
        taken[block] = true
      end
      for block in pairs(taken) do blocks.give(block) end
    end
  end)

  it("keeps the content of a buffer that outgrows its block", function()
    local texts <const> = { "", "a", ("b"):rep(63), "c", ("d"):rep(BYTES_MAX) }
    assert.equal(table.concat(texts), blocks.join(table.unpack(texts)))
    assert.equal("", blocks.join "")
  end)

  if sanitizer.name() then return end -- native.heap does not see the heap of a sanitizer

  it("keeps about 2 MiB after each burst, and uses them for the next burst", function()
    local taken <const> = {}
    local function take_burst()
      for i = 1, 64 * BYTES_MAX do taken[i] = blocks.take(1 + i % BYTES_MAX) end
    end
    local function give_burst()
      for _, block in ipairs(taken) do blocks.give(block) end
    end
    local function used_mib()
      collectgarbage()
      return heap.used_bytes() / MIB
    end
    for i = 1, 64 * BYTES_MAX do taken[i] = false end
    local before <const> = used_mib()
    take_burst()
    local peak <const> = used_mib()
    for _ = 1, 2 do
      give_burst()
      assert.near(2, used_mib() - before, 0.5)
      take_burst()
      assert.near(peak, used_mib(), 0.5)
    end
    give_burst()
  end)
end)
