-- Checks that the reference of the Lua modules is up to date and complete.
local directory = require "spec.support.directory"
local modules_page = require "spec.manual.reference.lua_modules"

describe(modules_page.PATH, function()
  local text <const> = directory.read_file(modules_page.PATH)

  it("matches the output of `make reference`", function()
    assert(text == modules_page.text(), modules_page.PATH .. " is not up to date: run make reference")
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

  it("names no file, constant or struct of the C code", function()
    assert.is_nil(text:match "[%w_/]+%.[ch]%f[^%w_]" or text:match "[%u_]+_MAX" or text:match "struct [%w_]+")
  end)

  it("covers each public module", function()
    local public <const> = "server cluster keys client httpclient errors admin_client scenario check servers task "
      .. "process environment json"
    for short in public:gmatch "%S+" do
      local name <const> = "kvserver." .. short
      local is_scenario <const> = text:match("^.-\n## "):find("`" .. name .. "`", 1, true)
      assert.truthy(is_scenario or text:find("\n## " .. name .. "\n", 1, true), name)
    end
  end)
end)
