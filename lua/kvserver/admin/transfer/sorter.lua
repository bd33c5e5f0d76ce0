--- Sorts more strings than fit into memory, in byte order.
--
--     local sorted <close> = sorter.open()
--     sorted:add "b"
--     sorted:add "a"
--     for text in sorted:each() do print(text) end
--
-- src/script/bindings/transfer/sorter.h does the work; this module gives it a temporary file.
local files = require "kvserver.base.files"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local transfer = require "kvserver.transfer"

local M = {}

--- The size of a run in the file.
M.RUN_BYTES = 1 << 20

local Sorter = {}
Sorter.__index = Sorter

--- Creates an empty sorter.
-- @return the sorter, a `<close>` value. Its field `core` is the sorter of kvserver.transfer
function M.open()
  local file <const>, is_written = spool.open(), false
  local function read(offset, bytes)
    task.yield()
    if not is_written then file:rewind() end -- reports a failed write
    is_written = true
    files.seek(file.stream, file.name, "set", offset)
    return file:read(bytes) or ""
  end
  local core <const> = transfer.sorter(M.RUN_BYTES, function(run) file:write(run) end, read)
  return setmetatable({ file = file, core = core }, Sorter)
end

function Sorter:__close()
  local _ <close> = self.file
  self.core:close()
end

--- Adds a string.
-- @tparam string text
function Sorter:add(text)
  self.core:add(text)
end

--- Returns an iterator over the sorted strings. Call this function only once, after the last `add`.
-- @treturn function
function Sorter:each()
  local core <const> = self.core
  return function() return core:take() end
end

return M
