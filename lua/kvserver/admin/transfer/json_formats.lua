--- The formats of imports and exports that are based on JSON:
--
--     jsonl    {"key":"a","value":"1"}                         one object per line
--     json     {"a":"1","b":2}                                 or a list of objects as in jsonl
--     consul   [{"key":"a","flags":0,"value":"MQ=="}]          consul kv export, and GET /v1/kv?recurse
--     etcd     {"header":{},"kvs":[{"key":"YQ==","value":"MQ=="}]}    etcdctl get -w json
--
-- kvserver.admin.transfer.formats describes the fields of a format.
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local mistake = require "kvserver.base.mistake"
local spelling = require "kvserver.base.spelling"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = { jsonl = {}, json = {}, consul = {}, etcd = {} }

local base64_decode <const>, json_string <const>, null <const> = types.base64_decode, types.json_string, json.null
local FLAGS_MAX <const> = "18446744073709551615"
local FIELDS_SEEN_MAX <const> = 16 -- an object with more fields is no record

-- ---- records: objects with a key and a value ----

local USED <const> = { "key", "value", "value_base64", "flags", "ttl_ms" }
local IS_USED <const> = {}
for _, name in ipairs(USED) do IS_USED[name] = true end
-- The fields in which kvserver, Consul and etcd describe the history of a key. An import begins a new history.
local HISTORY <const> = {
  created = true, modified = true, createindex = true, modifyindex = true, lockindex = true, create_revision = true,
  mod_revision = true, version = true,
}

local function kind_of(value)
  return value == null and "null" or type(value) ~= "table" and values.quote(value) or value[0] and "a list"
    or "an object"
end

-- Returns a record with names in lower case, and with only the fields in USED.
local function tidy(input, line, record)
  local clean <const> = {}
  for name, value in pairs(record) do
    local lower = name:lower()
    if clean[lower] then input:fail(line, "the field %s occurs twice", lower) end
    if type(value) == "table" and IS_USED[lower] then
      value = lower == "value" and value.base64 and next(value, next(value)) == nil and value.base64 -- from -o json
        or input:fail(line, "%s: expected a string, got %s; write it as a string", name, kind_of(value))
      lower = "value_base64"
    end
    if IS_USED[lower] then
      clean[lower] = value ~= null and value or nil
    elseif lower == "lease" or lower == "expires_in_ms" or lower == "session" then
      input:note(line, "leases and sessions are not imported, so their keys become permanent")
    elseif lower == "ttl" or lower == "tll" or lower == "ttlms" then
      input:fail(line, "%s", mistake.unknown("field", lower, USED))
    elseif not HISTORY[lower] then
      input:note(line, ("the field %s is ignored%s"):format(values.quote(name), mistake.suggestion(lower, USED)))
    end
  end
  return clean
end

local function read_record(input, stream)
  local line <const>, record <const> = stream.line, stream:value()
  if type(record) ~= "table" or record[0] then
    input:fail(line, "expected an object with the fields key and value, got %s", kind_of(record))
  end
  for name, value in next, record do
    if not IS_USED[name] or type(value) ~= "string" then return tidy(input, line, record) end
  end
  return record
end

local function decode(input, line, name, text)
  return base64_decode(text) or input:fail(line, "%s: expected base64, got %s", name, values.quote(text))
end

--- Checks the flags of a key in an imported file.
-- @param input a source of kvserver.admin.transfer.source
-- @tparam integer line
-- @tparam ?string flags
-- @treturn ?string the flags as digits; nil if they are 0
function M.flags(input, line, flags)
  if not flags or flags == "0" then return nil end
  if not flags:find "^[1-9]%d*$" or #flags > #FLAGS_MAX or #flags == #FLAGS_MAX and flags > FLAGS_MAX then
    input:fail(line, "flags: expected an integer from 0 to %s, got %s", FLAGS_MAX, values.quote(flags))
  end
  return flags
end

-- Reads the record at the current position. With `is_encoded`, the field `value` is in base64, and can be missing.
local function emit_record(input, stream, emit, is_encoded)
  local line <const>, record <const> = stream.line, read_record(input, stream)
  local value = record.value
  if not record.key then input:fail(line, "expected the field key") end
  if record.value_base64 then
    if value then input:fail(line, "value and value_base64 are mutually exclusive") end
    value = decode(input, line, "value_base64", record.value_base64)
  elseif is_encoded then
    value = decode(input, line, "value", value or "")
  elseif not value then
    input:fail(line, "%s: expected the field value or value_base64", spelling.quote(record.key))
  end
  emit(line, record.key, value, M.flags(input, line, record.flags), record.ttl_ms)
end

local function expect_end(input, stream)
  if stream:peek() then input:fail(stream.line, "expected nothing after the end of the JSON value") end
end

-- ---- reading ----

function M.jsonl.read(input, emit)
  local stream <const> = json_stream.open(input)
  while stream:peek() do
    emit_record(input, stream, emit, false)
    stream:skip_comma()
  end
end

function M.consul.read(input, emit)
  local stream <const> = json_stream.open(input)
  repeat
    for _ in stream:items() do emit_record(input, stream, emit, true) end
  until not stream:peek()
end

function M.json.read(input, emit)
  local stream <const> = json_stream.open(input)
  if stream:peek() == json_stream.ARRAY then
    for _ in stream:items() do emit_record(input, stream, emit, false) end
    return expect_end(input, stream)
  end
  for key, line in stream:fields() do
    local value <const> = stream:value()
    if type(value) ~= "string" then
      input:fail(line, "%s: expected a string, a number or a boolean, got %s; write the value as a string",
        spelling.quote(key), kind_of(value))
    end
    emit(line, key, value)
  end
  expect_end(input, stream)
end

local function read_etcd_keys(input, stream, emit)
  for line in stream:items() do
    local record <const> = read_record(input, stream)
    if not record.key then input:fail(line, "expected the field key") end
    local key <const> = types.spell_key(decode(input, line, "key", record.key))
    emit(line, key, decode(input, line, "value", record.value or ""))
  end
end

function M.etcd.read(input, emit)
  local stream <const> = json_stream.open(input)
  repeat
    for name, line in stream:fields() do
      name = name:lower()
      if name == "kvs" and stream:peek() == json_stream.ARRAY then
        read_etcd_keys(input, stream, emit)
      elseif name ~= "header" and name ~= "count" and name ~= "more" then
        input:fail(line, "%s: expected header, kvs, more or count, as etcdctl get -w json writes", values.quote(name))
      elseif stream:value() == "true" and name == "more" then
        input:fail(line, "the export lacks keys, because etcd has cut it; run etcdctl get without --limit")
      end
    end
  until not stream:peek()
end

-- ---- recognizing ----

local function recognize_list(input, stream)
  local line <const> = stream:items()()
  local first <const> = line and stream:value()
  if type(first) ~= "table" or first[0] then return "consul" end
  local fields <const> = {}
  for name, value in pairs(first) do fields[name:lower()] = value end
  if fields.flags then return "consul" end
  if fields.modified or type(fields.value) ~= "string" or not base64_decode(fields.value) then return "json" end
  input:fail(line, "the values can be text or base64; give the format json for text, or consul for base64")
end

local function recognize_object(input, stream)
  local first_line <const>, seen <const>, count, has_others = stream.line, {}, 0, false
  for name in stream:fields() do
    local lower <const>, start <const> = name:lower(), stream:peek()
    if lower == "kvs" and start == json_stream.ARRAY or lower == "header" and start == json_stream.OBJECT then
      return "etcd"
    end
    if stream:value() == "kvserver-snapshot" and name == "format" then
      input:fail(first_line, "this file is a backup; make a new cluster from it with kvserver --restore")
    end
    seen[lower], count, has_others = true, count + 1, has_others or not IS_USED[lower] and not HISTORY[lower]
    if count > FIELDS_SEEN_MAX then return "json" end
  end
  local has_value <const>, is_one_line <const> = seen.value or seen.value_base64, stream.line == first_line
  if stream:peek() and (is_one_line or seen.key) or seen.key and has_value and not has_others then return "jsonl" end
  if seen.key and (has_value or is_one_line and count <= 2) then
    input:fail(first_line, "the object can be one key with its value, or a table of keys; give the format jsonl for "
      .. "one key, or json for a table")
  end
  return "json"
end

--- Recognizes the format of a file that begins like JSON. Raises an error if the format is ambiguous.
-- @param input a source of kvserver.admin.transfer.source
-- @treturn ?string the name of the format; nil if the file is not JSON
function M.recognize(input)
  local stream <const> = json_stream.open(input)
  local start <const> = stream:peek()
  if not start then return "jsonl" end
  if start == json_stream.ARRAY then return recognize_list(input, stream) end
  return start == json_stream.OBJECT and recognize_object(input, stream) or nil
end

-- ---- writing ----

--- Returns the fields `key` and `value` or `value_base64` of a JSON object, as the HTTP API takes them.
-- @tparam string key its spelling
-- @tparam string value
-- @tparam[opt] boolean is_short true: a text is in base64, too, if its escapes need more room
-- @treturn string
function M.key_and_value(key, value, is_short)
  local text = json_string(value)
  if text and is_short and #text > #value * 4 // 3 + #'_base64""' then text = nil end
  if text then return '"key":' .. json_string(key) .. ',"value":' .. text end
  return '"key":' .. json_string(key) .. ',"value_base64":"' .. types.base64_encode(value) .. '"'
end

M.jsonl.has_flags, M.consul.has_flags = true, true

function M.jsonl.entry(key, value, flags)
  return "{" .. M.key_and_value(key, value) .. (flags and ',"flags":' .. flags .. "}\n" or "}\n")
end

-- The characters that Go escapes in JSON. With them, an export has the same bytes as that of `consul kv export`.
local GO_ESCAPES <const> = {
  ["<"] = "\\u003c", [">"] = "\\u003e", ["&"] = "\\u0026", ["\u{2028}"] = "\\u2028", ["\u{2029}"] = "\\u2029",
}

M.consul.first = "["

function M.consul.entry(key, value, flags, count)
  local name = json_string(key)
  if name:find "[<>&\xe2]" then name = name:gsub(utf8.charpattern, GO_ESCAPES) end
  return (count == 1 and '\n\t{\n\t\t"key": ' or ',\n\t{\n\t\t"key": ') .. name .. ',\n\t\t"flags": ' .. (flags or "0")
    .. ',\n\t\t"value": "' .. types.base64_encode(value) .. '"\n\t}'
end

function M.consul.last(count)
  return count > 0 and "\n]\n" or "]\n"
end

return M
