-- Tests that all Lua code of users can be saved as editors save it.
local child = require "spec.support.child"
local config_file = require "kvserver.node.config_file"
local directory = require "spec.support.directory"
local script_file = require "kvserver.base.script_file"

local MARK <const> = "\xEF\xBB\xBF"
local CODE <const> = "#!/usr/bin/kvserver\n-- a comment\nreturn { data = [[\na\nb]] }\n"

local function utf_16(text) return "\xFF\xFE" .. text:gsub(".", "%0\0") end

local function run(chunk, why) return assert(chunk, why)() end

-- Each way to load a file. The function returns the result of the file, or raises an error.
local LOADERS <const> = {
  script = function(path) return run(script_file.load(path)) end,
  loadfile = function(path) return run(loadfile(path)) end,
  dofile = dofile,
  configuration = function(path) return assert(config_file.load(path, {})) end,
  require = function(path)
    local before <const> = package.path
    package.path = path
    local ok <const>, result = pcall(require, "a_module")
    package.path, package.loaded.a_module = before, nil
    return assert(ok and result, result)
  end,
}

describe("a Lua file", function()
  for name, loader in pairs(LOADERS) do
    it(("is the same with a byte order mark, CRLF and empty lines (%s)"):format(name), function()
      local converted <const>, twice <const> = MARK .. CODE:gsub("\n", "\r\n"):sub(1, -3), CODE:gsub("\n", "\r\r\n")
      for _, text in ipairs { CODE, converted, twice, (CODE:gsub("comment", "%0\n\n")) } do
        local file <close> = child.file(text)
        assert.same({ data = "a\nb" }, (loader(file.path)))
      end
    end)

    it(("can have a comment that is not UTF-8 (%s)"):format(name), function()
      local file <close> = child.file((CODE:gsub("comment", "gr\xFCn")))
      assert.same({ data = "a\nb" }, (loader(file.path)))
    end)

    it(("is not taken for one #! line if its lines end with CR (%s)"):format(name), function()
      local file <close> = child.file((CODE:gsub("\n", "\r")))
      assert.same({ data = "a\nb" }, (loader(file.path)))
    end)

    it(("is refused with its name if it is not UTF-8 text (%s)"):format(name), function()
      for _, text in ipairs { utf_16(CODE), utf_16(CODE):sub(3), "\x1F\x8B\8\0", "gr\xFCn = 1" } do
        local file <close> = child.file(text)
        local _, why <const> = pcall(loader, file.path)
        assert.matches(file.path .. ":", why, 1, true)
        assert.matches("not UTF-8 text", why, 1, true)
      end
    end)
  end

  it("keeps its line numbers", function()
    local file <close> = child.file(MARK .. "#!/usr/bin/kvserver\r\n\r\nerror 'here'")
    assert.same({ false, file.path .. ":3: here" }, { pcall(dofile, file.path) })
  end)

  it("can be compiled, with carriage returns in its bytes", function()
    local file <close> = child.file("#!/usr/bin/kvserver\n" .. string.dump(load [[return "\r\n"]]))
    assert.equal("\r\n", dofile(file.path))
  end)

  it("is refused by --lab with the cause", function()
    local file <close> = child.file(utf_16(CODE))
    local result <const> = child.run { "--lab", file.path }
    assert.equal(1, result.code)
    assert.matches("not UTF-8 text", result.stderr, 1, true)
  end)
end)

describe("the input of the console", function()
  it("is read like a Lua file", function()
    local dir <close> = directory.new()
    local _ <close> = child.node { "--memory", "--admin-socket", dir.path .. "/admin.sock" }
    local function console(input) return child.run({ "--console", dir.path .. "/admin.sock" }, input) end
    local text <const> = "print(#[[a\nb]])\n\\help status\nprint 'last'\n"
    local expected <const> = console(text)
    assert.same({ 0, "3" }, { expected.code, expected.stdout:match "^%d+" })
    assert.same(expected, console(MARK .. text:gsub("\n", "\r\n"):sub(1, -3)))
    for _, input in ipairs { utf_16(text), utf_16("\n" .. text) } do
      local result <const> = console(input)
      assert.equal(1, result.code)
      assert.matches("^kvserver: stdin: not UTF%-8 text", result.stderr)
    end
  end)
end)
