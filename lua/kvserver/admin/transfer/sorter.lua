--- Sorts more strings than fit into memory, in byte order.
--
--     local sorted <close> = sorter.open()
--     sorted:add "b"
--     sorted:add "a"
--     for text in sorted:each() do print(text) end
--
-- The strings go to a temporary file in sorted runs, which `each` merges. So each string is written and read once.
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"

local M = {}

--- The memory for the strings of one run.
M.RUN_BYTES = 8 << 20

local STRING_BYTES <const> = 48 -- the memory of a string in a list, without its text
local CHUNK_BYTES <const> = 16 << 10 -- the part of each run that is in memory during the merge
local RECORD <const> = "<s4"

local Sorter = {}
Sorter.__index = Sorter

--- Creates an empty sorter.
-- @return the sorter, a `<close>` value
function M.open()
  return setmetatable({ file = spool.open(), file_bytes = 0, runs = {}, list = {}, bytes = 0, is_sorted = true },
    Sorter)
end

function Sorter:__close()
  local _ <close> = self.file
end

-- Moves the strings from memory to the file. A run is the list of the sizes of its chunks, and its `offset`.
local function write_run(self)
  local list <const>, run <const>, chunk, bytes = self.list, { offset = self.file_bytes }, {}, 0
  if not self.is_sorted then table.sort(list) end
  for i, text in ipairs(list) do
    local record <const> = RECORD:pack(text)
    chunk[#chunk + 1], bytes = record, bytes + #record
    if bytes >= CHUNK_BYTES or i == #list then
      self.file:write(table.concat(chunk))
      run[#run + 1], self.file_bytes, chunk, bytes = bytes, self.file_bytes + bytes, {}, 0
    end
  end
  self.runs[#self.runs + 1], self.list, self.bytes, self.is_sorted = run, {}, 0, true
end

--- Adds a string.
-- @tparam string text
function Sorter:add(text)
  local list <const> = self.list
  self.is_sorted = self.is_sorted and (list[#list] or "") <= text
  list[#list + 1], self.bytes = text, self.bytes + #text + STRING_BYTES
  if self.bytes >= M.RUN_BYTES then write_run(self) end
end

-- Returns an iterator over the strings of a run.
local function read_run(stream, run)
  local offset, chunks, chunk, at = run.offset, 0, "", 1
  return function()
    if at > #chunk then
      if chunks == #run then return nil end
      task.yield()
      chunks = chunks + 1
      assert(stream:seek("set", offset))
      chunk, at, offset = assert(stream:read(run[chunks])), 1, offset + run[chunks]
    end
    local text <const>, following <const> = RECORD:unpack(chunk, at)
    at = following
    return text
  end
end

-- Returns an iterator that merges the runs from `first` to `last`.
local function merge(stream, runs, first, last)
  if first == last then return read_run(stream, runs[first]) end
  local middle <const> = (first + last) // 2
  local next_left <const>, next_right <const> = merge(stream, runs, first, middle),
    merge(stream, runs, middle + 1, last)
  local left, right = next_left(), next_right()
  return function()
    local least <const> = left and (not right or left <= right) and left or right
    if least == left then left = next_left() else right = next_right() end
    return least
  end
end

--- Returns an iterator over the sorted strings. Add no strings afterwards.
-- @treturn function
function Sorter:each()
  write_run(self)
  return merge(self.file:rewind(), self.runs, 1, #self.runs)
end

return M
