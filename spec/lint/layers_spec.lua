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
      ["lab/world/a"] = 'require "kvserver.world.b"\nrequire "kvserver.client"\nrequire "kvserver.sim"\n',
    })
  end)

  it("refuse a higher layer, also inside a function", function()
    assert.same({ "kvserver/base/a.lua:2: kvserver.node.options is in the layer node, which is above base\n", 1 },
      check { ["base/a"] = 'local function f()\n  return require("kvserver.node.options").rows\nend\n' })
  end)

  it("keep the store from requiring the laboratory, except in the command line", function()
    for _, module in ipairs { "sim", "world.a" } do
      local text <const> = ('require "kvserver.%s"'):format(module)
      local output <const>, code <const> = table.unpack(check { ["tools/serve"] = text })
      assert.matches("^kvserver/tools/serve.lua:1: kvserver.[%w.]+ is in the layer %a+, which is above tools", output)
      assert.equal(1, code)
      assert.same({ "", 0 }, check { ["tools/cli"] = text })
    end
  end)

  it("keep an admin script from requiring the laboratory", function()
    assert.same({ "admin/a.lua:2: kvserver.check is in the layer scenario, which is above tools\n", 1 },
      check { ["base/a"] = "", ["../admin/a"] = 'require "kvserver.client"\nrequire "kvserver.check"\n' })
  end)

  it("refuse a file on the wrong side of the folder lab/", function()
    for _, name in ipairs { "world/a", "lab/base/a" } do
      local message <const> = "expected the modules of the laboratory, and no others, in kvserver/lab/"
      assert.same({ ("kvserver/%s.lua:1: %s\n"):format(name, message), 1 }, check { [name] = "return {}\n" })
    end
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

  it("let only the command line require the console", function()
    local line <const> = 'require "kvserver.tools.console.options"'
    assert.same({
      "kvserver/tools/ctl.lua:1: kvserver.tools.console.options belongs to the console; other tools share "
        .. "kvserver.tools.session with it\n", 1,
    }, check { ["tools/cli"] = line, ["tools/console/terminal"] = line, ["tools/ctl"] = line })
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
