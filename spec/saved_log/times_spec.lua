local seeded = require "spec.support.seeded"
local times = require "kvserver.base.times"

local MOMENT_MS <const> = 1772442900000 -- 2026-03-02T09:15:00Z

describe("a time", function()
  it("is RFC 3339, also with a space and without seconds", function()
    for _, text in ipairs { "2026-03-02T09:15:00Z", "2026-03-02t09:15z", "2026-03-02 10:15+01:00",
      "2026-03-02 03:45:00 -0530", "2026-03-02T11:15:00.000999+02", "2026-03-02 09:15:00 UTC" } do
      assert.equal(MOMENT_MS, times.parse(text), text)
    end
    assert.equal(MOMENT_MS + 1500, times.parse "2026-03-02T09:15:01,5+00:00")
  end)

  it("is read as it was written", seeded.run(function(random)
    for _ = 1, 1000 do
      local ms <const> = random.int(0, 5000000000000)
      assert.equal(ms, times.parse(times.text(ms)))
    end
  end))

  it("can be a duration before now", function()
    for text, ms in pairs { ["90m ago"] = 5400000, ["2d ago"] = 172800000, ["1d1.5s ago"] = 86401500 } do
      local before_ms <const>, parsed_ms <const> = times.now(), times.parse(text)
      assert.is_true(before_ms - ms <= parsed_ms and parsed_ms <= times.now() - ms, text)
    end
  end)

  it("is refused with an example if it has no zone", function()
    for _, text in ipairs { "2026-03-02T09:15:00", "2026-03-02 09:15", "2026-03-02 09:15 CET" } do
      assert.matches("^a time with a zone, such as 2026", select(2, times.parse(text)))
    end
  end)

  it("is refused if it does not exist, or has another form", function()
    for _, text in ipairs { "2026-02-29T09:15Z", "2026-13-01T09:15Z", "2026-03-02T24:00Z", "2026-03-02T09:60Z",
      "2026-03-02T09:15:61Z", "2026-03-02T09:15+24:00", "2026-03-02", "", "ago", "5 ago", "-5m ago", "90m", "-1" } do
      assert.is_nil((times.point(text)), text)
    end
  end)
end)
