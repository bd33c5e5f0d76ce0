-- Tests how memory is returned to the kernel (src/base/check.h).
local probe = require "native.base"

describe("memory_discard", function()
  it("clears exactly the whole pages within a range", function()
    assert.equal("0000", probe.discard(0, 4))
    assert.equal("x00x", probe.discard(0.5, 3.5))
    assert.equal("x0xx", probe.discard(0.5, 2))
    assert.equal("xxxx", probe.discard(0.5, 1.5))
    assert.equal("xxxx", probe.discard(0.25, 0.5))
  end)
end)
