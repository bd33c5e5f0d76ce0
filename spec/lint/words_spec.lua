-- Tests the lint that reports forbidden words and paths. It runs on a small source tree.

local run_lint <const> = require("spec.support.lint").run

local function lint(text)
  return run_lint("spec/lint/words.lua", { ["a.c"] = text })
end

describe("the lint for words", function()
  it("accepts a clean file", function()
    local output, code = lint("int a; /* mkdtemp needs XXXXXX */\n")
    assert.equal("", output)
    assert.equal(0, code)
  end)

  -- Each word is split here, so that the lint accepts this file.
  for _, word in ipairs { "TO" .. "DO", "FIX" .. "ME", "XX" .. "X", "/ho" .. "me/me/kv", "/ro" .. "ot/kv" } do
    it(("reports %s with its file and line"):format(word), function()
      local output, code = lint("int a;\n// " .. word .. ": later\n")
      assert.matches("^a%.c:2: ", output)
      assert.equal(1, code)
    end)
  end

  it("reports spaces at the end of a line", function()
    local output, code = lint("int a; \n")
    assert.equal("a.c:1: spaces at the end of the line: int a; \n", output)
    assert.equal(1, code)
  end)
end)
