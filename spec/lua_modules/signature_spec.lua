-- Tests that the shortcut of a checker (types.surely_fits) accepts nothing that the whole check refuses.
local signature = require "kvserver.base.signature"

local optional <const>, required <const> = signature.optional, signature.required

local KINDS <const> = {
  "any", "boolean", "string", "table", "number", "integer", "function", "word", "count", "duration",
  { choices = { "a" } }, { min = 1, max = 2 }, { items = "string" }, { values = "integer" },
  { any_of = { "string", "boolean" } }, { fields = { a = "integer" } },
  { fields = { a = "table" }, custom = "function" },
  { fields = { a = "boolean", b = "string" }, needs = { "a" } }, { fields = { a = "string" }, items = "integer" },
}
local VALUES <const> = table.pack(nil, false, true, 1, -1, 2.0, 0.5, "a", "1", "1s", print, io.stdout, {}, { "a" },
  { 1, a = "a" }, { a = 1 }, { a = 0.5 }, { a = "1" }, { a = true }, { a = false }, { a = {} }, { b = "b" },
  { a = true, b = "b" }, { a = 1, unknown = 1 })

local function assert_agrees(parameters, ...)
  local problem <const> = signature.problem(parameters, ...)
  local check <const> = signature.checker("f", parameters)
  signature.declared.f = nil
  assert.equal(problem == nil, (pcall(check, ...)), problem)
end

local function for_each_case(f)
  for _, kind in ipairs(KINDS) do
    for i = 1, VALUES.n do f(kind, VALUES[i]) end
  end
end

describe("the checker of a signature agrees with signature.problem", function()
  it("on required and optional arguments", function()
    for_each_case(function(kind, value)
      assert_agrees({ required("x", kind) }, value)
      assert_agrees({ required("first", "string"), optional("x", kind) }, "first", value)
    end)
  end)

  it("on the fields of options", function()
    for_each_case(function(kind, value)
      local options <const> = signature.options { x = kind, y = "string" }
      assert_agrees({ options, required("last", "string") }, { x = value, y = "y" }, "last")
    end)
  end)

  it("on missing and surplus arguments", function()
    for_each_case(function(kind, value)
      assert_agrees({ optional("x", kind), required("last", "string") }, value)
      assert_agrees({ optional("x", kind) }, nil, value)
    end)
  end)
end)
