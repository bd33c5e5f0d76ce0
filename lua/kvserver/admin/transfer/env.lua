--- .env files for imports and exports:
--
--     # a comment
--     export COLOUR=red      # another comment
--     GREETING="two\nlines"
--     PRICE='$5'
--
-- An export uses the quotes of the shell, so a shell that reads it runs nothing that a value contains. An import never
-- expands variables or commands.
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local find <const>, match <const>, has_any <const> = string.find, string.match, types.has_any
local NAME <const> = "[%w_./:@+,%%\x80-\xff-]+"
local ASSIGNMENT <const> = "^%s*(" .. NAME .. ")%s*=()"
local EXPORTED <const> = "^%s*[Ee][Xx][Pp][Oo][Rr][Tt]%s+(" .. NAME .. ")%s*=()"
local VALUE_BYTES_MAX <const> = 64 << 20
local ESCAPES <const> = { n = "\n", r = "\r", t = "\t", ["\\"] = "\\", ['"'] = '"', ["$"] = "$", ["`"] = "`" }
local STOPS <const> = { ["'"] = "'", ['"'] = '["\\]', ["$'"] = "['\\]" }

-- ---- reading ----

--- Returns the name that a line assigns, and the position after the equals sign.
-- @tparam string text
-- @treturn ?string nil if the line is no assignment
-- @treturn ?integer
function M.assignment(text)
  local name <const>, at <const> = match(text, ASSIGNMENT)
  if name then return name, at end
  return match(text, EXPORTED)
end

-- Returns the meaning of the escape at a position, and its length. An unknown escape keeps its backslash.
local function escape(text, at, opening)
  local letter <const> = text:sub(at + 1, at + 1)
  local hex <const> = opening == "$'" and match(text, "^x(%x%x)", at + 1)
  if hex then return string.char(tonumber(hex, 16)), 4 end
  if ESCAPES[letter] or letter == "'" and opening == "$'" then return ESCAPES[letter] or letter, 2 end
  return "\\", 1
end

-- Reads a value that consists of quoted parts, such as 'it'\''s'. It can have several lines.
local function read_quoted(input, line, text, at, next_line)
  local parts <const>, bytes, opening = {}, 0, nil
  while true do
    local stop <const> = opening and find(text, STOPS[opening], at)
    if not opening then
      opening = match(text, "^%$?'", at) or match(text, '^"', at)
      if opening then
        at = at + #opening
      elseif find(text, "^\\'", at) then
        parts[#parts + 1], at = "'", at + 2
      elseif find(text, "^%s*$", at) or find(text, "^%s*#", at) then
        return table.concat(parts)
      else
        input:fail(line, "expected nothing after the closing quote, got %s", values.quote(text:sub(at)))
      end
    elseif not stop then
      parts[#parts + 1], bytes = text:sub(at) .. "\n", bytes + #text + 1
      text, at = next_line(), 1
      if not text or bytes > VALUE_BYTES_MAX then input:fail(line, "the value has no closing quote") end
      input:check_utf8(line, text)
    elseif text:sub(stop, stop) == "\\" then
      local meaning <const>, length = escape(text, stop, opening)
      parts[#parts + 1], at = text:sub(at, stop - 1) .. meaning, stop + length
    else
      parts[#parts + 1], at, opening = text:sub(at, stop - 1), stop + 1, nil
    end
  end
end

local function read_plain(input, line, text, at)
  local comment <const> = find(text, "#", at, true) and find(text, "%s#", at)
  local value <const> = match(text:sub(find(text, "%S", at) or at, comment), "^.*%S") or ""
  if find(value, "^\xe2\x80[\x98-\x9e]") then
    input:fail(line, "the value begins with a typographic quote; put it in straight quotes")
  end
  return value
end

function M.read(input, emit)
  local next_line <const> = input:lines()
  for text, line in next_line do
    local name <const>, at = M.assignment(text)
    if name then
      input:check_utf8(line, text)
      local quote <const> = match(text, "^%s*()%$?'", at) or match(text, '^%s*()"', at)
      local value <const> = quote and read_quoted(input, line, text, quote, next_line)
        or read_plain(input, line, text, at)
      if find(value, "${", 1, true) and not find(text, "^%s*%$?'", at) then
        input:note(line, "variables such as ${NAME} are not expanded")
      end
      emit(line, name, value)
    elseif find(text, "^%s*[^%s#]") then
      input:fail(line, "expected NAME=VALUE or a comment with #, got %s", values.quote(text))
    end
  end
end

-- ---- writing ----

local function hex_escape(character)
  return ("\\x%02x"):format(character:byte())
end

-- Returns all bytes that match a pattern, except NUL.
local function bytes_of(pattern)
  local list <const> = {}
  for code = 1, 255 do list[#list + 1] = match(string.char(code), pattern) end
  return table.concat(list)
end

local NOT_IN_NAMES <const> = bytes_of("[^" .. NAME:sub(2, -2))
local NEED_QUOTES <const>, NEED_ESCAPES <const> = bytes_of "[^%w_./:,=@+-]", bytes_of "[^%C\n\t]"

function M.entry(key, value)
  if has_any(key, NOT_IN_NAMES) then
    error(("%s: the format env has no way to write this key; use the format jsonl"):format(values.quote(key)), 0)
  elseif not has_any(value, NEED_QUOTES) then
    return key .. "=" .. value .. "\n"
  elseif types.utf8_valid(value) and not has_any(value, NEED_ESCAPES) then
    return key .. "='" .. (has_any(value, "'") and value:gsub("'", [['\'']]) or value) .. "'\n"
  end
  return key .. "=$'" .. value:gsub("[%c'\\\x80-\xff]", hex_escape) .. "'\n"
end

return M
