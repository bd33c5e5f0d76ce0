--- Reads a JSON file of any size. The caller walks through the outer arrays and objects, and gets the values in them
-- one by one, as kvserver.jsonreader returns them.
--
--     local stream <const> = json_stream.open(input)
--     for line in stream:items() do print(line, stream:value().key) end
--
-- Between these values, the file can have comments (#, // or /* */), and a comma before the closing bracket. A
-- stream has these methods, which are written in C:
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
--     usual_entries(records)   the fast path of kvserver.admin.transfer.entries
--
-- In each step of an iterator, the caller must read the value.
local transfer = require "kvserver.transfer"

local M = {}

--- The first bytes of an array and of an object, as `peek` returns them.
M.ARRAY, M.OBJECT = string.byte("[{", 1, -1)

--- Begins to read a file from its start.
-- @param input a source of kvserver.admin.transfer.source
-- @return the stream
function M.open(input)
  input:rewind()
  return transfer.json_stream(input)
end

return M
