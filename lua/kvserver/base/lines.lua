--- Reads lines from a libuv stream. While a task waits for a line, the event loop continues.
--
--     local input <const> = lines.open(pipe, 65536)
--     for line in input.next, input do print(line) end
--     if input.too_long then print "a line had more than 65536 bytes" end
local program = require "kvserver.program"
local script_file = require "kvserver.base.script_file"
local task = require "kvserver.task"
local uv = require "luv"

local M = {}

local STDIN <const> = 0

local Lines = {}
Lines.__index = Lines

--- Waits for the next line.
-- @treturn ?string the line without its line end; nil after the last line, or if the next line is longer than
-- `bytes_max`
function Lines:next()
  while true do
    local finish <const> = self.text:find("\n", 1, true)
    self.too_long = (finish or #self.text + 1) > self.bytes_max + 1
    if self.too_long then return nil end
    if finish or self.ended then
      local line <const> = self.text:sub(1, (finish or 0) - 1)
      self.text = self.text:sub((finish or #self.text) + 1)
      return (finish or line ~= "") and line or nil
    end
    local more <const> = task.event()
    self.stream:read_start(function(_, data)
      self.stream:read_stop()
      self.text, self.ended = self.text .. (data or ""), data == nil
      more:set()
    end)
    more:wait()
  end
end

--- Removes the beginning of a line that is too long, so that reading can continue.
-- @tparam integer bytes
-- @treturn string the removed text
function Lines:take(bytes)
  local text <const> = self.text:sub(1, bytes)
  self.text = self.text:sub(bytes + 1)
  return text
end

--- Creates a line reader for a stream.
-- @param stream a luv handle for a pipe or terminal
-- @tparam[opt] integer bytes_max the maximum length of a line (default: no limit)
-- @return an object with `next()` and `too_long` (true if the last line was longer than `bytes_max`)
function M.open(stream, bytes_max)
  bytes_max = bytes_max or math.maxinteger - 1
  return setmetatable({ stream = stream, bytes_max = bytes_max, text = "", ended = false }, Lines)
end

--- Opens the terminal on standard input. libuv makes its descriptor non-blocking and closes it in programs that this
-- process starts, so it gets a copy.
-- @return a luv handle
function M.open_terminal()
  return assert(uv.new_tty(assert(program.duplicate(STDIN)), true))
end

local function stdin_reader()
  local kind <const> = uv.guess_handle(STDIN)
  if kind == "tty" then return M.open(M.open_terminal()) end
  if kind == "pipe" then
    local pipe <const> = uv.new_pipe(false)
    assert(pipe:open(STDIN))
    return M.open(pipe)
  end
  local next_line <const> = io.lines() -- blocks the event loop, but only for a short time, because it reads a file
  return { next = function() return next_line() end }
end

--- Opens standard input, which can be a terminal, a pipe or a file, to read Lua statements (see
-- kvserver.base.script_file).
-- @return an object with `next()`
function M.open_stdin()
  local reader <const> = stdin_reader()
  return { next = script_file.input_lines(function() return reader:next() end) }
end

return M
