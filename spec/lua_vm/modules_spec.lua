-- Tests where `require` finds modules: in the binary, in the directory $KVSERVER_LUA, and in Debian's module paths.

local child = require "spec.support.child"
local directory = require "spec.support.directory"

describe("require", function()
  it("finds the C and Lua modules that are embedded in the binary, from any working directory", function()
    local result = child.run_script [[
      require("luv").chdir("/")
      for _, name in ipairs { "loop", "log", "json", "types", "httpclient", "server" } do
        assert(type(require("kvserver." .. name)) == "table", name)
      end
      for _, name in ipairs { "task", "process", "client" } do
        local _, where = require("kvserver." .. name)
        assert(where == "lua/kvserver/" .. name .. ".lua", where)
      end
      assert(select(2, require "kvserver.cluster") == "lua/kvserver/lab/cluster.lua")
      require "argparse"
      print "all"
    ]]
    assert.are.same({ code = 0, signal = 0, stdout = "all\n", stderr = "" }, result)
  end)

  it("mentions the binary among the searched places when a module does not exist", function()
    local ok, why = pcall(require, "kvserver.nothing")
    assert.is_false(ok)
    assert.matches("no module 'kvserver.nothing' inside the program", why, 1, true)
  end)

  it("searches the system's paths for modules that the binary does not contain", function()
    assert.matches("/lua/5.4/busted/runner.lua", assert(package.searchpath("busted.runner", package.path)), 1, true)
    assert.matches("/lua/5.4/?.so", package.cpath, 1, true)
  end)

  it("first searches the directory that the environment variable KVSERVER_LUA names", function()
    local dir <close> = directory.new()
    assert(require("luv").fs_mkdir(dir.path .. "/kvserver", 448))
    dir:write("kvserver/version.lua", "return 'from disk'")
    assert.equal("kvserver from disk\n", child.run({ "--version" }, nil, { KVSERVER_LUA = dir.path }).stdout)
    dir:write("kvserver/version.lua", "return +")
    local broken <const> = child.run({ "--version" }, nil, { KVSERVER_LUA = dir.path })
    assert.equal(1, broken.code)
    -- Lua shortens a long path in a message to its end.
    assert.matches(dir.path:match "[^/]*$" .. "/kvserver/version.lua:1: unexpected symbol", broken.stderr, 1, true)
  end)
end)
