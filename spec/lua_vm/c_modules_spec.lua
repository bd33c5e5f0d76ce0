-- Tests that C modules work as they do in lua5.4: they get the APIs of Lua and luv from the program, and keep their own
-- functions.
local child = require "spec.support.child"
local directory = require "spec.support.directory"
local process = require "kvserver.process"

local CC <const> = os.getenv "CC" or "cc"
-- The linker exports the variables of the C library that a program uses directly.
local OF_LIBC <const> = { stdin = true, stdout = true, stderr = true, environ = true, __environ = true }

local function shell(command, cwd)
  local ended <const> = process.run { args = { "/bin/sh", "-c", command }, cwd = cwd, timeout_ms = 60000 }
  assert.equal(0, ended.code, ended.stderr)
  return ended.stdout
end

local function exported()
  return process.run { args = { "nm", "-D", "--defined-only", process.self() } }.stdout:gmatch "%x+ %a ([%w_]+)[^\n]*"
end

local function has_sanitizer()
  return process.run { args = { "nm", "-D", process.self() } }.stdout:find "__[at]san_" ~= nil
end

-- Compiles a module `own` with a function for each name, which returns 42. The module returns their results.
local function build(dir, names, flags)
  local functions <const>, calls <const> = {}, {}
  for i, name in ipairs(names) do
    functions[i] = ("int %s(void) { return 42; }"):format(name)
    calls[i] = ('lua_pushinteger(L, %s()); lua_setfield(L, -2, "%s");'):format(name, name)
  end
  dir:write("own.c", ([[
    void lua_createtable(void *, int, int), lua_pushinteger(void *, long long), lua_setfield(void *, int, const char *);
    extern char **environ;
    %s
    int luaopen_own(void *L) { lua_createtable(L, 0, 0); %s return environ != 0; }
    int luaopen_own_part(void *L) { return luaopen_own(L); }
  ]]):format(table.concat(functions, "\n"), table.concat(calls)))
  shell(("%s -shared -fPIC -o own.so own.c %s"):format(CC, flags or ""), dir.path)
end

local function assert_calls_its_own(dir, names, loading)
  local ended <const> = child.run({ "-" }, ([[package.cpath = "%s/?.so"
    for name, result in pairs((%s)) do io.write(result == 42 and "+" or name) end]]):format(dir.path, loading),
    { LD_LIBRARY_PATH = dir.path .. ":" .. (os.getenv "LD_LIBRARY_PATH" or dir.path) })
  assert.same({ code = 0, signal = 0, stdout = ("+"):rep(#names), stderr = "" }, ended)
end

describe("the program", function()
  it("exports all of Lua's API, and otherwise only luv's API and names with the prefix kvserver_", function()
    local api <const>, names <const> = {}, {}
    for name in shell 'nm -D --defined-only "$(command -v lua5.4 || command -v lua)"':gmatch " T (lua[%w_]+)" do
      api[name] = true
    end
    for name in exported() do names[name] = true end
    local is_lua_linked <const> = names.lua_gettop -- the program of the package uses the shared Lua
    for name in pairs(is_lua_linked and api or {}) do assert(names[name], name) end
    for name in pairs(names) do
      local is_of_sanitizer <const> = name:find "^__" or name == "syscall"
      local is_api <const> = api[name] or name == "lua_ident" or name == "luaopen_luv" or name:find "^luv_"
      assert(is_api or name:find "^kvserver_" or OF_LIBC[name] or is_of_sanitizer, name)
    end
    assert.is_true(names.kvserver_buffer_init)
    assert.is_nil(names.luv_bridge_open) -- one of our own functions
  end)
end)

describe("a C module", function()
  it("calls its own functions that have the names of ours, of llhttp's and of cjson's", function()
    local dir <close> = directory.new()
    local names <const> = { "buffer_init", "lua_push_bytes", "llhttp_init", "strbuf_init" }
    build(dir, names)
    assert_calls_its_own(dir, names, 'require "own"')
  end)

  it("can use the event loop of luv without being linked with luv", function()
    local dir <close> = directory.new()
    dir:write("own.c", [[
      void *luv_loop(void *), lua_pushinteger(void *, long long);
      unsigned long long uv_now(void *);
      int luaopen_own(void *L) { lua_pushinteger(L, uv_now(luv_loop(L))); return 1; }
    ]])
    shell(CC .. " -shared -fPIC -o own.so own.c", dir.path)
    local ended <const> = child.run_script(([[package.cpath = "%s/?.so"
      local now = require "luv".now()
      io.write(tostring(require "own" == now))]]):format(dir.path))
    assert.same({ code = 0, signal = 0, stdout = "true", stderr = "" }, ended)
  end)

  -- A sanitizer replaces parts of the C library, so the modules get the usual order of the dynamic linker.
  if has_sanitizer() then return end

  it("calls its own functions that have the names of those of our shared libraries", function()
    local dir <close> = directory.new()
    local names <const> = { "crc32", "readline", "SHA256_Init", "XXH32", "uv_now", "luaL_testudata" }
    build(dir, names)
    assert_calls_its_own(dir, names, 'require "own"')
    assert_calls_its_own(dir, names, 'require "own.part"')
    assert_calls_its_own(dir, names, ('package.loadlib("%s/own.so", "luaopen_own")()'):format(dir.path))
    assert_calls_its_own(dir, names, 'package.loadlib("own.so", "luaopen_own")()')
  end)

  -- With nodelete, the module cannot be unloaded, like most modules in C++.
  for how, flags in pairs {
    ["is linked with another one"] = "-lother", ["needs a library that is linked with another one #long"] = "-lmiddle",
    ["contains another one #long"] = "other.c",
  } do
    it("uses the program's Lua, even if it " .. how, function()
      local dir <close> = directory.new()
      local linking <const> = " -L. -Wl,-z,nodelete,--no-as-needed "
      dir:write("other.c", "void lua_gettop(void) {} void lua_createtable(void) { lua_gettop(); __builtin_trap(); }")
      shell(CC .. " -shared -fPIC -o libother.so other.c", dir.path)
      shell(CC .. " -shared -o libmiddle.so" .. linking .. "-lother", dir.path)
      build(dir, { "buffer_init" }, linking .. flags)
      assert_calls_its_own(dir, { "buffer_init" }, 'require "own"')
    end)
  end

  it("gives Lua's own errors if it cannot be loaded", function()
    local dir <close> = directory.new()
    dir:write("own.so", "no library")
    local ended <const> = child.run_script(('package.cpath = "%s/?.so" require "own"'):format(dir.path))
    assert.matches("error loading module 'own' from file", ended.stderr, 1, true)
    assert.same("open", (select(3, package.loadlib(dir.path .. "/own.so", "luaopen_own"))))
  end)
end)
