--- .env files for imports and exports:
--
--     # a comment
--     export COLOUR=red      # another comment
--     GREETING="two\nlines"
--     PRICE='$5'
--
-- The format has no standard. An import reads a line as npm's dotenv, python-dotenv and bash do. If they differ, it
-- refuses the line, or says which reading it has chosen. The exception is what only an export writes: the quotes of
-- bash. An import never expands variables or commands, and a shell that reads an export runs no command.
local spelling = require "kvserver.base.spelling"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = {}

local find <const>, match <const>, has_any <const> = string.find, string.match, types.has_any
local NAME <const> = "[%w_./:@+,%%\x80-\xff-]+"
local ASSIGNMENT <const> = "^%s*(" .. NAME .. ")%s*=()"
local EXPORTED <const> = "^%s*[Ee][Xx][Pp][Oo][Rr][Tt]%s+(" .. NAME .. ")%s*=()"
local VALUE_BYTES_MAX <const> = 65 << 20 -- fits the largest value, even if it has only apostrophes

-- ---- reading ----

-- What a backslash and this character mean in double quotes, if the parsers differ. Other backslashes stay.
local DISPUTED_ESCAPES <const> = {
  t = "\t", ["\\"] = "\\", ['"'] = '"', ["$"] = "$", ["`"] = "`",
  ["'"] = "\\'", a = "\\a", b = "\\b", f = "\\f", v = "\\v", [""] = "\\",
}
local BASH_ESCAPES <const> = {
  a = "\a", b = "\b", e = "\27", E = "\27", f = "\f", n = "\n", r = "\r", t = "\t", v = "\v",
  ["\\"] = "\\", ["'"] = "'", ['"'] = '"', ["?"] = "?",
}
-- The spaces beyond ASCII, and the byte order mark. Some parsers strip them.
local WIDE_SPACES <const> = {}
for _, point in utf8.codes("\u{85}\u{a0}\u{1680}\u{2028}\u{2029}\u{202f}\u{205f}\u{3000}\u{feff}") do
  WIDE_SPACES[point] = true
end
for point = 0x2000, 0x200a do WIDE_SPACES[point] = true end

--- Returns the name that a line assigns, and the position after the equals sign.
-- @tparam string text
-- @treturn ?string nil if the line is no assignment
-- @treturn ?integer
function M.assignment(text)
  local name <const>, at <const> = match(text, ASSIGNMENT)
  if name then return name, at end
  return match(text, EXPORTED)
end

local function has_wide_space_around(text)
  return text ~= ""
    and (WIDE_SPACES[utf8.codepoint(text)] or WIDE_SPACES[utf8.codepoint(text, utf8.offset(text, -1))])
end

local function check_line(input, line, text)
  if has_any(text, "\r\n") then
    input:fail(line, "the line has a NUL, or a CR without LF; save the file as plain text")
  end
end

-- Each of the next two functions returns the meaning of the escape at a position, and its length.

local function double_quoted_escape(input, line, text, at)
  local letter <const> = text:sub(at + 1, at + 1)
  if letter == "n" or letter == "r" then return BASH_ESCAPES[letter], 2 end
  local meaning <const> = DISPUTED_ESCAPES[letter]
  if not meaning then return "\\", 1 end
  input:note(line, ("parsers differ on \\%s in double quotes; it is read as %s. In single quotes, a backslash is text")
    :format(letter == "" and " at the end of a line" or letter, meaning == "\t" and "a tab" or meaning))
  return meaning, 1 + #letter
end

local function bash_escape(input, line, text, at)
  local hex <const>, octal <const> = match(text, "^x(%x%x?)", at + 1), match(text, "^[0-7][0-7]?[0-7]?", at + 1)
  if hex then return string.char(tonumber(hex, 16)), 2 + #hex end
  if octal then return string.char(tonumber(octal, 8) & 0xff), 1 + #octal end
  return BASH_ESCAPES[text:sub(at + 1, at + 1)]
    or input:fail(line, "%s: unknown escape in $'...'; write a byte as \\xHH", values.quote(text:sub(at, at + 1))), 2
end

-- The kinds of quotes. `stop` finds the closing quote, or the next escape.
local QUOTES <const> = {
  ["'"] = { stop = "'" },
  ['"'] = { stop = '["\\]', escape = double_quoted_escape },
  ["$'"] = { stop = "['\\]", escape = bash_escape },
}

-- Reads a quoted value, which can have several lines. `at` is the position after the opening quote.
local function read_quoted(input, line, text, at, opening, next_line)
  local quotes <const>, parts <const>, bytes, current = QUOTES[opening], {}, 0, line
  while true do
    local stop <const> = find(text, quotes.stop, at)
    if not stop then
      parts[#parts + 1], bytes = text:sub(at) .. "\n", bytes + #text + 1
      text, current = next_line()
      if not text or bytes > VALUE_BYTES_MAX then input:fail(line, "the value has no closing quote") end
      check_line(input, current, text)
      input:check_utf8(current, text)
      at = 1
    elseif text:sub(stop, stop) == "\\" then
      local meaning <const>, length = quotes.escape(input, current, text, stop)
      parts[#parts + 1], at = text:sub(at, stop - 1) .. meaning, stop + length
    else
      parts[#parts + 1] = text:sub(at, stop - 1)
      -- A shell has two ways to write an apostrophe in single quotes.
      at = opening == "'" and (match(text, [[^'\''()]], stop) or match(text, [[^'"'"'()]], stop))
      if at then
        parts[#parts + 1] = "'"
      elseif opening == "'" and text:sub(stop - 1, stop) == "\\'" and find(text, "'", stop + 1, true) then
        input:fail(current, "parsers differ on whether \\' ends the value; put the value in double quotes")
      elseif find(text, "^%s*[^%s#]", stop + 1) then
        input:fail(current, "expected nothing after the closing quote%s, got %s",
          current > line and " of the value from line " .. line or "", values.quote(text:sub(stop + 1)))
      else
        return table.concat(parts)
      end
    end
  end
end

local function read_plain(input, line, text, at)
  local comment <const> = find(text, "#", at, true) and find(text, "%s#", at)
  local value <const> = match(text:sub(find(text, "%S", at) or at, comment), "^.*%S") or ""
  if find(value, "^`") then
    input:fail(line, "the value begins with a backtick, which can be a quote, a command or text; put the value in "
      .. "single quotes")
  elseif find(value, "^\xe2\x80[\x98-\x9e]") then
    input:fail(line, "the value begins with a typographic quote; put it in straight quotes")
  elseif has_wide_space_around(value) then
    input:fail(line, "the value has an invisible character around it, such as a no-break space; remove the character, "
      .. "or put the value in quotes")
  elseif find(value, "#", 1, true) then
    input:note(line, "parsers differ on a # without a space before it; it is read as a part of the value. Put the "
      .. "value in quotes, or a space before a comment")
  end
  return value
end

function M.read(input, emit)
  local next_line <const> = input:lines()
  for text, line in next_line do
    check_line(input, line, text)
    local name <const>, at = M.assignment(text)
    if name then
      input:check_utf8(line, text)
      if has_wide_space_around(name) then
        input:note(line, "the name has an invisible character around it, which becomes a part of the key")
      end
      local opening <const>, inside = match(text, "^%s*(%$?['\"])()", at)
      local value <const> = QUOTES[opening] and read_quoted(input, line, text, inside, opening, next_line)
        or read_plain(input, line, text, at)
      if opening == "$'" and not find(text, "\\x", at, true) then -- in an export, these quotes always have \x
        input:note(line, "parsers differ on $'...'; it is read as the quotes of bash")
      elseif opening ~= "'" and opening ~= "$'" and find(value, "$", 1, true) and find(value, "%$[%a_{(]") then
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

local NOT_IN_NAMES <const>, NOT_IN_VARIABLES <const> = bytes_of("[^" .. NAME:sub(2, -2)), bytes_of "[^%w_]"
local NEED_QUOTES <const>, NEED_ESCAPES <const> = bytes_of "[^%w_./:,=@+-]", bytes_of "[^%C\n\t]"

-- bash evaluates the values of these variables, which can run commands. The patterns match the harmless values.
local NUMBER <const>, PROMPT <const> = "^%d*$", "^[^$`\\]*$"
local EVALUATED <const> = {
  BASHPID = NUMBER, HISTCMD = NUMBER, MAILCHECK = NUMBER, OPTIND = NUMBER, RANDOM = NUMBER, SECONDS = NUMBER,
  SRANDOM = NUMBER, MAILPATH = PROMPT, PS0 = PROMPT, PS1 = PROMPT, PS2 = PROMPT, PS4 = PROMPT, PROMPT_COMMAND = "^$",
}
-- bash refuses or ignores an assignment to these variables.
local RESERVED <const> = {}
for name in ([[_ BASHOPTS BASHPID BASH_ARGC BASH_ARGV BASH_COMMAND BASH_LINENO BASH_SOURCE BASH_SUBSHELL BASH_VERSINFO
  DIRSTACK EPOCHREALTIME EPOCHSECONDS EUID FUNCNAME GROUPS HISTCMD LINENO PPID RANDOM SECONDS SHELLOPTS SRANDOM
  UID]]):gmatch "%S+" do
  RESERVED[name] = true
end

local NO_VARIABLE <const> = "a shell cannot read this export, because the name of a variable has only letters, digits "
  .. "and _, and no digit first"
local NOT_SETTABLE <const> = "bash cannot read this export, because it sets a variable of this name itself"
local HAS_NUL <const> = "a shell cannot read this export, because a variable cannot hold a NUL"
local NEEDS_BASH <const> = "sh and dotenv cannot read this export, because a value that is not plain text needs the "
  .. "quotes of bash"

-- Returns a value as a word of a shell, and a warning.
local function word_of(value)
  if not has_any(value, NEED_QUOTES) then
    return value
  elseif has_any(value, NEED_ESCAPES) or not types.utf8_valid(value) then
    return "$'" .. value:gsub("[%c'\\\x80-\xff]", hex_escape) .. "'", has_any(value, "") and HAS_NUL or NEEDS_BASH
  elseif not has_any(value, "'") then
    return "'" .. value .. "'"
  elseif not has_any(value, '"$`\\!') then
    return '"' .. value .. '"' -- unlike the next form, dotenv reads this one
  end
  return "'" .. value:gsub("'", [['\'']]) .. "'"
end

local function refuse(key, why)
  error(("%s: %s; use the format jsonl"):format(spelling.quote(key), why), 0)
end

function M.entry(key, value)
  local word <const>, warning <const> = word_of(value)
  if not has_any(key, NOT_IN_VARIABLES) and not find(key, "^%d") then
    if EVALUATED[key] and not find(value, EVALUATED[key]) then
      refuse(key, "bash would evaluate the value of this variable, which can run commands")
    end
    return key .. "=" .. word .. "\n", RESERVED[key] and NOT_SETTABLE or warning
  end
  -- NAME+=VALUE would append to another variable.
  if has_any(key, NOT_IN_NAMES) or key:sub(-1) == "+" and find(key, "^[%a_][%w_]*%+$") then
    refuse(key, "the format env has no way to write this key")
  end
  -- Without `export`, a shell would run the line as a command.
  return "export " .. key .. "=" .. word .. "\n", NO_VARIABLE
end

return M
