-- Tests kvserver.base.splitter.
local splitter = require "kvserver.base.splitter"

describe("a splitter", function()
  it("finds the same parts, wherever the pieces end", function()
    local text <const> = '[{"a":1},{"a":{"b":"{\\"a\\":"}},{"a":{"a":3}]'
    for size = 1, #text do
      local parts <const> = {}
      local input <const> = splitter.new('{"a":', function(part) parts[#parts + 1] = part end)
      for at = 1, #text, size do input:write(text:sub(at, at + size - 1)) end
      assert.same({ "[", '{"a":1},', '{"a":{"b":"{\\"a\\":"}},', '{"a":' }, parts)
      assert.equal('{"a":3}]', input:rest())
    end
  end)
end)
