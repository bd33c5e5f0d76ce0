--- Holds any number of texts until all of them are there. Only a large amount needs a temporary file.
--
--     local held <close> = queue.new()
--     held:push "a page"
--     for text in held:texts() do print(text) end
--
-- Errors are raised as strings.
local spool = require "kvserver.admin.transfer.spool"

local M = {}

local MEMORY_BYTES_MAX <const> = 8 << 20

local Queue = {}
Queue.__index = Queue

--- Creates an empty queue.
-- @return the queue, a `<close>` value
function M.new()
  return setmetatable({ in_memory = {}, bytes = 0, sizes_in_file = {} }, Queue)
end

--- Appends a text.
-- @tparam string text
function Queue:push(text)
  self.bytes = self.bytes + #text
  if self.bytes <= MEMORY_BYTES_MAX then return table.insert(self.in_memory, text) end
  self.file = self.file or spool.open()
  self.file:write(text)
  table.insert(self.sizes_in_file, #text)
end

--- Returns the texts in their order. Call it after the last `push`.
-- @treturn function an iterator
function Queue:texts()
  if self.file then self.file:rewind() end
  local at = 0
  return function()
    at = at + 1
    local size <const> = self.sizes_in_file[at - #self.in_memory]
    if not size then return self.in_memory[at] end
    if size == 0 then return "" end
    local text <const> = self.file:read(size)
    if not text or #text < size then error(self.file.name .. ": the file is cut short", 0) end
    return text
  end
end

--- Removes all texts.
function Queue:clear()
  if self.sizes_in_file[1] then self.file:clear() end
  self.in_memory, self.bytes, self.sizes_in_file = {}, 0, {}
end

function Queue:__close()
  local _ <close> = self.file
end

return M
