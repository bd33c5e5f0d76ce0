-- Tests kvserver.json: lua-cjson with sorted keys, integers, and binary strings as base64.
local cjson = require "cjson"
local json = require "kvserver.json"

describe("json.encode", function()
  local written <const> = {
    { json.null, "null" }, { true, "true" }, { false, "false" }, { 0, "0" }, { -1, "-1" }, { "", '""' }, { {}, "{}" },
    { json.array {}, "[]" }, { { 1, 2 }, "[1,2]" }, { { a = 1 }, '{"a":1}' }, { { { {} } }, "[[{}]]" },
    { { b = 1, a = 2, ["a b"] = 3, A = 4, ["é"] = 5, [""] = 6 }, '{"":6,"A":4,"a":2,"a b":3,"b":1,"é":5}' },
    { { json.null, json.array {} }, "[null,[]]" }, { json.array { "x" }, '["x"]' }, { "a/b\\/", [["a/b\\/"]] },
    { 3.0, "3" }, { 1.5, "1.5" }, { 0.1, "0.1" }, { 1 / 3, "0.33333333333333331" }, { 1e300, "1e+300" },
    { math.maxinteger, "9223372036854775807" }, { math.mininteger, "-9223372036854775808" },
    { { value = "\xff" }, '{"value_base64":"/w=="}' }, { 'a\127\1\n"', [["a\u007f\u0001\n\""]] },
    { { 1, [3] = 3 }, "[1,null,3]" }, { { [1] = 1, [20] = 2, [0.5] = 3 }, '{"0.5":3,"1":1,"20":2}' },
    { setmetatable({ [2] = 1 }, { __index = function() return 7 end }), "[7,1]" },
  }
  for _, case in ipairs(written) do
    it("writes " .. case[2], function() assert.equal(case[2], json.encode(case[1])) end)
  end

  it("writes equal tables as equal bytes, regardless of the order in which their keys were set", function()
    local forth, back = {}, {}
    for i = 1, 200 do forth["key " .. i] = i end
    for i = 400, 1, -1 do back["key " .. i] = i end
    for i = 201, 400 do back["key " .. i] = nil end
    assert.equal(json.encode(forth), json.encode(back))
  end)

  it("raises an error for a value that has no JSON form", function()
    local cycle <const> = {}
    cycle.again = cycle
    for _, value in ipairs { "\xff", { "\xff" }, { ["\xff"] = 1 }, print, { a = print }, 0 / 0, math.huge, cycle,
      { [true] = 1 }, { [20] = 1, ["20"] = 2 }, { a = "\xff", a_base64 = "" } } do
      assert.is_false((pcall(json.encode, value)))
    end
  end)
end)

describe("json.decode", function()
  it("returns whole numbers as integers, and other numbers as floats", function()
    local read <const> = json.decode "[1,-2,9007199254740992,1.5,1e2,{\"a\":3}]"
    assert.same({ 1, -2, 1 << 53, 1.5, 100, { a = 3 } }, read)
    for i, kind in ipairs { "integer", "integer", "integer", "float", "integer" } do
      assert.equal(kind, math.type(read[i]))
    end
    assert.equal("integer", math.type(read[6].a))
  end)

  for reader, form in pairs { ["the fast reader"] = '{"v":%s}', ["lua-cjson"] = '{"v":0,"v":%s}' } do
    local function decode(text) return json.decode(form:format(text)).v end

    it("keeps empty arrays and 64-bit integers, with " .. reader, function()
      for _, text in ipairs {
        "[]", '[[],{},{"a":[]},false]', "[9007199254740993,9223372036854775807,-9223372036854775808,-1.5e-07]",
        [[{"1":"[] 2","a\"3":[],"b\\":4}]],
      } do assert.equal(text, json.encode(decode(text))) end
    end)

    it("returns arrays as plain tables that can be edited, with " .. reader, function()
      local value <const> = decode "[[ ],[],[],[false]]"
      assert.is_nil(getmetatable(value[1]))
      value[2].a, value[3][1], value[4][1] = 1, 1, nil
      assert.equal('[[],{"a":1},[1],[]]', json.encode(value))
    end)
  end

  it("does not keep its arrays alive", function()
    local weak <const> = setmetatable({ (json.decode "[]") }, { __mode = "v" })
    collectgarbage()
    assert.is_nil(weak[1])
  end)

  it("returns nil and an error for invalid JSON", function()
    for _, text in ipairs { "", "{", "[1,]", "nan", "[0x10]", "Infinity", ("["):rep(33) .. ("]"):rep(33) } do
      local value <const>, why = json.decode(text)
      assert.is_nil(value)
      assert.is_string(why)
    end
  end)

  it("returns what lua-cjson returns, also for the texts that the faster reader refuses", function()
    for _, text in ipairs {
      "false", "null", "-0", "-1.5e3", "1e999", "9223372036854775808", "0." .. ("3"):rep(40), "{}",
      '[[],{"a":[0.1]}]', '{"":"\\u0000\\ud83d\\ude00"}', '{"a":1,"a":2}', '"\xff"', '"\t"', " 1 ", "1 2",
      "\xef\xbb\xbf1", ("["):rep(32) .. ("]"):rep(32),
    } do
      local ok <const>, expected <const> = pcall(cjson.decode, text)
      local value <const> = json.decode(text)
      if ok then assert.same(expected, value, text) else assert.is_nil(value, text) end
    end
  end)

  it("returns json.null for null, and booleans and strings as Lua booleans and strings", function()
    assert.same({ json.null, true, false, "é\n" }, json.decode [=[[null,true,false,"\u00e9\n"]]=])
  end)
end)

describe("json.restore_bytes", function()
  it("decodes binary strings that json.encode wrote as base64, even in nested tables", function()
    local value <const> = { value = "\xff\0", entries = { { key = "k", value = "\xfe" } }, text = "t" }
    assert.same(value, json.restore_bytes(json.decode(json.encode(value))))
  end)
end)

describe("lua-cjson", function()
  it("is available to scripts", function()
    assert.equal("[1,2]", cjson.encode { 1, 2 })
    assert.is_nil((require("cjson.safe").decode "{"))
  end)
end)
