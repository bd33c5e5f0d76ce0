-- Tests the server's strict JSON parser (RFC 8259) and its writer of JSON strings.

local json = require "kvserver.json"
local seeded = require "spec.support.seeded"
local strict_json = require "native.strict_json"
local types = require "native.types"

local DEPTH <const> = types.limits.json_depth_max

-- Accepted texts and their values.
local accepted <const> = {
  -- values at the top level
  { "null", json.null }, { "true", true }, { "false", false }, { "0", 0 }, { '""', "" }, { "[]", {} }, { "{}", {} },
  { " \t\r\n1 \t\r\n", 1 }, { "[1]\n", { 1 } }, { " {} ", {} }, { '\n"a"', "a" },
  -- arrays
  { "[1,2]", { 1, 2 } }, { "[ 1 , 2 ]", { 1, 2 } }, { "[[]]", { {} } }, { "[[],[[]]]", { {}, { {} } } },
  { "[null,true]", { json.null, true } }, { "[\n1\n]", { 1 } }, { '["a",{"b":[]}]', { "a", { b = {} } } },
  -- objects
  { '{"a":1}', { a = 1 } }, { '{ "a" : 1 }', { a = 1 } }, { '{"":0}', { [""] = 0 } }, { '{"a":{}}', { a = {} } },
  { '{"a":{"a":{"a":1}}}', { a = { a = { a = 1 } } } }, { '{"a":1,"A":2}', { a = 1, A = 2 } },
  { '[{"a":1},{"a":2}]', { { a = 1 }, { a = 2 } } }, { '{"a\\u0000":1,"a":2}', { ["a\0"] = 1, a = 2 } },
  { '{"\\u0061":1,"\\u0062":2}', { a = 1, b = 2 } }, { '{"\\n":1}', { ["\n"] = 1 } }, { '{"é":"ü"}', { ["é"] = "ü" } },
  -- numbers
  { "-0", -0.0 }, { "-1", -1 }, { "10", 10 }, { "1.5", 1.5 }, { "-1.5", -1.5 }, { "1e2", 100.0 }, { "1E2", 100.0 },
  { "1e+2", 100.0 }, { "1e-2", 0.01 }, { "1.25e2", 125.0 }, { "0.0", 0.0 }, { "0e0", 0.0 }, { "0e+1", 0.0 },
  { "123456789012345678901234567890", 123456789012345678901234567890.0 }, { "1e-400", 0.0 }, { "20e1", 200.0 },
  { "0.1", 0.1 }, { "1.7976931348623157e308", 1.7976931348623157e308 }, { "5e-324", 5e-324 },
  -- all escapes
  { [["\""]], '"' }, { [["\\"]], "\\" }, { [["\/"]], "/" }, { [["\b"]], "\b" }, { [["\f"]], "\f" }, { [["\n"]],
  "\n" },
  { [["\r"]], "\r" }, { [["\t"]], "\t" }, { [["\u0041"]], "A" }, { [["\u00e9"]], "é" }, { [["\u00E9"]], "é" },
  { [["\u20ac"]], "€" }, { [["\u0000"]], "\0" }, { [["a\u0000b"]], "a\0b" }, { [["\u001f"]], "\x1f" },
  { [["\u007f"]], "\x7f" }, { [["\ud7ff"]], "\u{D7FF}" }, { [["\ue000"]], "\u{E000}" }, { [["\uffff"]], "\u{FFFF}" },
  { [["\ud800\udc00"]], "\u{10000}" }, { [["\ud83d\ude00"]], "\u{1F600}" }, { [["\uD83D\uDE00"]], "\u{1F600}" },
  { [["\udbff\udfff"]], "\u{10FFFF}" }, { [["\\ud800"]], "\\ud800" }, { [["\\\\"]], "\\\\" }, { [["\\n"]], "\\n" },
  { [["\u005c"]], "\\" }, { [["\u0022"]], '"' }, { [["\u005cu0041"]], "\\u0041" },
  -- bytes in strings
  { '"/"', "/" }, { '"\x7f"', "\x7f" }, { '"\u{80}"', "\u{80}" }, { '"\u{10FFFF}"', "\u{10FFFF}" },
  { '"\u{FEFF}"', "\u{FEFF}" }, { '"\u{2028}\u{2029}"', "\u{2028}\u{2029}" }, { '"[{,:}]"', "[{,:}]" },
  { '"// no /* comment */"', "// no /* comment */" }, { '" "', " " }, { '"' .. ("x"):rep(5000) .. '"',
  ("x"):rep(5000) },
  { '"' .. ([[\n]]):rep(5000) .. '"', ("\n"):rep(5000) },
}

local refused <const> = {
  -- incomplete texts
  "", " ", "\n", "[", "{", "]", "}", '"', '"abc', "[1", "[1,", '{"a"', '{"a":', '{"a":1', '{"a":1,', "[[]",
  "tru", "nul",
  "fals", "[true", "-", "[-", '"\\', '"\\u', '"\\u12', '"\\ud83d\\', '["a', '{"a',
  -- trailing text
  "1 2", "1,", "[]]", "{}}", "[] []", "{}{}", "null null", "nullnull", "truefalse", "1 x", '"a" "b"', '"a"b', "[]x",
  "[] //", '{} "open', '1 "open', '"a" "', "[]\0", "1\0", "null,", "2 [", "[] tru", "[] -", "{}#", "true\0",
  -- commas and colons
  "[,]", "[1,]", "[,1]", "[1,,2]", "{,}", '{"a":1,}', '{,"a":1}', '{"a":1,,"b":2}', '{"a" 1}', '{"a"::1}', '{"a"}',
  '{"a",1}', '{:1}', '{"a":}', '["a":1]', '[1 2]', '["a" "b"]', "[1:2]", "{[]:1}", "{{}}", '{"a":1 "b":2}', ":", ",",
  -- names that are not strings
  "{1:2}", "{a:1}", "{'a':1}", "{null:1}", "{true:1}",
  -- brackets that do not match
  "[}", "{]", "[1}", '{"a":1]', "[{]}", "][", "[[}",
  -- literals
  "True", "NULL", "nUll", "nil", "undefined", "NaN", "Infinity", "-Infinity", "nan", "inf", "yes", "TRUE",
  -- numbers
  "01", "-01", "00", "1.", ".1", "-.1", "+1", "1.e1", "1e", "1e+", "1E-", "1e1.5", "--1", "1-", "1-2", "0x1",
  "0x", "1_000",
  "1,5", "[1.]", "[.5]", "[01]", "[+1]", "[1e]", "[0x1]", "0.1.2", "1e2e3", "- 1", "1 .5", "0b1", "1f", "1d",
  "1L", "-a",
  "[-]", "1e400", "-1e400", "[1e999]", "١",
  -- escapes
  [["\a"]], [["\v"]], [["\0"]], [["\x41"]], [["\']], [["\'"]], [["\u"]], [["\u1"]], [["\u12"]], [["\u123"]],
  [["\u123g"]],
  [["\ug123"]], [["\U0041"]], [["\u 123"]], [["\u+123"]], [["\u-001"]], [["\u{41}"]], '"\\\n"', '"\\\0"',
  '"\\é"', [["\N"]],
  [["\e"]], [["\"]], [["\\\"]], [["\u00"0"]], "\\u0041", [[\"a\"]], '[\\n]', [["\ ]"]],
  -- surrogates
  [["\ud800"]], [["\udbff"]], [["\udc00"]], [["\udfff"]], [["\uD800"]], [["\ud800\ud800"]], [["\udc00\ud800"]],
  [["\ud800\u0041"]], [["\ud800x"]], [["\ud800\n"]], [["\ud800\\udc00"]], [["\ud83d \ude00"]],
  [["\ud83d\ude00\ud83d"]],
  [["\ud800\udbff"]], [["\ud800\ue000"]], [["\ud800\udc0"]], [["\ud800\u"]], [[{"\ud800":1}]], [["\ud800\U0000"]],
  -- UTF-8
  '"\xff"', '"\x80"', '"\xc0\x80"', '"\xc1\xbf"', '"\xe0\x80\x80"', '"\xed\xa0\x80"', '"\xf4\x90\x80\x80"',
  '"\xf5\x80\x80\x80"',
  '"\xc3"', '"\xe2\x82"', '"\xf0\x9f\x98"', '{"\xff":1}', "\xff", "[\xc3\xa9]", "\xc2\xa0[]",
  '"\xed\xa0\xbd\xed\xb8\x80"',
  '"abcdefgh\xffabcdefgh"',
  -- byte order marks, other encodings
  "\xef\xbb\xbf[]", "\xef\xbb\xbf", "[\xef\xbb\xbf]", "\xff\xfe[\0]\0", "\xfe\xff\0[\0]", "[\0\0\0]\0\0\0",
  -- white space that JSON does not allow
  "\v1", "\f1", "[\v]", "[\f]", "1\f", "1\v", "\u{A0}1", "[\u{2028}]", "\u{3000}[]", "{\v}", '{"a"\f:1}',
  "\b[]", "\x7f[]",
  -- comments and other dialects
  "/**/1", "1/**/", "// c\n1", "1 // c", "[1/* */]", "# c\n1", "<!-- -->1", "'a'", "['a']", "[`a`]", "[1;2]",
  "(1)", "a", "{a}",
  "[...]", "<null>", '{"a":1;}', "@", "$", "*", "&", "[u'a']", '[""",""]',
  -- duplicate fields
  '{"a":1,"a":1}', '{"a":1,"b":2,"a":3}', '{"":1,"":2}', '{"a":1,"\\u0061":2}', '{"\\u0061":1,"\\u0061":2}',
  '[{"a":1,"a":2}]',
  '{"\\u0061":"\\n","a":2}', '{"\\u0061\\u0062":1,"x":"\\n\\n","ab":2}',
  '{"x":{"a":1,"a":2}}', '{"a":{},"a":[]}', '{"é":1,"\\u00e9":2}', '{"a":{"a":1},"a":2}',
  '{"a":[{"a":1}],"b":{"a":1},"a":1}',
  -- depth
  ("["):rep(DEPTH + 1) .. ("]"):rep(DEPTH + 1), ('{"a":'):rep(DEPTH + 1) .. "1" .. ("}"):rep(DEPTH + 1),
  ("["):rep(100000),
  ('[{"a":'):rep(DEPTH), ("["):rep(DEPTH + 1),
}

for byte = 0, 0x1f do refused[#refused + 1] = '"' .. string.char(byte) .. '"' end
for byte = 0, 0x1f do refused[#refused + 1] = '{"a' .. string.char(byte) .. '":1}' end
for byte = 0, 0x1f do
  if not ("\t\n\r"):find(string.char(byte), 1, true) then refused[#refused + 1] = "[" .. string.char(byte) .. "1]" end
end

local function shown(text)
  return #text <= 40 and ("%q"):format(text):gsub("\n", "n") or ("%q... (%d bytes)"):format(text:sub(1, 30), #text)
end

describe("strict_json.decode", function()
  for _, case in ipairs(accepted) do
    it("reads " .. shown(case[1]), function()
      local value, message = strict_json.decode(case[1])
      assert.is_nil(message)
      assert.same(case[2], value)
      assert.equal(math.type(case[2]), math.type(value))
    end)
  end

  for _, text in ipairs(refused) do
    it("refuses " .. shown(text), function()
      local value, message = strict_json.decode(text)
      assert.is_nil(value)
      assert.is_string(message)
    end)
  end

  it("gives the same result if a text is parsed in several steps", function()
    local fields = {}
    for i = 1, 40 do fields[i] = ('"\\u00e9%d":"%s"'):format(i, ("\u{20ac}"):rep(i)) end
    local many <const> = table.concat(fields, ",")
    local texts = { "{" .. many .. "}", "{" .. many .. "," .. fields[7] .. "}" }
    for _, case in ipairs(accepted) do texts[#texts + 1] = case[1] end
    table.move(refused, 1, #refused, #texts + 1, texts)
    for _, text in ipairs(texts) do
      local value, message = strict_json.decode(text)
      for step = 1, #text < 5000 and 5 or 1 do
        local again, same = strict_json.decode(text, step)
        assert.equal(message, same)
        assert.same(value, again)
      end
    end
  end)

  it("refuses every incomplete prefix of a text", function()
    local text <const> = [==[{"client_id":"c\u00e91","seq":12,"entries":[{"key":"a","v":null},[true,false,-1.5e+3]]}]==]
    assert.is_table(strict_json.decode(text))
    for len = 0, #text - 1 do
      if strict_json.decode(text:sub(1, len)) ~= nil then error(("read %q"):format(text:sub(1, len))) end
    end
  end)

  it("accepts the deepest allowed nesting", function()
    assert.is_table(strict_json.decode(("["):rep(DEPTH) .. ("]"):rep(DEPTH)))
    assert.is_table(strict_json.decode(('{"a":'):rep(DEPTH) .. "1" .. ("}"):rep(DEPTH)))
  end)

  it("does not crash on randomly damaged texts", seeded.run(function()
    local text <const> = [[{"a":["\ud83d\ude00",-1.5e+3,{"b":null}],"c\n":true}]]
    for _ = 1, 20000 do
      local at = math.random(#text)
      local damaged = text:sub(1, at - 1) .. string.char(math.random(0, 255)) .. text:sub(at + math.random(0, 2))
      local value, message = strict_json.decode(damaged)
      if value == nil then assert(utf8.len(message), "the message is not valid UTF-8") end
    end
  end))
end)

describe("the conversion of numbers", function()
  for text, value in pairs {
    ["9007199254740991"] = 9007199254740991, ["9007199254740992"] = 9007199254740992,
    ["9007199254740993"] = 9007199254740993, ["-9007199254740993"] = -9007199254740993,
    ["9223372036854775807"] = math.maxinteger, ["-9223372036854775808"] = math.mininteger,
  } do
    it("keeps the integer " .. text, function()
      local read = strict_json.decode(text)
      assert.equal("integer", math.type(read))
      assert.equal(value, read)
    end)
  end

  for text, value in pairs {
    ["9223372036854775808"] = 2.0 ^ 63, ["18446744073709551615"] = 2.0 ^ 64, ["18446744073709551616"] = 2.0 ^ 64,
    ["-9223372036854775809"] = -(2.0 ^ 63),
  } do
    it("reads " .. text .. " as a float, because it does not fit into a signed 64-bit integer", function()
      local read = strict_json.decode(text)
      assert.equal("float", math.type(read))
      assert.equal(value, read)
    end)
  end

  it("keeps the sign of zero", function()
    assert.equal(-math.huge, 1 / strict_json.decode("-0"))
    assert.equal(-math.huge, 1 / strict_json.decode("-0.0"))
  end)
end)

describe("duplicate fields", function()
  -- Returns an object with `count` fields. If `duplicate` is given, the last field has the same name as the field
  -- at that position. The parser checks small and large objects in different ways; both must give the same result.
  local function object(count, duplicate)
    local fields = {}
    for i = 1, count do fields[i] = ('"field %d":%d'):format(i, i) end
    if duplicate then fields[count] = ('"field %d":0'):format(duplicate) end
    return "{" .. table.concat(fields, ",") .. "}"
  end

  it("are found in objects of any size and at any position", function()
    for count = 2, 40 do
      assert.is_table(strict_json.decode(object(count)))
      for duplicate = 1, count - 1 do
        local value, message = strict_json.decode(object(count, duplicate))
        assert.is_nil(value)
        assert.matches(('duplicate field "field %d"'):format(duplicate), message, 1, true)
      end
    end
  end)

  it("are found after a large nested object", function()
    local text = ('{"a":%s,"b":%s,"a":1}'):format(object(50), object(50))
    assert.same({ nil, 'line 1, column ' .. #text - 3 .. ': duplicate field "a"' }, { strict_json.decode(text) })
  end)

  it("are found among 100000 fields #long", function()
    local count <const> = 100000
    local value = strict_json.decode(object(count))
    assert.equal(count, value["field " .. count])
    assert.is_nil((strict_json.decode(object(count, 1))))
  end)

  it("are not searched for in an object with too many names with the same hash: the object is refused", function()
    local fields, number = {}, 0
    while #fields < 40 do
      local name = "chosen " .. number
      -- The parser's hash table has 128 slots; the low 7 bits of the hash select one.
      if tonumber(types.hash_hex(name):sub(-2), 16) & 0x7f == 0 then fields[#fields + 1] = ('"%s":1'):format(name) end
      number = number + 1
    end
    local _, message = strict_json.decode("{" .. table.concat(fields, ",") .. "}")
    assert.matches("too many field names have the same hash", message)
  end)

  it("are not searched for in an object with too many fields: the object is refused #long", function()
    local limit <const> = types.limits.json_fields_max
    assert.is_table(strict_json.decode(object(limit)))
    assert.matches("more than 131072 fields", select(2, strict_json.decode(object(limit + 1))), 1, true)
  end)
end)

describe("error messages", function()
  for text, expected in pairs {
    ['{"a":1,"a":2}'] = 'line 1, column 10: duplicate field "a"',
    ['{"a":1,\n "a":2}'] = 'line 2, column 4: duplicate field "a"',
    ['{"ä":"ö",\n "ä":2}'] = 'line 2, column 4: duplicate field "ä"',
    [""] = "line 1, column 1: expected a value, but the text ends",
    ["\n\n"] = "line 3, column 1: expected a value, but the text ends",
    ["[1"] = "line 1, column 3: expected a comma or ], but the text ends",
    ['["\\ud800"]'] = "line 1, column 3: lone surrogate",
    ['["ü", "\\x"]'] = "line 1, column 8: invalid escape",
    ['[\n"\xff"]'] = "line 2, column 2: not UTF-8 text",
    ["\xff\xfe[\0]\0"] = "line 1, column 1: not UTF-8 text", ["[\0]\0"] = "line 1, column 2: not UTF-8 text",
    ["[\v]"] = "line 1, column 2: expected a value or ]",
    ["{} {}"] = "line 1, column 4: expected nothing after the value",
    ["1 2"] = "line 1, column 3: expected nothing after the value",
    ['[]\n\n  "'] = "line 3, column 3: expected nothing after the value",
    ["[1,]"] = "line 1, column 4: expected a value",
    ["// a"] = "line 1, column 1: expected a value",
    ['{"a":1'] = "line 1, column 7: expected a comma or }, but the text ends",
    ['{"a" 1}'] = "line 1, column 6: expected a colon",
    ["{a:1}"] = "line 1, column 2: expected a field name in double quotes, or }",
    ['{"a":1,}'] = "line 1, column 8: expected a field name in double quotes",
    ['["a'] = "line 1, column 4: expected a double quote, but the text ends",
    ['["\n"]'] = "line 1, column 3: a control character must be escaped",
    ["[" .. ("1"):rep(5000) .. "]"] = "line 1, column 2: the number is longer than 4095 characters",
    [("["):rep(DEPTH + 1)] = "line 1, column 33: nested deeper than 32 levels",
    ["[1e400]"] = "a number is too large for a float",
  } do
    it(("say %q for %s"):format(expected, shown(text)), function()
      assert.same({ nil, expected }, { strict_json.decode(text) })
    end)
  end

  it("truncate a long name, but never inside a character", function()
    local name = "x" .. ("\u{20ac}"):rep(100)
    local _, message = strict_json.decode(('{"%s":1,"%s":2}'):format(name, name))
    assert.matches('duplicate field "x' .. ("\u{20ac}"):rep(21) .. '"', message, 1, true)
  end)
end)

describe("strict_json.write_string", function()
  it("escapes only quotes, backslashes and the characters below U+0020, at every offset", function()
    for byte = 0, 127 do
      local char = string.char(byte)
      local escape = ({ ['"'] = [[\"]], ["\\"] = [[\\]], ["\b"] = [[\b]], ["\t"] = [[\t]], ["\n"] = [[\n]],
        ["\f"] = [[\f]], ["\r"] = [[\r]] })[char] or byte < 0x20 and ("\\u%04x"):format(byte) or char
      for before = 0, 16 do
        local expected = '"' .. ("x"):rep(before) .. escape .. ("y"):rep(9) .. '"'
        local text = strict_json.write_string(("x"):rep(before) .. char .. ("y"):rep(9))
        if text ~= expected then assert.equal(expected, text) end
      end
    end
  end)
end)
