-- Tests how kvctl health compares the clocks of the members.
local clocks = require "kvserver.admin.clocks"

local MINUTE_MS <const> = 60000

-- Compares a node that has answered at once with a second one.
local function compare(date, sent_ms, received_ms)
  return clocks.compare {
    clocks.reading("n1", "Thu, 31 Dec 2026 23:59:30 GMT", 0, 0), clocks.reading("n2", date, sent_ms, received_ms),
  }
end

describe("the comparison of clocks", function()
  it("warns only of a difference that is certainly over a minute", function()
    assert.is_nil(compare("Fri, 01 Jan 2027 00:00:31 GMT", 0, 0))
    assert.matches("^the clock of n2 is at least 61 s ahead of that of n1;",
      compare("Fri, 01 Jan 2027 00:00:32 GMT", 0, 0))
    assert.is_nil(compare("Thu, 31 Dec 2026 23:58:29 GMT", 0, 0))
    assert.matches("^the clock of n1 is at least 61 s ahead of that of n2;",
      compare("Thu, 31 Dec 2026 23:58:28 GMT", 0, 0))
  end)

  it("does not warn of a node that was frozen before or after it read its clock", function()
    assert.is_nil(compare("Fri, 01 Jan 2027 00:09:30 GMT", 0, 10 * MINUTE_MS))
    assert.is_nil(compare("Thu, 31 Dec 2026 23:59:30 GMT", 0, 10 * MINUTE_MS))
    assert.matches("at least 599 s", compare("Fri, 01 Jan 2027 00:19:30 GMT", 0, 10 * MINUTE_MS))
  end)

  it("ignores a missing or invalid date", function()
    assert.is_nil(clocks.compare {})
    assert.is_nil(compare(nil, 0, 0))
    for _, date in ipairs { "", "0", "Fri, 01 Foo 2027 00:00:32 GMT", "Fri, 31 Feb 2027 00:00:32 GMT" } do
      assert.is_nil(compare(date, 0, 0))
    end
  end)
end)
