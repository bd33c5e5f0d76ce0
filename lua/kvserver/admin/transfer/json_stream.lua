--- Reads a JSON file of any size. The caller walks through the outer arrays and objects, and gets the values in them
-- one by one, as kvserver.jsonreader returns them.
--
--     local stream <const> = json_stream.open(input)
--     for line in stream:items() do print(line, stream:value().key) end
--
-- Between these values, the file can have comments (#, // or /* */), and a comma before the closing bracket. Besides
-- `entries`, a stream has these methods, which are written in C:
--
--     line()         the number of the current line
--     peek()         skips white space and comments, and returns the next byte; nil at the end of the file
--     skip_comma()   skips a comma, if one follows
--     value()        reads the value at the position that `peek` or an iterator has found
--     record()       the same for an object with a key and a value (src/script/bindings/transfer/json_record.h). Reads
--                    and returns nothing if the value is no object
--     value_text()   the text of the value that has just been read, as it is written
--     items()        an iterator over an array, which returns the line of each item
--     fields()       an iterator over an object, which returns each name, its line, and the first byte of its value
--     sequence()     like `items`, for the rest of the file; commas between its values are optional
--
-- In each step of an iterator, the caller must read the value.
local json = require "kvserver.json"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"

local M = {}

--- The first bytes of an array and of an object, as `peek` returns them.
M.ARRAY, M.OBJECT = string.byte("[{", 1, -1)

local Stream <const> = transfer.json_stream_methods

--- Begins to read a file from its start.
-- @param input a source of kvserver.admin.transfer.source
-- @return the stream
function M.open(input)
  input:rewind()
  return transfer.json_stream(input)
end

--- Walks through a response to GET /v1/kv?recurse.
-- @param[opt] records a sorter of kvserver.transfer. Most entries then go there as by transfer.add_stored, and the
--   iterator returns only the others, among them the first
-- @treturn function an iterator that returns a key and its value; then its flags, `created` and `modified`, as digits;
--   then the session that holds the key, if there is one
function Stream:entries(records)
  local next_item <const>, next_usual <const> = self:items(), self:usual_entries(records)
  return function()
    local key <const>, value, flags, created, modified = next_usual()
    if key then return key, value, flags, created, modified end
    if not next_item() then return nil end
    local entry <const> = self:value()
    value = entry.Value ~= json.null and types.base64_decode(entry.Value) or ""
    return entry.Key, value, entry.Flags, entry.CreateIndex, entry.ModifyIndex, entry.Session
  end
end

return M
