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
--     entry      function(key, value, flags, count) -> the text of one key; `count` includes this key. If the result is
--                nil, the export starts again in the format `fallback`. A second result is a warning about the key
--     last       function(count) -> the text at the end
--     has_flags  true: an export contains Consul's flags
local csv = require "kvserver.admin.transfer.csv"
local env = require "kvserver.admin.transfer.env"
local json_formats = require "kvserver.admin.transfer.json_formats"

local M = {}

local LINES_SEEN_MAX <const> = 100 -- not counting comments and empty lines
local NODE_ERROR <const>, PAGE <const> = '^%s*{%s*"ok":%s*false,%s*"err_code":', "^%s*<[%a!?]"

--- Maps the name of each format to the format.
M.by_name = {
  jsonl = json_formats.jsonl, json = json_formats.json, consul = json_formats.consul, etcd = json_formats.etcd,
  csv = csv, env = env,
}

--- Recognizes the format from the content of a file. Raises an error if that fails, or if the file is not text.
-- Sets the field `is_format_guessed` of the source, so that the reader can check the guess against the whole file.
-- @param input a source of kvserver.admin.transfer.source
-- @tparam[opt] string given the format that the user has named
-- @treturn string the name of the format
function M.recognize(input, given)
  -- Only the first line with text is tested, because the binary keys in a CSV export have NULs.
  if (input.head:match "[^\r\n][^\n]*" or ""):find("\0", 1, true) then input:fail(1, "not UTF-8 text") end
  -- The first key of a .env file can look like a comment in JSON (//a).
  local begins_as_env <const> = env.assignment(input.head:match "^[^%s=]*=?") ~= nil
  -- A failed download must not pass as a table of keys, or as CSV with a title.
  if not begins_as_env and (input.head:find(NODE_ERROR, input.start + 1) or input.head:find(PAGE, input.start + 1)) then
    input:fail(1, "expected keys, but this is an error response or a web page; download the file again")
  end
  input.is_format_guessed = not given
  local name <const> = given or not begins_as_env and json_formats.recognize(input)
  if name then return name end
  local count, first, first_text, has_assignment = 0, nil, "", false
  for text, line in input:lines() do
    if text:find "^%s*[^%s#]" then
      count = count + 1
      if not first then first, first_text = line, text end
      if env.assignment(text) then
        -- A quoted value can contain any lines, also one that looks like a header.
        if text:find "['\"]" then return "env" end
        has_assignment = true -- or a line above the header of CSV, such as sep=;
      elseif csv.header(text) then
        return "csv"
      end
    end
    if count == LINES_SEEN_MAX then break end
  end
  if has_assignment then return "env" end
  input:check_utf8(first, first_text)
  input:fail(first or 1, "unknown format; expected JSON, NAME=VALUE, or CSV with the header key,value")
end

return M
