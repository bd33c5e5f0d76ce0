-- Tests how the formats of imports read files as people save them, and that they read back what exports write.
local import_files = require "spec.support.import_files"
local process = require "kvserver.process"
local spool = require "kvserver.admin.transfer.spool"

local BOM <const> = "\xEF\xBB\xBF"
local write <const> = import_files.write

-- Returns key -> value (with the flags after a bar), the format, and the notes.
local function read(text, format)
  local keys <const>, entries <const>, name, notes = {}, import_files.read(text, format)
  for _, entry in ipairs(entries) do keys[entry[1]] = entry[2] .. (entry[3] and "|" .. entry[3] or "") end
  return keys, name, notes
end

local function refusal(text, format) return tostring(select(2, pcall(read, text, format))) end

describe("an import", function()
  local KEYS <const> = { a = "grün, ja", b = "2" }
  local FILES <const> = {
    jsonl = {
      '{"key":"a","value":"grün, ja"}\n{"key":"b","value":"2"}\n',
      '# keys\n{"Key": "a", "VALUE": "gr\\u00fcn, ja"},\n// more\n{"value_base64":"Mg==","key":"b","modified":7}\n',
      '{\n  "key": "a",\n  "value": "grün, ja"\n}\n{\n  "key": "b",\n  "value": 2\n}\n',
    },
    json = {
      '{"a":"grün, ja","b":2}\n', '{\n  // keys\n  "a": "grün, ja",\n  "b": "2",\n}\n',
      '[{"key":"a","value":"grün, ja","modified":3},{"key":"b","value":{"base64":"Mg=="},"modified":4}]\n',
    },
    consul = {
      '[\n\t{\n\t\t"key": "a",\n\t\t"flags": 0,\n\t\t"value": "Z3LDvG4sIGph"\n\t},\n'
        .. '\t{\n\t\t"key": "b",\n\t\t"flags": 0,\n\t\t"value": "Mg=="\n\t}\n]\n',
      '[{"LockIndex":0,"Key":"a","Flags":0,"Value":"Z3LDvG4sIGph"},{"Key":"b","Flags":0,"Value":"Mg=="}]\n',
    },
    etcd = {
      '{"header":{"cluster_id":17603981147666864688,"revision":3},"kvs":[{"key":"YQ==","create_revision":2,'
        .. '"mod_revision":2,"version":1,"value":"Z3LDvG4sIGph"},{"key":"Yg==","value":"Mg=="}],"count":2}\n',
    },
    csv = {
      'key,value\na,"grün, ja"\nb,2\n', 'sep=;\nKey;Value;\na;grün, ja;\n;;\nb;2;\n', "VALUE\tKEY\ngrün, ja\ta\n2\tb\n",
      'Settings, as of today\n,\n# note\n"key","value"\n"a","grün, ja"\n# a, b, c\n"",""\n"b","2"\n',
      "name | value\na | grün, ja\nb    | 2\n", 'id,key,value\n1,a,"grün, ja"\n2,b,2\n',
    },
    env = {
      "a=grün, ja\nb=2\n", "# keys\nexport a='grün, ja' # why\n  b = 2  # two\n", 'a="grün, ja"\nb="2"\n',
    },
  }
  local FORMS <const> = {
    function(text) return text end,
    function(text) return BOM .. text:gsub("\n", "\r\n") end,
    function(text) return "\n" .. text:gsub("\n", "\n\n") end,
    function(text) return text:sub(1, -2) end,
  }
  for _, name in ipairs { "jsonl", "json", "consul", "etcd", "csv", "env" } do
    it(("recognizes %s in all its forms, also if blocks end at any byte"):format(name), function()
      local block_bytes <const> = spool.BLOCK_BYTES
      finally(function() spool.BLOCK_BYTES = block_bytes end)
      for _, text in ipairs(FILES[name]) do
        for _, form in ipairs(FORMS) do
          assert.same({ KEYS, name }, { table.unpack({ read(form(text)) }, 1, 2) }, text)
        end
      end
      for bytes = 3, 9 do
        spool.BLOCK_BYTES = bytes
        assert.same(KEYS, (read(FILES[name][#FILES[name] > 1 and 2 or 1])))
      end
    end)
  end

  it("keeps numbers and flags exact, and reads missing values of Consul and etcd as empty", function()
    assert.same({ a = "1.50", b = "12345678901234567890", c = "true" },
      (read '{"a":1.50,"b":12345678901234567890,"c":true}'))
    assert.same({ a = "|18446744073709551615" }, (read '[{"key":"a","flags":18446744073709551615,"value":null}]'))
    assert.same({ a = "" }, (read '{"header":{},"kvs":[{"key":"YQ==","value":""}]}'))
    assert.same({}, (read '{"header":{"revision":1}}'))
  end)

  it("reads the quotes and escapes of .env files, and expands nothing", function()
    assert.same({ A = 'x\n"\\q', B = "1\nkey,value\n$HOME", C = "#fff", D = "", E = "a=b" },
      (read('A="x\\n\\"\\q"\r\nB=\'1\r\nkey,value\r\n$HOME\'\r\nC=#fff\r\nD= # none\r\nE=a=b', "env")))
  end)

  it("reads a line of a .env file only if the common parsers agree on it, or the format is named", function()
    for text, value in pairs {
      ["a b  # c"] = "a b", ["a -b=c"] = "a -b=c", ['{"a":"b"}'] = '{"a":"b"}', ["a`b`"] = "a`b`", ["5$"] = "5$",
      ['"a#b"#c'] = "a#b", ['"a\\nb\\d"'] = "a\nb\\d", ["'$a\\n'"] = "$a\\n", ["'`a`'"] = "`a`",
      -- Only a shell reads the following forms, and only tools for a shell write them.
      [ [['it'\''s']] ] = "it's", [ [['it'"'"'s']] ] = "it's", [ [[$'\E\001\xa\'']] ] = "\27\1\n'",
    } do
      assert.same({ { A = value }, "env", {} }, { read("A=" .. text .. "\n") })
    end
    for text, expected in pairs {
      ["A=a#b"] = { "a#b", "parsers differ on a # without a space" },
      ['A="C:\\temp"'] = { "C:\temp", "parsers differ on \\t in double quotes" },
      ["A=C:\\temp"] = { "C:\\temp", "parsers differ on a backslash" },
      ["export A=1 C=2"] = { "1 C=2", "a shell reads a second assignment" },
      ['A="a\\\\b"'] = { "a\\b", "parsers differ on \\\\ in" }, ['A="\\b"'] = { "\\b", "parsers differ on \\b in" },
      ['A="a\\\nb"'] = { "a\\\nb", "parsers differ on \\ at the end of a line" },
      ["A=$HOME/x"] = { "$HOME/x", "variables such as" }, ['A="$(id)"'] = { "$(id)", "variables such as" },
      ["A=$'a'"] = { "a", "parsers differ on $'...'" }, ["\u{a0}A=1"] = { nil, "the name has an invisible character" },
    } do
      local file <const> = "B=1\n" .. text .. "\n"
      for _, format in ipairs { false, "sh" } do
        assert.matches("file: line 2: " .. expected[2], refusal(file, format), 1, true)
        assert.matches("or pass --format env to ", refusal(file, format), 1, true)
      end
      local keys <const>, _, notes = read(file, "env")
      assert.same({ expected[1], {} }, { keys.A, notes })
    end
  end)

  it("names the title and the columns that it skips", function()
    assert.same({ 'file: line 1: skipped above the header: "Title"', 'file: line 2: the column "note" is ignored' },
      (select(3, read "Title\nkey,value,note\na,1,x\n")))
  end)

  it("ignores an unknown field, and a comment with empty cells, only if the format is named", function()
    local text <const> = ('{"key":"a","value":"1","flag":1}\n'):rep(2)
    assert.matches('line 1: unknown field "flag" (did you mean flags?); remove it, or pass --format jsonl',
      refusal(text), 1, true)
    assert.same({ a = "1" }, (read(text, "jsonl")))
    assert.matches("or pass --format csv", refusal "key,value\n# colours,\na,1\n", 1, true)
    assert.same({ a = "1" }, (read("key,value\n# colours,\na,1\n", "csv")))
    assert.matches("can be a comment or a key", refusal("key,value\n# of tries,3\n", "csv"))
  end)

  it("stores the leaves of a tree under their paths, and other values as JSON text", function()
    local text <const> = '{ /* the\nshop */ "header": {"title": "Shop", "size": {"x": 1.50}},\n'
      .. '"list": [1, "\\u00fc", // more\n {"a": [null]},], "none": null, "empty": {}}'
    assert.matches('line 2: "header": expected a string.* pass %-%-format tree', refusal(text))
    assert.same({ ["header/title"] = "Shop", ["header/size/x"] = "1.50", list = '[1,"\\u00fc",{"a":[null]}]',
      none = "null", empty = "{}" }, (read(text, "tree")))
    for _, nested in ipairs { '{"key":"k","db":{"a":1}}', '{"value":[1]}', '{"key":"k","value":{"a":1}}' } do
      assert.matches("--format tree", refusal(nested), 1, true)
    end
    assert.matches('the section "a" occurs twice', refusal('{"a":{"b":1},"a":{"c":1}}', "tree"))
    assert.matches("levels of nesting", refusal('{"a":' .. ("["):rep(1000), "tree"))
    assert.matches("one page of GET /kv", refusal('{"ok":true,"entries":[],"next":""}', "tree"))
  end)

  it("refuses a huge value before it has built it #long", function()
    local list <const> = "[" .. ("{},"):rep(1 << 20) .. "0]"
    for text, message in pairs {
      ['{"items":' .. list .. "}"] = "got a list", ["[" .. list .. "]"] = "larger than any key with its value",
      ['{"key":"a","value":"1"}\n{"key":"b","value":' .. list .. "}"] = "larger than any key with its value",
      ["key,value\n" .. (",x"):rep(1 << 20)] = "at most 16384 cells",
    } do
      collectgarbage()
      collectgarbage "stop"
      local before <const>, why <const> = collectgarbage "count", refusal(text)
      local kilobytes <const> = collectgarbage "count" - before
      collectgarbage "restart"
      assert.matches(message, why, 1, true)
      assert.is_true(kilobytes < 30000, message)
    end
  end)

  it("refuses a broken or ambiguous file with its line and the cause", function()
    for text, message in pairs {
      ['{"key":"a","value":"1"}\n\n{"key":"b","value":"2"\n'] = "line 3: invalid JSON: the value that begins here",
      ['{"key":"a","value":"1"}\n{"key":"b\n{"key":"c","value":"3"}\n'] = "line 2: invalid JSON",
      ['{"key":"a","value":"1"}\n{"key":"b"}\n'] = 'line 2: "b": expected the field value',
      ['{"key":"a","value":"1"}\n{"key":"b","value":"1","value":"2"}\n'] = "line 2: invalid JSON: duplicate field",
      ['{"key":"a","value":"1"}\n{"key":"b","value":{"c":1}}\n'] = "line 2: value: expected a string, got an object",
      ['{"key":"a","value":"1"}\n{"key":"b","value":"1","ttl":"1s"}\n'] = "line 2: ttl: unknown field (did you mean",
      ['{"key":"a","value":"1","host":"h"}'] = "line 1: the object can be one key with its value, or a table of keys",
      ['{\n"a":"1",\n"b":null}'] = 'line 3: "b": expected a string, a number or a boolean, got null',
      ['{\n"a":"1"\n"b":"2"}'] = "line 3: invalid JSON: expected a comma or }",
      ['Title\n{\n"a":"1"}'] = "line 1: unknown format",
      ['[{"key":"a","value":"test"}]'] = "line 1: the values can be text or base64",
      ['[{"key":"a","flags":0,"value":"MQ=="},\n{"key":"b","flags":0,"value":"!"}]'] = "line 2: value: expected base64",
      ['[{"key":"a","flags":18446744073709551616,"value":""}]'] = "line 1: flags: expected an integer from 0",
      ['[{"key":"a","flags":0,"value":""},\n'] = "line 2: invalid JSON: expected ], but the file ends",
      ['{"header":{},"kvs":[{"key":"YQ=="}],"more":true}'] = "line 1: the export lacks keys",
      ['{"format":"kvserver-snapshot","version":2}\n{"key":"a"}'] = "line 1: this file is a backup",
      ["a,1\nb,2\n"] = "line 1: unknown format",
      ["a;1,5\n"] = "put key;value above the first row",
      ["sep=;\nparameter;value\na;1\n"] = "line 2: expected a header with the columns key and value; rename",
      ['{"key":"a","value":"1","db":{"h":1}}'] = '"db"; if the file has nested settings, pass --format tree',
      ["key,value,Value\n"] = "line 1: the header has two columns for the value",
      ['key,value\n"a","1\n2"\nb,1,5\n'] = "line 4: the header has no column for cell 3",
      ["key,value\na;1\n"] = 'line 2: expected 2 cells with "," between them, got 1',
      ['value,note,key\n"",""\n'] = 'line 2: expected 3 cells with "," between them, got 2',
      ['key,value\na,"1\nb,2\n'] = "line 2: a quoted cell has no closing quote",
      ['key,value\na,"1"2\n'] = 'line 2: expected "," after a quoted cell',
      ["key,value\n#a,1\n"] = "line 2: the line can be a comment or a key",
      ["key,value\na ,1\n"] = 'line 2: the key "a " has spaces around it',
      ["key,value\na,1\nkey,value\n"] = "line 3: the header occurs again",
      ["key,value\na,gr\xfcn\n"] = "line 2: not UTF-8 text",
      ["A=1\nB\n"] = "line 2: expected NAME=VALUE",
      ['A=1\nB="2\nC=3\n'] = "line 2: the value has no closing quote",
      ['A="1" 2\n'] = "line 1: expected nothing after the closing quote",
      ["A='it''s'\n"] = "line 1: expected nothing after the closing quote",
      ["A='it\\' #1'\n"] = "line 1: parsers differ on whether \\' ends the value",
      ['A="1\nB="2"\n'] = "line 2: expected nothing after the closing quote of the value from line 1",
      ["A=1\nB=`ticket #12`\n"] = "line 2: the value begins with a backtick",
      ["A=1\u{a0}\n"] = "line 1: the value has an invisible character",
      ["A=1\n# b\rB=2\n"] = "line 2: the line has a NUL, or a CR without LF",
      ['# keys\r{"key":"a","value":"1"}\r'] = "line 1: the lines end with CR alone",
      ["key,value,note\ra,1,x\r"] = "line 1: the lines end with CR alone",
      ["A=1\nB=1\0\0\0"] = "line 2: the line has a NUL",
      ["A=$'\\u00fc'\n"] = 'line 1: "\\u": unknown escape',
      ["HTTP/1.1 200 OK\r\n\r\nA=1\n"] = "line 1: expected NAME=VALUE",
      ["\xff\xfek\0e\0"] = "file: line 1: not UTF-8 text", ["A\0=\0"] = "file: line 1: not UTF-8 text",
      ["\xff\xfe\n\0A\0=\0"] = "file: line 1: not UTF-8 text", ["A=gr\xfcn"] = "file: line 1: not UTF-8 text",
      ['{"a":"gr\xfcn"}'] = "not UTF-8 text",
      ["\x1f\x8b\8\0"] = "file: line 1: not UTF-8 text", ["\n\0k\0e\0y\0"] = "file: line 1: not UTF-8 text",
      ['{"ok":false,"err_code":"unauthorized","err_msg":"no"}'] = "line 1: expected keys, but this is an error",
      [BOM .. '{\n  "ok": false,\n  "err_code": "timeout"\n}\n'] = "line 1: expected keys, but this is an error",
      ['{"error":"no token","message":"no token","code":16}'] = "line 1: expected keys, but this is an error",
      ['{"code":3, "message":"key is not provided"}\n'] = "line 1: expected keys, but this is an error",
      [BOM .. "<!DOCTYPE html>\nkey,value\na,1\n"] = "line 1: expected keys, but this is an error response or a web",
      ["<html><pre>\nkey,value\na,1</pre></html>\n"] = "line 1: expected keys, but this is an error response or a web",
    } do
      assert.matches(message, tostring(select(2, pcall(read, text))), 1, true)
    end
  end)
end)

describe("a list of objects with name and value", function()
  it("is read like the same table in CSV, without a doubt about base64", function()
    for _, text in ipairs {
      '[{"name":"YQ==","value":"test"},{"name":"b","value":"MQ=="}]',
      '[{"Value":"test","Name":"YQ==","Flags":0},{"NAME":"b","VALUE":"MQ==","Version":3}]',
      '{"name":"YQ==","value":"test"}\n{"name":"b","value":"MQ=="}\n',
    } do
      assert.same({ ["YQ=="] = "test", b = "MQ==" }, (read(text)))
    end
  end)

  it("can have further fields, unless one can be a TTL", function()
    assert.same({ { a = "1" }, "json", { 'file: line 1: unknown fields, such as "slot", are ignored' } },
      { read '[{"name":"a","value":1,"slot":false,"tags":[]}]' })
    assert.matches("TTLSeconds: unknown field", refusal '[{"name":"a","value":"1","A":1,"TTLSeconds":5}]')
    assert.matches('"a": expected the field value', refusal '[{"name":"a","valueFrom":{}}]')
    assert.matches("the field name occurs twice", refusal '[{"name":"a","Name":"b","value":"1"}]')
  end)

  it("is not confused with a table of keys, or with a record that has a key", function()
    assert.same({ name = "a", value = "1" }, (read '{"name":"a","value":"1"}'))
    local text <const> = '[{"name":"a","key":"b","value":"1"}]'
    assert.matches('unknown field "name"', refusal(text))
    assert.same({ b = "1" }, (read(text, "json")))
  end)
end)

describe("a Markdown table", function()
  it("has no key for the rule below its header", function()
    for _, rule in ipairs { "|---|---|", "| :-- | --: |", "|:-:|-|", "--- | ---", "|---+---|" } do
      assert.same({ a = "1", ["-"] = "-" }, (read("Title\n\n| key | value |\n" .. rule .. "\n| a | 1 |\n| - | - |\n")))
      assert.same({ a = "1" }, (read("key|value\r\n" .. rule .. "\r\na|1\r\n")))
    end
    assert.same({ ["-"] = "" }, (read "key|value\n-|\n"))
    assert.same({ ["-"] = "-" }, (read "key,value\n-,-\n"))
  end)
end)

describe("an INI or YAML file", function()
  it("is refused with the advice to convert it", function()
    for text, name in pairs {
      ["[db]\nhost = a\n"] = "INI", ["; c\r\n[db]\r\nhost: a\r\n"] = "INI", ["# c\n[db]"] = "INI",
      ["db:\n  host: a\n"] = "YAML", ["# c\nhost: a\n"] = "YAML", ["---\n- a\n"] = "YAML",
    } do
      assert.matches(name .. " cannot be imported, so convert the file to JSON", refusal(text), 1, true)
    end
    assert.same({ A = "\n[db]\n" }, (read 'A="\n[db]\n"\n'))
    assert.same({ a = "1" }, (read "Settings: all\nkey,value\na,1\n"))
  end)
end)

describe("a file that resembles one that an import refuses", function()
  it("is read", function()
    assert.same({ A = "1" }, (read "A=1\r"))
    assert.same({ sep = ";", A = "~/x" }, (read "sep=;\nA=~/x\n"))
    assert.same({ code = "200", message = "Welcome" }, (read '{"code":200,"message":"Welcome"}'))
    assert.same({ code = "3", message = "Welcome" }, (read('{"code":3,"message":"Welcome"}', "tree")))
    assert.same({ ok = "false", err_code = "7" }, (read '{"ok":"false","err_code":"7"}'))
    assert.same({ error = "a", message = "b", code = "c" }, (read '{"error":"a","message":"b","code":"c"}'))
    assert.same({ a = "1" }, (read "key,value,lease\na,1,two years\n"))
    assert.same({ a = "" }, (read '[{"Key":"a","Flags":0,"Value":null,"Session":""}]'))
    assert.same({ ["<a>"] = "1" }, (read "key,value\n<a>,1\n"))
  end)
end)

describe("an import of a part of an export", function()
  local KEYS <const> = { ["db/host"] = "db1", ["db/port"] = "5432" }
  local EXPORT <const> = '{"key":"db/host","flags":0,"value":"ZGIx"}\n{"key":"db/port","flags":0,"value":"NTQzMg=="}\n'
  local CONSUL <const> = '{"LockIndex":0,"Key":"db/host","Flags":0,"Value":"ZGIx","ModifyIndex":5}\n'
    .. '{"LockIndex":0,"Key":"db/port","Flags":0,"Value":"NTQzMg==","ModifyIndex":6}\n'
  local ETCD <const> = '{"key":"ZGIvaG9zdA==","create_revision":2,"mod_revision":2,"version":1,"value":"ZGIx"}\n'
    .. '{"key":"ZGIvcG9ydA==","create_revision":3,"mod_revision":3,"version":1,"value":"NTQzMg=="}\n'
  local EMPTY_ETCD <const> = '{"key":"YQ==","create_revision":4,"mod_revision":4,"version":1}\n'

  local function list(records) return "[" .. records:gsub("\n{", ",{") .. "]\n" end
  local function indented(records) return (records:gsub('([{,])"', '%1\n  "')) end
  local function notes_of(text, format) return table.concat(select(3, read(text, format)), "\n") end

  it("refuses the records of Consul and etcd, and names the format that decodes them", function()
    for text, keys in pairs {
      [CONSUL] = KEYS, [indented(CONSUL)] = KEYS, [ETCD] = KEYS, [indented(ETCD)] = KEYS,
      [indented(EMPTY_ETCD .. ETCD)] = { a = "", ["db/host"] = "db1", ["db/port"] = "5432" },
      ['{"Key":"a","Value":null,"ModifyIndex":5}'] = { a = "" },
      ['{"Key":"a","Value":"//4A","ModifyIndex":5}'] = { a = "\xff\xfe\0" },
      ['{"lease":0,"key":"YQ==","mod_revision":2,"value":"MQ=="}'] = { a = "1" },
      ['{"key":"a","mod_revision":2,"value":"MQ=="}'] = { a = "1" },
      ['{"key":"none","mod_revision":2}\n{"key":"a","mod_revision":3,"value":"MQ=="}'] = { none = "", a = "1" },
      ['[{"Key":"a","Value":null,"ModifyIndex":5}]'] = { a = "" }, ["[]\n" .. list(ETCD)] = KEYS,
    } do
      local format <const> = refusal(text):match "^file: line %d+: .- %-%-format (%a+)"
      assert.is_string(format, text)
      assert.same(keys, (read(text, format)), text)
    end
  end)

  it("decodes lists of etcd's records", function()
    assert.same({ KEYS, "etcd", {} }, { read(list(ETCD)) })
    assert.same({ { a = "", ["db/host"] = "db1", ["db/port"] = "5432" }, "etcd", {} },
      { read(list(EMPTY_ETCD) .. list(ETCD)) })
  end)

  it("offers the format etcd for a list of records that have only a key and a value", function()
    local text <const> = '[{"key":"YQ==","value":""}]'
    assert.matches("--format etcd", refusal(text), 1, true)
    assert.same({ a = "" }, (read(text, "etcd")))
  end)

  it("refuses records with fields that an export never has if they can be base64, until a format is named", function()
    for text, keys in pairs {
      [EXPORT] = { ["db/host"] = "ZGIx", ["db/port"] = "NTQzMg==" },
      ['{"key":"a","flags":7,"value":"MQ=="}'] = { a = "MQ==|7" }, ['{"Key":"a","Value":"MQ=="}'] = { a = "MQ==" },
      ['{"Key":"a","Value":"5432","ModifyIndex":5}'] = { a = "5432" },
      ['{"key":"a","value":"INFO","mod_revision":5}'] = { a = "INFO" },
      ['{"key":"YQ==","mod_revision":2,"value":"a b"}'] = { ["YQ=="] = "a b" },
      ['{"key":"a","value":"1"}\n{"Key":"b","Value":"MQ==","ModifyIndex":5}'] = { a = "1", b = "MQ==" },
    } do
      assert.matches("fields of Consul or etcd; .* or pass %-%-format jsonl", refusal(text))
      assert.same({ keys, "jsonl", {} }, { read(text, "jsonl") })
    end
    assert.same({ KEYS, "consul", {} }, { read(EXPORT, "consul") })
  end)

  it("stores text that is decoded, merely looks like base64, or has a named format", function()
    for _, text in ipairs {
      '{"Key":"a","Value":"MQ==","ModifyIndex":5}\n{"Key":"b","Value":"a b","ModifyIndex":6}',
      '{"key":"a","value":"MQ==","flags":0}\n{"key":"b","value":"a b","flags":0}',
      '{"key":"a","value_base64":"TVE9PQ==","ModifyIndex":5}', '[{"key":"a","value":"MQ==","modified":3}]',
      indented '{"key":"a","value":"MQ=="}', '{"a":"MQ=="}',
      '{"a":"MQ==","key":"k","mod_revision":"2"}', (write("jsonl", { { "a", "MQ==" }, { "YQ==", "MQ==", "7" } })),
    } do
      assert.same({ "MQ==", "" }, { read(text).a, notes_of(text) }, text)
    end
    assert.same({ { ["db/host"] = "ZGIx", ["db/port"] = "NTQzMg==" }, "jsonl", {} }, { read(CONSUL, "jsonl") })
    assert.same({ { ["ZGIvaG9zdA=="] = "ZGIx", ["ZGIvcG9ydA=="] = "NTQzMg==" }, "json", {} },
      { read(list(ETCD), "json") })
  end)

  it("names the format json for a list of Consul whose values are already decoded", function()
    local text <const> = '[{"key":"a","flags":0,"value":"5432"}]'
    assert.matches("--format json", refusal(text), 1, true)
    assert.matches("--format json", refusal '[{"key":"a","flags":0,"value":"a b"}]', 1, true)
    assert.same({ { a = "5432" }, "json", {} }, { read(text, "json") })
    assert.equal("", notes_of(text, "consul") .. notes_of((write("consul", { { "a", "\xe7\x8d\xf6" } }))))
  end)

  it("refuses a listing without values, also if the format is named", function()
    local full <const>, keys_only <const> = '{"kvs":' .. list(EMPTY_ETCD .. ETCD) .. "}", '{"kvs":[{"key":"Yg=="}]}'
    assert.equal("", notes_of(full) .. notes_of '[{"Key":"a","Flags":0,"Value":null}]')
    for _, text in ipairs { keys_only, full .. keys_only, list(EMPTY_ETCD) } do
      assert.matches("--keys-only", refusal(text), 1, true)
      assert.matches("--keys-only", refusal(text, "etcd"), 1, true)
    end
    assert.matches("the field value is missing", refusal('[{"key":"a","flags":0}]', "consul"))
  end)

  it("refuses other output of etcdctl and consul", function()
    for text, message in pairs {
      ['{"header":{},"count":3}'] = "run etcdctl get without --count-only",
      ['{"Header":{},"Events":[{"kv":{"key":"YQ=="}}]}'] = "etcdctl watch cannot be imported; export the keys with",
      [list(ETCD .. '{"key":"YQ==","mod_revision":6}\n')] = "like a deletion in etcdctl watch",
      ['"ClusterID" : 1\n"Key" : "a"\n"Value" : "b=c"\n'] = "unknown format",
      ["CreateIndex      12\nKey              a\nValue            b=c\n"] = "unknown format",
    } do
      assert.matches(message, refusal(text), 1, true)
    end
    assert.same({}, (read '{"header":{},"kvs":[],"count":3}'))
  end)

  it("does not decode text that follows an export", function()
    local text <const> = '{"key":"port","value":"5432"}'
    assert.matches("expected a record of etcd", refusal('{"header":{}}' .. text))
    assert.matches("expected [", refusal(list(EXPORT) .. text), 1, true)
  end)
end)

describe("an export", function()
  local TEXTS <const> = {
    "", " ", " a ", "=1+1", "'=1+1", "''@a", "'", "'a", "-5", "'-5", "+a", "\t=a", "\ra", "a\r\nb\n", "a\r", '"',
    'a"b,c;d', "#a", "key", "value", "\\n\\", "$(touch x) `a` ${b}", "ü\u{2028}<&>", BOM, "it's", "“a”",
    "\27[0m", "~", "a #b", " =a",
  }
  local BYTES <const> = { "\0", "\xff\xfe", "\xfb\xef\xbe" } -- the base64 of the last one begins with a plus sign

  for _, name in ipairs { "jsonl", "csv", "consul" } do
    it(("as %s is read back byte for byte"):format(name), function()
      for _, values in ipairs { TEXTS, table.move(BYTES, 1, #BYTES, #TEXTS + 1, { table.unpack(TEXTS) }) } do
        local entries <const>, expected <const> = {}, {}
        for i, value in ipairs(values) do
          entries[i] = { i > 1 and TEXTS[i] or "app/k" .. i, value }
          expected[entries[i][1]] = value
        end
        assert.same({ expected, name, {} }, { read((write(name, entries))) })
      end
    end)
  end

  it("of a released version is recognized, although it looks like another file", function()
    for text, keys in pairs {
      ["APP=shop\nFIELDS=id,name,value\nHOSTS=a,b,c\n"] = { APP = "shop", FIELDS = "id,name,value", HOSTS = "a,b,c" },
      ["A='x,key,value,y'\n"] = { A = "x,key,value,y" }, ["key,value,x=1\n"] = { ["key,value,x"] = "1" },
      ["HTTP/port=80\n"] = { ["HTTP/port"] = "80" }, ["//a=1\n"] = { ["//a"] = "1" },
      ["//a='\n{}'\n"] = { ["//a"] = "\n{}" }, ["A='it'\\''s'\n"] = { A = "it's" },
      ["export \u{a0}a-b='\\\\x'\nB=$'\\x00'\n"] = { ["\u{a0}a-b"] = "\\\\x", B = "\0" },
      ["key,value\n\v,\n"] = { ["\v"] = "" },
    } do
      assert.same(keys, (read(text)))
    end
  end)

  it("as CSV has no cell that a spreadsheet would run", function()
    assert.equal("key,value\n'=a,'@b\n'+c,\"'\t=d\"\nn,-5\n",
      (write("csv", { { "=a", "@b" }, { "+c", "\t=d" }, { "n", "-5" } })))
  end)

  it("as sh gives a shell the exact values, and is read back", function()
    local entries <const>, script <const> = {}, {}
    for i, value in ipairs(TEXTS) do
      entries[i], script[i] = { "V" .. i, value }, ('printf "%%s\\0" "$V%d"'):format(i)
    end
    local text <const> = write("sh", entries)
    local result <const> = process.run { args = { "bash", "--norc" }, stdin = text .. table.concat(script, "\n") }
    assert.same({ table.concat(TEXTS, "\0") .. "\0", "" }, { result.stdout, result.stderr })
    assert.same(entries, (import_files.read(text)))
  end)

  it("as .env has only the forms that bash and the dotenv libraries read alike", function()
    assert.equal([[A=x=1]] .. "\n" .. [[B='C:\a $5 "b"']] .. "\n" .. [[C="it's!"]] .. "\nD='1\n2'\n",
      (write("env", { { "A", "x=1" }, { "B", [[C:\a $5 "b"]] }, { "C", "it's!" }, { "D", "1\n2" } })))
    for _, value in ipairs { [[\\files]], [[C:\]], "it's $5", "${HOME}", "a\rb", "\xff" } do
      assert.error_matches(function() write("env", { { "A", value } }) end, '^"A": .*use %-%-format sh')
    end
  end)

  it("as .env or sh refuses each variable that a shell would not get, or would evaluate", function()
    for _, name in ipairs { "env", "sh" } do
      for _, key in ipairs { "max-conn", "a;b", "1a", "ü", "UID", "OPTIND", "OPTIND+", "PS4", "PROMPT_COMMAND" } do
        assert.error_matches(function() write(name, { { key, "a[$(: >ran)]" } }) end, '"' .. key .. '": ', 1, true)
      end
      assert.error_matches(function() write(name, { { "A", "a\0b" } }) end, "cannot hold a NUL")
      assert.equal("OPTIND=1\n", (write(name, { { "OPTIND", "1" } })))
    end
  end)
end)
