-- Tests the Lua code in configuration files. This code can use only some of the standard functions.

local config_file = require "kvserver.node.config_file"

local UNKNOWN <const> = ": unknown name; expected a local name, or a basic Lua function"
local ENDLESS <const> = "expected the file to finish within 10000000 Lua instructions"
local LARGE <const> = "expected a file that needs at most 64 MiB of memory"

describe("the code of a configuration file", function()
  local results <const> = {
    { "local t = {} for i = 1, 3 do t[i] = i * 2 end return t", { 2, 4, 6 } },
    { "local function f(n) return n < 2 and 1 or n * f(n - 1) end return { f(5) }", { 120 } },
    { "x = 1 return { x, ('%02d'):format(x), string.rep('a', 2), #utf8.char(228) }", { 1, "01", "aa", 2 } },
    { "local t = {} for k, v in pairs { a = 1 } do t[k] = v end return t", { a = 1 } },
    { "local t = { 'b', 'a' } table.sort(t) return { table.concat(t, ','), select('#', table.unpack(t)) }",
      { "a,b", 2 } },
    { "return { tostring(tonumber '7'), type(next), math.max(1, 2), math.type(2^3) }",
      { "7", "function", 2, "float" } },
    { "return { os.getenv 'KVSERVER_NO_SUCH_NAME', os.getenv 'PATH' ~= nil }", { nil, true } },
    { "for _, v in ipairs { 4 } do return { assert(v) } end", { 4 } },
  }
  for _, case in ipairs(results) do
    it("can run Lua code such as: " .. case[1], function() assert.same(case[2], assert(config_file.run(case[1]))) end)
  end

  local names <const> = {
    "io", "require", "dofile", "loadfile", "load", "pcall", "xpcall", "coroutine", "debug", "package", "print",
    "setmetatable", "getmetatable", "rawset", "rawget", "collectgarbage", "arg", "_G", "prot", "os.execute", "os.exit",
    "os.remove", "os.time", "string.dump", "table.move", "math.random",
  }
  for _, name in ipairs(names) do
    it("cannot use " .. name, function()
      local result, why, line = config_file.run("\nreturn { " .. name .. " }")
      assert.same({ nil, name .. UNKNOWN, 2 }, { result, why, line })
    end)
  end

  local failures <const> = {
    { "while true do end", ENDLESS, 1 },
    { "\nlocal function f()\n return f() end return f()", ENDLESS, 3 },
    { "table.sort({ 1, 2 }, function()\n while true do end end)", ENDLESS, 2 },
    { "return { ('x'):rep(2^26) }", LARGE },
    { "local s = 'x' while true do s = s .. s end", LARGE },
    { "local t = {} while true do t[#t + 1] = ('x'):rep(2^16, #t) end", LARGE },
    { "\nerror 'no such host'", "no such host", 2 },
    { "error('no such host', 0)", "no such host" },
    { "error {}", "expected a string as the argument of error, got a table" },
    { "assert(os.getenv 'KVSERVER_NO_SUCH_NAME', 'set it')", "set it", 1 },
    { "assert(false)", "assertion failed!", 1 },
    { "local id\nreturn { id.x }", "attempt to index a nil value (local 'id')", 2 },
    { "x =", "unexpected symbol near <eof>", 1 },
    { "return 'x'", 'expected the file to return a table, got "x"' },
  }
  for _, case in ipairs(failures) do
    it(("causes an error that gives the reason: %s"):format(case[1]), function()
      local result, why, line = config_file.run(case[1])
      assert.same({ nil, case[2], case[3] }, { result, why, line })
    end)
  end

  it("cannot change the standard libraries of the program", function()
    local sub <const> = string.sub
    assert(config_file.run "string.sub = nil table.sort = 1 os.getenv = 2 return {}")
    assert.equal(sub, string.sub)
    assert.equal("function", type(os.getenv))
  end)
end)
