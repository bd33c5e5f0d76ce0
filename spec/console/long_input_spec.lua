-- Tests the console with long input. Where its time would grow with the square of the length, these sizes take hours,
-- and the child process is killed.
local child = require "spec.support.child"
local statement = require "kvserver.base.statement"
local tokens = require "kvserver.base.inspect_code.tokens"

local MILLION <const> = 1000000

-- Gives lines to a joiner. Returns the statements, and how many bytes it has compiled.
local function join_all(text)
  local bytes, found <const> = 0, {}
  local join <const> = statement.joiner(function(open)
    bytes = bytes + #open
    return statement.state(open)
  end)
  for line in text:gmatch "[^\n]+" do found[#found + 1] = select(2, join(line)) end
  found[#found + 1] = select(2, join())
  return found, bytes
end

describe("a statement of many lines", function()
  for name, parts in pairs {
    ["a table"] = { "t = {", "  { a = '}', b = [[]] }, -- } and a remark", "}" },
    ["a long string"] = { "s = [==[", "]] end } and more text, which is no code", "]==]" },
    ["a long comment"] = { "x = 1 + --[[", "it's no code ) but text of some length", "]] 2" },
    ["a function"] = { "function f()", "  if x then repeat y = 1 until true end", "end" },
    ["a condition"] = { "x = y or", "  math.max(1000000000, 2000000000) or", "1." },
    ["a block with a remark"] = { "do", "  x = math.max(1000000000, 2000000000)", "end --[[\n]]" },
    ["a sum"] = { "x = 0 +", "  math.max(1000000000, 2000000000) +", "1" },
  } do
    it("ends at its last line, and is compiled only a few times: " .. name, function()
      local long <const> = ("%s\n%s%s"):format(parts[1], (parts[2] .. "\n"):rep(600), parts[3])
      local found <const>, bytes <const> = join_all(long .. "\nprint(1)")
      assert.same({ long, "print(1)" }, found)
      assert.is_true(bytes < 8 * #long)
    end)
  end

  it("ends soon after a syntax error that leaves a bracket open", function()
    local found <const> = join_all("t = {\n" .. ("1,\n"):rep(1000) .. "1 2\n" .. ("x = 1\n"):rep(2000))
    assert.is_true(#found[1] < 7000)
    assert.equal("x = 1", found[#found])
  end)
end)

describe("the tokens of Lua code", function()
  it("have their positions and depths, and leave out comments", function()
    local found <const> = {}
    for word, at, depth in tokens.each "f('a\\')') --[[ ( ]] ... -- {" do
      found[#found + 1] = ("%s %d %d"):format(word, at, depth)
    end
    assert.same({ "f 1 0", "( 2 1", '"" 3 1', ") 9 0", "... 21 0" }, found)
  end)
end)

describe("the console", function()
  local function console(input, option)
    local node <close> = child.node { "--memory" }
    return child.run({ "--console", node.address, option or "--keep-going" }, input)
  end

  it("names the right lines after thousands of others", function()
    local ended <const> = console("function early() error 'a' end" .. ("\n"):rep(2999)
      .. "function late()\nerror 'b' end\nlate()\nearly()\nt = {\n1 2 }\nbreak\n")
    assert.matches("stdin:3001: b\n.*stdin:3002:.*stdin:1: a\n", ended.stderr)
    assert.matches("stdin:3005: '}' expected (to close '{' at line 3004)", ended.stderr, 1, true)
    assert.matches("break outside loop at line 3006", ended.stderr, 1, true)
  end)

  it("reports an error in a long statement that the end of the input cuts off, also at the prompt", function()
    local ended <const> = console("do\n" .. ("x = 1\n"):rep(400) .. "x = = 1\n", "-i")
    assert.matches("unexpected symbol near '='", ended.stderr, 1, true)
  end)

  it("reads lines of a million bytes #long", function()
    local word <const>, spaces <const> = ("a"):rep(MILLION), (" "):rep(MILLION)
    local ended <const> = console(table.concat({
      ('x = "a%sb"'):format(spaces), spaces .. "1 2", "get a" .. spaces .. "b", "put " .. ("ab "):rep(MILLION // 10),
      ('kv.gett("%s")'):format(word), "\\help a" .. spaces .. "b", ('x = "%s"'):format(("--[["):rep(MILLION // 4)),
      ('x = "%s" \u{2013}'):format(("\u{2013}"):rep(MILLION // 3)), ('error "%s"'):format(("attempt to "):rep(100000)),
      "print 'the end'",
    }, "\n"))
    assert.equal("the end\n", ended.stdout)
    assert.matches("did you mean kv.get?", ended.stderr, 1, true)
  end)

  it("gives hints and completes after a word of a million bytes #long", function()
    local ended <const> = child.run_script [[
      local complete = require "kvserver.tools.console.complete"
      local session = { node = { commands = require("kvserver.admin.commands").rows }, environment = {} }
      local word = ("a"):rep(1000000)
      for _, text in ipairs { word .. " ", "'" .. word .. "!')", word .. (" "):rep(1000000) .. "+" } do
        print(complete.hint(session.node.commands, text .. " kv.get"), complete.complete(session, text .. " tostr", 80))
      end]]
    assert.matches("^" .. ("%(key[^\n]*\t5\ttostring\n"):rep(3) .. "$", ended.stdout .. ended.stderr)
  end)
end)
