-- Tests the Makefile in a directory whose only source file has a warning.
local directory = require "spec.support.directory"
local files = require "kvserver.base.files"
local json = require "kvserver.json"
local process = require "kvserver.process"
local uv = require "luv"

local function project()
  local dir <const> = directory.new()
  for _, name in ipairs { "src", "lua", "lua/kvserver", "lua/admin", "lua/lessons", "lua/install", "bin", "pc" } do
    assert(files.make_directory(dir.path .. "/" .. name))
  end
  for _, name in ipairs { "Makefile", "lua/install/requirements.mk", "lua/install/packages.sh" } do
    assert(uv.fs_copyfile(name, dir.path .. "/" .. name))
  end
  dir:write("src/main.c", "int main(void) {\n  int unused;\n  return 0;\n}\n")
  return dir
end

local function make(dir, ...)
  return process.run {
    args = { "make", "SAN=", ... }, cwd = dir.path, timeout_ms = 60000,
    env = {
      MAKEFLAGS = false, MFLAGS = false, MAKELEVEL = false, WERROR = false, LC_ALL = "C",
      PATH = dir.path .. "/bin:" .. os.getenv "PATH",
      PKG_CONFIG_PATH = dir.path .. "/pc:" .. (os.getenv "PKG_CONFIG_PATH" or ""),
    },
  }
end

local function imitate(dir, programs)
  for name, text in pairs(programs) do
    dir:write("bin/" .. name, "#!/bin/sh\n" .. text .. "\n")
    assert(uv.fs_chmod(dir.path .. "/bin/" .. name, tonumber("755", 8)))
  end
end

-- Imitates a system on which dpkg has installed nothing, and apt offers the packages in `offered` after an update. The
-- file `apt` gets the commands of apt-get.
local function imitate_apt(dir, uid, offered)
  dir:write("apt", "")
  imitate(dir, {
    id = "echo " .. uid,
    ["dpkg-query"] = "exit 1",
    ["apt-get"] = 'echo "$*" >>apt',
    ["apt-cache"] = ('grep -q update apt && echo "%s" | grep -q "$2" && echo "  Candidate: 1.0"'):format(offered),
  })
end

local function make_without_llhttp(dir) return make(dir, "deps-build", "LLHTTP_DIR=/nowhere", "LLHTTP_LIBS=") end

describe("make deps", function()
  it("does not call apt if everything is there, even if it is not from dpkg", function()
    local dir <close> = project()
    imitate_apt(dir, 0, "")
    local result <const> = make(dir, "deps")
    assert.same({ 0, "", "" }, { result.code, result.stdout, dir:read "apt" })
  end)

  it("installs only what is missing, from the first package that apt offers after its update #long", function()
    local dir <close> = project()
    for _, offered in ipairs { "libllhttp-dev node-llhttp", "node-llhttp" } do
      imitate_apt(dir, 0, offered)
      assert.equal(0, make_without_llhttp(dir).code)
      assert.equal(offered:match "%S+", dir:read("apt"):match " update\n.* install .*recommends (.*)\n$")
    end
  end)

  it("says so if apt offers none of the packages #long", function()
    local dir <close> = project()
    imitate_apt(dir, 0, "")
    assert.matches("apt offers neither libllhttp-dev nor node-llhttp", make_without_llhttp(dir).stderr, 1, true)
    assert.not_matches("install", dir:read "apt")
  end)

  it("prints a command without root, which leaves the choice to apt if it has no package lists yet #long", function()
    local dir <close> = project()
    imitate_apt(dir, 1000, "node-llhttp")
    local result <const> = make_without_llhttp(dir)
    assert.same({ 2, "" }, { result.code, dir:read "apt" })
    assert.matches("satisfy -y --no-install-recommends 'libllhttp-dev | node-llhttp'\n", result.stdout, 1, true)
    dir:write("apt", "update")
    assert.matches("install -y --no-install-recommends node-llhttp\n", make_without_llhttp(dir).stdout, 1, true)
  end)
end)

describe("on a system that cannot build the program, make", function()
  local CONTAINER <const> = process.run { args = { "lua/install/packages.sh", "container" }, timeout_ms = 60000 }.stdout

  -- Makes pkg-config fail for the libraries that match a pattern of the shell.
  local function hide(dir, pattern)
    local real <const> = process.run { args = { "sh", "-c", "command -v pkg-config" }, timeout_ms = 60000 }.stdout
    local script <const> = ('case "$*" in %s) exit 1 ;; esac\nexec %s "$@"'):format(pattern, real:sub(1, -2))
    imitate(dir, { ["pkg-config"] = script })
  end

  local function assert_way_forward(result, reason)
    assert.same({ 2, "" }, { result.code, result.stdout })
    assert.matches(reason, result.stderr, 1, true)
    assert.matches(CONTAINER, result.stderr, 1, true)
    assert.not_matches("sudo", result.stderr)
  end

  it("prints the commands for a container that the manual has", function()
    local manual <const> = directory.read_file "src/manual/installation.md"
    assert.matches("debian:13", CONTAINER)
    for command in CONTAINER:gmatch "\n  ([^\n]+)" do assert.matches("\n" .. command .. "\n", manual, 1, true) end
  end)

  it("stops at once on macOS, but still shows its help #long", function()
    local dir <close> = project()
    imitate(dir, { uname = "echo Darwin" })
    for _, goal in ipairs { "V=", "run", "deps" } do
      assert_way_forward(make(dir, goal), "runs only on Linux, and this system is Darwin")
    end
    assert.equal(0, make(dir, "help").code)
  end)

  it("installs nothing on Ubuntu 22.04, whose libuv is too old, even if only the update shows this #long", function()
    local dir <close> = project()
    hide(dir, "*uv*")
    for _, case in ipairs { { 1000, "update", "requirements" }, { 1000, "update", "run" }, { 0, "", "deps" } } do
      imitate_apt(dir, case[1], "")
      imitate(dir, { ["apt-cache"] = 'grep -q update apt && echo "  Candidate: 1.43.0-1ubuntu0.1"' })
      dir:write("apt", case[2])
      assert_way_forward(make(dir, case[3]), "needs libuv1-dev 1.44 or newer, but apt offers 1.43.0-1ubuntu0.1")
      assert.not_matches("install", dir:read "apt")
    end
  end)

  it("does not suggest a package that apt lacks, or that is installed for another version of Lua #long", function()
    local dir <close> = project()
    hide(dir, "*luv*")
    imitate_apt(dir, 1000, "")
    imitate(dir, { ["apt-cache"] = '[ "$2" != dpkg ] || echo "  500 file:/mirror stable/main amd64 Packages"' })
    assert_way_forward(make(dir), "apt does not offer lua-luv-dev")
    imitate(dir, { ["dpkg-query"] = "echo installed", ["apt-cache"] = 'echo "  Candidate: 1:1.44.2-0-1"' })
    assert_way_forward(make(dir), "lua-luv-dev is installed, but has no library for Lua 5.4")
  end)

  it("names what is missing on Fedora, without a command for apt #long", function()
    local dir <close> = project()
    hide(dir, "*libedit*")
    dir:write("without_apt", 'command() { [ "$2" != apt-get ] && builtin command "$@"; }\n')
    assert_way_forward(make(dir, "BASH_ENV=" .. dir.path .. "/without_apt"), "cannot find: libedit\nInstall these with")
  end)
end)

describe("make", function()
  it("takes luv from its module, as Fedora has it, or from variables #long", function()
    local dir <close> = project()
    for _, name in ipairs { "fedora", "fedora/luv" } do assert(files.make_directory(dir.path .. "/" .. name)) end
    dir:write("fedora/luv/luv.h", "int luaopen_luv(void *state);\n")
    for _, variables in ipairs {
      { "LUV_MODULE=fedora/luv.so", "LUV_HEADER=fedora/luv/luv.h" },
      { "LUV_LIBS=fedora/luv.so", "LUV_CFLAGS=-Ifedora" },
    } do
      assert.equal(0, make(dir, "build/link.stamp", "build/compile.stamp", table.unpack(variables)).code)
      assert.matches(" fedora/luv.so ", dir:read "build/link.stamp", 1, true)
      assert.not_matches("%-l%S*luv", dir:read "build/link.stamp")
      assert.matches("-isystem fedora ", dir:read "build/compile.stamp", 1, true)
    end
  end)

  it("links Debian's luv statically, unless it has no archive #long", function()
    local dir <close> = project()
    assert(files.make_directory(dir.path .. "/luv"))
    dir:write("luv/luv.h", "int luaopen_luv(void *state);\n")
    for found, flag in pairs { ["/liblua5.4-luv.a"] = "-l:liblua5.4-luv.a", ["liblua5.4-luv.a"] = "-llua5.4-luv" } do
      imitate(dir, { compiler = ('case $1 in -print-file-name=*luv.a) echo %s ;; *) cc "$@" ;; esac'):format(found) })
      assert.equal(0, make(dir, "build/link.stamp", "CC=compiler", "LUV_LIBS=-llua5.4-luv", "LUV_CFLAGS=-I.").code)
      assert.equal(flag, dir:read("build/link.stamp"):match "%-l%S*luv%S*")
    end
  end)

  it("refuses a library that is too old, and accepts the oldest version that works #long", function()
    local dir <close> = project()
    dir:write("pc/libuv.pc", "Name: libuv\nDescription: old\nVersion: 1.43.9\n")
    local result <const> = make(dir, "build/src/main.o")
    assert.same({ 2, "" }, { result.code, result.stdout })
    assert.matches("needs libuv 1%.44 or newer, .* It found 1%.43%.9", result.stderr)
    dir:write("pc/libuv.pc", "Name: libuv\nDescription: old\nVersion: 1.44.0\n")
    assert.equal(0, make(dir, "requirements").code)
  end)

  it("takes llhttp and cjson from variables, and checks the version in llhttp.h #long", function()
    local dir <close> = project()
    local function link_command(version)
      dir:write("llhttp.h", ("#define LLHTTP_VERSION_MAJOR %d\n"):format(version))
      return make(dir, "build/link.stamp", "LLHTTP_CFLAGS=-I.", "LLHTTP_LIBS=own/http.a", "CJSON_LIBS=own/json.a")
    end
    assert.matches("needs llhttp.h of version 8 or newer", link_command(6).stderr, 1, true)
    assert.equal(0, link_command(10).code)
    local command <const> = dir:read "build/link.stamp"
    assert.matches(" own/json.a own/http.a ", command, 1, true)
    assert.is_nil(command:match "llhttp" or command:match "cjson")
  end)

  it("links all of Lua's archive, or the shared library if there is none #long", function()
    local dir <close> = project()
    assert.equal(0, make(dir, "build/link.stamp", "LUA_ARCHIVE=own.a").code)
    assert.matches("--whole-archive -l:own.a -Wl,--no-whole-archive", dir:read "build/link.stamp", 1, true)
    assert.equal(0, make(dir, "build/link.stamp", "LUA_ARCHIVE=").code)
    assert.not_matches("whole-archive", dir:read "build/link.stamp", 1, true)
  end)

  it("writes compile_commands.json with commands that compile #long", function()
    local dir <close> = project()
    dir:write("src/name.c", '#include <lua.h>\n_Static_assert(sizeof NAME == 5, "four characters");\n')
    assert.equal(0, make(dir, "compile_commands.json", [[CPPFLAGS=-DNAME='"a b\n"']]).code)
    local entries <const> = json.decode(dir:read "compile_commands.json")
    assert.same({ "src/main.c", "src/name.c" }, { entries[1].file, entries[2].file, entries[3] })
    local result <const> = process.run { args = entries[2].arguments, cwd = entries[2].directory, timeout_ms = 60000 }
    assert.equal(0, result.code, result.stderr)
  end)

  it("names the missing packages, and compiles nothing #long", function()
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

  it("shows a warning; with WERROR=1 it fails, even if the file is already compiled #long", function()
    local dir <close> = project()
    local result = make(dir, "build/src/main.o")
    assert.equal(0, result.code, result.stderr)
    assert.matches("warning: unused variable", result.stderr, 1, true)
    result = make(dir, "build/src/main.o", "WERROR=1")
    assert.equal(2, result.code)
    assert.matches("error: unused variable", result.stderr, 1, true)
  end)

  it("does not compile a file without warnings again for WERROR=1 #long", function()
    local dir <close> = project()
    dir:write("src/main.c", "int main(void) {\n  return 0;\n}\n")
    assert.matches("cc src/main.c", make(dir, "build/src/main.o").stdout, 1, true)
    local result <const> = make(dir, "build/src/main.o", "WERROR=1")
    assert.equal(0, result.code, result.stderr)
    assert.not_matches("cc src/main.c", result.stdout, 1, true)
  end)
end)
