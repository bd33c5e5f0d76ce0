--- The formats of imports and exports that are based on JSON:
--
--     jsonl    {"key":"a","value":"1"}                         one object per line
--     json     {"a":"1","b":2}                                 or a list of objects as in jsonl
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

-- Returns the program that has written a record with these field names: "consul", "etcd" or "kvserver"; nil if no field
-- shows it. `names` has the names in lower case as its keys, and can be nil.
local function origin_of(names)
  if not names then return nil end
  if names.mod_revision or names.create_revision then return "etcd" end
  if names.modifyindex or names.createindex or names.lockindex then return "consul" end
  if names.modified then return "kvserver" end
  return nil
end

-- Returns whether a record of kvserver, Consul or etcd can have a field with this name in lower case.
local function is_record_field(name)
  return IS_USED[name] or HISTORY[name] or name == "lease" or name == "session"
end

local function kind_of(value)
  return value == null and "null" or type(value) ~= "table" and values.quote(value) or value[0] and "a list"
    or "an object"
end

-- Returns a record with names in lower case, and with only the fields in USED; then the set of all its names.
local function tidy(input, line, record)
  local clean <const>, names <const> = {}, {}
  for name, value in pairs(record) do
    local lower = name:lower()
    names[lower] = true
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
  return clean, names
end

-- Returns the results of `tidy`; only the record if it is tidy already.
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
    input:fail(line, "%s: expected the field value or value_base64", spelling.quote(record.key))
  end
  emit(line, record.key, value, M.flags(input, line, record.flags), record.ttl_ms)
end

local function expect_end(input, stream)
  if stream:peek() then input:fail(stream.line, "expected nothing after the end of the JSON value") end
end

-- ---- base64 in a file that is read as text ----
--
-- The records that jq selects from an export of Consul or etcd look like jsonl, but they are still in base64, unless jq
-- has also decoded them. One value cannot decide this, because "5432" and "true" are valid base64, too. So a survey
-- looks at all records while they are read, and refuses the file or warns at its end, before anything is written.

-- How strongly a text suggests that it is base64, in ascending order.
local NOT_BASE64 <const> = 0
local EMPTY <const> = 1
local WORD <const> = 2 -- valid base64, but more likely a number, a word or a path
local ENCODED_BYTES <const> = 3
local ENCODED_TEXT <const> = 4

local EITHER_FORMAT <const> = "give the format consul if the records come from Consul, or etcd if they come from etcd"

local function rank_of(text)
  local bytes <const> = text and base64_decode(text)
  if not bytes then return NOT_BASE64 end
  if bytes == "" then return EMPTY end
  if types.utf8_valid(bytes) and not bytes:find "[\0-\8\14-\31]" then return ENCODED_TEXT end
  -- Encoded bytes nearly always mix upper and lower case.
  if text:find "^%u?[%l%d/]+$" or text:find "^[%u%d]+$" then return WORD end
  return ENCODED_BYTES
end

-- A group of texts has the `line` of its first text, and the highest `rank` of its texts. One text that is not base64
-- decides for the whole group.
local function new_group()
  return { rank = EMPTY }
end

local function add_text(group, line, text)
  if group.rank == NOT_BASE64 then return end
  local rank <const> = rank_of(text)
  group.line = group.line or line
  if rank == NOT_BASE64 or rank > group.rank then group.rank = rank end
end

-- `format` is the format that reads the file as text. Returns nil if the user has named this format.
local function new_survey(input, format)
  if not input.is_format_guessed then return nil end
  return {
    input = input, format = format,
    values = new_group(),
    foreign_values = new_group(), -- of the records with fields that only Consul or etcd write
    etcd_keys = new_group(),
    -- Our own exports can contain any text, so only records that differ from them cause a warning.
    has_other_flags = false, has_other_layout = false,
    is_table = false, -- the file is one object of keys, which no format decodes
    without_value = nil, -- the `line` and the `key` of the first record that has no value
  }
end

-- Returns the name of the program that has written the foreign records, and the advice for decoding them.
local function decoding_advice(survey)
  if not survey.etcd_keys.line then return "Consul", "give the format consul to decode the values" end
  if survey.etcd_keys.rank == NOT_BASE64 then return "etcd", "give the format consul to decode only the values" end
  return "etcd", "give the format etcd to decode the keys and values"
end

-- Adds the record that the stream has just read.
local function add_record(survey, stream, line, record, names)
  local origin <const>, text = origin_of(names), record.value or ""
  if record.value_base64 or origin == "kvserver" then text = nil end
  add_text(survey.values, line, text)
  if origin == "consul" or origin == "etcd" then add_text(survey.foreign_values, line, text) end
  if origin == "etcd" then add_text(survey.etcd_keys, line, record.key) end
  if survey.values.rank == NOT_BASE64 then return end
  if names or stream.line > line then survey.has_other_layout = true end
  if record.flags == "0" or record.flags and not stream:value_ends_with(',"flags":' .. record.flags .. "}") then
    survey.has_other_flags = true
  end
end

local function conclude(survey)
  local input <const>, all <const> = survey.input, survey.values
  local foreign <const>, keys <const> = survey.foreign_values, survey.etcd_keys
  local origin <const>, advice <const> = decoding_advice(survey)
  local function warn(line, part, how)
    input:note(line, ("the %s look like base64, but are stored as text; %s; the format %s confirms the text")
      :format(part, how, survey.format))
  end
  local missing <const>, can_be_base64 <const> = survey.without_value, all.rank ~= NOT_BASE64
  if missing and can_be_base64 and foreign.line then
    input:fail(foreign.line, "the records come from %s, which uses base64; %s", origin, advice)
  elseif missing then
    input:fail(missing.line, "%s: expected the field value or value_base64%s", spelling.quote(missing.key),
      can_be_base64 and "; " .. EITHER_FORMAT or "")
  elseif can_be_base64 and (foreign.rank >= ENCODED_BYTES or keys.rank == ENCODED_TEXT) then
    input:fail(foreign.line, "the records come from %s, which uses base64; %s, or %s if they are already decoded",
      origin, advice, survey.format)
  elseif foreign.rank >= WORD then
    warn(foreign.line, "values of " .. origin, all.rank == NOT_BASE64 and "import these records separately" or advice)
  elseif keys.rank >= ENCODED_BYTES then
    warn(keys.line, "keys of etcd", "import the unchanged export")
  elseif survey.has_other_flags and all.rank >= WORD then
    warn(all.line, "values", advice)
  elseif survey.has_other_layout and all.rank == ENCODED_TEXT then
    warn(all.line, "values", EITHER_FORMAT)
  elseif survey.is_table and all.rank == ENCODED_TEXT then
    warn(all.line, "values", "decode them with jq 'map_values(@base64d)'")
  end
end

-- ---- reading ----

local function read_text_record(input, stream, emit, survey)
  local line <const>, record <const>, names <const> = stream.line, read_record(input, stream)
  if survey then add_record(survey, stream, line, record, names) end
  if survey and record.key and not (record.value or record.value_base64) then
    -- This error waits for the end of the file, because the later records show which format would accept the record.
    survey.without_value = survey.without_value or { line = line, key = record.key }
  else
    emit_record(input, line, record, emit, false)
  end
end

function M.jsonl.read(input, emit)
  local stream <const>, survey <const> = json_stream.open(input), new_survey(input, "jsonl")
  while stream:peek() do
    read_text_record(input, stream, emit, survey)
    stream:skip_comma()
  end
  if survey then conclude(survey) end
end

function M.json.read(input, emit)
  local stream <const>, survey <const> = json_stream.open(input), new_survey(input, "json")
  if stream:peek() == json_stream.ARRAY then
    for _ in stream:items() do read_text_record(input, stream, emit, survey) end
  else
    if survey then survey.is_table = true end
    for key, line in stream:fields() do
      local value <const> = stream:value()
      if type(value) ~= "string" then
        input:fail(line, "%s: expected a string, a number or a boolean, got %s; write the value as a string",
          spelling.quote(key), kind_of(value))
      end
      if survey then add_text(survey.values, line, value) end
      emit(line, key, value)
    end
  end
  if survey then conclude(survey) end
  expect_end(input, stream)
end

function M.consul.read(input, emit)
  local stream <const>, etcd_keys <const>, guessed_values <const> = json_stream.open(input), new_group(), new_group()
  local function read_key()
    local line <const>, record <const>, names <const> = stream.line, read_record(input, stream)
    local origin <const> = origin_of(names)
    if origin == "etcd" then add_text(etcd_keys, line, record.key) end
    -- jq can have decoded the values, which is unlikely if the record still has the layout of an export.
    if input.is_format_guessed and record.value and not stream:value_ends_with '"\n\t}' then
      if not base64_decode(record.value) then
        input:fail(line, "value: expected base64, got %s; if all values are text, give the format json",
          values.quote(record.value))
      end
      if guessed_values.rank <= WORD then add_text(guessed_values, line, record.value) end
    end
    emit_record(input, line, record, emit, true)
    -- Consul writes this field also for an empty value.
    if origin ~= "etcd" and not (record.value or record.value_base64) and not (names and names.value) then
      input:note(line, "the field value is missing, so an empty value is stored")
    end
  end
  repeat
    -- Unless the user has named the format, an object after a list can be jsonl, whose value must not be decoded.
    if stream:peek() == json_stream.OBJECT and not input.is_format_guessed then
      read_key()
      stream:skip_comma()
    else
      for _ in stream:items() do read_key() end
    end
  until not stream:peek()
  if guessed_values.rank == WORD then
    input:note(guessed_values.line, "the values look like text, but are decoded as base64; give the format json for "
      .. "text, or consul to confirm base64")
  end
  if etcd_keys.rank ~= ENCODED_TEXT then return end
  local text <const> = "the keys of etcd are in base64, too; import its records separately, with the format etcd"
  if input.is_format_guessed then input:fail(etcd_keys.line, "%s", text) end
  input:note(etcd_keys.line, text)
end

-- A batch is the keys of one response of etcd, or all keys outside of responses. It has the `line` of its first key,
-- and `has_value`.
local function emit_etcd_record(input, line, record, emit, batch)
  if not record.key then input:fail(line, "expected the field key") end
  local key <const>, value <const> = decode(input, line, "key", record.key), record.value or record.value_base64
  batch.line, batch.has_value = batch.line or line, batch.has_value or value ~= nil
  emit(line, types.spell_key(key), decode(input, line, "value", value or ""))
end

-- etcd omits empty values, so they cannot be distinguished from the result of --keys-only.
local function check_batch(input, batch)
  if not batch.line or batch.has_value then return end
  input:note(batch.line, "no key has a value, so empty values are stored; if etcdctl get ran with --keys-only, run it "
    .. "without this option, and import again")
end

-- Checks a record outside of a response, which can have another source than etcdctl get.
local function check_loose_record(input, line, record, names)
  local origin <const> = origin_of(names)
  if origin ~= "etcd" then
    if origin or record.flags or record.ttl_ms or input.is_format_guessed then
      input:fail(line, "expected a record of etcd; import other records separately")
    end
  elseif not (names.value or names.create_revision or names.version) then
    input:fail(line, "the record has no value and no version, like a deletion in etcdctl watch; export the keys with "
      .. "etcdctl get -w json")
  end
end

-- Reads a response. Returns whether it has keys, and the line of its count if it has this count instead of the keys.
-- `first` is the name of the field that the caller has taken from the iterator `next_field`.
local function read_etcd_response(input, stream, emit, next_field, first, first_line)
  local batch <const>, name, line, has_list, count_line = {}, first, first_line, false, nil
  while name do
    name = name:lower()
    if name == "kvs" and stream:peek() == json_stream.ARRAY then
      has_list = true
      for key_line in stream:items() do emit_etcd_record(input, key_line, read_record(input, stream), emit, batch) end
    elseif name == "events" then
      input:fail(line, "the output of etcdctl watch cannot be imported; export the keys with etcdctl get -w json")
    elseif name ~= "header" and name ~= "count" and name ~= "more" then
      input:fail(line, "%s: expected header, kvs, more or count, as etcdctl get -w json writes", values.quote(name))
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
  return batch.line ~= nil, not has_list and count_line or nil
end

function M.etcd.read(input, emit)
  local stream <const>, loose <const>, has_keys, count_line = json_stream.open(input), {}, false, nil
  local function emit_loose(line, record, names)
    check_loose_record(input, line, record, names)
    emit_etcd_record(input, line, record, emit, loose)
  end
  repeat
    if stream:peek() == json_stream.ARRAY then
      for line in stream:items() do emit_loose(line, read_record(input, stream)) end
    else
      -- A response can be too large for the memory, so its first field must show what the object is.
      local line <const>, next_field <const> = stream.line, stream:fields()
      local name <const>, name_line <const> = next_field()
      if name and is_record_field(name:lower()) then
        local record <const> = { [name] = stream:value() }
        for other in next_field do
          if record[other] then input:fail(line, "the field %s occurs twice", values.quote(other)) end
          record[other] = stream:value()
        end
        emit_loose(line, tidy(input, line, record))
        stream:skip_comma()
      else
        local has_own_keys <const>, own_count_line <const> =
          read_etcd_response(input, stream, emit, next_field, name, name_line)
        has_keys, count_line = has_keys or has_own_keys, count_line or own_count_line
      end
    end
  until not stream:peek()
  check_batch(input, loose)
  if not count_line then return end
  local text <const> = "the response has only the number of keys; run etcdctl get without --count-only"
  if not has_keys and not loose.line then input:fail(count_line, "%s", text) end
  input:note(count_line, text)
end

-- ---- recognizing ----

local function recognize_list(input, stream)
  local line <const> = stream:items()()
  local first <const> = line and stream:value()
  if type(first) ~= "table" or first[0] then return "consul" end
  local fields <const> = {}
  for name, value in pairs(first) do fields[name:lower()] = value end
  if fields.flags then return "consul" end
  if fields.modified or fields.value_base64 then return "json" end
  local key_rank <const> = rank_of(type(fields.key) == "string" and fields.key)
  local value_rank <const> = rank_of(type(fields.value) == "string" and fields.value)
  if origin_of(fields) == "etcd" and key_rank == ENCODED_TEXT then
    if not fields.value or value_rank == ENCODED_TEXT then return "etcd" end
  end
  if value_rank == NOT_BASE64 or origin_of(fields) then return "json" end
  input:fail(line, "the values can be text or base64; give the format json for text, or consul for base64%s",
    key_rank == NOT_BASE64 and "" or "; if the keys are in base64, too, give the format etcd")
end

local function recognize_object(input, stream)
  local first_line <const>, seen <const>, count, has_others, is_record = stream.line, {}, 0, false, true
  for name in stream:fields() do
    local lower <const>, start <const> = name:lower(), stream:peek()
    if lower == "kvs" and start == json_stream.ARRAY or lower == "header" and start == json_stream.OBJECT then
      return "etcd"
    end
    if stream:value() == "kvserver-snapshot" and name == "format" then
      input:fail(first_line, "this file is a backup; make a new cluster from it with kvserver --restore")
    end
    seen[lower], count, has_others = true, count + 1, has_others or not IS_USED[lower] and not HISTORY[lower]
    is_record = is_record and is_record_field(lower)
    if count > FIELDS_SEEN_MAX then return "json" end
  end
  local has_value <const>, is_one_line <const> = seen.value or seen.value_base64, stream.line == first_line
  local origin <const> = seen.key and origin_of(seen)
  if (origin == "consul" or origin == "etcd") and (has_value or is_record) then return "jsonl" end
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
