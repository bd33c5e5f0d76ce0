-- Tests spec/lint/layers.lua.
local lint = require "spec.support.lint"

local function check(modules)
  local files <const> = {}
  for name, text in pairs(modules) do files["kvserver/" .. name .. ".lua"] = text end
  return { lint.run("spec/lint/layers.lua", files) }
end

describe("the layers of the Lua modules", function()
  it("let a module require its own layer, lower layers and the modules in C", function()
    assert.same({ "", 0 }, check {
      ["world/a"] = 'require "kvserver.world.b"\nrequire "kvserver.client"\nrequire "kvserver.sim"\n',
    })
  end)

  it("refuse a higher layer, also inside a function", function()
    assert.same({ "kvserver/base/a.lua:2: kvserver.node.options is in the layer node, which is above base\n", 1 },
      check { ["base/a"] = 'local function f()\n  return require("kvserver.node.options").rows\nend\n' })
  end)

  it("refuse a cycle inside a layer", function()
    assert.same({
      "kvserver/node/c.lua:1: expected no cycle, got kvserver.node.c -> kvserver.node.a -> kvserver.node.b -> "
        .. "kvserver.node.c\n", 1,
    }, check {
      ["node/a"] = 'require "kvserver.node.b"', ["node/b"] = 'require "kvserver.node.c"',
      ["node/c"] = 'require "kvserver.node.a"',
    })
  end)

  it("refuse a module that is in no layer", function()
    assert.same({ "kvserver/attic.lua:1: the module is in no layer of spec/lint/layers.lua\n", 1 },
      check { attic = "local M = {}\nreturn M\n" })
  end)

  it("ignore examples in comments, and the text of files that a module writes", function()
    assert.same({ "", 0 },
      check { ["base/a"] = "-- require \"kvserver.tools.cli\"\nadd 'local kv = require \"kvserver.scenario\"'\n" })
  end)
end)
