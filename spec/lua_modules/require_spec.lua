-- Tests that `require` finds the modules beside a script.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local process = require "kvserver.process"
local script_file = require "kvserver.base.script_file"
local uv = require "luv"

local function project()
  local dir <const> = directory.new()
  for _, folder in ipairs { "a?;b", "a?;b/kvserver", "a?;b/parts", "bin" } do
    assert(files.make_directory(dir.path .. "/" .. folder))
  end
  dir:write("a?;b/helper.lua", 'return "the helper"')
  dir:write("a?;b/parts/init.lua", 'return require "parts.one"')
  dir:write("a?;b/parts/one.lua", 'return "a part"')
  for _, name in ipairs { "kvserver/check", "luassert", "term" } do
    dir:write(("a?;b/%s.lua"):format(name), "os.exit(9)")
  end
  dir:write("a?;b/main.lua", [[
    local kv, check = require "kvserver.scenario", require "kvserver.check"
    assert.equal("a part", (require "parts"))
    kv.scenario("modules", { nodes = 1 }, function() assert.equal("the helper", (require "helper")) end)]])
  assert(uv.fs_symlink("../a?;b/main.lua", dir.path .. "/bin/link.lua"))
  return dir
end

describe("require", function()
  it("finds the modules beside the target of a link, in the workers of --seeds, but none of kvserver's", function()
    local dir <close> = project()
    local result <const> = child.run { "--script", dir.path .. "/bin/link.lua", "--seeds", "1..1" }
    assert.same({ 0, "" }, { result.code, result.stderr })
    assert.matches("1 passed", result.stdout)
  end)

  it("finds the modules beside a scenario that another file runs with dofile", function()
    local dir <close> = project()
    assert.matches("1 passed", child.run_script(("dofile %q"):format(dir.path .. "/a?;b/main.lua")).stdout)
  end)

  it("finds the modules beside a script whose path begins like those of the embedded modules", function()
    local dir <close> = directory.new()
    for _, folder in ipairs { "lua", "lua/admin", "lua/kvserver" } do
      assert(files.make_directory(dir.path .. "/" .. folder))
      dir:write(folder .. "/helper.lua", 'return "the helper"')
      dir:write(folder .. "/main.lua", 'print((require "helper"))')
    end
    for _, path in ipairs { "lua/admin/main.lua", "lua/kvserver/main.lua" } do
      local result <const> = process.run {
        args = { process.self(), path }, cwd = dir.path, env = { KVSERVER_LUA = false },
      }
      assert.same({ "the helper\n", "" }, { result.stdout, result.stderr })
    end
  end)

  it("names the folder of the script if a module is missing, and loads a module again for a new run", function()
    local dir <close> = project()
    finally(function() script_file.search_beside(arg[0]) end)
    assert(script_file.load(dir.path .. "/a?;b/main.lua")) -- as hooks and admin scripts are loaded
    assert.error_matches(function() require "missing" end, "/a?;b/missing.lua'", 1, true)
    assert.error_matches(function() require "main" end, "module 'main' not found", 1, true)
    assert.equal("the helper", (require "helper"))
    script_file.forget_modules()
    assert.is_nil(package.loaded.helper)
  end)
end)
