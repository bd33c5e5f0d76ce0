local cases = require "native.sim_ledger"

-- Each key describes the content of a disk when a node starts. The value says whether a correct disk can have this
-- content after a crash.
local possible <const> = {
  ["exactly the durable entries"] = true,
  ["the durable entries and a complete batch"] = true,
  ["the durable entries and a part of a batch"] = false,
  ["an entry that no disk job has written yet"] = false,
  ["new entries without the earlier change of the term"] = false,
  ["fewer entries than were durable"] = false,
  ["a different entry than was written"] = false,
  ["a different vote than was written"] = false,
  ["a log without its first entry, and no snapshot"] = false,
}

describe("the ledger of a simulated disk", function()
  for name, can_be in pairs(possible) do
    it(("%s a start that finds %s"):format(can_be and "accepts" or "refuses", name), function()
      assert.equal(can_be, (cases[name]()))
    end)
  end

  it("reports whether the disk contains more than the durable entries", function()
    assert.is_false((select(2, cases["exactly the durable entries"]())))
    assert.is_true((select(2, cases["the durable entries and a complete batch"]())))
  end)

  it("is tested with all cases of native.sim_ledger", function()
    for name in pairs(cases) do assert.is_boolean(possible[name], name) end
  end)
end)
