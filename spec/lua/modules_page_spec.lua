-- Checks that the reference of the Lua modules is up to date and complete.
local directory = require "spec.support.directory"
local examples = require "spec.support.examples"
local modules_page = require "spec.lua.modules_page"

describe("src/manual/reference/lua-modules.md", function()
  local text <const> = directory.read_file "src/manual/reference/lua-modules.md"

  it("matches the output of `make reference`", function()
    assert(text == modules_page.text(), "src/manual/reference/lua-modules.md is not up to date: run make reference")
  end)

  it("describes each public function of its modules", function()
    local missing <const> = {}
    for _, module in ipairs(modules_page.MODULES) do
      for _, name in ipairs(modules_page.undescribed(module)) do missing[#missing + 1] = module.name .. ": " .. name end
    end
    assert.same({}, missing)
  end)

  it("names only functions and fields that the modules have", function()
    local count = 0
    for module, name in text:gmatch "\n### `([%l_]+)%.([%w_]+)" do
      assert.is_not_nil(require("kvserver." .. module)[name], module .. "." .. name)
      count = count + 1
    end
    assert.is_true(count > 20)
  end)

  it("covers each module that src/manual/configuration.md lists", function()
    local count = 0
    for row in examples.open("src/manual/configuration.md"):section("Scripts"):gmatch "\n| (`kvserver[^|]*)" do
      for name in row:gmatch "`(kvserver%.[%l_]+)`" do
        local is_scenario <const> = text:match("^.-\n## "):find("`" .. name .. "`", 1, true)
        assert.truthy(is_scenario or text:find("\n## " .. name .. "\n", 1, true), name)
        count = count + 1
      end
    end
    assert.is_true(count > 10)
  end)
end)
