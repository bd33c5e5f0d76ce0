-- Tests the Makefile in a directory whose only source file has a warning.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local process = require "kvserver.process"

local function project()
  local dir <const> = directory.new()
  for _, name in ipairs { "src", "lua", "lua/kvserver", "lua/admin", "lua/lessons" } do
    assert(files.make_directory(dir.path .. "/" .. name))
  end
  dir:write("Makefile", directory.read_file "Makefile")
  dir:write("src/main.c", "int main(void) {\n  int unused;\n  return 0;\n}\n")
  return dir
end

local function make(dir, ...)
  return process.run {
    args = { "make", "SAN=", ... }, cwd = dir.path, timeout_ms = 60000,
    env = { MAKEFLAGS = false, MFLAGS = false, MAKELEVEL = false, WERROR = false, LC_ALL = "C" },
  }
end

describe("make", function()
  it("names the missing packages, and compiles nothing", function()
    local dir <close> = project()
    local result = make(dir, "PKG_CONFIG=false")
    assert.equal(2, result.code)
    assert.matches("apt%-get install [^\n]* liblua5%.4%-dev [^\n]* libuv1%-dev ", result.stderr)
    assert.equal("", result.stdout)
    result = make(dir, "program", "ARGPARSE=/nowhere/argparse.lua")
    assert.equal(2, result.code)
    assert.matches("--no-install-recommends lua-argparse\n", result.stderr, 1, true)
    result = make(dir, "program", "LUAC=")
    assert.equal(2, result.code)
    assert.matches("--no-install-recommends lua5.4\n", result.stderr, 1, true)
  end)

  it("shows a warning; with WERROR=1 it fails, even if the file is already compiled", function()
    local dir <close> = project()
    local result = make(dir, "build/src/main.o")
    assert.equal(0, result.code, result.stderr)
    assert.matches("warning: unused variable", result.stderr, 1, true)
    result = make(dir, "build/src/main.o", "WERROR=1")
    assert.equal(2, result.code)
    assert.matches("error: unused variable", result.stderr, 1, true)
  end)

  it("does not compile a file without warnings again for WERROR=1", function()
    local dir <close> = project()
    dir:write("src/main.c", "int main(void) {\n  return 0;\n}\n")
    assert.matches("cc src/main.c", make(dir, "build/src/main.o").stdout, 1, true)
    local result <const> = make(dir, "build/src/main.o", "WERROR=1")
    assert.equal(0, result.code, result.stderr)
    assert.not_matches("cc src/main.c", result.stdout, 1, true)
  end)
end)
