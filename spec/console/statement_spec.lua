local statement = require "kvserver.base.statement"

local environment <const> = setmetatable({ kv = { get = print } }, { __index = _G })

-- Returns the results of a statement, or nil and the error.
local function run(code, line)
  return statement.run(assert(statement.compile(code, "=console", line or 1, environment)))
end

describe("a statement of the console", function()
  it("is classified as complete, incomplete or empty", function()
    for _, text in ipairs { "1 + 1", "=1", "x = 1", "for i = 1, 2 do end", "return 1", "f(\n1)", "a.b:c{}", "goto = 1",
      "x = = 1", "end", "'unfinished", "\\o json", "? kv" } do
      assert.equal("complete", statement.state(text), text)
    end
    for _, text in ipairs { "for i = 1, 2 do", "f(", "x =", "{ 1,", "= 1 +", "function f()", "[[ text",
      "--[[ remark" } do
      assert.equal("incomplete", statement.state(text), text)
    end
    for _, text in ipairs { "", " \n", "-- remark", "--[[ a\nb ]]", ";" } do
      assert.equal("empty", statement.state(text), text)
    end
  end)

  it("returns the values of an expression, and nothing for an assignment", function()
    assert.same({ n = 1, 2 }, run "1 + 1")
    assert.same({ n = 3, 1, nil, "x" }, run "1, nil, 'x'")
    assert.same({ n = 1, 7 }, run "=7")
    assert.same({ n = 1, 3 }, run "3 -- three")
    assert.same({ n = 0 }, run "x = 5")
    assert.same({ n = 1, 6 }, run "local y = x + 1\nreturn y")
    assert.same({ n = 0 }, run "")
  end)

  it("reports a syntax error with its line number", function()
    local chunk <const>, why = statement.compile("1 +", "=stdin", 7, environment)
    assert.is_nil(chunk)
    assert.matches("^stdin:7: ", why)
  end)

  it("reports a runtime error with a traceback that omits the console's own stack frames", function()
    local _, failure = run("local function f()\n  error('no')\nend\nf()", 3)
    assert.equal("console:4: no", failure.message)
    assert.equal("stack traceback:\n\tconsole:4: in local 'f'\n\tconsole:6: in main chunk", failure.traceback)
    _, failure = run "error('alone')"
    assert.same({ "console:1: alone", nil }, { failure.message, failure.traceback })
    _, failure = run "error({})"
    assert.matches("^table: ", failure.message)
    _, failure = run "error(setmetatable({}, { __tostring = function() error 'no' end }))"
    assert.equal("(error object is a table value)", failure.message)
  end)

  it("gets a hint if it uses an unknown name and a similar name exists", function()
    local function hint(code)
      return statement.hint(select(2, run(code)).message, code, environment)
    end
    assert.equal("did you mean kv.get?", hint "kv.gte('a')")
    assert.equal("did you mean print?", hint "pritn('a')")
    assert.is_nil(hint "nothing_like_it_at_all()")
    assert.is_nil(hint "t.x = 1")
  end)
end)

describe("pasted text", function()
  it("is one statement if it is valid as a whole, and is otherwise split into statements", function()
    local cases <const> = {
      { "1 + 1", { "1 + 1" } }, { "a +\nb", { "a +\nb" } }, { "= a +\nb", { "= a +\nb" } },
      { "x = 1\n\ny = 2", { "x = 1\n\ny = 2" } }, { "f(\n", { "f(\n" } },
      { "x = 1\nx + 1\n\nfor i = 1, 2 do\n\nend\nx", { "x = 1", "x + 1", "for i = 1, 2 do\n\nend", "x" } },
      { "\\o json\nstatus()\n? kv\n-- end", { "\\o json", "status()", "? kv" } },
      { "x\ny = {\n1", { "x", "y = {\n1" } },
    }
    for _, case in ipairs(cases) do assert.same(case[2], statement.split(case[1])) end
  end)
end)

describe("the words help, exit and quit", function()
  it("mean the commands of the console, unless they are variables", function()
    local synonym <const> = require("kvserver.tools.console.backslash").synonym
    local session <const> = { environment = { help = print } }
    assert.same({ "\\help ", "\\help kv.put", "\\q", "\\q" }, {
      synonym(session, "help"), synonym(session, " help kv.put"), synonym(session, "exit;"), synonym(session, "quit()"),
    })
    assert.is_nil(synonym(session, "help 'kv.put'"))
    assert.is_nil(synonym(session, "exit = 1"))
    session.environment.exit = 1
    assert.is_nil(synonym(session, "exit"))
  end)
end)
