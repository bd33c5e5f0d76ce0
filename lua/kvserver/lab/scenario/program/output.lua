--- The output of a program. It goes to the recording line by line, and to a file of the report as it is.
local arguments = require "kvserver.base.arguments"
local excerpt = require "kvserver.scenario.program.excerpt"
local files = require "kvserver.base.files"
local texts = require "kvserver.base.texts"

local M = {}

local Output = {}
Output.__index = Output

local KEPT_BYTES <const> = 1 << 20
local FILE_BYTES_MAX <const> = 64 << 20
local RECORDED_LINES_MAX <const> = 20000
local LINE_BYTES_MAX <const> = 1000

--- Creates an empty output.
-- @param world
-- @tparam string name the name of the program
-- @tparam ?string path the file
-- @return the output
function M.new(world, name, path)
  return setmetatable({
    world = world, name = name, path = path, pieces = {}, kept_bytes = 0, bytes = 0, lines_count = 0,
    unfinished = { stdout = "", stderr = "" },
  }, Output)
end

local function shown(line)
  return texts.terminal(texts.short((line:gsub("\r$", "")), LINE_BYTES_MAX, LINE_BYTES_MAX), true)
end

local function record(self, stream, line)
  self.lines_count = self.lines_count + 1
  if self.lines_count > RECORDED_LINES_MAX then return end
  if self.lines_count == RECORDED_LINES_MAX then line = ("(further lines are only in %s.log)"):format(self.name) end
  self.world:note("output", { client = self.name, stream = stream, text = shown(line) })
end

local function record_lines(self, stream, bytes)
  local text <const>, from = self.unfinished[stream] .. bytes, 1
  for last in text:gmatch "()\n" do
    record(self, stream, text:sub(from, last - 1))
    from = last + 1
  end
  self.unfinished[stream] = text:sub(from, from + LINE_BYTES_MAX)
end

local function append_to_file(self, bytes)
  local is_wanted <const> = self.path and not self.has_write_error and self.bytes <= FILE_BYTES_MAX
  self.bytes = self.bytes + #bytes
  if not is_wanted then return end
  local ending <const> = self.bytes > FILE_BYTES_MAX and "\n(the rest of the output is left out)\n" or ""
  local ok <const>, why <const> = pcall(files.write, self.path, bytes .. ending, "ab")
  self.has_write_error = not ok
  if not ok then arguments.warn("the report lacks output of a program: " .. why) end
end

--- Adds what the program has written.
-- @tparam string stream "stdout" or "stderr"
-- @tparam ?string bytes nil at the end of the stream
function Output:add(stream, bytes)
  if not bytes then return self.unfinished[stream] ~= "" and record_lines(self, stream, "\n") end
  append_to_file(self, bytes)
  if self.lines_count < RECORDED_LINES_MAX then record_lines(self, stream, bytes) end
  table.insert(self.pieces, bytes)
  self.kept_bytes = self.kept_bytes + #bytes
  if self.kept_bytes > 2 * KEPT_BYTES then self.pieces, self.kept_bytes = { self:text() }, KEPT_BYTES end
end

--- Returns the last megabyte of both streams, in the order of arrival.
-- @treturn string
function Output:text()
  return table.concat(self.pieces):sub(-KEPT_BYTES)
end

--- Returns what matters in the output of a program that has failed, in a form that is safe for a terminal.
-- @treturn table see kvserver.scenario.program.excerpt
function Output:excerpt()
  local lines <const> = {}
  for line in self:text():gsub("\27%[[%d;]*m", ""):gmatch "[^\n]+" do
    if line:find "%S" then lines[#lines + 1] = line:sub(1, 2 * LINE_BYTES_MAX):gsub("\r$", "") end
  end
  local found <const> = excerpt.of(lines)
  for i, line in ipairs(found.lines) do found.lines[i] = shown(line) end
  for i, name in ipairs(found.tests or {}) do found.tests[i] = shown(name) end
  found.crash = found.crash and shown(found.crash)
  return found
end

return M
