local gaps = require "kvserver.scenario.history.gaps"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"

describe("printable text", function()
  it("is the unchanged input if the input is valid UTF-8", function()
    for _, text in ipairs { "", "plain", "ä€😀", "a\0b\n" } do assert.equal(text, texts.printable(text)) end
  end)

  it("has an escape for each byte that is not valid UTF-8", function()
    assert.equal("\\xff", texts.printable "\255")
    assert.equal("a\\xc3", texts.printable "a\195")
    assert.equal("\\xa4ä\\xfe\\xffz", texts.printable "\164ä\254\255z")
    assert.equal("\\xed\\xa0\\x80", texts.printable "\237\160\128") -- half of a surrogate pair
  end)

  it("is valid UTF-8 for any two bytes", function()
    for first = 0, 255 do
      for second = 0, 255, 3 do assert.is_true(types.utf8_valid(texts.printable(string.char(first, second)))) end
    end
  end)

  it("is truncated between two characters if it is too long", function()
    assert.equal("abcd", texts.short("abcd", 4, 2))
    assert.equal("ab...", texts.short("abcde", 4, 2))
    assert.equal("a...", texts.short("aäbcd", 4, 2))
    assert.equal("ää...", texts.short("äääää", 4, 4))
    assert.equal("ää...", texts.short("äääää", 4, 5))
  end)
end)

describe("a duration", function()
  it("is a number and a unit", function()
    assert.equal(80, texts.ms "80ms")
    assert.equal(1500, texts.ms "1.5s")
    assert.equal(120000, texts.ms "2m")
    assert.equal(3600000, texts.ms "1h")
    assert.equal(0, texts.ms "0ms")
  end)

  it("has a default value if none is given", function()
    assert.equal(3000, texts.ms(nil, "3s"))
    assert.equal(50, texts.ms("50ms", "3s"))
  end)

  it("is rejected if its format is invalid, and the error quotes the text", function()
    for _, text in ipairs { "", "80", "ms", "80 ms", "-1s", "1w", "1s ", "1e3s", 80 } do
      local ok, why = pcall(texts.ms, text)
      assert.is_false(ok)
      assert.truthy(why:find('expected a duration such as "80ms", "3s" or "2m", got ' .. text, 1, true))
    end
  end)

  it("is shown in milliseconds or seconds, depending on its length", function()
    assert.equal("571 ms", texts.duration(571.4))
    assert.equal("1.766 s", texts.duration(1766))
  end)
end)

local function answered(returned, kind)
  return { kind = kind or "put", outcome = "ok", called = 0, returned = returned }
end

describe("counts", function()
  it("list the operations, then the other events by name, and then the longest time without a response", function()
    assert.equal("operations: 7, kill: 2, leaders: 1, longest time without a response: 1.250 s",
      texts.counts({ leader = 1, kill = 2 }, 7, 1250))
    assert.equal("operations: 0", texts.counts({}, 0, nil))
  end)
end)

describe("the longest time without a response", function()
  local gap <const> = gaps.longest

  it("is the longest interval between two successive responses", function()
    local longest, at = gap { answered(400), answered(100), answered(150) }
    assert.equal(250, longest)
    assert.equal(150, at)
  end)

  it("ignores operations without a response, and can be limited to one kind of operation", function()
    local unknown <const> = { kind = "put", outcome = "unknown", called = 0 }
    assert.equal(300, (gap { answered(100), unknown, answered(400) }))
    assert.equal(600, (gap({ answered(100), answered(300, "get"), answered(700) }, "put")))
  end)

  it("is nil if there are fewer than two responses", function()
    assert.is_nil((gap { answered(100) }))
  end)
end)

describe("text for a terminal", function()
  it("has an escape for each control character and each byte that is not UTF-8, at any position", function()
    local named <const> = { [0] = "\\0", [9] = "\\t", [10] = "\\n", [13] = "\\r" }
    for byte = 0, 255 do
      local before <const>, after <const> = ("a"):rep(byte % 19), ("~"):rep(9)
      local shown <const> = byte >= 32 and byte <= 126 and string.char(byte) or named[byte] or ("\\x%02x"):format(byte)
      assert.equal(before .. shown .. after, texts.terminal(before .. string.char(byte) .. after))
    end
    assert.equal("a\n\t\\r\\x1b", texts.terminal("a\n\t\r\27", true))
    assert.equal("\\xed\\xa0\\x80\\xc0\\xaf\\xe2\\x80", texts.terminal "\xed\xa0\x80\xc0\xaf\xe2\x80")
  end)

  it("has an escape for each mark that controls a terminal or the direction, but not for its neighbours", function()
    for _, point in ipairs { 0x80, 0x9f, 0x200e, 0x200f, 0x2028, 0x202e, 0x2066, 0x2069, 0xfeff } do
      assert.equal(("ä\\u{%x}世"):format(point), texts.terminal("ä" .. utf8.char(point) .. "世"))
    end
    local others <const> = utf8.char(0xa0, 0x200d, 0x2010, 0x2027, 0x202f, 0x2065, 0x206a, 0xfefe, 0xff00, 0x1f600)
    assert.equal(others, texts.terminal(others))
  end)

  it("keeps the characters of a long text whole", function()
    for shift = 0, 6 do
      local start <const> = ("a"):rep(shift)
      assert.is_true(start .. ("😀\\u{202e}"):rep(2000) == texts.terminal(start .. ("😀\u{202e}"):rep(2000)))
    end
  end)
end)
