-- Tests the lint that keeps the order of random numbers independent of the compiler.

local lint = require "spec.support.lint"

describe("the lint of random numbers", function()
  local HELPER <const> = "\nuint64_t draw(void) {\n  return prng_next(&prng) % 7;\n}\n"

  local function run(statement)
    local files <const> = { ["a.c"] = HELPER, ["b.c"] = "void f(void) {\n" .. statement .. "\n}\n" }
    return { lint.run("spec/lint/draws.lua", files) }
  end

  for _, statement in ipairs {
    "store(store(id, machine_random(), 8), machine_random(), 8);",
    "id = (struct id){machine_random(), make(1, (uint32_t)machine_random())};",
    "sum = draw() - draw();",
    "list[draw()] = draw();",
    "use(draw(), is_long ? 1 : draw());",
    "if (draw() < draw()) return;",
  } do
    it("reports " .. statement, function()
      assert.same({ "b.c:2: expected a statement of its own for each random number\n", 1 }, run(statement))
    end)
  end

  for _, statement in ipairs {
    "a = draw(); b = draw();",
    "if (draw() > 1 && draw() > 2) a = draw();",
    "a = draw() ? draw() : draw();",
    "prng_next(&list[draw()]);",
    'use(draw(), "draw()"); /* draw() + draw() */',
  } do
    it("accepts " .. statement, function()
      assert.same({ "", 0 }, run(statement))
    end)
  end
end)
