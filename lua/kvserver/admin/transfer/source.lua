--- The input of an import: a file that can be read several times, in blocks or in lines, without its byte order mark.
--
--     local input <close> = source.open "keys.csv"
--     for text, number, ending in input:lines() do print(number, text) end
--
-- The content of a pipe is copied to a temporary file first. Errors are raised as strings.
local arguments = require "kvserver.base.arguments"
local progress = require "kvserver.base.progress"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

--- The maximum size of a line or a record. It fits the largest value, even if JSON escapes each byte.
M.RECORD_BYTES_MAX = 100 << 20

local BYTE_ORDER_MARK <const> = "\xEF\xBB\xBF"
local CR <const> = 13

local Source = {}
Source.__index = Source

--- Reads from an open Lua file. The caller closes this file.
-- @param stream
-- @tparam string name the name for messages
-- @return the source. Its field `head` has the first block
function M.of(stream, name)
  local self <const> = setmetatable({ stream = stream, name = name, start = 0, noted = {} }, Source)
  self.bytes = stream:seek "end"
  self:rewind()
  self.head = self:block() or ""
  if self.head:sub(1, #BYTE_ORDER_MARK) == BYTE_ORDER_MARK then self.start = #BYTE_ORDER_MARK end
  -- Such a file would be one line, and could pass as a comment or a header without any keys.
  if self.head:find "\r." and not self.head:find("\n", 1, true) then
    self:fail(1, "the lines end with CR alone; expected LF or CRLF")
  end
  self:rewind()
  return self
end

local function copy(stream, name, file)
  local line <close> = progress.open()
  for blocks = 1, math.maxinteger do
    local block <const>, why = stream:read(spool.BLOCK_BYTES)
    if why then error(("%s: %s"):format(name, why), 0) end
    if not block then return file:rewind() end
    file:write(block)
    line:show("read %.1f MB", blocks * spool.BLOCK_BYTES / 1e6)
  end
end

--- Opens a file or a pipe.
-- @tparam string path "-" is standard input
-- @return the source, a `<close>` value
function M.open(path)
  local name <const>, stream, why = path == "-" and "stdin" or path, io.stdin, nil
  if path ~= "-" then stream, why = io.open(path, "rb") end
  if not stream then error(why, 0) end
  local owned = stream
  if path == "-" or (uv.fs_stat(path) or {}).type ~= "file" then
    local _ <close> = path ~= "-" and stream or nil
    owned = spool.open()
    stream = copy(stream, name, owned)
  end
  local self <const> = M.of(stream, name)
  self.owned = owned
  return self
end

function Source:__close()
  local _ <close> = self.owned
end

--- Continues at the beginning of the file.
function Source:rewind()
  self.stream:seek("set", self.start)
end

--- Reads the next bytes. Lets other tasks run, and tells the field `on_block`, if it is set, how far the file is read.
-- @tparam[opt] integer bytes at least this many, unless the file ends
-- @treturn ?string nil at the end of the file
function Source:block(bytes)
  task.yield()
  local block <const>, why = self.stream:read(math.max(bytes or 0, spool.BLOCK_BYTES))
  if why then error(("%s: %s"):format(self.name, why), 0) end
  if block and self.on_block then self.on_block(self.stream:seek() / self.bytes) end
  return block
end

--- Raises an error about a line of the file.
-- @tparam integer line
-- @tparam string format
-- @param ... the arguments of string.format
function Source:fail(line, format, ...)
  error(("%s: line %d: %s"):format(self.name, line, format:format(...)), 0)
end

--- Tells the user about a part of the file that has no effect. The same text is printed only for its first line.
-- @tparam integer line
-- @tparam string text
function Source:note(line, text)
  if self.noted[text] then return end
  self.noted[text] = true
  arguments.warn(texts.terminal(("%s: line %d: %s"):format(self.name, line, text)))
end

--- Raises an error unless a text of this line is UTF-8.
-- @tparam integer line
-- @tparam string text
function Source:check_utf8(line, text)
  if not types.utf8_valid(text) then self:fail(line, "not UTF-8 text") end
end

--- Reads the file from its beginning, line by line. If the last line has no end, the field `open_line` gets its number.
-- @treturn function an iterator that returns the text of a line, its number, and its line end
function Source:lines()
  self:rewind()
  local buffer, at, number = "", 1, 0
  return function()
    local stop = buffer:find("\n", at, true)
    while not stop do
      if #buffer - at > M.RECORD_BYTES_MAX then self:fail(number + 1, "the line is longer than 100 MiB") end
      local block <const> = self:block(#buffer - at)
      if not block and at > #buffer then return nil end
      if not block then self.open_line = number + 1 end
      buffer, at = buffer:sub(at) .. (block or "\n"), 1
      stop = buffer:find("\n", at, true)
    end
    local first <const>, last = at, stop - 1
    while last >= first and buffer:byte(last) == CR do last = last - 1 end
    at, number = stop + 1, number + 1
    return buffer:sub(first, last), number, last == stop - 1 and "\n" or buffer:sub(last + 1, stop)
  end
end

return M
