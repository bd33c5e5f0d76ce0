--- The formats of imports and exports that are based on JSON:
--
--     jsonl    {"key":"a","value":"1"}                         one object per line
--     json     {"a":"1","b":2}                                 or a list of objects as in jsonl, or with name for key
--     tree     {"db":{"host":"db1","ports":[1,2]}}             the keys db/host and db/ports
--     consul   [{"key":"a","flags":0,"value":"MQ=="}]          consul kv export, and GET /v1/kv?recurse
--     etcd     {"header":{},"kvs":[{"key":"YQ==","value":"MQ=="}]}    etcdctl get -w json
--
-- The formats consul and etcd also read the records of an export without the list or the response around them, as jq
-- prints them.
--
-- kvserver.admin.transfer.formats describes the fields of a format.
local json = require "kvserver.json"
local json_stream = require "kvserver.admin.transfer.json_stream"
local mistake = require "kvserver.base.mistake"
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = { jsonl = {}, json = {}, tree = {}, consul = {}, etcd = {} }

local base64_decode <const>, json_string <const>, null <const> = types.base64_decode, types.json_string, json.null
local FLAGS_MAX <const> = "18446744073709551615"
local FIELDS_SEEN_MAX <const> = 16 -- an object with more fields is no record
local DEPTH_MAX <const> = 32 -- as in the HTTP API
local ARRAY <const>, OBJECT <const> = json_stream.ARRAY, json_stream.OBJECT
local NESTED <const> = { [ARRAY] = "a list", [OBJECT] = "an object" }
local USE_TREE <const> = "if the file has nested settings, pass --format tree"

-- ---- records: objects with a key and a value ----

local USED <const> = { "key", "value", "value_base64", "flags", "ttl_ms" }

-- Returns the program that has written a record with these field names: "consul", "etcd" or "kvserver"; nil if no field
-- shows it. `names` has the names in lower case as its keys, and can be nil.
local function origin_of(names)
  if not names then return nil end
  if names.mod_revision or names.create_revision then return "etcd" end
  if names.modifyindex or names.createindex or names.lockindex then return "consul" end
  if names.modified then return "kvserver" end
  return nil
end

local function kind_of(value)
  return value == null and "null" or type(value) ~= "table" and values.quote(value) or value[0] and "a list"
    or "an object"
end

-- Raises an error if a record is invalid. Takes the results of Stream:record, and returns the first two.
local function check_record(input, line, record, names, remarks)
  if not (names or remarks) then return record end
  remarks = remarks or {}
  if remarks.twice then input:fail(line, "the field %s occurs twice", remarks.twice) end
  if remarks.nested then
    input:fail(line, "%s: expected a string, got %s; write it as a string, or %s", remarks.nested,
      kind_of(remarks.nested_value), USE_TREE)
  end
  if remarks.misspelled then input:fail(line, "%s", mistake.unknown("field", remarks.misspelled, USED)) end
  if not record.key then input:fail(line, "expected the field key") end
  if not record.ttl_ms then input:check_lease(line, remarks.lease) end
  local unknown <const> = remarks.unknown
  if unknown and record.is_named then
    input:note(line, ("unknown fields, such as %s, are ignored"):format(values.quote(unknown)))
  elseif unknown and input.named_format ~= input.format then
    input:doubt(line, input.format, ("unknown field %s%s; %sremove it"):format(values.quote(unknown),
      mistake.suggestion(unknown:lower(), USED), remarks.has_sections and USE_TREE .. "; otherwise " or ""),
      "to ignore such fields")
  end
  return record, names
end

-- Returns a record with only the fields in USED. If it had other fields or other spellings, also returns the set of its
-- names in lower case.
local function read_record(input, stream, line)
  local record <const>, names <const>, remarks <const> = stream:record()
  if not record then
    input:fail(line, "expected an object with the fields key and value, got %s", kind_of(stream:value()))
  end
  return check_record(input, line, record, names, remarks)
end

local function decode(input, line, name, text)
  local bytes <const> = base64_decode(text)
  if bytes then return bytes end
  input:fail(line, "%s: expected base64, got %s%s", name, values.quote(text),
    name == "value" and input.format == "consul" and "; if the list has only text, pass --format json" or "")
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

-- Passes a record to `emit`. With `is_encoded`, the field `value` is in base64, and can be missing.
local function emit_record(input, line, record, emit, is_encoded)
  local value = record.value
  if not record.key then input:fail(line, "expected the field key") end
  if record.value_base64 then
    if value then input:fail(line, "value and value_base64 are mutually exclusive") end
    value = decode(input, line, "value_base64", record.value_base64)
  elseif is_encoded then
    value = decode(input, line, "value", value or "")
  elseif not value then
    input:fail(line, "%s: expected the field value or value_base64; list the keys with their values",
      spelling.quote(record.key))
  end
  emit(line, record.key, value, M.flags(input, line, record.flags), record.ttl_ms)
end

local function expect_end(input, stream)
  if stream:peek() then input:fail(stream:line(), "expected nothing after the end of the JSON value") end
end

-- Returns whether a value is the base64 of a text.
local function is_encoded_text(value)
  local bytes <const> = type(value) == "string" and base64_decode(value)
  return bytes and types.utf8_valid(bytes) and not bytes:find "[\0-\8\14-\31]" or false
end

-- ---- reading text ----

-- Returns whether the record that the stream has just read shows that Consul or etcd has written it.
local function is_foreign(stream, record, names)
  if record.value_base64 or record.is_named or origin_of(names) == "kvserver" then return false end
  if names or record.flags == "0" then return true end
  return record.flags and stream:value_text():find '"flags"%s*:%s*%d+%s*,%s*"value"' -- the order of consul kv export
end

-- Reads records whose values are text. The iterator `next_record` moves the stream to each record.
--
-- The records that jq selects from an export of Consul or etcd look the same, but they are still in base64. So unless
-- the user has named the format, records with fields that `export` never writes are refused. The only exception is a
-- file in which one of their values cannot be base64.
local function read_text_records(input, stream, next_record, emit)
  local needs_check, foreign_line, has_encoded_keys = not input.named_format, nil, false
  local function advice()
    return ("pass --format %s to decode the base64"):format(has_encoded_keys and "etcd" or "consul")
  end
  for line in next_record do
    local record <const>, names <const> = read_record(input, stream, line)
    if needs_check and (names or record.flags) and is_foreign(stream, record, names) then
      needs_check, foreign_line = base64_decode(record.value or "") ~= nil, foreign_line or line
      has_encoded_keys = has_encoded_keys or origin_of(names) == "etcd" and is_encoded_text(record.key)
    end
    if foreign_line and not (record.value or record.value_base64) then -- an empty value in Consul and etcd
      input:fail(line, "%s: expected the field value or value_base64; list the keys with their values, or %s",
        spelling.quote(record.key), advice())
    end
    emit_record(input, line, record, emit, false)
  end
  if has_encoded_keys or foreign_line and needs_check then
    input:doubt(foreign_line, input.format, "the records have the fields of Consul or etcd; " .. advice(),
      "to store the text as it is")
  end
end

function M.jsonl.read(input, emit)
  local stream <const> = json_stream.open(input)
  read_text_records(input, stream, stream:sequence(), emit)
end

function M.json.read(input, emit)
  local stream <const> = json_stream.open(input)
  if stream:peek() == ARRAY then
    read_text_records(input, stream, stream:items(), emit)
  else
    for key, line, start in stream:fields() do
      local nested <const> = NESTED[start]
      local value <const> = not nested and stream:value()
      if nested or value == null then
        input:fail(line, "%s: expected a string, a number or a boolean, got %s; pass --format tree to store each leaf "
          .. "under its path, and a list or null as JSON text", spelling.quote(key), nested or "null")
      end
      emit(line, key, value)
    end
  end
  expect_end(input, stream)
end

-- ---- reading trees ----

local function check_depth(input, stream, depth)
  if depth > DEPTH_MAX then input:fail(stream:line(), "expected at most %d levels of nesting", DEPTH_MAX) end
end

-- Passes the JSON text of the next value to `add`, without white space and comments.
local function copy_value(input, stream, depth, add)
  check_depth(input, stream, depth)
  local start <const>, separator = stream:peek(), ""
  if start == ARRAY then
    add "["
    for _ in stream:items() do
      add(separator)
      copy_value(input, stream, depth + 1, add)
      separator = ","
    end
    add "]"
  elseif start == OBJECT then
    add "{"
    for name in stream:fields() do
      add(separator .. json_string(name) .. ":")
      copy_value(input, stream, depth + 1, add)
      separator = ","
    end
    add "}"
  else
    stream:value()
    add(stream:value_text())
  end
end

-- Emits the leaves of the next object, with `prefix` before their names. Returns whether the object has fields.
local function read_section(input, stream, depth, prefix, emit)
  check_depth(input, stream, depth)
  local sections <const>, has_fields = {}, false
  for name, line, start in stream:fields() do
    local path <const> = prefix .. name
    has_fields = true
    if start == OBJECT then
      if sections[name] then input:fail(line, "the section %s occurs twice; merge them", spelling.quote(path)) end
      sections[name] = true
      if not read_section(input, stream, depth + 1, path .. "/", emit) then emit(line, path, "{}") end
    elseif start == ARRAY then
      local add <const>, collected <const> = source.collector()
      copy_value(input, stream, depth + 1, function(piece) input:check_size(line, add(piece)) end)
      emit(line, path, collected())
    else
      local value <const> = stream:value()
      emit(line, path, value == null and "null" or value)
    end
  end
  return has_fields
end

M.tree.has_unique_keys = true

function M.tree.read(input, emit)
  local stream <const> = json_stream.open(input)
  read_section(input, stream, 1, "", emit)
  expect_end(input, stream)
end

-- ---- reading the exports of Consul and etcd ----

-- A batch is the keys of one response of etcd, or all keys outside of responses. It has the `line` of its first key,
-- and `has_value`. etcd omits empty values, so they cannot be distinguished from the result of --keys-only.
local function check_batch(input, batch)
  if not batch.line or batch.has_value then return end
  input:fail(batch.line, 'no key has a value; run etcdctl get without --keys-only, or if all values are empty, add '
    .. '"value":"" to a key')
end

local function add_to_batch(batch, line, record, names)
  batch.line = batch.line or line
  batch.has_value = batch.has_value or record.value or record.value_base64 or names and names.value
end

-- Returns whether valid base64 is more likely a number, a word or a path. Encoded bytes mix upper and lower case.
local function is_word(value)
  return (value:find "^%u?[%l%d/]+$" or value:find "^[%u%d]+$") and not is_encoded_text(value)
end

function M.consul.read(input, emit)
  local stream <const>, etcd_batch <const>, word_line, is_base64 = json_stream.open(input), {}, nil, input.named_format
  local function read_key(line)
    local record <const>, names <const> = read_record(input, stream, line)
    local value <const> = record.value
    if origin_of(names) == "etcd" then
      input:doubt(line, "consul", "the record comes from etcd; import it separately with --format etcd",
        "to decode only the values")
      add_to_batch(etcd_batch, line, record, names)
    elseif not (value or record.value_base64 or names and names.value) then -- Consul writes it for an empty value, too
      input:fail(line, 'the field value is missing; export the keys with their values, or add "value":""')
    end
    -- jq can have decoded the values, unless the record still has the layout of an export.
    if not is_base64 and value and value ~= "" then
      is_base64 = not is_word(value) or stream:value_text():find '"\r?\n\t}$'
      word_line = word_line or line
    end
    emit_record(input, line, record, emit, true)
  end
  repeat
    -- Unless the user has named the format, an object after a list can be jsonl, whose value must not be decoded.
    if stream:peek() == OBJECT and input.named_format then
      read_key(stream:line())
      stream:skip_comma()
    else
      for line in stream:items() do read_key(line) end
    end
  until not stream:peek()
  check_batch(input, etcd_batch)
  if word_line and not is_base64 then
    input:doubt(word_line, "consul", "the values can be text or base64; pass --format json for text", "for base64")
  end
end

local function emit_etcd_record(input, line, emit, batch, record, names)
  if not record.key then input:fail(line, "expected the field key") end
  local key <const>, value <const> = decode(input, line, "key", record.key), record.value or record.value_base64
  add_to_batch(batch, line, record, names)
  emit(line, types.spell_key(key), decode(input, line, "value", value or ""), M.flags(input, line, record.flags),
    record.ttl_ms)
end

-- Checks a record outside of a response, which can have another source than etcdctl get.
local function check_loose_record(input, line, record, names)
  local origin <const> = origin_of(names)
  if origin ~= "etcd" then
    if origin or record.flags or record.ttl_ms or not input.named_format then
      input:fail(line, "expected a record of etcd; import other records separately")
    end
  elseif not (names.value or names.create_revision or names.version) then
    input:fail(line, "the record has no value and no version, like a deletion in etcdctl watch; export the keys with "
      .. "etcdctl get -w json")
  end
end

-- Reads a response. `first` is the name of the field that the caller has taken from the iterator `next_field`.
local function read_etcd_response(input, stream, emit, next_field, first, first_line)
  local batch <const>, name, line, has_list, count_line = {}, first, first_line, false, nil
  while name do
    name = name:lower()
    if name == "kvs" and stream:peek() == ARRAY then
      has_list = true
      for key_line in stream:items() do
        emit_etcd_record(input, key_line, emit, batch, read_record(input, stream, key_line))
      end
    elseif name == "events" then
      input:fail(line, "the output of etcdctl watch cannot be imported; export the keys with etcdctl get -w json")
    elseif name ~= "header" and name ~= "count" and name ~= "more" then
      input:fail(line, "%s: expected header, kvs, more or count, as in a response of etcd; %s", values.quote(name),
        USE_TREE)
    else
      local value <const> = stream:value()
      if name == "more" and value == "true" then
        input:fail(line, "the export lacks keys, because etcd has cut it; run etcdctl get without --limit")
      end
      if name == "count" and value ~= "0" and value ~= null then count_line = line end
    end
    name, line = next_field()
  end
  check_batch(input, batch)
  if count_line and not has_list then
    input:fail(count_line, "the response has only the number of keys; run etcdctl get without --count-only")
  end
end

function M.etcd.read(input, emit)
  local stream <const>, loose <const> = json_stream.open(input), {}
  local function emit_loose(line, record, names)
    check_loose_record(input, line, record, names)
    emit_etcd_record(input, line, emit, loose, record, names)
  end
  repeat
    if stream:peek() == ARRAY then
      for line in stream:items() do emit_loose(line, read_record(input, stream, line)) end
    else
      -- A response can be too large for the memory, so its first field must show what the object is.
      local line <const>, next_field <const> = stream:line(), stream:fields()
      local name <const>, name_line <const> = next_field()
      if name and transfer.is_record_field(name) then
        local record <const> = { [name] = stream:value() }
        for other in next_field do
          if record[other] then input:fail(line, "the field %s occurs twice", values.quote(other)) end
          record[other] = stream:value()
        end
        emit_loose(line, check_record(input, line, transfer.json_record(record)))
        stream:skip_comma()
      else
        read_etcd_response(input, stream, emit, next_field, name, name_line)
      end
    end
  until not stream:peek()
  check_batch(input, loose)
end

-- ---- recognizing ----

local function recognize_list(input, stream)
  local line <const> = stream:items()()
  if not line or stream:peek() ~= OBJECT then return "consul" end
  local fields <const> = {}
  for name, value in pairs(stream:value()) do fields[name:lower()] = value end
  if fields.flags and fields.key then return "consul" end
  if fields.modified or fields.value_base64 then return "json" end
  local origin <const>, value <const> = origin_of(fields), fields.value
  if origin == "etcd" and is_encoded_text(fields.key) and (not value or is_encoded_text(value)) then return "etcd" end
  if origin or not fields.key or type(value) ~= "string" or not base64_decode(value) then return "json" end
  input:fail(line, "the values can be text or base64; pass --format json for text, or --format consul for base64%s",
    is_encoded_text(fields.key) and "; if the keys are in base64, too, pass --format etcd" or "")
end

local ETCD_HEADER <const> = { cluster_id = true, member_id = true, revision = true, raft_term = true }

local function recognize_object(input, stream)
  local first_line <const>, seen <const>, count, is_record = stream:line(), {}, 0, true
  for name, _, start in stream:fields() do
    local lower <const> = name:lower()
    if lower == "kvs" and start == ARRAY then return "etcd" end
    if lower == "header" and start == OBJECT then
      local first <const> = stream:fields()()
      return (not first or ETCD_HEADER[first]) and "etcd" or "json"
    end
    -- Only a record from `-o json` has a nested value, {"base64":...}. Any other one can be as large as the file.
    if start == ARRAY or start == OBJECT and lower ~= "value" then
      return seen.key and (seen.value or lower == "value") and "jsonl" or "json"
    end
    if stream:value() == "kvserver-snapshot" and name == "format" then
      input:fail(first_line, "this file is a backup; make a new cluster from it with kvserver --restore")
    end
    seen[lower], count, is_record = true, count + 1, is_record and transfer.is_record_field(name)
    if count > FIELDS_SEEN_MAX then return "json" end
  end
  local has_value <const>, is_one_line <const> = seen.value or seen.value_base64, stream:line() == first_line
  local origin <const> = seen.key and origin_of(seen)
  if (origin == "consul" or origin == "etcd") and (has_value or is_record) then return "jsonl" end
  if stream:peek() and (is_one_line or seen.key) or seen.key and has_value and is_record then return "jsonl" end
  if seen.key and (has_value or is_one_line and count <= 2) then
    input:fail(first_line, "the object can be one key with its value, or a table of keys; pass --format jsonl for "
      .. "one key, or --format json for a table")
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
  if start == ARRAY then return recognize_list(input, stream) end
  return start == OBJECT and recognize_object(input, stream) or nil
end

-- ---- writing ----

-- Returns the fields `key` and `value` or `value_base64` of a JSON object.
local function key_and_value(key, value)
  local text <const> = json_string(value)
  if text then return '"key":' .. json_string(key) .. ',"value":' .. text end
  return '"key":' .. json_string(key) .. ',"value_base64":"' .. types.base64_encode(value) .. '"'
end

M.jsonl.has_flags, M.jsonl.has_ttl, M.consul.has_flags = true, true, true

function M.jsonl.entry(key, value, flags, ttl_ms)
  return "{" .. key_and_value(key, value) .. (flags and ',"flags":' .. flags or "")
    .. (ttl_ms and ',"ttl_ms":' .. ttl_ms .. "}\n" or "}\n")
end

-- The characters that Go escapes in JSON. With them, an export has the same bytes as that of `consul kv export`.
local GO_ESCAPES <const> = {
  ["<"] = "\\u003c", [">"] = "\\u003e", ["&"] = "\\u0026", ["\u{2028}"] = "\\u2028", ["\u{2029}"] = "\\u2029",
}

M.consul.first = "["

function M.consul.entry(key, value, flags, _, count)
  local name = json_string(key)
  if name:find "[<>&\xe2]" then name = name:gsub(utf8.charpattern, GO_ESCAPES) end
  return (count == 1 and '\n\t{\n\t\t"key": ' or ',\n\t{\n\t\t"key": ') .. name .. ',\n\t\t"flags": ' .. (flags or "0")
    .. ',\n\t\t"value": "' .. types.base64_encode(value) .. '"\n\t}'
end

function M.consul.last(count)
  return count > 0 and "\n]\n" or "]\n"
end

return M
