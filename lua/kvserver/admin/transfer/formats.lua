--- The formats of imports and exports, and how an import recognizes them.
--
--     local name <const> = formats.recognize(input)   --> "csv"
--     formats.by_name[name].read(input, function(line, key, value) print(line, key, value) end)
--
-- A format is a table with these fields. Only `read` is required. Keys are spellings (kvserver.base.spelling).
--
--     read       function(input, emit): reads a source (kvserver.admin.transfer.source), and calls emit(line, key,
--                value, flags, ttl_ms) for each key. The last two are strings, or nil. Raises an error that names the
--                line
--     first      the text at the beginning of an export
--     entry      function(key, value, flags, ttl_ms, count, is_stripped) -> the text of one key; `count` includes this
--                key, and `is_stripped` tells that its prefix is removed. A second result is a warning about other
--                programs that read the file. Raises an error if the format cannot express the key or the value. If the
--                key needs a further column, the results are nil and the format with this column, in which the export
--                starts again
--     last       function(count) -> the text at the end
--     has_flags, has_ttl   true: an export contains Consul's flags; the TTLs
--     has_unique_keys      true: a repeated key is an error, even with the same value
local csv = require "kvserver.admin.transfer.csv"
local csv_writer = require "kvserver.admin.transfer.csv_writer"
local env = require "kvserver.admin.transfer.env"
local json = require "kvserver.json"
local json_formats = require "kvserver.admin.transfer.json_formats"
local source = require "kvserver.admin.transfer.source"
local transfer = require "kvserver.transfer"

local M = {}

local LINES_SEEN_MAX <const> = 100 -- not counting comments and empty lines
local NODE_ERROR <const>, PAGE <const> = '^%s*{%s*"ok":%s*false,%s*"err_code":', "^%s*<[%a!?]"
local NODE_LISTING <const> = '^%s*{%s*"ok":%s*true,%s*"entries":%s*%['
local ETCD_ERROR_FIELDS <const> = { error = true, message = true, code = true, details = true }
local ERROR_BYTES_MAX <const> = 4096
local INI_START_BYTES <const> = 4096
local INI_SECTION <const> = '%f[^\0\n]%[%a[%w _.:"-]*%]%f[\0\r\n]'

--- Maps the name of each format to the format.
M.by_name = {
  jsonl = json_formats.jsonl, json = json_formats.json, tree = json_formats.tree, consul = json_formats.consul,
  etcd = json_formats.etcd, env = env.dotenv, sh = env.sh,
  csv = { read = csv.read, first = csv_writer.first, entry = csv_writer.entry, has_flags = true, has_ttl = true },
}

-- Returns the object in a file if it has the form of an error of etcd, and its code does not mean success.
local function etcd_error(input)
  local body <const> = input.bytes <= ERROR_BYTES_MAX and json.decode(input.head:sub(input.start + 1))
  if type(body) ~= "table" or not math.type(body.code) or type(body.message or body.error) ~= "string" then
    return nil
  end
  for name in pairs(body) do
    if not ETCD_ERROR_FIELDS[name] then return nil end
  end
  return (body.error or body.code ~= 0 and body.code // 100 ~= 2) and body or nil
end

-- A saved response must not pass as a table of keys, as a tree, or as CSV with a title.
local function refuse_responses(input, given)
  local head <const>, start <const>, failure <const> = input.head, input.start + 1, etcd_error(input)
  if head:find(NODE_ERROR, start) or head:find(PAGE, start) or failure and failure.error then
    input:fail(1, "expected keys, but this is an error response or a web page; download the file again")
  elseif failure and (input.prunes or given ~= "json" and given ~= "tree") then
    input:fail(1, "expected keys, but this is an error response, or looks like one; download the file again, or if "
      .. "these are keys, %s", input.prunes and "put the code in double quotes" or "pass --format json")
  elseif head:find(NODE_LISTING, start) then
    input:fail(1, "this is one page of GET /kv, which can lack keys; use kvctl export, or import the output of "
      .. "jq .entries")
  end
end

local function guess(input, begins_as_env)
  local is_ini <const> = input.head:sub(1, INI_START_BYTES):find(INI_SECTION) -- a section looks like a JSON list
  local name <const> = not (begins_as_env or is_ini) and json_formats.recognize(input)
  if name then return name end
  local count, first, first_text, has_assignment, has_rows, has_section = 0, nil, "", false, false, false
  for text, line in input:lines() do
    if text:find "^%s*[^%s#]" then
      count, has_section = count + 1, has_section or text:find(INI_SECTION)
      if not first then first, first_text = line, text end
      if transfer.is_assignment(text) then
        -- A quoted value can contain any lines, also one that looks like a header.
        if text:find "['\"]" then return "env" end
        has_assignment = true -- or a line above the header of CSV, such as sep=;
      elseif csv.header(text) then
        return "csv"
      elseif count == 2 and first_text:find "^sep=[,;|\t]$" then
        has_rows = true
      end
    end
    if count == LINES_SEEN_MAX then break end
  end
  if has_rows then return "csv" end
  if has_section or first_text:find "^[%w_.-]+:%f[%s\0]" or first_text:find "^%-+%f[%s\0]" then
    input:fail(first, "unknown format; %s cannot be imported, so convert the file to JSON, and pass --format tree if "
      .. "it is nested", has_section and "INI" or "YAML")
  end
  if has_assignment then return "env" end
  input:check_utf8(first, first_text)
  input:fail(first or 1, "unknown format; expected JSON, NAME=VALUE, or CSV whose header names the columns key and "
    .. "value; for CSV, %s", csv.header_advice(first_text))
end

--- Recognizes the format from the content of a file. Raises an error if that fails, or if the file is not text.
-- Sets the fields `format` and `named_format` of the source, so that the reader can check a guess against all the file.
-- @param input a source of kvserver.admin.transfer.source
-- @tparam[opt] string given the format that the user has named
-- @treturn string the name of the format
function M.recognize(input, given)
  -- Only the first line with text is tested, because the binary keys in a CSV export have NULs.
  if (input.head:match "[^\r\n][^\n]*" or ""):find("\0", 1, true) then input:fail(1, "%s", source.NOT_TEXT) end
  -- The first key of a .env file can look like a comment in JSON (//a).
  local begins_as_env <const> = transfer.is_assignment(input.head:match "^[^%s=]*=?")
  if not begins_as_env then refuse_responses(input, given) end
  input.named_format, input.format = given, given or guess(input, begins_as_env)
  return input.format
end

return M
