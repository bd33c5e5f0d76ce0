--- The input of an import: a file that can be read several times, in blocks or in lines, without its byte order mark.
--
--     local input <close> = source.open "keys.csv"
--     for text, number in input:lines() do print(number, text) end
--
-- The content of a pipe is copied to a temporary file first. Errors are raised as strings.
local arguments = require "kvserver.base.arguments"
local files = require "kvserver.base.files"
local progress = require "kvserver.base.progress"
local spool = require "kvserver.admin.transfer.spool"
local task = require "kvserver.task"
local texts = require "kvserver.base.texts"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"
local uv = require "luv"

local M = {}

--- The largest value that a node can be configured to accept.
M.VALUE_BYTES_MAX = transfer.VALUE_BYTES_MAX

--- The message for a file in another encoding, or a binary file.
M.NOT_TEXT = "not UTF-8 text; save the file as plain text in UTF-8, and a spreadsheet as CSV"

local LINE_BYTES_MAX <const> = 65 << 20 -- fits the largest value in a .env file, even if each byte is escaped
local PIECES_MAX <const> = 4096
local BYTE_ORDER_MARK <const> = "\xEF\xBB\xBF"
local STEP_BYTES_MAX <const> = 4 << 20

local Source = {}
Source.__index = Source

--- Reads from an open Lua file. The caller closes this file.
-- @param stream
-- @tparam string name the name for messages
-- @return the source. Its field `head` has the first block. The caller can set `named_format`, the format that the user
--   has named; `ignores_ttl`, which accepts keys with leases; and `prunes`, if the import removes other keys
function M.of(stream, name)
  local self <const> = setmetatable({ stream = stream, name = name, start = 0, noted = {} }, Source)
  self.bytes = files.seek(stream, name, "end")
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
    local block <const> = files.read(stream, name, spool.BLOCK_BYTES)
    if not block then return file:rewind() end
    file:write(block)
    line:show("read %.1f MB", blocks * spool.BLOCK_BYTES / 1e6)
  end
end

--- Opens a file or a pipe. A pipe without bytes is an error, because its writer may have failed.
-- @tparam string path "-" is standard input
-- @return the source, a `<close>` value
function M.open(path)
  local name <const>, stream, why = path == "-" and "stdin" or path, io.stdin, nil
  if path ~= "-" then stream, why = io.open(path, "rb") end
  if not stream then error(why, 0) end
  local owned, kind <const> = stream, (path == "-" and uv.fs_fstat(0) or files.stat(path) or {}).type
  if path == "-" or kind ~= "file" then
    local _ <close> = path ~= "-" and stream or nil
    owned = spool.open()
    stream = copy(stream, name, owned)
  end
  local self <const> = M.of(stream, name)
  self.owned = owned
  if self.bytes == 0 and (kind == "fifo" or kind == "socket") then
    local _ <close> = self
    error(name .. ": the pipe is empty, so its writer may have failed; to allow no keys, import a regular file", 0)
  end
  return self
end

function Source:__close()
  local _ <close> = self.owned
end

--- Continues at the beginning of the file.
function Source:rewind()
  files.seek(self.stream, self.name, "set", self.start)
end

--- Lets other tasks run.
function Source.pause()
  task.yield()
end

--- Reads the next bytes. Lets other tasks run, and tells the field `on_block`, if it is set, how far the file is read.
-- @tparam[opt] integer bytes at least this many, unless the file ends
-- @treturn ?string nil at the end of the file
function Source:block(bytes)
  task.yield()
  local block <const> = files.read(self.stream, self.name, math.max(bytes or 0, spool.BLOCK_BYTES))
  if block and self.on_block then self.on_block(files.seek(self.stream, self.name) / self.bytes) end
  return block
end

--- Appends the next bytes to the unread part of a text. A long part doubles, so that its reader needs few attempts.
-- @tparam string text the bytes before the position of the file
-- @tparam integer at where their unread part begins
-- @treturn ?string nil at the end of the file
function Source:extend(text, at)
  local pending <const> = #text - at
  if pending > STEP_BYTES_MAX then collectgarbage() end -- the previous copy of the text
  local block <const> = self:block(math.min(pending, STEP_BYTES_MAX))
  return block and (at == 1 and text or text:sub(at)) .. block
end

--- Raises an error about a line of the file.
-- @tparam integer line
-- @tparam string format
-- @param ... the arguments of string.format
function Source:fail(line, format, ...)
  error(("%s: line %d: %s"):format(self.name, line, format:format(...)), 0)
end

--- Raises an error about a text that has several readings, unless the user has chosen one by naming this format.
-- @tparam integer line
-- @tparam string format the name of the format
-- @tparam string text the doubt, and how to remove it from the file
-- @tparam string reading what the format does, such as "to keep the backslash"
function Source:doubt(line, format, text, reading)
  if self.named_format ~= format then self:fail(line, "%s, or pass --format %s %s", text, format, reading) end
end

--- Raises an error about a key that has a lease or a session, unless the user wants permanent keys.
-- @tparam integer line
-- @tparam ?string lease the value of the field or cell that names the lease or its remaining time
function Source:check_lease(line, lease)
  if self.ignores_ttl or not lease or lease == "" or lease == "0" then return end
  self:fail(line, "the key has a lease or a session, which an import cannot restore; remove the key, give it a ttl_ms, "
    .. "or pass --no-ttl to make it permanent")
end

--- Raises an error if no node accepts a value of this size.
-- @tparam integer line
-- @tparam integer bytes
function Source:check_size(line, bytes)
  if bytes > M.VALUE_BYTES_MAX then self:fail(line, "the value is larger than 16 MiB, which no node accepts") end
end

--- Collects a value from many pieces. Its memory depends only on the size of the value.
-- @treturn function adds a piece, and returns the size of the value so far
-- @treturn function returns the value
function M.collector()
  local joined, pieces, count, bytes = nil, {}, 0, 0
  local function add(piece)
    count, bytes = count + 1, bytes + #piece
    pieces[count] = piece
    if count == PIECES_MAX then
      joined = joined or {}
      joined[#joined + 1], pieces, count = table.concat(pieces), {}, 0
    end
    return bytes
  end
  return add, function()
    if not joined then return table.concat(pieces) end
    return table.concat(table.move(pieces, 1, count, #joined + 1, joined))
  end
end

--- Tells the user about a part of the file that is no key and no value. Prints each text only once.
-- @tparam integer line
-- @tparam string text
function Source:note(line, text)
  if self.noted[text] then return end
  self.noted[text] = true
  arguments.warn(texts.terminal(("%s: line %d: %s"):format(self.name, line, text)))
end

--- Raises the error about a line that is not UTF-8.
-- @tparam integer line
function Source:refuse_encoding(line)
  self:fail(line, "%s", M.NOT_TEXT)
end

--- Raises an error unless a text of this line is UTF-8.
-- @tparam integer line
-- @tparam string text
function Source:check_utf8(line, text)
  if not types.utf8_valid(text) then self:refuse_encoding(line) end
end

-- Reads a line that has begun `bytes` before the position of the file, and is longer than a block. Finds its end first,
-- so that a file without line ends never fills the memory. Returns the line without its LF.
local function read_long_line(self, number, bytes)
  local start <const>, stop = files.seek(self.stream, self.name) - bytes, nil
  while not stop do
    local block <const> = self:block()
    if not block then
      self.open_line = number
      break
    end
    stop = block:find("\n", 1, true)
    bytes = bytes + (stop and stop - 1 or #block)
    if bytes > LINE_BYTES_MAX then self:fail(number, "the line is longer than any key with its value") end
  end
  collectgarbage() -- the previous line can be as long
  files.seek(self.stream, self.name, "set", start)
  local text <const> = self:block(bytes)
  files.seek(self.stream, self.name, "set", start + bytes + 1)
  return text
end

--- Reads to the end of a line. If the last line has no end, the field `open_line` gets its number.
-- @tparam string text the bytes before the position of the file
-- @tparam integer at where the line begins in them
-- @tparam integer number the number of the line
-- @treturn ?string the line, and possibly its LF and more of the file; nil at the end of the file
function Source:complete_line(text, at, number)
  text = text:sub(at)
  while #text <= spool.BLOCK_BYTES do
    local block <const> = self:block()
    if not block and text == "" then return nil end
    if not block then
      self.open_line = number
      return text
    end
    text = text .. block
    if block:find("\n", 1, true) then return text end
  end
  return read_long_line(self, number, #text)
end

--- Reads the file from its beginning, line by line.
-- @return an iterator that returns the text of a line without its end, and its number. The readers of kvserver.transfer
--   can continue it
function Source:lines()
  self:rewind()
  return transfer.lines(self)
end

return M
