-- Tests the file FORMAT of a data directory, which contains the disk number and the start count.
local datadir = require "native.datadir"
local disk = require "native.disk"

local function claim(d, random) return datadir.claim(d, { id = "n1", random = random }) end

local function count_of(start) return start >> 32 end

describe("the file FORMAT", function()
  it("keeps the disk number, and counts the starts", function()
    local d <close> = disk.simulate()
    for count = 1, 12 do
      local number, start = claim(d, 100 + count)
      assert.same({ 101, count, 100 + count }, { number, count_of(start), start & 0xffffffff })
    end
  end)

  -- The other members record the node's latest start count. They refuse the node if it restarts without a higher count.
  it("gives the next start a higher count, even if the power is cut at any disk call", function()
    for before = 0, 2 do
      local after, has_failed = 0, true
      while has_failed do
        local d <close> = disk.simulate { seed = after }
        local number, reported = nil, 0
        for _ = 1, before do
          local start
          number, start = assert(claim(d, 7))
          reported = count_of(start)
        end
        d:fail { after = after, status = "io" }
        local claimed, start = claim(d, 8)
        if claimed then number, reported = claimed, count_of(start) end
        has_failed = d:failed()
        d:heal()
        d:crash(after)
        local again, next_start = claim(d, 9)
        assert.is_truthy(again, next_start)
        if number then assert.equal(number, again) end
        assert.is_true(count_of(next_start) > reported, ("before %d, after %d"):format(before, after))
        after = after + 1
      end
      assert.is_true(after > 5)
    end
  end)

  it("can be updated on a full disk, but cannot be created there", function()
    local d <close> = disk.simulate()
    d:set_capacity(0)
    assert.same({ nil, "disk_full" }, { (claim(d, 1)), (select(2, claim(d, 1))) })
    d:set_capacity(1 << 20)
    assert(claim(d, 2))
    d:set_capacity(d:used_bytes())
    for count = 2, 11 do
      local number, start = claim(d, 3)
      assert.same({ 2, count }, { number, count_of(start) })
    end
  end)
end)
