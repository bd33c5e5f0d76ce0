--- Reads a JSON file of any size. The caller walks through the outer arrays and objects, and gets the values in them
-- one by one, as kvserver.jsonreader returns them.
--
--     local stream <const> = json_stream.open(input)
--     for line in stream:items() do print(line, stream:value().key) end
--
-- Between these values, the file can have comments (#, // or /* */), and a comma before the closing bracket.
local json = require "kvserver.json"
local jsonreader = require "kvserver.jsonreader"
local types = require "kvserver.types"

local M = {}

local byte <const>, read <const>, read_entry <const> = string.byte, jsonreader.read, jsonreader.read_entry
local NEWLINE <const>, CR <const>, SPACE <const>, HASH <const>, SLASH <const> = byte("\n\r #/", 1, -1)
local COMMA <const>, COLON <const>, QUOTE <const> = byte(',:"', 1, -1)
local TAB <const>, STAR <const> = byte("\t*", 1, -1)
local TEXT_BYTES_MAX <const> = 97 << 20 -- fits the largest value, even if JSON escapes each byte
local STEP_BYTES_MAX <const> = 4 << 20

--- The first bytes of an array and of an object, as `peek` returns them.
M.ARRAY, M.OBJECT = byte("[{", 1, -1)

local Stream = {}
Stream.__index = Stream

--- Begins to read a file from its start.
-- @param input a source of kvserver.admin.transfer.source
-- @return the stream. Its field `line` is the number of the current line
function M.open(input)
  input:rewind()
  return setmetatable({ input = input, text = "", at = 1, line = 1 }, Stream)
end

-- Reads more of the file. Returns false at its end.
local function refill(self)
  local pending <const> = #self.text - self.at
  if pending > STEP_BYTES_MAX then collectgarbage() end -- the previous copy of the text
  local block <const> = self.input:block(math.min(pending, STEP_BYTES_MAX))
  if not block then return false end
  self.text, self.at = (self.at == 1 and self.text or self.text:sub(self.at)) .. block, 1
  return true
end

-- Skips the comment that begins with /* at the current position.
local function skip_block_comment(self)
  local line <const>, previous = self.line, nil
  self.at = self.at + 2
  while self.at <= #self.text or refill(self) do
    local found <const> = byte(self.text, self.at)
    self.at = self.at + 1
    if found == NEWLINE then self.line = self.line + 1 end
    if previous == STAR and found == SLASH then return end
    previous = found
  end
  self.input:fail(line, "invalid JSON: the comment that begins here does not end")
end

--- Skips white space and comments.
-- @treturn ?integer the next byte; nil at the end of the file
function Stream:peek()
  local in_comment = false
  while true do
    local found <const> = byte(self.text, self.at)
    if not found then
      if not refill(self) then return nil end
    else
      if found == NEWLINE then
        self.line, in_comment = self.line + 1, false
      elseif not in_comment and found ~= SPACE and found ~= TAB and found ~= CR then
        if found == SLASH and self.at == #self.text then refill(self) end
        local second <const> = found == SLASH and byte(self.text, self.at + 1)
        if second == STAR then
          skip_block_comment(self)
          return self:peek()
        end
        in_comment = found == HASH or second == SLASH
        if not in_comment then return found end
      end
      self.at = self.at + 1
    end
  end
end

--- Reads the value at the position that `peek`, `items` or `fields` has found.
-- @return the value
function Stream:value()
  local value, after, line_ends = read(self.text, self.at)
  while value == nil and not after and #self.text - self.at <= TEXT_BYTES_MAX do
    local is_last <const> = not refill(self)
    value, after, line_ends = read(self.text, self.at, is_last)
  end
  if not value then
    if not after then
      self.input:fail(self.line, "the JSON value that begins here is larger than any key with its value")
    end
    local line <const>, what = after:match "^line (%d+), column %d+: (.*)$"
    if what:find "but the text ends$" then
      self.input:fail(self.line, "invalid JSON: the value that begins here does not end (%s)", what)
    end
    self.input:fail(self.line + tonumber(line) - 1, "invalid JSON: %s", what)
  end
  self.start, self.at, self.line = self.at, after, self.line + line_ends
  return value
end

--- Returns the text of the value that `value` has just read, as it is written.
-- @treturn string
function Stream:value_text()
  return self.text:sub(self.start, self.at - 1)
end

local function fail_expected(self, what)
  self.input:fail(self.line, "invalid JSON: expected %s%s", what, self:peek() and "" or ", but the file ends")
end

-- Enters an array or an object. Returns a function that moves to the next item, and returns its line; nil at the end.
local function enter(self, opening, closing)
  local closing_byte <const>, is_first = byte(closing), true
  if self:peek() ~= byte(opening) then fail_expected(self, opening) end
  self.at = self.at + 1
  return function()
    local found = self:peek()
    if found == COMMA and not is_first then
      self.at = self.at + 1
      found = self:peek()
    elseif found ~= closing_byte and not is_first then
      fail_expected(self, "a comma or " .. closing)
    end
    is_first = false
    if not found then fail_expected(self, closing) end
    if found ~= closing_byte then return self.line end
    self.at = self.at + 1
    return nil
  end
end

--- Walks through the array at the current position. The caller must read each item.
-- @treturn function an iterator that returns the line of each item
function Stream:items()
  return enter(self, "[", "]")
end

--- Walks through the object at the current position. The caller must read the value of each field.
-- @treturn function an iterator that returns the name and the line of each field
function Stream:fields()
  local next_item <const> = enter(self, "{", "}")
  return function()
    local line <const> = next_item()
    if not line then return nil end
    if self:peek() ~= QUOTE then fail_expected(self, "a field name in double quotes") end
    local name <const> = self:value()
    if self:peek() ~= COLON then fail_expected(self, "a colon") end
    self.at = self.at + 1
    self:peek()
    return name, line
  end
end

--- Walks through a response to GET /v1/kv?recurse.
-- @treturn function an iterator that returns a key and its value; then its flags, `created` and `modified`, as digits;
--   then the session that holds the key, if there is one
function Stream:entries()
  local next_item <const> = self:items()
  return function()
    local after <const>, key, value, flags, created, modified = read_entry(self.text, self.at)
    if after then
      self.at = after
      return key, value, flags, created, modified
    end
    if not next_item() then return nil end
    local entry <const> = self:value()
    value = entry.Value ~= json.null and types.base64_decode(entry.Value) or ""
    return entry.Key, value, entry.Flags, entry.CreateIndex, entry.ModifyIndex, entry.Session
  end
end

--- Skips a comma, if one follows.
function Stream:skip_comma()
  if self:peek() == COMMA then self.at = self.at + 1 end
end

return M
