-- Tests that the console keeps local variables, or says that it has not.
local child = require "spec.support.child"
local console = require "spec.support.console"
local locals = require "kvserver.base.inspect_code.locals"
local statement = require "kvserver.base.statement"

describe("a local variable of a statement", function()
  for name, case in pairs {
    ["is kept"] = { "local a, -- one\n b = 3, 4 -- two", "a + b" },
    ["is kept after a long comment"] = { "local --[[one]] a --[=[\n.]=], b = 3, 4", "a + b" },
    ["is kept if it is constant"] = { "local a <const> = 7", "a" },
    ["is kept before a return"] = { "local a = 7 -- return\nlocal function f() return 'return' end return f();", "a" },
    ["is kept before a return in the same line"] = { "local a = 7 return a", "= a" },
    ["is shared with its functions"] = { "local a = 0 local function f() a = a + 1 end", "a = 6", "f()", "a" },
    ["is a new one after a second declaration"] = {
      "local a = 3 function f() return a end", "local a = a + 1", "a + f()",
    },
    ["hides a global one, even as nil"] = { "a = 7", "local a", "a == nil and _ENV.a" },
    ["is kept after an assignment to a global of its name"] = { "a = 1 local a = 7", "a" },
    ["ends with an inner block"] = { "a = 1", "do local a = 2 end b = 'local a'", "_ENV.a = 7", "a" },
    ["is closed at the end of its statement"] = {
      "local a <close> = setmetatable({}, { __close = function(t) t.n = 7 end })", "a.n",
    },
    ["allows a goto"] = { "b = 7 goto done local a = 1 ::done::", "b" },
  } do
    it(name, function()
      local kept <const>, environment <const>, result = locals.new(), { setmetatable = setmetatable }, nil
      for _, code in ipairs(case) do result = assert(statement.compile(code, "=line", 1, environment, kept))() end
      assert.equal(7, result)
    end)
  end

  local function run(input, ...)
    local node <close> = console.world()
    return child.run({ "--console", node.path, "--rw", ... }, input)
  end

  it("limits a later scan on standard input", function()
    local ended <const> = run [[
      local _unused = kv.mput { ["tmp/a"] = "1", db = "2" }
      local prefix = "tmp/"
      for _, entry in ipairs(kv.scan(prefix)) do kv.delete(entry.key) end
      local keys = kv.count()
      keys]]
    assert.same({ 0, "1\n", "" }, { ended.code, ended.stdout, ended.stderr })
  end)

  it("gets a warning if an error has ended it", function()
    assert.matches("`local a` has ended with its statement", run("local a = 1 wrong()\n", "-i", "-X").stderr)
  end)

  it("hides a command at the prompt, but not in a script on standard input", function()
    assert.matches("# 5\n", run("local status = 5\nstatus\n", "-i", "-X").stdout)
    local ended <const> = run "local status = status() print(status.id)\nstatus().id\n"
    assert.same({ 0, "n1\nn1\n" }, { ended.code, ended.stdout })
    assert.matches("`local status` has ended", ended.stderr)
  end)
end)
