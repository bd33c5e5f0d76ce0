-- Tests that the shapes of kvserver.base.signature, which C compares, never accept what the full check refuses.
local signature = require "kvserver.base.signature"

local ENTRY <const> = { needs = { "key" }, fields = { key = "string", ttl = "count", on = "boolean" } }
local KINDS <const> = {
  "any", "boolean", "string", "table", "number", "integer", "function", "word", "count", "index", "fraction",
  "duration", { choices = { "a", "b" } }, { min = 1, max = 2 }, ENTRY, { items = ENTRY }, { items = "string" },
  { values = "integer" }, { items = "string", fields = { key = "integer" } },
  { fields = { key = "table" }, custom = "function" }, { any_of = { "count", { choices = { "a" } }, ENTRY } },
  { any_of = { { items = "string" }, { fields = { ttl = "integer" } }, ENTRY } },
}
local VALUES <const> = table.pack(nil, false, true, 0, 3, -1, 0.5, 2.0, "", "a", "1s", print, io.stdout, {}, { "a" },
  { "a", false }, { [2] = "a" }, { "a", key = "k" }, { key = "k" }, { key = false }, { key = 1 }, { key = {} },
  { ttl = 1 }, { key = "k", ttl = -1 }, { key = "k", ttl = false }, { key = "k", other = false }, { { key = "k" } },
  { { key = "k" }, {} })

describe("the checker of a signature", function()
  for name, declare in pairs { required = signature.required, optional = signature.optional } do
    it(("judges a parameter that is %s in its later calls as in its first"):format(name), function()
      for number, kind in ipairs(KINDS) do
        local parameters <const> = { declare("x", kind) }
        local check <const> = signature.checker("f", parameters)
        signature.declared.f = nil
        for _ = 1, 2 do
          for i = 1, VALUES.n do
            local value <const>, case <const> = VALUES[i], ("kind %d, value %d"):format(number, i)
            assert.equal(signature.problem(parameters, value) == nil, (pcall(check, value)), case)
            assert.is_false((pcall(check, value, "surplus")), case)
          end
          assert.equal(signature.problem(parameters) == nil, (pcall(check)))
        end
      end
    end)
  end
end)
