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
local spelling = require "kvserver.base.spelling"
local transfer = require "kvserver.transfer"
local types = require "kvserver.types"

local M = { dotenv = {}, sh = {} }

local find <const>, match <const>, has_any <const> = string.find, string.match, types.has_any

-- ---- reading ----

local function read(input, emit)
  for line, name, value in transfer.assignments(input:lines()) do emit(line, name, value) end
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
