local types = require "kvserver.types"

describe("a duration", function()
  it("has the forms that Go writes and reads", function()
    for text, ms in pairs {
      ["90s"] = 90000, ["1.5s"] = 1500, ["1m30s"] = 90000, ["24h"] = 86400000, ["10.0s"] = 10000, ["5000ms"] = 5000,
      ["1h0m0.25s"] = 3600250, [".5s"] = 500, ["1.s"] = 1000, ["0"] = 0, ["+2m"] = 120000, ["500us"] = 0.5,
      ["500µs"] = 0.5, ["250000ns"] = 0.25, ["1.9714298248291016s"] = 1971.429824, ["87600h"] = 315360000000,
      ["7d"] = 604800000, ["1.5d"] = 129600000, ["1d12h"] = 129600000,
    } do
      assert.equal(ms, types.duration_ms(text), text)
    end
    assert.equal("integer", math.type(types.duration_ms "1.5s"))
  end)

  it("needs a unit after each number, and is neither negative nor too long", function()
    for _, text in ipairs {
      "", "+", "5", "s", ".s", "1m30", "1 s", "1s ", "-1s", "1w", "1e3s", "1S", "1sec", "1.2.3s", "1s\0", "2562048h",
      ("9"):rep(60) .. "ns",
    } do
      assert.is_nil(types.duration_ms(text), text)
    end
  end)
end)

describe("a boolean", function()
  it("is true, false, 1 or 0 in any letter case; a name without a value is true", function()
    for _, text in ipairs { "true", "True", "TRUE", "1", "" } do assert.is_true(types.boolean(text), text) end
    for _, text in ipairs { "false", "False", "0" } do assert.is_false(types.boolean(text), text) end
    for _, text in ipairs { "2", "tru", "true ", "maybe" } do assert.is_nil(types.boolean(text), text) end
  end)
end)

describe("the suggestion for a misspelled name", function()
  local names <const> = { "if", "then", "ttl", "ttl_ms", "if_none_match" }

  it("is the most similar name, in any letter case", function()
    for name, meant in pairs {
      iff = "if", IF = "if", fi = "if", tll = "ttl", ttlMs = "ttl_ms", ["If-None-Match"] = "if_none_match",
    } do
      assert.equal(meant, types.nearest(name, names))
    end
  end)

  it("is missing if no name is similar", function()
    for _, name in ipairs { "", "x", "comment", ("if"):rep(100) } do assert.is_nil(types.nearest(name, names)) end
  end)
end)
