-- Tests the output formats of the console, for people at a terminal and for other programs.
local json = require "kvserver.json"
local render = require "kvserver.tools.session.render"
local views = require "kvserver.tools.session.view"

-- Returns a record whose fields are shown in the order of `columns`.
local function record(columns, fields)
  return setmetatable(fields, { columns = columns })
end

local COLUMNS <const> = { "id", "role", "term" }
local PEERS <const> = {
  record(COLUMNS, { id = "n1", role = "leader", term = 12345 }), record(COLUMNS, { id = "n22", role = "x", term = 3 }),
}

local function shown(value, style)
  style = style or {}
  style.format = style.format or "auto"
  return (render.text(value, style))
end

describe("a table with gaps, or with keys below 1", function()
  it("is a record, even if its length equals the number of its keys", function()
    assert.same({ ["0"] = "a", ["1"] = "b", ["2"] = "c", ["4"] = "d" },
      json.decode(shown({ [0] = "a", "b", "c", nil, "d" }, { format = "json" })))
    for _, format in ipairs { "auto", "lua", "table", "yaml", "csv", "markdown", "raw" } do
      assert.matches("x1.*x2.*x3", shown({ [-1] = "x1", "x2", nil, "x3" }, { format = format }))
    end
  end)
end)

describe("a list of records", function()
  it("is an aligned table on a terminal, even with wide characters", function()
    assert.equal(" k    |         n\n------+-----------\n 世界 |         1\n a    | 1,234,567",
      shown({ { k = "世界", n = 1 }, { k = "a", n = 1234567 } }, { terminal = true, thousands = true }))
  end)

  it("has headings that are wrapped between words if the terminal is narrow", function()
    local rows <const> = { { id = "n1", trails_leader_by = 7 } }
    assert.equal(" id | trails_\n    | leader_\n    |      by\n----+---------\n n1 |       7",
      shown(rows, { terminal = true, columns = 18 }))
    assert.equal(" id | trails_leader_by\n----+------------------\n n1 |                7",
      shown(rows, { terminal = true, columns = 24 }))
  end)

  it("is shown with one field per line if it is too wide for the terminal, or on request", function()
    local expected <const> = "-[ 1 ]-----\nid   = n1\nrole = leader\nterm = 12345\n"
      .. "-[ 2 ]-----\nid   = n22\nrole = x\nterm = 3"
    assert.equal(expected, shown(PEERS, { terminal = true, columns = 10 }))
    assert.equal(expected, shown(PEERS, { terminal = true, columns = 80, expanded = true }))
  end)

  it("has cells that are wrapped if they are too long", function()
    assert.equal(" id  | role | term\n-----+------+------\n n1  | lead | 1234\n     | er   |    5\n n22 | x    |    3",
      shown(PEERS, { format = "table", cell_max = 4 }))
  end)

  it("is wrapped between characters, by their width", function()
    local rows <const> = { { k = "a世界e\u{301}\xff", n = 1 } }
    assert.equal(" k     | n\n-------+---\n a世界 | 1\n e\u{301}\\xff |\n  (11  |\n bytes |\n )     |",
      shown(rows, { format = "table", cell_max = 5 }))
    assert.equal("k = a世\n    界b", shown({ k = "a世界b" }, { format = "table", cell_max = 4 }))
  end)

  it("has bold headings in colour, and no separators in the numbers that identify something", function()
    assert.equal("\27[1m      n |  port\27[0m\n--------+-------\n 12,345 | 12345",
      shown({ { n = 12345, port = 12345 } }, { format = "table", colour = true, thousands = true }))
  end)

  it("has no cell in CSV that a spreadsheet would run or split", function()
    for text, cell in pairs {
      ["=1+1"] = "'=1+1", ["@a"] = "'@a", [" \v-a"] = "' \v-a", ["'=a"] = "''=a", ["\ta"] = "\"'\ta\"", ["+"] = "'+",
      ["-1.5"] = "-1.5", ["+1."] = "+1.", ["-1e3"] = "'-1e3", ["-.5"] = "'-.5", ["'a"] = "'a", ["# a "] = "# a ",
      ["a;b"] = '"a;b"', ['="a"'] = "\"'=\"\"a\"\"\"", ["\xff\0,"] = '"\xff\0,"',
      [("a"):rep(16) .. "\r"] = '"' .. ("a"):rep(16) .. '\r"',
    } do
      assert.equal("v\n" .. cell, shown({ { v = text } }, { format = "csv" }))
    end
    assert.equal('a,b\n-1e+300,"[1,2]"', shown({ { a = -1e300, b = { 1, 2 } } }, { format = "csv" }))
  end)

  it("has all columns, beginning with the columns that its metatable lists", function()
    local rows <const> = setmetatable({ { a = 1, b = 2 }, { c = 3 } }, { columns = { "b" } })
    assert.equal("b,a,c\n2,1,\n,,3", shown(rows, { format = "csv" }))
  end)

  it("can be shown as JSON, CSV, Markdown, YAML and Lua", function()
    assert.equal('[{"id":"n1","role":"leader","term":12345},{"id":"n22","role":"x","term":3}]',
      shown(PEERS, { format = "json" }))
    assert.equal("id,role,term\nn1,leader,12345\nn22,x,3", shown(PEERS, { format = "csv" }))
    assert.equal("| id | role | term |\n| --- | --- | ---: |\n| n1 | leader | 12345 |\n| n22 | x | 3 |",
      shown(PEERS, { format = "markdown" }))
    assert.equal("- id: n1\n  role: leader\n  term: 12345\n- id: n22\n  role: x\n  term: 3",
      shown(PEERS, { format = "yaml" }))
    assert.same(PEERS, load("return " .. shown(PEERS, { format = "lua" }))())
  end)
end)

describe("a record", function()
  it("is shown as key = value, or as YAML if a value is a list of tables", function()
    assert.equal("id   = n1\nterm = 3", shown({ id = "n1", term = 3 }, { terminal = true }))
    assert.equal("id: n1\npeers:\n  - a: 1\n    b:\n      - 2",
      shown({ id = "n1", peers = { { a = 1, b = { 2 } } } }, { terminal = true }))
  end)

  it("has numeric keys before string keys if no order is given", function()
    assert.equal('{"2":"b","a":1,"b":2}', shown({ b = 2, a = 1, [2] = "b" }, { format = "json" }))
  end)
end)

describe("a string", function()
  it("is printed unchanged to a pipe, and with escaped control characters to a terminal", function()
    local text <const> = "\27[2Ja\u{202e}b\u{9b}\nc"
    assert.equal(text, shown(text))
    assert.equal("\\x1b[2Ja\\u{202e}b\\u{9b}\nc", shown(text, { terminal = true }))
    for _, format in ipairs { "json", "lua", "yaml", "csv", "markdown", "raw", "table" } do
      for _, value in ipairs { text, { text }, { [text] = text }, { { [text] = text } } } do
        local on_terminal <const> = shown(value, { format = format, terminal = true })
        assert.is_nil(on_terminal:find "[\0-\8\11-\31\127]", format)
        assert.is_nil(on_terminal:find("\u{202e}", 1, true), format)
        assert.is_nil(on_terminal:find("\u{9b}", 1, true), format)
      end
    end
  end)

  it("is shown with escapes and its length if it is not UTF-8, and as base64 in JSON", function()
    assert.equal("\\xff\\0a (3 bytes)", shown("\xff\0a", { terminal = true }))
    assert.equal('{"base64":"/wBh"}', shown("\xff\0a", { format = "json" }))
    assert.equal("\xff\0a", shown("\xff\0a", { format = "raw" }))
    assert.equal("\xff\0a", load("return " .. shown("\xff\0a", { format = "lua" }))())
  end)
end)

describe("a number", function()
  it("has thousands separators only in tables and records on a terminal", function()
    local style <const> = { terminal = true, thousands = true }
    assert.equal("a = 1,234,567\nb = -12,345\nc = 9999", shown({ a = 1234567, b = -12345, c = 9999 }, style))
    assert.equal("1234567", shown(1234567))
    assert.equal("1234567", shown(1234567, style)) -- a single number has no separators, so it can be pasted as Lua
    assert.equal("9007199254740993", shown(9007199254740993, { format = "json", terminal = true, thousands = true }))
  end)

  it("is a string in JSON if it is infinite", function()
    assert.equal('["inf","-inf"]', shown({ math.huge, -math.huge }, { format = "json" }))
  end)

  it("keeps its value and its type when it is written as Lua code", function()
    for _, number in ipairs { 0.1, 1 / 3, 1e300, 2.0, math.huge } do
      local read <const> = load("return " .. shown(number, { format = "lua" }))()
      assert.same({ number, "float" }, { read, math.type(read) })
    end
  end)
end)

describe("a function, or a table that contains itself", function()
  it("is replaced by a placeholder", function()
    assert.equal('{"other":"' .. tostring(print) .. '"}', shown(print, { format = "json" }))
    local again <const> = { 1 }
    again[2] = again
    assert.equal("{ 1, nil --[[ (a table inside itself) ]] }", shown(again, { format = "lua" }))
    assert.equal("nil", shown(nil))
    assert.equal("null", shown(json.null, { format = "json" }))
  end)
end)

describe("a deeply nested value", function()
  it("is refused with an error", function()
    local value = {}
    for _ = 1, 2000 do value = { value } end
    assert.error_matches(function() shown(value, { format = "json" }) end, "cannot print more than 2000 nested tables")
    assert.equal(("["):rep(2000) .. ("]"):rep(2000), shown(value[1], { format = "json" }))
  end)
end)

describe("a long value", function()
  local list <const> = {}
  setup(function() for i = 1, views.ITEMS_MAX + 500 do list[i] = i end end)

  it("is printed completely to a pipe", function()
    local text <const> = ("ä"):rep(views.STRING_BYTES_MAX)
    assert.is_true(text == shown(text))
    local whole <const>, left_out = render.text(list, { format = "json" })
    assert.same({ #list, 0 }, { #json.decode(whole), left_out })
  end)

  it("keeps its rows on a terminal, but a long row is truncated, and the omitted items are counted", function()
    assert.equal(0, select(2, render.text(list, { format = "auto", terminal = true })))
    assert.equal(501, select(2, render.text({ list }, { format = "auto", terminal = true })))
    local cut <const> = shown("x" .. ("ä"):rep(views.STRING_BYTES_MAX), { terminal = true })
    assert.equal("x" .. ("ä"):rep(views.STRING_BYTES_MAX // 2 - 1) .. "... (131073 bytes)", cut)
  end)
end)
