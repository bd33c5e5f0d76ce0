--- .env files for imports and exports:
--
--     # a comment
--     export COLOUR=red      # another comment
--     GREETING="two\nlines"
--     PRICE='$5'
--
-- The format has no standard. An import reads a line as npm's dotenv, python-dotenv and bash do. If they differ, it
-- refuses the line, unless the user has chosen a reading by naming the format env. The exception is what only an export
-- writes: the quotes of bash. An import never expands variables or commands.
--
-- The format env writes only what those three programs read alike; the format sh writes the quotes of a shell. A shell
-- that reads an export runs no command.
local source = require "kvserver.admin.transfer.source"
local spelling = require "kvserver.base.spelling"
local types = require "kvserver.types"
local values = require "kvserver.base.values"

local M = { dotenv = {}, sh = {} }

local find <const>, match <const>, has_any <const> = string.find, string.match, types.has_any
local NAME <const> = "[%w_./:@+,%%\x80-\xff-]+"
local ASSIGNMENT <const> = "^%s*(" .. NAME .. ")%s*=()"
local EXPORTED <const> = "^%s*[Ee][Xx][Pp][Oo][Rr][Tt]%s+(" .. NAME .. ")%s*=()"
local USE_QUOTES <const> = "; write the value in single quotes without escapes"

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
  local escape <const> = letter == "" and "\\ at the end of a line" or "\\" .. letter
  input:doubt(line, "env", ("parsers differ on %s in double quotes"):format(escape) .. USE_QUOTES,
    "to read it as " .. (meaning == "\t" and "a tab" or meaning))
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
  local quotes <const>, current = QUOTES[opening], line
  local add <const>, collected <const> = source.collector()
  while true do
    local stop <const> = find(text, quotes.stop, at)
    input:check_size(line, (stop or #text) - at)
    if not stop then
      local bytes <const> = add(text:sub(at) .. "\n")
      text, current = next_line()
      if not text or bytes > source.VALUE_BYTES_MAX then input:fail(line, "the value has no closing quote") end
      check_line(input, current, text)
      input:check_utf8(current, text)
      at = 1
    elseif text:sub(stop, stop) == "\\" then
      local meaning <const>, length = quotes.escape(input, current, text, stop)
      input:check_size(line, add(text:sub(at, stop - 1) .. meaning))
      at = stop + length
    else
      add(text:sub(at, stop - 1))
      -- A shell has two ways to write an apostrophe in single quotes.
      at = opening == "'" and (match(text, [[^'\''()]], stop) or match(text, [[^'"'"'()]], stop))
      if at then
        input:check_size(line, add "'")
      elseif opening == "'" and text:sub(stop - 1, stop) == "\\'" and find(text, "'", stop + 1, true) then
        input:fail(current, "parsers differ on whether \\' ends the value; put the value in double quotes")
      elseif find(text, "^%s*[^%s#]", stop + 1) then
        input:fail(current, "expected nothing after the closing quote%s, got %s",
          current > line and " of the value from line " .. line or "", values.quote(text:sub(stop + 1)))
      else
        return collected()
      end
    end
  end
end

local function read_plain(input, line, text, at)
  local comment <const> = find(text, "#", at, true) and find(text, "%s#", at)
  input:check_size(line, (comment or #text) - at)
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
    input:doubt(line, "env", "parsers differ on a # without a space before it; put the value in quotes, or a space "
      .. "before a comment", "to keep the # in the value")
  elseif find(value, "\\", 1, true) then
    input:doubt(line, "env", "parsers differ on a backslash outside quotes" .. USE_QUOTES, "to keep each backslash")
  elseif find(value, "=", 1, true) and find(value, "%s[%a_][%w_]*=") then
    input:doubt(line, "env", "a shell reads a second assignment in this line; give it its own line, put the value "
      .. "in quotes", "to read one value")
  end
  return value
end

local function read(input, emit)
  local next_line <const> = input:lines()
  for text, line in next_line do
    check_line(input, line, text)
    local name <const>, at = M.assignment(text)
    if name then
      input:check_utf8(line, text)
      -- Exports of 0.11.0 have such names after `export`.
      if has_wide_space_around(name) and not find(text, "^export ") then
        input:doubt(line, "env", "the name has an invisible character around it; remove it", "to keep it in the key")
      end
      local opening <const>, inside = match(text, "^%s*(%$?['\"])()", at)
      local value <const> = QUOTES[opening] and read_quoted(input, line, text, inside, opening, next_line)
        or read_plain(input, line, text, at)
      if opening == "$'" and not find(text, "\\x", at, true) then -- in an export, these quotes always have \x
        input:doubt(line, "env", "parsers differ on $'...'" .. USE_QUOTES, "to read the quotes as bash does")
      elseif opening ~= "'" and opening ~= "$'" and find(value, "$", 1, true) and find(value, "%$[%a_{(]") then
        input:doubt(line, "env", "variables such as ${NAME} are not expanded; write out the value, put it in single "
          .. "quotes", "to store the text as it is")
      end
      emit(line, name, value)
    elseif find(text, "^%s*[^%s#]") then
      input:fail(line, "expected NAME=VALUE or a comment with #, got %s", values.quote(text))
    end
  end
end

M.dotenv.read, M.sh.read = read, read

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

local NOT_IN_VARIABLES <const> = bytes_of "[^%w_]"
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

local NEEDS_BASH <const> = "the export needs bash, because a value that is not plain text has the quotes $'...'"

local function refuse(key, why, remedy)
  error(("%s: %s; %s"):format(spelling.quote(key), why, remedy or "use --format jsonl"), 0)
end

-- Raises an error unless a shell can safely set this variable to this value.
local function check_variable(key, value, is_stripped)
  if has_any(key, NOT_IN_VARIABLES) or find(key, "^%d") then
    refuse(key, "--format env and --format sh need the name of a variable, which has only letters, digits and _, and "
      .. "no digit first", (is_stripped and "rename the key" or "remove the prefix with --strip-prefix")
      .. ", or use --format jsonl")
  elseif RESERVED[key] then
    refuse(key, "bash sets this variable itself, so neither --format env nor --format sh can")
  elseif EVALUATED[key] and not find(value, EVALUATED[key]) then
    refuse(key, "bash would evaluate this variable, which can run commands, so --format env and --format sh refuse it")
  elseif find(value, "\0", 1, true) then
    refuse(key, "a variable cannot hold a NUL, in --format env or in --format sh")
  end
end

function M.sh.entry(key, value, _, _, _, is_stripped)
  check_variable(key, value, is_stripped)
  if not has_any(value, NEED_QUOTES) then
    return key .. "=" .. value .. "\n"
  elseif has_any(value, NEED_ESCAPES) or not types.utf8_valid(value) then
    return key .. "=$'" .. value:gsub("[%c'\\\x80-\xff]", hex_escape) .. "'\n", NEEDS_BASH
  elseif has_any(value, "'") and not has_any(value, '"$`\\!') then
    return key .. '="' .. value .. '"\n'
  end
  return key .. "='" .. value:gsub("'", [['\'']]) .. "'\n"
end

-- Returns the part of a value that bash and the dotenv libraries read differently in any quotes; nil if there is none.
local function disputed_part(value)
  if not types.utf8_valid(value) then return "bytes that are not UTF-8" end
  if has_any(value, "\r") then return "a CR" end
  if find(value, "${", 1, true) then return "${" end -- python-dotenv expands variables in single quotes, too
  if has_any(value, "'") then return has_any(value, '"$`\\') and "' together with \", $, ` or \\" or nil end
  if find(value, "\\\\", 1, true) or value:sub(-1) == "\\" then return "two backslashes, or one at the end" end
  return nil
end

function M.dotenv.entry(key, value, _, _, _, is_stripped)
  check_variable(key, value, is_stripped)
  if not has_any(value, NEED_QUOTES) then return key .. "=" .. value .. "\n" end
  local disputed <const> = disputed_part(value)
  if disputed then
    refuse(key, "bash and the dotenv libraries differ on a value with " .. disputed,
      "use --format sh for a shell, or --format jsonl")
  end
  local quote <const> = has_any(value, "'") and '"' or "'"
  return key .. "=" .. quote .. value .. quote .. "\n"
end

return M
