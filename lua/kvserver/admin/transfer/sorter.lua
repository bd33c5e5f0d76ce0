--- Sorts more strings than fit into memory, in byte order.
--
--     local sorted <close> = sorter.open()
--     sorted:add "b"
--     sorted:add "a"
--     for text in sorted:each() do print(text) end
--
-- `add` only appends to a temporary file, because many imports need no sorting. `each` cuts this file into runs that
-- fit into memory, sorts each run into a second file, and merges the runs.
local files = require "kvserver.base.files"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"

local M = {}

--- The size of a run in the file.
M.RUN_BYTES = 1 << 20

local CHUNK_BYTES <const> = 8 << 10 -- the part of each run that is in memory during the merge
local pack <const>, unpack <const> = string.pack, string.unpack

local Sorter = {}
Sorter.__index = Sorter

--- Creates an empty sorter.
-- @return the sorter, a `<close>` value
function M.open()
  return setmetatable({ added = spool.open(), bytes = 0, starts = { 0 } }, Sorter)
end

function Sorter:__close()
  local _ <close> = self.added
  local _ <close> = self.sorted
end

--- Adds a string.
-- @tparam string text
function Sorter:add(text)
  local record <const>, starts <const> = pack("<s4", text), self.starts
  if self.bytes - starts[#starts] >= M.RUN_BYTES then starts[#starts + 1] = self.bytes end
  self.added:write(record)
  self.bytes = self.bytes + #record
end

-- Returns an iterator over the strings between two offsets of a file.
local function read_run(file, offset, stop)
  local chunk, at = "", 1
  return function()
    while at + 3 > #chunk or at + 3 + unpack("<I4", chunk, at) > #chunk do
      if offset == stop then return nil end
      task.yield()
      files.seek(file.stream, file.name, "set", offset)
      local more <const> = assert(file:read(math.min(math.max(CHUNK_BYTES, #chunk - at), stop - offset)))
      chunk, at, offset = chunk:sub(at) .. more, 1, offset + #more
    end
    local text <const>, following <const> = unpack("<s4", chunk, at)
    at = following
    return text
  end
end

-- Returns an iterator that merges the runs from `first` to `last`.
local function merge(file, starts, first, last)
  if first == last then return read_run(file, starts[first], starts[first + 1]) end
  local middle <const> = (first + last) // 2
  local next_left <const>, next_right <const> = merge(file, starts, first, middle),
    merge(file, starts, middle + 1, last)
  local left, right = next_left(), next_right()
  return function()
    local least <const> = left and (not right or left <= right) and left or right
    if least == left then left = next_left() else right = next_right() end
    return least
  end
end

--- Returns an iterator over the sorted strings. Call this function only once, after the last `add`.
-- @treturn function
function Sorter:each()
  local starts <const> = self.starts
  self.added:rewind()
  starts[#starts + 1], self.sorted = self.bytes, spool.open()
  for run = 1, #starts - 1 do
    local list <const>, count = {}, 0
    for text in read_run(self.added, starts[run], starts[run + 1]) do
      count = count + 1
      list[count] = text
    end
    table.sort(list)
    for i = 1, count do list[i] = pack("<s4", list[i]) end
    self.sorted:write(table.concat(list))
  end
  self.sorted:rewind()
  return merge(self.sorted, starts, 1, #starts - 1)
end

return M
