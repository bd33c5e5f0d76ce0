-- `make test-editor` tries these files with lua-language-server.
local definitions = require "spec.manual.reference.definitions"
local directory = require "spec.support.directory"

describe("the definitions for editors", function()
  local texts

  setup(function() texts = definitions.files() end)

  it("are valid Lua", function()
    assert.is_string(texts["scenario.lua"])
    for name, text in pairs(texts) do assert(load(text, "=" .. name)) end
  end)

  it("declare each type that they use", function()
    local all = directory.read_file "lua/install/definitions/objects.lua"
    for _, text in pairs(texts) do all = all .. text end
    local declared <const> = {}
    for _, tag in ipairs { "class", "alias" } do
      for name in all:gmatch("%-%-%-@" .. tag .. " [^\n]-(kvserver%.[%w_.]+)") do declared[name] = true end
    end
    assert.is_true(declared["kvserver.Cluster"])
    for name in all:gmatch "kvserver%.%u[%w_.]*%w" do assert.is_true(declared[name], name) end
  end)
end)
